//! Postings lists, which contain series references, and set operations on them.

use super::SeriesRef;
use crate::format::{Cursor, FormatError, Section};

/// A validated list of series references in ascending order, in the bytes from which it was decoded.
#[derive(Debug, Clone, Copy)]
pub struct Postings<'a> {
    refs: &'a [u8],
}

/// Decodes the list at the start of `bytes`. Bytes after the list are ignored, so that callers can read a range of estimated length.
///
/// # Errors
/// [`FormatError`] if the list is truncated, its checksum is wrong, or it is not in ascending order.
pub fn decode(bytes: &[u8]) -> Result<Postings<'_>, FormatError> {
    let content = crate::format::framed(Section::Postings, bytes)?;
    let mut cursor = Cursor::new(Section::Postings, content, 0);
    let count = cursor.u32().map_err(|error| error.at_base(4))? as usize;
    let refs = &content[4..];
    if refs.len() % 4 != 0 || refs.len() / 4 != count {
        return Err(FormatError::malformed(Section::Postings, 4, "count and length do not match"));
    }
    let postings = Postings { refs };
    if let Some(at) = postings.iter().zip(postings.iter().skip(1)).position(|(a, b)| a >= b) {
        return Err(FormatError::malformed(
            Section::Postings,
            12 + 4 * at,
            "the references are not in ascending order",
        ));
    }
    Ok(postings)
}

/// Returns the length of the list that starts with `head`, including its length and checksum. Four bytes are enough.
///
/// # Errors
/// [`FormatError`] if `head` has less than four bytes.
pub fn encoded_len(head: &[u8]) -> Result<u64, FormatError> {
    Ok(8 + u64::from(Cursor::new(Section::Postings, head, 0).u32()?))
}

/// Decodes a list that arrives in pieces, so that it need not be in memory as a whole.
#[derive(Debug)]
pub struct PostingsReader {
    digest: crc_fast::Digest,
    /// Number of bytes of references that are still to come.
    left: usize,
    last: Option<SeriesRef>,
    is_done: bool,
}

impl PostingsReader {
    /// Begins to decode a list, and removes its length and count from `head`.
    ///
    /// # Errors
    /// [`FormatError`] if they are truncated or do not match.
    pub fn new(head: &mut &[u8]) -> Result<Self, FormatError> {
        let mut cursor = Cursor::new(Section::Postings, head, 0);
        let len = cursor.u32()? as usize;
        let left = 4 * cursor.u32()? as usize;
        if len != left + 4 {
            return Err(FormatError::malformed(Section::Postings, 4, "count and length do not match"));
        }
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        digest.update(&head[4..8]);
        *head = &head[8..];
        Ok(Self { digest, left, last: None, is_done: false })
    }

    /// Returns the references in the next piece. Each piece but the last has a multiple of four bytes. The references are valid only if
    /// the last piece is.
    ///
    /// # Errors
    /// Those of [`decode`].
    pub fn read<'a>(&mut self, piece: &'a [u8], is_last: bool) -> Result<Postings<'a>, FormatError> {
        let fault = |reason| Err(FormatError::malformed(Section::Postings, 0, reason));
        let (refs, rest) = piece.split_at(self.left.min(piece.len()));
        self.left -= refs.len();
        self.digest.update(refs);
        if let Some(checksum) = rest.first_chunk().filter(|_| !self.is_done) {
            if u64::from(u32::from_be_bytes(*checksum)) != self.digest.finalize() {
                return fault("the checksum is wrong");
            }
            self.is_done = true;
        }
        let postings = Postings { refs };
        if !postings.iter().all(|next| self.last.replace(next) < Some(next)) {
            return fault("the references are not in ascending order");
        }
        if is_last && !self.is_done { fault("the list is truncated") } else { Ok(postings) }
    }
}

impl<'a> Postings<'a> {
    /// Returns the number of references.
    pub fn len(&self) -> usize {
        self.refs.len() / 4
    }

    /// Returns whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.refs.is_empty()
    }

    /// Returns the references in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = SeriesRef> + Clone + use<'a> {
        let (refs, _) = self.refs.as_chunks::<4>();
        refs.iter().map(|four| SeriesRef(u32::from_be_bytes(*four)))
    }

    /// Returns the references as a vector.
    pub fn to_vec(&self) -> Vec<SeriesRef> {
        self.iter().collect()
    }
}

/// Returns the references that are in both lists, which must be sorted.
pub fn intersect(a: &[SeriesRef], b: &[SeriesRef]) -> Vec<SeriesRef> {
    let (short, mut long) = if a.len() <= b.len() { (a, b) } else { (b, a) };
    let mut out = Vec::new();
    for wanted in short {
        long = &long[gallop(long, *wanted)..];
        if long.first() == Some(wanted) {
            out.push(*wanted);
        }
    }
    out
}

/// Returns the references that are in `a` and not in `b`. Both lists must be sorted.
pub fn without(a: &[SeriesRef], mut b: &[SeriesRef]) -> Vec<SeriesRef> {
    let mut out = Vec::with_capacity(a.len());
    for kept in a {
        b = &b[gallop(b, *kept)..];
        if b.first() != Some(kept) {
            out.push(*kept);
        }
    }
    out
}

/// Returns the references of all lists, sorted and without duplicates. The lists need not be sorted.
pub fn union(lists: impl IntoIterator<Item = SeriesRef>) -> Vec<SeriesRef> {
    let mut out: Vec<SeriesRef> = lists.into_iter().collect();
    out.sort();
    out.dedup();
    out
}

/// Returns the position of the first reference that is not less than `wanted`. Positions near the start are found fastest.
fn gallop(list: &[SeriesRef], wanted: SeriesRef) -> usize {
    let mut step = 1;
    while step < list.len() && list[step] < wanted {
        step *= 2;
    }
    let from = step / 2;
    let to = (step + 1).min(list.len());
    from.min(to) + list[from.min(to)..to].partition_point(|at| *at < wanted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn refs(numbers: impl IntoIterator<Item = u32>) -> Vec<SeriesRef> {
        numbers.into_iter().map(SeriesRef).collect()
    }

    #[test]
    fn set_operations_match_those_of_btree_sets() {
        for (m, n) in [(1, 1), (2, 3), (7, 2), (50, 1), (1, 63)] {
            let a: BTreeSet<u32> = (0..400).filter(|i| i % m == 0).collect();
            let b: BTreeSet<u32> = (0..300).filter(|i| i % n == 1 % n).collect();
            let x = refs(a.clone());
            let y = refs(b.clone());
            assert_eq!(intersect(&x, &y), refs(a.intersection(&b).copied()));
            assert_eq!(without(&x, &y), refs(a.difference(&b).copied()));
            assert_eq!(union(x.iter().chain(&y).copied()), refs(a.union(&b).copied()));
        }
        assert_eq!(intersect(&[], &refs([1])), []);
        assert_eq!(without(&refs([1]), &[]), refs([1]));
    }

    proptest::proptest! {
        #[test]
        fn a_list_in_pieces_is_decoded_like_a_whole_one(count in 0..20u32, words in 1..9usize, flipped in 0..200usize) {
            let content = Vec::from_iter([count].into_iter().chain(0..count).flat_map(u32::to_be_bytes));
            let checksum = crate::format::crc32c(&content).to_be_bytes();
            let mut bytes = [&(content.len() as u32).to_be_bytes()[..], &content, &checksum, &[7; 5]].concat();
            bytes.iter_mut().skip(flipped).take(1).for_each(|byte| *byte ^= 1);
            let in_pieces = || {
                let mut rest = &bytes[..];
                let mut reader = PostingsReader::new(&mut rest)?;
                let mut all = Vec::new();
                for piece in rest.chunks(4 * words) {
                    all.extend(reader.read(piece, false)?.iter());
                }
                reader.read(&[], true).map(|_| all)
            };
            proptest::prop_assert_eq!(in_pieces().ok(), decode(&bytes).ok().map(|list| list.to_vec()));
        }
    }
}
