//! Lists the running queries in a file that survives a crash, so that the query that caused the crash can be found.
//!
//! The file `queries.active` has the format of Prometheus: `[`, and then one record of fixed size per concurrent query.
//! A record is a JSON object and a comma, padded with zero bytes.

use anyhow::Context as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::SystemTime;

/// Size of a record, in bytes.
const RECORD_SIZE: usize = 1_000;
/// Maximum size of a query's text, in bytes. The other fields of a record need less than the remaining space.
const MAX_TEXT_SIZE: usize = RECORD_SIZE - 100;

/// The file with the running queries.
#[derive(Debug)]
pub(crate) struct ActiveQueries {
    file: File,
    free: Mutex<Vec<usize>>,
}

/// A query in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ActiveQuery {
    /// PromQL expression, truncated if it is long.
    pub(crate) query: String,
    /// Start time, Unix seconds.
    pub(crate) timestamp_sec: u64,
}

impl ActiveQueries {
    /// Creates the file in a folder, with the number of records that are needed for the concurrent queries. Also
    /// returns the queries that were running when the previous process ended.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub(crate) fn open(dir: &Path, records: usize) -> anyhow::Result<(Self, Vec<ActiveQuery>)> {
        let path = dir.join("queries.active");
        let about = || format!("--query.active-query-path: {}", path.display());
        std::fs::create_dir_all(dir).with_context(about)?;
        let interrupted = match std::fs::read(&path) {
            Ok(bytes) => entries(&bytes),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error).with_context(about),
        };
        let file = File::create(&path).with_context(about)?;
        file.set_len((1 + RECORD_SIZE * records) as u64).with_context(about)?;
        file.write_all_at(b"[", 0).with_context(about)?;
        Ok((Self { file, free: Mutex::new((0..records).rev().collect()) }, interrupted))
    }

    /// Lists a query until the returned value is dropped. The file is optional: a write error is logged, and the query
    /// continues.
    pub(crate) fn enter(&self, text: &str) -> Active<'_> {
        let index = self.free.lock().pop();
        if let Some(index) = index {
            self.write(index, &encode(text));
        }
        Active { all: self, index }
    }

    fn write(&self, index: usize, bytes: &[u8; RECORD_SIZE]) {
        if let Err(error) = self.file.write_all_at(bytes, (1 + RECORD_SIZE * index) as u64) {
            tracing::warn!(%error, "cannot write queries.active");
        }
    }
}

/// An entry in the file. It is removed when this value is dropped.
pub(crate) struct Active<'a> {
    all: &'a ActiveQueries,
    index: Option<usize>,
}

impl Drop for Active<'_> {
    fn drop(&mut self) {
        if let Some(index) = self.index {
            self.all.write(index, &[0; RECORD_SIZE]);
            self.all.free.lock().push(index);
        }
    }
}

/// Encodes the record of a query that starts now.
fn encode(text: &str) -> [u8; RECORD_SIZE] {
    let now = farview_host::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let mut end = text.len().min(MAX_TEXT_SIZE);
    let mut bytes = [0; RECORD_SIZE];
    loop {
        end = text.floor_char_boundary(end);
        let entry = ActiveQuery { query: text[..end].to_owned(), timestamp_sec: now };
        let json = serde_json::to_string(&entry).unwrap_or_default() + ",";
        // JSON escapes can make the text up to six times longer. It is shortened until it fits.
        if let Some(room) = bytes.get_mut(..json.len()) {
            room.copy_from_slice(json.as_bytes());
            return bytes;
        }
        end /= 2;
    }
}

/// Parses the entries of a file. Invalid ones are skipped.
fn entries(bytes: &[u8]) -> Vec<ActiveQuery> {
    let records = bytes.get(1..).unwrap_or_default().chunks(RECORD_SIZE);
    records
        .filter_map(|record| {
            let json = record.split(|byte| *byte == 0).next()?.strip_suffix(b",")?;
            serde_json::from_slice(json).ok()
        })
        .collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed step fails the test")]
mod tests {
    use super::*;

    fn texts(entries: Vec<ActiveQuery>) -> Vec<String> {
        entries.into_iter().map(|entry| entry.query).collect()
    }

    #[test]
    fn only_interrupted_queries_are_found_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let (active, interrupted) = ActiveQueries::open(&dir.path().join("new"), 2).unwrap();
        assert!(interrupted.is_empty());
        drop(active.enter("done"));
        let _first = active.enter("up{a=\"\u{1F600}\"}");
        let _second = active.enter("sum(up)");
        let _no_place = active.enter("one too many");
        let (_, interrupted) = ActiveQueries::open(&dir.path().join("new"), 2).unwrap();
        assert_eq!(texts(interrupted), ["up{a=\"\u{1F600}\"}", "sum(up)"]);
        let (_, interrupted) = ActiveQueries::open(&dir.path().join("new"), 2).unwrap();
        assert!(interrupted.is_empty(), "each query is reported once");
    }

    #[test]
    fn long_queries_are_truncated_between_characters() {
        for text in ["é".repeat(2_000), "\u{1}".repeat(2_000), "\"".repeat(2_000)] {
            let found = entries(&[&b"["[..], &encode(&text)].concat());
            assert!(found.len() == 1 && !found[0].query.is_empty() && text.starts_with(&found[0].query));
        }
    }

    #[test]
    fn an_invalid_file_does_not_prevent_the_start() {
        let dir = tempfile::tempdir().unwrap();
        for bytes in [&b""[..], b"[", b"nonsense", &[0xff; 3_000]] {
            std::fs::write(dir.path().join("queries.active"), bytes).unwrap();
            assert!(ActiveQueries::open(dir.path(), 3).unwrap().1.is_empty());
        }
        assert!(
            ActiveQueries::open(Path::new("/dev/null/x"), 1).unwrap_err().to_string().contains("active-query-path")
        );
    }
}
