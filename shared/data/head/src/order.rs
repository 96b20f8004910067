//! Sorts the series of several streams. It compares the ranks of their pairs, and makes texts only for the labels that the reader needs.

use crate::pairs::numbers;
use crate::{Selection, SeriesRef};
use farview_model::Labels;
use hashbrown::HashMap;
use std::ops::Range;

/// The labels that an expression reads without naming them.
const METADATA: [&str; 2] = ["__type__", "__unit__"];

/// A series with the external labels of its stream, which replace its own ones.
#[derive(Debug)]
pub struct Ordered<'a> {
    /// The position of its stream in the input.
    pub stream: usize,
    /// The series.
    pub series: SeriesRef<'a>,
    /// The place of its labels in [`Texts`], without the replica labels.
    pub labels: Range<usize>,
    /// The same for its replica labels.
    pub replica: Range<usize>,
    /// Series have the same number if they differ only in their replica labels.
    pub number: usize,
}

/// The labels of sorted series. Each pair is stored once.
#[derive(Debug)]
pub struct Texts {
    text: String,
    /// By rank: the start of the name, the start of the value, and its end. `None` for a label that is not kept.
    pairs: Vec<Option<[usize; 3]>>,
    ranks: Vec<u32>,
}

impl Texts {
    /// Returns the labels at a place.
    pub fn labels(&self, place: &Range<usize>) -> Labels {
        let kept = self.ranks[place.clone()].iter().filter_map(|rank| self.pairs[*rank as usize]);
        let pairs = kept.map(|[name, value, end]| (&self.text[name..value], &self.text[value..end]));
        Labels::from_sorted(pairs).expect("the ranks have the order of the names")
    }

    /// Returns its memory in bytes.
    pub fn size_bytes(&self) -> usize {
        self.text.len() + size_of_val(&self.pairs[..]) + size_of_val(&self.ranks[..])
    }
}

/// Sorts series by all their labels, and then by their replica labels. Each selection is given with its external labels.
///
/// With `kept`, the result has only the labels with these names. It has all labels if a series has `__type__` or `__unit__`, because the
/// removal of these can make series equal.
pub fn in_order<'a>(
    streams: &[(&'a Labels, &'a Selection)],
    replica_labels: &[String],
    kept: Option<&[String]>,
) -> (Vec<Ordered<'a>>, Texts) {
    // `all` has the labels of all series, as positions in `pairs`.
    let mut pairs = Vec::<(&str, &str)>::new();
    let mut all = Vec::<u32>::new();
    let mut found = Vec::new();
    for (stream, (external, selection)) in streams.iter().enumerate() {
        let first = pairs.len() as u32;
        let mut positions = HashMap::new();
        pairs.extend(external.iter());
        let added = first..pairs.len() as u32;
        for (series, own) in selection.iter().zip(&selection.series) {
            let start = all.len();
            let mut position = |number| {
                let pair = selection.pairs.get(number);
                external.get(pair.0).is_none().then(|| {
                    pairs.push(pair);
                    pairs.len() as u32 - 1
                })
            };
            all.extend(
                numbers(selection.sets.get(own.labels))
                    .filter_map(|own| *positions.entry(own).or_insert_with(|| position(own))),
            );
            all.extend(added.clone());
            found.push((stream, series, start..all.len()));
        }
    }

    // Replica labels get the highest ranks.
    let is_in = |names: &[String], name: &str| names.iter().any(|other| other == name);
    let keys: Vec<_> = pairs.iter().map(|pair| (is_in(replica_labels, pair.0), *pair)).collect();
    let mut sorted = keys.clone();
    sorted.sort_unstable();
    sorted.dedup();
    let ranks: Vec<u32> = keys.iter().map(|key| sorted.partition_point(|other| other < key) as u32).collect();
    let first_replica = sorted.partition_point(|(is_replica, _)| !is_replica) as u32;
    all.iter_mut().for_each(|label| *label = ranks[*label as usize]);
    found.iter().for_each(|(.., labels)| all[labels.clone()].sort());
    let ordered = |(stream, series, place): (_, _, Range<usize>)| {
        let middle = place.start + all[place.clone()].partition_point(|rank| *rank < first_replica);
        Ordered { stream, series, labels: place.start..middle, replica: middle..place.end, number: 0 }
    };
    let mut found = Vec::from_iter(found.into_iter().map(ordered));
    found.sort_unstable_by_key(|one| (&all[one.labels.clone()], &all[one.replica.clone()], one.stream));
    for (number, replicas) in found.chunk_by_mut(|a, b| all[a.labels.clone()] == all[b.labels.clone()]).enumerate() {
        replicas.iter_mut().for_each(|one| one.number = number);
    }

    let kept = kept.filter(|_| !sorted.iter().any(|(_, (name, _))| METADATA.contains(name)));
    let is_kept =
        |(is_replica, (name, _)): &(bool, (&str, &str))| *is_replica || kept.is_none_or(|kept| is_in(kept, name));
    let mut text = String::new();
    let mut store = |(name, value): (&str, &str)| {
        let start = text.len();
        text.extend([name, value]);
        [start, start + name.len(), text.len()]
    };
    let pairs = sorted.iter().map(|key| is_kept(key).then(|| store(key.1))).collect();
    (found, Texts { text, pairs, ranks: all })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{RecordWriter, key};
    use crate::{Head, point};
    use farview_model::{Slots, TimeRange};
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    fn labels() -> impl Strategy<Value = Labels> {
        btree_map("[a-d]|aa", "[x-z]|xx", 0..4).prop_map(Labels::from_pairs)
    }

    proptest! {
        #[test]
        fn the_order_is_that_of_the_texts(
            streams in vec((labels(), vec(labels(), 0..12)), 0..4),
            replica in vec("[a-d]", 0..3),
            kept in proptest::option::of(vec("[a-d]", 0..3)),
        ) {
            let head = Head::new(0);
            let mut points = Vec::new();
            point::put_sample(&mut points, 1, 0, 1.0);
            for (external, series) in &streams {
                let mut out = RecordWriter::new(external);
                series.iter().for_each(|labels| out.series(&key(labels), &points));
                head.add(0, &out.finish(), Slots::ALL).unwrap();
            }
            let streams = head.streams();
            let selections: Vec<_> = streams.iter().map(|one| one.select(&[], TimeRange::ALL, Slots::ALL)).collect();
            let input: Vec<_> = streams.iter().map(|one| one.external()).zip(&selections).collect();
            let is_replica = |name: &str| replica.iter().any(|other| other == name);
            let split = |external, series: SeriesRef<'_>| {
                let all = series.labels().with(external);
                (all.without(is_replica), all.only(is_replica))
            };
            let (found, texts) = in_order(&input, &replica, kept.as_deref());
            let full: Vec<_> = found.iter().map(|one| split(input[one.stream].0, one.series)).collect();
            let mut expected: Vec<_> = input.iter().flat_map(|(external, all)| all.iter().map(|one| split(external, one))).collect();
            expected.sort();
            prop_assert_eq!(&full, &expected);
            for (at, (one, (labels, replica))) in found.iter().zip(&full).enumerate() {
                let reduced = labels.only(|name| kept.as_ref().is_none_or(|kept| kept.iter().any(|other| other == name)));
                prop_assert_eq!((&texts.labels(&one.labels), &texts.labels(&one.replica)), (&reduced, replica));
                prop_assert!(at == 0 || (found[at - 1].number == one.number) == (full[at - 1].0 == *labels));
            }
        }
    }
}
