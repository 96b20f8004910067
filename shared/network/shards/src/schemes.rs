//! Lets stores work side by side that put the blocks into different slots, because their replica labels differ.
//!
//! A store that sees such a member serves each block in both slots. Every block is then served in its slot of the other scheme, whoever
//! owns that slot. This needs nothing from the other member, which may be of a version that knows only one scheme.

use farview_model::{Labels, Slots};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The schemes by which a store puts blocks into slots. A scheme is the sorted list of the external labels that it ignores.
#[derive(Debug, Clone, Default)]
pub struct Schemes {
    pub(crate) own: Vec<String>,
    /// The schemes of other members, with the time at which they were last needed.
    others: BTreeMap<Vec<String>, Instant>,
}

fn slot(scheme: &[String], external: &Labels, mint: i64) -> u8 {
    Slots::of_block(&external.without(|name| scheme.iter().any(|label| label == name)), mint)
}

impl Schemes {
    pub(crate) fn new(mut own: Vec<String>) -> Self {
        own.retain(|label| !label.is_empty());
        own.sort();
        own.dedup();
        Self { own, others: BTreeMap::new() }
    }

    /// Returns the slot of a block with these external labels that starts at `mint`, in ms. It is the same for all replicas.
    pub fn slot(&self, external: &Labels, mint: i64) -> u8 {
        slot(&self.own, external, mint)
    }

    /// Returns the further slots in which the block is served for other members.
    pub fn other_slots(&self, external: &Labels, mint: i64) -> Slots {
        let all: Slots = self.others.keys().map(|scheme| slot(scheme, external, mint)).collect();
        if all.is_empty() { all } else { all.difference([self.slot(external, mint)].into_iter().collect()) }
    }

    /// Takes the scheme and the announced slots of each member that responds, including this one. Returns whether the schemes have changed.
    ///
    /// Another scheme is kept until the members with this one have served all slots for the time `hold`, so that queries know them.
    pub(crate) fn update(&mut self, members: &[(Vec<String>, Slots)], hold: Duration, now: Instant) -> bool {
        let before: Vec<_> = self.others.keys().cloned().collect();
        let (alike, unlike): (Vec<_>, Vec<_>) = members.iter().partition(|(scheme, _)| *scheme == self.own);
        if alike.iter().fold(Slots::NONE, |all, (_, slots)| all.union(*slots)) != Slots::ALL {
            self.others.values_mut().for_each(|needed| *needed = now);
        }
        self.others.retain(|_, needed| now.duration_since(*needed) < hold);
        self.others.extend(unlike.into_iter().map(|(scheme, _)| (scheme.clone(), now)));
        !self.others.keys().eq(&before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slots_of_another_scheme_are_served_until_nobody_needs_them() {
        let own = vec!["replica".to_owned()];
        let mut schemes = Schemes::new(own.clone());
        let hold = Duration::from_secs(60);
        let start = Instant::now();
        let [a, b] = ["a", "b"].map(|replica| Labels::from_pairs([("cluster", "east"), ("replica", replica)]));
        assert_eq!(schemes.slot(&a, 0), schemes.slot(&b, 0));
        let half: Slots = (0..64).collect();
        let previous: Slots = [Slots::of_block(&a, 0)].into_iter().collect();
        for (seconds, members, expected) in [
            (0, vec![(own.clone(), half)], Slots::NONE),
            (1, vec![(own.clone(), Slots::ALL), (Vec::new(), half)], previous),
            // The other member restarts, and its slots are not loaded yet.
            (500, vec![(own.clone(), half)], previous),
            (559, vec![(own.clone(), Slots::ALL)], previous),
            (560, vec![(own.clone(), Slots::ALL)], Slots::NONE),
        ] {
            let before = schemes.other_slots(&a, 0);
            let has_changed = schemes.update(&members, hold, start + Duration::from_secs(seconds));
            assert_eq!((schemes.other_slots(&a, 0), has_changed), (expected, before != expected), "{seconds}");
        }
    }
}
