//! Decides whether a member steps aside. It does no I/O: the states of the members and the time are arguments.

use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Time for which a member has to be as good as its siblings before it returns.
const RECOVERY: Duration = Duration::from_secs(30);

/// A need that a member cannot reach.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fault {
    /// See [`Kind::weight`](crate::Kind::weight).
    pub(super) weight: u8,
    pub(super) error: String,
    /// See [`Kind::patience`](crate::Kind::patience).
    #[serde(skip)]
    pub(super) patience: Duration,
}

/// The needs of a member, by their names. A need that is in neither list is unknown to the member, or was not asked for.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reach {
    pub(super) faults: BTreeMap<String, Fault>,
    pub(super) reached: BTreeSet<String>,
}

impl Reach {
    /// Returns the faults that `other` does not have.
    fn faults_unlike<'a>(&'a self, other: &Self) -> impl Iterator<Item = (&'a String, &'a Fault)> {
        self.faults.iter().filter(|(need, _)| other.reached.contains(*need))
    }

    /// Compares the faults that only one of two members has, the heaviest first. `Greater` means that this member is worse off.
    fn compare(&self, other: &Self) -> Ordering {
        let weights = |one: &Self, other: &Self| {
            let mut weights = Vec::from_iter(one.faults_unlike(other).map(|(_, fault)| fault.weight));
            weights.sort_unstable_by(|a, b| b.cmp(a));
            weights
        };
        weights(self, other).cmp(&weights(other, self))
    }
}

/// The reason why a member is aside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reason {
    pub(super) need: String,
    pub(super) fault: Fault,
}

/// The state of the rule.
#[derive(Debug, Default)]
pub(super) struct Decision {
    /// The time since which some sibling has always been better off.
    worse_since: Option<Instant>,
    /// Set while the member is aside, with the last time at which a sibling was better off.
    aside: Option<(Reason, Instant)>,
}

impl Decision {
    /// Returns whether a sibling was better off in the last comparison.
    pub(super) fn is_worse(&self) -> bool {
        self.worse_since.is_some()
    }

    /// Compares a member with its siblings that are ready. Returns the reason if it has to be aside.
    pub(super) fn update(&mut self, own: &Reach, siblings: &[Reach], now: Instant) -> Option<&Reason> {
        let better = siblings.iter().filter(|sibling| own.compare(sibling).is_gt());
        let faults = better.flat_map(|sibling| own.faults_unlike(sibling));
        match faults.max_by_key(|(_, fault)| fault.weight) {
            Some((need, fault)) => {
                let since = *self.worse_since.get_or_insert(now);
                if self.aside.is_some() || now - since >= fault.patience {
                    self.aside = Some((Reason { need: need.clone(), fault: fault.clone() }, now));
                }
            }
            None => {
                self.worse_since = None;
                let is_needed = siblings.iter().all(|sibling| own.compare(sibling).is_lt());
                self.aside.take_if(|(_, last)| is_needed || now - *last >= RECOVERY);
            }
        }
        self.aside.as_ref().map(|(reason, _)| reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(5);
    const NEEDS: [(&str, u8); 4] = [("dns", 0), ("bucket", 1), ("query", 2), ("alertmanager", 2)];

    fn lacking(lacks: &[&str]) -> Reach {
        let mut reach = Reach::default();
        for (need, weight) in NEEDS {
            if lacks.contains(&need) {
                reach.faults.insert(need.to_owned(), Fault { weight, error: String::new(), patience: PATIENCE });
            } else {
                reach.reached.insert(need.to_owned());
            }
        }
        reach
    }

    /// Returns the need for which a member is aside after a long time.
    fn settled(own: &Reach, siblings: &[Reach]) -> Option<String> {
        let mut decision = Decision::default();
        let now = Instant::now();
        assert_eq!(decision.update(own, siblings, now), None, "a single failure is not enough");
        decision.update(own, siblings, now + PATIENCE).map(|reason| reason.need.clone())
    }

    #[test]
    fn a_member_steps_aside_only_for_a_sibling_that_is_better_off() {
        for (own, sibling, expected) in [
            (&["bucket"][..], &[][..], Some("bucket")),
            (&["bucket"], &["bucket"], None),
            (&[], &["bucket"], None),
            (&["bucket", "dns"], &["bucket"], Some("dns")),
            (&["alertmanager"], &["bucket", "dns"], Some("alertmanager")),
            (&["bucket", "dns"], &["alertmanager"], None),
            (&["query"], &["alertmanager"], None),
        ] {
            assert_eq!(settled(&lacking(own), &[lacking(sibling)]).as_deref(), expected, "{own:?} and {sibling:?}");
        }
        assert_eq!(settled(&lacking(&["bucket"]), &[]), None);
        assert_eq!(settled(&lacking(&["bucket"]), &[Reach::default()]), None, "the sibling does not know the need");
    }

    #[test]
    fn some_member_stays_whatever_the_faults() {
        let of_bits = |bits: u32| {
            let lacks = NEEDS.iter().enumerate().filter(|(bit, _)| bits >> bit & 1 == 1);
            lacking(&Vec::from_iter(lacks.map(|(_, (need, _))| *need)))
        };
        for bits in 0..1 << 12 {
            let members = [bits, bits >> 4, bits >> 8].map(of_bits);
            assert!(members.iter().any(|own| settled(own, &members).is_none()), "{members:?}");
        }
    }

    #[test]
    fn a_fault_that_comes_and_goes_starts_the_wait_again() {
        let mut decision = Decision::default();
        let start = Instant::now();
        for round in 0..10 {
            let own = lacking(if round % 2 == 0 { &["bucket"] } else { &[] });
            assert_eq!(decision.update(&own, &[lacking(&[])], start + PATIENCE * round), None);
        }
    }

    fn aside_at(now: Instant) -> Decision {
        let mut decision = Decision { worse_since: Some(now), aside: None };
        assert!(decision.update(&lacking(&["bucket"]), &[lacking(&[])], now + PATIENCE).is_some());
        decision
    }

    #[test]
    fn a_member_returns_when_it_has_worked_for_a_while() {
        let start = Instant::now();
        let mut decision = aside_at(start);
        let mut is_aside = |lacks, time| decision.update(&lacking(lacks), &[lacking(&[])], start + time).is_some();
        assert!(is_aside(&[], RECOVERY));
        assert!(is_aside(&["bucket"], RECOVERY + PATIENCE));
        assert!(is_aside(&[], 2 * RECOVERY), "the time counts from the last fault");
        assert!(!is_aside(&[], 2 * RECOVERY + PATIENCE));
    }

    #[test]
    fn a_member_returns_at_once_if_no_sibling_is_as_good() {
        let start = Instant::now();
        assert_eq!(aside_at(start).update(&lacking(&["bucket"]), &[], start + PATIENCE), None);
        assert_eq!(aside_at(start).update(&lacking(&[]), &[lacking(&["query"])], start + PATIENCE), None);
    }
}
