//! Collects the current fingerprints of the endpoints, for this service and for query services above it.

use super::Kept;
use crate::endpoints::selector::take_matchers;
use crate::endpoints::{Endpoint, EndpointCriteria};
use crate::replicas;
use crate::run::QueryRun;
use farview_model::{ErrorKind, Labels, Matcher, Resolution, TimeRange};
use farview_storeapi::fingerprints::{
    Fingerprint, FingerprintSource, Fingerprints, FingerprintsRequest, UNSETTLED, hash,
};
use farview_storeapi::{Component, EndpointInfo, StoreError};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The state of the data that a request may read.
#[derive(Debug)]
pub(super) struct Proof {
    /// The times that it describes.
    range: TimeRange,
    /// Whether the endpoints are chosen by announcements that describe these data. If not, an evaluation may overlook some.
    is_current: bool,
    /// Without the copies of equal endpoints.
    sets: BTreeMap<Labels, HashSet<Fingerprint>>,
    /// For each set, the fingerprints with one for each sidecar, whose own fingerprints overlap.
    sources: BTreeMap<Labels, HashSet<Fingerprint>>,
}

/// Returns the version of the announcement of a query service with these endpoints.
pub(crate) fn version(endpoints: &[Endpoint]) -> u64 {
    let live = endpoints.iter().filter_map(|endpoint| Some((&endpoint.address, &endpoint.live.as_ref()?.identity)));
    hash(live.map(|(address, info)| hash((address, info.data_version, &info.label_sets))).collect::<BTreeSet<_>>())
}

/// Returns the fingerprints of an endpoint that has none: all data that it has announced may change.
fn unsettled(info: &EndpointInfo, request: &FingerprintsRequest) -> Fingerprints {
    let mut all = Fingerprints { data_version: info.data_version, ..Fingerprints::default() };
    let may_be_downsampled = [Component::STORE, Component::QUERY].contains(&&*info.component);
    let fingerprint = Fingerprint {
        range: info.store.as_ref().map_or(TimeRange::ALL, |store| store.range),
        resolution: if may_be_downsampled { Resolution::FiveMinutes.millis() } else { 0 },
        hash: UNSETTLED,
    };
    let empty = info.label_sets.is_empty().then(Labels::empty);
    info.label_sets.iter().chain(&empty).for_each(|labels| all.add(request, labels, fingerprint));
    all
}

impl Kept {
    /// Returns the state of the data that selectors of a request may read.
    ///
    /// # Errors
    /// The reason why the state is unknown.
    pub(super) async fn prove(&self, run: &QueryRun, request: &FingerprintsRequest) -> Result<Proof, &'static str> {
        let mut request = request.clone();
        request.selectors.iter_mut().for_each(|matchers| matchers.extend(run.tenant.enforced.clone()));
        let proof = self.collect(request, &run.store_matchers, self.timeout.min(run.remaining() / 4)).await?;
        if proof.is_current { Ok(proof) } else { Err("an endpoint has data that it has not announced yet") }
    }

    async fn collect(
        &self,
        mut request: FingerprintsRequest,
        store_matchers: &[Vec<Matcher>],
        timeout: Duration,
    ) -> Result<Proof, &'static str> {
        request.selectors.retain_mut(|matchers| take_matchers(&self.engine.fanout.selector_labels, matchers));
        let endpoints = self.endpoints(&request, store_matchers)?;
        let answers = join_all(endpoints.values().map(|endpoint| self.ask(endpoint, &request, timeout))).await;
        let answers: BTreeMap<&String, Fingerprints> = endpoints.keys().zip(answers).collect();
        let (sets, sources) = Default::default();
        let mut proof = Proof { range: request.range, is_current: true, sets, sources };
        for (endpoint, answer) in endpoints.values().zip(answers.values()) {
            proof.add(endpoint, answer);
        }
        // An evaluation reads any one endpoint of a group. In a configured group, their data may differ.
        for group in replicas::group(endpoints.values().cloned().collect()) {
            let mut all = group.replicas.iter().map(|endpoint| &answers[&endpoint.address].sets);
            let Some(first) = all.next().filter(|_| group.slots.is_none()) else { continue };
            for other in all {
                proof.unsettle_differences(first, other);
                proof.unsettle_differences(other, first);
            }
        }
        Ok(proof)
    }

    /// Returns the endpoints that an evaluation chooses from.
    fn endpoints(
        &self,
        request: &FingerprintsRequest,
        store_matchers: &[Vec<Matcher>],
    ) -> Result<BTreeMap<String, Endpoint>, &'static str> {
        let mut endpoints = BTreeMap::new();
        for matchers in &request.selectors {
            let criteria = EndpointCriteria { range: request.range, matchers, store_matchers, ..EndpointCriteria::ALL };
            let matching = self.engine.fanout.endpoints.matching(&criteria);
            if !matching.missing.is_empty() || matching.known == 0 {
                return Err("an expected endpoint is missing");
            }
            if !matching.stale.is_empty() || matching.without_labels().len() > 1 {
                return Err("the answer has a warning about the endpoints");
            }
            endpoints.extend(matching.chosen.into_iter().map(|endpoint| (endpoint.address.clone(), endpoint)));
        }
        Ok(endpoints)
    }

    async fn ask(&self, endpoint: &Endpoint, request: &FingerprintsRequest, timeout: Duration) -> Fingerprints {
        let (fanout, Some(live)) = (&self.engine.fanout, &endpoint.live) else { return Fingerprints::default() };
        if live.identity.data_version != 0 {
            let call = Fingerprints::request(fanout.channel(endpoint, live), request, fanout.max_message_bytes);
            let error = match tokio::time::timeout(timeout, call).await {
                Ok(Ok(answer)) => return answer,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no answer within {timeout:?} (--query.fingerprint-timeout)"),
            };
            tracing::debug!(endpoint = endpoint.address, error, "the endpoint has no fingerprints");
        }
        unsettled(&live.identity, request)
    }
}

impl Proof {
    fn add(&mut self, endpoint: &Endpoint, answer: &Fingerprints) {
        let Some(info) = endpoint.live.as_ref().map(|live| &live.identity) else { return };
        self.is_current &= answer.data_version == info.data_version;
        for (labels, all) in &answer.sets {
            let salted = all.iter().map(|one| match one.hash {
                UNSETTLED => *one,
                own => Fingerprint { hash: hash((own, labels, &endpoint.extra_matchers)), ..*one },
            });
            self.sets.entry(labels.clone()).or_default().extend(salted.clone());
            let sources = self.sources.entry(labels.clone()).or_default();
            if info.component == Component::SIDECAR {
                let range = all.iter().fold(TimeRange::EMPTY, |range, one| range.union(one.range));
                sources.insert(Fingerprint::raw(range, hash(&endpoint.address)));
            } else {
                sources.extend(salted);
            }
        }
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
    pub(super) fn digest(&self, range: TimeRange) -> Option<u128> {
        let add = |sum: u128, one: &Fingerprint| {
            let TimeRange { mint, maxt } = one.range.intersect(range);
            let fields = [mint, maxt, one.resolution, one.hash as i64].map(i64::to_be_bytes);
            (one.hash != UNSETTLED).then(|| sum.wrapping_add(xxh3_128(fields.as_flattened())))
        };
        self.within(range).try_fold(0, add).filter(|_| self.range.union(range) == self.range)
    }

    /// Returns the times that have no [`digest`](Self::digest), as far as they overlap `range`.
    pub(super) fn unsettled(&self, range: TimeRange) -> Vec<TimeRange> {
        self.within(range).filter(|one| one.hash == UNSETTLED).map(|one| one.range).collect()
    }

    /// Reports whether a query with this maximum resolution may read downsampled data within a time range.
    pub(super) fn has_downsampled(&self, range: TimeRange, max_resolution: i64) -> bool {
        self.within(range).any(|one| (1..=max_resolution).contains(&one.resolution))
    }

    /// Reports whether a series may have several sources of raw samples within a time range: replicas, or copies that may differ.
    pub(super) fn has_several_sources(&self, range: TimeRange, replica_labels: &[String]) -> bool {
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

/// A query service has the fingerprints of its endpoints.
#[async_trait::async_trait]
impl FingerprintSource for Kept {
    async fn fingerprints(&self, request: FingerprintsRequest) -> Result<Fingerprints, StoreError> {
        let fanout = &self.engine.fanout;
        let before = version(&fanout.endpoints.all());
        // The caller probably has the same timeout, and needs an answer before it ends.
        let proof = self.collect(request, &[], self.timeout / 2).await;
        let proof = proof.map_err(|reason| StoreError::new(ErrorKind::Unavailable, reason))?;
        let is_current = proof.is_current && before == version(&fanout.endpoints.all());
        let mut answer = Fingerprints { data_version: if is_current { before } else { 0 }, ..Fingerprints::default() };
        for (labels, all) in proof.sets {
            let salted = all.into_iter().map(|one| match one.hash {
                UNSETTLED => one,
                own => Fingerprint { hash: hash((own, self.settings)), ..one },
            });
            answer.sets.entry(labels.with(&fanout.selector_labels)).or_default().extend(salted);
        }
        Ok(answer)
    }
}
