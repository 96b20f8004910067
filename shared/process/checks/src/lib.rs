//! The checks of the doctor. Each one looks at the facts of an installation and returns findings.
//!
//! To add a check, write a file with a `CHECK` in the folder of its subject, add it to [`CHECKS`], and describe it in `docs/guides/doctor.md`. If it needs
//! a new fact, add that to `farview-facts` and to the file `facts.rs` of the service that knows it. Checks do no I/O and read no clock.

mod finding;
mod installation;

mod bucket {
    pub(crate) mod access;
    pub(crate) mod backlog;
    pub(crate) mod blocked;
    pub(crate) mod conditional_writes;
    pub(crate) mod downsampling;
    pub(crate) mod ended;
    pub(crate) mod gaps;
    pub(crate) mod lifecycle_aborts;
    pub(crate) mod lifecycle_deletes;
    pub(crate) mod other_compactor;
    pub(crate) mod overlaps;
    pub(crate) mod unserved;
    pub(crate) mod versioning;
}
mod delays {
    pub(crate) mod deletion;
    pub(crate) mod retention;
}
mod discovery {
    pub(crate) mod cycle;
    pub(crate) mod load_balancer;
    pub(crate) mod no_addresses;
    pub(crate) mod no_tcp;
    pub(crate) mod partial_name;
    pub(crate) mod ports;
    pub(crate) mod search_domains;
}
mod labels {
    pub(crate) mod changed;
    pub(crate) mod duplicate;
    pub(crate) mod missing;
    pub(crate) mod not_replicas;
    pub(crate) mod pushed_replicas;
    pub(crate) mod shared_name;
    pub(crate) mod tenant_label;
    pub(crate) mod twin_senders;
    pub(crate) mod two_ways;
    pub(crate) mod unknown_replica;
}
mod load {
    pub(crate) mod costly_queries;
    pub(crate) mod growing_metrics;
    pub(crate) mod limits;
    pub(crate) mod memory;
    pub(crate) mod unused_metrics;
}
mod machines {
    pub(crate) mod certificates;
    pub(crate) mod clocks;
    pub(crate) mod disks;
    pub(crate) mod tls;
    pub(crate) mod versions;
}
mod prometheus {
    pub(crate) mod admin_api;
    pub(crate) mod compaction;
    pub(crate) mod data_folder;
    pub(crate) mod no_samples;
    pub(crate) mod overlapping_compaction;
    pub(crate) mod rare_scrapes;
    pub(crate) mod reload;
    pub(crate) mod retention;
    pub(crate) mod unreachable;
    pub(crate) mod version;
}
mod rules {
    pub(crate) mod failing;
    pub(crate) mod files;
    pub(crate) mod no_endpoint;
    pub(crate) mod queries;
    pub(crate) mod stalled;
    pub(crate) mod twice;
    pub(crate) mod undelivered;
    pub(crate) mod unseen;
    pub(crate) mod unstored;
}
mod services {
    pub(crate) mod incomplete;
    pub(crate) mod invalid;
    pub(crate) mod missing;
    pub(crate) mod notices;
    pub(crate) mod reads;
    pub(crate) mod refused_samples;
    pub(crate) mod stepped_aside;
}

use farview_facts::Report;
use installation::Installation;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

pub use finding::{Finding, Place, Severity};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// A check.
#[derive(Debug, Clone, Copy)]
pub struct Check {
    /// Its name in findings and in `--ignore`.
    pub id: &'static str,
    run: fn(&Installation<'_>) -> Vec<Finding>,
}

/// The checks that find causes. Of findings with the same severity, those of earlier checks are more harmful.
pub const CHECKS: &[Check] = &[
    services::invalid::CHECK,
    bucket::lifecycle_deletes::CHECK,
    bucket::access::CHECK,
    labels::missing::CHECK,
    prometheus::data_folder::CHECK,
    prometheus::compaction::CHECK,
    prometheus::unreachable::CHECK,
    prometheus::no_samples::CHECK,
    rules::undelivered::CHECK,
    rules::queries::CHECK,
    rules::unstored::CHECK,
    rules::unseen::CHECK,
    rules::no_endpoint::CHECK,
    labels::duplicate::CHECK,
    labels::shared_name::CHECK,
    labels::not_replicas::CHECK,
    labels::unknown_replica::CHECK,
    labels::pushed_replicas::CHECK,
    labels::twin_senders::CHECK,
    labels::two_ways::CHECK,
    labels::tenant_label::CHECK,
    discovery::cycle::CHECK,
    prometheus::rare_scrapes::CHECK,
    bucket::ended::CHECK,
    machines::disks::CHECK,
    labels::changed::CHECK,
    bucket::other_compactor::CHECK,
    discovery::no_addresses::CHECK,
    discovery::no_tcp::CHECK,
    discovery::ports::CHECK,
    machines::tls::CHECK,
    discovery::load_balancer::CHECK,
    discovery::partial_name::CHECK,
    bucket::unserved::CHECK,
    services::incomplete::CHECK,
    services::stepped_aside::CHECK,
    machines::clocks::CHECK,
    machines::certificates::CHECK,
    prometheus::retention::CHECK,
    prometheus::admin_api::CHECK,
    delays::deletion::CHECK,
    load::memory::CHECK,
    load::limits::CHECK,
    services::refused_samples::CHECK,
    rules::failing::CHECK,
    rules::files::CHECK,
    rules::twice::CHECK,
    prometheus::reload::CHECK,
    prometheus::version::CHECK,
    prometheus::overlapping_compaction::CHECK,
    machines::versions::CHECK,
    bucket::blocked::CHECK,
    bucket::overlaps::CHECK,
    bucket::gaps::CHECK,
    bucket::downsampling::CHECK,
    bucket::backlog::CHECK,
    bucket::lifecycle_aborts::CHECK,
    bucket::versioning::CHECK,
    delays::retention::CHECK,
    load::growing_metrics::CHECK,
    bucket::conditional_writes::CHECK,
    load::costly_queries::CHECK,
    load::unused_metrics::CHECK,
    discovery::search_domains::CHECK,
];

/// The checks that find symptoms. Their findings are left out for places that have a critical finding of [`CHECKS`].
pub const SYMPTOMS: &[Check] =
    &[services::missing::CHECK, services::reads::CHECK, rules::stalled::CHECK, services::notices::CHECK];

/// The result of all checks.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Diagnosis {
    /// The findings, the most harmful first.
    pub findings: Vec<Finding>,
    /// Number of examined services, by component.
    pub services: BTreeMap<String, usize>,
    /// Descriptions of what could not be examined.
    pub unexamined: Vec<String>,
}

/// Runs all checks.
pub fn diagnose(report: &Report) -> Diagnosis {
    let installation = Installation::new(report);
    let run = |check: &Check| {
        let id = check.id;
        (check.run)(&installation).into_iter().map(move |finding| Finding { check: id, ..finding })
    };
    let causes: Vec<Finding> = CHECKS.iter().flat_map(run).collect();
    let critical = causes.iter().filter(|finding| finding.severity == Severity::Critical);
    let explained: BTreeSet<&Place> = critical.flat_map(|finding| &finding.places).collect();
    let is_explained = |place: &Place| {
        explained
            .iter()
            .any(|other| other.name == place.name || !place.address.is_empty() && other.address == place.address)
    };
    let mut all: Vec<Finding> =
        SYMPTOMS.iter().flat_map(run).filter(|one| !one.places.iter().any(is_explained)).collect();
    all.splice(..0, causes.iter().cloned());
    let mut findings = finding::merged(all);
    findings.sort_by_key(|finding| finding.severity);
    let mut services = BTreeMap::new();
    report.services.iter().for_each(|service| *services.entry(service.component.clone()).or_default() += 1);
    Diagnosis { findings, services, unexamined: installation.unexamined() }
}

#[cfg(test)]
mod tests;
