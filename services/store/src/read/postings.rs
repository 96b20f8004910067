//! Resolves matchers to series references, with one round of reads.

use super::lists;
use crate::block::Block;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::pieces::Source;
use crate::refs::{Refs, RefsBuilder};
use farview_model::Matcher;
use farview_tsdb::index::{failing, passing};
use roaring::RoaringBitmap;
use std::ops::Range;
use std::sync::Arc;

/// Estimated cost of reading a series, in bytes, for comparison with the size of posting lists.
const SERIES_COST: u64 = 512;
/// Posting lists of a matcher up to this total size in bytes are always fetched.
const CHEAP: u64 = 256 << 10;
/// Maximum total length of the matchers, in bytes, for which the result is cached.
const MAX_NAME_LEN: usize = 16 << 10;

/// The series of a block that match.
#[derive(Debug, Clone, Default)]
pub(crate) struct Chosen {
    /// References to the series, in index order.
    pub(crate) refs: Refs,
    /// Matchers to evaluate on the series themselves, because fetching their posting lists would cost more.
    pub(crate) untested: Vec<Matcher>,
}

/// Settings for lazy expanded postings.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LazyConfig {
    pub(crate) enabled: bool,
    /// Maximum size of a posting list, as a multiple of the cost of the series that it could exclude.
    pub(crate) ratio: f64,
}

/// The posting lists for one matcher.
struct Group {
    lists: Vec<Range<u64>>,
    /// True if series must be in one of the lists, false if they must be in none.
    includes: bool,
}

/// The posting lists to read for a selector. Their sizes tell how many series they have, so no read is needed to choose them.
#[derive(Default)]
pub(crate) struct Plan {
    /// The first group includes series. Without any, the series are `known`.
    groups: Vec<Group>,
    known: Refs,
    /// The key of the result in the cache.
    key: Option<Arc<str>>,
    untested: Vec<Matcher>,
}

/// Returns the key of matchers in the cache. One that lists, for example, all pods would cost more per block than caching saves.
fn key<'a>(matchers: impl Iterator<Item = &'a Matcher> + Clone) -> Option<Arc<str>> {
    let is_short = matchers.clone().map(|matcher| matcher.value().len()).sum::<usize>() <= MAX_NAME_LEN;
    is_short.then(|| Vec::from_iter(matchers.map(Matcher::to_string)).join(",").into())
}

async fn cached(block: &Block, key: Option<&Arc<str>>) -> Option<Refs> {
    block.cache().expanded(block.content(), key?).await
}

/// Returns the series of a block that match. The matchers must not refer to external labels.
pub(crate) async fn choose(
    block: &Block,
    loaded: &Loaded,
    matchers: &[Matcher],
    lazy_config: LazyConfig,
) -> Result<Chosen, ReadError> {
    let plan = Plan::new(block, loaded, matchers, lazy_config).await;
    let _room = block.memory().room(plan.memory()).await;
    plan.read(block).await
}

impl Plan {
    pub(crate) async fn new(block: &Block, loaded: &Loaded, matchers: &[Matcher], lazy_config: LazyConfig) -> Self {
        if let Some(known) = cached(block, key(matchers.iter()).as_ref()).await {
            return Self { known, ..Self::default() };
        }
        let table = &loaded.header.postings;
        let mut groups = Vec::with_capacity(matchers.len());
        for matcher in matchers {
            // A matcher that matches the empty value also matches series without the label. It can only exclude series.
            let includes = !matcher.matches_empty();
            let lists = if includes { passing(table, matcher) } else { failing(table, matcher) };
            match (includes, lists.is_empty()) {
                (true, true) => return Self::default(),
                (false, true) => {}
                _ => groups.push((matcher, Group { lists, includes })),
            }
        }
        // The cheapest including group limits how much the others can save. Without one, all series are the start.
        groups.sort_by_cached_key(|(_, group)| (!group.includes, lists::size(&group.lists)));
        let all = Group { lists: table.all().into_iter().collect(), includes: true };
        let all_bytes = lists::size(&all.lists).max(1) as f64;
        let first = if groups.first().is_some_and(|(_, group)| group.includes) { groups.remove(0).1 } else { all };
        let mut plan = Self { groups: vec![first], ..Self::default() };
        let affordable = (plan.max_series() * SERIES_COST) as f64 * (lazy_config.ratio / 100.0).max(0.01);
        for (matcher, group) in groups {
            let bytes = lists::size(&group.lists);
            // Lists with nearly all series exclude few.
            let excluded = if group.includes { 1.0 - bytes as f64 / all_bytes } else { 1.0 };
            match lazy_config.enabled && bytes > CHEAP && bytes as f64 > affordable * excluded {
                true => plan.untested.push(matcher.clone()),
                false => plan.groups.push(group),
            }
        }
        plan.key = key(matchers.iter().filter(|matcher| !plan.untested.contains(matcher)));
        plan
    }

    /// Returns an upper bound for the number of series.
    pub(crate) fn max_series(&self) -> u64 {
        self.groups.first().map_or(self.known.len() as u64, |first| lists::size(&first.lists) / 4)
    }

    /// Returns the memory that [`Plan::read`] needs, in bytes. A bitmap takes at most half of the size of its lists.
    pub(crate) fn memory(&self) -> u64 {
        let bytes: u64 = self.groups.iter().map(|group| lists::size(&group.lists)).sum();
        bytes.min(lists::BUFFER) + bytes / 2 + bytes.min(self.max_series())
    }

    pub(crate) async fn read(self, block: &Block) -> Result<Chosen, ReadError> {
        if self.groups.is_empty() {
            return Ok(Chosen { refs: self.known, untested: Vec::new() });
        }
        block.metrics().lazy_postings.inc_by((!self.untested.is_empty()).into());
        // Another request may have read these lists while this one has waited for memory.
        let may_be_cached = !self.untested.is_empty() || self.memory() > lists::BUFFER;
        if let Some(refs) = cached(block, self.key.as_ref().filter(|_| may_be_cached)).await {
            return Ok(Chosen { refs, untested: self.untested });
        }
        let refs = match self.combine(block, Source::CacheFirst).await {
            Err(ReadError::Corrupt { .. }) => self.combine(block, Source::Bucket).await?,
            refs => refs?,
        };
        self.key.iter().for_each(|key| block.cache().put_expanded(block.content(), key, &refs));
        Ok(Chosen { refs, untested: self.untested })
    }

    async fn combine(&self, block: &Block, source: Source) -> Result<Refs, ReadError> {
        let mut owners = Vec::new();
        let mut all = Vec::new();
        for (at, group) in self.groups.iter().enumerate() {
            all.extend_from_slice(&group.lists);
            owners.resize(all.len(), at);
        }
        if all.len() == 1 && owners[0] == 0 {
            let mut refs = RefsBuilder::default();
            lists::read(block, &all, source, |_, list| list.iter().for_each(|series| refs.push(series.0))).await?;
            return Ok(refs.finish());
        }
        let mut sets = vec![RoaringBitmap::new(); self.groups.len()];
        lists::read(block, &all, source, |at, list| {
            let set = &mut sets[owners[at]];
            let numbers = list.iter().map(|series| series.0);
            if set.append(numbers.clone()).is_err() {
                set.extend(numbers);
            }
        })
        .await?;
        let first = sets.remove(0);
        let others = self.groups[1..].iter().zip(sets);
        Ok(others
            .fold(first, |left, (group, set)| if group.includes { left & set } else { left - set })
            .into_iter()
            .collect())
    }
}
