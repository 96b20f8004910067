//! Blocks that no store serves.

use crate::Severity::{Critical, Warning};
use crate::finding::{labels, range};
use crate::installation::without;
use crate::{Check, DAY, Finding, Installation};
use farview_facts::bucket::{Stream, TOLERANCE};
use farview_facts::{Labels, Range, Service};
use std::collections::BTreeMap;

pub(crate) const CHECK: Check = Check { id: "blocks-unserved", run };

const EFFECT: &str = "Queries lack these data, and may not say so.";
const REMEDY: &str =
    "Correct `--min-time`, `--max-time` or `--selector.relabel-config` of the stores, or add a store for these blocks.";

/// Finds blocks that the flags of all stores exclude.
fn excluded(installation: &Installation<'_>) -> Vec<Finding> {
    let mut served: BTreeMap<&Labels, Vec<Range>> = BTreeMap::new();
    installation.streams().for_each(|(_, stream)| served.entry(&stream.labels).or_default().extend(&stream.selected));
    let recent = installation.endpoints().flat_map(|(_, endpoint)| &endpoint.data);
    let replica_labels = installation.replica_labels();
    for (external, times) in recent {
        served.entry(external).or_default().push(*times);
        // A compactor may have joined the replicas.
        served.get_mut(&without(external, &replica_labels)).into_iter().for_each(|all| all.push(*times));
    }
    served.values_mut().for_each(|all| *all = Range::joined(std::mem::take(all), TOLERANCE));
    let findings = installation.streams().filter_map(|(store, stream)| {
        let unserved = stream.stored.iter().flat_map(|stored| stored.without(&served[&stream.labels]));
        let mut unserved = unserved.filter(|part| part.duration() > TOLERANCE);
        let last = range(unserved.next_back()?);
        let earlier = if unserved.next().is_some() { ", and some earlier ones" } else { "" };
        let finding = Finding::new(
            Critical,
            format!("No store serves the blocks of {} {last}{earlier}.", labels(&stream.labels)),
            EFFECT,
            REMEDY,
        );
        Some(finding.in_flags_of(store))
    });
    findings.collect()
}

/// Finds receivers and rulers in manifests that rely on their volume, as those of Thanos can.
fn only_on_volumes(installation: &Installation<'_>) -> Vec<Finding> {
    let has_flag = |service: &Service, start: &str| service.explicit.iter().any(|flag| flag.starts_with(start));
    let has_store = installation.has_blind_spots()
        || installation
            .queries()
            .any(|(query, _)| has_flag(query, "endpoint.sd-config") || has_flag(query, "store.sd-files"))
        || installation.all("store").any(|store| !store.flag("max-time").starts_with('-'));
    let is_served = |service: &Service| {
        has_flag(service, "remote-write.config") || has_flag(service, "objstore.config") && has_store
    };
    let planned = installation
        .all("receive")
        .chain(installation.all("rule"))
        .filter(|service| service.started.is_none() && !service.flags.is_empty());
    let read = planned.filter(|service| installation.queries().any(|(query, _)| installation.reads(query, service)));
    let findings = read.filter(|service| !is_served(service)).map(|service| {
        Finding::new(
            Warning,
            "No store serves the recent blocks of a receiver or ruler.",
            "Queries lack its samples after a few hours, and those that Thanos has left on its volume at once.",
            "Give it an `--objstore.config`, and run a store without `--max-time` on that bucket.",
        )
        .in_flags_of(service)
    });
    findings.collect()
}

/// Finds the shards and times for which manifests have no store. A file without a query service may be only one of several.
fn not_planned(installation: &Installation<'_>) -> Vec<Finding> {
    let stores = installation.all("store").filter(|_| installation.queries().next().is_some());
    let findings = stores.flat_map(|store| {
        store.left_to_nobody.iter().map(move |blocks| {
            Finding::new(Warning, format!("No store serves {blocks}."), EFFECT, REMEDY).in_flags_of(store)
        })
    });
    findings.collect()
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let in_manifests = only_on_volumes(installation).into_iter().chain(not_planned(installation));
    if installation.has_blind_spots() || installation.queries().next().is_none() {
        return in_manifests.collect();
    }
    let has_store = |name: &str, prefix: &str| {
        installation.all("store").flat_map(|store| &store.buckets).any(|one| one.name == name && one.prefix == prefix)
    };
    let writers =
        installation.services.iter().filter(|service| !["store", "compact"].contains(&service.component.as_str()));
    let without_store = writers.filter_map(|service| {
        let bucket = service
            .buckets
            .first()
            .filter(|bucket| bucket.failure.is_none() && !has_store(&bucket.name, &bucket.prefix))?;
        // A folder may be mounted at different paths. The store then has the recent blocks of this service.
        let external = service.prometheus.iter().flatten().map(|prometheus| &prometheus.labels).next();
        let mut in_folders =
            installation.streams().filter(|(store, _)| store.buckets.iter().any(|one| one.name.contains('/')));
        let is_own = |stream: &Stream| {
            external.is_none_or(|own| stream.labels == *own)
                && stream.stored.last().is_some_and(|times| installation.now - times.1 < DAY)
        };
        if bucket.name.contains('/') && in_folders.any(|(_, stream)| is_own(stream)) {
            return None;
        }
        let finding = Finding::new(
            Warning,
            format!(
                "No store serves bucket {}.",
                [bucket.name.as_str(), &bucket.prefix].join("/").trim_end_matches('/')
            ),
            "Queries lack the data that are only in this bucket, and do not say so.",
            "Run `farview store` with the same `--objstore.config`, and add it to `--endpoint` of the query service.",
        );
        Some(finding.in_flags_of(service))
    });
    without_store.chain(excluded(installation)).chain(in_manifests).collect()
}
