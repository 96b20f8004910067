//! Postings lists in temporary files.
//!
//! A run has the lists of consecutive series, sorted by label. A list consists of the symbols of name and value, the number of references and the
//! references, four bytes each. Lists of the same label in several runs are concatenated in the order of the runs.

use crate::index::SeriesRef;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// The symbols of name and value.
pub(super) type Label = (u32, u32);

/// Writes posting lists as a run.
pub(super) fn write(postings: &BTreeMap<Label, Vec<SeriesRef>>, out: &mut impl Write) -> io::Result<()> {
    let mut list = Vec::new();
    for ((name, value), refs) in postings {
        list.clear();
        let numbers = [*name, *value, refs.len() as u32];
        list.extend(numbers.into_iter().chain(refs.iter().map(|reference| reference.0)).flat_map(u32::to_be_bytes));
        out.write_all(&list)?;
    }
    out.flush()
}

/// Reads the lists of a run.
#[derive(Debug)]
pub(super) struct Run<R> {
    input: R,
    /// Label and length of the next list, or `None` at the end.
    next: Option<(Label, u32)>,
}

impl<R: Read> Run<R> {
    pub(super) fn new(input: R) -> io::Result<Self> {
        let mut run = Self { input, next: None };
        run.advance()?;
        Ok(run)
    }

    /// Returns the label of the next list.
    pub(super) fn next(&self) -> Option<Label> {
        self.next.map(|(label, _)| label)
    }

    fn advance(&mut self) -> io::Result<()> {
        let mut head = [0; 12];
        let mut read = 0;
        while read < head.len() {
            match self.input.read(&mut head[read..]) {
                Ok(0) if read == 0 => {
                    self.next = None;
                    return Ok(());
                }
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(more) => read += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let [name, value, count] =
            [0, 4, 8].map(|at| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]));
        self.next = Some(((name, value), count));
        Ok(())
    }

    /// Returns the length of the next list if it belongs to `label`, and 0 otherwise.
    pub(super) fn count(&self, label: Label) -> usize {
        self.next.filter(|(next, _)| *next == label).map_or(0, |(_, count)| count as usize)
    }

    /// Reads the references of the next list if it belongs to `label`.
    pub(super) fn take(&mut self, label: Label) -> Option<io::Result<Vec<u8>>> {
        (self.next() == Some(label)).then(|| {
            let mut bytes = vec![0; 4 * self.count(label)];
            self.input.read_exact(&mut bytes)?;
            self.advance().map(|()| bytes)
        })
    }
}
