//! Targets whose series arrive through a sidecar and through a receiver, or from two senders or servers.

use super::unknown_replica::PLACES;
use crate::Severity::{Critical, Warning};
use crate::finding::labels;
use crate::installation::{REPLICAS_FROM, Server, common_targets, replica_labels, without};
use crate::{Check, Finding, Installation, Place};
use farview_facts::{Labels, Service};
use farview_model::TENANT_LABEL;
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const CHECK: Check = Check { id: "targets-arrive-twice", run };

/// Returns whether a label names a server or an agent. Other labels may name places, whose targets can have the same names.
fn names_sender(label: &str) -> bool {
    ["prometheus", "agent"].contains(&label)
}

/// Returns the labels in which alone two pushed copies of a target differ, each with a receiver that has one.
fn of_senders<'a>(receivers: &[&'a Service], ignored: &BTreeSet<&str>) -> BTreeMap<&'a str, &'a Service> {
    let mut values: BTreeMap<(u32, &str, Labels), &str> = BTreeMap::new();
    let mut found = BTreeMap::new();
    for receiver in receivers {
        for (hash, pushed) in &receiver.pushed_targets {
            // Tenants and groups of receivers may have targets with the same names, but hardly the same cluster too.
            let own = receiver.flag("label").split(',').filter_map(|pair| Some(pair.split_once('=')?.0));
            let own = own.filter(|name| !PLACES.contains(name)).chain([receiver.flag("receive.tenant-label-name")]);
            let is_of_receiver = |name: &str| own.clone().any(|own| own == name) && pushed.contains_key("cluster");
            let is_candidate = |name: &str| (names_sender(name) || is_of_receiver(name)) && !ignored.contains(name);
            for (name, value) in pushed.iter().filter(|(name, _)| is_candidate(name)) {
                let mut rest = without(pushed, ignored);
                rest.remove(name);
                if *values.entry((*hash, name, rest)).or_insert(value) != value {
                    found.insert(name.as_str(), *receiver);
                }
            }
        }
    }
    found
}

/// Returns the finding for two servers of one place that have some targets in common. If they have most and differ in one label,
/// they look like replicas.
fn of_servers(first: Server<'_>, second: Server<'_>, ignored: &BTreeSet<&str>) -> Option<Finding> {
    let [own, other] = [first, second].map(|(_, server)| without(&server.labels, ignored));
    let is_same = |name: &str| own.get(name).is_some_and(|value| other.get(name) == Some(value));
    let is_equal = |name: &String| {
        let tells_no_place = names_sender(name) || name.contains("replica") || name == "zone" && is_same("cluster");
        tells_no_place || is_same(name) || !own.contains_key(name) || !other.contains_key(name)
    };
    // Without another label, the names of the servers may be those of their clusters.
    let has_place = own.keys().any(|name| !names_sender(name) && !name.contains("replica") && is_same(name));
    let is_one_place = has_place && own != other && own.keys().chain(other.keys()).all(is_equal);
    let differing = Vec::from_iter(own.keys().filter(|name| !is_same(name)));
    let may_be_replicas = own.keys().eq(other.keys()) && differing.len() == 1 && differing[0] != "zone";
    let is_reported = |share: f64| share > 0.0 && (share < REPLICAS_FROM || !may_be_replicas);
    let has_some = || common_targets(first.1, second.1).is_some_and(is_reported);
    (is_one_place && has_some()).then(|| {
        let finding = Finding::new(
            Warning,
            format!("The servers {} and {} have targets with the same job and instance.", labels(&own), labels(&other)),
            "If these are the same targets, sums and counts over both servers are twice as high.",
            "Scrape each target with one of the servers, or name each label in which replicas differ in `--query.replica-label`. If the \
             targets differ, give their jobs different names.",
        );
        finding.at(first.0)
    })
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (query, _) in installation.queries() {
        let ignored = replica_labels(query);
        let receivers = installation.all("receive").filter(|receiver| installation.reads(query, receiver));
        let receivers =
            Vec::from_iter(receivers.filter(|receiver| !ignored.contains(receiver.flag("receive.tenant-label-name"))));
        findings.extend(of_senders(&receivers, &ignored).into_iter().map(|(label, receiver)| {
            let finding = Finding::new(
                Critical,
                format!("The same targets are pushed twice, with different values of the label {label}."),
                "Sums and counts over both are twice as high.",
                "Remove one of the two entries of `remote_write`, or stop one of the senders.",
            );
            finding.at(receiver)
        }));
        let servers = Vec::from_iter(installation.servers().filter(|(sidecar, _)| installation.reads(query, sidecar)));
        let distinct = BTreeMap::from_iter(servers.iter().map(|one| (without(&one.1.labels, &ignored), *one)));
        for (at, first) in distinct.values().enumerate() {
            findings.extend(distinct.values().skip(at + 1).filter_map(|second| of_servers(*first, *second, &ignored)));
        }
        let of_thanos = installation.endpoints_below(query, "receive");
        let of_thanos = of_thanos.iter().filter(|_| !ignored.contains(TENANT_LABEL)).map(|one| &one.targets);
        let all_pushed = Vec::from_iter(receivers.iter().map(|one| &one.pushed_targets).chain(of_thanos).flatten());
        let scraped = servers.iter().map(|(sidecar, one)| (Place::from(*sidecar), &one.labels, one.targets.clone()));
        let of_thanos = installation.endpoints_below(query, "sidecar").into_iter().filter_map(|one| {
            let targets = Vec::from_iter(one.targets.iter().map(|(hash, _)| *hash));
            Some((installation.place_of(one), &one.data.first()?.0, targets))
        });
        for (sidecar, external, targets) in scraped.chain(of_thanos) {
            let own = without(external, &ignored);
            let is_pushed = all_pushed.iter().any(|(hash, pushed)| {
                targets.binary_search(hash).is_ok()
                    && own
                        .iter()
                        .all(|(name, value)| pushed.get(name) == Some(value) || own.len() > 1 && names_sender(name))
            });
            if is_pushed {
                let finding = Finding::new(
                    Critical,
                    format!("The series of {} arrive through a sidecar and through remote write.", labels(&own)),
                    "The pushed copy has the label of its tenant, so sums and counts are twice as high.",
                    "Stop pushing these targets, or remove the sidecar.",
                );
                findings.push(finding.at(sidecar));
            }
        }
    }
    findings
}
