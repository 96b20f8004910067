//! Metrics whose number of series has doubled within a day.

use crate::Severity::Warning;
use crate::{Check, DAY, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "growing-metrics", run };

/// Growth by fewer series, or by less than this share of all series in percent, is not reported.
const MIN_SERIES: u64 = 1_000;
const MIN_SHARE: u64 = 5;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let all = installation.queries().filter_map(|(service, query)| Some((service, query.metrics.as_ref()?)));
    let findings = all.flat_map(|(service, metrics)| {
        metrics.largest.iter().filter_map(move |metric| {
            let name = &metric.name;
            let series = metric.series;
            let before = metric.day_before?;
            let is_fast = series.saturating_sub(before) >= before.max(MIN_SERIES).max(metrics.series / 100 * MIN_SHARE);
            let finding = Finding::new(Warning,
                format!("The metric {name} has grown from {before} to {series} series within a day."),
                "Prometheus and receivers need memory for each series, and queries of this metric become slow.",
                "Find the label with the new values on the page Cardinality. Remove it at its source, or drop the metric with `metric_relabel_configs`.");
            is_fast.then(|| finding.at(service).since(installation.now - DAY))
        })
    });
    findings.collect()
}
