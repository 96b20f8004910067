//! Reads the rule files of a run.

use crate::Run;
use anyhow::Context;
use farview_model::Labels;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// Returns the sorted paths in a folder.
pub(crate) fn list(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("cannot read {}", folder.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

/// Returns the groups of the rule files in `--dashboards`, or of the shipped ones. They have unique names and no interval.
pub(crate) fn groups(run: &Run) -> anyhow::Result<Vec<Value>> {
    let folders = match &run.args.dashboards {
        Some(folder) => vec![folder.join("rules")],
        None => list(Path::new("kustomize/components"))?,
    };
    let mut all = Vec::new();
    for folder in folders.iter().filter(|folder| folder.is_dir()) {
        for path in list(folder)?.iter().filter(|path| path.extension().is_some_and(|it| it == "yaml" || it == "yml")) {
            let documents: Vec<Value> = serde_saphyr::from_multiple(&std::fs::read_to_string(path)?)
                .with_context(|| format!("cannot parse {}", path.display()))?;
            for group in documents.iter().filter_map(|document| document["groups"].as_array()).flatten() {
                all.push(serde_json::json!({"name": format!("group-{}", all.len()), "rules": group["rules"]}));
            }
        }
    }
    Ok(all)
}

/// Returns all rules of groups.
pub(crate) fn rules(groups: &[Value]) -> impl Iterator<Item = &Value> {
    groups.iter().filter_map(|group| group["rules"].as_array()).flatten()
}

/// A recording rule.
pub(crate) struct Recording {
    /// The labels that the rule sets, including the metric name.
    pub(crate) labels: Labels,
    pub(crate) expr: String,
}

pub(crate) fn recordings(groups: &[Value]) -> Vec<Recording> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let recording = |rule: &Value| {
        let labels = rule["labels"].as_object().into_iter().flatten().map(|(name, value)| (name.as_str(), text(value)));
        let name = (farview_model::METRIC_NAME, rule["record"].as_str()?.to_owned());
        Some(Recording { labels: Labels::from_pairs(labels.chain([name])), expr: text(&rule["expr"]) })
    };
    rules(groups).filter_map(recording).collect()
}
