//! Computes the past results of recording rules, which dashboards read.

use crate::data::{Replica, batches};
use crate::servers::{self, Prometheus};
use crate::subject::{Request, Subject};
use crate::table::Column;
use crate::{Run, rule_files};
use farview_integration::remote_write;
use farview_model::{Series, TimeRange};
use farview_workload::{MINUTE, Mesh};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;

/// Returns the results of the recording rules of the run for each minute of `range`.
pub(crate) async fn series(run: &Run, dir: &Path, mesh: Mesh, range: TimeRange) -> anyhow::Result<Vec<Series>> {
    let blocks = Replica::new(mesh, 0).write_blocks(&servers::folder(dir, "scraped")?, range).await?;
    let config = json!({"storage": {"tsdb": {"out_of_order_time_window": "7d"}}});
    let prometheus = Prometheus::start(run, dir, 0, &blocks, config).await?;
    let subject = Subject::new(Column::peer("Prometheus"), [&prometheus.process]);
    let mut waiting = rule_files::recordings(&rule_files::groups(run)?);
    let mut all = vec![];
    let mut known = BTreeSet::new();
    // A rule without results may read those of a later rule, so it is tried again.
    loop {
        let count = waiting.len();
        for rule in std::mem::take(&mut waiting) {
            let answer = subject.ask(&Request::range(&rule.expr, range.mint, range.maxt, MINUTE)).await?;
            if answer.is_empty() {
                waiting.push(rule);
                continue;
            }
            let first = all.len();
            for (labels, points) in answer.0 {
                let labels = labels.with(&rule.labels);
                let (timestamps, values) = points.into_iter().unzip();
                if known.insert(labels.clone()) {
                    all.push(Series { labels, timestamps, values, histograms: Vec::new() });
                }
            }
            for request in batches(all[first..].iter().cloned()) {
                remote_write::post(&servers::write_url(&prometheus.process), &[], request).await?;
            }
        }
        if waiting.len() == count {
            return Ok(all);
        }
    }
}
