//! Keeps the [backlogs of refused requests](super::refusals) across a restart of the receiver.

use super::Deliveries;
use super::refusals::Backlog;
use farview_model::Labels;
use farview_storeapi::{RefusedSamples, SenderInfo};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The name of the file in `--tsdb.path`.
const FILE_NAME: &str = "farview-backlogs.json";

/// An entry of the [`BacklogFile`].
#[derive(PartialEq, Serialize, Deserialize)]
struct Entry {
    labels: BTreeMap<String, String>,
    refused: RefusedSamples,
    arrived_until: i64,
}

/// The file with the backlogs of a member. It exists only while there are any.
pub(crate) struct BacklogFile {
    path: PathBuf,
    /// The entries that it was last given.
    entries: Vec<Entry>,
}

impl BacklogFile {
    /// Reads the file in a folder, and lets `deliveries` continue its backlogs.
    pub(crate) fn read(folder: &Path, deliveries: &Deliveries) -> Self {
        let path = folder.join(FILE_NAME);
        let read = std::fs::read(&path).and_then(|text| Ok(serde_json::from_slice::<Vec<Entry>>(&text)?));
        if let Some(error) = read.as_ref().err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(path = %path.display(), %error, "cannot read which senders have a backlog, so answers may not mention them");
            drop(std::fs::remove_file(&path));
        }
        let entries = read.unwrap_or_default();
        for entry in &entries {
            deliveries.resume_backlog(&SenderInfo {
                labels: Labels::from_pairs(&entry.labels),
                refused: Some(entry.refused),
                backlog_after: Some(entry.arrived_until),
                ..SenderInfo::default()
            });
        }
        Self { path, entries }
    }

    /// Writes the backlogs if they have changed. It blocks the thread.
    pub(crate) fn update(&mut self, deliveries: &Deliveries) {
        let entry = |(labels, backlog): (&Labels, &Backlog)| Entry {
            labels: labels.to_map(),
            refused: backlog.refused,
            arrived_until: backlog.arrived_until,
        };
        let entries = Vec::from_iter(deliveries.backlogs.lock().iter().map(entry));
        if entries == self.entries {
            return;
        }
        let is_first = self.entries.is_empty();
        self.entries = entries;
        let written = match self.entries.is_empty() {
            true => std::fs::remove_file(&self.path),
            false => farview_mapped::replace(&self.path, &serde_json::to_vec(&self.entries).unwrap_or_default()),
        };
        // A full disk would otherwise be logged every second.
        if let Some(error) = written.err().filter(|_| is_first) {
            tracing::warn!(path = %self.path.display(), %error, "cannot write which senders have a backlog");
        }
    }
}
