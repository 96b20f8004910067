//! The services of a report, and the relations between them that several checks need.

use crate::Place;
use farview_config::PromDuration;
use farview_facts::bucket::{Bucket, Inventory, Stream};
use farview_facts::prometheus::{MAX_TARGETS, Prometheus};
use farview_facts::query::{Endpoint, Name, Query};
use farview_facts::ruler::Ruler;
use farview_facts::{Labels, Problem, Report, Service};
use std::collections::{BTreeMap, BTreeSet};

/// A Prometheus server with its sidecar.
pub(crate) type Server<'a> = (&'a Service, &'a Prometheus);

/// The subject of the checks.
pub(crate) struct Installation<'a> {
    /// The time of the report, in ms.
    pub(crate) now: i64,
    pub(crate) services: &'a [Service],
    by_id: BTreeMap<&'a str, &'a Service>,
    /// For each service, the query services that have it as an endpoint.
    parents: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

impl<'a> Installation<'a> {
    pub(crate) fn new(report: &'a Report) -> Self {
        let by_id = report.services.iter().map(|service| (service.id.as_str(), service)).collect();
        let mut this = Self { now: report.sent, services: &report.services, by_id, parents: BTreeMap::new() };
        for (query, endpoint) in this.endpoints() {
            endpoint.service.iter().for_each(|id| _ = this.parents.entry(id).or_default().insert(&query.id));
        }
        this
    }

    /// Returns the services of a component.
    pub(crate) fn all(&self, component: &'static str) -> impl Iterator<Item = &'a Service> + Clone + use<'a> {
        self.services.iter().filter(move |service| service.component == component)
    }

    /// Returns one service for each process.
    pub(crate) fn processes(&self) -> impl Iterator<Item = &'a Service> + use<'a> {
        let mut seen = BTreeSet::new();
        self.services.iter().filter(move |service| seen.insert(&service.process))
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = Server<'a>> + use<'a> {
        self.services.iter().filter_map(|service| Some((service, service.prometheus.as_ref()?.as_ref().ok()?)))
    }

    pub(crate) fn queries(&self) -> impl Iterator<Item = (&'a Service, &'a Query)> + use<'a> {
        self.services.iter().filter_map(|service| Some((service, service.query.as_ref()?)))
    }

    pub(crate) fn rulers(&self) -> impl Iterator<Item = (&'a Service, &'a Ruler)> + use<'a> {
        self.services.iter().filter_map(|service| Some((service, service.ruler.as_ref()?)))
    }

    /// Returns whether a problem is older than the retries after a restart of another service.
    pub(crate) fn has_lasted(&self, problem: &Problem) -> bool {
        self.now - problem.since >= 10_000
    }

    /// Returns the endpoints of all query services, each with its query service.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = (&'a Service, &'a Endpoint)> + use<'a> {
        self.queries().flat_map(|(service, query)| query.endpoints.iter().map(move |endpoint| (service, endpoint)))
    }

    /// Returns the endpoints with this component that a query service reads, directly or through other query services.
    pub(crate) fn endpoints_below(&self, query: &Service, component: &str) -> Vec<&'a Endpoint> {
        let below = self.endpoints().filter(|(other, _)| other.id == query.id || self.reads(query, other));
        below.map(|(_, endpoint)| endpoint).filter(|endpoint| endpoint.component == component).collect()
    }

    /// Returns the DNS names of all query services, each with its query service.
    pub(crate) fn names(&self) -> impl Iterator<Item = (&'a Service, &'a Name)> + use<'a> {
        self.queries().flat_map(|(service, query)| query.names.iter().map(move |name| (service, name)))
    }

    pub(crate) fn buckets(&self) -> impl Iterator<Item = (&'a Service, &'a Bucket)> + use<'a> {
        self.services.iter().flat_map(|service| service.buckets.iter().map(move |bucket| (service, bucket)))
    }

    /// Returns the streams that each store has listed, with that store.
    pub(crate) fn streams(&self) -> impl Iterator<Item = (&'a Service, &'a Stream)> + use<'a> {
        let inventories = self.services.iter().filter_map(|store| Some((store, store.inventory.as_ref()?)));
        inventories.flat_map(|(store, inventory)| inventory.streams.iter().map(move |stream| (store, stream)))
    }

    /// Returns the compactors that work on the bucket of a store.
    pub(crate) fn compactors_of(&self, store: &Service) -> Vec<&'a Service> {
        let ids = store.inventory.iter().flat_map(|inventory: &Inventory| &inventory.compactors);
        ids.filter_map(|id| self.by_id.get(id.as_str()).copied()).collect()
    }

    /// Returns the service at an endpoint, if it has sent facts.
    pub(crate) fn service_at(&self, endpoint: &Endpoint) -> Option<&'a Service> {
        self.by_id.get(endpoint.service.as_deref()?).copied()
    }

    pub(crate) fn place_of(&self, endpoint: &Endpoint) -> Place {
        self.service_at(endpoint).map_or_else(|| Place::address(&endpoint.component, &endpoint.address), Place::from)
    }

    /// Returns whether a query service gets the data of `service`, directly or through other query services.
    pub(crate) fn reads(&self, query: &Service, service: &Service) -> bool {
        let mut open = vec![service.id.as_str()];
        let mut seen = BTreeSet::new();
        while let Some(id) = open.pop() {
            open.extend(self.parents.get(id).into_iter().flatten().filter(|parent| seen.insert(**parent)));
        }
        seen.contains(query.id.as_str())
    }

    /// Returns whether two services are endpoints of different query services.
    pub(crate) fn are_in_different_clusters(&self, a: &Service, b: &Service) -> bool {
        let a = self.parents.get(a.id.as_str());
        let b = self.parents.get(b.id.as_str());
        a.zip(b).is_some_and(|(a, b)| a.is_disjoint(b))
    }

    /// Returns the replica labels of all query services.
    pub(crate) fn replica_labels(&self) -> BTreeSet<&'a str> {
        self.all("query").flat_map(replica_labels).collect()
    }

    /// Returns pairs of different servers whose external labels differ at most in replica labels. Each server is paired with at most one other,
    /// for which `is_wrong` holds.
    pub(crate) fn namesakes(&self, is_wrong: impl Fn(Server<'a>, Server<'a>) -> bool) -> Vec<(Server<'a>, Server<'a>)> {
        let replica_labels = self.replica_labels();
        let mut groups = BTreeMap::<Labels, Vec<Server<'a>>>::new();
        for server in self.servers().filter(|(_, prometheus)| !prometheus.labels.is_empty()) {
            groups.entry(without(&server.1.labels, &replica_labels)).or_default().push(server);
        }
        let partner =
            |group: &[Server<'a>], a: Server<'a>| group.iter().copied().find(|b| a.1.id != b.1.id && is_wrong(a, *b));
        groups.values().flat_map(|group| group.iter().filter_map(|a| Some((*a, partner(group, *a)?)))).collect()
    }

    /// Returns whether some endpoints have data about which the report says nothing.
    pub(crate) fn has_blind_spots(&self) -> bool {
        // A service that withholds its facts reports no component.
        let is_withheld = |id: &String| self.services.iter().any(|one| one.id == *id && one.component.is_empty());
        self.endpoints().any(|(_, endpoint)| endpoint.service.as_ref().is_none_or(is_withheld))
            || self.all("store").any(|store| store.inventory.is_none())
            || self.queries().any(|(_, query)| !query.missing.is_empty())
    }

    /// Describes what could not be examined.
    pub(crate) fn unexamined(&self) -> Vec<String> {
        let unknown = self.services.iter().flat_map(|service| service.unknown.iter().cloned());
        let foreign = self.endpoints().filter(|(_, endpoint)| endpoint.lacks_api);
        let foreign =
            foreign.map(|(_, endpoint)| format!("{}: it does not report facts", self.place_of(endpoint).name));
        unknown.chain(foreign).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the names in `--label` of a receiver or ruler in manifests whose values differ between its pods, and which it does not leave out.
    pub(crate) fn pod_labels(&self, service: &'a Service) -> Vec<&'a str> {
        let workload = |one: &'a Service| Some(one.host.split_once(" of ").filter(|_| one.started.is_none())?.1);
        let is_sibling = |other: &&'a Service| workload(other).is_some() && workload(other) == workload(service);
        let siblings = Vec::from_iter(
            self.services.iter().filter(|other| other.component == service.component).filter(is_sibling),
        );
        let differs = |pair: &&str| siblings.iter().any(|other| other.flag("label").split(',').all(|one| one != *pair));
        let is_member = service.component == "receive" || !service.flag("farview.rule-service").is_empty();
        let is_left_out =
            |name: &str| is_member && service.flag("farview.member-labels").split(',').any(|one| one == name);
        let names = service.flag("label").split(',').filter(differs).filter_map(|pair| Some(pair.split_once('=')?.0));
        names.filter(|name| !is_left_out(name)).collect()
    }
}

/// Returns the replica labels of a query service.
pub(crate) fn replica_labels(query: &Service) -> BTreeSet<&str> {
    query.flag("query.replica-label").split(',').map(str::trim).filter(|name| !name.is_empty()).collect()
}

pub(crate) fn without(labels: &Labels, names: &BTreeSet<&str>) -> Labels {
    labels
        .iter()
        .filter(|(name, _)| !names.contains(name.as_str()))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Parses the value of a flag to ms.
pub(crate) fn millis(text: &str) -> Option<i64> {
    text.parse().ok().map(PromDuration::as_millis)
}

/// Returns the share of the targets of the smaller server that the other one has too. `None` if one of them has none.
pub(crate) fn common_targets(a: &Prometheus, b: &Prometheus) -> Option<f64> {
    // A full list lacks all larger hashes.
    let end = [a, b].into_iter().filter_map(|one| one.targets.get(MAX_TARGETS - 1)).min().unwrap_or(&u32::MAX);
    let [a, b] = [a, b].map(|one| one.targets.iter().filter(|hash| *hash <= end).collect::<BTreeSet<_>>());
    Some(a.len().min(b.len())).filter(|count| *count > 0).map(|count| a.intersection(&b).count() as f64 / count as f64)
}

/// The share of [common targets](common_targets) from which two servers look like replicas.
pub(crate) const REPLICAS_FROM: f64 = 0.8;

/// Returns whether two servers scrape mostly different targets.
pub(crate) fn have_other_targets(a: &Prometheus, b: &Prometheus) -> bool {
    common_targets(a, b).is_some_and(|share| share < 0.3)
}
