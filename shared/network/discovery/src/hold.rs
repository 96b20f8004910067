//! Derives joins and leaves from DNS answers. It does no I/O: the health of endpoints and the time are arguments.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::{Address, Answer, JoinReason, LeaveReason, Movement};

/// Settings for keeping addresses that DNS no longer returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HoldConfig {
    /// Time for which healthy endpoints are kept if DNS returns no addresses. CoreDNS answers NXDOMAIN for a headless service
    /// without ready pods, so such an answer often means only a brief loss of readiness. Default 5 min.
    pub hold: Duration,
    /// Number of consecutive answers without addresses after which unhealthy endpoints are removed. Default 2.
    pub max_negatives: u32,
    /// Time without a successful lookup after which the set counts as stale. Default 1 h.
    pub stale_after: Duration,
}

impl Default for HoldConfig {
    fn default() -> Self {
        Self { hold: Duration::from_secs(300), max_negatives: 2, stale_after: Duration::from_secs(3600) }
    }
}

/// The current addresses of one target.
///
/// - If DNS returns addresses, they replace the set. Previous addresses that a [`crate::Gap`] can hide are kept.
/// - If DNS returns no addresses several times in a row, unhealthy endpoints are removed. After the hold time, all endpoints are removed.
/// - A failed lookup changes nothing.
#[derive(Debug, Default)]
pub struct HeldSet {
    known: BTreeSet<Address>,
    negatives: u32,
    negative_since: Option<Instant>,
    unknown_since: Option<Instant>,
    resolved: bool,
}

impl HeldSet {
    /// Returns the current addresses, sorted.
    pub fn addresses(&self) -> &BTreeSet<Address> {
        &self.known
    }

    /// Returns whether DNS has ever returned addresses.
    pub fn is_resolved(&self) -> bool {
        self.resolved
    }

    /// Returns the time since which all lookups have failed, or `None` if the last one succeeded.
    pub fn unknown_since(&self) -> Option<Instant> {
        self.unknown_since
    }

    /// Returns whether lookups have failed for so long that the set counts as stale.
    pub fn is_stale(&self, config: &HoldConfig, now: Instant) -> bool {
        self.unknown_since.is_some_and(|since| now.duration_since(since) >= config.stale_after)
    }

    /// Applies the answer to a lookup and returns the resulting changes.
    pub fn apply(
        &mut self,
        answer: &Answer<Vec<Address>>,
        config: &HoldConfig,
        alive: impl Fn(&Address) -> bool,
        now: Instant,
    ) -> Vec<(Address, Movement)> {
        match answer {
            Answer::Found { records, gap, .. } => {
                self.resolved = true;
                (self.negatives, self.negative_since, self.unknown_since) = (0, None, None);
                let listed: BTreeSet<_> = records.iter().cloned().collect();
                let joined = listed.difference(&self.known).map(|a| (a.clone(), Movement::Joined(JoinReason::Answer)));
                let left = self.known.iter().filter(|a| !listed.contains(*a) && !gap.may_hide(a));
                let left = left.map(|a| (a.clone(), Movement::Left(LeaveReason::Answer)));
                let moves: Vec<_> = joined.chain(left).collect();
                self.apply_moves(moves)
            }
            Answer::Absent => {
                self.unknown_since = None;
                self.negatives = self.negatives.saturating_add(1);
                let since = *self.negative_since.get_or_insert(now);
                let expired = now.duration_since(since) >= config.hold;
                let repeated = self.negatives >= config.max_negatives;
                let gone = self.known.iter().filter_map(|address| {
                    let reason = match expired {
                        true => LeaveReason::HoldExpired,
                        false if repeated && !alive(address) => LeaveReason::AbsentAndDead,
                        false => return None,
                    };
                    Some((address.clone(), Movement::Left(reason)))
                });
                let moves = gone.collect();
                self.apply_moves(moves)
            }
            Answer::Unavailable(_) => {
                self.unknown_since.get_or_insert(now);
                Vec::new()
            }
        }
    }

    fn apply_moves(&mut self, moves: Vec<(Address, Movement)>) -> Vec<(Address, Movement)> {
        for (address, movement) in &moves {
            match movement {
                Movement::Joined(_) => self.known.insert(address.clone()),
                Movement::Left(_) => self.known.remove(address),
            };
        }
        moves
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Gap, Unavailable};

    const A: &str = "10.0.0.1:1";
    const B: &str = "10.0.0.2:1";

    fn found(addresses: &[&str], gap: Gap) -> Answer<Vec<Address>> {
        let records = addresses.iter().map(|a| a.parse().unwrap()).collect();
        Answer::Found { records, ttl: Duration::from_secs(5), gap }
    }

    fn listed(set: &HeldSet) -> Vec<String> {
        set.addresses().iter().map(ToString::to_string).collect()
    }

    struct Simulation {
        set: HeldSet,
        now: Instant,
        alive: Vec<&'static str>,
    }

    impl Simulation {
        fn new() -> Self {
            let mut simulation = Self { set: HeldSet::default(), now: Instant::now(), alive: vec![A] };
            simulation.answer(&found(&[A, B], Gap::None));
            simulation
        }

        fn answer(&mut self, answer: &Answer<Vec<Address>>) -> Vec<(Address, Movement)> {
            let alive = self.alive.clone();
            self.now += Duration::from_secs(10);
            self.set.apply(answer, &HoldConfig::default(), |a| alive.contains(&a.to_string().as_str()), self.now)
        }
    }

    #[test]
    fn found_addresses_replace_the_set() {
        let mut simulation = Simulation::new();
        let moves = simulation.answer(&found(&[B, "10.0.0.3:1"], Gap::None));
        assert_eq!(listed(&simulation.set), [B, "10.0.0.3:1"]);
        assert_eq!(moves.len(), 2);
    }

    #[test]
    fn failed_lookups_change_nothing_until_the_set_is_stale() {
        let mut simulation = Simulation::new();
        for _ in 0..1000 {
            assert!(simulation.answer(&Answer::Unavailable(Unavailable::ServFail)).is_empty());
        }
        assert_eq!(listed(&simulation.set), [A, B]);
        assert!(simulation.set.is_stale(&HoldConfig::default(), simulation.now));
        simulation.answer(&found(&[A], Gap::None));
        assert!(!simulation.set.is_stale(&HoldConfig::default(), simulation.now));
    }

    #[test]
    fn the_second_empty_answer_removes_unhealthy_endpoints() {
        let mut simulation = Simulation::new();
        assert!(simulation.answer(&Answer::Absent).is_empty());
        let moves = simulation.answer(&Answer::Absent);
        assert_eq!(moves, [(B.parse().unwrap(), Movement::Left(LeaveReason::AbsentAndDead))]);
        assert_eq!(listed(&simulation.set), [A]);
    }

    #[test]
    fn healthy_endpoints_are_kept_for_the_hold_time() {
        let mut simulation = Simulation::new();
        for _ in 0..30 {
            simulation.answer(&Answer::Absent);
            assert!(simulation.set.addresses().contains(&A.parse().unwrap()));
        }
        let moves = simulation.answer(&Answer::Absent);
        assert_eq!(moves, [(A.parse().unwrap(), Movement::Left(LeaveReason::HoldExpired))]);
    }

    #[test]
    fn found_addresses_reset_the_hold_time() {
        let mut simulation = Simulation::new();
        for _ in 0..25 {
            simulation.answer(&Answer::Absent);
        }
        simulation.answer(&found(&[A], Gap::None));
        for _ in 0..25 {
            simulation.answer(&Answer::Absent);
        }
        assert_eq!(listed(&simulation.set), [A]);
    }

    #[test]
    fn addresses_that_a_gap_can_hide_are_kept() {
        let mut simulation = Simulation::new();
        simulation.answer(&found(&[A, "[::1]:1"], Gap::None));
        simulation.answer(&found(&["10.0.0.9:1"], Gap::V6));
        assert_eq!(listed(&simulation.set), ["10.0.0.9:1", "[::1]:1"]);
        simulation.answer(&found(&["10.0.0.8:1"], Gap::Any));
        assert_eq!(listed(&simulation.set), ["10.0.0.8:1", "10.0.0.9:1", "[::1]:1"]);
    }
}
