//! Compares the records with the announcements of the available endpoints.
//!
//! Data are not missing if other endpoints announce the same labels for the whole time range of a request. A sidecar
//! therefore does not replace the store that holds its older blocks. A store that identifies its data replaces another
//! one only if both had the same blocks recently: stores may announce the same labels and times for different blocks.
//! Receivers replace a store only for their own labels, and only for the times after the blocks that they have taken over from Thanos.
//! A store does not replace a Prometheus that accepts late samples, because these reach the bucket after the block of their time.
//!
//! A sidecar of Thanos announces all times if it does not know its oldest sample, for example while Prometheus has none. So does a query
//! service above it. Such an endpoint replaces no store, and another endpoint only since its address is known.

use super::record::{CLOCK_TOLERANCE, Record, State, has_unknown_start, ranges};
use super::{Announcement, Api, EndpointCriteria, Ledger, Missing, without};
use farview_model::time::unix_millis;
use farview_model::{Labels, Slots, TimeRange, is_of_receiver};
use farview_storeapi::{EndpointInfo, Role};
use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

/// An endpoint that announces a label set, and its time range for this set.
type Holder<'a> = (&'a Announcement, TimeRange);

/// Indexes of the current announcements. With ten thousand endpoints, a search through all of them for each record would
/// be too slow.
pub(super) struct Announcements<'a> {
    pub(super) all: &'a [Announcement],
    api: Api,
    by_address: HashMap<&'a str, &'a Arc<EndpointInfo>>,
    /// Announced slots, by the group of stores that divide the blocks among each other.
    slots: HashMap<&'a str, Slots>,
}

impl<'a> Announcements<'a> {
    pub(super) fn of(all: &'a [Announcement], api: Api) -> Self {
        let mut slots: HashMap<&str, Slots> = HashMap::new();
        for shards in all.iter().filter_map(|(_, info)| info.shards.as_ref()) {
            let known = slots.entry(&shards.group).or_default();
            *known = known.union(shards.slots);
        }
        Self { all, api, by_address: all.iter().map(|(address, info)| (address.as_str(), info)).collect(), slots }
    }

    pub(super) fn at(&self, address: &str) -> Option<&'a Arc<EndpointInfo>> {
        self.by_address.get(address).copied()
    }

    /// Reports whether the stores of a group announce all of these slots.
    pub(super) fn serves(&self, group: &str, slots: Slots) -> bool {
        self.slots.get(group).is_some_and(|served| served.contains_all(slots))
    }

    /// Returns the endpoints by their label sets without the labels `ignored`.
    fn by_labels(&self, ignored: &[String]) -> HashMap<Labels, Vec<Holder<'a>>> {
        let mut holders: HashMap<Labels, Vec<Holder<'a>>> = HashMap::new();
        let mut inherited_until: HashMap<&str, i64> = HashMap::new();
        for shards in self.all.iter().filter_map(|(_, info)| info.shards.as_ref()) {
            if let Some(inherited) = shards.inherited.as_ref().filter(|inherited| !inherited.times.is_empty()) {
                let until = inherited_until.entry(&shards.group).or_insert(i64::MIN);
                *until = inherited.times.maxt.max(*until);
            }
        }
        for endpoint in self.all.iter().filter(|(_, info)| self.api.offered_by(info)) {
            let info = &endpoint.1;
            let held = match &info.store {
                // Its label sets and its time range include data that it would accept, but does not have.
                Some(store) if is_receiver(&info.component, &info.shards) => {
                    let until = info.shards.as_ref().and_then(|shards| inherited_until.get(shards.group.as_str()));
                    let own = TimeRange::new(until.map_or(i64::MIN, |until| until.saturating_add(1)), i64::MAX);
                    store.tsdbs.iter().map(|tsdb| (&tsdb.labels, tsdb.range.intersect(own))).collect()
                }
                _ => ranges(info, &info.label_sets),
            };
            for (labels, range) in held {
                holders.entry(without(labels, ignored)).or_default().push((endpoint, range));
            }
        }
        holders
    }
}

impl Ledger {
    /// Returns the recorded data that match a request and that no endpoint in `live` announces.
    pub(super) fn uncovered(
        &self,
        live: &Announcements<'_>,
        criteria: &EndpointCriteria<'_>,
        now: SystemTime,
    ) -> Vec<Missing> {
        let holders = LazyCell::new(|| live.by_labels(&[]));
        let replicas = LazyCell::new(|| live.by_labels(criteria.replica_labels));
        let origins = LazyCell::new(|| self.origins(criteria.replica_labels));
        // `live` may be newer than the last observation, or only a part of the available endpoints.
        let changed = self.present.values().filter(|(record, known)| {
            // A process knows which data it has given up.
            let is_same = |info: &EndpointInfo| !info.instance_id.is_empty() && info.instance_id == known.instance_id;
            live.at(&record.address)
                .is_none_or(|info| !Arc::ptr_eq(info, known) && !is_same(info) && info.label_sets != known.label_sets)
        });
        let records = changed.map(|(record, _)| record).chain(&self.absent).filter(|record| {
            self.is_expected(record, now)
                && criteria.matches_address(&record.address)
                && criteria.may_select(&record.metric_names)
        });
        let mut reported: HashMap<(&Labels, &str, bool), usize> = HashMap::new();
        let mut missing: Vec<Missing> = Vec::new();
        for record in records {
            let is_served = record.shards.as_ref().is_some_and(|(group, slots)| live.serves(group, *slots));
            let has_stored = record.apis.contains(&criteria.api) && !is_served;
            if let Some((labels, gap)) = self.unwritten_results(record, live.all, criteria)
                // One warning is enough for the stored and the unwritten results.
                && !(has_stored && record.data.contains_key(&labels))
            {
                missing.push(describe(record, labels, vec![gap]));
            }
            if !has_stored {
                continue;
            }
            for (labels, range) in record.data_at(now) {
                // An endpoint without labels may hold any data. Its next announcement replaces that.
                let is_outdated = labels.is_empty()
                    && live.at(&record.address).is_some()
                    && !is_receiver(&record.component, &record.shards);
                let hidden = self.hidden_times_of(record, labels, range.mint);
                let is_hidden = hidden.contains(criteria.range.maxt);
                if is_outdated || !(is_hidden || range.overlaps(criteria.range)) || !criteria.may_match(labels) {
                    continue;
                }
                let hidden = hidden.intersect(criteria.range);
                // An endpoint that has the start of such a receiver has these samples too.
                let start = EndpointCriteria { range: TimeRange::new(range.mint, range.mint), ..*criteria };
                let criteria = if is_hidden { &start } else { criteria };
                let has_late = |((_, info), _): &&Holder<'_>| record.late_from.is_none() || info.role() != Role::Store;
                let is_foreign = |((_, info), _): &&Holder<'_>| {
                    record.is_foreign_to(info.shards.as_ref().and_then(|shards| shards.rules.as_ref()))
                };
                let own = holders.get(labels).into_iter().flatten().filter(|one| has_late(one) && !is_foreign(one));
                let gaps = self.gaps_of((record, labels, range), own, criteria, now);
                if gaps.is_empty() {
                    continue;
                }
                let gaps = if is_hidden { vec![hidden] } else { gaps };
                let common = without(labels, criteria.replica_labels);
                let is_replica = |((address, info), _): &&Holder<'_>| {
                    may_be_replica(info, record, labels, origins.get(&common).copied())
                        && !self
                            .present
                            .get(address)
                            .is_some_and(|(holder, _)| holder.may_divide_replica(record, labels, range))
                };
                let others = || replicas.get(&common).into_iter().flatten().filter(is_replica);
                let replica_answers = common.len() < labels.len()
                    && others().any(|holder| has_late(&holder))
                    && self.gaps_of((record, labels, range), others(), criteria, now).is_empty();
                // The endpoint that had these labels last stands for all that had them.
                let first = *reported.entry((labels, &record.component, is_hidden)).or_insert(missing.len());
                if let Some(first) = missing.get_mut(first).filter(|_| !labels.is_empty()) {
                    first.replica_answers &= replica_answers;
                    first.gaps.extend(gaps);
                    first.gaps.dedup();
                    continue;
                }
                missing.push(Missing { replica_answers, ..describe(record, labels.clone(), gaps) });
            }
        }
        missing.sort_by(|a, b| a.address.cmp(&b.address));
        missing
    }

    /// Returns the roles of the sidecars, rulers and receivers by their label sets without the labels `ignored`. A receiver takes precedence.
    fn origins(&self, ignored: &[String]) -> HashMap<Labels, Role> {
        let mut origins = HashMap::new();
        for role in [Role::Sidecar, Role::Rule, Role::Receive] {
            let sets = self.records().filter(|record| record.role() == role).flat_map(|record| record.data.keys());
            origins.extend(sets.map(|labels| (without(labels, ignored), role)));
        }
        origins
    }

    /// Reports whether a query service has a sibling among `others`: one behind the same name with all its label sets.
    pub(crate) fn has_sibling(&self, (address, info): &Announcement, others: &[Announcement]) -> bool {
        let Some(own) = self.records().find(|record| record.address == *address) else { return false };
        let mut others = others.iter().filter_map(|(address, _)| self.present.get(address));
        let sets = || info.label_sets.iter().filter(|labels| !labels.is_empty());
        own.is_query()
            && sets().next().is_some()
            && others.any(|(other, _)| other.is_sibling(own) && sets().all(|labels| other.data.contains_key(labels)))
    }

    /// Returns the requested parts of a record's time range that `holders` do not cover.
    fn gaps_of<'a>(
        &self,
        (record, labels, range): (&Record, &Labels, TimeRange),
        holders: impl Iterator<Item = &'a Holder<'a>>,
        criteria: &EndpointCriteria<'_>,
        now: SystemTime,
    ) -> Vec<TimeRange> {
        let needed = range.intersect(criteria.range);
        let mut covered = Vec::new();
        for ((address, info), held) in holders.filter(|(holder, _)| self.may_hold(holder, (record, labels, range))) {
            let is_start_unknown = has_unknown_start(*held, range) && info.role() != Role::Store;
            if is_start_unknown && record.is_store() {
                continue;
            }
            let known_since = self.listed.get(address).map_or(now, |listing| listing.since);
            let held = if is_start_unknown { TimeRange::new(unix_millis(known_since), held.maxt) } else { *held };
            // Retention moves the start of the data. Only the same component shows how far: a sidecar has a shorter
            // retention than a store.
            let expired =
                if info.component == record.component && held.maxt >= range.maxt { record.age(now) } else { 0 };
            let has_start = held.mint <= range.mint.saturating_add(expired).saturating_add(CLOCK_TOLERANCE);
            let held = TimeRange::new(if has_start { i64::MIN } else { held.mint }, held.maxt);
            // The search stops early, so that thousands of endpoints with the same labels do not take quadratic time.
            if criteria.api != Api::Store || held.intersect(needed) == needed {
                return Vec::new();
            }
            covered.push(held);
        }
        gaps(needed, covered)
    }

    /// Reports whether an endpoint with the labels and times of a record has the same data.
    fn may_hold(&self, (address, info): &Announcement, (record, labels, range): (&Record, &Labels, TimeRange)) -> bool {
        let both_divide = record.shards.is_some() && info.shards.is_some();
        // A ruler may have the labels of a Prometheus, or none, but it has only its own results.
        let is_unrelated = info.role() == Role::Rule && !matches!(record.role(), Role::Rule | Role::Store);
        let holder = self.present.get(address).map(|(holder, _)| holder);
        let has_same_blocks = || match info.data_identity.is_empty() || record.identities.is_empty() {
            true => !holder.is_some_and(|holder| holder.may_be_other_shard(record, labels, range)),
            false => {
                record.identities.contains_key(&info.data_identity)
                    || holder.is_some_and(|holder| holder.is_twin(record))
            }
        };
        !both_divide
            && !is_unrelated
            && !record.is_lost_volume()
            && !is_receiver(&record.component, &record.shards)
            && (*address == record.address || has_same_blocks())
    }
}

/// Reports whether an endpoint may have the series of a record with these labels, under other replica labels. A receiver of Thanos has a
/// share of the series, and so have its blocks. Nothing tells whether another one has a copy of each.
///
/// `origin` is the role of the endpoints that get new samples with these labels, if any are known.
fn may_be_replica(other: &EndpointInfo, record: &Record, labels: &Labels, origin: Option<Role>) -> bool {
    let is_pushed = is_of_receiver(labels) || origin == Some(Role::Receive);
    match (record.role(), other.role()) {
        (Role::Receive, _) => false,
        (Role::Store, _) if is_receiver(&other.component, &other.shards) => false,
        (_, Role::Receive) => other.shards.is_some() && !is_of_receiver(labels),
        (Role::Sidecar | Role::Rule, _) | (_, Role::Sidecar | Role::Rule) => true,
        // The labels of a receiver can have any names.
        (Role::Store, _) => !is_pushed && (origin.is_some() || labels.get("prometheus_replica").is_some()),
        _ => !is_pushed,
    }
}

fn describe(record: &Record, labels: Labels, gaps: Vec<TimeRange>) -> Missing {
    Missing {
        address: record.address.clone(),
        component: record.component.clone(),
        labels,
        since: record.last_seen,
        problem: match record.state {
            _ if record.is_damaged() => "some samples on this volume of Thanos cannot be taken over (see the log of its pod; to give them up, declare it gone and delete its object in farview/flushed/)".to_owned(),
            _ if record.is_lost_volume() => "no receiver has this volume of Thanos (restore it, or declare this address gone)".to_owned(),
            _ if record.is_journal() => format!(
                "no store has the last samples of this journal (if that lasts, start `farview {}` on the bucket, and send it POST /-/flush)",
                record.component
            ),
            _ if record.is_unseen() => "the bucket has recent blocks of it, but no endpoint has its volume (if you have removed it, declare it gone)".to_owned(),
            State::Withdrawn => "it no longer announces these labels".to_owned(),
            _ => format!("it is no longer an address of {}", record.names.join(", ")),
        },
        replica_answers: false,
        unknown: false,
        is_journal: record.is_journal(),
        gaps,
        last_scrape: None,
    }
}

/// Reports whether an endpoint is a member of a journal. Only other members have the same data. Receivers and rulers of Thanos have no slots.
fn is_receiver<T>(component: &str, shards: &Option<T>) -> bool {
    Role::of(component).has_journal() && shards.is_some()
}

/// Returns the parts of `needed` that no range covers.
pub(super) fn gaps(needed: TimeRange, mut ranges: Vec<TimeRange>) -> Vec<TimeRange> {
    ranges.sort_unstable_by_key(|range| range.mint);
    let mut gaps = Vec::new();
    let mut next = needed.mint;
    for range in ranges {
        if range.mint > next {
            gaps.push(TimeRange::new(next, needed.maxt.min(range.mint - 1)));
        }
        if range.maxt >= needed.maxt {
            return gaps;
        }
        next = next.max(range.maxt + 1);
    }
    gaps.push(TimeRange::new(next, needed.maxt));
    gaps
}
