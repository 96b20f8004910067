//! Distribution of blocks over stores: each block is in one of 128 slots, and each store serves some of the slots.
//!
//! The slot depends on the external labels of a block and on the two weeks that it is in. Compacted blocks are therefore in the same slot
//! as their sources. A query requests different slots from each store, so that no block is read twice.

use crate::Labels;
use std::fmt;
use std::str::FromStr;
use xxhash_rust::xxh64::{Xxh64, xxh64};

/// Length of the longest compacted blocks, in ms.
const WINDOW: i64 = 14 * 24 * 3600 * 1000;

/// A set of slots.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Slots(u128);

/// The text is not a set of slots.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a set of slots, expected hexadecimal digits")]
pub struct SlotsError(String);

impl Slots {
    /// Number of slots.
    pub const COUNT: u8 = 128;
    /// All slots.
    pub const ALL: Self = Self(u128::MAX);
    /// No slot.
    pub const NONE: Self = Self(0);

    /// Returns the slot of a block with these external labels that starts at `mint`, in ms. The result must be the same in all versions.
    pub fn of_block(external: &Labels, mint: i64) -> u8 {
        let mut hash = Xxh64::new(0);
        for (name, value) in external.iter() {
            for part in [name.as_bytes(), &[0xff], value.as_bytes(), &[0xff]] {
                hash.update(part);
            }
        }
        hash.update(&mint.div_euclid(WINDOW).to_le_bytes());
        (hash.digest() % u64::from(Self::COUNT)) as u8
    }

    /// Returns the slots that `member` owns if each slot has `replicas` owners among `members`. These are the members with the highest
    /// weights (rendezvous hashing, Thaler and Ravishankar 1998). If a member leaves or joins, only its own slots move.
    pub fn owned_by<'a>(member: &str, members: impl IntoIterator<Item = &'a str> + Clone, replicas: usize) -> Self {
        let weight = |name: &str, slot: u8| (xxh64(name.as_bytes(), u64::from(slot)), name.to_owned());
        let owns = |slot: &u8| {
            let own = weight(member, *slot);
            let ahead = members.clone().into_iter().filter(|other| *other != member && weight(other, *slot) > own);
            ahead.count() < replicas
        };
        (0..Self::COUNT).filter(owns).collect()
    }

    /// Returns those slots of `member` for which it has the highest weight of the `members` that have them.
    #[must_use]
    pub fn first_owned_by<'a>(self, member: &str, members: impl Iterator<Item = (&'a str, Self)> + Clone) -> Self {
        let is_first = |slot: &u8| {
            let owners = members.clone().filter(|(_, slots)| slots.contains(*slot)).map(|(name, _)| name);
            Self::owned_by(member, owners, 1).contains(*slot)
        };
        self.iter().filter(is_first).collect()
    }

    /// Returns whether the set contains a slot.
    pub fn contains(self, slot: u8) -> bool {
        slot < Self::COUNT && self.0 >> slot & 1 == 1
    }

    /// Returns whether the set contains all slots of `other`.
    pub fn contains_all(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: u8) {
        self.0 |= 1 << (slot % Self::COUNT);
    }

    /// Returns the slots that are in at least one of the sets.
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the slots that are in both sets.
    pub fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns the slots that are not in `other`.
    pub fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns the number of slots in the set.
    pub fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns the slots in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..Self::COUNT).filter(move |slot| self.contains(*slot))
    }
}

impl FromIterator<u8> for Slots {
    fn from_iter<I: IntoIterator<Item = u8>>(slots: I) -> Self {
        let mut all = Self::NONE;
        slots.into_iter().for_each(|slot| all.insert(slot));
        all
    }
}

impl fmt::Display for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Debug for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Slots({self})")
    }
}

impl FromStr for Slots {
    type Err = SlotsError;

    fn from_str(text: &str) -> Result<Self, SlotsError> {
        u128::from_str_radix(text, 16).map(Self).map_err(|_| SlotsError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners(members: &[&str], replicas: usize) -> Vec<Slots> {
        members.iter().map(|member| Slots::owned_by(member, members.iter().copied(), replicas)).collect()
    }

    #[test]
    fn each_slot_has_as_many_owners_as_wanted_and_each_member_its_share() {
        let members = ["a:1", "b:1", "c:1", "d:1", "e:1"];
        let owned = owners(&members, 2);
        for slot in 0..Slots::COUNT {
            assert_eq!(owned.iter().filter(|slots| slots.contains(slot)).count(), 2);
        }
        let fair = 2 * u32::from(Slots::COUNT) / 5;
        assert!(owned.iter().all(|slots| slots.len().abs_diff(fair) < fair / 2), "{owned:?}");
        assert_eq!(owners(&["only"], 2), [Slots::ALL]);
    }

    #[test]
    fn if_a_member_leaves_only_its_slots_move() {
        let before = owners(&["a", "b", "c", "d", "e"], 2);
        let after = owners(&["a", "b", "c", "d"], 2);
        for (before, after) in before.iter().zip(&after) {
            assert!(after.contains_all(*before));
        }
        let moved: u32 = before.iter().zip(&after).map(|(before, after)| after.difference(*before).len()).sum();
        assert_eq!(moved, before[4].len());
    }

    #[test]
    fn compacted_blocks_stay_in_their_slot_and_versions_agree() {
        let labels = Labels::from_pairs([("cluster", "east"), ("replica", "a")]);
        let start = 1_700_000_000_000_i64.div_euclid(WINDOW) * WINDOW;
        let slot = Slots::of_block(&labels, start);
        assert!((0..WINDOW).step_by(7_200_000).all(|offset| Slots::of_block(&labels, start + offset) == slot));
        assert_eq!(slot, 70, "with another slot, stores of different versions would not agree");
        let windows: Slots = (0..1_000).map(|n| Slots::of_block(&labels, start + n * WINDOW)).collect();
        assert!(windows.len() > 120, "{windows:?}");
    }

    #[test]
    fn slots_can_be_parsed_from_their_text() {
        let slots: Slots = [0, 5, 127].into_iter().collect();
        assert_eq!(slots.to_string().parse(), Ok(slots));
        assert_eq!(slots.iter().collect::<Vec<_>>(), [0, 5, 127]);
        assert!("x".parse::<Slots>().is_err() && "1ffffffffffffffffffffffffffffffff".parse::<Slots>().is_err());
    }
}
