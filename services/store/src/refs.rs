//! Ascending references to series, in about one byte each. A block of 14 days can have tens of millions for one metric.

use bytes::Bytes;
use farview_model::varint;
use farview_tsdb::index::SeriesRef;

/// The differences between the references, as LEB128 numbers. This is also their form in caches. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Refs {
    bytes: Bytes,
    len: usize,
}

impl Refs {
    /// Takes the result of [`Refs::bytes`]. Returns `None` if it ends within a number.
    pub(crate) fn of(bytes: Bytes) -> Option<Self> {
        let len = bytes.iter().filter(|byte| **byte < 0x80).count();
        bytes.last().is_none_or(|byte| *byte < 0x80).then_some(Self { bytes, len })
    }

    pub(crate) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn iter(&self) -> Iter {
        Iter { bytes: self.bytes.clone(), at: 0, last: 0 }
    }
}

pub(crate) struct Iter {
    bytes: Bytes,
    at: usize,
    last: u32,
}

impl Iterator for Iter {
    type Item = SeriesRef;

    #[inline]
    fn next(&mut self) -> Option<SeriesRef> {
        let rest = self.bytes.get(self.at..)?;
        // A number with more than 64 bits still counts in `Refs::len`.
        let too_large = || Some((u64::MAX, rest.iter().position(|byte| *byte < 0x80)? + 1));
        let (difference, len) = varint::decode(rest.iter().copied()).or_else(too_large)?;
        self.at += len;
        self.last = self.last.saturating_add(u32::try_from(difference).unwrap_or(u32::MAX));
        Some(SeriesRef(self.last))
    }
}

/// Collects ascending references.
#[derive(Debug, Default)]
pub(crate) struct RefsBuilder {
    bytes: Vec<u8>,
    len: usize,
    last: u32,
}

impl RefsBuilder {
    #[inline]
    pub(crate) fn push(&mut self, reference: u32) {
        varint::encode(reference.wrapping_sub(self.last).into(), |byte| self.bytes.push(byte));
        self.last = reference;
        self.len += 1;
    }

    pub(crate) fn finish(self) -> Refs {
        Refs { bytes: self.bytes.into_boxed_slice().into(), len: self.len }
    }
}

impl FromIterator<u32> for Refs {
    fn from_iter<I: IntoIterator<Item = u32>>(references: I) -> Self {
        let mut all = RefsBuilder::default();
        references.into_iter().for_each(|reference| all.push(reference));
        all.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn series_references_survive_a_round_trip(all in proptest::collection::btree_set(any::<u32>(), 0..50)) {
            let refs = Refs::of(Refs::from_iter(all.clone()).bytes().clone()).unwrap();
            prop_assert!(refs.len() == all.len() && refs.iter().eq(all.into_iter().map(SeriesRef)));
        }

        #[test]
        fn arbitrary_bytes_decode_to_sorted_references_or_fail(bytes in proptest::collection::vec(any::<u8>(), 0..50)) {
            if let Some(refs) = Refs::of(bytes.into()) {
                prop_assert!(refs.iter().is_sorted() && refs.iter().count() == refs.len());
            }
        }
    }
}
