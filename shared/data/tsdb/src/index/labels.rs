//! The labels of a series in an index.
//!
//! They stay encoded. Many series are read only for the times of their chunks, and the others differ from the previous one in few values.

use crate::format::{Cursor, FormatError};

/// Size of a word, in bytes.
const WORD: usize = 8;

/// References to the symbols of name and value for each label, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LabelRefs {
    /// Two LEB128 numbers for each label, and a word of zeros.
    encoded: Vec<u8>,
    count: usize,
}

/// Returns a word with the value 1 in each byte that ends a number.
#[inline(always)]
fn ends(word: u64) -> u64 {
    !word >> 7 & 0x0101_0101_0101_0101
}

#[inline(always)]
fn sum_of_bytes(word: u64) -> usize {
    (word.wrapping_mul(0x0101_0101_0101_0101) >> 56) as usize
}

/// Removes the first number from `bytes`. One that is too large becomes a reference that no symbol has.
///
/// The numbers are [varints](farview_model::varint). This runs for each label of each series, so the usual lengths have no loop.
#[inline(always)]
fn take(bytes: &mut &[u8]) -> u32 {
    let (value, len) = match **bytes {
        [a @ ..0x80, ..] => (a.into(), 1),
        [a, b @ ..0x80, ..] => (u32::from(a & 0x7f) | u32::from(b) << 7, 2),
        [a, b, c @ ..0x80, ..] => (u32::from(a & 0x7f) | u32::from(b & 0x7f) << 7 | u32::from(c) << 14, 3),
        _ => {
            let own = bytes.split_inclusive(|byte| *byte < 0x80).next().unwrap_or_default();
            (own.iter().rfold(0u32, |value, byte| value.saturating_mul(128) | u32::from(byte & 0x7f)), own.len())
        }
    };
    *bytes = &bytes[len..];
    value
}

impl LabelRefs {
    /// Replaces the labels by the next `count` ones of the cursor.
    #[inline(always)]
    pub(super) fn read(&mut self, cursor: &mut Cursor<'_>, count: usize) -> Result<(), FormatError> {
        let bytes = { *cursor }.take(cursor.left())?;
        let mut len = 0;
        let mut left = 2 * count;
        for word in bytes.as_chunks().0 {
            let numbers = sum_of_bytes(ends(u64::from_le_bytes(*word)));
            if numbers >= left {
                break;
            }
            (len, left) = (len + WORD, left - numbers);
        }
        while left > 0 {
            left -= usize::from(bytes.get(len).is_none_or(|byte| *byte < 0x80));
            len += 1;
        }
        cursor.take(len)?.clone_into(&mut self.encoded);
        self.encoded.extend([0; WORD]);
        self.count = count;
        Ok(())
    }

    /// Returns the references of name and value of each label.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u32, u32)> {
        let mut rest = &self.encoded[..];
        (0..self.count).map(move |_| (take(&mut rest), take(&mut rest)))
    }

    /// Becomes equal to `next`, and calls `each` with the index and the new value of each label that changes. Returns false, possibly
    /// after some calls, if the names differ or `each` returns false.
    #[inline]
    pub fn change_to(&mut self, next: &Self, each: impl FnMut(usize, u32) -> bool) -> bool {
        let has_same_names = self.count == next.count && changes(&self.encoded, &next.encoded, each);
        self.encoded.clone_from(&next.encoded);
        self.count = next.count;
        has_same_names
    }
}

/// Compares the same number of encoded labels, see [`LabelRefs::change_to`].
#[inline]
fn changes(mut old: &[u8], mut new: &[u8], mut each: impl FnMut(usize, u32) -> bool) -> bool {
    let mut numbers = 0;
    loop {
        let mut words = old.as_chunks().0.iter().zip(new.as_chunks().0).enumerate();
        let same = loop {
            let Some((at, (a, b))) = words.next() else { return true };
            let a = u64::from_le_bytes(*a);
            let b = u64::from_le_bytes(*b);
            if a != b {
                let bytes = (a ^ b).trailing_zeros() as usize / 8;
                numbers += sum_of_bytes(ends(a) & !(u64::MAX << (8 * bytes)));
                break at * WORD + bytes;
            }
            numbers += sum_of_bytes(ends(a));
        };
        let start = old[..same].iter().rposition(|byte| *byte < 0x80).map_or(0, |end| end + 1);
        (old, new) = (&old[start..], &new[start..]);
        take(&mut old);
        if numbers % 2 == 0 || !each(numbers / 2, take(&mut new)) {
            return false;
        }
        numbers += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::{Section, put_uvarint};
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn read(labels: &[(u64, u64)], after: &[u8]) -> LabelRefs {
        let mut bytes = Vec::new();
        let mut refs = LabelRefs::default();
        labels.iter().flat_map(|(name, value)| [name, value]).for_each(|number| put_uvarint(&mut bytes, *number));
        if let Some((_, cut)) = bytes.split_last() {
            assert!(refs.read(&mut Cursor::new(Section::Series, cut, 0), labels.len()).is_err());
        }
        bytes.extend(after);
        let mut cursor = Cursor::new(Section::Series, &bytes, 0);
        refs.read(&mut cursor, labels.len()).unwrap();
        assert_eq!(cursor.left(), after.len());
        refs
    }

    fn number() -> impl Strategy<Value = u64> {
        prop_oneof![0..300u64, (0..4u64, 0..62u32).prop_map(|(bits, shift)| bits << shift)]
    }

    proptest! {
        #[test]
        fn the_changes_are_those_of_the_decoded_labels(
            old in vec((number(), number()), 0..40),
            edits in vec((0..40usize, 0..9, number()), 0..6),
            after in vec(any::<u8>(), 0..20),
        ) {
            let mut new = old.clone();
            for (at, kind, number) in edits {
                match (new.get_mut(at), kind) {
                    (Some(label), 0) => label.0 = number,
                    (Some(label), _) => label.1 = number,
                    (None, 0) => new.push((number, number)),
                    (None, _) => {}
                }
            }
            let limit = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
            let mut refs = read(&old, &[]);
            let next = read(&new, &after);
            let mut found = Vec::new();
            prop_assert!(next.iter().eq(new.iter().map(|label| (limit(label.0), limit(label.1)))));
            let has_same_names = refs.change_to(&next, |at, value| {
                found.push((at, value));
                true
            });
            prop_assert_eq!(has_same_names, old.iter().map(|label| label.0).eq(new.iter().map(|label| label.0)));
            let changed = (0..new.len()).filter(|at| old[*at] != new[*at]).map(|at| (at, limit(new[at].1)));
            prop_assert!(!has_same_names || changed.eq(found));
            prop_assert_eq!(refs, next);
        }
    }
}
