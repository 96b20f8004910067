//! The answers of endpoints about the times at which they have samples for some selectors. Each time is final with a fingerprint, or open.

use super::Endpoint;
use crate::ledger::hidden_times;
use farview_model::{Labels, Matcher, Resolution, TimeRange};
use farview_storeapi::fingerprints::{Fingerprint, Fingerprints, FingerprintsRequest, UNSETTLED, hash};
use farview_storeapi::{EndpointInfo, Role};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use xxhash_rust::xxh3::xxh3_128;

/// The state of the data that a request may read.
#[derive(Debug)]
pub(crate) struct Timeline {
    request: FingerprintsRequest,
    /// The answers by address. `None` for an endpoint that has not given one.
    answers: BTreeMap<String, Option<Fingerprints>>,
    /// Whether the endpoints are chosen by announcements that describe these data. If not, an evaluation may overlook some.
    pub(crate) is_current: bool,
    /// Without the copies of equal endpoints.
    pub(crate) sets: BTreeMap<Labels, HashSet<Fingerprint>>,
    /// For each set, the fingerprints with one for each sidecar, whose own fingerprints overlap.
    sources: BTreeMap<Labels, HashSet<Fingerprint>>,
    /// The times of endpoints whose series may have replica labels that are not external labels.
    pushed: TimeRange,
}

/// Returns the version of the announcement of a query service with these endpoints.
pub(crate) fn version(endpoints: &[Endpoint]) -> u64 {
    let live = endpoints.iter().filter_map(|endpoint| Some((&endpoint.address, &endpoint.live.as_ref()?.identity)));
    hash(live.map(|(address, info)| hash((address, info.data_version, &info.label_sets))).collect::<BTreeSet<_>>())
}

/// Returns the fingerprints of an endpoint that has given none: all times that it has announced are open.
pub(crate) fn open(info: &EndpointInfo, request: &FingerprintsRequest) -> Fingerprints {
    let mut all = Fingerprints { data_version: info.data_version, ..Fingerprints::default() };
    let resolution = if info.role().has_own_data() { 0 } else { Resolution::FiveMinutes.millis() };
    let fingerprint = Fingerprint { range: announced_times(info), resolution, hash: UNSETTLED };
    let empty = info.label_sets.is_empty().then(Labels::empty);
    info.label_sets.iter().chain(&empty).for_each(|labels| all.add(request, labels, fingerprint));
    all
}

/// Adds the announced times to the answer of a member that may have handed over slots. The answer describes the slots that it has, but
/// the query asks it for those that it has announced.
fn with_former_slots(mut answer: Fingerprints, info: &EndpointInfo, request: &FingerprintsRequest) -> Fingerprints {
    if info.shards.is_some() && answer.data_version != info.data_version {
        for (labels, times) in open(info, request).sets {
            answer.sets.entry(labels).or_default().extend(times);
        }
    }
    answer
}

/// Returns the times at which an endpoint may have samples, including late ones that it would accept.
pub(crate) fn announced_times(info: &EndpointInfo) -> TimeRange {
    let extents = info.leaf.iter().flatten().flat_map(|holding| &holding.extents);
    let open = extents.map(|extent| extent.range).filter(|range| range.maxt == i64::MAX);
    open.fold(info.range().union(hidden_times(info)), TimeRange::union)
}

impl Timeline {
    /// Combines the answers of endpoints. `groups` have the addresses of those among them of which an evaluation reads any one.
    pub(crate) fn new<'a>(
        request: FingerprintsRequest,
        answers: impl Iterator<Item = (&'a Endpoint, Option<Fingerprints>)>,
        groups: &[Vec<String>],
    ) -> Self {
        let sets = BTreeMap::new();
        let sources = BTreeMap::new();
        let pushed = TimeRange::EMPTY;
        let mut this = Self { request, answers: BTreeMap::new(), is_current: true, sets, sources, pushed };
        let mut all = BTreeMap::new();
        for (endpoint, answer) in answers {
            let Some(info) = endpoint.live.as_ref().map(|live| &live.identity) else { continue };
            let answer = answer.map(|answer| with_former_slots(answer, info, &this.request));
            let known = answer.clone().unwrap_or_else(|| open(info, &this.request));
            this.add(endpoint, info, &known);
            this.answers.insert(endpoint.address.clone(), answer);
            all.insert(&endpoint.address, known.sets);
        }
        // In a configured group, the data may differ.
        for group in groups {
            let mut members = group.iter().filter_map(|address| all.get(address));
            let Some(first) = members.next() else { continue };
            for other in members {
                this.unsettle_differences(first, other);
                this.unsettle_differences(other, first);
            }
        }
        this
    }

    /// Returns the addresses of the endpoints that have answered.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.answers.iter().filter(|(_, answer)| answer.is_some()).map(|(address, _)| address.as_str())
    }

    fn add(&mut self, endpoint: &Endpoint, info: &EndpointInfo, answer: &Fingerprints) {
        self.is_current &= answer.data_version == info.data_version;
        for (labels, all) in &answer.sets {
            let salt = hash((labels, &endpoint.extra_matchers));
            let salted = all.iter().map(|one| match one.hash {
                UNSETTLED => *one,
                own => Fingerprint { hash: hash((own, salt)), ..*one },
            });
            self.sets.entry(labels.clone()).or_default().extend(salted.clone());
            let range = all.iter().fold(TimeRange::EMPTY, |range, one| range.union(one.range));
            let sources = self.sources.entry(labels.clone()).or_default();
            if info.role() == Role::Sidecar || info.is_journal_member() {
                sources.insert(Fingerprint::raw(range, hash(&endpoint.address)));
            } else {
                sources.extend(salted);
            }
            if matches!(info.role(), Role::Receive | Role::Query) {
                self.pushed = self.pushed.union(range);
            }
        }
    }

    /// Reports whether it describes these selectors within a time range.
    pub(crate) fn describes(&self, matchers: &[Matcher], range: TimeRange) -> bool {
        let own = &self.request;
        own.range.union(range) == own.range && own.selectors.iter().any(|selector| selector == matchers)
    }

    /// Reports whether an endpoint was considered.
    pub(crate) fn has(&self, address: &str) -> bool {
        self.answers.contains_key(address)
    }

    /// Returns the answer of an endpoint.
    pub(crate) fn answer(&self, address: &str) -> Option<&Fingerprints> {
        self.answers.get(address)?.as_ref()
    }

    /// Marks the times of the fingerprints that only `one` has as unsettled.
    fn unsettle_differences(
        &mut self,
        one: &BTreeMap<Labels, Vec<Fingerprint>>,
        other: &BTreeMap<Labels, Vec<Fingerprint>>,
    ) {
        for (labels, all) in one.iter().filter(|(labels, all)| other.get(labels) != Some(all)) {
            let others: HashSet<&Fingerprint> = other.get(labels).into_iter().flatten().collect();
            let own = all.iter().filter(|one| !others.contains(one)).map(|one| Fingerprint { hash: UNSETTLED, ..*one });
            self.sets.entry(labels.clone()).or_default().extend(own);
        }
    }

    fn within(&self, range: TimeRange) -> impl Iterator<Item = &Fingerprint> {
        self.sets.values().flatten().filter(move |one| one.range.overlaps(range))
    }

    /// Returns a value that is equal only if the samples within a time range are. `None` if they may change without notice.
    pub(crate) fn digest(&self, range: TimeRange) -> Option<u128> {
        let add = |sum: u128, one: &Fingerprint| {
            let TimeRange { mint, maxt } = one.range.intersect(range);
            let fields = [mint, maxt, one.resolution, one.hash as i64].map(i64::to_be_bytes);
            (one.hash != UNSETTLED).then(|| sum.wrapping_add(xxh3_128(fields.as_flattened())))
        };
        self.within(range).try_fold(0, add).filter(|_| self.request.range.union(range) == self.request.range)
    }

    /// Returns the times that have no [`digest`](Self::digest), as far as they overlap `range`.
    pub(crate) fn unsettled(&self, range: TimeRange) -> Vec<TimeRange> {
        self.within(range).filter(|one| one.hash == UNSETTLED).map(|one| one.range).collect()
    }

    /// Reports whether a query with this maximum resolution may read downsampled data within a time range.
    pub(crate) fn has_downsampled(&self, range: TimeRange, max_resolution: i64) -> bool {
        self.within(range).any(|one| (1..=max_resolution).contains(&one.resolution))
    }

    /// Reports whether a series may have several sources of raw samples within a time range: replicas, or copies that may differ.
    pub(crate) fn has_several_sources(&self, range: TimeRange, replica_labels: &[String]) -> bool {
        if !replica_labels.is_empty() && self.pushed.overlaps(range) {
            return true;
        }
        let mut groups = HashSet::new();
        self.sources.iter().any(|(labels, all)| {
            let is_read =
                |one: &&Fingerprint| one.range.overlaps(range) && (one.resolution == 0 || one.hash == UNSETTLED);
            let mut ranges: Vec<TimeRange> = all.iter().filter(is_read).map(|one| one.range).collect();
            ranges.sort_by_key(|range| range.mint);
            let group = || labels.without(|name| replica_labels.iter().any(|replica| replica == name));
            !ranges.is_empty() && (!groups.insert(group()) || ranges.windows(2).any(|pair| pair[0].overlaps(pair[1])))
        })
    }
}
