//! File service discovery as in Prometheus: lists of targets in JSON or YAML files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use farview_model::error::with_causes;
use serde::Deserialize;

use crate::watched::{read, yaml};
use crate::{Error, Target, WatchedFiles};

/// A group of targets in a file. Labels are accepted, but have no effect on endpoints.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TargetGroup {
    /// Static addresses or DNS targets.
    pub targets: Vec<String>,
    /// Labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

/// The targets in all files, and errors for invalid files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileSd {
    /// The targets in each file. If a file becomes invalid, its previous targets are kept.
    pub files: BTreeMap<PathBuf, BTreeSet<Target>>,
    /// Errors for files that are currently invalid.
    pub problems: BTreeMap<PathBuf, String>,
}

impl FileSd {
    /// Watches all files that match the patterns. As in Prometheus, a pattern is a path that ends in `.json`, `.yml` or
    /// `.yaml` and whose file name may contain one `*`. If a file is deleted, its targets are removed.
    ///
    /// # Errors
    /// Fails if a pattern is invalid or a directory cannot be watched.
    pub fn watch(patterns: &[String], poll: Duration) -> Result<WatchedFiles<Self>, Error> {
        let patterns: Vec<Pattern> = patterns.iter().map(|text| Pattern::parse(text)).collect::<Result<_, _>>()?;
        let paths: Vec<PathBuf> = patterns.iter().map(|pattern| pattern.path.clone()).collect();
        WatchedFiles::start(&paths, poll, move |before| Ok(Self::read(&patterns, before)))
    }

    /// Returns the targets in all files, without duplicates.
    pub fn targets(&self) -> BTreeSet<Target> {
        self.files.values().flatten().cloned().collect()
    }

    fn read(patterns: &[Pattern], before: Option<&Self>) -> Self {
        let mut now = Self::default();
        for path in patterns.iter().flat_map(Pattern::files).collect::<BTreeSet<_>>() {
            match targets_in(&path) {
                Ok(targets) => _ = now.files.insert(path, targets),
                Err(error) => {
                    let problem = with_causes(&error);
                    if before.is_none_or(|before| before.problems.get(&path) != Some(&problem)) {
                        tracing::warn!(error = problem, "invalid target file, keeping its previous targets");
                    }
                    let former = before.and_then(|before| before.files.get(&path)).cloned().unwrap_or_default();
                    now.problems.insert(path.clone(), problem);
                    now.files.insert(path, former);
                }
            }
        }
        now
    }
}

fn targets_in(path: &Path) -> Result<BTreeSet<Target>, Error> {
    let text = read(path)?;
    let content = |problem: String| Error::Content { path: path.to_owned(), problem };
    // Other programs may truncate the file before writing it. This must not remove all targets.
    if farview_config::yaml::is_blank(&text) {
        return Err(content("the file is empty; to remove all targets, use []".to_owned()));
    }
    let groups: Vec<TargetGroup> = yaml(path, &text)?;
    let parse = |text: String| text.parse().map_err(|error: Error| content(error.to_string()));
    groups.into_iter().flat_map(|group| group.targets).map(parse).collect()
}

/// A path whose file name may contain one `*`.
#[derive(Debug)]
struct Pattern {
    path: PathBuf,
}

impl Pattern {
    fn parse(text: &str) -> Result<Self, Error> {
        let path = PathBuf::from(text);
        let wrong = |problem: &str| Err(Error::Content { path: PathBuf::from(text), problem: problem.to_owned() });
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
            return wrong("is not a path to a file");
        };
        let known = [".json", ".yml", ".yaml", ".JSON", ".YML", ".YAML"];
        if !known.iter().any(|end| name.ends_with(end)) {
            return wrong("must end in .json, .yml or .yaml");
        }
        if name.matches('*').count() > 1 || text.matches('*').count() > name.matches('*').count() {
            return wrong("only the file name may contain a *, and only one");
        }
        Ok(Self { path })
    }

    fn files(&self) -> Vec<PathBuf> {
        let name = self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let Some((head, tail)) = name.split_once('*') else {
            return if self.path.exists() { vec![self.path.clone()] } else { Vec::new() };
        };
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let Ok(entries) = std::fs::read_dir(parent) else { return Vec::new() };
        let matches = |path: &PathBuf| {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            name.len() >= head.len() + tail.len() && name.starts_with(head) && name.ends_with(tail)
        };
        entries.flatten().map(|entry| entry.path()).filter(matches).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_patterns_are_rejected() {
        for (text, says) in [
            ("a.txt", "must end in"),
            ("a*/b.json", "only the file name"),
            ("a*b*.json", "only the file name"),
            ("/", "not a path"),
        ] {
            let error = Pattern::parse(text).unwrap_err().to_string();
            assert!(error.contains(says), "{text}: {error}");
        }
        assert!(Pattern::parse("/etc/sd/*.yaml").is_ok());
    }
}
