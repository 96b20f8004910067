//! The state that discovery shares with its pollers: the addresses of each target.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::resolve::Record;
use crate::{Address, Answer, Change, DnsMetrics, Gap, HeldSet, History, HoldConfig, Movement, Target, Vitals};

/// Settings for DNS polling.
#[derive(Debug, Clone)]
pub struct DiscoveryConfig {
    /// Interval between lookups of the same name, ±20 %. Default 10 s.
    pub interval: Duration,
    /// Minimum interval between lookups of the same name, regardless of its TTL. Default 5 s.
    pub floor: Duration,
    /// The same for a lookup that is requested early, if it is shorter. Default 5 s.
    pub early_floor: Duration,
    /// Initial delay after a failure, or for a name that has never had addresses. It increases by a factor of 1.6 each time. Default 1 s.
    pub retry_first: Duration,
    /// Maximum delay after a failure. Default 10 s.
    pub retry_last: Duration,
    /// Whether two names with the same socket address are two endpoints, see [`Address::Shared`]. Default false.
    pub separates_names: bool,
    /// Settings for keeping addresses that DNS no longer returns.
    pub hold: HoldConfig,
    /// Number of joins and leaves kept for the status page. Default 512.
    pub history: usize,
}

impl Default for DiscoveryConfig {
    fn default() -> Self {
        Self {
            interval: Duration::from_secs(10),
            floor: Duration::from_secs(5),
            early_floor: Duration::from_secs(5),
            retry_first: Duration::from_secs(1),
            retry_last: Duration::from_secs(10),
            separates_names: false,
            hold: HoldConfig::default(),
            history: 512,
        }
    }
}

impl DiscoveryConfig {
    /// Returns a configuration with the given lookup interval.
    pub fn every(interval: Duration) -> Self {
        let config = Self::default();
        Self { interval, floor: config.floor.min(interval), ..config }
    }
}

/// The addresses of all targets at a point in time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The addresses, sorted and without duplicates.
    pub set: Arc<BTreeSet<Address>>,
    /// The DNS names that have led to the addresses. Configured addresses have none.
    pub names: Arc<BTreeMap<Address, Arc<str>>>,
    /// Whether every target has been resolved at least once. Until then, the set is incomplete.
    pub settled: bool,
}

/// State shared by discovery and its pollers.
pub(crate) struct Hub {
    pub(crate) config: DiscoveryConfig,
    pub(crate) vitals: Vitals,
    pub(crate) metrics: DnsMetrics,
    pub(crate) history: History,
    pub(crate) addresses: watch::Sender<Addresses>,
    /// Changes after each lookup.
    pub(crate) lookups: watch::Sender<()>,
    pub(crate) targets: Mutex<BTreeMap<Target, TargetEntry>>,
    /// The targets of each address.
    pub(crate) owners: Mutex<HashMap<Address, Vec<Target>>>,
}

#[derive(Default)]
pub(crate) struct TargetEntry {
    pub(crate) held: HeldSet,
    /// The names of the addresses in `held`.
    pub(crate) names: BTreeMap<Address, Arc<str>>,
    pub(crate) last_answer: String,
    pub(crate) last_lookup: Option<SystemTime>,
    pub(crate) last_success: Option<SystemTime>,
    pub(crate) task: Option<AbortOnDrop>,
}

pub(crate) struct AbortOnDrop(pub(crate) JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Hub {
    /// Applies the answer to a lookup. Returns whether the target has ever been resolved.
    pub(crate) fn answered(&self, target: &Target, answer: &Answer<Vec<Record>>, now: Instant) -> bool {
        self.metrics.answered(answer);
        let mut known = self.targets();
        let mut names = BTreeMap::new();
        let is_partial = matches!(answer, Answer::Found { gap: Gap::Any, .. });
        let answer = &answer.clone().map(|mut records| {
            // The last addresses of a host in SRV records stay in use while its lookup fails. It needs no endpoint by its name.
            if let Some(entry) = known.get(target).filter(|_| is_partial) {
                let of_sockets = entry.names.iter().filter(|(address, _)| address.socket().is_some());
                let held: BTreeSet<_> = of_sockets.map(|(_, name)| Some(Arc::clone(name))).collect();
                records.retain(|record| record.address.socket().is_some() || !held.contains(&record.name));
            }
            let records = if self.config.separates_names { self.separate(&known, target, records) } else { records };
            // Of several names for an address, the first one counts.
            names
                .extend(records.iter().rev().filter_map(|record| Some((record.address.clone(), record.name.clone()?))));
            Vec::from_iter(BTreeSet::from_iter(records.into_iter().map(|record| record.address)))
        });
        let Some(entry) = known.get_mut(target) else { return false };
        let was_resolved = entry.held.is_resolved();
        let moves = entry.held.apply(answer, &self.config.hold, |a| self.vitals.is_alive(a), now);
        let is_renamed = names.iter().any(|(address, name)| entry.names.get(address) != Some(name));
        entry.names.extend(names);
        entry.names.retain(|address, _| entry.held.addresses().contains(address));
        let words = describe(answer);
        if words != entry.last_answer {
            match answer {
                Answer::Found { .. } => tracing::debug!(%target, answer = words, "DNS answered"),
                _ => {
                    tracing::warn!(%target, answer = words, kept = entry.held.addresses().len(), "no addresses found")
                }
            }
        }
        entry.last_answer = words;
        entry.last_lookup = Some(farview_host::now());
        if !matches!(answer, Answer::Unavailable(_)) {
            entry.last_success = entry.last_lookup;
        }
        self.metrics.resolved(target, entry.held.addresses().len());
        let resolved = entry.held.is_resolved();
        for (address, movement) in &moves {
            self.record(target, address, *movement);
        }
        // Most answers change nothing, and there can be thousands of names.
        if !moves.is_empty() || is_renamed || resolved != was_resolved {
            self.publish(&known);
        }
        drop(known);
        self.lookups.send_replace(());
        resolved
    }

    /// Gives each name an address of its own. The name that has a socket address first keeps it, so that no endpoint changes its address.
    fn separate(&self, known: &BTreeMap<Target, TargetEntry>, target: &Target, records: Vec<Record>) -> Vec<Record> {
        let owners = self.owners.lock();
        let listed: BTreeSet<Record> = records.iter().cloned().collect();
        let mut taken: HashMap<SocketAddr, Arc<str>> = HashMap::new();
        let separate = |record: Record| {
            let Some((socket, name)) = record.address.socket().zip(record.name.clone()) else { return record };
            let shared = Address::Shared(socket, name.trim_end_matches('.').to_ascii_lowercase().into());
            // An address that this target no longer has under its old name is free.
            let name_in = |owner: &Target| {
                let name = known.get(owner)?.names.get(&record.address)?;
                let is_kept =
                    listed.contains(&Record { address: record.address.clone(), name: Some(Arc::clone(name)) });
                (owner != target || is_kept).then(|| Arc::clone(name))
            };
            let first = owners.get(&record.address).into_iter().flatten().find_map(name_in);
            let first = first.unwrap_or_else(|| Arc::clone(taken.entry(socket).or_insert_with(|| Arc::clone(&name))));
            let is_first = first.trim_end_matches('.').eq_ignore_ascii_case(name.trim_end_matches('.'));
            if is_first && !owners.contains_key(&shared) { record } else { Record { address: shared, ..record } }
        };
        records.into_iter().map(separate).collect()
    }

    /// Returns whether any address of the target currently fails its health checks.
    pub(crate) fn has_unhealthy(&self, target: &Target) -> bool {
        self.targets().get(target).is_some_and(|entry| entry.held.addresses().iter().any(|a| !self.vitals.is_alive(a)))
    }

    pub(crate) fn targets(&self) -> MutexGuard<'_, BTreeMap<Target, TargetEntry>> {
        self.targets.lock()
    }

    pub(crate) fn record(&self, target: &Target, address: &Address, movement: Movement) {
        tracing::info!(%target, %address, %movement, "endpoint address changed");
        let change = Change { at: farview_host::now(), target: target.to_string(), address: address.clone(), movement };
        self.history.push(change);
    }

    pub(crate) fn publish(&self, known: &BTreeMap<Target, TargetEntry>) {
        let mut owners: HashMap<Address, Vec<Target>> = HashMap::new();
        for (target, entry) in known {
            for address in entry.held.addresses() {
                owners.entry(address.clone()).or_default().push(target.clone());
            }
        }
        let set = owners.keys().cloned().collect();
        *self.owners.lock() = owners;
        let names = known.values().rev().flat_map(|entry| entry.names.clone()).collect();
        let settled = known.values().all(|entry| entry.held.is_resolved());
        let next = Addresses { set: Arc::new(set), names: Arc::new(names), settled };
        self.addresses.send_if_modified(|current| {
            let changed = *current != next;
            if changed {
                *current = next;
            }
            changed
        });
    }
}

fn describe(answer: &Answer<Vec<Address>>) -> String {
    match answer {
        Answer::Found { records, gap: crate::Gap::None, .. } => format!("{} addresses", records.len()),
        Answer::Found { records, .. } => {
            format!("{} addresses, possibly incomplete: some of the lookups failed", records.len())
        }
        Answer::Absent => "no addresses (the name or its records do not exist)".to_owned(),
        Answer::Unavailable(why) => format!("lookup failed: {why}"),
    }
}
