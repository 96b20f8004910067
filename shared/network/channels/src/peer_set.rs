//! A set of peers, one for every address published by discovery.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use farview_discovery::{Address, Addresses, Vitals};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, MissedTickBehavior};

use crate::peer::{self, Common, RunningPeer};
use crate::{Dialer, Peer, PeerConfig, Probe};

/// The peers of a set at a point in time, sorted by address. Each is a separate endpoint with its own data, which the
/// caller must query individually.
pub struct FanOut<I> {
    peers: Arc<Vec<Peer<I>>>,
    settled: bool,
}

impl<I> FanOut<I> {
    /// Returns all peers, sorted by address, including those that are not in use.
    pub fn peers(&self) -> &[Peer<I>] {
        &self.peers
    }

    /// Returns the peer with the given address.
    pub fn get(&self, address: &Address) -> Option<&Peer<I>> {
        self.peers.binary_search_by(|peer| peer.address().cmp(address)).ok().map(|index| &self.peers[index])
    }

    /// Returns whether discovery has resolved every target and every peer either is in use or has failed at least once.
    /// From then on, missing data are reported reliably.
    pub fn is_tried(&self) -> bool {
        self.settled
            && self.peers.iter().all(|peer| {
                let status = peer.status();
                status.state.is_usable() || status.last_error.is_some()
            })
    }
}

impl<I> Clone for FanOut<I> {
    fn clone(&self) -> Self {
        Self { peers: self.peers.clone(), settled: self.settled }
    }
}

impl<I> fmt::Debug for FanOut<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.peers.iter()).finish()
    }
}

/// Follows a set of addresses. Dropping it drops its peers, but calls in progress finish.
pub struct PeerSet<I> {
    peers: watch::Receiver<FanOut<I>>,
    changes: watch::Receiver<u64>,
    task: JoinHandle<()>,
}

impl<I: Send + Sync + 'static> PeerSet<I> {
    /// Follows `addresses`. The health of endpoints is reported to `vitals`, which should be shared with the discovery that publishes `addresses`.
    ///
    /// An address that leaves the set is removed from [`PeerSet::peers`] immediately, but stays connected for
    /// [`PeerConfig::drain`], so that its connection can be reused if it returns. Needs a Tokio runtime.
    pub fn follow<P: Probe<Identity = I>>(
        addresses: watch::Receiver<Addresses>,
        dialer: Arc<Dialer>,
        probe: P,
        config: PeerConfig,
        vitals: Vitals,
    ) -> Self {
        let (out, peers) = watch::channel(FanOut { peers: Arc::default(), settled: false });
        let (changes, changed) = watch::channel(0);
        let common = Arc::new(Common {
            dialer,
            probe: Arc::new(probe),
            config,
            vitals,
            changes,
            probed: AtomicBool::new(false),
        });
        let follower = Follower { common, out, running: BTreeMap::new(), draining: BTreeMap::new() };
        Self { peers, changes: changed, task: tokio::spawn(follower.run(addresses)) }
    }

    /// Returns the current peers.
    pub fn peers(&self) -> FanOut<I> {
        self.peers.borrow().clone()
    }

    /// Returns a watch channel with the peers. It is not notified about state changes of peers, see [`PeerSet::changes`].
    pub fn watch(&self) -> watch::Receiver<FanOut<I>> {
        self.peers.clone()
    }

    /// Returns a watch channel that is notified whenever a peer is added or removed, or changes its state or identity.
    /// Successful probes without changes cause at most four notifications per second. The value has no meaning.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.clone()
    }
}

impl<I> Drop for PeerSet<I> {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Minimum interval between notifications about successful probes. A thousand peers are probed 200 times per second,
/// and receivers may iterate over all peers on each notification.
const PROBE_NOTIFICATION_INTERVAL: Duration = Duration::from_millis(250);

struct Follower<P: Probe> {
    common: Arc<Common<P>>,
    out: watch::Sender<FanOut<P::Identity>>,
    running: BTreeMap<Address, RunningPeer<P::Identity>>,
    draining: BTreeMap<Address, (Instant, RunningPeer<P::Identity>)>,
}

impl<P: Probe> Follower<P> {
    async fn run(mut self, mut addresses: watch::Receiver<Addresses>) {
        let mut probe_notifications = tokio::time::interval(PROBE_NOTIFICATION_INTERVAL);
        probe_notifications.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let first = addresses.borrow_and_update().clone();
        self.apply(&first);
        // If discovery has ended, its last addresses stay in use.
        let mut discovering = true;
        loop {
            let drained = self.draining.values().map(|(until, _)| *until).min();
            tokio::select! {
                changed = addresses.changed(), if discovering => match changed {
                    Ok(()) => {
                        let now = addresses.borrow_and_update().clone();
                        self.apply(&now);
                    }
                    Err(_) => discovering = false,
                },
                () = tokio::time::sleep_until(drained.unwrap_or_else(Instant::now)), if drained.is_some() => self.drain(),
                _ = probe_notifications.tick() => {
                    if self.common.probed.swap(false, Ordering::Relaxed) {
                        self.common.changes.send_modify(|n| *n += 1);
                    }
                }
            }
        }
    }

    fn apply(&mut self, addresses: &Addresses) {
        // Behind a gateway, an address with another name is another endpoint.
        let is_current = |running: &RunningPeer<P::Identity>| {
            let address = running.peer.address();
            addresses.set.contains(address) && addresses.names.get(address) == running.peer.route().found_by.as_ref()
        };
        let gone = self.running.iter().filter(|(_, running)| !is_current(running));
        let gone: Vec<Address> = gone.map(|(address, _)| address.clone()).collect();
        let mut changed = !gone.is_empty();
        for address in gone {
            if let Some(running) = self.running.remove(&address) {
                self.common.vitals.forget(&address);
                self.draining.insert(address, (Instant::now() + self.common.config.drain, running));
            }
        }
        for address in addresses.set.iter() {
            if !self.running.contains_key(address) {
                let running = match self.draining.remove(address) {
                    Some((_, running)) if is_current(&running) => running,
                    _ => {
                        let route = self.common.dialer.route(address.clone(), addresses.names.get(address).cloned());
                        peer::start(route, self.common.clone())
                    }
                };
                self.common.vitals.set(address, running.peer.status().state.is_usable());
                self.running.insert(address.clone(), running);
                changed = true;
            }
        }
        if changed || self.out.borrow().settled != addresses.settled {
            let peers = Arc::new(self.running.values().map(|running| running.peer.clone()).collect());
            self.out.send_replace(FanOut { peers, settled: addresses.settled });
            self.common.changes.send_modify(|n| *n += 1);
        }
    }

    fn drain(&mut self) {
        let now = Instant::now();
        self.draining.retain(|address, (until, _)| {
            let keep = *until > now;
            if !keep {
                self.common.vitals.forget(address);
            }
            keep
        });
    }
}
