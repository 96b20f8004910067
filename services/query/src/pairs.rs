//! Finds sidecars that are replicas of each other. The first one sends its samples. The others list their series, and send samples only
//! where the first one has a gap. `docs/leaves.md` has the rules.
//!
//! `fanout/pair.rs` does this for a selector, and `leaves/pair.rs` for an aggregation that the first replica evaluates.

mod narrow;

use crate::config::Config;
use crate::distribute::contradict;
use crate::endpoints::Endpoint;
use farview_model::{Labels, Matcher, TimeRange};
use farview_storeapi::{Component, EndpointInfo, SelectRequest};
pub(crate) use narrow::narrow;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of pairs of a selector. Each one has its share of [`Pairs::window_bytes`].
const MAX_PAIRS: usize = 64;
/// Upper limit of [`Pairs::window_bytes`].
const MAX_WINDOW_BYTES: u64 = 16 << 20;
/// With fewer series, the additional requests cost more than they save.
const MIN_SERIES: usize = 64;
/// Time for which a selector is read in the ordinary way after an attempt did not pay.
const PAUSE: Duration = Duration::from_secs(300);
/// Maximum number of paused selectors.
const MAX_PAUSED: usize = 100_000;

/// The settings for pairs, and the selectors for which they do not pay.
pub(crate) struct Pairs {
    /// `--query.pairs`
    pub(crate) is_enabled: bool,
    /// Maximum size of the series of a selector that wait for the samples of other replicas.
    pub(crate) window_bytes: u64,
    /// Number of series that were read from only the first replica.
    pub(crate) spared: Counter,
    paused: Mutex<HashMap<Attempt, Instant>>,
}

/// Identifies similar requests to a pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attempt(u64);

impl Attempt {
    /// `first` is the address of the first replica. `at_leaf` tells whether it evaluates an aggregation.
    pub(crate) fn new(first: &str, matchers: &[Matcher], range: TimeRange, at_leaf: bool) -> Self {
        let mut hasher = DefaultHasher::new();
        (first, range.maxt.saturating_sub(range.mint) / 60_000, at_leaf).hash(&mut hasher);
        matchers.iter().for_each(|one| (one.name(), one.op().as_str(), one.value()).hash(&mut hasher));
        Self(hasher.finish())
    }
}

/// Two or more sidecars that have the only samples of a group in the time range of a request.
pub(crate) struct Pair {
    /// The replica that deduplication prefers.
    pub(crate) first: Endpoint,
    /// Its replica labels.
    pub(crate) replica: Labels,
    pub(crate) others: Vec<Endpoint>,
    pub(crate) attempt: Attempt,
}

impl Pairs {
    pub(crate) fn new(config: &Config, spared: Counter) -> Self {
        let share = config.limits.max_query_bytes.as_usize() as u64 / 32;
        let window_bytes = if share == 0 { MAX_WINDOW_BYTES } else { share.min(MAX_WINDOW_BYTES) };
        Self { is_enabled: config.query.pairs, window_bytes, spared, paused: Mutex::default() }
    }

    pub(crate) fn is_paused(&self, attempt: Attempt) -> bool {
        self.paused.lock().get(&attempt).is_some_and(|since| since.elapsed() < PAUSE)
    }

    pub(crate) fn pause(&self, attempt: Attempt) {
        let mut paused = self.paused.lock();
        if paused.len() >= MAX_PAUSED {
            paused.clear();
        }
        paused.insert(attempt, Instant::now());
    }

    /// Records that the other replicas have sent the samples of `read` of `all` series.
    pub(crate) fn record(&self, attempt: Attempt, read: usize, all: usize) {
        self.spared.inc_by(all.saturating_sub(read) as u64);
        if all < MIN_SERIES || is_most(read, all) {
            self.pause(attempt);
        }
    }

    /// Removes the pairs from the endpoints of a request.
    pub(crate) fn take(&self, endpoints: &mut Vec<Endpoint>, request: &SelectRequest) -> Vec<Pair> {
        if !self.is_enabled || request.skip_chunks || request.limit > 0 {
            return Vec::new();
        }
        let is_replica = |name: &str| request.without_replica_labels.iter().any(|label| label == name);
        let mut groups: BTreeMap<Labels, BTreeMap<Labels, &Endpoint>> = BTreeMap::new();
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.extra_matchers.is_empty()) {
            let labels = endpoint.live.as_ref().and_then(|live| sidecar_labels(&live.identity));
            if let Some(labels) = labels.filter(|labels| labels.iter().any(|(name, _)| is_replica(name))) {
                groups.entry(labels.without(is_replica)).or_default().insert(labels.only(is_replica), endpoint);
            }
        }
        groups.retain(|_, replicas| replicas.len() > 1);
        if groups.len() > MAX_PAIRS {
            return Vec::new();
        }
        let pair = |(group, replicas): (Labels, BTreeMap<Labels, &Endpoint>)| {
            let holders = endpoints.iter().filter(|endpoint| may_have(endpoint, &group, request.range));
            let is_alone = holders.count() == replicas.len();
            let mut replicas = replicas.into_iter().map(|(labels, endpoint)| (labels, endpoint.clone()));
            let (replica, first) = replicas.next()?;
            let attempt = Attempt::new(&first.address, &request.matchers, request.range, false);
            let others = replicas.map(|(_, endpoint)| endpoint).collect();
            (is_alone && !self.is_paused(attempt)).then_some(Pair { first, replica, others, attempt })
        };
        let pairs: Vec<Pair> = groups.into_iter().filter_map(pair).collect();
        let members = || pairs.iter().flat_map(|pair| pair.others.iter().chain([&pair.first]));
        endpoints.retain(|endpoint| members().all(|member| member.address != endpoint.address));
        pairs
    }
}

/// Reports whether a part of the series is so large that listing and reading it costs more than reading all.
pub(crate) fn is_most(part: usize, all: usize) -> bool {
    part * 4 > all * 3
}

/// Returns the external labels of a sidecar of Farview that is not in an endpoint group.
pub(crate) fn sidecar_labels(info: &EndpointInfo) -> Option<&Labels> {
    let [labels] = &info.label_sets[..] else { return None };
    let strips = info.store.as_ref().is_some_and(|store| store.supports_without_replica_labels);
    (info.component == Component::SIDECAR && !info.version.is_empty() && info.data_identity.is_empty() && strips)
        .then_some(labels)
}

/// Reports whether a queried endpoint may have samples of a group in `range`.
fn may_have(endpoint: &Endpoint, group: &Labels, range: TimeRange) -> bool {
    let Some(info) = endpoint.live.as_ref().map(|live| &live.identity).or(endpoint.info.as_ref()) else { return true };
    let fits = |labels: &Labels| !contradict(group, labels, |_| true);
    match &info.store {
        Some(store) if info.component == Component::STORE && !store.tsdbs.is_empty() => {
            store.tsdbs.iter().any(|tsdb| tsdb.range.overlaps(range) && fits(&tsdb.labels))
        }
        _ => info.label_sets.is_empty() || info.label_sets.iter().any(fits),
    }
}
