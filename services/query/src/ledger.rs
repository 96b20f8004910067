//! The ledger: the data that a query service expects, and those of them that a request lacks.
//!
//! Every configured name is expected for as long as it is configured. The ledger has a record of the data that each
//! member of a name has announced. If a member stops or leaves the name, its record stays until others have its data
//! (`succession`), or until an operator declares it gone for good. Query services with the same configuration share
//! records and declarations (`exchange`). `coverage` compares the records with the endpoints that a request can use.
//! `senders` does the same for those who push samples to receivers, and `rulers` for the results of rules. `takeover` follows data from Thanos to
//! Farview and back, and `unseen` finds the receivers and rulers that only the bucket tells of. `partitions` and `hash_shards` do that for stores.
//! `empty_volumes` keeps the samples missing that a receiver of Thanos has lost, and `stored_volumes` does that beyond a restart.
//! `unwatched_volumes` tells where neither of them can know of a loss. `out_of_order` finds the samples that such a receiver does not announce.
//! `refusals` keeps the backlogs of senders while receivers are replaced.
//! `late_backlogs` names the results of rules that were stored before a sender had delivered, and `returns` does that for data that were declared gone.
//!
//! The ledger does no I/O and reads no clock, so that simulations can use it.
//!
//! For example, the only sidecar of `{cluster="west"}` leaves DNS. Its record stays, so `sum(up)` gets a warning, and `up{cluster="east"}` gets
//! none. The warning ends when a new pod announces the same labels and times.
//!
//! The invariant: data that were announced are either in an answer or reported as missing, unless they have expired or were given up.

mod coverage;
mod criteria;
mod empty_volumes;
mod exchange;
mod hash_shards;
mod late_backlogs;
mod missing;
mod out_of_order;
mod partitions;
mod pseudonym;
mod record;
mod refusals;
mod returns;
mod rulers;
mod senders;
mod stored_volumes;
mod succession;
mod takeover;
#[cfg(test)]
mod tests;
mod unknown;
mod unseen;
mod unwatched_volumes;

pub use criteria::{Api, EndpointCriteria};
pub use exchange::{Expectations, Refusal};
pub use missing::Missing;
pub(crate) use out_of_order::hidden_times;

use exchange::Declaration;
use farview_model::{Labels, TimeRange};
use farview_storeapi::{EndpointInfo, Notice, TsdbInfo};
use record::{Record, State};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// A configured address, DNS name or file entry.
#[derive(Debug, Clone, Default)]
pub struct Name {
    /// The text in the configuration. For a fixed address, it is the address of the only member.
    pub name: String,
    /// Its current addresses.
    pub members: Vec<Member>,
    /// Whether it is expected even with `--farview.expect-for=0s`.
    pub strict: bool,
    /// Whether all members have the same data.
    pub group: bool,
    /// The last answer of DNS.
    pub last_answer: String,
}

/// An address of a [`Name`].
#[derive(Debug, Clone)]
pub struct Member {
    address: String,
    info: Option<Arc<EndpointInfo>>,
    problem: String,
    /// The last announcement of a member that has failed.
    last: Option<Arc<EndpointInfo>>,
}

impl Member {
    /// Returns an available member.
    pub fn up(address: impl Into<String>, info: Arc<EndpointInfo>) -> Self {
        Self { address: address.into(), info: Some(info), problem: String::new(), last: None }
    }

    /// Returns an unavailable member. `problem` is empty during the first attempt to connect.
    pub fn down(address: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { address: address.into(), info: None, problem: problem.into(), last: None }
    }

    /// Adds the last announcement of a member that has failed.
    #[must_use]
    pub fn after(self, last: Option<Arc<EndpointInfo>>) -> Self {
        Self { last, ..self }
    }
}

/// The address of an available endpoint and its announcement.
pub type Announcement = (String, Arc<EndpointInfo>);

/// Returns the announcements of the available members.
pub fn available(names: &[Name]) -> Vec<Announcement> {
    let members = names.iter().flat_map(|name| &name.members);
    members.filter_map(|member| Some((member.address.clone(), member.info.clone()?))).collect()
}

/// A name and its history.
#[derive(Debug)]
struct Configured {
    name: Name,
    /// Time at which it was added to the configuration.
    since: SystemTime,
    /// Whether any member has ever answered.
    has_answered: bool,
}

impl Configured {
    fn is_available(&self) -> bool {
        self.name.members.iter().any(|member| member.info.is_some())
    }
}

/// An address that a name has at present.
#[derive(Debug)]
struct Listing {
    names: Vec<String>,
    since: SystemTime,
    /// Whether it joined a name whose data were already known, as a new pod does in a rollout.
    is_newcomer: bool,
    /// Whether the ledger has seen one of its announcements.
    has_answered: bool,
}

/// The data that a query service expects.
#[derive(Debug)]
pub struct Ledger {
    names: BTreeMap<String, Configured>,
    listed: BTreeMap<String, Listing>,
    /// The available endpoints, by address.
    present: BTreeMap<String, (Record, Arc<EndpointInfo>)>,
    /// Endpoints that are unavailable, and data that available ones no longer announce. The most recent ones are first.
    absent: Vec<Record>,
    declarations: Vec<Declaration>,
    abandoned: Vec<farview_storeapi::Abandoned>,
    /// The volumes of Thanos that had a record at the last observation.
    recorded_volumes: stored_volumes::RecordedVolumes,
    /// Those that available receivers had then.
    used_volumes: BTreeSet<stored_volumes::VolumeKey>,
    /// By their names.
    senders: farview_storeapi::lateness::Senders,
    refusals: refusals::Refusals,
    /// The senders whose backlogs came too late for rules, as the receivers announce them.
    late_backlogs: Vec<farview_storeapi::SenderInfo>,
    /// The last result of [`Self::find_derived_results`].
    derived_results: BTreeMap<String, i64>,
    expect_for: Duration,
    replica_labels: Vec<String>,
    started: SystemTime,
    /// The start of the oldest query service whose records this one has.
    known_since: SystemTime,
    /// The last result of [`Self::find_unserved_times`].
    unserved_times: Vec<(String, TsdbInfo)>,
    /// The last result of [`Self::find_unseen_shards`].
    unseen_shards: Vec<hash_shards::UnseenShard>,
    /// The last result of [`Self::find_shards_hint`].
    shards_hint: Option<Notice>,
    /// The last time at which the stores had to look for the blocks of a member that Thanos has replaced, in Unix ms.
    thanos_returned: i64,
    /// The IDs of the receivers of Thanos that have answered here or to a sibling, or were declared gone.
    seen_receivers: HashSet<String>,
    /// The last time at which a member of each journal has answered, by its group.
    seen_journals: HashMap<String, SystemTime>,
    /// The last journals that stores have announced, by the IDs of their buckets. They stay expected without a store.
    journals: HashMap<u64, Vec<EndpointInfo>>,
    /// The label of the tenants, if their names must not be shared.
    pub(crate) tenant_label: Option<String>,
    /// `--farview.thanos-out-of-order-window`, in ms.
    pub(crate) out_of_order_window: i64,
}

impl Ledger {
    /// Creates the ledger of a service that starts at `now`. Data that were removed from the configuration, or that an
    /// available endpoint has withdrawn, remain expected for `expect_for`. With zero, only strict names are expected.
    pub fn new(expect_for: Duration, replica_labels: Vec<String>, now: SystemTime) -> Self {
        let (names, listed, present, absent, declarations) = Default::default();
        Self {
            names,
            listed,
            present,
            absent,
            declarations,
            abandoned: Vec::new(),
            recorded_volumes: BTreeMap::new(),
            used_volumes: BTreeSet::new(),
            senders: Default::default(),
            refusals: BTreeMap::new(),
            late_backlogs: Vec::new(),
            derived_results: BTreeMap::new(),
            expect_for,
            replica_labels,
            started: now,
            known_since: now,
            unserved_times: Vec::new(),
            unseen_shards: Vec::new(),
            shards_hint: None,
            thanos_returned: 0,
            seen_receivers: HashSet::new(),
            seen_journals: HashMap::new(),
            journals: HashMap::new(),
            tenant_label: None,
            out_of_order_window: 0,
        }
    }

    /// Records the whole configuration and the state of all members.
    pub fn observe(&mut self, names: &[Name], now: SystemTime) {
        // A member may answer and fail between two observations. Its data are expected too.
        let is_unseen = |member: &Member| {
            member.last.is_some() && !self.listed.get(&member.address).is_some_and(|listing| listing.has_answered)
        };
        if names.iter().flat_map(|name| &name.members).any(is_unseen) {
            let mut earlier = names.to_vec();
            for member in earlier.iter_mut().flat_map(|name| &mut name.members).filter(|member| is_unseen(member)) {
                member.info = member.last.take();
            }
            self.record(&earlier, now);
        }
        self.record(names, now);
        self.expect_damaged();
        self.expect_unseen(now);
        self.store_volumes(now);
        self.unserved_times = self.find_unserved_times(now);
        self.unseen_shards = self.find_unseen_shards();
        self.shards_hint = self.find_shards_hint();
        self.observe_senders(now);
        self.derived_results = self.find_derived_results();
    }

    fn record(&mut self, names: &[Name], now: SystemTime) {
        self.configure(names, now);
        let mut before = std::mem::take(&mut self.present);
        let mut arrived = Vec::new();
        for (address, info) in available(names).into_iter().collect::<BTreeMap<_, _>>() {
            if before.get(&address).map_or(&[][..], |(_, known)| &known.abandoned) != info.abandoned {
                self.add_abandoned(info.abandoned.clone(), now);
            }
            let mut record = match before.remove(&address) {
                Some((record, known)) if Arc::ptr_eq(&known, &info) => record,
                Some((previous, _))
                    if previous.instance == info.instance_id && previous.component == info.component =>
                {
                    let mut record = Record::new(&address, &info, now);
                    record.rules_since = previous.rules_since;
                    self.succeed(previous, &mut record);
                    record
                }
                other => {
                    self.absent.extend(other.map(|(previous, _)| previous));
                    arrived.push(address.clone());
                    Record::new(&address, &info, now)
                }
            };
            record.confirm(&self.listed[&address].names, &info, now);
            self.present.insert(address, (record, info));
        }
        self.absent.extend(before.into_values().map(|(record, _)| record));
        self.date_rules(&arrived);
        self.notice_return(&arrived, now);
        self.notice_abandoned(now);
        self.notice_lost_unseen(now);
        self.settle(arrived, now);
    }

    fn configure(&mut self, names: &[Name], now: SystemTime) {
        let known_names = std::mem::take(&mut self.names);
        let known_addresses = std::mem::take(&mut self.listed);
        for name in names {
            let known = known_names.get(&name.name);
            let has_answered = known.is_some_and(|known| known.has_answered);
            for Member { address, info, .. } in &name.members {
                let known = known_addresses.get(address);
                let (since, is_newcomer) = known.map_or((now, has_answered), |known| (known.since, known.is_newcomer));
                let has_answered = info.is_some() || known.is_some_and(|known| known.has_answered);
                let listing = Listing { names: Vec::new(), since, is_newcomer, has_answered };
                self.listed.entry(address.clone()).or_insert(listing).names.push(name.name.clone());
            }
            let since = known.map_or(now, |known| known.since);
            let mut configured = Configured { name: name.clone(), since, has_answered };
            configured.has_answered |= configured.is_available();
            self.names.insert(name.name.clone(), configured);
        }
    }

    /// Returns the data that may match a request and that no endpoint in `live` has.
    pub fn missing(&self, live: &[Announcement], criteria: &EndpointCriteria<'_>, now: SystemTime) -> Vec<Missing> {
        let live = coverage::Announcements::of(live, criteria.api);
        let mut missing = self.uncovered(&live, criteria, now);
        missing.extend(self.unknown(&live, criteria, now));
        missing.extend(self.missing_shards(criteria));
        missing
    }

    /// Returns the label sets and time ranges of all expected data, including those that are missing.
    pub fn expected(&self, now: SystemTime) -> Vec<(Labels, TimeRange)> {
        let stores = self.records().filter(|record| record.apis.contains(&Api::Store));
        let unserved = self.unserved_times.iter().map(|(_, tsdb)| (&tsdb.labels, tsdb.range));
        stores
            .flat_map(|record| record.data_at(now))
            .chain(unserved)
            .chain(self.unseen_shards.iter().flat_map(|shard| &shard.streams).map(|(labels, range)| (labels, *range)))
            .map(|(labels, range)| (labels.clone(), range))
            .collect()
    }

    /// Reports whether an address that has not answered may serve blocks. The other members of its names show its role.
    pub(crate) fn may_serve_blocks(&self, address: &str) -> bool {
        let Some(listing) = self.listed.get(address) else { return false };
        let mut others =
            self.records().filter(|record| record.names.iter().any(|name| listing.names.contains(name))).peekable();
        others.peek().is_none() || others.any(|record| record.is_store() || record.is_query())
    }

    /// Returns the announcement of an endpoint, if it was available at the last observation.
    pub(crate) fn announcement(&self, address: &str) -> Option<&Arc<EndpointInfo>> {
        self.present.get(address).map(|(_, info)| info)
    }

    /// Returns the configured replica labels.
    pub fn replica_labels(&self) -> &[String] {
        &self.replica_labels
    }

    /// Returns the number of records and declarations.
    pub fn size(&self) -> usize {
        self.present.len() + self.absent.len() + self.declarations.len()
    }

    /// Returns the addresses of all endpoints that have a record.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = &str> {
        self.records().map(|record| record.address.as_str())
    }

    fn records(&self) -> impl Iterator<Item = &Record> {
        self.present.values().map(|(record, _)| record).chain(&self.absent)
    }

    /// Returns those of `names` that are still configured.
    fn configured<'a>(&'a self, names: &'a [String]) -> impl Iterator<Item = &'a Configured> {
        names.iter().filter_map(|name| self.names.get(name))
    }

    /// Reports whether an endpoint that restarts may have been away for as long as this ledger has records.
    fn is_new(&self, now: SystemTime) -> bool {
        elapsed(self.known_since, now) < self.expect_for
    }

    fn expects(&self, name: &Name) -> bool {
        name.strict || !self.expect_for.is_zero()
    }

    /// Reports whether the data of a record are expected.
    fn is_expected(&self, record: &Record, now: SystemTime) -> bool {
        let is_configured = || self.configured(&record.names).any(|configured| self.expects(&configured.name));
        let is_recent = elapsed(record.last_seen, now) < self.expect_for;
        match record.state {
            State::Expected | State::Ended => is_recent || is_configured(),
            State::Withdrawn => is_recent,
            State::Replaced | State::Gone => false,
        }
    }
}

/// Maximum duration of the replacement of a pod.
const ROLLOUT: Duration = Duration::from_secs(15 * 60);
/// Time for which a declaration is kept for query services that are unreachable.
const DECLARATIONS_FOR: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Maximum difference between the times at which two query services notice the loss of an endpoint.
const NOTICE_TIME: Duration = Duration::from_secs(60);

/// Returns the time from `since` to `now`, or zero if the clock was set back.
fn elapsed(since: SystemTime, now: SystemTime) -> Duration {
    now.duration_since(since).unwrap_or_default()
}

/// Returns labels without those that have these names.
pub(crate) fn without(labels: &Labels, names: &[String]) -> Labels {
    labels.without(|name| names.iter().any(|label| label == name))
}
