//! Blocks that no store serves.

use crate::Severity::{Critical, Warning};
use crate::finding::{labels, range};
use crate::{Check, Finding, Installation};
use farview_facts::bucket::TOLERANCE;
use farview_facts::{Labels, Range};
use std::collections::BTreeMap;

pub(crate) const CHECK: Check = Check { id: "blocks-unserved", run };

/// Finds blocks that the flags of all stores exclude.
fn excluded(installation: &Installation<'_>) -> Vec<Finding> {
    let mut served: BTreeMap<&Labels, Vec<Range>> = BTreeMap::new();
    installation.streams().for_each(|(_, stream)| served.entry(&stream.labels).or_default().extend(&stream.selected));
    let recent = installation.endpoints().flat_map(|(_, endpoint)| &endpoint.data);
    recent.for_each(|(external, times)| served.entry(external).or_default().push(*times));
    served.values_mut().for_each(|all| *all = Range::joined(std::mem::take(all), TOLERANCE));
    let findings = installation.streams().filter_map(|(store, stream)| {
        let mut unserved = stream.stored.iter().flat_map(|stored| stored.without(&served[&stream.labels]));
        let finding = Finding::new(Critical,
            format!("No store serves the blocks of {} {}.", labels(&stream.labels), range(unserved.rfind(|part| part.duration() > TOLERANCE)?)),
            "Queries lack these data and do not say so.",
            "Correct `--min-time`, `--max-time` or `--selector.relabel-config` of the stores, or add a store for these blocks.");
        Some(finding.in_flags_of(store))
    });
    findings.collect()
}

/// Finds receivers and rulers in manifests that rely on their volume, as those of Thanos can.
fn without_bucket(installation: &Installation<'_>) -> Vec<Finding> {
    let is_destination = |flag: &String| flag.starts_with("objstore.config") || flag.starts_with("remote-write.config");
    let planned = installation
        .all("receive")
        .chain(installation.all("rule"))
        .filter(|service| service.started.is_none() && !service.flags.is_empty());
    let read = planned.filter(|service| installation.queries().any(|(query, _)| installation.reads(query, service)));
    let findings = read.filter(|service| !service.explicit.iter().any(is_destination)).map(|service| {
        Finding::new(
            Warning,
            "A receiver or ruler has no bucket.",
            "Queries lack its samples after a few hours, and those that Thanos has left on its volume at once.",
            "Give it the `--objstore.config` of a store.",
        )
        .in_flags_of(service)
    });
    findings.collect()
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    if installation.has_blind_spots() || installation.queries().next().is_none() {
        return without_bucket(installation);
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
        // A folder may be mounted at different paths.
        let external = service.prometheus.iter().flatten().map(|prometheus| &prometheus.labels).next();
        if bucket.name.contains('/')
            && installation.streams().any(|(_, stream)| external.is_none_or(|own| stream.labels == *own))
        {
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
    without_store.chain(excluded(installation)).chain(without_bucket(installation)).collect()
}
