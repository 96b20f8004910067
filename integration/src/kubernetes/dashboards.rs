//! Reads the Grafana dashboards in the manifests and runs their queries.

use super::repository;
use crate::process::{Answer, Farview};
use anyhow::Context;
use serde_json::Value;
use std::path::Path;

/// The queries of a dashboard.
#[derive(Debug, Clone)]
pub struct Dashboard {
    /// The `uid` of the dashboard.
    pub uid: String,
    /// Queries of the panels, including Grafana's variables.
    pub queries: Vec<String>,
    /// Selector and label of each variable that lists label values.
    pub variables: Vec<(String, String)>,
}

impl Dashboard {
    /// Reads all dashboards whose `uid` starts with `prefix`, sorted by file name.
    ///
    /// # Errors
    /// If a file is not a valid dashboard.
    pub fn all(prefix: &str) -> anyhow::Result<Vec<Self>> {
        let folder = repository().join("kustomize/components/dashboards");
        let mut files =
            std::fs::read_dir(&folder)?.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
        files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        files.sort();
        let mut all = files.iter().map(|path| Self::read(path)).collect::<anyhow::Result<Vec<_>>>()?;
        all.retain(|dashboard| dashboard.uid.starts_with(prefix));
        Ok(all)
    }

    fn read(path: &Path) -> anyhow::Result<Self> {
        let about = || format!("{}: not a valid dashboard", path.display());
        let json: Value = serde_json::from_str(&std::fs::read_to_string(path)?)?;
        let panels = json["panels"].as_array().with_context(about)?;
        let mut ids: Vec<u64> = panels.iter().filter_map(|panel| panel["id"].as_u64()).collect();
        ids.sort_unstable();
        ids.dedup();
        anyhow::ensure!(ids.len() == panels.len(), "{}: the IDs of the panels are not unique", path.display());
        let targets = panels.iter().flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
        let queries = targets.map(|target| Some(target["expr"].as_str()?.to_owned())).collect::<Option<_>>();
        let lists = json["templating"]["list"].as_array().into_iter().flatten();
        let variables = lists.filter_map(|variable| {
            let values = variable["query"]["query"].as_str()?.strip_prefix("label_values(")?.strip_suffix(')')?;
            let (selector, label) = values.rsplit_once(", ")?;
            Some((selector.to_owned(), label.to_owned()))
        });
        Ok(Self {
            uid: json["uid"].as_str().with_context(about)?.to_owned(),
            queries: queries.with_context(about)?,
            variables: variables.collect(),
        })
    }
}

/// Waits until every panel and variable of the dashboards whose `uid` starts with `prefix` has data. Queries that contain one of the
/// texts in `quiet` may have no data, and so may dashboards whose `uid` is one of them.
///
/// # Errors
/// If a dashboard cannot be read or a query has no data.
pub async fn check_queries(global: &Farview, prefix: &str, quiet: &[&str]) -> anyhow::Result<()> {
    let mut all = Dashboard::all(prefix)?;
    all.retain(|dashboard| !quiet.contains(&dashboard.uid.as_str()));
    anyhow::ensure!(!all.is_empty(), "no dashboards of {prefix}");
    let mut empty = Vec::new();
    for Dashboard { uid, queries, variables } in all {
        for query in queries.iter().filter(|query| !quiet.iter().any(|part| query.contains(part))) {
            let shows =
                |answer: &Answer| answer.is_complete() && answer.vector().iter().any(|(_, value)| value != "NaN");
            if global.until(&with_default_variables(query), &[], "data for the panel", shows).await.is_err() {
                empty.push(format!("{uid}: {query}"));
            }
        }
        anyhow::ensure!(!variables.is_empty(), "{uid} has no variables");
        for (selector, label) in variables {
            let path = format!("/api/v1/label/{label}/values");
            let answer = global.get(&path, &[("match[]", &with_default_variables(&selector))]).await?;
            let values = answer.json["data"].as_array().map_or(0, Vec::len);
            anyhow::ensure!(values > 0, "{uid} has no values for the variable {label}: {answer:?}");
        }
    }
    anyhow::ensure!(empty.is_empty(), "queries without data: {empty:#?}");
    Ok(())
}

/// Replaces Grafana's variables as if "All" were selected everywhere.
pub fn with_default_variables(query: &str) -> String {
    let mut text = query.replace("$__rate_interval", "5m");
    while let Some(at) = text.find('$') {
        let end =
            text[at + 1..].find(|c: char| !c.is_alphanumeric() && c != '_').map_or(text.len(), |end| at + 1 + end);
        text.replace_range(at..end, ".*");
    }
    text
}
