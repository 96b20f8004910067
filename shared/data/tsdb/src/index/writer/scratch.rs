//! Buffers for the parts of an index that grow with the number of series.

use std::borrow::Cow;
use std::io;

/// A buffer that is appended to and read later. An implementation may keep its content in a file.
pub trait Scratch {
    /// Returns the number of bytes.
    fn size(&self) -> usize;

    /// Appends bytes.
    ///
    /// # Errors
    /// If they cannot be stored.
    fn add(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Returns `len` bytes from offset `at`.
    ///
    /// # Errors
    /// If they cannot be read, or the buffer is shorter.
    fn bytes_at(&self, at: usize, len: usize) -> io::Result<Cow<'_, [u8]>>;
}

impl Scratch for Vec<u8> {
    fn size(&self) -> usize {
        self.len()
    }

    fn add(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.extend_from_slice(bytes);
        Ok(())
    }

    fn bytes_at(&self, at: usize, len: usize) -> io::Result<Cow<'_, [u8]>> {
        self.get(at..at + len).map(Cow::Borrowed).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

/// Returns the content of a buffer in pieces.
pub(super) fn pieces(scratch: &impl Scratch) -> impl Iterator<Item = io::Result<Cow<'_, [u8]>>> {
    const PIECE: usize = 256 << 10;
    (0..scratch.size()).step_by(PIECE).map(|at| scratch.bytes_at(at, PIECE.min(scratch.size() - at)))
}
