//! Reads the label names and label values of a block.

use crate::block::Block;
use crate::error::ReadError;
use crate::header::Loaded;
use crate::pieces::Source;
use crate::read::lists;
use crate::read::postings::{Chosen, LazyConfig, Plan};
use crate::read::series::{self, Wanted};
use crate::refs::{Refs, RefsBuilder};
use farview_model::{Matcher, TimeRange};
use farview_tsdb::index::SeriesRef;
use roaring::RoaringBitmap;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

/// Number of series that are tried first for a value. Each further round tries [`GROWTH`] times as many.
const FIRST_TRIED: usize = 256;
const GROWTH: usize = 8;
/// Maximum number of series in one round.
const MAX_TRIED: usize = 2 << 20;
/// Series up to this size in bytes are all read, because that needs the fewest round trips.
const FEW_BYTES: u64 = 4 << 20;

/// The kind of strings to return.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Question<'a> {
    /// All label names.
    Names,
    /// All values of this label.
    Values(&'a str),
}

/// Adds to `out` the names or values from all series of a block that match the matchers and have samples in `range`.
pub(crate) async fn read(
    block: &Block,
    question: Question<'_>,
    matchers: &[Matcher],
    range: TimeRange,
    lazy_config: LazyConfig,
    out: &mut BTreeSet<String>,
) -> Result<(), ReadError> {
    let external = block.external.labels();
    if let Question::Values(label) = question
        && let Some(value) = external.get(label)
    {
        // The external label has a value only if at least one series matches.
        if !out.contains(value) && (matchers.is_empty() || has_series(block, matchers, range, lazy_config).await?) {
            out.insert(value.to_owned());
        }
        return Ok(());
    }
    let loaded = block.header().await?;
    let table = &loaded.header.postings;
    if matchers.is_empty() {
        match question {
            Question::Names => {
                out.extend(table.names().map(str::to_owned));
                out.extend(external.iter().map(|(name, _)| name.to_owned()));
            }
            Question::Values(label) => out.extend(
                table.values(label).map(|entry| entry.value).filter(|value| !value.is_empty()).map(str::to_owned),
            ),
        }
        return Ok(());
    }
    let (values, value_lists): (Vec<&str>, Vec<Range<u64>>) = match question {
        Question::Names => Default::default(),
        Question::Values(label) => table.values(label).map(|entry| (entry.value, entry.range)).unzip(),
    };
    if matches!(question, Question::Values(_)) && values.is_empty() {
        return Ok(());
    }
    let plan = Plan::new(block, &loaded, matchers, lazy_config).await;
    let _room = block.memory().room(memory(block, &plan)).await;
    let chosen = plan.read(block).await?;
    let search = Search { block, loaded: &loaded, question, wanted: Wanted::new(range, &chosen.untested) };
    let series_bytes = chosen.refs.len() as u64 * block.usual_series_len();
    if values.is_empty() || series_bytes < FEW_BYTES.max(2 * lists::size(&value_lists)) {
        return search.read(chosen.refs.iter(), out).await;
    }
    let by_value = match candidates(block, &chosen, &value_lists, Source::CacheFirst).await {
        Err(ReadError::Corrupt { .. }) => candidates(block, &chosen, &value_lists, Source::Bucket).await?,
        found => found?,
    };
    let mut open = Vec::new();
    for (value, refs) in values.into_iter().zip(by_value).filter(|(value, refs)| !value.is_empty() && !refs.is_empty())
    {
        match is_certain(block, &chosen, range) {
            true => drop(out.insert(value.to_owned())),
            false => open.push((value, refs.iter().peekable())),
        }
    }
    // Posting lists know no time. A value counts as soon as one of its series has a chunk in the range.
    let mut count = FIRST_TRIED;
    while !open.is_empty() {
        let share = count.min(MAX_TRIED.div_ceil(open.len()));
        let mut tried = Vec::new();
        open.iter_mut().for_each(|(_, refs)| tried.extend(refs.take(share)));
        tried.sort();
        search.read(tried.into_iter(), out).await?;
        open.retain_mut(|(value, refs)| !out.contains(*value) && refs.peek().is_some());
        count = count.saturating_mul(GROWTH);
    }
    Ok(())
}

/// Returns the memory for a search among the series of a plan, in bytes: their references three times, and the reads.
fn memory(block: &Block, plan: &Plan) -> u64 {
    let count = plan.max_series();
    plan.memory().max(4 * count + (count * block.usual_series_len()).min(series::SCAN_BUFFER))
}

/// Returns whether each of the chosen series matches and has samples in `range`.
fn is_certain(block: &Block, chosen: &Chosen, range: TimeRange) -> bool {
    chosen.untested.is_empty() && range.intersect(block.range) == block.range
}

/// Returns the chosen series in each list.
async fn candidates(
    block: &Block,
    chosen: &Chosen,
    value_lists: &[Range<u64>],
    source: Source,
) -> Result<Vec<Refs>, ReadError> {
    let all = RoaringBitmap::from_iter(chosen.refs.iter().map(|series| series.0));
    let mut found = Vec::from_iter(value_lists.iter().map(|_| RefsBuilder::default()));
    lists::read(block, value_lists, source, |at, list| {
        list.iter().filter(|series| all.contains(series.0)).for_each(|series| found[at].push(series.0));
    })
    .await?;
    Ok(found.into_iter().map(RefsBuilder::finish).collect())
}

struct Search<'a> {
    block: &'a Block,
    loaded: &'a Loaded,
    question: Question<'a>,
    wanted: Wanted<'a>,
}

impl Search<'_> {
    /// Adds the names or values of those of these series that are wanted.
    async fn read(
        &self,
        refs: impl Iterator<Item = SeriesRef> + Send,
        out: &mut BTreeSet<String>,
    ) -> Result<(), ReadError> {
        let add = |list: series::List| {
            let external = self.block.external.labels().iter().filter(|_| !list.sets.is_empty());
            for (name, value) in list.all().flat_map(|at| list.sets.pairs(at)).chain(external) {
                let text = match self.question {
                    Question::Names => name,
                    Question::Values(label) if name == label => value,
                    Question::Values(_) => continue,
                };
                if !out.contains(text) {
                    out.insert(text.to_owned());
                }
            }
            ControlFlow::Continue(())
        };
        series::each_list(self.block, self.loaded, refs, self.wanted, add).await.map(drop)
    }
}

/// Returns whether a block has a series that matches and has samples in `range`.
pub(crate) async fn has_series(
    block: &Block,
    matchers: &[Matcher],
    range: TimeRange,
    lazy_config: LazyConfig,
) -> Result<bool, ReadError> {
    let loaded = block.header().await?;
    let plan = Plan::new(block, &loaded, matchers, lazy_config).await;
    let _room = block.memory().room(memory(block, &plan)).await;
    let chosen = plan.read(block).await?;
    if is_certain(block, &chosen, range) {
        return Ok(!chosen.refs.is_empty());
    }
    let wanted = Wanted::new(range, &chosen.untested);
    let until_found =
        |list: series::List| if list.sets.is_empty() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
    let mut refs = chosen.refs.iter();
    let first = Vec::from_iter(refs.by_ref().take(FIRST_TRIED));
    Ok(series::each_list(block, &loaded, first.into_iter(), wanted, until_found).await?.is_break()
        || series::each_list(block, &loaded, refs, wanted, until_found).await?.is_break())
}
