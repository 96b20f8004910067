//! Reads the label names and label values of a block.

use crate::block::Block;
use crate::error::ReadError;
use crate::read::postings::{self, LazyConfig};
use crate::read::series::{self, Wanted};
use farview_model::{MatchOp, Matcher, TimeRange};
use std::collections::BTreeSet;

/// Number of series read at once.
const BATCH: usize = 8_192;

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
    let mut matchers = matchers.to_vec();
    if let Question::Values(label) = question {
        // Exclude series without the label.
        matchers.extend(Matcher::new(MatchOp::NotEqual, label, ""));
    }
    let chosen = postings::choose(block, &loaded, &matchers, lazy_config).await?;
    let wanted = Wanted::new(range, &chosen.untested);
    for refs in chosen.refs.chunks(BATCH) {
        let list = series::read(block, &loaded, refs, wanted).await?;
        let pairs =
            list.all().flat_map(|at| list.sets.pairs(at)).chain(external.iter().filter(|_| !list.sets.is_empty()));
        let texts = pairs.filter_map(|(name, value)| match question {
            Question::Names => Some(name),
            Question::Values(label) => (name == label).then_some(value),
        });
        for text in texts {
            if !out.contains(text) {
                out.insert(text.to_owned());
            }
        }
    }
    Ok(())
}

/// Returns whether a block has a series that matches and has samples in `range`.
pub(crate) async fn has_series(
    block: &Block,
    matchers: &[Matcher],
    range: TimeRange,
    lazy_config: LazyConfig,
) -> Result<bool, ReadError> {
    let loaded = block.header().await?;
    let chosen = postings::choose(block, &loaded, matchers, lazy_config).await?;
    let wanted = Wanted::new(range, &chosen.untested);
    for refs in chosen.refs.chunks(256) {
        if !series::read(block, &loaded, refs, wanted).await?.sets.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
