//! The readers' question: which blocks of a stream are needed for a selector and a time? No I/O.
//!
//! A block stands in for another only if it has its sources, can be read, and has not lost series of the selector to a retention. Times alone
//! prove nothing. For example, a raw block of an import does not stand in for the downsampled block of the same days.

use super::expired::Filters;
use super::provenance::DAY;
use crate::lineage::{former_sources, sources};
use crate::{BlockId, BlockMeta};
use farview_model::downsampled::Resolutions;
use farview_model::{Matcher, TimeRange, TimeSet};
use std::collections::{BTreeSet, HashMap};

/// A request for the samples of a stream.
#[derive(Debug, Clone, Copy)]
pub struct Question<'a> {
    /// The selector.
    pub matchers: &'a [Matcher],
    /// The times, in ms.
    pub range: TimeRange,
    /// The resolutions.
    pub resolutions: Resolutions,
}

/// The condition of a block for one request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// It can be read.
    Readable,
    /// It cannot be read. If it is needed, the answer has to say so.
    Unreadable,
    /// Another request reads it.
    Elsewhere,
}

/// A block that has samples for a request which no better block has. Its resolution may be coarser than the request allows.
#[derive(Debug, Clone, PartialEq)]
pub struct Need {
    /// Its position in the stream.
    pub block: usize,
    /// The part of the requested range for which it is needed.
    pub times: TimeRange,
    /// Set if better blocks lack only expired series: selectors for these. The block is needed only if it has such series.
    pub only_for: Option<Vec<Vec<Matcher>>>,
}

#[derive(Debug)]
struct Member {
    range: TimeRange,
    resolution: i64,
    filters: Filters,
    /// For each of its sources, the positions of the blocks that have it. Equal lists occur once.
    holders: BTreeSet<Vec<usize>>,
    /// Its newest source. Its own ID is newer if the compactor has merged it from restored blocks.
    newest: BlockId,
    /// Its newest source that no finer block has.
    newest_coarse: Option<BlockId>,
    /// The starts of the imported days that no finer block has, in ms.
    coarse_imports: Vec<i64>,
    /// Whether it is downsampled, and a raw block of its time has not been. Windows cannot be combined exactly with such late samples.
    lacks_late_samples: bool,
}

/// Returns the starts of the days of imports, in ms. Each day has two sources with that time, which can be older than those around it.
fn imported_days<'a>(sources: impl Iterator<Item = &'a BlockId>) -> Vec<i64> {
    let mut seen = BTreeSet::new();
    sources.map(|source| source.time()).filter(|time| time % DAY == 0 && !seen.insert(*time)).collect()
}

/// The blocks with the same external labels.
#[derive(Debug, Default)]
pub struct Stream(Vec<Member>);

impl Stream {
    /// Finds the relations between blocks. Their order gives their positions.
    pub fn new(blocks: &[&BlockMeta]) -> Self {
        let mut by_source: HashMap<BlockId, Vec<usize>> = HashMap::new();
        for (position, meta) in blocks.iter().enumerate() {
            let all = sources(meta).iter().copied().chain(former_sources(meta));
            all.for_each(|source| by_source.entry(source).or_default().push(position));
        }
        let is_only_raw = |source: &BlockId| by_source[source].iter().all(|at| blocks[*at].resolution() == 0);
        let only_raw = blocks.iter().filter(|meta| sources(meta).iter().any(is_only_raw));
        let only_raw: TimeSet = only_raw.map(|meta| meta.range()).collect();
        let member = |meta: &&BlockMeta| {
            let holders: BTreeSet<&Vec<usize>> = sources(meta).iter().map(|source| &by_source[source]).collect();
            let holders = holders.into_iter().cloned().collect();
            let resolution = meta.resolution();
            let is_coarse =
                |source: &&BlockId| by_source[source].iter().all(|at| blocks[*at].resolution() >= resolution);
            let newest_coarse = sources(meta).iter().filter(is_coarse).max().copied();
            Member {
                range: meta.range(),
                resolution,
                filters: Filters::of(meta),
                holders,
                newest: sources(meta).iter().max().map_or(meta.ulid, |source| meta.ulid.min(*source)),
                newest_coarse,
                coarse_imports: imported_days(sources(meta).iter().filter(|_| resolution > 0).filter(is_coarse)),
                lacks_late_samples: resolution > 0 && only_raw.overlaps(meta.range()),
            }
        };
        Self(blocks.iter().map(member).collect())
    }

    /// Returns the blocks that a request needs. `condition` gets the position of a block.
    pub fn needed(&self, question: Question<'_>, condition: impl Fn(usize) -> Condition) -> Vec<Need> {
        let within = self.0.iter().enumerate().filter(|(_, member)| member.range.overlaps(question.range));
        within.filter_map(|(position, _)| self.need(position, question, &condition)).collect()
    }

    fn need(&self, position: usize, question: Question<'_>, condition: &impl Fn(usize) -> Condition) -> Option<Need> {
        let own = &self.0[position];
        let resolutions = question.resolutions;
        let own_condition = Some(condition(position)).filter(|own| *own != Condition::Elsewhere)?;
        let is_better = |other: &usize| {
            let resolution = self.0[*other].resolution;
            let is_substitute =
                own_condition == Condition::Unreadable && resolution <= resolutions.max.max(own.resolution);
            let is_preferred = match (own.resolution, resolution) {
                (_, 0) if own.lacks_late_samples => true,
                (0, _) if self.0[*other].lacks_late_samples => false,
                _ => resolutions.rank(resolution) < resolutions.rank(own.resolution),
            };
            (is_substitute || is_preferred) && condition(*other) == Condition::Readable
        };
        let has_series = |other: &Member| !other.filters.remove_more(&own.filters, question.matchers);
        let mut covered = TimeSet::default();
        let mut lacks_sources = false;
        let mut expired: Vec<&Filters> = Vec::new();
        for holders in &own.holders {
            let mut better = holders.iter().filter(|other| is_better(other)).map(|other| &self.0[*other]);
            match (better.clone().find(|other| has_series(other)), better.next()) {
                // A source that was written after this block may be an import into its times.
                (Some(whole), _) if own.newest_coarse > Some(whole.newest) => {}
                (Some(whole), _) if own.coarse_imports.iter().any(|day| whole.range.contains(*day)) => {}
                (Some(whole), _) => covered.add(whole.range),
                (None, Some(filtered)) => expired.push(&filtered.filters),
                (None, None) => lacks_sources = true,
            }
        }
        if !lacks_sources && expired.is_empty() {
            return None;
        }
        // The times of the sources that others lack are not known. A late block can be within those that the others have.
        let range = own.range.intersect(question.range);
        let is_coarse = own.resolution > resolutions.preferred && !covered.outside(own.range).is_empty();
        let times = if is_coarse { covered.outside(range).hull() } else { range };
        expired.dedup();
        let only_for = (!lacks_sources).then(|| expired.into_iter().flat_map(Filters::removed).collect());
        (!times.is_empty()).then_some(Need { block: position, times, only_for })
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{block, changed, coarse, damaged, extended};
    use super::*;
    use crate::FetchedBlock;
    use serde_json::json;

    const RAW: Resolutions = Resolutions { preferred: 0, max: 0 };

    fn needs(blocks: &[FetchedBlock], selector: &str, range: TimeRange, resolutions: Resolutions) -> Vec<Need> {
        let stream = Stream::new(&Vec::from_iter(blocks.iter().map(|block| &*block.meta)));
        let condition = |at: usize| if blocks[at].is_intact() { Condition::Readable } else { Condition::Unreadable };
        stream.needed(Question { matchers: &[selector.parse().unwrap()], range, resolutions }, condition)
    }

    fn positions(blocks: &[FetchedBlock], resolutions: Resolutions) -> Vec<usize> {
        needs(blocks, "job=shop", TimeRange::ALL, resolutions).into_iter().map(|need| need.block).collect()
    }

    #[test]
    fn each_source_is_read_in_the_best_resolution() {
        let blocks =
            [block(1, &[1, 2]), block(3, &[3]), coarse(4, &[1], 5), coarse(5, &[2], 5), coarse(6, &[1, 2], 60)];
        assert_eq!(positions(&blocks, RAW), [0, 1]);
        assert_eq!(positions(&blocks, Resolutions { preferred: 5, max: 5 }), [1, 2, 3]);
        assert_eq!(positions(&blocks, Resolutions::ANY), [1, 4]);
    }

    #[test]
    fn a_coarse_block_is_needed_for_the_times_whose_raw_data_have_expired() {
        let blocks = [block(2, &[2]), coarse(3, &[1, 2], 5)];
        assert_eq!(needs(&blocks, "job=shop", TimeRange::ALL, RAW)[1].times, TimeRange::new(10, 19));
        assert_eq!(needs(&blocks, "job=shop", TimeRange::new(20, 29), RAW).len(), 1);
    }

    #[test]
    fn a_restored_raw_block_does_not_stand_in_for_a_later_import() {
        let with_import = changed(coarse(10, &[1, 2, 9], 5), |meta| meta.max_time = 30);
        for restored in [block(2, &[2]), block(11, &[2])] {
            let needs = needs(&[restored, with_import.clone()], "job=shop", TimeRange::new(20, 29), RAW);
            assert_eq!(needs[1].times, TimeRange::new(20, 29));
        }
    }

    #[test]
    fn a_restored_raw_block_does_not_stand_in_for_an_import_with_older_sources() {
        let upload = BlockId::from_parts(3 * DAY + 5, 0);
        let describe = |block, mint: i64, all: Vec<BlockId>| {
            changed(block, |meta| {
                meta.ulid = upload;
                meta.min_time = mint;
                meta.max_time = 3 * DAY;
                meta.compaction.sources = all.into();
            })
        };
        for (day, count) in [(DAY, 1), (2 * DAY, 2)] {
            let with_import = vec![BlockId::from_parts(day, 1), BlockId::from_parts(day, 2), upload];
            let blocks =
                [describe(block(1, &[1]), 2 * DAY, vec![upload]), describe(coarse(2, &[1], 5), 0, with_import)];
            assert_eq!(needs(&blocks, "job=shop", TimeRange::new(2 * DAY, 3 * DAY), RAW).len(), count);
        }
    }

    #[test]
    fn raw_data_are_read_until_a_late_block_is_downsampled() {
        let late = changed(block(9, &[9]), |meta| (meta.min_time, meta.max_time) = (12, 15));
        let blocks = [block(1, &[1]), block(2, &[2]), coarse(3, &[1], 5), coarse(4, &[2], 5), late];
        assert_eq!(positions(&blocks, Resolutions::ANY), [0, 3, 4]);
    }

    #[test]
    fn an_import_hides_nothing_of_the_same_time() {
        let import = changed(block(9, &[9]), |meta| meta.min_time = 0);
        for resolutions in [RAW, Resolutions::ANY] {
            assert_eq!(positions(&[import.clone(), coarse(3, &[1, 2], 5)], resolutions), [0, 1]);
        }
    }

    #[test]
    fn a_block_without_expired_series_stands_in_only_for_the_others() {
        let filters = json!({"filtered": [{"matchers": ["pod!=\"\""], "expired": true}]});
        let blocks = [extended(block(1, &[1]), &filters), coarse(2, &[1], 5)];
        assert_eq!(needs(&blocks, "pod=\"\"", TimeRange::ALL, RAW).len(), 1);
        let coarse = &needs(&blocks, "job=shop", TimeRange::ALL, RAW)[1];
        assert_eq!(coarse.only_for, Some(vec![vec!["pod!=\"\"".parse().unwrap()]]));
    }

    #[test]
    fn a_damaged_block_is_needed_only_if_no_allowed_block_has_its_sources() {
        assert_eq!(positions(&[block(1, &[1]), damaged(coarse(2, &[1], 5))], Resolutions::ANY), [0]);
        assert_eq!(positions(&[block(1, &[1]), block(2, &[2]), damaged(block(3, &[1, 2]))], RAW), [0, 1]);
        assert_eq!(positions(&[block(1, &[1]), damaged(block(3, &[1, 2]))], RAW), [0, 1]);
        assert_eq!(positions(&[damaged(block(1, &[1])), coarse(2, &[1], 5)], RAW), [0, 1]);
    }
}
