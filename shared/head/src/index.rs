//! Finds series by their labels.

use farview_model::{Labels, MatchOp, Matcher};
use hashbrown::HashMap;

/// Memory of a label value without its text, in bytes.
const VALUE_OVERHEAD: usize = 96;

/// For each label name and value, the numbers of the series that have it.
#[derive(Debug, Default)]
pub(crate) struct Index(HashMap<String, HashMap<String, Vec<u32>>>);

impl Index {
    /// Adds a series. Returns an estimate of the additional memory, in bytes.
    pub(crate) fn add(&mut self, number: u32, labels: &Labels) -> usize {
        let mut bytes = 0;
        for (name, value) in labels.iter() {
            let list = self.0.entry_ref(name).or_default().entry_ref(value).or_default();
            bytes += if list.is_empty() { VALUE_OVERHEAD + value.len() } else { 6 };
            list.push(number);
        }
        bytes
    }

    /// Returns the series that the most selective matcher accepts, or `None` if all matchers accept series without their label.
    pub(crate) fn candidates(&self, matchers: &[Matcher]) -> Option<Vec<u32>> {
        let mut required: Vec<&Matcher> = matchers.iter().filter(|matcher| !matcher.matches_empty()).collect();
        required.sort_by_key(|matcher| listed_values(matcher).is_none());
        let mut best: Option<(usize, Vec<&Vec<u32>>)> = None;
        for matcher in required {
            let Some(values) = self.0.get(matcher.name()) else { return Some(Vec::new()) };
            let fewest = best.as_ref().map_or(usize::MAX, |(count, _)| *count);
            let lists: Vec<&Vec<u32>> = match listed_values(matcher) {
                Some(listed) => listed.iter().filter_map(|value| values.get(value)).collect(),
                // Testing the candidates is cheaper than testing all values.
                None if values.len() > fewest => continue,
                None => values.iter().filter(|(value, _)| matcher.matches(value)).map(|(_, list)| list).collect(),
            };
            let count = lists.iter().map(|list| list.len()).sum();
            if count < fewest {
                best = Some((count, lists));
            }
        }
        best.map(|(_, lists)| lists.into_iter().flatten().copied().collect())
    }
}

fn listed_values(matcher: &Matcher) -> Option<&[String]> {
    matcher.set_matches().filter(|_| matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex))
}
