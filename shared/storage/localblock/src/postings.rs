//! Finds the series that match a set of matchers.

use crate::LocalBlockError;
use farview_model::Matcher;
use farview_tsdb::index::{PostingsOffsets, SeriesRef, failing, passing, postings};
use std::ops::Range;

/// Returns the series that match all matchers, in the order of the index. `read` reads the posting list in a range of the index.
pub(crate) fn matching(
    offsets: &PostingsOffsets,
    matchers: &[Matcher],
    read: impl Fn(Range<u64>) -> Result<Vec<SeriesRef>, LocalBlockError>,
) -> Result<Vec<SeriesRef>, LocalBlockError> {
    let union = |ranges: Vec<Range<u64>>| -> Result<Vec<SeriesRef>, LocalBlockError> {
        let mut lists = ranges.into_iter().map(&read).collect::<Result<Vec<_>, _>>()?;
        Ok(match lists.len() {
            1 => lists.remove(0),
            _ => postings::union(lists.into_iter().flatten()),
        })
    };
    // A matcher that matches the empty value also matches series without the label, which are in none of its posting lists. It is
    // therefore used only to exclude series.
    let (excluding, selecting): (Vec<&Matcher>, Vec<&Matcher>) = matchers.iter().partition(|m| m.matches_empty());
    let mut found: Option<Vec<SeriesRef>> = None;
    for matcher in selecting {
        let lists = union(passing(offsets, matcher))?;
        let both = match found {
            None => lists,
            Some(before) => postings::intersect(&before, &lists),
        };
        if both.is_empty() {
            return Ok(both);
        }
        found = Some(both);
    }
    let mut found = match found {
        Some(found) => found,
        None => union(offsets.all().into_iter().collect())?,
    };
    for matcher in excluding {
        let failing = union(failing(offsets, matcher))?;
        found = postings::without(&found, &failing);
    }
    Ok(found)
}
