//! The record of one endpoint.

use super::{Api, ROLLOUT, elapsed};
use farview_model::time::{HEAD_SPAN, unix_millis};
use farview_model::{Labels, Slots, TimeRange, TimeSet};
use farview_storeapi::{EndpointInfo, Extent, Role, RuleSet};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, SystemTime};

/// Stores are replicas if they had the same blocks within this time. They do not discover a new block at the same
/// moment.
const REPLICAS_FOR: Duration = Duration::from_secs(15 * 60);
/// Tolerance for the start and end of time ranges that should be equal, ms.
pub(super) const CLOCK_TOLERANCE: i64 = 60_000;

/// Determines for how long the data of a record are expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    /// For as long as its name is configured.
    Expected,
    /// Like `Expected`, but a new replica has taken its place. Only its past samples are expected.
    Ended,
    /// For `--farview.expect-for`: the endpoint or its successor is available, and no longer has these data.
    Withdrawn,
    /// Others have its data. The record explains its address, and that of a successor that has not answered yet.
    Replaced,
    /// An operator has declared it gone for good. The record explains its address while DNS still has it.
    Gone,
}

/// The last announcement of an endpoint.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) address: String,
    /// The configured names that had the address.
    pub(super) names: Vec<String>,
    pub(super) component: String,
    /// Empty for endpoints of Thanos.
    pub(super) instance: String,
    pub(super) apis: Vec<Api>,
    /// The empty label set stands for data with any labels.
    pub(super) data: BTreeMap<Labels, TimeRange>,
    /// The times within `data` for which a store of Thanos has no blocks. They may be those of another shard.
    pub(super) holes: BTreeMap<Labels, TimeSet>,
    /// Whether it announces that it has only some of the blocks of its times.
    pub(super) is_hash_shard: bool,
    /// The names of its metrics. Empty if it may have any.
    pub(super) metric_names: Vec<String>,
    /// The rules of a ruler.
    pub(super) rules: Option<RuleSet>,
    /// The time since which this ruler, or another one with the same rules, is known.
    pub(super) rules_since: SystemTime,
    /// The group and the slots of a store that divides the blocks with others.
    pub(super) shards: Option<(String, Slots)>,
    /// Its recent values of [`EndpointInfo::data_identity`] and [`RuleSet::expressions`], with the times of their last announcements.
    pub(super) identities: BTreeMap<String, SystemTime>,
    /// The earliest time for which its Prometheus accepts samples, in ms, if it accepts late ones. It can then have samples that the bucket
    /// lacks, although the bucket has blocks of their time.
    pub(super) late_from: Option<i64>,
    /// The end of the newest finished block of its Prometheus, ms. It is in the future if the clock of that machine is fast.
    pub(super) blocks_until: Option<i64>,
    /// It is 0 if it is unknown.
    pub(super) bucket_id: u64,
    pub(super) last_seen: SystemTime,
    pub(super) state: State,
}

impl Record {
    pub(super) fn new(address: &str, info: &EndpointInfo, now: SystemTime) -> Self {
        let any = [Labels::empty()];
        let sets = if info.label_sets.is_empty() { &any[..] } else { &info.label_sets };
        let data = ranges(info, sets).into_iter().filter(|(_, range)| !range.is_empty());
        Self {
            address: address.to_owned(),
            names: Vec::new(),
            component: info.component.clone(),
            instance: info.instance_id.clone(),
            apis: Api::ALL.into_iter().filter(|api| api.offered_by(info)).collect(),
            data: data.map(|(labels, range)| (labels.clone(), range)).collect(),
            holes: holes(info),
            is_hash_shard: info.hash_shard.is_some(),
            metric_names: info.metric_names.clone(),
            rules: info.shards.as_ref().and_then(|shards| shards.rules.clone()),
            rules_since: now,
            shards: info.shards.as_ref().map(|shards| (shards.group.clone(), shards.slots)),
            identities: BTreeMap::new(),
            late_from: late_from(info),
            blocks_until: blocks_until(info),
            bucket_id: info.bucket_id,
            last_seen: now,
            state: State::Expected,
        }
    }

    /// Records that the endpoint is available.
    pub(super) fn confirm(&mut self, names: &[String], info: &EndpointInfo, now: SystemTime) {
        names.clone_into(&mut self.names);
        self.last_seen = now;
        self.identities.retain(|_, seen| elapsed(*seen, now) <= REPLICAS_FOR);
        if !info.data_identity.is_empty() {
            self.identities.insert(info.data_identity.clone(), now);
        }
        if let Some(rules) = &self.rules {
            self.identities.insert(format!("rules-{:016x}", rules.expressions), now);
        }
    }

    /// Ends the expectation of its data.
    pub(super) fn close(&mut self, state: State) {
        self.state = state;
        self.data.clear();
    }

    /// Reports whether a new endpoint may take the place of this one.
    pub(super) fn is_vacancy(&self) -> bool {
        matches!(self.state, State::Expected | State::Replaced)
    }

    pub(super) fn role(&self) -> Role {
        Role::of(&self.component)
    }

    pub(super) fn is_store(&self) -> bool {
        self.role() == Role::Store
    }

    /// Reports whether it is an expected store that may have the bucket with this ID.
    pub(super) fn may_serve(&self, bucket_id: u64) -> bool {
        self.is_store() && self.state == State::Expected && [0, bucket_id].contains(&self.bucket_id)
    }

    pub(super) fn is_query(&self) -> bool {
        self.role() == Role::Query
    }

    /// Reports whether both are the same component behind the same name.
    pub(super) fn is_sibling(&self, other: &Self) -> bool {
        self.component == other.component && self.names.iter().any(|name| other.names.contains(name))
    }

    /// Reports whether both had exactly the same data recently.
    pub(super) fn is_twin(&self, other: &Self) -> bool {
        self.identities.keys().any(|identity| other.identities.contains_key(identity))
    }

    /// Reports whether this endpoint may lack blocks of the store `other`, although it announces their labels and times.
    pub(super) fn may_be_other_shard(&self, other: &Self, labels: &Labels, range: TimeRange) -> bool {
        let nothing = TimeSet::default();
        let lacking = self.holes.get(labels).unwrap_or(&nothing).without(other.holes.get(labels).unwrap_or(&nothing));
        // The times of the blocks of a shard are unknown, and some are too short to leave a hole.
        let is_untold = other.is_hash_shard && self.is_store() && self.instance.is_empty();
        other.is_store() && (self.is_hash_shard || is_untold || lacking.overlaps(range))
    }

    /// Reports whether both are stores, and may each have only some blocks of the replicas of these labels.
    pub(super) fn may_divide_replica(&self, other: &Self, labels: &Labels, range: TimeRange) -> bool {
        let is_shard = other.is_hash_shard || other.holes.get(labels).is_some_and(|holes| !holes.is_empty());
        self.is_store() && other.is_store() && (is_shard || self.holes.values().any(|holes| holes.overlaps(range)))
    }

    pub(super) fn shares_labels(&self, other: &Self) -> bool {
        self.data.keys().any(|labels| other.data.contains_key(labels))
    }

    /// Returns the data of an endpoint with a single label set that gets new samples, such as a sidecar.
    pub(super) fn scraped(&self) -> Option<(&Labels, TimeRange)> {
        let (labels, range) = self.data.first_key_value().filter(|_| self.data.len() == 1 && !self.is_query())?;
        (is_open(*range) || self.state == State::Ended).then_some((labels, *range))
    }

    /// Returns the data of the tenants of a receiver. Its shortest label set has only the labels that are common to all tenants.
    pub(super) fn pushed(&self) -> impl Iterator<Item = (&Labels, &TimeRange)> {
        let is_member = self.role() == Role::Receive && self.shards.is_some();
        let common = self.data.keys().map(Labels::len).min().filter(|_| is_member).unwrap_or(usize::MAX);
        self.data.iter().filter(move |(labels, _)| labels.len() > common)
    }

    /// Returns the time since its last announcement, ms.
    pub(super) fn age(&self, now: SystemTime) -> i64 {
        i64::try_from(elapsed(self.last_seen, now).as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the time of its newest sample, as far as it is known, ms.
    pub(super) fn newest(&self) -> i64 {
        let seen = unix_millis(self.last_seen);
        self.blocks_until.filter(|until| *until > seen).map_or(seen, |until| until.saturating_add(HEAD_SPAN))
    }

    /// Returns the data that it would have at `now`: a bucket gets new blocks while its store is unavailable.
    pub(super) fn data_at(&self, now: SystemTime) -> impl Iterator<Item = (&Labels, TimeRange)> {
        let grows = self.state == State::Expected && elapsed(self.last_seen, now) > ROLLOUT;
        let growth = if grows { self.age(now) } else { 0 };
        // Blocks have no samples of the last minutes, so that requests for them do not need the store.
        let latest = unix_millis(now) - ROLLOUT.as_millis() as i64;
        self.data.iter().map(move |(labels, range)| {
            let mint = self.lost_from(labels).unwrap_or(range.mint.min(self.late_from.unwrap_or(i64::MAX)));
            (labels, TimeRange::new(mint, range.maxt.saturating_add(growth).min(latest).max(range.maxt)))
        })
    }
}

fn holes(info: &EndpointInfo) -> BTreeMap<Labels, TimeSet> {
    /// The blocks of Prometheus begin with their first sample. In ms.
    const MAX_DISTANCE: i64 = 10 * 60_000;
    let mut blocks: BTreeMap<&Labels, TimeSet> = BTreeMap::new();
    for tsdb in info
        .store
        .iter()
        .filter(|_| info.role() == Role::Store && info.version.is_empty())
        .flat_map(|store| &store.tsdbs)
    {
        blocks
            .entry(&tsdb.labels)
            .or_default()
            .add(TimeRange::new(tsdb.range.mint, tsdb.range.maxt.saturating_add(MAX_DISTANCE)));
    }
    blocks.into_iter().map(|(labels, times)| (labels.clone(), times.outside(times.hull()))).collect()
}

/// Returns the finished blocks and the head of a sidecar's Prometheus.
fn sidecar_extents(info: &EndpointInfo) -> Option<&[Extent]> {
    Some(&info.leaf.as_ref().filter(|_| info.role() == Role::Sidecar)?.first()?.extents)
}

fn blocks_until(info: &EndpointInfo) -> Option<i64> {
    sidecar_extents(info)?.iter().filter(|extent| !is_open(extent.range)).map(|block| block.range.maxt).max()
}

/// Returns the start of the time for which a sidecar can still get samples, if it is before the end of a finished block or the oldest sample.
fn late_from(info: &EndpointInfo) -> Option<i64> {
    let open = sidecar_extents(info)?.iter().find(|extent| is_open(extent.range))?.range.mint;
    (open < blocks_until(info).unwrap_or(info.store.as_ref()?.range.mint)).then_some(open)
}

/// Reports whether a range has no end, because new samples keep arriving.
pub(super) fn is_open(range: TimeRange) -> bool {
    range.maxt == i64::MAX
}

/// Reports whether an endpoint that is no store only seems to have the start of `needed`, because it announces all times.
pub(super) fn has_unknown_start(held: TimeRange, needed: TimeRange) -> bool {
    held.mint <= 0 && needed.mint > 0
}

/// Returns the time range that an endpoint announces for each of these label sets.
pub(super) fn ranges<'a>(info: &EndpointInfo, sets: &'a [Labels]) -> Vec<(&'a Labels, TimeRange)> {
    let Some(store) = &info.store else { return sets.iter().map(|set| (set, TimeRange::ALL)).collect() };
    let mut of_sets: HashMap<&Labels, TimeRange> = HashMap::with_capacity(store.tsdbs.len());
    for tsdb in &store.tsdbs {
        let range = of_sets.entry(&tsdb.labels).or_insert(tsdb.range);
        *range = range.union(tsdb.range);
    }
    sets.iter().map(|set| (set, of_sets.get(set).copied().unwrap_or(store.range))).collect()
}
