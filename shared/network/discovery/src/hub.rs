//! The state that discovery shares with its pollers: the addresses of each target.

use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::resolve::Prefer;
use crate::{Address, Answer, Change, DnsMetrics, HeldSet, History, HoldConfig, Movement, Target, Vitals};

/// Settings for DNS polling.
#[derive(Debug, Clone)]
pub struct DiscoveryConfig {
    /// Interval between lookups of the same name, ±20 %. Default 10 s.
    pub interval: Duration,
    /// Minimum interval between lookups of the same name, regardless of its TTL and of refresh requests. Default 5 s.
    pub floor: Duration,
    /// Initial delay after a failure, or for a name that has never had addresses. It increases by a factor of 1.6 each time. Default 1 s.
    pub retry_first: Duration,
    /// Maximum delay after a failure. Default 30 s.
    pub retry_last: Duration,
    /// The address family to use for names that have both.
    pub prefer: Prefer,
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
            retry_first: Duration::from_secs(1),
            retry_last: Duration::from_secs(30),
            prefer: Prefer::default(),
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
    pub(crate) targets: Mutex<BTreeMap<Target, TargetEntry>>,
    /// The targets of each address.
    pub(crate) owners: Mutex<HashMap<Address, Vec<Target>>>,
}

#[derive(Default)]
pub(crate) struct TargetEntry {
    pub(crate) held: HeldSet,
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
    pub(crate) fn answered(&self, target: &Target, answer: &Answer<Vec<Address>>, now: Instant) -> bool {
        self.metrics.answered(answer);
        let mut known = self.targets();
        let Some(entry) = known.get_mut(target) else { return false };
        let was_resolved = entry.held.is_resolved();
        let moves = entry.held.apply(answer, &self.config.hold, |a| self.vitals.is_alive(a), now);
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
        if !moves.is_empty() || resolved != was_resolved {
            self.publish(&known);
        }
        resolved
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
        let next = Addresses { set: Arc::new(set), settled: known.values().all(|entry| entry.held.is_resolved()) };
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
