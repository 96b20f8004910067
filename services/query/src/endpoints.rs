//! The endpoints of a query service: discovered addresses, the data that they announce, and missing data.
//!
//! An endpoint is queried only over a connection on which it has answered an Info request. The labels and times that it
//! announced there decide which queries it receives. The [`Ledger`] tracks data that are expected and that
//! no endpoint announces. Such data make an answer incomplete.

pub(crate) mod changes;
pub(crate) mod configured;
mod deletions;
mod needs;
pub(crate) mod selector;
pub(crate) mod siblings;
pub(crate) mod timeline;
mod unique_series;
pub(crate) mod unserved;

pub(crate) use crate::ledger::{Api, EndpointCriteria};

pub(crate) use deletions::Hidden;

use crate::config::Config;
use crate::ledger::{Expectations, Ledger, Member, Missing, Name};
use anyhow::Context;
use changes::Changes;
use configured::{ConfiguredEndpoints, FlagTls};
use farview_bootstrap::{Compression, Process};
use farview_channels::{Channel, ChannelConfig, Dialer, FanOut, Live, Peer, PeerConfig, PeerSet, PeerStatus, Probe};
use farview_discovery::{
    Address, Change, Discovery, DiscoveryConfig, DnsMetrics, FileStatus, HickoryConfig, HickoryLookup, Hosts, Lookup,
    TargetStatus, Vitals,
};
use farview_facts::Limits;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, TimeSet};
use farview_storeapi::{EndpointInfo, InfoOptions, MissingData, Notice, Role, StoreInfo, TsdbInfo, notice};
use farview_telemetry::GrpcMetrics;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use selector::Selector;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tonic::Status;
use unique_series::UniqueSeries;

/// Sends Info requests, which return the component at an address and the data it announces.
struct InfoProbe {
    calls: GrpcMetrics,
    configured: Arc<ConfiguredEndpoints>,
    /// `--query.max-message-bytes`
    max_message_bytes: usize,
    /// See [`Ledger::awaited_listing`].
    list_after: Arc<AtomicI64>,
    ledger: Arc<RwLock<Ledger>>,
}

#[async_trait::async_trait]
impl Probe for InfoProbe {
    type Identity = EndpointInfo;

    async fn probe(&self, address: &Address, channel: Channel) -> Result<EndpointInfo, Status> {
        let channel = self.calls.measure(channel, &address.to_string());
        let list_after = self.list_after.load(Ordering::Relaxed);
        let late_backlogs = self.ledger.read().unstored_backlogs(&address.to_string());
        let abandoned = self.ledger.read().unstored_abandoned(&address.to_string());
        let options =
            InfoOptions { max_message_bytes: Some(self.max_message_bytes), list_after, late_backlogs, abandoned };
        let mut info = EndpointInfo::request(channel, options).await?;
        // Stores of Farview announce which of them have the same data. A configured group states the same about other
        // endpoints.
        if let Some(group) = self.configured.group_of(address) {
            info.data_identity = group;
        }
        if info.role() == Role::Receive && info.instance_id.is_empty() {
            info.hidden_window = self.ledger.read().out_of_order_window;
        }
        Ok(info)
    }

    fn is_same_party(&self, before: &EndpointInfo, now: &EndpointInfo) -> bool {
        is_same_endpoint(before, now)
    }
}

/// Returns whether a request that was planned with the announcement `before` may be sent to the process that announces `now`.
///
/// A process that restarts with the same data is the same endpoint. One with another component or other labels is not. Nor is Farview in
/// the place of Thanos, because it does not serve the data of the volume. Behind one address, the next store may not have listed all blocks yet.
fn is_same_endpoint(before: &EndpointInfo, now: &EndpointInfo) -> bool {
    let is_announced = |tsdb: &TsdbInfo| {
        let own = now.store.iter().flat_map(|store| &store.tsdbs).filter(|other| other.labels == tsdb.labels);
        TimeSet::from_iter(own.map(|other| other.range)).outside(tsdb.range).is_empty()
    };
    let is_same_process = !now.instance_id.is_empty() && before.instance_id == now.instance_id;
    // The processes of Thanos cannot be told apart.
    let has_all_blocks = || {
        now.role() != Role::Store
            || now.instance_id.is_empty()
            || before.store.iter().flat_map(|store| &store.tsdbs).all(is_announced)
    };
    before.component == now.component
        && before.version.is_empty() == now.version.is_empty()
        && (is_same_process || before.label_sets == now.label_sets && has_all_blocks())
}

/// Maximum interval between updates of the ledger. A name without addresses causes no change of the endpoints.
const LEDGER_INTERVAL: Duration = Duration::from_secs(1);

/// The state of an endpoint at the time of a query.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// Its address, `host:port`.
    pub(crate) address: String,
    pub(crate) peer: Peer<EndpointInfo>,
    /// The connection and the data announced on it. `None` while the endpoint is unavailable.
    pub(crate) live: Option<Live<EndpointInfo>>,
    /// The last announcement, also while the endpoint is unavailable.
    pub(crate) info: Option<Arc<EndpointInfo>>,
    /// Its health status.
    pub(crate) status: PeerStatus,
    /// Whether it is configured as strict: it is expected even with `--farview.expect-for=0s`.
    pub(crate) strict: bool,
    /// Its endpoint group, if it is configured as a member of one.
    pub(crate) group: Option<String>,
    /// Additional matchers for its series, if `--selector.relabel-config` excludes some of its label sets.
    pub(crate) extra_matchers: Vec<Matcher>,
}

impl Endpoint {
    fn new(peer: &Peer<EndpointInfo>, configured: &ConfiguredEndpoints) -> Self {
        let (strict, group) = configured.strict_and_group(peer.address());
        Self {
            address: peer.address().to_string(),
            peer: peer.clone(),
            live: peer.live(),
            info: peer.identity(),
            status: peer.status(),
            strict,
            group,
            extra_matchers: Vec::new(),
        }
    }

    /// Returns the time range of its announced data. All times if it has not announced any.
    pub(crate) fn announced_range(&self) -> TimeRange {
        self.info.as_ref().map_or(TimeRange::ALL, |info| info.range())
    }

    /// Returns its address and announcement if it is available.
    pub(crate) fn announcement(&self) -> Option<(String, Arc<EndpointInfo>)> {
        Some((self.address.clone(), Arc::clone(&self.live.as_ref()?.identity)))
    }

    /// Reports whether it is an available store that divides the blocks with others.
    pub(crate) fn divides_blocks(&self) -> bool {
        self.live.as_ref().is_some_and(|live| live.identity.role() == Role::Store && live.identity.shards.is_some())
    }

    /// Identifies the server, which may answer under several names and at an IPv4 and an IPv6 address. `None` for an endpoint with replicas,
    /// because only one of those is queried anyway.
    fn server(&self) -> Option<Server> {
        let info = &self.live.as_ref()?.identity;
        if info.shards.is_some() || !data_identity(info).is_empty() {
            return None;
        }
        if !info.instance_id.is_empty() {
            return Some(Server::Process(info.instance_id.clone(), info.label_sets.clone()));
        }
        let range = info.range();
        Some(Server::Socket(
            self.peer.address().socket()?,
            info.component.clone(),
            info.label_sets.clone(),
            [range.mint, range.maxt],
        ))
    }

    /// Returns its last error, or its state if there was none.
    pub(crate) fn problem(&self) -> String {
        let error = self.status.last_error.as_ref().map(|(_, text)| text.clone());
        error.unwrap_or_else(|| format!("it is {}", self.status.state.name()))
    }
}

/// The identity of a server, with its label sets.
#[derive(PartialEq, Eq, Hash)]
enum Server {
    /// By its instance ID.
    Process(String, Vec<Labels>),
    /// A server of Thanos has no ID. Behind a gateway, only its component and its times distinguish it from others at the same socket address.
    Socket(SocketAddr, String, Vec<Labels>, [i64; 2]),
}

/// All endpoints. Their addresses are followed in DNS, and each one is probed.
pub(crate) struct Endpoints {
    configured: Arc<ConfiguredEndpoints>,
    peers: PeerSet<EndpointInfo>,
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) lookup: Arc<HickoryLookup>,
    /// The limits that requests have reached, here and in endpoints.
    pub(crate) limits: Limits,
    selector: Selector,
    ledger: Arc<RwLock<Ledger>>,
    /// Series that only one of several replicas has.
    unique_series: Arc<UniqueSeries>,
}

impl Endpoints {
    /// Starts to follow the configured endpoints and the services in the same process. `calls` has the metrics of the
    /// calls to them. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// If a flag or a file is invalid.
    pub(crate) fn start(config: &Config, process: &Process, calls: GrpcMetrics) -> anyhow::Result<Self> {
        let flags = &config.endpoint;
        let replica_labels = &config.query.replica_labels;
        let hickory = HickoryConfig { name_servers: flags.dns_servers.clone(), ..HickoryConfig::default() };
        let resolver = Arc::new(HickoryLookup::new(hickory).context("DNS")?);
        let lookup: Arc<dyn Lookup> = resolver.clone();
        let prefixes = ["thanos_query_endpoints", "thanos_query_store_apis"];
        let metrics = process.registry.register(|registry| DnsMetrics::register(registry, &prefixes));
        let max_message_bytes = config.limits.max_message_bytes.as_usize();
        let snappy = config.client.compression == Compression::Snappy;
        let silence_timeout = flags.silence_timeout.into();
        let channel =
            ChannelConfig { max_message: max_message_bytes, snappy, silence_timeout, ..ChannelConfig::default() };
        let vitals = Vitals::default();
        let interval = Duration::from(flags.dns_interval);
        let discovery = DiscoveryConfig { separates_names: true, ..DiscoveryConfig::every(interval) };
        let discovery = Discovery::new(lookup, discovery, vitals.clone(), metrics);
        let hosts = Hosts::like(&discovery);
        let addresses = discovery.addresses();
        let tls = FlagTls::new(&config.client.beside(&config.service.grpc))?;
        tls.default.iter().for_each(|client| process.tls_metrics.add("grpc-client", client.state()));
        let configured = ConfiguredEndpoints::start(flags, &process.neighbours, discovery, tls)?;
        let clients = Arc::clone(&configured);
        let dialer = Arc::new(Dialer::by_address(channel, Box::new(move |address| clients.client(address)), hosts));
        let probe_interval = flags.probe_interval.into();
        let identity_timeout = flags.info_timeout.into();
        let peer_config = PeerConfig { probe_interval, identity_timeout, ..PeerConfig::default() };
        let comparing = calls.clone();
        let list_after = Arc::new(AtomicI64::new(0));
        // Names that the ledger sees later than this count as just added, and are not reported before their first answer.
        let started = farview_host::now();
        let mut ledger = Ledger::new(flags.expect_for.into(), replica_labels.clone(), started);
        ledger.tenant_label = config.web.enforce_tenancy.then(|| config.web.tenant_label.clone());
        ledger.out_of_order_window = flags.out_of_order_window.as_millis();
        let ledger = Arc::new(RwLock::new(ledger));
        let probe = InfoProbe {
            calls,
            configured: Arc::clone(&configured),
            max_message_bytes,
            list_after: Arc::clone(&list_after),
            ledger: Arc::clone(&ledger),
        };
        let peers = PeerSet::follow(addresses, Arc::clone(&dialer), probe, peer_config, vitals);
        ledger.write().observe(&names(&configured, &peers.peers()), started);
        let selector = Selector::new(flags.selector.parse()?.unwrap_or_default())?;
        let unique_series = Arc::new(UniqueSeries::default());
        let limits = process.facts.limits.clone();
        let this = Self {
            configured,
            peers,
            dialer,
            lookup: resolver,
            limits,
            selector,
            ledger,
            unique_series: Arc::clone(&unique_series),
        };
        this.keep_ledger(list_after);
        if !replica_labels.is_empty() && !Duration::from(flags.expect_for).is_zero() {
            let set = this.peers.watch();
            let changes = this.changes();
            tokio::spawn(unique_series.follow(set, changes, replica_labels.to_vec(), comparing));
        }
        Ok(this)
    }

    /// Updates the ledger whenever an endpoint changes.
    fn keep_ledger(&self, list_after: Arc<AtomicI64>) {
        let mut changes = self.changes();
        let set = self.peers.watch();
        let ledger = Arc::clone(&self.ledger);
        let configured = Arc::clone(&self.configured);
        let unique_series = Arc::clone(&self.unique_series);
        tokio::spawn(async move {
            loop {
                {
                    let mut ledger = ledger.write();
                    ledger.observe(&names(&configured, &set.borrow().clone()), farview_host::now());
                    unique_series.retain(&ledger.addresses().collect());
                    list_after.store(ledger.awaited_listing(), Ordering::Relaxed);
                }
                if let Ok(Err(_)) = tokio::time::timeout(LEDGER_INTERVAL, changes.changed()).await {
                    return;
                }
            }
        });
    }

    /// Returns the ledger after an update with the current state of all endpoints.
    pub(crate) fn current_ledger(&self) -> RwLockWriteGuard<'_, Ledger> {
        let mut ledger = self.ledger.write();
        ledger.observe(&names(&self.configured, &self.peers.peers()), farview_host::now());
        ledger
    }

    /// Returns the ledger.
    pub(crate) fn ledger(&self) -> RwLockReadGuard<'_, Ledger> {
        self.ledger.read()
    }

    /// Adopts the expectations of another query service.
    pub(crate) fn learn(&self, sibling: &Expectations) {
        let mut ledger = if sibling.has_records() { self.current_ledger() } else { self.ledger.write() };
        ledger.learn(sibling, farview_host::now());
    }

    /// Returns all endpoints.
    pub(crate) fn all(&self) -> Vec<Endpoint> {
        self.peers.peers().peers().iter().map(|peer| Endpoint::new(peer, &self.configured)).collect()
    }

    /// Returns the last announcement of each endpoint, even if it is unavailable.
    pub(crate) fn announcements(&self) -> Vec<Arc<EndpointInfo>> {
        self.peers.peers().peers().iter().filter_map(Peer::identity).collect()
    }

    /// Returns the range from the first to the last time with roll-ups.
    pub(crate) fn rollups(&self) -> Option<TimeRange> {
        self.announcements().iter().filter_map(|info| info.rollups).reduce(TimeRange::union)
    }

    /// Returns the streams of each bucket, also of those behind other query services.
    pub(crate) fn buckets(&self) -> Vec<EndpointInfo> {
        let known = self.announcements();
        let stores = known.iter().filter(|info| info.role() == Role::Store && info.bucket_id != 0).map(Arc::as_ref);
        let mut all: BTreeMap<u64, BTreeMap<Labels, TimeRange>> = BTreeMap::new();
        for info in stores.chain(known.iter().flat_map(|info| &info.buckets)) {
            for tsdb in info.store.iter().flat_map(|store| &store.tsdbs).filter(|tsdb| self.keeps(&tsdb.labels)) {
                let range = all.entry(info.bucket_id).or_default().entry(tsdb.labels.clone()).or_insert(tsdb.range);
                *range = range.union(tsdb.range);
            }
        }
        let describe = |(bucket_id, streams): (u64, BTreeMap<_, _>)| {
            let tsdbs = streams.into_iter().map(|(labels, range)| TsdbInfo { labels, range }).collect();
            let store = StoreInfo {
                range: TimeRange::ALL,
                supports_sharding: true,
                supports_without_replica_labels: true,
                tsdbs,
            };
            EndpointInfo {
                bucket_id,
                store: Some(store),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                ..EndpointInfo::default()
            }
        };
        all.into_iter().map(describe).collect()
    }

    /// Reports whether two buckets have matching data for the same times, with external labels that differ at most in replica labels.
    pub(crate) fn is_in_several_buckets(&self, criteria: &EndpointCriteria<'_>) -> bool {
        let mut streams: HashMap<Labels, Vec<(u64, TimeRange)>> = HashMap::new();
        for info in self.buckets() {
            for tsdb in info.store.iter().flat_map(|store| &store.tsdbs).filter(|tsdb| criteria.may_match(&tsdb.labels))
            {
                let range = tsdb.range.intersect(criteria.range);
                let labels = tsdb.labels.without(|name| criteria.replica_labels.iter().any(|label| label == name));
                let known = streams.entry(labels).or_default();
                if known.iter().any(|(bucket, other)| *bucket != info.bucket_id && !other.intersect(range).is_empty()) {
                    return true;
                }
                known.push((info.bucket_id, range));
            }
        }
        false
    }

    /// Reports whether every DNS name has been resolved and every address has been contacted.
    pub(crate) fn is_tried(&self) -> bool {
        self.peers.peers().is_tried()
    }

    /// Returns the number of configured addresses and DNS names.
    pub(crate) fn configured(&self) -> usize {
        self.configured.count()
    }

    /// Returns the status of the files with endpoints, by their flags.
    pub(crate) fn files(&self) -> Vec<(&'static str, FileStatus)> {
        self.configured.files()
    }

    /// Returns the addresses that were added and removed, oldest first.
    pub(crate) fn history(&self) -> Vec<Change> {
        self.configured.discovery().history()
    }

    /// Returns the DNS status of each name.
    pub(crate) fn targets(&self) -> Vec<TargetStatus> {
        self.configured.discovery().targets()
    }

    /// Returns the expected label sets and their time ranges, including those that are missing.
    pub(crate) fn expected(&self) -> Vec<(Labels, TimeRange)> {
        let mut expected = self.ledger.read().expected(farview_host::now());
        expected.retain(|(labels, _)| self.selector.keeps(labels));
        expected
    }

    /// Reports whether this service queries series with these external labels.
    pub(crate) fn keeps(&self, labels: &Labels) -> bool {
        self.selector.keeps(labels)
    }

    /// Returns notifications about added, removed and changed endpoints.
    pub(crate) fn changes(&self) -> Changes {
        Changes::new(self.peers.changes())
    }

    /// Returns the addresses of the endpoints for whose matching data replicas are among `queried`.
    pub(crate) fn replaceable(
        &self,
        queried: &[(String, Arc<EndpointInfo>)],
        criteria: &EndpointCriteria<'_>,
    ) -> HashSet<String> {
        // If another endpoint announces the same labels, the ledger reports nothing as missing. That is no proof: it
        // may be a store with other blocks.
        let missing = self.ledger.read().missing(queried, criteria, farview_host::now());
        let mut replaceable = HashSet::new();
        let mut others = HashSet::new();
        for missing in missing.into_iter().filter(|missing| !missing.unknown && self.selector.keeps(&missing.labels)) {
            let is_unique = || self.unique_series.may_match(&missing.address, criteria.matchers);
            let addresses = if missing.replica_answers && !is_unique() { &mut replaceable } else { &mut others };
            addresses.insert(missing.address);
        }
        &replaceable - &others
    }

    /// Returns whether connections to an address use TLS.
    pub(crate) fn uses_tls(&self, address: &Address) -> bool {
        self.configured.client(address).tls.is_some()
    }

    /// Returns all data that are missing in this service. Sends no requests.
    pub(crate) fn own_missing(&self, replica_labels: &[String]) -> Vec<Missing> {
        // A replica that is down makes no data missing, except for the series that only it has, such as those about
        // itself. No series matches an empty metric name, so that those are ignored.
        let matchers = [Matcher::equal(METRIC_NAME, "")];
        let criteria = EndpointCriteria { matchers: &matchers, replica_labels, ..EndpointCriteria::ALL };
        self.matching(&criteria).missing
    }

    /// Returns all labels that [`unserved::lost_label`] finds.
    pub(crate) fn lost_labels(&self) -> Vec<String> {
        let all = self.all();
        let mut found = Vec::new();
        while let Some(label) =
            unserved::lost_label(&all, &EndpointCriteria { replica_labels: &found, ..EndpointCriteria::ALL })
        {
            found.push(label);
        }
        found
    }

    /// Returns all data that are missing in this service and in the query services below it. Sends no requests.
    pub(crate) fn missing_data(&self, replica_labels: &[String]) -> Vec<MissingData> {
        let mut all: Vec<MissingData> = self.own_missing(replica_labels).iter().map(MissingData::from).collect();
        let key = |missing: &MissingData| (missing.endpoint.clone(), missing.labels.clone());
        let mut known: HashSet<(String, Labels)> = all.iter().map(key).collect();
        for live in self.all().into_iter().filter_map(|endpoint| endpoint.live) {
            let missing = live.identity.missing.iter().filter(|missing| self.keeps(&missing.labels));
            all.extend(missing.filter(|missing| known.insert(key(missing))).cloned());
        }
        all
    }

    /// Returns the endpoints, and a ledger that has seen the same stores and the same announcements of receivers. A store can tell of missing
    /// data, and a receiver announces its late senders together with its slots.
    fn ledger_and_endpoints(&self) -> (RwLockReadGuard<'_, Ledger>, Vec<Endpoint>) {
        // The endpoints are read under the lock. Otherwise, the ledger could expect one that is newer than the list.
        let ledger = self.ledger.read();
        let all = self.all();
        let is_known = |one: &Endpoint| match one.live.as_ref().map(|live| &live.identity) {
            Some(info) if info.role() == Role::Store => ledger.announcement(&one.address).is_some(),
            Some(info) if info.role() == Role::Receive && !info.has_handed_over() => {
                ledger.announcement(&one.address).is_some_and(|known| Arc::ptr_eq(known, info))
            }
            _ => true,
        };
        if all.iter().all(is_known) {
            return (ledger, all);
        }
        drop(ledger);
        (RwLockWriteGuard::downgrade(self.current_ledger()), self.all())
    }

    /// Selects the endpoints for a query, and finds missing data.
    pub(crate) fn matching(&self, criteria: &EndpointCriteria<'_>) -> Matching {
        let (ledger, mut all) = self.ledger_and_endpoints();
        ignore_failed_probes(&mut all);
        let live: Vec<(String, Arc<EndpointInfo>)> = all.iter().filter_map(Endpoint::announcement).collect();
        let mut missing = ledger.missing(&live, criteria, farview_host::now());
        let unseen = ledger.unseen_hint(criteria, farview_host::now());
        let mut hints = Vec::from_iter(unseen.or_else(|| ledger.volumes_hint(criteria, farview_host::now())));
        hints.extend(ledger.shards_hint(criteria, farview_host::now()));
        hints.extend(ledger.second_addresses(criteria).iter().map(|address| notice::second_address(address)));
        hints.extend(ledger.senders_hint(criteria));
        hints.extend(ledger.results_hint(criteria));
        let unserved_times = ledger.unserved_times(criteria, |labels| self.keeps(labels), farview_host::now());
        // While a receiver is away, it is unknown how far the senders have got.
        let has_receivers = missing.iter().all(|one| one.replica_answers || Role::of(&one.component) != Role::Receive);
        let asks_receivers = criteria.api == Api::Store && criteria.store_matchers.is_empty();
        let mut delayed = Vec::new();
        let late_backlogs = if asks_receivers { ledger.late_backlogs(criteria) } else { Vec::new() };
        if has_receivers && asks_receivers {
            delayed = ledger.delayed_senders(criteria, farview_host::now());
            delayed.retain(|sender| self.selector.keeps(&sender.labels));
            missing.extend(ledger.late_senders(criteria, farview_host::now()));
        }
        missing.retain(|missing| missing.unknown || self.selector.keeps(&missing.labels));
        for missing in &mut missing {
            missing.replica_answers &= !self.unique_series.may_match(&missing.address, criteria.matchers);
        }
        // A later ledger could know of blocks that the stores in `all` have not announced.
        let unserved = unserved::until(&all, &ledger, &missing, &self.selector, criteria);
        drop(ledger);
        if !missing.is_empty() {
            self.explain(&mut missing, &all);
        }
        missing.extend(unserved::unselected(&all, &self.selector, criteria));
        let known = all.len();
        let lost_label = unserved::lost_label(&all, criteria);
        let mut skipped = Vec::new();
        let mut servers = HashSet::new();
        let mut chosen = Vec::new();
        let mut spares = Vec::new();
        for mut endpoint in all {
            let Some(live) = &endpoint.live else { continue };
            if live.identity.has_handed_over() {
                skipped.push((endpoint.address, "it has stepped aside"));
                continue;
            }
            let reason = criteria.skip_reason(&endpoint.address, &live.identity);
            if reason.is_none() && endpoint.server().is_some_and(|server| !servers.insert(server)) {
                skipped.push((endpoint.address, "the same server is queried at another address"));
                continue;
            }
            if let Some(reason) = reason {
                skipped.push((endpoint.address.clone(), reason));
                if !endpoint.divides_blocks() || Some(reason) != criteria.lacks_data(&live.identity) {
                    continue;
                }
            }
            match (self.selector.narrow(&live.identity.label_sets), reason) {
                (None, None) => skipped.push((endpoint.address, "excluded by --selector.relabel-config")),
                (None, Some(_)) => {}
                (Some(extra_matchers), _) => {
                    endpoint.extra_matchers = extra_matchers;
                    if reason.is_none() { &mut chosen } else { &mut spares }.push(endpoint);
                }
            }
        }
        let stale =
            self.targets().into_iter().filter(|target| target.stale).map(|target| target.target.to_string()).collect();
        Matching {
            chosen,
            spares,
            missing,
            delayed,
            skipped,
            known,
            stale,
            unserved,
            unserved_times,
            lost_label,
            hints,
            late_backlogs,
        }
    }

    /// Fills in the reason why each source is missing: its last error, or the addresses that its DNS name has now.
    fn explain(&self, missing: &mut [Missing], all: &[Endpoint]) {
        let by_address: HashMap<&str, &Endpoint> =
            all.iter().map(|endpoint| (endpoint.address.as_str(), endpoint)).collect();
        let last_changes: HashMap<String, Change> =
            self.history().into_iter().map(|change| (change.address.to_string(), change)).collect();
        let targets: HashMap<String, TargetStatus> =
            self.targets().into_iter().map(|target| (target.target.to_string(), target)).collect();
        for missing in missing.iter_mut().filter(|missing| !missing.unknown) {
            if let Some(endpoint) = by_address.get(missing.address.as_str()) {
                missing.problem = if endpoint.live.is_some() {
                    "it no longer announces these labels".to_owned()
                } else {
                    endpoint.problem()
                };
            } else if let Some(change) = last_changes.get(&missing.address) {
                let target = targets.get(&change.target);
                let now: Vec<String> =
                    target.iter().flat_map(|target| &target.addresses).map(ToString::to_string).collect();
                missing.problem = match now.first() {
                    None => format!("{}: {}", change.target, change.movement),
                    Some(first) => {
                        let more = if now.len() > 1 { format!(" and {} more", now.len() - 1) } else { String::new() };
                        let dead = now.iter().filter_map(|address| by_address.get(address.as_str()));
                        let dead = dead.filter(|endpoint| endpoint.live.is_none()).map(|endpoint| endpoint.problem());
                        let why = dead.take(1).map(|problem| format!(": {problem}")).collect::<String>();
                        format!("{} now resolves to {first}{more}{why}", change.target)
                    }
                };
            }
        }
    }
}

/// Returns the configured names with the state of their members.
fn names(configured: &ConfiguredEndpoints, peers: &FanOut<EndpointInfo>) -> Vec<Name> {
    configured.names(|address| {
        let peer = peers.get(address);
        if let Some(live) = peer.and_then(Peer::live) {
            return Member::up(address.to_string(), live.identity);
        }
        match peer.and_then(|peer| peer.status().last_error) {
            Some((_, error)) => Member::down(address.to_string(), error).after(peer.and_then(Peer::identity)),
            None => Member::down(address.to_string(), ""),
        }
    })
}

/// The endpoints for a query.
pub(crate) struct Matching {
    /// Endpoints to query.
    pub(crate) chosen: Vec<Endpoint>,
    /// Stores without matching data that share slots with others. If a chosen store fails, they show that these slots had nothing.
    pub(crate) spares: Vec<Endpoint>,
    /// Data that are expected and unavailable.
    pub(crate) missing: Vec<Missing>,
    /// Senders whose delay is unusual, but too short for a warning.
    pub(crate) delayed: Vec<Missing>,
    /// Endpoints that are not queried, with the reasons.
    pub(crate) skipped: Vec<(String, &'static str)>,
    /// Total number of endpoints.
    pub(crate) known: usize,
    /// DNS names whose addresses have not been confirmed for a long time.
    pub(crate) stale: Vec<String>,
    /// The time until which matching samples of receivers are only in blocks that no endpoint serves. In ms.
    pub(crate) unserved: Option<i64>,
    /// See [`Ledger::unserved_times`].
    pub(crate) unserved_times: Option<Notice>,
    /// See [`unserved::lost_label`].
    pub(crate) lost_label: Option<String>,
    /// Infos about servers of which DNS does not tell whether they exist.
    pub(crate) hints: Vec<Notice>,
    /// Infos about samples that the results of rules may lack.
    pub(crate) late_backlogs: Vec<Notice>,
}

impl Matching {
    /// Returns the selected endpoints that have data without external labels. Such data cannot be distinguished from
    /// those of other endpoints. Rulers have series of their own, and stores have copies.
    pub(crate) fn without_labels(&self) -> Vec<&str> {
        let is_bare = |info: &EndpointInfo| {
            !matches!(info.role(), Role::Rule | Role::Store)
                && info.store.as_ref().is_some_and(|store| store.tsdbs.iter().any(|tsdb| tsdb.labels.is_empty()))
        };
        let bare =
            self.chosen.iter().filter(|endpoint| endpoint.live.as_ref().is_some_and(|live| is_bare(&live.identity)));
        bare.map(|endpoint| endpoint.address.as_str()).collect()
    }
}

/// Uses endpoints with failed probes again if more than half of the endpoints with the same data have failed. In that
/// case, the probes are probably wrong, or all endpoints are too busy to answer them and the remaining ones would soon
/// be overloaded.
fn ignore_failed_probes(endpoints: &mut [Endpoint]) {
    let mut known: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    for endpoint in endpoints.iter() {
        if let Some(data) = endpoint.info.as_deref().map(data_identity).filter(|data| !data.is_empty()) {
            let (all, in_use) = known.entry(data.to_owned()).or_default();
            *all += 1;
            *in_use += usize::from(endpoint.live.is_some());
        }
    }
    known.retain(|_, (all, in_use)| *all > 1 && *in_use * 2 < *all);
    if known.is_empty() {
        return;
    }
    for endpoint in endpoints.iter_mut().filter(|endpoint| endpoint.live.is_none()) {
        if endpoint.info.as_deref().is_some_and(|info| known.contains_key(data_identity(info))) {
            endpoint.live = endpoint.peer.doubtful();
        }
    }
}

/// Returns the data identity of an endpoint, or an empty string if it has no replicas.
pub(crate) fn data_identity(info: &EndpointInfo) -> &str {
    // An endpoint that cannot remove replica labels sends its series in a different order.
    let fit = info.store.as_ref().is_some_and(|store| store.supports_without_replica_labels);
    if fit { &info.data_identity } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_store_at_an_address_is_the_same_endpoint_only_if_it_has_all_times() {
        let store = |instance: &str, maxt| EndpointInfo {
            component: "store".to_owned(),
            instance_id: instance.to_owned(),
            store: Some(farview_storeapi::StoreInfo {
                range: TimeRange::new(0, maxt),
                supports_sharding: true,
                supports_without_replica_labels: true,
                tsdbs: vec![TsdbInfo {
                    labels: Labels::from_pairs([("cluster", "a")]),
                    range: TimeRange::new(0, maxt),
                }],
            }),
            ..EndpointInfo::default()
        };
        let others = [store("b", 99), store("b", 100), store("b", 101), store("a", 99)];
        assert_eq!(others.map(|other| is_same_endpoint(&store("a", 100), &other)), [false, true, true, true]);
    }
}
