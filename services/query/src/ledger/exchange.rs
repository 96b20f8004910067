//! Declarations that an endpoint is gone for good, and the expectations that query services share with each other.

use super::record::{Record, State};
use super::{Api, DECLARATIONS_FOR, Ledger, NOTICE_TIME, elapsed, pseudonym};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange, TimeSet};
use farview_storeapi::lateness::Senders;
use farview_storeapi::{Abandoned, EndpointInfo, RuleSet};
use serde::{Deserialize, Serialize};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::{Duration, SystemTime};

/// The statement of an operator that an endpoint is gone for good.
#[derive(Debug, Clone)]
pub(super) struct Declaration {
    address: String,
    /// Distinguishes declarations about the same address. It is equal in all query services.
    id: i64,
    at: SystemTime,
    /// Whether it has taken effect here. An endpoint that returns afterwards is expected again.
    is_applied: bool,
}

/// The reason why an endpoint cannot be declared gone for good.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The address is unknown, or the endpoint is available.
    #[error("no data of {0:?} are missing in this query service: use an address from \"absent\" in /api/v1/endpoints")]
    NotMissing(String),
    /// The name of the endpoint has no other available member.
    #[error("{0} is configured and has no available endpoint: remove it from the flags or the endpoint file instead")]
    Configured(String),
}

/// The expectations of a query service, for its siblings. Times are ages, so that the clocks may differ.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Expectations {
    /// Address, ID and age of each declaration.
    gone: Vec<(String, i64, Duration)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    abandoned: Vec<Abandoned>,
    records: Vec<SharedRecord>,
    /// The time for which the records have been kept.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    age: Duration,
    /// All current addresses, with the ages of those that are newcomers.
    listed: BTreeMap<String, Option<Duration>>,
    /// Their times are those of their samples.
    senders: Senders,
    /// The IDs of the receivers that the records account for.
    #[serde(default, skip_serializing_if = "HashSet::is_empty")]
    seen_receivers: HashSet<String>,
}

impl Expectations {
    pub(crate) fn has_records(&self) -> bool {
        !self.records.is_empty()
    }
}

/// The wire format of a [`Record`].
#[derive(Debug, Clone, Serialize, Deserialize)]
struct SharedRecord {
    address: String,
    names: Vec<String>,
    component: String,
    instance: String,
    apis: Vec<Api>,
    data: Vec<(BTreeMap<String, String>, i64, i64)>,
    /// For each entry of `data`.
    #[serde(default)]
    holes: Vec<Vec<(i64, i64)>>,
    #[serde(default)]
    is_hash_shard: bool,
    #[serde(default)]
    metric_names: Vec<String>,
    #[serde(default)]
    rules: Option<(BTreeMap<String, String>, BTreeSet<String>, u64)>,
    #[serde(default)]
    rules_age: Duration,
    shards: Option<(String, String)>,
    identities: Vec<String>,
    #[serde(default)]
    late_from: Option<i64>,
    #[serde(default)]
    blocks_until: Option<i64>,
    #[serde(default)]
    bucket_id: u64,
    age: Duration,
    state: State,
    is_present: bool,
}

impl SharedRecord {
    fn new(record: &Record, is_present: bool, now: SystemTime) -> Self {
        let holes = |labels| {
            record.holes.get(labels).into_iter().flat_map(TimeSet::iter).map(|hole| (hole.mint, hole.maxt)).collect()
        };
        Self {
            holes: record.data.keys().filter(|_| !record.holes.is_empty()).map(holes).collect(),
            is_hash_shard: record.is_hash_shard,
            address: record.address.clone(),
            names: record.names.clone(),
            component: record.component.clone(),
            instance: record.instance.clone(),
            apis: record.apis.clone(),
            data: record.data.iter().map(|(labels, range)| (labels.to_map(), range.mint, range.maxt)).collect(),
            metric_names: record.metric_names.clone(),
            rules: record.rules.as_ref().map(|rules| (rules.labels.to_map(), rules.names.clone(), rules.expressions)),
            rules_age: elapsed(record.rules_since, now),
            shards: record.shards.as_ref().map(|(group, slots)| (group.clone(), slots.to_string())),
            identities: record.identities.keys().cloned().collect(),
            late_from: record.late_from,
            blocks_until: record.blocks_until,
            bucket_id: record.bucket_id,
            age: elapsed(record.last_seen, now),
            state: record.state,
            is_present,
        }
    }

    fn record(&self, now: SystemTime) -> Record {
        let last_seen = before(now, self.age);
        let data = self.data.iter().cloned();
        let holes = self.data.iter().zip(&self.holes).map(|((pairs, ..), holes)| {
            (Labels::from_pairs(pairs), holes.iter().map(|(mint, maxt)| TimeRange::new(*mint, *maxt)).collect())
        });
        Record {
            address: self.address.clone(),
            names: self.names.clone(),
            component: self.component.clone(),
            instance: self.instance.clone(),
            apis: self.apis.clone(),
            data: data.map(|(pairs, mint, maxt)| (Labels::from_pairs(pairs), TimeRange::new(mint, maxt))).collect(),
            holes: holes.collect(),
            is_hash_shard: self.is_hash_shard,
            metric_names: self.metric_names.clone(),
            rules: self.rules.clone().map(|(pairs, names, expressions)| RuleSet {
                labels: Labels::from_pairs(pairs),
                names,
                expressions,
                ..RuleSet::default()
            }),
            rules_since: before(now, self.rules_age),
            shards: self.shards.as_ref().and_then(|(group, slots)| Some((group.clone(), slots.parse().ok()?))),
            identities: self.identities.iter().map(|identity| (identity.clone(), last_seen)).collect(),
            late_from: self.late_from,
            blocks_until: self.blocks_until,
            bucket_id: self.bucket_id,
            last_seen,
            state: self.state,
        }
    }
}

fn before(now: SystemTime, age: Duration) -> SystemTime {
    now - age.min(elapsed(SystemTime::UNIX_EPOCH, now))
}

impl Ledger {
    /// Returns the reason why [`Self::forget`] would fail.
    pub fn refusal(&self, address: &str) -> Option<Refusal> {
        if self.senders.contains(address) {
            return None;
        }
        let records = self.absent.iter().filter(|record| record.address == address);
        let listing = self.listed.get(address).filter(|_| !self.present.contains_key(address));
        let own = self.names.get_key_value(address).filter(|(_, own)| !own.is_available()).map(|(name, _)| name);
        let names = records.map(|record| &record.names).chain(listing.map(|listing| &listing.names));
        let names: Vec<String> = names.flatten().chain(own).cloned().collect();
        let is_repeated = self.declarations.iter().any(|known| known.address == address);
        if names.is_empty() && (!is_repeated || self.present.contains_key(address)) {
            return Some(Refusal::NotMissing(address.to_owned()));
        }
        let unavailable = self.configured(&names).find(|configured| !configured.is_available());
        unavailable.map(|configured| Refusal::Configured(configured.name.name.clone()))
    }

    /// Declares the endpoint at `address` gone for good. If it answers again, it is expected again.
    ///
    /// # Errors
    /// If it is not missing, or if the configuration has to be changed instead.
    pub fn forget(&mut self, address: &str, now: SystemTime) -> Result<(), Refusal> {
        if let Some(refusal) = self.refusal(address) {
            return Err(refusal);
        }
        let earlier = self.declarations.iter().find(|known| known.address == address);
        let id = unix_millis(now).max(earlier.map_or(0, |known| known.id.saturating_add(1)));
        self.declare(address, id, now);
        self.settle(Vec::new(), now);
        Ok(())
    }

    /// Returns the time at which an endpoint or a sender was declared gone.
    pub(super) fn declared_gone(&self, address: &str) -> Option<SystemTime> {
        self.declarations.iter().find(|known| known.address == address).map(|known| known.at)
    }

    /// Returns the ID of the last declaration about an address. That is its time in the service that has got it, in Unix ms.
    pub(super) fn declaration_id(&self, address: &str) -> Option<i64> {
        self.declarations.iter().find(|known| known.address == address).map(|known| known.id)
    }

    /// Keeps the latest declaration about each address.
    fn declare(&mut self, address: &str, id: i64, at: SystemTime) {
        if !self.declarations.iter().any(|known| known.address == address && known.id >= id) {
            self.declarations.retain(|known| known.address != address);
            self.declarations.push(Declaration { address: address.to_owned(), id, at, is_applied: false });
        }
    }

    /// Closes the records of the endpoints that were declared gone, and removes old declarations.
    pub(super) fn apply_declarations(&mut self, now: SystemTime) {
        self.declarations.retain(|declaration| elapsed(declaration.at, now) <= DECLARATIONS_FOR);
        for Declaration { address, id, at, .. } in
            Vec::from_iter(self.declarations.iter().filter(|one| !one.is_applied).cloned())
        {
            self.abandon_sender(&address, id, now);
            if self.absent.iter().any(|record| record.address == address) {
                self.abandon(&address, (id, at), now);
            }
        }
        for Declaration { address, at, is_applied, .. } in self.declarations.iter_mut().filter(|one| !one.is_applied) {
            let is_present = self.present.contains_key(address);
            // This service may not have noticed the loss yet.
            *is_applied = !is_present || elapsed(*at, now) > NOTICE_TIME;
            let records = self.absent.iter_mut().filter(|record| record.address == *address);
            for record in records.filter(|record| elapsed(*at, record.last_seen) <= NOTICE_TIME) {
                record.close(State::Gone);
                *is_applied = true;
            }
            if let Some(listing) = self.listed.get(address).filter(|listing| !is_present && listing.since <= *at) {
                let mut record =
                    Record { names: listing.names.clone(), ..Record::new(address, &EndpointInfo::default(), *at) };
                record.close(State::Gone);
                self.absent.push(record);
            }
        }
    }

    /// Returns the declarations for a sibling, and `with_records` also the expected data.
    pub fn share(&self, with_records: bool, now: SystemTime) -> Expectations {
        let gone = self.declarations.iter().map(|one| (one.address.clone(), one.id, elapsed(one.at, now))).collect();
        let abandoned = if self.tenant_label.is_none() { self.abandoned.clone() } else { Vec::new() };
        if !with_records {
            return Expectations { gone, abandoned, ..Expectations::default() };
        }
        let records = self
            .records()
            .enumerate()
            .map(|(n, record)| SharedRecord::new(&self.without_tenants(record), n < self.present.len(), now));
        let listed = self
            .listed
            .iter()
            .map(|(address, listing)| (address.clone(), listing.is_newcomer.then(|| elapsed(listing.since, now))));
        let senders = if self.tenant_label.is_none() { self.senders.clone() } else { Senders::default() };
        Expectations {
            gone,
            abandoned,
            records: records.collect(),
            age: elapsed(self.known_since, now),
            listed: listed.collect(),
            senders,
            seen_receivers: self.seen_receivers.clone(),
        }
    }

    /// Returns a record that shows neither the names nor the metrics of tenants, if these are kept apart.
    fn without_tenants(&self, record: &Record) -> Record {
        let Some(label) = &self.tenant_label else { return record.clone() };
        let data = record.data.iter().map(|(labels, range)| (pseudonym::hide(labels, label), *range));
        let holes = record.holes.iter().map(|(labels, holes)| (pseudonym::hide(labels, label), holes.clone()));
        let rules = record.rules.as_ref().map(|rules| RuleSet {
            labels: pseudonym::hide(&rules.labels, label),
            names: rules.names.iter().map(|name| pseudonym::of(name)).collect(),
            member_labels: Vec::new(),
            inputs: BTreeMap::new(),
            ..*rules
        });
        Record { data: data.collect(), holes: holes.collect(), metric_names: Vec::new(), rules, ..record.clone() }
    }

    /// Restores the names of those tenants and rules in adopted records that an available endpoint announces.
    pub(super) fn reveal_tenants(&mut self) {
        let Some(label) = &self.tenant_label else { return };
        let tenant = |labels: &Labels| labels.only(|name| name == label);
        let known = LazyCell::new(|| {
            let tenants = self.present.values().flat_map(|(record, _)| record.data.keys()).map(tenant);
            HashMap::<_, _>::from_iter(tenants.map(|tenant| (pseudonym::hide(&tenant, label), tenant)))
        });
        let rule_names = LazyCell::new(|| {
            let names = self.present.values().flat_map(|(record, _)| &record.rules).flat_map(|rules| &rules.names);
            HashMap::<_, _>::from_iter(names.map(|name| (pseudonym::of(name), name)))
        });
        for record in &mut self.absent {
            if let Some(rules) = record.rules.as_mut().filter(|_| record.state == State::Expected) {
                rules.labels = rules.labels.with(known.get(&tenant(&rules.labels)).unwrap_or(&Labels::empty()));
                rules.names =
                    rules.names.iter().map(|name| rule_names.get(name).map_or(name, |own| own).clone()).collect();
            }
            let hidden = Vec::from_iter(record.data.extract_if(.., |labels, _| pseudonym::is_hidden(labels, label)));
            for (labels, range) in hidden {
                let holes = record.holes.remove(&labels);
                let labels = known.get(&tenant(&labels)).map(|name| labels.with(name)).unwrap_or(labels);
                record.holes.extend(holes.map(|holes| (labels.clone(), holes)));
                record.data.insert(labels, range);
            }
        }
    }

    /// Adopts the declarations of a sibling, and its records of endpoints that this service could not see itself. Names
    /// that are not configured here are ignored.
    pub fn learn(&mut self, sibling: &Expectations, now: SystemTime) {
        for (address, id, age) in &sibling.gone {
            self.declare(address, *id, before(now, *age));
        }
        self.apply_declarations(now);
        self.known_since = self.known_since.min(before(now, sibling.age));
        self.add_abandoned(sibling.abandoned.clone(), now);
        self.learn_senders(&sibling.senders);
        self.seen_receivers.extend(sibling.seen_receivers.iter().cloned());
        self.expect_unseen(now);
        let own: HashSet<(&str, &str)> = self.absent.iter().map(|own| (&*own.address, &*own.instance)).collect();
        let is_news = |shared: &SharedRecord, record: &Record| {
            let present = self.present.get(&record.address).map(|(own, _)| own);
            let is_known = own.contains(&(&*record.address, &*record.instance))
                || shared.is_present && present.is_some_and(|own| own.instance == record.instance);
            let is_unseen = elapsed(self.started, record.last_seen) <= NOTICE_TIME
                || present.is_none() && self.listed.contains_key(&record.address);
            // The sibling has not heard of the declaration yet.
            let is_gone = self.declarations.iter().any(|gone| {
                gone.address == record.address && record.last_seen <= gone.at && record.state != State::Gone
            });
            is_unseen && !is_known && !is_gone && self.configured(&record.names).next().is_some()
        };
        let records = sibling.records.iter().map(|shared| (shared, shared.record(now)));
        let news: Vec<Record> =
            records.filter(|(shared, record)| is_news(shared, record)).map(|(_, record)| record).collect();
        self.learn_newcomers(sibling, now);
        if news.is_empty() {
            return;
        }
        self.absent.extend(news);
        // Endpoints that the sibling has not reached yet may be the successors of those that it expects.
        let reached = sibling.records.iter().filter(|shared| shared.is_present);
        let reached: HashSet<_> = reached.map(|shared| (&shared.address, &shared.instance)).collect();
        let arrived = self.present.iter().filter(|(address, (own, _))| !reached.contains(&(*address, &own.instance)));
        let arrived = arrived.map(|(address, _)| address.clone()).collect();
        // A ruler that the sibling knows beside an absent one is not its successor.
        for shared in sibling.records.iter().filter(|shared| shared.is_present) {
            if let Some((own, _)) =
                self.present.get_mut(&shared.address).filter(|(own, _)| own.instance == shared.instance)
            {
                own.rules_since = own.rules_since.min(before(now, shared.rules_age));
            }
        }
        self.settle(arrived, now);
    }

    /// Marks the addresses that joined their names after the sibling had got to know the data of these names.
    fn learn_newcomers(&mut self, sibling: &Expectations, now: SystemTime) {
        let answered: HashSet<&String> = sibling.records.iter().flat_map(|record| &record.names).collect();
        for (address, listing) in &mut self.listed {
            match sibling.listed.get(address) {
                Some(Some(age)) => (listing.is_newcomer, listing.since) = (true, listing.since.min(before(now, *age))),
                Some(None) => {}
                None => listing.is_newcomer |= listing.names.iter().all(|name| answered.contains(name)),
            }
        }
        for (name, configured) in &mut self.names {
            configured.has_answered |= answered.contains(name);
        }
    }
}
