//! Tests of the list of checks, and of the conditions of single checks.

use super::*;
use farview_facts::prometheus::Prometheus;
use farview_facts::query::{Endpoint, Query};
use farview_facts::ruler::Ruler;
use farview_facts::{Problem, Service};

const NOW: i64 = 100 * DAY;

#[test]
fn the_manual_lists_exactly_the_checks() {
    let page = std::fs::read_to_string("../../../docs/guides/doctor.md").unwrap();
    let checks = page.split("\n## ").find(|section| section.starts_with("Checks")).unwrap();
    let mut listed: Vec<&str> = checks.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    let mut ids: Vec<&str> = CHECKS.iter().chain(SYMPTOMS).map(|check| check.id).collect();
    listed.sort_unstable();
    ids.sort_unstable();
    assert_eq!(listed, ids);
}

fn service(component: &str) -> Service {
    let id = component.to_owned();
    let host = component.to_owned();
    Service { id, host, component: component.to_owned(), started: Some(NOW - HOUR), ..Service::default() }
}

fn problem(age: i64) -> Problem {
    Problem { since: NOW - age, error: "the cause".to_owned() }
}

/// Returns the findings of `check` about a service and a query service that has it as an endpoint.
fn findings(check: &str, below: &Service, endpoint: &Endpoint) -> Vec<Finding> {
    let endpoints = vec![Endpoint { service: Some(below.id.clone()), ..endpoint.clone() }];
    let query = Service {
        flags: [("query.replica-label".to_owned(), "replica".to_owned())].into(),
        query: Some(Query { endpoints, ..Query::default() }),
        ..service("query")
    };
    let report = Report { received: NOW, sent: NOW, services: vec![query, below.clone()] };
    diagnose(&report).findings.into_iter().filter(|finding| finding.check == check).collect()
}

fn severities(check: &str, below: &Service) -> Vec<Severity> {
    findings(check, below, &Endpoint::default()).iter().map(|finding| finding.severity).collect()
}

#[test]
fn a_prometheus_without_samples_is_reported_if_it_has_targets_and_had_time() {
    for (targets, age, samples, expected) in
        [(vec![7], HOUR, 0, 1), (vec![7], HOUR, 3, 0), (vec![], HOUR, 0, 0), (vec![7], MINUTE, 0, 0)]
    {
        let prometheus = Some(Ok(Prometheus { targets, ..Prometheus::default() }));
        let sidecar = Service { prometheus, started: Some(NOW - age), ..service("sidecar") };
        let endpoint = Endpoint { trial: Some(Ok(samples)), ..Endpoint::default() };
        assert_eq!(findings("no-new-samples", &sidecar, &endpoint).len(), expected, "{age} ms, {samples} samples");
    }
}

#[test]
fn receivers_of_both_kinds_need_the_replica_label_of_thanos() {
    for (tenant, expected) in [("a", 1), ("b", 0)] {
        let of_thanos = vec![("tenant_id", "a"), ("receive_replica", "0")];
        let data = [of_thanos, vec![("tenant_id", tenant)]].map(|pairs| {
            let labels = pairs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
            (labels.collect(), farview_facts::Range(0, NOW))
        });
        let endpoint = Endpoint { component: "receive".to_owned(), data: data.into(), ..Endpoint::default() };
        assert_eq!(findings("replica-label-unknown", &service("receive"), &endpoint).len(), expected, "{tenant}");
    }
}

#[test]
fn replicas_among_endpoints_of_thanos_need_a_known_label() {
    for (label, expected) in [("receive_replica", 1), ("replica", 0), ("tenant_id", 0)] {
        let data =
            ["a", "b"].map(|value| ([(label.to_owned(), value.to_owned())].into(), farview_facts::Range(0, NOW)));
        let endpoint = Endpoint { data: data.into(), ..Endpoint::default() };
        assert_eq!(findings("replica-label-unknown", &service("receive"), &endpoint).len(), expected, "{label}");
    }
}

#[test]
fn failing_reads_are_reported_unless_their_cause_is() {
    let endpoint = Endpoint { trial: Some(Err("the cause".to_owned())), ..Endpoint::default() };
    assert_eq!(findings("reads-failing", &service("sidecar"), &endpoint).len(), 1);
    assert_eq!(severities("reads-failing", &service("sidecar")), []);
    let unreachable = Service { prometheus: Some(Err("refused".to_owned())), ..service("sidecar") };
    assert!(findings("reads-failing", &unreachable, &endpoint).is_empty());
}

#[test]
fn problems_of_senders_are_reported() {
    let refusing = Service { refused_samples: Some(problem(MINUTE)), ..service("receive") };
    let mixing = Service { twin_senders: Some(problem(MINUTE)), ..service("receive") };
    assert_eq!(severities("samples-refused", &refusing), [Severity::Warning]);
    assert_eq!(severities("samples-refused", &mixing), []);
    assert_eq!(severities("senders-with-equal-labels", &mixing), [Severity::Critical]);
    assert_eq!(severities("senders-with-equal-labels", &refusing), []);
}

#[test]
fn a_pushed_replica_label_must_be_known_to_the_receiver_and_the_query_service() {
    use Severity::{Advice, Critical};
    for (label, is_external, expected) in [
        ("replica", true, vec![]),
        ("replica", false, vec![Advice]),
        ("agent", true, vec![Critical]),
        ("agent", false, vec![Critical, Advice]),
    ] {
        let pushed_replica_labels = [(label.to_owned(), is_external)].into();
        let receiver = Service { pushed_replica_labels, ..service("receive") };
        assert_eq!(severities("pushed-replicas", &receiver), expected, "{label}, external: {is_external}");
    }
}

#[test]
fn a_stalled_group_is_reported_after_the_retries_of_a_restart() {
    for (age, expected) in [(1_000, vec![]), (MINUTE, vec![Severity::Critical])] {
        let stalled_groups = vec![("slo".to_owned(), problem(age))];
        let ruler = Ruler { stalled_groups, query_services: vec![("query".to_owned(), None)], ..Ruler::default() };
        assert_eq!(severities("rules-stalled", &Service { ruler: Some(ruler), ..service("rule") }), expected);
    }
}

#[test]
fn a_note_that_is_also_announced_is_reported_once() {
    let store = Service { notes: vec!["blocks: one is damaged".to_owned()], ..service("store") };
    let endpoint = Endpoint { notices: vec!["one is damaged".to_owned()], ..Endpoint::default() };
    assert_eq!(severities("notice", &store), [Severity::Warning]);
    assert_eq!(findings("notice", &service("store"), &endpoint).len(), 1);
    assert_eq!(findings("notice", &store, &endpoint).len(), 1);
}

#[test]
fn a_member_that_has_stepped_aside_is_named_once() {
    let aside = |id: &str| {
        let reason = "the bucket: access denied".to_owned();
        farview_facts::SteppedAside { id: id.to_owned(), host: format!("{id}-pod"), since: NOW - MINUTE, reason }
    };
    let of_sibling = Service { stepped_aside: vec![aside("unlisted"), aside("query")], ..service("store") };
    let found = findings("stepped-aside", &of_sibling, &Endpoint::default());
    assert_eq!(found[0].summary, "The member has stepped aside, because it cannot reach the bucket: access denied.");
    assert_eq!(Vec::from_iter(found[0].places.iter().map(|place| &place.name)), ["store unlisted-pod"]);
    let own = Service { stepped_aside: vec![aside("store")], ..service("store") };
    assert_eq!(findings("stepped-aside", &own, &Endpoint::default())[0].places[0].name, "store store");
}

fn sidecar(id: &str, prometheus: Prometheus) -> Service {
    let labels = [("cluster", "west"), ("replica", id)].map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Service {
        id: id.to_owned(),
        prometheus: Some(Ok(Prometheus { id: id.to_owned(), labels, ..prometheus })),
        ..service("sidecar")
    }
}

/// Returns whether a check has a finding about services and a query service over them.
fn is_found(check: &str, mut services: Vec<Service>) -> bool {
    let endpoints =
        services.iter().map(|one| Endpoint { service: Some(one.id.clone()), ..Endpoint::default() }).collect();
    let flags = [("query.replica-label".to_owned(), "replica".to_owned())].into();
    services.push(Service { flags, query: Some(Query { endpoints, ..Query::default() }), ..service("query") });
    diagnose(&Report { received: NOW, sent: NOW, services }).findings.iter().any(|finding| finding.check == check)
}

#[test]
fn a_store_may_be_behind_a_service_that_withholds_its_facts() {
    let ruler = || Service { buckets: vec![Default::default()], ..service("rule") };
    assert!(is_found("blocks-unserved", vec![ruler()]));
    assert!(!is_found("blocks-unserved", vec![ruler(), Service { id: "lower".to_owned(), ..Service::default() }]));
}

#[test]
fn doubled_and_missing_data_are_reported() {
    let label = |name: &str, value: &str| farview_facts::Labels::from([(name.to_owned(), value.to_owned())]);
    for is_wrong in [true, false] {
        let pushed_targets = vec![(7, label("cluster", if is_wrong { "west" } else { "east" }))];
        let scraping = sidecar("a", Prometheus { targets: vec![7], started: Some(0), ..Prometheus::default() });
        let alerting = |id| {
            sidecar(
                id,
                Prometheus {
                    alert_labels: Some(label("replica", if is_wrong { id } else { "" })),
                    ..Prometheus::default()
                },
            )
        };
        let slowest_job = Some((if is_wrong { HOUR } else { MINUTE }, "cloud".to_owned()));
        let free_space = [("data-dir".to_owned(), if is_wrong { 0 } else { 1 << 30 })].into();
        let stored = vec![farview_facts::Range(0, NOW - if is_wrong { 36 * DAY } else { HOUR })];
        let mut store = service("store");
        store.inventory.get_or_insert_default().streams.push(farview_facts::bucket::Stream {
            labels: label("cluster", "west"),
            stored,
            ..Default::default()
        });
        let pushed_twice = ["old", if is_wrong { "new" } else { "old" }].map(|server| (7, label("prometheus", server)));
        let slowest_pushed_job = slowest_job.clone();
        let server = |id, targets| {
            let labels = label("prometheus", id).into_iter().chain(label("cluster", "west")).collect();
            let prometheus = Prometheus { labels, targets, ..Prometheus::default() };
            Service { prometheus: Some(Ok(prometheus)), ..sidecar(id, Prometheus::default()) }
        };
        for (check, services) in [
            ("targets-arrive-twice", vec![Service { pushed_targets: pushed_twice.into(), ..service("receive") }]),
            ("scrapes-too-rare", vec![Service { slowest_pushed_job, ..service("receive") }]),
            ("targets-arrive-twice", vec![scraping.clone(), Service { pushed_targets, ..service("receive") }]),
            ("targets-arrive-twice", vec![server("a", vec![1, 2]), server("b", vec![if is_wrong { 2 } else { 3 }, 4])]),
            ("alerts-sent-twice", vec![alerting("a"), alerting("b")]),
            ("query-loop", vec![service(if is_wrong { "query" } else { "store" })]),
            ("scrapes-too-rare", vec![sidecar("a", Prometheus { slowest_job, ..Prometheus::default() })]),
            ("disk-full", vec![Service { free_space, ..service("store") }]),
            ("uploads-ended", vec![scraping, store]),
        ] {
            assert_eq!(is_found(check, services), is_wrong, "{check}");
        }
    }
}

#[test]
fn targets_that_a_receiver_of_thanos_has_too_are_reported() {
    let scraping = sidecar("a", Prometheus { targets: vec![7], ..Prometheus::default() });
    for (cluster, expected) in [("west", 1), ("east", 0)] {
        let endpoint = of_thanos("receive", &[("cluster", cluster)], 7);
        assert_eq!(findings("targets-arrive-twice", &scraping, &endpoint).len(), expected, "{cluster}");
        let both = vec![of_thanos("sidecar", &[("cluster", "west")], 7), endpoint];
        assert_eq!(count_for_endpoints("targets-arrive-twice", both), expected, "{cluster}");
    }
}

/// Returns an endpoint of Thanos with these external labels, and one target with this hash.
fn of_thanos(component: &str, labels: &[(&str, &str)], target: u32) -> Endpoint {
    let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let labels = farview_facts::Labels::from_iter(labels);
    let data = vec![(labels.clone(), farview_facts::Range(0, NOW))];
    Endpoint { component: component.to_owned(), data, targets: vec![(target, labels)], ..Endpoint::default() }
}

/// Returns the number of findings of a check about a query service with these endpoints.
fn count_for_endpoints(check: &str, endpoints: Vec<Endpoint>) -> usize {
    let services = vec![Service { query: Some(Query { endpoints, ..Query::default() }), ..service("query") }];
    diagnose(&Report { received: NOW, sent: NOW, services }).findings.iter().filter(|one| one.check == check).count()
}

#[test]
fn receivers_of_thanos_with_the_same_target_need_a_known_label() {
    for (label, target, expected) in [("pod", 7, 1), ("pod", 8, 0), ("tenant_id", 7, 0), ("region", 7, 0)] {
        let both = vec![of_thanos("receive", &[(label, "a")], 7), of_thanos("receive", &[(label, "b")], target)];
        assert_eq!(count_for_endpoints("replica-label-unknown", both), expected, "{label} {target}");
    }
}

#[test]
fn blocks_that_have_ended_are_a_gap_if_a_receiver_has_their_tenant() {
    let labels = |tenant: &str| farview_facts::Labels::from([("tenant_id".to_owned(), tenant.to_owned())]);
    for (tenant, age, expected) in [("a", 36 * DAY, 1), ("a", 20 * HOUR, 0), ("b", 36 * DAY, 0)] {
        let mut store = service("store");
        let stored = vec![farview_facts::Range(0, NOW - age)];
        let stream = farview_facts::bucket::Stream { labels: labels("a"), stored, ..Default::default() };
        store.inventory.get_or_insert_default().streams.push(stream);
        let data = vec![(labels(tenant), farview_facts::Range(NOW - MINUTE, i64::MAX))];
        let endpoint = Endpoint { component: "receive".to_owned(), data, ..Endpoint::default() };
        assert_eq!(findings("gaps", &store, &endpoint).len(), expected, "{tenant} {age}");
    }
}

#[test]
fn a_receiver_in_the_manifests_of_thanos_needs_a_store_and_a_known_label() {
    for (label, destination, expected) in [("pod=\"a\"", "tsdb.path", 1), ("replica=\"a\"", "objstore.config-file", 0)]
    {
        let flags = [
            ("label", label),
            (destination, "/a"),
            ("receive.local-endpoint", "a:1"),
            ("farview.member-labels", "replica,pod"),
        ];
        let receiver = Service {
            started: None,
            flags: flags.map(|(flag, value)| (flag.to_owned(), value.to_owned())).into(),
            explicit: flags.map(|(flag, _)| flag.to_owned()).into(),
            ..service("receive")
        };
        let found = ["blocks-unserved", "replica-label-unknown"].map(|check| severities(check, &receiver).len());
        assert_eq!(found, [1, expected]);
    }
}

#[test]
fn a_query_service_with_tenants_needs_the_tenant_label_of_its_receivers() {
    let flags = |all: &[(&str, &str)]| all.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    for (enforces, label, expected) in
        [("true", "tenant_id", true), ("true", "team", false), ("false", "tenant_id", false)]
    {
        let receiver = Service { flags: flags(&[("receive.tenant-label-name", "team")]), ..service("receive") };
        let endpoints = vec![Endpoint { service: Some(receiver.id.clone()), ..Endpoint::default() }];
        let query = Service {
            flags: flags(&[("query.enforce-tenancy", enforces), ("query.tenant-label-name", label)]),
            query: Some(Query { endpoints, ..Query::default() }),
            ..service("query")
        };
        let report = Report { received: NOW, sent: NOW, services: vec![query, receiver] };
        assert_eq!(
            diagnose(&report).findings.iter().any(|one| one.check == "tenant-label"),
            expected,
            "{enforces} {label}"
        );
    }
}

#[test]
fn a_folder_at_another_path_is_the_same_bucket_only_if_it_has_recent_blocks() {
    use farview_facts::bucket::{Bucket, Inventory, Stream};
    let in_folder = |component, name: &str| Service {
        buckets: vec![Bucket { name: name.to_owned(), ..Bucket::default() }],
        ..service(component)
    };
    for (age, is_unserved) in [(3 * HOUR, false), (10 * DAY, true)] {
        let times = vec![farview_facts::Range(0, NOW - age)];
        let streams = vec![Stream { stored: times.clone(), selected: times, ..Stream::default() }];
        let inventory = Some(Inventory { streams, ..Inventory::default() });
        let services = vec![in_folder("sidecar", "/new"), Service { inventory, ..in_folder("store", "/old") }];
        assert_eq!(is_found("blocks-unserved", services), is_unserved);
    }
}

#[test]
fn servers_of_one_place_with_the_same_targets_are_found_although_they_differ_in_several_labels() {
    let server = |id: &str, pairs: &[(&str, &str)]| {
        let labels = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let prometheus = Prometheus { id: id.to_owned(), labels, targets: vec![1, 2, 3], ..Prometheus::default() };
        Service { id: id.to_owned(), prometheus: Some(Ok(prometheus)), ..service("sidecar") }
    };
    let first = [("cluster", "a"), ("zone", "1"), ("pod_replica", "0")];
    for (second, is_twice) in [
        (&[("cluster", "a"), ("zone", "1"), ("pod_replica", "0"), ("region", "eu")][..], true),
        (&[("cluster", "a"), ("zone", "2"), ("pod_replica", "1")], true),
        (&[("cluster", "b"), ("zone", "1"), ("pod_replica", "1")], false),
        // The check of replica labels reports this.
        (&[("cluster", "a"), ("zone", "1"), ("pod_replica", "1")], false),
    ] {
        let servers = vec![server("first", &first), server("second", second)];
        assert_eq!(is_found("targets-arrive-twice", servers), is_twice, "{second:?}");
    }
}
