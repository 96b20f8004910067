//! Installations of which a part is missing.

use crate::Severity::Warning;
use crate::finding::duration;
use crate::installation::millis;
use crate::{Check, Finding, Installation, MINUTE};
use farview_facts::Service;

pub(crate) const CHECK: Check = Check { id: "installation-incomplete", run };

/// The default lookback of Prometheus and of query services, in ms.
const LOOKBACK: i64 = 5 * MINUTE;

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (query, facts) in installation.queries() {
        let servers = || installation.servers().filter(|(sidecar, _)| installation.reads(query, sidecar));
        let has_store = installation.all("store").any(|store| installation.reads(query, store));
        let has_other_writer = installation.all("receive").chain(installation.all("rule")).next().is_some();
        if has_store && !has_other_writer && installation.servers().all(|(_, prometheus)| !prometheus.is_uploaded) {
            findings.extend(servers().map(|(sidecar, _)| {
                Finding::new(
                    Warning,
                    "There is a store, but no sidecar uploads blocks.",
                    "Samples are lost at the end of the retention of Prometheus.",
                    "Start the sidecar with `--tsdb.path` and the `--objstore.config-file` of the store.",
                )
                .in_flags_of(sidecar)
            }));
        }
        let is_outermost =
            !installation.all("query").any(|other| other.id != query.id && installation.reads(other, query));
        let is_store = |service: Option<&Service>| service.is_some_and(|service| service.component == "store");
        if is_outermost
            && has_store
            && facts.missing.is_empty()
            && facts.endpoints.iter().all(|one| is_store(installation.service_at(one)))
        {
            findings.push(
                Finding::new(
                    Warning,
                    "The query service has only stores as endpoints.",
                    "Queries lack the last two to three hours, which are not in the bucket yet, and do not say so.",
                    "Add the sidecars or receivers to `--endpoint` of the query service.",
                )
                .in_flags_of(query),
            );
        }
        let own = millis(query.flag("query.lookback-delta")).filter(|own| *own > 0).unwrap_or(LOOKBACK);
        let longest = servers().filter_map(|(_, prometheus)| millis(prometheus.flag("query.lookback-delta"))).max();
        findings.extend(longest.filter(|longest| *longest > own).map(|longest| {
            Finding::new(
                Warning,
                format!(
                    "The query service looks back {} for samples, but Prometheus {}.",
                    duration(own),
                    duration(longest)
                ),
                "Series with rare samples have gaps that they do not have in Prometheus.",
                format!("Start the query service with `--query.lookback-delta={}`.", duration(longest)),
            )
            .in_flags_of(query)
        }));
    }
    findings
}
