//! Follows the DNS targets of a process and publishes their addresses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::hub::{AbortOnDrop, Addresses, DiscoveryConfig, Hub, TargetEntry};
use crate::poller::Poller;
use crate::{Address, Answer, Change, DnsMetrics, History, JoinReason, LeaveReason, Lookup, Movement};
use crate::{Target, TargetStatus, Vitals};

/// Follows a list of targets, which can be changed. Its tasks end when it is dropped.
pub struct Discovery {
    hub: Arc<Hub>,
    lookup: Arc<dyn Lookup>,
    refresh: watch::Sender<u64>,
}

impl Discovery {
    /// Creates a discovery without targets, which are set by [`Discovery::set_targets`]. Needs a Tokio runtime.
    pub fn new(lookup: Arc<dyn Lookup>, config: DiscoveryConfig, vitals: Vitals, metrics: DnsMetrics) -> Self {
        let history = History::new(config.history);
        let addresses = watch::Sender::new(Addresses::default());
        let hub = Hub {
            config,
            vitals,
            metrics,
            history,
            addresses,
            lookups: watch::Sender::new(()),
            targets: Default::default(),
            owners: Default::default(),
        };
        Self { hub: Arc::new(hub), lookup, refresh: watch::Sender::new(0) }
    }

    /// Replaces the targets. Unchanged targets are not affected. The addresses of removed targets are removed immediately.
    pub fn set_targets(&self, targets: impl IntoIterator<Item = Target>) {
        let wanted: BTreeSet<Target> = targets.into_iter().collect();
        let mut known = self.hub.targets();
        let gone: Vec<Target> = known.keys().filter(|t| !wanted.contains(*t)).cloned().collect();
        for target in gone {
            if let Some(entry) = known.remove(&target) {
                for address in entry.held.addresses() {
                    self.hub.record(&target, address, Movement::Left(LeaveReason::Unconfigured));
                }
                self.hub.metrics.forget(&target);
            }
        }
        for target in wanted {
            known.entry(target).or_insert_with_key(|target| self.start(target));
        }
        self.hub.publish(&known);
    }

    fn start(&self, target: &Target) -> TargetEntry {
        let mut entry = TargetEntry::default();
        if let Some(address) = target.address() {
            let answer = Answer::Found { records: vec![address.clone()], ttl: Duration::MAX, gap: crate::Gap::None };
            entry.held.apply(&answer, &self.hub.config.hold, |_| true, Instant::now());
            entry.last_answer = "configured".to_owned();
            self.hub.record(target, &address, Movement::Joined(JoinReason::Configured));
            self.hub.metrics.resolved(target, 1);
            return entry;
        }
        let poller = Poller {
            target: target.clone(),
            lookup: self.lookup.clone(),
            config: self.hub.config.clone(),
            hub: Arc::downgrade(&self.hub),
            refresh: self.refresh.subscribe(),
            failures: self.hub.vitals.failures(),
        };
        entry.task = Some(AbortOnDrop(tokio::spawn(poller.run())));
        entry
    }

    /// Returns a watch channel with the addresses of all targets. It is notified only when the set changes.
    pub fn addresses(&self) -> watch::Receiver<Addresses> {
        self.hub.addresses.subscribe()
    }

    /// Returns a watch channel that is notified after each lookup, whatever its answer.
    pub(crate) fn lookups(&self) -> watch::Receiver<()> {
        self.hub.lookups.subscribe()
    }

    /// Returns the resolver.
    pub fn lookup(&self) -> &Arc<dyn Lookup> {
        &self.lookup
    }

    /// Returns the settings and the metrics.
    pub(crate) fn settings(&self) -> (&DiscoveryConfig, &DnsMetrics) {
        (&self.hub.config, &self.hub.metrics)
    }

    /// Requests an early lookup of every name. The minimum interval [`DiscoveryConfig::early_floor`] still applies.
    pub fn refresh(&self) {
        self.refresh.send_modify(|n| *n += 1);
    }

    /// Returns the status of each target.
    pub fn targets(&self) -> Vec<TargetStatus> {
        let now = Instant::now();
        let known = self.hub.targets();
        let status = |(target, entry): (&Target, &TargetEntry)| TargetStatus {
            target: target.clone(),
            addresses: entry.held.addresses().iter().cloned().collect(),
            last_answer: entry.last_answer.clone(),
            last_lookup: entry.last_lookup,
            last_success: entry.last_success,
            is_failing: entry.held.unknown_since().is_some(),
            resolved: entry.held.is_resolved(),
            stale: entry.held.is_stale(&self.hub.config.hold, now),
        };
        known.iter().map(status).collect()
    }

    /// Returns the targets that currently include an address.
    pub fn targets_of(&self, address: &Address) -> Vec<Target> {
        let owners = self.hub.owners.lock();
        owners.get(address).cloned().unwrap_or_default()
    }

    /// Returns the most recent joins and leaves, oldest first.
    pub fn history(&self) -> Vec<Change> {
        self.hub.history.changes()
    }
}
