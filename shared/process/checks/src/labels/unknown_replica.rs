//! Replicas that a query service does not deduplicate.

use crate::Severity::Critical;
use crate::installation::{REPLICAS_FROM, Server, common_targets, have_other_targets, replica_labels, without};
use crate::{Check, Finding, Installation};
use farview_facts::query::Query;
use farview_facts::{Labels, Service};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) const CHECK: Check = Check { id: "replica-label-unknown", run };

/// Labels for places. Servers in different places may have targets with the same names.
pub(super) const PLACES: [&str; 12] = [
    "cluster",
    "datacenter",
    "dc",
    "env",
    "environment",
    "location",
    "namespace",
    "region",
    "site",
    "stage",
    "tenant",
    "zone",
];

fn are_replicas(label: &str, a: Server<'_>, b: Server<'_>) -> bool {
    let has_same_targets = || common_targets(a.1, b.1).is_some_and(|share| share >= REPLICAS_FROM);
    a.1.labels.get(label) != b.1.labels.get(label)
        && if label.to_lowercase().contains("replica") {
            !have_other_targets(a.1, b.1)
        } else {
            !PLACES.contains(&label) && has_same_targets()
        }
}

/// Returns the labels with "replica" in their name in which alone rulers or endpoints of Thanos differ. These report no targets.
fn of_other_endpoints<'a>(facts: &'a Query, known: &BTreeSet<&str>) -> BTreeSet<&'a String> {
    let mut values: BTreeMap<(&String, Labels), BTreeSet<&String>> = BTreeMap::new();
    for (labels, _) in facts
        .endpoints
        .iter()
        .filter(|one| one.instance.is_empty() || one.component == "rule")
        .flat_map(|one| &one.data)
    {
        let is_unknown = |name: &str| name.to_lowercase().contains("replica") && !known.contains(name);
        for (name, value) in labels.iter().filter(|(name, _)| is_unknown(name)) {
            let mut rest = without(labels, known);
            rest.retain(|other, _| !is_unknown(other));
            values.entry((name, rest)).or_default().insert(value);
        }
    }
    // A receiver of Farview lacks the label of those of Thanos beside it.
    let receivers = facts.endpoints.iter().filter(|one| one.component == "receive").flat_map(|one| &one.data);
    let unlabelled = BTreeSet::from_iter(receivers.map(|(labels, _)| without(labels, known)));
    let differing = values.into_iter().filter(|((_, rest), values)| values.len() > 1 || unlabelled.contains(rest));
    differing.map(|((name, _), _)| name).collect()
}

/// Returns the external labels of Thanos' receivers in which alone two copies of a target differ. A receiver of Farview lacks such a label.
fn of_thanos_receivers<'a>(
    installation: &Installation<'a>,
    query: &Service,
    known: &BTreeSet<&str>,
) -> BTreeSet<&'a str> {
    let endpoints = installation.endpoints_below(query, "receive");
    let of_thanos = endpoints.iter().filter(|one| !one.targets.is_empty());
    let names = of_thanos.flat_map(|one| &one.data).flat_map(|(labels, _)| labels.keys()).map(String::as_str);
    let mut names = BTreeSet::from_iter(names);
    let of_farview = endpoints.iter().filter_map(|one| installation.service_at(one)).map(|one| &one.pushed_targets);
    let targets = Vec::from_iter(endpoints.iter().map(|one| &one.targets).chain(of_farview).flatten());
    let has_copies = |name: &str| {
        let mut values = BTreeMap::new();
        targets.iter().any(|(hash, labels)| {
            let mut rest = without(labels, known);
            let value = rest.remove(name);
            *values.entry((hash, rest)).or_insert_with(|| value.clone()) != value
        })
    };
    names.retain(|name| !PLACES.contains(name) && !name.contains("tenant") && has_copies(name));
    names
}

/// Returns the labels that the series of a receiver in manifests are going to lose, if it has the flags of a member of a hashring.
fn member_labels(receiver: &Service) -> impl Iterator<Item = &str> {
    let replaces_thanos = receiver.started.is_none() && receiver.explicit.contains("receive.local-endpoint");
    let names = receiver.flag("label").split(',').filter_map(|pair| Some(pair.split_once('=')?.0));
    names.filter(move |name| {
        replaces_thanos && receiver.flag("farview.member-labels").split(',').any(|own| own == *name)
    })
}

fn run(installation: &Installation<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    // A router adds no labels.
    let is_member = |one: &&Service| {
        ["receive.local-endpoint", "farview.receive-service"].iter().any(|flag| one.explicit.contains(*flag))
    };
    for receiver in installation.all("receive").filter(is_member) {
        findings.extend(installation.pod_labels(receiver).into_iter().map(|label| {
            Finding::new(
                Critical,
                format!("Receivers differ in the label {label}."),
                "The samples of a series are spread over several series, depending on the receiver that gets them.",
                format!("Add {label} to `--farview.member-labels`."),
            )
            .in_flags_of(receiver)
        }));
    }
    for (query, facts) in installation.queries() {
        let below =
            installation.queries().filter(|(other, _)| installation.reads(query, other)).map(|(_, facts)| facts);
        let lost = BTreeSet::from_iter(below.chain([facts]).flat_map(|facts| &facts.lost_labels).map(String::as_str));
        findings.extend(lost.difference(&replica_labels(query)).map(|label| {
            Finding::new(
                Critical,
                format!("Series have lost their label {label} when Farview replaced Thanos."),
                "They count twice in the minutes after that. Queries over this time get a warning, or fail if they are strict.",
                format!("Start the query service with `--query.replica-label={label}`."),
            )
            .in_flags_of(query)
        }));
        let known = replica_labels(query);
        let mut groups = BTreeMap::<(String, Labels), Vec<Server<'_>>>::new();
        for server in installation.servers().filter(|(sidecar, _)| installation.reads(query, sidecar)) {
            let own = without(&server.1.labels, &known);
            for label in own.keys() {
                groups.entry((label.clone(), without(&own, &[label.as_str()].into()))).or_default().push(server);
            }
        }
        groups.retain(|(label, _), servers| servers.iter().any(|other| are_replicas(label, servers[0], *other)));
        let mut unknown = BTreeSet::from_iter(of_other_endpoints(facts, &known).into_iter().map(String::as_str));
        unknown.extend(of_thanos_receivers(installation, query, &known));
        unknown.extend(groups.keys().map(|(label, _)| label.as_str()));
        let receivers = installation.all("receive").filter(|receiver| installation.reads(query, receiver));
        unknown.extend(receivers.flat_map(member_labels).filter(|label| !known.contains(label)));
        let rulers = installation.all("rule").filter(|ruler| installation.reads(query, ruler));
        unknown.extend(rulers.flat_map(|ruler| installation.pod_labels(ruler)).filter(|label| !known.contains(label)));
        findings.extend(unknown.into_iter().map(|label| {
            Finding::new(
                Critical,
                format!(
                    "Replicas differ in the label {label}, which the query service does not know as a replica label."
                ),
                "Each series is returned once for each replica, so that sums and counts are too high.",
                format!("Start the query service with `--query.replica-label={label}`."),
            )
            .in_flags_of(query)
        }));
    }
    findings
}
