//! Files that killed processes leave in a local folder. An object is written as `name#1` and then renamed. Listings do not show such files.

use super::Bucket;
use crate::BucketError;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

impl Bucket {
    /// Deletes unfinished files if the bucket is a local folder, and returns their number. `before` gets the name of each top-level folder. It
    /// returns the time in ms before which a file there must have been written to be deleted, or `None` to leave the folder alone.
    ///
    /// # Errors
    /// [`BucketError`] if a folder cannot be read or a file cannot be deleted.
    pub async fn delete_unfinished(
        &self,
        before: impl Fn(&str) -> Option<i64> + Send + 'static,
    ) -> Result<usize, BucketError> {
        let Some(root) = self.shared.store.folder.as_ref().map(|folder| folder.join(&*self.prefix)) else {
            return Ok(0);
        };
        let sweep_all = move || {
            for_entries(&root, |entry| {
                entry.file_name().to_str().and_then(&before).map_or(Ok(0), |time| sweep(entry, time))
            })
        };
        let deleted = tokio::task::spawn_blocking(sweep_all).await.unwrap_or_else(|error| Err(error.into()));
        deleted.map_err(|error| {
            self.error("delete", "", object_store::Error::Generic { store: "folder", source: error.into() })
        })
    }
}

/// Adds up the results for the entries of a folder. Other processes may delete the folder or its entries meanwhile.
fn for_entries(folder: &Path, each: impl Fn(&fs::DirEntry) -> io::Result<usize>) -> io::Result<usize> {
    let ignore_missing = |error: io::Error| if error.kind() == io::ErrorKind::NotFound { Ok(0) } else { Err(error) };
    let sum = |entries: fs::ReadDir| entries.map(|entry| each(&entry?).or_else(ignore_missing)).sum();
    fs::read_dir(folder).and_then(sum).or_else(ignore_missing)
}

fn sweep(entry: &fs::DirEntry, before: i64) -> io::Result<usize> {
    if entry.file_type()?.is_dir() {
        let deleted = for_entries(&entry.path(), |entry| sweep(entry, before))?;
        if deleted > 0 {
            // This fails unless the folder is empty.
            let _ = fs::remove_dir(entry.path());
        }
        return Ok(deleted);
    }
    let is_unfinished =
        entry.file_name().to_string_lossy().split_once('#').is_some_and(|(_, number)| number.parse::<u64>().is_ok());
    if !is_unfinished || entry.metadata()?.mtime().saturating_mul(1_000) >= before {
        return Ok(0);
    }
    fs::remove_file(entry.path()).map(|()| 1)
}
