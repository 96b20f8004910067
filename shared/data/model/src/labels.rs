//! Label sets.

use crate::METRIC_NAME;
use crate::quote::quote;
use serde::{Deserialize, Deserializer};
use smallvec::SmallVec;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The labels of a series: names and values, sorted by name. Names are unique, and values are not empty.
///
/// # Memory
/// All names and values are in one shared string, each after its length. A length below 127 is one ASCII character. Others are the
/// character 127 and four characters of seven bits each, most significant first. The string is therefore valid UTF-8, and no access has
/// to validate it. Cloning only counts a reference. `Arc<str>` has 16 bytes, and a typical set of ten labels takes 200 bytes on the heap.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Labels(Arc<str>);

const LONG_TEXT: u8 = 127;

#[inline]
fn push_text(packed: &mut String, text: &str) {
    let len = text.len();
    if len < LONG_TEXT as usize {
        packed.push(len as u8 as char);
    } else {
        assert!(len < 1 << 28, "a label name or value is shorter than 256 MiB");
        packed.push(LONG_TEXT as char);
        for shift in [21, 14, 7, 0] {
            packed.push((len >> shift & 0x7f) as u8 as char);
        }
    }
    packed.push_str(text);
}

/// Returns the position of the text whose length is at `at`.
#[inline(always)]
fn text_at(packed: &[u8], at: usize) -> Option<Range<usize>> {
    let (len, start) = match *packed.get(at)? {
        LONG_TEXT => (packed[at + 1..at + 5].iter().fold(0usize, |len, byte| len << 7 | *byte as usize), at + 5),
        short => (short as usize, at + 1),
    };
    Some(start..start + len)
}

#[inline(always)]
fn take_text<'a>(packed: &mut &'a str) -> Option<&'a str> {
    let place = text_at(packed.as_bytes(), 0)?;
    let (text, rest) = packed.split_at(place.end);
    *packed = rest;
    Some(&text[place.start..])
}

/// Iterates over the labels of a set in the order of their names.
#[derive(Clone)]
pub struct Iter<'a>(&'a str);

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let name = take_text(&mut self.0)?;
        let value = take_text(&mut self.0)?;
        Some((name, value))
    }
}

impl Labels {
    /// Returns the set without labels.
    pub fn empty() -> Self {
        Self(Arc::default())
    }

    /// Creates a set from pairs in any order. Empty values are left out. If a name is repeated, the last value is used.
    pub fn from_pairs<N: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (N, V)>) -> Self {
        let mut builder = LabelsBuilder::default();
        for (name, value) in pairs {
            builder.set(name.as_ref(), value.as_ref());
        }
        builder.build()
    }

    /// Creates a set from pairs with unique names in ascending order. Returns `None` if they are not. Empty values are left out.
    pub fn from_sorted<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        LabelsPacker(String::with_capacity(256)).pack(pairs)
    }

    /// Returns name and value of each label, sorted by name.
    pub fn iter(&self) -> Iter<'_> {
        Iter(&self.0)
    }

    /// Returns the bytes of the names, in order. This is faster than [`Labels::iter`].
    #[inline]
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        let packed = self.as_bytes();
        let mut at = 0;
        std::iter::from_fn(move || {
            let name = text_at(packed, at)?;
            at = text_at(packed, name.end)?.end;
            Some(&packed[name])
        })
    }

    /// Returns the value of a label, or `None` if the set does not have it.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&str> {
        let packed = self.0.as_bytes();
        let name = name.as_bytes();
        let mut at = 0;
        loop {
            let place = text_at(packed, at)?;
            let value = text_at(packed, place.end)?;
            let own = &packed[place];
            // Comparing first bytes and lengths is enough for nearly all other names.
            match own.first().cmp(&name.first()) {
                Ordering::Greater => return None,
                Ordering::Equal if own == name => return Some(&self.0[value]),
                _ => at = value.end,
            }
        }
    }

    /// Returns the metric name, or an empty string if the set has none.
    pub fn metric_name(&self) -> &str {
        self.get(METRIC_NAME).unwrap_or("")
    }

    /// Returns a copy of the names and values.
    pub fn to_map(&self) -> std::collections::BTreeMap<String, String> {
        self.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Returns whether the set has no labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of labels.
    pub fn len(&self) -> usize {
        self.iter().count()
    }

    /// Returns whether it has all labels of `other`, with the same values.
    pub fn includes(&self, other: &Self) -> bool {
        other.iter().all(|(name, value)| self.get(name) == Some(value))
    }

    /// Returns the set without the labels for which `drop` returns true. If there are none, nothing is copied.
    pub fn without(&self, drop: impl Fn(&str) -> bool) -> Self {
        self.without_pairs(|name, _| drop(name))
    }

    /// Like [`Labels::without`]. `drop` is called with each name and value, in order.
    pub fn without_pairs<'a>(&'a self, mut drop: impl FnMut(&'a str, &'a str) -> bool) -> Self {
        let packed = &*self.0;
        // Copy the remaining labels in runs of packed labels. Usually there is only one run.
        let mut runs: SmallVec<&str, 8> = SmallVec::new();
        let mut rest = packed;
        let mut run = 0;
        while let Some((before, name)) = Some(rest).zip(take_text(&mut rest)) {
            if drop(name, take_text(&mut rest).unwrap_or_default()) {
                runs.push(&packed[run..packed.len() - before.len()]);
                run = packed.len() - rest.len();
            }
        }
        if runs.is_empty() {
            return self.clone();
        }
        runs.push(&packed[run..]);
        runs.retain(|run| !run.is_empty());
        match runs[..] {
            [one] => Self(one.into()),
            _ => Self(runs.concat().into()),
        }
    }

    /// Returns the set with only the labels for which `keep` returns true.
    pub fn only(&self, keep: impl Fn(&str) -> bool) -> Self {
        self.without(|name| !keep(name))
    }

    /// Returns the set with the labels of `other` added. They replace labels with the same name.
    pub fn with(&self, other: &Self) -> Self {
        if other.is_empty() {
            return self.clone();
        }
        let own = self.as_bytes();
        let mut at = 0;
        let mut packed = String::with_capacity(own.len() + other.0.len());
        for (name, value) in other.iter() {
            // Copy the labels before this one at once.
            let start = at;
            let mut end = at;
            while let Some(place) = text_at(own, at).filter(|place| own[place.clone()] <= *name.as_bytes()) {
                at = text_at(own, place.end).map_or(own.len(), |value| value.end);
                end = if own[place] == *name.as_bytes() { end } else { at };
            }
            packed.push_str(&self.0[start..end]);
            push_text(&mut packed, name);
            push_text(&mut packed, value);
        }
        packed.push_str(&self.0[at..]);
        Self(packed.into())
    }

    /// Calls `each` with the index and the value of each label of `next` that has another value than here. Returns false, possibly after
    /// some calls, if the sets have different names.
    pub fn changes_to<'a>(&self, next: &'a Self, mut each: impl FnMut(usize, &'a str)) -> bool {
        let mut old = self.as_bytes();
        let mut new = &*next.0;
        let mut index = 0;
        loop {
            let same = common_prefix(old, new.as_bytes());
            if same == old.len() || same == new.len() {
                return old.len() == new.len();
            }
            let mut at = 0;
            while let Some(name) = text_at(old, at)
                && let Some(value) = text_at(old, name.end)
            {
                (at, index) = (value.end, index + 1);
                if name.end > same {
                    return false;
                } else if value.end > same {
                    let text = text_at(new.as_bytes(), name.end).unwrap_or_default();
                    each(index - 1, &new[text.clone()]);
                    (old, new) = (&old[at..], &new[text.end..]);
                    break;
                }
            }
        }
    }

    /// Returns bytes that identify the set, for hashing and as keys of maps: they are equal only for equal sets. Their order is not that
    /// of the sets.
    pub fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Returns a 64-bit hash of the set that is the same in every process (xxh3 of [`Labels::as_bytes`]).
    pub fn hash64(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.as_bytes())
    }

    /// Returns the size of the set on the heap, in bytes.
    pub fn size_bytes(&self) -> usize {
        self.0.len() + 16
    }

    /// Replaces the content of `key` with the packed labels for which `keep` returns true. Equal labels give equal keys.
    pub fn write_key(&self, keep: impl Fn(&str) -> bool, key: &mut String) {
        key.clear();
        let mut rest = &*self.0;
        while let Some((before, name)) = Some(rest).zip(take_text(&mut rest)) {
            take_text(&mut rest);
            if keep(name) {
                key.push_str(&before[..before.len() - rest.len()]);
            }
        }
    }

    fn from_iter_unchecked<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut packed = String::with_capacity(256);
        for (name, value) in pairs {
            push_text(&mut packed, name);
            push_text(&mut packed, value);
        }
        Self(packed.into())
    }
}

impl Default for Labels {
    fn default() -> Self {
        Self::empty()
    }
}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Labels {
    /// Compares sets like Prometheus: label by label, first the name and then the value. If one set is the beginning of the other, it is
    /// less.
    fn cmp(&self, other: &Self) -> Ordering {
        let a = self.as_bytes();
        let b = other.as_bytes();
        let same = common_prefix(a, b);
        if same == a.len() || same == b.len() {
            return a.len().cmp(&b.len());
        }
        // Consecutive sets in a sorted response have most of their labels in common: compare only the text that differs.
        let mut at = 0;
        while let Some(text) = text_at(a, at) {
            if text.end > same {
                return match text.start <= same {
                    true => a[same].cmp(&b[same]),
                    false => a[text].cmp(&b[text_at(b, at).unwrap_or_default()]),
                };
            }
            at = text.end;
        }
        Ordering::Equal
    }
}

/// Returns the length of the common prefix, in bytes.
fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    fn equal<const N: usize>(a: &[u8], b: &[u8]) -> usize {
        N * a.as_chunks::<N>().0.iter().zip(b.as_chunks::<N>().0).take_while(|(a, b)| a == b).count()
    }
    let same = equal::<32>(a, b);
    let same = same + equal::<8>(&a[same..], &b[same..]);
    same + a[same..].iter().zip(&b[same..]).take_while(|(a, b)| a == b).count()
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Labels {
    /// Writes `{a="b", c="d"}` like Prometheus' `labels.Labels.String`. Names that need UTF-8 support are quoted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (i, (name, value)) in self.iter().enumerate() {
            if i > 0 {
                f.write_str(", ")?;
            }
            if is_legacy_name(name) {
                f.write_str(name)?
            } else {
                f.write_str(&quote(name))?
            }
            write!(f, "={}", quote(value))?;
        }
        f.write_str("}")
    }
}

impl<'de> Deserialize<'de> for Labels {
    /// Reads an object with names and values.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<String, String>::deserialize(deserializer).map(Self::from_pairs)
    }
}

/// Returns whether `name` is a valid label name without UTF-8 support: `[a-zA-Z_][a-zA-Z0-9_]*`.
pub fn is_legacy_name(name: &str) -> bool {
    let mut bytes = name.bytes();
    bytes.next().is_some_and(|b| b.is_ascii_alphabetic() || b == b'_')
        && bytes.all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Parses a label in the format `name="value"`. The quotes are optional.
pub fn parse_pair(text: &str) -> Option<(String, String)> {
    let (name, value) = text.split_once('=')?;
    let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
    (!name.is_empty() && !value.contains('"')).then(|| (name.to_owned(), value.to_owned()))
}

/// Creates label sets from sorted pairs. It uses the same buffer for all of them.
#[derive(Debug, Default)]
pub struct LabelsPacker(String);

impl LabelsPacker {
    /// Like [`Labels::from_sorted`].
    pub fn pack<'a>(&mut self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<Labels> {
        let Self(packed) = self;
        packed.clear();
        let mut last = None;
        for (name, value) in pairs {
            if last.is_some_and(|last| last >= name) {
                return None;
            }
            last = Some(name);
            if !value.is_empty() {
                push_text(packed, name);
                push_text(packed, value);
            }
        }
        Some(Labels(packed.as_str().into()))
    }
}

/// Creates label sets with the same names by replacing values. Consecutive series of an index differ in few of them.
#[derive(Debug, Default)]
pub struct LabelsTemplate {
    packed: String,
    /// The position of each value that can be replaced, with its length.
    values: Vec<Range<usize>>,
    buffer: String,
}

impl LabelsTemplate {
    /// Starts with these labels. Returns false, and must then be reset again, if a value is empty or the names are not ascending.
    pub fn reset<'a>(&mut self, labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> bool {
        self.packed.clear();
        self.values.clear();
        let mut last = None;
        for (name, value) in labels {
            if value.is_empty() || last.replace(name) >= Some(name) {
                return false;
            }
            push_text(&mut self.packed, name);
            let start = self.packed.len();
            push_text(&mut self.packed, value);
            self.values.push(start..self.packed.len());
        }
        true
    }

    /// Replaces some values, given with their indices in ascending order. They must not be empty.
    pub fn replace<'a>(&mut self, changes: impl IntoIterator<Item = (usize, &'a str)>) {
        let out = &mut self.buffer;
        let mut copied = 0;
        let mut moved = 0;
        out.clear();
        for change in changes.into_iter().map(Some).chain([None]) {
            let until = change.map_or(self.values.len(), |(index, _)| index);
            let shift = out.len().wrapping_sub(copied);
            for value in &mut self.values[moved..until] {
                *value = value.start.wrapping_add(shift)..value.end.wrapping_add(shift);
            }
            let Some((_, text)) = change else { break };
            let old = self.values[until].clone();
            out.push_str(&self.packed[copied..old.start]);
            let start = out.len();
            push_text(out, text);
            (self.values[until], copied, moved) = (start..out.len(), old.end, until + 1);
        }
        out.push_str(&self.packed[copied..]);
        std::mem::swap(&mut self.packed, out);
    }

    /// Returns the current set.
    pub fn labels(&self) -> Labels {
        Labels(self.packed.as_str().into())
    }
}

/// Creates label sets by setting and deleting single labels.
#[derive(Debug, Clone, Default)]
pub struct LabelsBuilder(std::collections::BTreeMap<String, String>);

impl LabelsBuilder {
    /// Starts with the labels of `base`.
    pub fn new(base: &Labels) -> Self {
        Self(base.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Sets a label. An empty value deletes it.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        if value.is_empty() {
            self.0.remove(name);
        } else {
            self.0.insert(name.to_owned(), value.to_owned());
        }
        self
    }

    /// Deletes a label.
    pub fn delete(&mut self, name: &str) -> &mut Self {
        self.0.remove(name);
        self
    }

    /// Returns the value of a label, or `None` if the set does not have it.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns name and value of each label, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Deletes the labels for which `keep` returns false.
    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| keep(name));
    }

    /// Returns the current set.
    pub fn build(&self) -> Labels {
        Labels::from_iter_unchecked(self.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn pairs_are_parsed_with_and_without_quotes() {
        let pair = |name: &str, value: &str| Some((name.to_owned(), value.to_owned()));
        assert_eq!(parse_pair("a=\"b\""), pair("a", "b"));
        assert_eq!(parse_pair("a=b=c"), pair("a", "b=c"));
        for wrong in ["a", "=b", "a=\"b\"c\""] {
            assert_eq!(parse_pair(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn long_texts_survive_packing() {
        for len in [0, 1, 126, 127, 128, 16_383, 16_384, 3_000_000] {
            let value = "é".repeat(len / 2) + if len % 2 == 1 { "x" } else { "" };
            let labels = Labels::from_pairs([("a", value.as_str()), ("b", "c")]);
            assert_eq!(labels.get("a").unwrap_or(""), value);
            assert_eq!(labels.get("b"), Some("c"));
        }
    }

    #[test]
    fn order_is_label_by_label() {
        let set = |pairs: &[(&str, &str)]| Labels::from_pairs(pairs.iter().copied());
        let ordered = [
            set(&[]),
            set(&[("a", "1")]),
            set(&[("a", "1"), ("b", "1")]),
            set(&[("a", "10")]),
            set(&[("a", "2")]),
            set(&[("aa", "0")]),
            set(&[("b", "0")]),
        ];
        for (i, a) in ordered.iter().enumerate() {
            for (j, b) in ordered.iter().enumerate() {
                assert_eq!(a.cmp(b), i.cmp(&j), "{a} against {b}");
            }
        }
    }

    proptest! {
        #[test]
        fn a_template_gives_the_same_sets_as_a_builder(rounds in prop::collection::vec(prop::collection::vec(prop::option::of("[aä]{1,140}"), 3), 1..6)) {
            let mut own = [("b", "1"), ("d", "2"), ("f", "3")];
            let mut template = LabelsTemplate::default();
            prop_assert!(!template.reset([("e", "")]) && !template.reset([("c", "1"), ("b", "1")]));
            prop_assert!(template.reset(own));
            for round in &rounds {
                let changes: Vec<_> = round.iter().enumerate().filter_map(|(at, value)| Some((at, value.as_deref()?))).collect();
                changes.iter().for_each(|(at, value)| own[*at].1 = value);
                template.replace(changes);
                prop_assert_eq!(template.labels(), Labels::from_pairs(own));
            }
        }

        #[test]
        fn changes_are_the_values_that_differ(a in pairs(), b in pairs(), has_same_names: bool) {
            let b = if has_same_names { a.iter().map(|(name, value)| (name.clone(), b.get(name).unwrap_or(value).clone())).collect() } else { b };
            let [old, new] = [&a, &b].map(Labels::from_pairs);
            let mut found = Vec::new();
            let is_comparable = old.changes_to(&new, |at, value| found.push((at, value)));
            prop_assert_eq!(is_comparable, a.keys().eq(b.keys()));
            let differing = a.values().zip(b.values()).enumerate().filter(|(_, (a, b))| a != b);
            prop_assert!(!is_comparable || found.into_iter().eq(differing.map(|(at, (_, value))| (at, value.as_str()))));
        }

        #[test]
        fn order_is_that_of_the_pairs(a in pairs(), b in pairs()) {
            let [x, y] = [&a, &b].map(Labels::from_pairs);
            prop_assert_eq!(x.cmp(&y), a.cmp(&b));
        }

        #[test]
        fn labels_can_be_added(a in pairs(), b in pairs()) {
            let both = Labels::from_pairs(&a).with(&Labels::from_pairs(&b));
            prop_assert!(both.names().eq(both.iter().map(|(name, _)| name.as_bytes())));
            prop_assert_eq!(both, Labels::from_pairs(a.iter().chain(&b)));
        }

        #[test]
        fn labels_can_be_removed(pairs in pairs(), names in prop::collection::btree_set("[ab]{1,2}", 0..4)) {
            let without = Labels::from_pairs(&pairs).without(|name| names.contains(name));
            let kept = pairs.iter().filter(|(name, _)| !names.contains(*name));
            prop_assert_eq!(without, Labels::from_pairs(kept));
        }
    }

    fn pairs() -> impl Strategy<Value = BTreeMap<String, String>> {
        let value = prop_oneof![4 => "[ab]{1,3}", 1 => "a{120,135}b?", 1 => "[é\u{7f}]{1,2}"];
        prop::collection::btree_map("[ab]{1,2}", value, 0..5)
    }

    #[test]
    fn unsorted_pairs_are_rejected_by_from_sorted() {
        assert!(Labels::from_sorted([("b", "1"), ("a", "1")]).is_none());
        assert!(Labels::from_sorted([("a", "1"), ("a", "2")]).is_none());
        assert_eq!(Labels::from_sorted([("a", "1"), ("b", "")]), Some(Labels::from_pairs([("a", "1")])));
    }
}
