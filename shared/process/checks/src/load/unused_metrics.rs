//! Large metrics that nobody has queried for a month.

use crate::Severity::Advice;
use crate::{Check, DAY, Finding, Installation};

pub(crate) const CHECK: Check = Check { id: "unused-metrics", run };

/// Smaller metrics than this share of all series are not reported, in percent.
const MIN_SHARE: u64 = 5;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let findings = installation.queries().filter_map(|(service, query)| {
        let metrics = query.metrics.as_ref()?;
        let unused: Vec<_> = metrics.largest.iter().filter(|metric| metric.is_unused).collect();
        let series = unused.iter().map(|metric| metric.series).fold(0, u64::saturating_add);
        let share = series.saturating_mul(100).checked_div(metrics.series).filter(|share| *share >= MIN_SHARE)?;
        let names: Vec<&str> = unused.iter().map(|metric| metric.name.as_str()).collect();
        let finding = Finding::new(Advice,
            format!("No query and no rule has used these metrics for 30 days: {}.", names.join(", ")),
            format!("They have {series} series, {share} % of all, and take this share of memory and storage."),
            format!("Drop them in Prometheus: `metric_relabel_configs: [{{source_labels: [__name__], regex: {0:?}, action: drop}}]`. Or keep them for a shorter time, with an entry in --retention.config-file of the compactor: `- {{series: '{{__name__=~{0:?}}}', raw: 30d, 5m: 30d, 1h: 30d, rollups: 30d}}`.", names.join("|")));
        Some(finding.at(service).since(installation.now - 30 * DAY))
    });
    findings.collect()
}
