//! Reads the rule files, and notices when they change.

use crate::book::{Book, Defaults};
use std::collections::BTreeSet;
use std::path::PathBuf;
use xxhash_rust::xxh64::Xxh64;

/// Maximum number of errors in a message.
const MAX_ERRORS: usize = 10;

pub(crate) struct RuleFiles {
    pub(crate) patterns: Vec<String>,
    pub(crate) defaults: Defaults,
}

impl RuleFiles {
    fn paths(&self) -> Result<Vec<PathBuf>, String> {
        let mut paths = Vec::new();
        let mut known = BTreeSet::new();
        for pattern in self.patterns.iter().filter(|pattern| !pattern.is_empty()) {
            let found = farview_rules::find_files(pattern).map_err(|error| error.to_string())?;
            // A mounted ConfigMap has folders beside its files.
            paths.extend(found.into_iter().filter(|path| !path.is_dir() && known.insert(path.clone())));
        }
        Ok(paths)
    }

    /// Returns the patterns that match no file.
    pub(crate) fn unmatched(&self) -> Vec<String> {
        let is_unmatched = |pattern: &&String| farview_rules::find_files(pattern).is_ok_and(|found| found.is_empty());
        self.patterns.iter().filter(|pattern| !pattern.is_empty()).filter(is_unmatched).cloned().collect()
    }

    /// Returns a hash of the names and contents of the files.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut hash = Xxh64::new(0);
        for path in self.paths().unwrap_or_default() {
            hash.update(path.as_os_str().as_encoded_bytes());
            hash.update(&std::fs::read(path).unwrap_or_default());
        }
        hash.digest()
    }

    /// Loads all files, or describes their errors.
    pub(crate) fn load(&self) -> Result<Book, String> {
        let paths = self.paths()?;
        let mut groups = Vec::new();
        let mut errors = Vec::new();
        for path in &paths {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            for label in farview_rules::unquoted_labels(&text, &path.display().to_string()).iter().take(MAX_ERRORS) {
                tracing::warn!("{label}");
            }
            match farview_rules::read_file_leniently(path, &self.defaults.parse) {
                Ok(found) if found.is_empty() => {
                    tracing::warn!(file = %path.display(), "the file has no rules below a key groups")
                }
                Ok(found) => groups.extend(found),
                Err(found) => errors.extend(found.iter().map(ToString::to_string)),
            }
        }
        if !errors.is_empty() {
            return Err(errors[..errors.len().min(MAX_ERRORS)].join("\n"));
        }
        if paths.is_empty() {
            tracing::warn!(patterns = self.patterns.join(" "), "no file matches --rule-file");
        }
        let book = Book::new(groups, &self.defaults);
        tracing::info!(files = paths.len(), groups = book.groups.len(), rules = book.rules.len(), "loaded the rules");
        Ok(book)
    }
}
