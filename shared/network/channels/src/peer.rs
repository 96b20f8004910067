//! A peer: one address that is kept connected and probed.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use arc_swap::ArcSwapOption;
use farview_discovery::{Address, Vitals};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::channel::{Current, InUse};
use crate::connection::{Connection, Report};
use crate::dial::{DialError, Dialer};
use crate::probe::{self, Probe, ProbeError};
use crate::{Action, Channel, Event, Failure, Load, Machine, PeerConfig, PeerState, Route};

/// Maximum number of queued reports about calls.
const REPORTS: usize = 64;
/// A new connection may take this many round trips. TCP, TLS and the probe need three or four, and a distant endpoint may lose a packet.
const ALLOWED_ROUND_TRIPS: u32 = 8;
/// Limits the allowance if a probe was slow for another reason than the distance.
const MAX_ALLOWANCE: Duration = Duration::from_secs(8);
/// The allowance for the first connection to an endpoint, whose distance is unknown.
const FIRST_ALLOWANCE: Duration = Duration::from_secs(2);

/// The status of an endpoint, for the status page and for warnings.
#[derive(Debug, Clone)]
pub struct PeerStatus {
    /// The state.
    pub state: PeerState,
    /// The time of the last state change.
    pub since: SystemTime,
    /// The last error and its time.
    pub last_error: Option<(SystemTime, String)>,
    /// The time of the last successful probe.
    pub last_healthy: Option<SystemTime>,
    /// The number of different identities that the address has had so far.
    pub generation: u64,
    /// The number of connections opened so far.
    pub connects: u64,
}

/// A change of state.
#[derive(Debug, Clone)]
pub struct Transition {
    /// The time of the change.
    pub at: SystemTime,
    /// The previous state.
    pub from: PeerState,
    /// The new state.
    pub to: PeerState,
    /// The cause of the change.
    pub reason: String,
}

/// The identity of a healthy endpoint and a channel to it.
pub struct Live<I> {
    /// A channel that only reaches the endpoint with this identity. Calls fail if the address belongs to another one.
    pub channel: Channel,
    /// The identity as of the last probe.
    pub identity: Arc<I>,
    /// See [`PeerStatus::generation`].
    pub generation: u64,
}

impl<I> Clone for Live<I> {
    fn clone(&self) -> Self {
        Self { channel: self.channel.clone(), identity: self.identity.clone(), generation: self.generation }
    }
}

/// An address. Clones share its state. It is kept connected as long as its [`crate::PeerSet`] contains it.
pub struct Peer<I> {
    shared: Arc<Shared<I>>,
}

impl<I> Clone for Peer<I> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<I> fmt::Debug for Peer<I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("address", self.address())
            .field("state", &self.status().state)
            .finish_non_exhaustive()
    }
}

struct Shared<I> {
    route: Arc<Route>,
    current: Arc<Current>,
    live: ArcSwapOption<Live<I>>,
    /// The last connection that was in use. It is kept after an ejection.
    last: ArcSwapOption<Connection>,
    /// The last identity. It is kept while the endpoint is not in use.
    identity: ArcSwapOption<I>,
    load: Load,
    status: watch::Sender<PeerStatus>,
    history: Mutex<VecDeque<Transition>>,
}

impl<I> Peer<I> {
    /// Returns the address.
    pub fn address(&self) -> &Address {
        &self.shared.current.address
    }

    /// Returns the way to the endpoint, for connections other than those of this peer.
    pub fn route(&self) -> &Route {
        &self.shared.route
    }

    /// Returns the identity of the endpoint and a channel to it, or `None` while the endpoint is not in use.
    ///
    /// Servers close connections when they reach a certain age. The endpoint then stays in use, and its channel waits,
    /// until a new connection has been opened and probed, or until the first attempt fails or is overdue.
    pub fn live(&self) -> Option<Live<I>> {
        self.shared.live.load().as_deref().cloned()
    }

    /// Returns a channel that always uses the current connection. Use [`Peer::live`] instead if responses are attributed to an identity.
    pub fn channel(&self) -> Channel {
        Channel::of_peer(self.shared.current.clone(), None)
    }

    /// Returns the last identity, even if the endpoint is not in use. `None` if it has never answered.
    pub fn identity(&self) -> Option<Arc<I>> {
        self.shared.identity.load_full()
    }

    /// Returns the status.
    pub fn status(&self) -> PeerStatus {
        self.shared.status.borrow().clone()
    }

    /// Returns a watch channel with the status. Every probe counts as a change.
    pub fn watch(&self) -> watch::Receiver<PeerStatus> {
        self.shared.status.subscribe()
    }

    /// Returns the most recent state changes, oldest first.
    pub fn history(&self) -> Vec<Transition> {
        self.shared.history.lock().iter().cloned().collect()
    }

    /// Returns the last connection of an endpoint that is not in use, if it is still open. If most replicas are
    /// ejected, the reason may be that the probes are wrong, or that all replicas are too busy to answer them, and they
    /// may still be able to serve requests.
    pub fn doubtful(&self) -> Option<Live<I>> {
        let connection = self.shared.last.load_full().filter(|connection| !connection.is_ended())?;
        let channel = Channel::bound(connection);
        let generation = self.status().generation;
        Some(Live { channel, identity: self.identity()?, generation })
    }

    /// Returns the load caused by calls of this process.
    pub fn load(&self) -> &Load {
        &self.shared.load
    }
}

/// A peer and its task, which ends when this is dropped.
pub(crate) struct RunningPeer<I> {
    pub(crate) peer: Peer<I>,
    task: JoinHandle<()>,
}

impl<I> Drop for RunningPeer<I> {
    fn drop(&mut self) {
        self.task.abort();
        self.peer.shared.live.store(None);
        self.peer.shared.last.store(None);
        self.peer.shared.current.in_use.send_replace(InUse::None("the endpoint was removed from the set".into()));
    }
}

/// State shared by all peers of a set.
pub(crate) struct Common<P> {
    pub(crate) dialer: Arc<Dialer>,
    pub(crate) probe: Arc<P>,
    pub(crate) config: PeerConfig,
    pub(crate) vitals: Vitals,
    /// Incremented whenever a peer changes.
    pub(crate) changes: watch::Sender<u64>,
    /// Set when a peer has been probed. The follower resets it and sends a change notification.
    pub(crate) probed: AtomicBool,
}

pub(crate) fn start<P: Probe>(route: Route, common: Arc<Common<P>>) -> RunningPeer<P::Identity> {
    let address = route.address().clone();
    let now = farview_host::now();
    let status = PeerStatus {
        state: PeerState::Connecting,
        since: now,
        last_error: None,
        last_healthy: None,
        generation: 0,
        connects: 0,
    };
    let in_use = watch::Sender::new(InUse::None("connecting".into()));
    let current = Arc::new(Current {
        address: address.clone(),
        in_use,
        open: Default::default(),
        failure: Default::default(),
        allowance: Mutex::new(FIRST_ALLOWANCE),
    });
    let shared = Arc::new(Shared {
        route: Arc::new(route),
        current,
        live: ArcSwapOption::empty(),
        last: ArcSwapOption::empty(),
        identity: ArcSwapOption::empty(),
        load: Load::default(),
        status: watch::Sender::new(status),
        history: Mutex::default(),
    });
    let (report, reports) = mpsc::channel(REPORTS);
    let task_state = PeerTask {
        address,
        machine: Machine::new(common.config, farview_host::seed(), Instant::now()),
        common,
        shared: shared.clone(),
        candidate: None,
        began: Instant::now(),
        connection: None,
        report,
        reports,
        generation: 0,
        probes: 0,
        replacing: false,
        serving_wait: None,
    };
    RunningPeer { peer: Peer { shared }, task: tokio::spawn(task_state.run()) }
}

/// The state of the task that maintains a peer.
struct PeerTask<P: Probe> {
    address: Address,
    common: Arc<Common<P>>,
    shared: Arc<Shared<P::Identity>>,
    machine: Machine,
    /// A new connection that has not been probed yet.
    candidate: Option<Arc<Connection>>,
    /// The time at which the last probe began, or the last attempt to connect had its turn.
    began: Instant,
    /// The current connection.
    connection: Option<Arc<Connection>>,
    report: mpsc::Sender<Report>,
    reports: mpsc::Receiver<Report>,
    generation: u64,
    probes: u32,
    /// Whether the last connection has just ended, without any failure since then.
    replacing: bool,
    /// Waits until an endpoint that reported NOT_SERVING reports SERVING.
    serving_wait: Option<ServingWait>,
}

/// Returns the connection on which the endpoint reported SERVING.
type ServingWait = Pin<Box<dyn Future<Output = Arc<Connection>> + Send>>;

/// A connection that is being opened.
type Dialling = BoxFuture<'static, Result<Connection, DialError>>;

enum Outcome<I> {
    /// The endpoint has addresses, and it is its turn.
    Dialling(Dialling),
    Overdue(Dialling),
    Dialled(Result<Connection, DialError>),
    Probed(Result<I, ProbeError>),
}

type Attempt<I> = Pin<Box<dyn Future<Output = Outcome<I>> + Send>>;

impl<P: Probe> PeerTask<P> {
    async fn run(mut self) {
        let mut attempt: Option<Attempt<P::Identity>> = None;
        loop {
            // An event has scheduled another action, so the current attempt is obsolete.
            if self.machine.next().is_some() {
                attempt = None;
            }
            let due = self.machine.next().map(|(at, _)| at);
            let connection = self.connection.clone();
            tokio::select! {
                () = sleep_until(due), if due.is_some() => attempt = self.begin(),
                outcome = attempt_result(&mut attempt), if attempt.is_some() => attempt = self.finished(outcome),
                () = ended(connection.as_ref()), if connection.is_some() => self.lost(),
                Some(report) = self.reports.recv() => self.reported(report),
                connection = wait_serving(&mut self.serving_wait), if self.serving_wait.is_some() => {
                    self.serving_wait = None;
                    if !connection.is_ended() {
                        self.candidate = Some(connection);
                        self.on(Event::Serves, "the endpoint reports that it is serving");
                    }
                }
            }
        }
    }

    fn begin(&mut self) -> Option<Attempt<P::Identity>> {
        let before = self.machine.state();
        let action = self.machine.begin()?;
        self.began = Instant::now();
        self.publish(before, "the backoff has ended");
        let address = self.address.clone();
        let common = self.common.clone();
        // A successful identity request is enough to prove that the endpoint is alive. Skipping every second health
        // check halves the cost of idle endpoints.
        self.probes = self.probes.wrapping_add(1);
        let with_health = self.candidate.is_some() || before != PeerState::Healthy || self.probes.is_multiple_of(2);
        let connection = self.candidate.clone().or_else(|| self.connection.clone());
        Some(match (action, connection) {
            (Action::Probe, Some(connection)) => Box::pin(async move {
                let channel = Channel::bound(connection);
                let config = &common.config;
                Outcome::Probed(probe::probe(&*common.probe, &address, channel, with_health, config).await)
            }),
            (Action::Dial, _) | (Action::Probe, None) => {
                let route = Arc::clone(&self.shared.route);
                Box::pin(async move {
                    match common.dialer.turn(&route).await {
                        Ok(turn) => Outcome::Dialling(async move { common.dialer.dial(&route, turn).await }.boxed()),
                        Err(error) => Outcome::Dialled(Err(error)),
                    }
                })
            }
        })
    }

    /// Returns the attempt that waits for a connection until it is overdue.
    fn wait_for(&self, mut dialling: Dialling, pause: Duration) -> Attempt<P::Identity> {
        let patience = pause + self.common.dialer.config().slow_connect + *self.shared.current.allowance.lock();
        Box::pin(async move {
            match tokio::time::timeout(patience, &mut dialling).await {
                Ok(dialled) => Outcome::Dialled(dialled),
                Err(_) => Outcome::Overdue(dialling),
            }
        })
    }

    /// Returns the rest of the attempt, if it continues.
    fn finished(&mut self, outcome: Outcome<P::Identity>) -> Option<Attempt<P::Identity>> {
        match outcome {
            Outcome::Dialling(dialling) => {
                self.began = Instant::now();
                return Some(self.wait_for(dialling, Duration::ZERO));
            }
            Outcome::Overdue(dialling) => {
                self.failed(DialError::TimedOut(self.began.elapsed()).to_string(), Event::DialOverdue);
                return Some(self.wait_for(dialling, self.common.config.retry_interval));
            }
            Outcome::Dialled(Ok(connection)) => {
                self.candidate = Some(Arc::new(connection));
                self.shared.status.send_modify(|status| status.connects += 1);
                self.on(Event::Connected, "connected");
            }
            Outcome::Dialled(Err(error)) => self.failed(error.to_string(), Event::DialFailed(error.failure())),
            Outcome::Probed(Ok(identity)) => self.probed(identity, self.began.elapsed()),
            Outcome::Probed(Err(error)) => {
                let probed = self.candidate.take().or_else(|| self.connection.clone());
                if let Some(connection) = probed.filter(|_| error.failure == Failure::Answered) {
                    self.serving_wait = Some(Box::pin(async {
                        probe::wait_until_serving(Channel::bound(Arc::clone(&connection))).await;
                        connection
                    }));
                }
                self.failed(error.problem, Event::ProbeFailed(error.failure));
            }
        }
        None
    }

    fn failed(&mut self, problem: String, event: Event) {
        let is_first = self.shared.status.borrow().last_error.is_none();
        self.shared.route.failed();
        self.note(problem.clone());
        self.on(event, &problem);
        // The endpoint has been tried, even if its state stays the same.
        if is_first {
            self.common.changes.send_modify(|n| *n += 1);
        }
    }

    fn probed(&mut self, identity: P::Identity, round_trip: Duration) {
        self.serving_wait = None;
        self.shared.route.succeeded();
        if let Some(candidate) = self.candidate.take() {
            *self.shared.current.allowance.lock() = MAX_ALLOWANCE.min(ALLOWED_ROUND_TRIPS * round_trip);
            // Reports about the previous connection do not apply to the new one.
            while self.reports.try_recv().is_ok() {}
            candidate.report_to(self.report.clone());
            self.shared.current.add(&candidate);
            self.connection = Some(candidate);
        }
        let Some(connection) = &self.connection else { return };
        let before = self.shared.identity.load_full();
        let new_party = before.as_ref().is_none_or(|before| !self.common.probe.is_same_party(before, &identity));
        if new_party {
            self.generation += 1;
            if before.is_some() {
                tracing::warn!(address = %self.address, generation = self.generation, "address reassigned to another endpoint");
            }
        }
        let identity = Arc::new(identity);
        let generation = self.generation;
        let channel = Channel::of_peer(self.shared.current.clone(), Some(generation));
        let live = Live { channel, identity: identity.clone(), generation };
        self.shared.identity.store(Some(identity));
        self.shared.last.store(Some(connection.clone()));
        self.shared.status.send_modify(|status| {
            status.last_healthy = Some(farview_host::now());
            status.generation = generation;
        });
        let before = self.machine.state();
        let reason = "probe succeeded";
        self.machine.on(Event::ProbeSucceeded, Instant::now());
        self.replacing = false;
        // The channel must be open before callers can choose the endpoint, and they must find it when they learn of the change.
        self.open_or_close(reason);
        self.shared.live.store(self.machine.state().is_usable().then(|| Arc::new(live)));
        self.publish(before, reason);
        match new_party {
            true => self.common.changes.send_modify(|n| *n += 1),
            false => self.common.probed.store(true, Ordering::Relaxed),
        }
    }

    fn lost(&mut self) {
        // A server that is silent has not asked for a new connection, so calls do not wait long for one.
        if self.connection.take().is_some_and(|connection| connection.is_frozen()) {
            *self.shared.current.allowance.lock() = Duration::ZERO;
        }
        self.note("connection lost".to_owned());
        self.on(Event::ConnectionLost, "connection lost");
    }

    fn reported(&mut self, report: Report) {
        if self.connection.as_ref().is_some_and(|connection| connection.id() == report.connection) {
            self.on(report.event, "calls failed");
        }
    }

    fn note(&self, problem: String) {
        self.shared.status.send_modify(|status| status.last_error = Some((farview_host::now(), problem)));
    }

    fn on(&mut self, event: Event, reason: &str) {
        let before = self.machine.state();
        let now = Instant::now();
        self.machine.on(event, now);
        self.replacing = match event {
            // Connections that keep ending immediately after they were opened are replaced with a delay, so the endpoint
            // counts as unavailable until then.
            Event::ConnectionLost => before.is_usable() && self.machine.next().is_some_and(|(at, _)| at <= now),
            Event::Connected | Event::CallSucceeded | Event::CallFailed(_) | Event::Serves => self.replacing,
            Event::ProbeSucceeded | Event::ProbeFailed(_) | Event::DialFailed(_) | Event::DialOverdue => false,
        };
        self.publish(before, reason);
    }

    /// Updates the channel and the health status according to the state.
    fn open_or_close(&self, reason: &str) {
        let state = self.machine.state();
        let in_use = match &self.connection {
            Some(connection) if state.is_usable() => InUse::Connection(connection.clone(), self.generation),
            _ if self.replacing => InUse::Replacing,
            _ => {
                self.shared.live.store(None);
                InUse::None(format!("{state}: {reason}").into())
            }
        };
        self.shared.current.in_use.send_if_modified(|current| {
            let changed = !current.is_same(&in_use);
            *current = in_use;
            changed
        });
        self.common.vitals.set(&self.address, state.is_usable() || self.replacing);
    }

    /// Publishes the state. If it has changed, also logs and records the change.
    fn publish(&self, from: PeerState, reason: &str) {
        self.open_or_close(reason);
        let to = self.machine.state();
        if from == to {
            return;
        }
        match to {
            PeerState::Ejected { .. } | PeerState::Probation
                if !matches!(from, PeerState::Ejected { .. } | PeerState::Probation) =>
            {
                tracing::warn!(address = %self.address, %from, reason, "endpoint ejected");
            }
            PeerState::Healthy if !from.is_usable() => {
                tracing::info!(address = %self.address, %from, "endpoint healthy")
            }
            _ => tracing::debug!(address = %self.address, %from, %to, reason, "endpoint state"),
        }
        let at = farview_host::now();
        let transition = Transition { at, from, to, reason: reason.to_owned() };
        {
            let mut history = self.shared.history.lock();
            if history.len() >= self.common.config.history {
                history.pop_front();
            }
            history.push_back(transition);
        }
        self.shared.status.send_modify(|status| (status.state, status.since) = (to, at));
        self.common.changes.send_modify(|n| *n += 1);
    }
}

async fn sleep_until(at: Option<Instant>) {
    if let Some(at) = at {
        tokio::time::sleep_until(at).await;
    }
}

async fn ended(connection: Option<&Arc<Connection>>) {
    if let Some(connection) = connection {
        connection.ended().await;
    }
}

async fn wait_serving(serving_wait: &mut Option<ServingWait>) -> Arc<Connection> {
    match serving_wait {
        Some(serving_wait) => serving_wait.await,
        None => std::future::pending().await,
    }
}

async fn attempt_result<I>(attempt: &mut Option<Attempt<I>>) -> Outcome<I> {
    match attempt {
        Some(attempt) => attempt.await,
        None => std::future::pending().await,
    }
}
