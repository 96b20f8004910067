//! The history of joins and leaves for the status page.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::fmt;
use std::time::SystemTime;

use crate::Address;

/// The reason why an address joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JoinReason {
    /// It is a static address in the configuration.
    Configured,
    /// It was returned by DNS.
    Answer,
}

/// The reason why an address left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaveReason {
    /// DNS returned other addresses without it.
    Answer,
    /// DNS repeatedly returned no addresses, and this one failed its health checks.
    AbsentAndDead,
    /// DNS has returned no addresses for longer than the hold time for healthy endpoints.
    HoldExpired,
    /// Its target was removed from the configuration.
    Unconfigured,
}

/// A join or a leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Movement {
    /// The address was added to the set.
    Joined(JoinReason),
    /// The address was removed from the set.
    Left(LeaveReason),
}

impl fmt::Display for Movement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joined(JoinReason::Configured) => "joined: configured",
            Self::Joined(JoinReason::Answer) => "joined: returned by DNS",
            Self::Left(LeaveReason::Answer) => "left: no longer returned by DNS",
            Self::Left(LeaveReason::AbsentAndDead) => "left: DNS returned no addresses and the endpoint is down",
            Self::Left(LeaveReason::HoldExpired) => "left: DNS returned no addresses for longer than the hold time",
            Self::Left(LeaveReason::Unconfigured) => "left: its target is no longer configured",
        })
    }
}

/// An entry of the history.
#[derive(Debug, Clone)]
pub struct Change {
    /// The time of the change.
    pub at: SystemTime,
    /// The target that the address belongs to, as configured.
    pub target: String,
    /// The address.
    pub address: Address,
    /// The type of the change and its reason.
    pub movement: Movement,
}

/// The most recent joins and leaves, newest last.
#[derive(Debug)]
pub struct History {
    lines: Mutex<VecDeque<Change>>,
    capacity: usize,
}

impl History {
    /// Creates a history that keeps the last `capacity` changes.
    pub fn new(capacity: usize) -> Self {
        Self { lines: Mutex::default(), capacity }
    }

    /// Returns the changes, oldest first.
    pub fn changes(&self) -> Vec<Change> {
        self.lines.lock().iter().cloned().collect()
    }

    pub(crate) fn push(&self, change: Change) {
        let mut lines = self.lines.lock();
        if lines.len() >= self.capacity {
            lines.pop_front();
        }
        lines.push_back(change);
    }
}
