//! The state machine of an endpoint. It does no I/O: its inputs are events and the time, its outputs are the state and the next action.
//!
//! ```text
//!           connected          probed
//! Connecting ───────► Probing ───────► Healthy ◄──────────────┐
//!   ▲  │ refused 2×      │ failed 3×    │ ▲  first failure    │ probed
//!   │  │ failed 3×       │              ▼ │ probed            │
//!   │  └────────────► Ejected ◄─── Suspect (still used)       │
//!   │                  │   ▲ failed 3×                        │
//!   │ connection       │   └─────────────┐ failed once        │
//!   └─ lost in use     └────────────► Probation ──────────────┘
//! ```
//!
//! A new connection is probed before it is used. Two refused connections are enough to eject an endpoint, because they
//! are stronger evidence than timeouts. An ejected endpoint is tried again after a backoff, or as soon as it reports
//! that it is serving. The backoff doubles with each ejection until the endpoint has stayed healthy for at least as
//! long.
//!
//! An attempt to connect may take long. Each time that it is overdue counts as a failure, so that a dead endpoint goes
//! out of use long before the attempt ends.

use std::fmt;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use crate::PeerConfig;

/// The state of an endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    /// There is no connection, either because none has been opened yet or because it was lost.
    Connecting,
    /// There is a connection that has not been probed yet.
    Probing,
    /// In use.
    Healthy,
    /// In use, although the last check or call failed.
    Suspect {
        /// Number of consecutive failures.
        failures: u32,
    },
    /// Not in use.
    Ejected {
        /// The time of the next attempt.
        until: Instant,
        /// The duration of the ejection, without jitter.
        backoff: Duration,
    },
    /// Not in use, with a single attempt in progress.
    Probation,
}

impl PeerState {
    /// Returns whether calls may be sent to the endpoint.
    pub fn is_usable(self) -> bool {
        matches!(self, Self::Healthy | Self::Suspect { .. })
    }

    /// Returns the name of the state for metrics and the status page.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Probing => "probing",
            Self::Healthy => "healthy",
            Self::Suspect { .. } => "suspect",
            Self::Ejected { .. } => "ejected",
            Self::Probation => "probation",
        }
    }
}

impl fmt::Display for PeerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The kind of a failure, which determines the next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// The connection was refused.
    Refused,
    /// There was no answer in time. The connection may be dead, so the next attempt opens a new one.
    Silent,
    /// The connection broke. The next attempt opens a new one.
    Broken,
    /// The endpoint answered with an error or reported that it is not serving.
    Answered,
}

/// An event that can change the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A connection was opened.
    Connected,
    /// A connection could not be opened.
    DialFailed(Failure),
    /// The attempt to open a connection takes too long. It counts as a failure, and continues.
    DialOverdue,
    /// A probe succeeded.
    ProbeSucceeded,
    /// A probe failed.
    ProbeFailed(Failure),
    /// A call on the current connection was completed.
    CallSucceeded,
    /// A call on the current connection failed in a way that indicates a problem of the endpoint.
    CallFailed(Failure),
    /// The current connection ended.
    ConnectionLost,
    /// An endpoint that had reported that it is not serving now reports that it is.
    Serves,
}

/// The next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Open a new connection.
    Dial,
    /// Probe the newest connection.
    Probe,
}

/// Calls that fail within this time of each other count as a single failure.
const SAME_FAILURE_WINDOW: Duration = Duration::from_millis(100);

/// The state machine of one endpoint. The module documentation has a diagram.
#[derive(Debug)]
pub struct Machine {
    config: PeerConfig,
    state: PeerState,
    next: Option<(Instant, Action)>,
    probe_failures: u32,
    call_failures: u32,
    refusals: u32,
    last_call_failure: Option<Instant>,
    connected_at: Option<Instant>,
    /// The last time at which a connection ended immediately after one was opened.
    short_lived_at: Option<Instant>,
    healthy_since: Option<Instant>,
    last_backoff: Option<Duration>,
    /// The time at which the running attempt to connect became overdue.
    overdue_since: Option<Instant>,
    rng: SmallRng,
}

impl Machine {
    /// Creates the state machine of an endpoint that should be connected immediately. `seed` is used for the jitter.
    pub fn new(config: PeerConfig, seed: u64, now: Instant) -> Self {
        Self {
            config,
            state: PeerState::Connecting,
            next: Some((now, Action::Dial)),
            probe_failures: 0,
            call_failures: 0,
            refusals: 0,
            last_call_failure: None,
            connected_at: None,
            short_lived_at: None,
            healthy_since: None,
            last_backoff: None,
            overdue_since: None,
            rng: SmallRng::seed_from_u64(seed),
        }
    }

    /// Returns the state.
    pub fn state(&self) -> PeerState {
        self.state
    }

    /// Returns the next action and its time, or `None` while an attempt is in progress.
    pub fn next(&self) -> Option<(Instant, Action)> {
        self.next
    }

    /// Starts the action returned by [`Machine::next`]. Its result must be reported as an event.
    pub fn begin(&mut self) -> Option<Action> {
        let (_, action) = self.next.take()?;
        self.overdue_since = None;
        if matches!(self.state, PeerState::Ejected { .. }) {
            self.state = PeerState::Probation;
        }
        Some(action)
    }

    /// Handles an event.
    pub fn on(&mut self, event: Event, now: Instant) {
        match event {
            Event::Connected => {
                self.refusals = 0;
                self.connected_at = Some(now);
                if self.state == PeerState::Connecting {
                    self.state = PeerState::Probing;
                }
                self.next = Some((now, Action::Probe));
            }
            Event::DialOverdue => self.overdue(now),
            Event::ProbeSucceeded => self.healthy(now),
            Event::DialFailed(failure) | Event::ProbeFailed(failure) => self.failed(failure, now),
            Event::CallSucceeded => self.call_succeeded(),
            Event::CallFailed(failure) => self.call_failed(failure, now),
            Event::ConnectionLost => self.lost(now),
            // Probes immediately, without waiting for the end of the backoff.
            Event::Serves => self.next = Some((now, Action::Probe)),
        }
    }

    fn healthy(&mut self, now: Instant) {
        (self.probe_failures, self.call_failures, self.refusals) = (0, 0, 0);
        if self.state != PeerState::Healthy {
            self.healthy_since.get_or_insert(now);
        }
        self.state = PeerState::Healthy;
        let interval = self.config.probe_interval.mul_f64(self.rng.random_range(0.8..1.2));
        self.next = Some((now + interval, Action::Probe));
    }

    /// Takes an endpoint out of use if it may be dead. A distant one still gets its connection.
    fn overdue(&mut self, now: Instant) {
        self.overdue_since.get_or_insert(now);
        self.probe_failures += 1;
        if self.failures() >= self.config.failures {
            self.state = PeerState::Probation;
        }
    }

    /// Handles a failed connection attempt or probe.
    fn failed(&mut self, failure: Failure, now: Instant) {
        self.probe_failures += 1;
        self.refusals = if failure == Failure::Refused { self.refusals + 1 } else { 0 };
        let enough = self.failures() >= self.config.failures || self.refusals >= self.config.refusals;
        match self.state {
            PeerState::Probation => self.eject(failure, now),
            PeerState::Ejected { .. } => {}
            _ if enough => self.eject(failure, now),
            PeerState::Connecting | PeerState::Probing => {
                self.state = PeerState::Connecting;
                self.next = Some((now + self.config.retry_interval, Action::Dial));
            }
            PeerState::Healthy | PeerState::Suspect { .. } => {
                self.state = PeerState::Suspect { failures: self.failures() };
                // Opens a new connection even if the endpoint answered that it is not serving: behind a load balancer,
                // the new connection may reach another instance that is.
                self.next = Some((now + self.config.retry_interval, Action::Dial));
            }
        }
    }

    fn call_failed(&mut self, failure: Failure, now: Instant) {
        if !self.state.is_usable()
            || self.last_call_failure.is_some_and(|last| now.duration_since(last) < SAME_FAILURE_WINDOW)
        {
            return;
        }
        self.last_call_failure = Some(now);
        self.call_failures += 1;
        if self.failures() >= self.config.failures {
            self.eject(failure, now);
            return;
        }
        self.state = PeerState::Suspect { failures: self.failures() };
        // If an attempt is in progress, its result decides. Otherwise, probe immediately.
        if self.next.is_some() {
            let action = if failure == Failure::Answered { Action::Probe } else { Action::Dial };
            self.next = Some((now, action));
        }
    }

    fn call_succeeded(&mut self) {
        self.call_failures = 0;
        if let PeerState::Suspect { .. } = self.state {
            self.state = match self.probe_failures {
                0 => PeerState::Healthy,
                failures => PeerState::Suspect { failures },
            };
        }
    }

    /// Handles the end of the current connection. This is not a failure of the endpoint, because servers close
    /// connections when they reach a certain age. A pod behind a load balancer may also end at any moment. However, if
    /// connections repeatedly end immediately after they were opened, the next attempt is delayed to avoid a busy loop.
    fn lost(&mut self, now: Instant) {
        let short = self.connected_at.take().is_some_and(|at| now.duration_since(at) < self.config.retry_interval);
        if !self.state.is_usable() {
            return;
        }
        self.state = PeerState::Connecting;
        let is_repeated =
            short && self.short_lived_at.replace(now).is_some_and(|at| now - at < self.config.backoff_last);
        let at = if is_repeated { now + self.config.retry_interval } else { now };
        self.next = Some((at, Action::Dial));
    }

    fn eject(&mut self, failure: Failure, now: Instant) {
        let proven = self.healthy_since.take().map(|since| now.duration_since(since));
        let backoff = match (self.last_backoff, proven) {
            (Some(last), Some(proven)) if proven >= last => self.config.backoff_first,
            (Some(last), _) => farview_model::backoff(last, 1, self.config.backoff_last),
            (None, _) => self.config.backoff_first,
        };
        // Refused attempts are cheap, so the backoff stays short, and a restarted process is found quickly.
        let most = if failure == Failure::Refused { self.config.retry_interval } else { backoff };
        let backoff = backoff.min(most);
        self.last_backoff = Some(backoff);
        // A long attempt has already been a pause.
        let until = now.max(self.overdue_since.unwrap_or(now) + backoff.mul_f64(self.rng.random_range(1.0..1.5)));
        self.state = PeerState::Ejected { until, backoff };
        self.next = Some((until, Action::Dial));
    }

    fn failures(&self) -> u32 {
        self.probe_failures + self.call_failures
    }
}

#[cfg(test)]
mod tests;
