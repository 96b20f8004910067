//! Buffers that continue in a temporary file when they exceed their share of the memory.

use crate::CompactionError;
use farview_tsdb::index::Scratch;
use std::borrow::Cow;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Creates a file that has no name and is deleted with the process.
pub(crate) fn temporary_file(folder: &Path) -> io::Result<File> {
    std::fs::create_dir_all(folder)?;
    tempfile::tempfile_in(folder)
}

/// A buffer whose beginning may be in a file. Its errors contain a [`CompactionError::Spill`].
#[derive(Debug)]
pub(crate) struct Spool {
    folder: PathBuf,
    file: Option<File>,
    /// Number of bytes in the file.
    written: usize,
    tail: Vec<u8>,
    /// Maximum size of `tail` in bytes.
    limit: usize,
}

impl Spool {
    pub(crate) fn new(folder: &Path, limit: usize) -> Self {
        Self { folder: folder.to_owned(), file: None, written: 0, tail: Vec::new(), limit }
    }

    fn write(&mut self) -> io::Result<()> {
        let file = self.file.take().map_or_else(|| temporary_file(&self.folder), Ok)?;
        self.file.insert(file).write_all(&self.tail)?;
        self.written += self.tail.len();
        self.tail.clear();
        Ok(())
    }

    fn error(&self, source: io::Error) -> io::Error {
        io::Error::other(CompactionError::Spill { path: self.folder.clone(), source })
    }
}

impl Scratch for Spool {
    fn size(&self) -> usize {
        self.written + self.tail.len()
    }

    fn add(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.tail.len() + bytes.len() > self.limit {
            self.write().map_err(|error| self.error(error))?;
        }
        if self.tail.len() > self.limit / 4 {
            // Doubling the capacity could exceed the limit.
            self.tail.reserve_exact(self.limit.saturating_sub(self.tail.len()));
        }
        self.tail.add(bytes)
    }

    fn bytes_at(&self, at: usize, len: usize) -> io::Result<Cow<'_, [u8]>> {
        let Some(file) = self.file.as_ref().filter(|_| at < self.written) else {
            return self.tail.bytes_at(at - self.written, len);
        };
        let mut bytes = vec![0; len.min(self.written - at)];
        file.read_exact_at(&mut bytes, at as u64).map_err(|error| self.error(error))?;
        bytes.extend_from_slice(&self.tail.bytes_at(0, len - bytes.len())?);
        Ok(bytes.into())
    }
}

/// A list of numbers.
#[derive(Debug)]
pub(crate) enum Numbers {
    Memory(Vec<u32>),
    /// `cache` has positions with their numbers, by position modulo its length.
    Spooled {
        spool: Spool,
        cache: Vec<Option<(u32, u32)>>,
    },
}

impl Numbers {
    /// Creates a list for `count` numbers that uses at most `limit` bytes of memory.
    pub(crate) fn new(count: usize, folder: &Path, limit: usize) -> Self {
        match count <= limit / 4 {
            true => Self::Memory(Vec::with_capacity(count)),
            false => Self::Spooled { spool: Spool::new(folder, limit / 4), cache: vec![None; (limit / 16).max(1)] },
        }
    }

    pub(crate) fn push(&mut self, number: u32) -> io::Result<()> {
        match self {
            Self::Memory(numbers) => numbers.push(number),
            Self::Spooled { spool, .. } => spool.add(&number.to_le_bytes())?,
        }
        Ok(())
    }

    /// Returns the number at a position, or `None` if the list is shorter.
    #[inline(always)]
    pub(crate) fn get(&mut self, position: u32) -> io::Result<Option<u32>> {
        let at = position as usize;
        match self {
            Self::Memory(numbers) => Ok(numbers.get(at).copied()),
            Self::Spooled { spool, .. } if at >= spool.size() / 4 => Ok(None),
            Self::Spooled { spool, cache } => {
                let slot = at % cache.len();
                if cache[slot].is_none_or(|(cached, _)| cached != position) {
                    cache[slot] =
                        spool.bytes_at(4 * at, 4)?.first_chunk().map(|four| (position, u32::from_le_bytes(*four)));
                }
                Ok(cache[slot].map(|(_, number)| number))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_spool_returns_its_content_and_keeps_its_limit(parts in vec(vec(any::<u8>(), 0..9), 0..20), limit in 8..60usize) {
            let mut spool = Spool::new(&std::env::temp_dir(), limit);
            let all = parts.concat();
            for part in &parts {
                spool.add(part).unwrap();
                prop_assert!(spool.tail.len() <= limit);
            }
            for (at, wanted) in all.windows(5).enumerate() {
                prop_assert_eq!(spool.bytes_at(at, 5).unwrap(), wanted);
            }
        }

        #[test]
        fn numbers_are_the_same_with_any_limit(all in vec(any::<u32>(), 0..40), asked in vec(0..45u32, 60), limit in 0..200usize) {
            let mut numbers = Numbers::new(all.len(), &std::env::temp_dir(), limit);
            all.iter().try_for_each(|number| numbers.push(*number)).unwrap();
            for at in asked {
                prop_assert_eq!(numbers.get(at).unwrap(), all.get(at as usize).copied());
            }
        }
    }

    #[test]
    fn an_unusable_folder_is_named_in_the_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = CompactionError::from(Spool::new(file.path(), 1).add(b"ab").unwrap_err());
        assert!(matches!(&error, CompactionError::Spill { path, .. } if path == file.path()), "{error}");
    }
}
