//! Targets whose series arrive through a sidecar and through a receiver, or from two senders.

use crate::Severity::Critical;
use crate::finding::labels;
use crate::installation::{replica_labels, without};
use crate::{Check, Finding, Installation};
use farview_facts::{Labels, Service};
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
            // Tenants may have targets with the same names, but hardly the same cluster too.
            let is_tenant =
                |name: &str| name == receiver.flag("receive.tenant-label-name") && pushed.contains_key("cluster");
            let is_candidate = |name: &str| (names_sender(name) || is_tenant(name)) && !ignored.contains(name);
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
        for (sidecar, server) in installation.servers().filter(|(sidecar, _)| installation.reads(query, sidecar)) {
            let own = without(&server.labels, &ignored);
            let is_pushed = receivers.iter().flat_map(|receiver| &receiver.pushed_targets).any(|(hash, pushed)| {
                server.targets.binary_search(hash).is_ok()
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
