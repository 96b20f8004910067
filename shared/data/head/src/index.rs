//! Finds series by their labels.

use crate::pairs::{Pairs, numbers};
use crate::wire::put_unsigned;
use farview_model::{MatchOp, Matcher};
use hashbrown::{DefaultHashBuilder, HashMap, HashTable};
use std::hash::BuildHasher;

/// Memory of a pair without its text and its list, in bytes.
const PAIR_OVERHEAD: usize = 104;

/// The ascending numbers of the series that have a pair. Most follow each other, because the series of a target arrive together.
#[derive(Debug, Default)]
struct List {
    /// The differences between the numbers, beginning at -1. A zero and a count stand for that many differences of 1.
    differences: Vec<u8>,
    /// Number of further differences of 1.
    ones: u32,
    /// The last number plus 1.
    end: u32,
    len: u32,
}

impl List {
    fn push(&mut self, number: u32) {
        if number == self.end {
            self.ones += 1;
        } else {
            match std::mem::take(&mut self.ones) {
                0 => {}
                1 => self.differences.push(1),
                ones => {
                    self.differences.push(0);
                    put_unsigned(&mut self.differences, ones.into());
                }
            }
            put_unsigned(&mut self.differences, (number + 1 - self.end).into());
        }
        (self.end, self.len) = (number + 1, self.len + 1);
    }

    fn iter(&self) -> impl Iterator<Item = u32> {
        let mut rest = numbers(&self.differences).chain([0, self.ones]);
        let mut end = 0;
        let runs = std::iter::from_fn(move || {
            let run = match rest.next()? {
                0 => end..end + rest.next()?,
                difference => end + difference - 1..end + difference,
            };
            end = run.end;
            Some(run)
        });
        runs.flatten()
    }
}

/// The pairs of names and values, and the series that have each of them.
#[derive(Debug, Default)]
pub(crate) struct Index {
    pub(crate) pairs: Pairs,
    /// An estimate of the memory, in bytes.
    pub(crate) bytes: usize,
    /// For each name, the numbers of its pairs by the hashes of their values.
    names: HashMap<String, HashTable<u32>>,
    /// By the number of the pair.
    lists: Vec<List>,
    hasher: DefaultHashBuilder,
}

impl Index {
    /// Returns the number of a pair, and adds it if it is new.
    pub(crate) fn number(&mut self, name: &str, value: &str) -> u32 {
        let Self { pairs, names, lists, hasher, .. } = self;
        let values = names.entry_ref(name).or_default();
        let hash = hasher.hash_one(value);
        if let Some(known) = values.find(hash, |number| pairs.get(*number).1 == value) {
            return *known;
        }
        let number = lists.len() as u32;
        pairs.push(name, value);
        lists.push(List::default());
        values.insert_unique(hash, number, |other| hasher.hash_one(pairs.get(*other).1));
        self.bytes += PAIR_OVERHEAD + name.len() + value.len();
        number
    }

    /// Adds a series, whose number is greater than those of all others.
    pub(crate) fn add(&mut self, series: u32, labels: &[u8]) {
        for pair in numbers(labels) {
            let list = &mut self.lists[pair as usize];
            self.bytes -= list.differences.capacity();
            list.push(series);
            self.bytes += list.differences.capacity();
        }
    }

    /// Returns the values of a label, in any order.
    pub(crate) fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.names.get(name).into_iter().flatten().map(|pair| self.pairs.get(*pair).1)
    }

    /// Returns the number of series with a pair.
    pub(crate) fn count(&self, name: &str, value: &str) -> usize {
        let is_it = |pair: &u32| self.pairs.get(*pair).1 == value;
        let pair = self.names.get(name).and_then(|values| values.find(self.hasher.hash_one(value), is_it));
        pair.map_or(0, |pair| self.lists[*pair as usize].len as usize)
    }

    /// Returns the series that the most selective matcher accepts, or `None` if all matchers accept series without their label.
    pub(crate) fn candidates(&self, matchers: &[Matcher]) -> Option<Vec<u32>> {
        let mut required: Vec<&Matcher> = matchers.iter().filter(|matcher| !matcher.matches_empty()).collect();
        required.sort_by_key(|matcher| listed_values(matcher).is_none());
        let mut best = None::<(usize, Vec<&u32>)>;
        let value_of = |pair: &u32| self.pairs.get(*pair).1;
        for matcher in required {
            let Some(values) = self.names.get(matcher.name()) else { return Some(Vec::new()) };
            let fewest = best.as_ref().map_or(usize::MAX, |(count, _)| *count);
            let find =
                |value: &String| values.find(self.hasher.hash_one(value.as_str()), |pair| value_of(pair) == value);
            let pairs: Vec<&u32> = match listed_values(matcher) {
                Some(listed) => listed.iter().filter_map(find).collect(),
                // Testing the candidates is cheaper than testing all values.
                None if values.len() > fewest => continue,
                None => values.iter().filter(|pair| matcher.matches(value_of(pair))).collect(),
            };
            let count = pairs.iter().map(|pair| self.lists[**pair as usize].len as usize).sum();
            if count < fewest {
                best = Some((count, pairs));
            }
        }
        best.map(|(_, pairs)| pairs.into_iter().flat_map(|pair| self.lists[*pair as usize].iter()).collect())
    }
}

fn listed_values(matcher: &Matcher) -> Option<&[String]> {
    matcher.set_matches().filter(|_| matches!(matcher.op(), MatchOp::Equal | MatchOp::Regex))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_list_has_the_numbers_that_were_added(runs in proptest::collection::vec((0..2_000u32, prop_oneof![1..4u32, 1..300u32]), 0..20)) {
            let all = std::collections::BTreeSet::from_iter(runs.iter().flat_map(|(start, len)| start.saturating_sub(100)..start.saturating_sub(100) + len));
            let mut list = List::default();
            all.iter().for_each(|number| list.push(*number));
            prop_assert!(list.iter().eq(all) && list.differences.len() <= 5 * runs.len());
        }
    }
}
