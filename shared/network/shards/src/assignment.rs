//! Determines the owners of each slot, and hands slots over to new owners.

use crate::Schemes;
use farview_model::Slots;
use farview_storeapi::ShardsInfo;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The identity of a member among those that divide the data.
#[derive(Debug, Clone)]
pub struct Member {
    /// Equal for all members that divide the same data.
    pub group: String,
    /// Unique name, unchanged after a restart.
    pub name: String,
    /// Number of owners of each slot.
    pub replicas: usize,
    /// Time to wait for a member that has disappeared before the others take over its slots. Slots that were handed over are served for half
    /// of this time, because queries poll the Info API only every few seconds.
    pub hold: Duration,
    /// Its zone, or an empty string. If all members have one, the first two owners of a slot are in different zones.
    pub zone: String,
}

/// The share of a member.
#[derive(Debug, Clone, Copy)]
pub struct Division {
    /// Number of members, including this one.
    pub members: usize,
    /// Slots whose data the member has loaded or should load.
    pub held: Slots,
    /// Slots that the member announces to queries.
    pub announced: Slots,
}

/// The last known state of another member.
#[derive(Debug, Clone, PartialEq)]
struct Other {
    announced: Slots,
    zone: String,
    is_leaving: bool,
    seen: Instant,
    live: bool,
}

/// Decides which slots this member holds and announces. Does no I/O: its input is what the other members announce.
#[derive(Debug)]
struct SlotAssignment {
    member: Member,
    others: BTreeMap<String, Other>,
    /// Slots whose data this member has loaded or should load.
    held: Slots,
    /// Slots whose data are loaded.
    loaded: Slots,
    announced: Slots,
    /// Slots that were handed over, with the time until which they are still served.
    draining: BTreeMap<u8, Instant>,
    /// Whether this member shuts down. Its slots then stay as they are.
    is_leaving: bool,
    /// Whether this member has stepped aside. It keeps its data for its return, but announces only the slots that no other member serves.
    is_aside: bool,
}

impl SlotAssignment {
    fn new(member: Member) -> Self {
        Self {
            member,
            others: BTreeMap::new(),
            held: Slots::NONE,
            loaded: Slots::NONE,
            announced: Slots::NONE,
            draining: BTreeMap::new(),
            is_leaving: false,
            is_aside: false,
        }
    }

    /// Updates the state of the other members, given the announcements of those that respond.
    fn update_others(&mut self, live: Vec<ShardsInfo>, now: Instant) {
        self.others.values_mut().for_each(|other| other.live = false);
        for ShardsInfo { member, slots, zone, is_leaving, .. } in live {
            self.others.insert(member, Other { announced: slots, zone, is_leaving, seen: now, live: true });
        }
        let hold = self.member.hold;
        self.others.retain(|_, other| other.live || !other.is_leaving && now.duration_since(other.seen) < hold);
    }

    fn owned_by(&self, name: &str) -> Slots {
        let staying = self.others.iter().filter(|(_, other)| !other.is_leaving);
        let others = staying.map(|(name, other)| (name.as_str(), other.zone.as_str()));
        let members: BTreeMap<&str, &str> = others.chain([(&*self.member.name, &*self.member.zone)]).collect();
        let Some(&zone) = members.get(name) else { return Slots::NONE };
        let names = members.keys().copied();
        let replicas = self.member.replicas;
        if replicas < 2
            || members.values().any(|other| other.is_empty())
            || members.values().all(|other| *other == zone)
        {
            return Slots::owned_by(name, names, replicas);
        }
        // The further owners of a slot are chosen among the members in other zones than that of the first owner.
        let as_further = members.iter().filter(|(_, other)| **other != zone).map(|(first, its_zone)| {
            let candidates = members.iter().filter(|(_, other)| *other != its_zone).map(|(name, _)| *name);
            Slots::owned_by(first, names.clone(), 1).intersection(Slots::owned_by(name, candidates, replicas - 1))
        });
        as_further.fold(Slots::owned_by(name, names.clone(), 1), Slots::union)
    }

    /// Returns the slots of the other members that respond and stay, if there are any.
    fn served_by_others(&self) -> Option<Slots> {
        let staying = self.others.values().filter(|other| other.live && !other.is_leaving);
        staying.map(|other| other.announced).reduce(Slots::union)
    }

    fn info(&self) -> ShardsInfo {
        let Member { group, name, zone, .. } = self.member.clone();
        // A member that is aside has a sibling, even if only that sibling can open connections.
        let handed_over = if self.is_aside { self.served_by_others().unwrap_or(Slots::ALL) } else { Slots::NONE };
        ShardsInfo {
            group,
            member: name,
            slots: self.announced.difference(handed_over),
            zone,
            is_leaving: self.is_leaving || self.is_aside,
            ..ShardsInfo::default()
        }
    }

    /// Acquires the slots that this member owns, and releases those that others have taken over.
    fn reassign(&mut self, now: Instant) {
        if self.is_leaving || self.is_aside {
            return;
        }
        let own = self.owned_by(&self.member.name);
        self.held = self.held.union(own);
        let going = self.held.difference(own);
        let mut taken = going;
        for (name, other) in &self.others {
            let theirs = self.owned_by(name);
            // A slot is taken over when each of its owners responds and announces it.
            taken = taken.difference(theirs.difference(if other.live { other.announced } else { Slots::NONE }));
        }
        // If a new owner disappears again, this member keeps the slot.
        self.draining.retain(|slot, _| taken.contains(*slot));
        for slot in taken.intersection(self.loaded).iter() {
            self.draining.entry(slot).or_insert(now + self.member.hold / 2);
        }
        let served: Slots = self.draining.iter().filter(|(_, until)| **until > now).map(|(slot, _)| *slot).collect();
        self.held = self.held.difference(taken.difference(served));
        self.draining.retain(|slot, _| served.contains(*slot));
        let draining: Slots = self.draining.keys().copied().collect();
        self.loaded = self.loaded.intersection(self.held);
        self.announced = self.loaded.difference(draining);
    }
}

/// The slots of this member, shared by all tasks.
#[derive(Clone)]
pub struct Shards(Arc<Inner>);

struct Inner {
    assignment: Mutex<SlotAssignment>,
    schemes: Mutex<Schemes>,
    /// Slots whose data to load; `None` until the other members have been contacted.
    held: watch::Sender<Option<Slots>>,
}

impl Shards {
    /// Creates the state of a member that holds no slots yet.
    pub fn new(member: Member) -> Self {
        Self::with_replica_labels(member, Vec::new())
    }

    /// Like [`Shards::new`], for a store whose slots do not depend on these external labels.
    pub fn with_replica_labels(member: Member, labels: Vec<String>) -> Self {
        let held = watch::Sender::new(None);
        let schemes = Mutex::new(Schemes::new(labels));
        Self(Arc::new(Inner { assignment: Mutex::new(SlotAssignment::new(member)), schemes, held }))
    }

    /// Returns the schemes by which blocks are put into slots. The receivers of [`Shards::held`] are notified when they change.
    pub fn schemes(&self) -> Schemes {
        self.0.schemes.lock().clone()
    }

    /// Updates the schemes, given the replica labels and the slots that the other members announce.
    pub(crate) fn update_schemes(&self, mut members: Vec<(Vec<String>, Slots)>) {
        let own = self.info();
        let hold = self.0.assignment.lock().member.hold;
        members.push((own.replica_labels, own.slots));
        if self.0.schemes.lock().update(&members, hold, Instant::now()) {
            tracing::info!("a member with other replica labels has joined, or all of them have left");
            self.0.held.send_modify(|_| {});
        }
    }

    /// Returns a receiver for the slots whose data to load; `None` until they are known.
    pub fn held(&self) -> watch::Receiver<Option<Slots>> {
        self.0.held.subscribe()
    }

    /// Reports that all data of these slots are loaded.
    pub fn has_loaded(&self, slots: Slots) {
        let mut assignment = self.0.assignment.lock();
        assignment.loaded = slots.intersection(assignment.held);
        assignment.reassign(Instant::now());
    }

    /// Returns the shard information to announce, without the identities of the data.
    pub fn info(&self) -> ShardsInfo {
        let replica_labels = self.0.schemes.lock().own.clone();
        ShardsInfo { replica_labels, ..self.0.assignment.lock().info() }
    }

    /// Sets the group of a member that did not know it at its start.
    pub fn set_group(&self, group: String) {
        self.0.assignment.lock().member.group = group;
    }

    /// Tells the other members to take over the slots of this one, which serves them until it stops.
    pub fn leave(&self) {
        self.0.assignment.lock().is_leaving = true;
    }

    /// Tells the other members to take over the slots of this one, or ends that.
    pub fn set_aside(&self, is_aside: bool) {
        self.0.assignment.lock().is_aside = is_aside;
    }

    /// Takes all slots, because no other member stays. It lasts until the next [`Self::update`].
    pub fn hold_all(&self) {
        self.0.held.send_replace(Some(Slots::ALL));
    }

    /// Returns whether members that stay still have to load slots that only leaving members serve.
    pub fn is_needed(&self) -> bool {
        let assignment = self.0.assignment.lock();
        assignment.served_by_others().is_some_and(|served| !served.contains_all(assignment.announced))
    }

    /// Divides the slots again, given the announcements of the other members.
    pub fn update(&self, live: Vec<ShardsInfo>) -> Division {
        let mut assignment = self.0.assignment.lock();
        let now = Instant::now();
        assignment.update_others(live, now);
        let held = assignment.held;
        let members = assignment.others.len() + 1;
        assignment.reassign(now);
        let division = Division { members, held: assignment.held, announced: assignment.announced };
        let before = held;
        let held = assignment.held;
        drop(assignment);
        if before != held {
            let took = held.difference(before).len();
            let left = before.difference(held).len();
            tracing::info!(members, held = held.len(), took, left, "the slots of this member changed");
        }
        self.0.held.send_if_modified(|known| known.replace(held) != Some(held));
        division
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOLD: Duration = Duration::from_secs(60);

    fn member(name: &str) -> Member {
        Member { group: "g".to_owned(), name: name.to_owned(), replicas: 2, hold: HOLD, zone: String::new() }
    }

    /// Simulates several stores, which by default see each other and load blocks immediately.
    struct World {
        now: Instant,
        stores: BTreeMap<&'static str, SlotAssignment>,
        /// Number of slots loaded so far.
        moved: u32,
    }

    impl World {
        fn new() -> Self {
            Self { now: Instant::now(), stores: BTreeMap::new(), moved: 0 }
        }

        fn start(&mut self, name: &'static str) {
            self.stores.insert(name, SlotAssignment::new(member(name)));
        }

        /// Simulates one round. Returns the slots that no store announces.
        fn round(&mut self, load: bool) -> Slots {
            self.now += Duration::from_secs(5);
            let announced: Vec<ShardsInfo> = self.stores.values().map(SlotAssignment::info).collect();
            for (name, store) in &mut self.stores {
                let mut live = announced.clone();
                live.retain(|other| other.member != *name);
                store.update_others(live, self.now);
                store.reassign(self.now);
                if load {
                    self.moved += store.held.difference(store.loaded).len();
                    store.loaded = store.held;
                    store.reassign(self.now);
                }
            }
            Slots::ALL.difference(self.stores.values().fold(Slots::NONE, |all, store| all.union(store.announced)))
        }

        /// Runs enough rounds for the division to become stable.
        fn settle(&mut self) {
            for _ in 0..30 {
                assert!(self.round(true).is_empty(), "every slot is announced");
            }
        }
    }

    #[test]
    fn single_store_serves_all_slots_and_shares_them_with_new_stores() {
        let mut world = World::new();
        world.start("a");
        world.settle();
        assert_eq!(world.stores["a"].announced, Slots::ALL);
        for name in ["b", "c", "d"] {
            world.start(name);
            world.settle();
        }
        for slot in 0..Slots::COUNT {
            let holders = world.stores.values().filter(|store| store.held.contains(slot)).count();
            assert_eq!(holders, 2, "slot {slot}");
        }
    }

    #[test]
    fn slots_are_released_only_after_the_new_owner_has_loaded_them() {
        let mut world = World::new();
        world.start("a");
        world.settle();
        world.start("b");
        world.start("c");
        for _ in 0..50 {
            assert!(world.round(false).is_empty(), "the old store announces everything until the new ones have loaded");
        }
        assert_eq!(world.stores["a"].announced, Slots::ALL);
        world.settle();
        assert_ne!(world.stores["a"].held, Slots::ALL);
    }

    #[test]
    fn removing_and_adding_a_store_moves_few_slots() {
        let mut world = World::new();
        for name in ["a", "b", "c", "d", "e"] {
            world.start(name);
            world.settle();
        }
        let copies = 2 * u32::from(Slots::COUNT);
        let most = copies * 13 / 50;
        world.moved = 0;
        world.stores.remove("e");
        for _ in 0..11 {
            assert!(world.round(true).is_empty(), "the second replica of each slot is announced");
        }
        assert_eq!(world.moved, 0, "no blocks move while a store is absent only briefly");
        world.settle();
        assert!(world.moved > 0 && world.moved <= most, "{} of {copies} moved", world.moved);
        world.moved = 0;
        world.start("e");
        world.settle();
        assert!(world.moved > 0 && world.moved <= most, "{} of {copies} moved", world.moved);
    }

    #[test]
    fn released_slots_are_served_for_a_while() {
        let mut world = World::new();
        world.start("a");
        world.settle();
        world.start("b");
        world.start("c");
        world.round(true);
        world.round(true);
        let store = &world.stores["a"];
        assert!(!store.draining.is_empty());
        let draining: Slots = store.draining.keys().copied().collect();
        assert!(store.loaded.contains_all(draining) && store.announced.intersection(draining).is_empty());
    }

    #[test]
    fn the_owners_of_a_slot_are_in_different_zones() {
        let mut world = World::new();
        for name in ["a1", "a2", "a3", "b1", "c1"] {
            world.stores.insert(name, SlotAssignment::new(Member { zone: name[..1].to_owned(), ..member(name) }));
        }
        (0..20).for_each(|_| _ = world.round(true));
        for slot in Slots::ALL.iter() {
            let owners = world.stores.values().filter(|store| store.held.contains(slot));
            let zones: Vec<&str> = owners.map(|store| store.member.zone.as_str()).collect();
            assert!(zones.len() == 2 && zones[0] != zones[1], "slot {slot}: {zones:?}");
        }
    }

    #[test]
    fn members_that_step_aside_announce_only_what_no_other_one_serves() {
        let mut world = World::new();
        ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
        (0..20).for_each(|_| _ = world.round(true));
        let before = world.stores["a"].info();
        let announced = |world: &World, name| world.stores[name].info().slots;
        ["a", "b"].into_iter().for_each(|name| world.stores.get_mut(name).unwrap().is_aside = true);
        world.round(false);
        let unloaded = Slots::ALL.difference(announced(&world, "c"));
        assert!(!unloaded.is_empty() && announced(&world, "a") == unloaded && announced(&world, "b") == unloaded);
        world.settle();
        assert_eq!(["a", "b", "c"].map(|name| announced(&world, name)), [Slots::NONE, Slots::NONE, Slots::ALL]);
        world.stores.values_mut().for_each(|store| store.is_aside = false);
        assert_eq!(world.stores["a"].info(), before, "it returns with its data");
    }

    #[test]
    fn leaving_members_serve_their_slots_while_the_others_load_them() {
        let mut world = World::new();
        ["a", "b", "c"].into_iter().for_each(|name| world.start(name));
        (0..20).for_each(|_| _ = world.round(true));
        ["a", "b"].into_iter().for_each(|name| world.stores.get_mut(name).unwrap().is_leaving = true);
        assert_eq!(world.round(false), Slots::NONE);
        assert_eq!(world.stores["c"].held, Slots::ALL, "it does not wait for the hold time");
        world.round(true);
        world.stores.retain(|_, store| !store.is_leaving);
        assert_eq!(world.round(false), Slots::NONE);
    }
}
