//! Sequential reads of the files of a block. The next window is fetched in the background.

use crate::{CompactionError, Progress};
use bytes::Bytes;
use farview_block::BlockId;
use farview_objstore::Bucket;
use farview_tsdb::{FormatError, segment};
use std::ops::Range;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Maximum size of a series or a chunk in bytes.
const MAX_ITEM: u64 = 64 << 20;
/// Size of reads that are not sequential, in bytes.
const ASIDE: u64 = 64 << 10;
/// Number of bytes that are sufficient to determine the length of an item.
const HEAD: usize = 16;

/// The files of an input block. File 0 is the index; the others are the segments.
#[derive(Debug, Clone)]
pub(crate) struct Files {
    pub(crate) bucket: Bucket,
    pub(crate) block: BlockId,
    /// Size of each file in bytes.
    pub(crate) sizes: Arc<[u64]>,
    pub(crate) progress: Arc<Progress>,
}

impl Files {
    pub(crate) fn name(file: u32) -> String {
        match file.checked_sub(1) {
            None => "index".to_owned(),
            Some(segment) => format!("chunks/{}", segment::file_name(segment)),
        }
    }

    pub(crate) async fn read(&self, file: u32, range: Range<u64>) -> Result<Bytes, CompactionError> {
        let key = format!("{}/{}", self.block, Self::name(file));
        let end = range.end;
        let source = match self.bucket.get_range(&key, range).await {
            Ok(bytes) => {
                self.progress.add(bytes.len() as u64);
                return Ok(bytes);
            }
            Err(source) => source,
        };
        // Reads beyond the end of a truncated object fail in different ways.
        if !source.is_not_found()
            && let Ok(size) = self.bucket.size(&key).await
            && size < end
        {
            return Err(self.corrupt(file, format!("it has only {size} bytes")));
        }
        Err(CompactionError::Read { block: self.block, source })
    }

    /// Creates an error for a corrupt file.
    pub(crate) fn corrupt(&self, file: u32, reason: impl ToString) -> CompactionError {
        CompactionError::Corrupt { block: self.block, file: Self::name(file), reason: reason.to_string() }
    }
}

/// A range of a file.
#[derive(Debug, Default)]
struct Window {
    file: u32,
    start: u64,
    bytes: Bytes,
}

impl Window {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// Returns the position of `at` in the bytes of the window, or `None` if it is outside of the window.
    fn position(&self, file: u32, at: u64) -> Option<usize> {
        let is_here = file == self.file && self.start <= at && at < self.end();
        is_here.then(|| (at - self.start) as usize)
    }
}

/// Determines the length of an item from its first bytes.
type Measure = fn(&[u8]) -> Result<usize, FormatError>;

/// Reads series or chunks in file order. Reads of earlier positions are possible, but slow.
#[derive(Debug)]
pub(crate) struct FileReader {
    pub(crate) files: Files,
    windows: mpsc::Receiver<Result<Window, CompactionError>>,
    window: Window,
    aside: Window,
    runtime: Handle,
}

impl FileReader {
    /// Starts reading sorted ranges of files in windows of `size` bytes.
    pub(crate) fn new(files: Files, ranges: Vec<(u32, Range<u64>)>, size: u64, tasks: &mut JoinSet<()>) -> Self {
        let (sender, windows) = mpsc::channel(1);
        let reads = files.clone();
        tasks.spawn(async move {
            for (file, range) in ranges {
                for start in range.clone().step_by(size as usize) {
                    // At most one window is fetched ahead.
                    let Ok(permit) = sender.reserve().await else { return };
                    let read = reads.read(file, start..range.end.min(start + size)).await;
                    let is_failed = read.is_err();
                    permit.send(read.map(|bytes| Window { file, start, bytes }));
                    if is_failed {
                        return;
                    }
                }
            }
        });
        let window = Window::default();
        let aside = Window::default();
        Self { files, windows, window, aside, runtime: Handle::current() }
    }

    /// Moves to the next window. Returns `false` at the end of the last file.
    fn advance(&mut self) -> Result<bool, CompactionError> {
        match self.windows.blocking_recv() {
            Some(window) => {
                self.window = window?;
                Ok(true)
            }
            None => Ok(false),
        }
    }

    /// Returns the item at an offset of a file.
    pub(crate) fn item(&mut self, file: u32, at: u64, measure: Measure) -> Result<Bytes, CompactionError> {
        if (file, at) < (self.window.file, self.window.start) {
            return self.item_aside(file, at, measure);
        }
        while (self.window.file, self.window.end()) <= (file, at) {
            if !self.advance()? {
                return Err(self.missing(file, at));
            }
        }
        let Some(from) = self.window.position(file, at) else { return Err(self.missing(file, at)) };
        let rest = &self.window.bytes[from..];
        match self.measured(file, at, rest, measure)? {
            Some(len) if len <= rest.len() => Ok(self.window.bytes.slice(from..from + len)),
            _ => self.item_across(file, at, rest.to_vec(), measure),
        }
    }

    /// Returns an item that continues in the next window. `item` is its part in the current window.
    fn item_across(
        &mut self,
        file: u32,
        at: u64,
        mut item: Vec<u8>,
        measure: Measure,
    ) -> Result<Bytes, CompactionError> {
        let mut used = self.window.bytes.len();
        loop {
            let len = self.measured(file, at, &item, measure)?;
            let wanted = len.unwrap_or(item.len() + HEAD);
            if item.len() >= wanted {
                item.truncate(wanted);
                return Ok(item.into());
            }
            if used == self.window.bytes.len() {
                if !self.advance()? || self.window.file != file {
                    return Err(self.missing(file, at + item.len() as u64));
                }
                used = 0;
            }
            let more = (wanted - item.len()).min(self.window.bytes.len() - used);
            item.extend_from_slice(&self.window.bytes[used..used + more]);
            used += more;
        }
    }

    /// Returns an item before the current window.
    fn item_aside(&mut self, file: u32, at: u64, measure: Measure) -> Result<Bytes, CompactionError> {
        let mut wanted = ASIDE;
        loop {
            let from = self.aside.position(file, at);
            if let Some(from) = from
                && let Some(len) = self.measured(file, at, &self.aside.bytes[from..], measure)?
            {
                if len <= self.aside.bytes.len() - from {
                    return Ok(self.aside.bytes.slice(from..from + len));
                }
                wanted = wanted.max(len as u64);
            }
            let end = self.files.sizes.get(file as usize).copied().unwrap_or(0).min(at.saturating_add(wanted));
            let had = if from.is_some() { self.aside.end() } else { at };
            if end <= had {
                return Err(self.missing(file, end));
            }
            let bytes = self.runtime.block_on(self.files.read(file, at..end))?;
            self.aside = Window { file, start: at, bytes };
        }
    }

    /// Returns the length of the item that starts with `head`, or `None` if `head` is too short.
    fn measured(&self, file: u32, at: u64, head: &[u8], measure: Measure) -> Result<Option<usize>, CompactionError> {
        match measure(head) {
            Ok(len) if len as u64 > MAX_ITEM => {
                Err(self.files.corrupt(file, format!("at byte {at}: {len} bytes are said to follow")))
            }
            Ok(len) => Ok(Some(len)),
            Err(error) if error.is_truncated() => Ok(None),
            Err(error) => Err(self.files.corrupt(file, error.at_base(at))),
        }
    }

    fn missing(&self, file: u32, at: u64) -> CompactionError {
        self.files.corrupt(file, format!("it has nothing at byte {at}, where the index expects more"))
    }
}
