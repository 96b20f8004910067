use super::coverage::gaps;
use super::*;
use farview_model::time::unix_millis;
use farview_model::{Matcher, Slots};
use farview_proto::thanos::info::{HashShard, ShardBlock};
use farview_storeapi::{Extent, Holding, RuleSet, ShardsInfo, StoreInfo, TsdbInfo};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const START: i64 = 1_000 * DAY;
const NOTHING: [&str; 0] = [];

/// Returns an announcement. Label sets have the form `cluster/replica`.
fn info(component: &str, sets: &[&str], mint: i64, maxt: i64) -> EndpointInfo {
    let labels = |set: &&str| Labels::from_pairs(["cluster", "replica"].into_iter().zip(set.split_terminator('/')));
    let range = TimeRange::new(mint, maxt);
    EndpointInfo {
        label_sets: sets.iter().map(labels).collect(),
        component: component.to_owned(),
        store: Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs: vec![] }),
        ..EndpointInfo::default()
    }
}

fn up(address: &str, info: EndpointInfo) -> Member {
    Member::up(address, Arc::new(EndpointInfo { instance_id: address.to_owned(), ..info }))
}

fn down(address: &str) -> Member {
    Member::down(address, "refused")
}

fn sidecar_from(address: &str, set: &str, mint: i64) -> Member {
    up(address, info("sidecar", &[set], mint, i64::MAX))
}

fn sidecar(address: &str, set: &str) -> Member {
    sidecar_from(address, set, START - DAY)
}

fn store(address: &str, sets: &[&str], blocks: &str) -> Member {
    up(
        address,
        EndpointInfo { data_identity: blocks.to_owned(), ..info("store", sets, START - 30 * DAY, START - 2 * HOUR) },
    )
}

fn shard(address: &str, group: &str, slots: Slots) -> Member {
    let shards = Some(ShardsInfo { group: group.to_owned(), slots, ..ShardsInfo::default() });
    up(address, EndpointInfo { shards, ..info("store", &["west"], 0, START) })
}

fn query(address: &str, sets: &[&str]) -> Member {
    up(address, info("query", sets, 0, i64::MAX))
}

/// A query service with a clock.
struct Service {
    ledger: Ledger,
    names: Vec<Name>,
    now: SystemTime,
}

impl Service {
    fn new() -> Self {
        Self::start(Vec::new(), SystemTime::UNIX_EPOCH + Duration::from_millis(START as u64))
    }

    fn start(names: Vec<Name>, now: SystemTime) -> Self {
        let mut ledger = Ledger::new(Duration::from_secs(900), vec!["replica".to_owned()], now);
        ledger.observe(&names, now);
        Self { ledger, names, now }
    }

    /// Starts a sibling whose clock is an hour ahead.
    fn sibling(&self) -> Self {
        let mut sibling = Self::start(self.names.clone(), self.now + Duration::from_secs(3_600));
        sibling.ask(self);
        sibling
    }

    fn ask(&mut self, other: &Self) {
        let text = serde_json::to_string(&other.ledger.share(true, other.now)).unwrap();
        self.ledger.learn(&serde_json::from_str(&text).unwrap(), self.now);
    }

    fn set(&mut self, name: &str, members: impl Into<Vec<Member>>) -> &mut Self {
        self.names.retain(|known| known.name != name);
        self.names.push(Name { name: name.to_owned(), members: members.into(), ..Name::default() });
        self.wait(0)
    }

    fn wait(&mut self, millis: i64) -> &mut Self {
        self.now += Duration::from_millis(millis as u64);
        self.ledger.observe(&self.names, self.now);
        self
    }

    fn missing(&self, criteria: EndpointCriteria<'_>) -> Vec<Missing> {
        let criteria = EndpointCriteria { replica_labels: &self.ledger.replica_labels, ..criteria };
        self.ledger.missing(&available(&self.names), &criteria, self.now)
    }

    /// Returns the addresses in the warnings for a time range, and those in the infos in parentheses.
    fn between(&self, mint: i64, maxt: i64) -> Vec<String> {
        let missing = self.missing(EndpointCriteria { range: TimeRange::new(mint, maxt), ..EndpointCriteria::ALL });
        missing
            .into_iter()
            .map(|one| if one.replica_answers { format!("({})", one.address) } else { one.address })
            .collect()
    }

    fn named(&self) -> Vec<String> {
        self.between(i64::MIN, i64::MAX)
    }

    fn recent(&self) -> Vec<String> {
        self.between(unix_millis(self.now) - 5 * MINUTE, unix_millis(self.now))
    }

    fn forget(&mut self, address: &str) -> Result<(), Refusal> {
        self.ledger.forget(address, self.now)
    }
}

#[test]
fn an_endpoint_that_announces_all_times_has_no_history() {
    for (component, mint) in [("sidecar", 0), ("sidecar", -62_167_219_200_000), ("query", i64::MIN)] {
        let unknown = || up("b", info(component, &["east/b"], mint, i64::MAX));
        let mut service = Service::new();
        service.set("b", [unknown()]).set("stores", [store("s", &["east/a", "east/b"], "blocks")]);
        service.set("stores", []);
        assert_eq!(service.between(START - 3 * DAY, START - 2 * DAY), ["s", "s"], "{component} {mint}");
        assert_eq!(service.recent(), NOTHING);

        let mut service = Service::new();
        service.set("b", [unknown()]).set("a", [sidecar("a", "east/a")]).wait(10 * MINUTE).set("a", [down("a")]);
        assert_eq!(service.between(START - HOUR, START), ["a"], "{component} {mint}");
        assert_eq!(service.recent(), ["(a)"]);
    }
}

#[test]
fn a_lost_cluster_is_missing_for_as_long_as_it_is_configured() {
    let mut service = Service::new();
    service.set("east", [query("e", &["east"])]).set("west", [query("w", &["west"])]);
    assert_eq!(service.set("west", [down("w")]).wait(365 * DAY).recent(), ["w"]);
    assert_eq!(service.set("west", []).wait(365 * DAY).recent(), ["w"]);
    let matchers = [Matcher::equal("cluster", "east")];
    assert_eq!(service.missing(EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }), []);
    assert_eq!(service.between(-9, -1), NOTHING);
    assert_eq!(service.forget("w"), Err(Refusal::Configured("west".to_owned())));
    service.names.pop();
    assert_eq!(service.wait(1).named(), NOTHING);
    assert_eq!(service.ledger.size(), 1);
}

#[test]
fn a_receiver_stands_in_only_for_the_samples_in_its_memory() {
    let receiver = |instance: &str, slots| {
        let mut info = info("receive", &["", "edge"], START - DAY, i64::MAX);
        let held = TsdbInfo { labels: info.label_sets[1].clone(), range: TimeRange::new(START - 3 * HOUR, i64::MAX) };
        info.store.as_mut().unwrap().tsdbs.push(held);
        let shards = Some(ShardsInfo { group: "journal".to_owned(), slots, ..ShardsInfo::default() });
        Member::up("r", Arc::new(EndpointInfo { shards, instance_id: instance.to_owned(), ..info }))
    };
    let mut service = Service::new();
    service.set("receivers", [receiver("first", Slots::ALL)]).set("stores", [store("s", &["edge"], "1")]);
    service.set("sidecars", [sidecar("p", "")]).set("receivers", [receiver("second", Slots::NONE)]);
    assert_eq!(service.between(START - 9 * HOUR, START - 8 * HOUR), ["r"], "it may have late samples");
    service.set("receivers", [receiver("second", Slots::ALL)]).set("stores", [down("s")]);
    assert_eq!(service.between(START - 3 * HOUR, START), NOTHING);
    assert_eq!(service.between(START - 9 * HOUR, START), ["s"]);
    assert_eq!(service.set("sidecars", [down("p")]).recent(), ["p"]);
}

#[test]
fn a_lost_store_is_expected_to_have_the_samples_that_a_receiver_has_dropped() {
    let receiver = |held_from| {
        let mut info = info("receive", &["", "edge"], held_from - DAY, i64::MAX);
        let held = TsdbInfo { labels: info.label_sets[1].clone(), range: TimeRange::new(held_from, i64::MAX) };
        info.store.as_mut().unwrap().tsdbs.push(held);
        let shards = Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
        up("r", EndpointInfo { shards, ..info })
    };
    let mut service = Service::new();
    service.set("receivers", [receiver(START)]).set("stores", [store("s", &["west"], "1")]).set("stores", [down("s")]);
    let matchers = [Matcher::equal("cluster", "edge")];
    let criteria = || EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL };
    assert_eq!(service.missing(criteria()), []);
    service.wait(4 * HOUR).set("receivers", [receiver(START + 2 * HOUR)]);
    let gaps: Vec<_> = service.missing(criteria()).into_iter().map(|one| (one.address, one.gaps)).collect();
    assert_eq!(gaps, [("s".to_owned(), vec![TimeRange::new(START - DAY, START + 2 * HOUR - 1)])]);
    assert_eq!(service.set("stores", [store("s", &["edge", "west"], "2")]).named(), NOTHING);
}

#[test]
fn a_ruler_does_not_stand_in_for_a_prometheus_with_the_same_labels() {
    let mut service = Service::new();
    service.set("rulers", [up("r", info("rule", &["west"], START - DAY, i64::MAX))]);
    service.set("sidecars", [sidecar("p", "west")]);
    assert_eq!(service.set("sidecars", [down("p")]).recent(), ["p"]);
}

#[test]
fn names_and_addresses_are_missing_from_the_start() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west"), Member::down("b", "")]).set("stores", []);
    assert_eq!(service.named(), ["b", "stores"]);
    assert_eq!(service.wait(DAY).sibling().named(), ["b", "stores"]);
    assert_eq!(service.forget("stores"), Err(Refusal::Configured("stores".to_owned())));
    service.forget("b").unwrap();
    assert_eq!(service.wait(99 * DAY).sibling().named(), ["stores"]);
}

#[test]
fn without_a_time_of_expectation_only_strict_names_are_expected() {
    let mut service = Service::new();
    service.ledger.expect_for = Duration::ZERO;
    service.set("a", [sidecar("a", "west")]).set("b", [sidecar("b", "east")]).set("empty", []);
    service.names[0] = Name { members: vec![down("a")], strict: true, ..service.names[0].clone() };
    assert_eq!(service.set("b", [down("b")]).named(), ["a"]);
    assert_eq!(service.wait(DAY).named(), ["a"]);
}

#[test]
fn a_member_that_left_is_missing_in_all_siblings_until_it_is_gone_for_good() {
    let both = [sidecar("a", "west"), sidecar("b", "east")];
    let mut one = Service::new();
    assert_eq!(one.set("sidecars", &both[..]).set("sidecars", &both[..1]).wait(99 * DAY).recent(), ["b"]);
    let mut two = one.sibling();
    assert_eq!(two.recent(), ["b"]);
    assert_eq!(two.forget("a"), Err(Refusal::NotMissing("a".to_owned())));
    assert_eq!((two.forget("b"), two.forget("b")), (Ok(()), Ok(())));
    two.ask(&one);
    one.ask(&two);
    assert_eq!([one.named(), two.named()], [NOTHING; 2]);
    // The declaration does not apply to a later loss.
    one.wait(1_000).set("sidecars", &both[..]).set("sidecars", &both[..1]).ask(&two);
    assert_eq!(one.named(), ["b"]);
    assert_eq!(one.sibling().named(), ["b"]);
    assert_eq!(two.wait(31 * DAY).ledger.size(), 1);
}

#[test]
fn a_replica_answers_while_a_new_pod_replays_its_log() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a1", "west/a"), sidecar("b", "west/b")]);
    service.set("sidecars", [down("a2"), sidecar("b", "west/b")]).wait(HOUR);
    assert_eq!(service.named(), ["(a1)", "(a2)"]);
    assert_eq!(service.sibling().named(), ["(a1)", "(a2)"]);
    let without_deduplication = service.ledger.missing(&available(&service.names), &EndpointCriteria::ALL, service.now);
    assert!(!without_deduplication[0].replica_answers);
    assert_eq!(service.set("sidecars", [sidecar_from("a2", "west/a", START), sidecar("b", "west/b")]).named(), NOTHING);
    // The next loss is reported with the new address and its own duration.
    service.wait(MINUTE).set("sidecars", [sidecar("b", "west/b")]).wait(80_000);
    let text = service.missing(EndpointCriteria::ALL)[0].text(service.now);
    assert!(text.starts_with(r#"sidecar a2 with {cluster="west", replica="a"} is missing for 80s"#), "{text}");
}

#[test]
fn the_store_answers_for_old_data_while_the_only_prometheus_restarts() {
    let mut service = Service::new();
    service.set("stores", [store("s", &["west"], "x")]).set("sidecars", [sidecar("a1", "west")]);
    assert_eq!(service.set("sidecars", [down("a2")]).recent(), ["a1", "(a2)"]);
    assert_eq!(service.between(0, START - 3 * HOUR), ["(a2)"]);
}

#[test]
fn an_additional_member_that_never_answers_becomes_a_warning() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west")]);
    assert_eq!(service.set("sidecars", [sidecar("a", "west"), down("b")]).named(), ["(b)"]);
    assert_eq!(service.wait(HOUR).named(), ["b"]);
}

#[test]
fn sidecars_never_replace_a_lost_store() {
    let mut service = Service::new();
    service
        .set("stores", [store("s", &["west/a"], "x")])
        .set("sidecars", [sidecar("a", "west/a"), sidecar("b", "west/b")]);
    service.set("stores", []).wait(60 * DAY);
    assert_eq!(service.between(START - HOUR, i64::MAX), NOTHING);
    assert_eq!(service.between(START - 9 * DAY, START - 8 * DAY), ["s"]);
    // The bucket has the blocks that Prometheus deletes, also with labels that the store has never announced.
    service.set("sidecars", [sidecar("a", "west/a"), sidecar_from("b", "west/b", START + 50 * DAY)]);
    assert_eq!(service.between(START + DAY, START + 2 * DAY), ["(s)"]);
    assert_eq!(service.recent(), NOTHING);
}

#[test]
fn the_bucket_of_a_lost_store_keeps_growing() {
    let mut service = Service::new();
    service.set("stores", [store("s", &["west"], "x")]).set("empty", [up("e", info("store", &[], i64::MAX, i64::MIN))]);
    assert_eq!(service.set("stores", []).set("empty", []).recent(), NOTHING);
    assert_eq!(service.wait(9 * DAY).between(START + DAY, START + 2 * DAY), ["s", "empty"]);
}

#[test]
fn a_store_is_replaced_by_its_replica_or_successor_but_not_by_one_with_other_blocks() {
    let store = |address, blocks| store(address, &["west"], blocks);
    let mut service = Service::new();
    service.set("stores", [store("a", "x"), store("b", "x"), store("c", "z")]).wait(MINUTE);
    assert_eq!(service.set("stores", [down("a"), store("b", "y"), store("c", "z")]).wait(DAY).named(), NOTHING);
    assert_eq!(service.set("stores", [store("b", "y")]).wait(DAY).named(), ["c"]);
    assert_eq!(service.set("stores", [store("b2", "y2")]).named(), ["c"]);
    assert_eq!(service.set("stores", [store("b2", "y2"), store("b3", "y2")]).sibling().named(), ["c"]);
    assert_eq!(service.set("stores", [store("b2", "y2"), store("b3", "y2"), store("c2", "z2")]).named(), NOTHING);
}

#[test]
fn rulers_that_shared_a_journal_are_replaced_by_those_of_thanos() {
    let of_farview = |address| {
        let shards = Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
        up(address, EndpointInfo { shards, ..info("rule", &["all/a", "all/b"], 0, i64::MAX) })
    };
    let of_thanos = |address, set| Member::up(address, Arc::new(info("rule", &[set], START, i64::MAX)));
    let mut service = Service::new();
    service.set("rulers", [of_farview("a"), of_farview("b")]).wait(MINUTE);
    service.set("rulers", [of_thanos("a", "all/a"), of_farview("b")]).wait(MINUTE);
    assert_eq!(service.set("rulers", [of_thanos("a", "all/a"), of_thanos("b", "all/b")]).named(), ["b", "b"]);
    let store = EndpointInfo { flushed_members: vec!["b".to_owned()], ..info("store", &["all/a", "all/b"], 0, START) };
    assert_eq!(service.set("stores", [up("s", store)]).named(), NOTHING);
}

#[test]
fn slots_are_missing_until_a_store_has_loaded_them() {
    let half: Slots = (0..64).collect();
    let first = shard("a", "g", half);
    let rest = Slots::ALL.difference(half);
    let mut service = Service::new();
    assert_eq!(service.set("stores", [first.clone(), shard("b", "g", Slots::NONE)]).named(), ["b"]);
    assert_eq!(service.set("stores", [first.clone(), shard("b", "g", rest), down("c")]).named(), NOTHING);
    assert_eq!(service.set("stores", [first, shard("c", "g", Slots::NONE)]).wait(DAY).named(), ["b"]);
    assert_eq!(service.set("stores", [shard("a", "g", Slots::ALL)]).named(), NOTHING);
    assert_eq!(service.set("stores", [shard("d", "other flags", Slots::ALL)]).named(), NOTHING);
}

#[test]
fn retention_and_changed_labels_leave_no_warning_behind() {
    let mut service = Service::new();
    service.set("stores", [store("s", &["old", "west"], "x")]).set("sidecars", [sidecar("a", "west")]);
    service.set("stores", [store("s", &["west"], "y")]).set("sidecars", [sidecar("b", "renamed")]);
    assert_eq!(service.named(), ["a", "s"]);
    assert_eq!(service.wait(16 * MINUTE).named(), NOTHING);
    assert_eq!(service.ledger.size(), 2);
}

#[test]
fn a_server_that_returns_with_other_labels_and_another_address_counts_as_lost() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a1", "west")]).set("sidecars", [down("a1")]).wait(9 * DAY);
    service.set("sidecars", [sidecar_from("a2", "renamed", START + 8 * DAY)]);
    assert_eq!(service.wait(99 * DAY).recent(), ["a1"]);
    service.forget("a1").unwrap();
    assert_eq!(service.named(), NOTHING);
}

#[test]
fn another_server_at_the_same_address_replaces_nothing() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west"), sidecar("b", "east")]);
    let moved = Member { address: "a".to_owned(), ..sidecar("b2", "east") };
    let missing = service.set("sidecars", [moved]).wait(DAY).missing(EndpointCriteria::ALL);
    assert_eq!(missing.iter().map(|one| one.labels.get("cluster")).collect::<Vec<_>>(), [Some("west")]);
}

#[test]
fn only_the_query_service_that_announced_a_source_can_withdraw_it() {
    let mut service = Service::new();
    service.set("lower", [query("q", &["", "east", "north", "west"])]);
    assert_eq!(service.set("lower", [query("q", &["", "east", "west"])]).named(), NOTHING);
    assert_eq!(service.set("lower", [query("q2", &["east"])]).wait(DAY).named(), ["q"]);
    assert_eq!(service.set("lower", [query("q2", &["east", "west"])]).named(), NOTHING);
    let thanos = |sets| [Member::up("t", Arc::new(info("query", sets, 0, i64::MAX)))];
    assert_eq!(service.set("t", thanos(&["a", "b"])).set("t", thanos(&["a"])).wait(DAY).named(), ["t"]);
}

#[test]
fn a_removed_replica_is_expected_until_the_bucket_has_its_samples() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west/a"), sidecar("b", "west/b")]).set("s", [store("s", &["west/b"], "x")]);
    assert_eq!(service.set("sidecars", [sidecar("a", "west/a")]).wait(HOUR).named(), ["(b)"]);
    let later = sidecar_from("a", "west/a", START + 2 * DAY);
    assert_eq!(service.wait(3 * DAY).set("sidecars", [later]).named(), ["(b)"]);
    assert_eq!(service.set("s", [up("s", info("store", &["west/b"], 0, START))]).named(), NOTHING);
}

#[test]
fn a_new_replica_does_not_replace_the_samples_that_the_bucket_lacks() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west/a"), sidecar("b", "west/b")]).set("s", [store("s", &["west/b"], "x")]);
    service.set("sidecars", [sidecar("a", "west/a"), sidecar_from("c", "west/c", START)]).wait(30 * DAY);
    let later = |address, set| sidecar_from(address, set, START + 28 * DAY);
    service.set("sidecars", [later("a", "west/a"), later("c", "west/c")]);
    assert_eq!((service.between(START - HOUR, START).len(), service.recent().len()), (1, 0));
    service.forget("b").unwrap();
    assert_eq!(service.named(), NOTHING);
}

#[test]
fn a_store_does_not_replace_a_prometheus_that_accepts_late_samples() {
    let late = |address, set| {
        let mut info = info("sidecar", &[set], START - DAY, i64::MAX);
        let extents = vec![Extent::raw(TimeRange::new(START - 2 * DAY, i64::MAX))];
        info.leaf = Some(vec![Holding { labels: info.label_sets[0].clone(), extents }]);
        up(address, info)
    };
    let mut service = Service::new();
    service.set("s", [up("s", info("store", &["east/a", "east/b", "west/c"], 0, START))]);
    service.set("east", [late("a", "east/a"), late("b", "east/b")]).set("west", [late("c", "west/c")]);
    service.set("east", [late("b", "east/b")]).set("west", [down("c")]).wait(HOUR);
    assert_eq!(service.sibling().between(START - 40 * HOUR, START - 30 * HOUR), ["(a)", "c"]);
    assert_eq!(service.between(0, START - 3 * DAY), NOTHING);
}

#[test]
fn a_store_does_not_replace_the_head_of_a_replica_with_a_fast_clock() {
    let until = START + 2 * DAY;
    let mut fast = info("sidecar", &["west/b"], START - DAY, i64::MAX);
    let extents = [TimeRange::new(START - DAY, until), TimeRange::new(until + 1, i64::MAX)].map(Extent::raw).into();
    fast.leaf = Some(vec![Holding { labels: fast.label_sets[0].clone(), extents }]);
    let mut service = Service::new();
    service.set("s", [up("s", info("store", &["west/b"], 0, until))]);
    service.set("sidecars", [sidecar("a", "west/a"), up("b", fast)]);
    service.set("sidecars", [sidecar("a", "west/a")]).wait(HOUR);
    assert_eq!(service.sibling().between(until, until + HOUR), ["(b)"]);
    service.set("sidecars", [sidecar("a", "west/a"), sidecar_from("c", "west/c", START + HOUR)]);
    assert_eq!(service.between(until, until + HOUR), ["(b)"]);
    assert_eq!(service.set("s", [up("s", info("store", &["west/b"], 0, until + HOUR))]).named(), NOTHING);
}

#[test]
fn a_removed_replica_stays_expected_when_its_blocks_are_deduplicated() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west/a"), sidecar("b", "west/b")]).set("s", [store("s", &["west"], "x")]);
    service.set("sidecars", [sidecar("a", "west/a")]).wait(30 * DAY);
    assert_eq!(service.set("sidecars", [sidecar_from("a", "west/a", START + 28 * DAY)]).named(), ["(b)"]);
}

#[test]
fn a_removed_replica_stays_expected_during_an_outage_of_the_store() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a", "west/a"), sidecar("b", "west/b")]).set("s", [store("s", &["west/b"], "x")]);
    service.set("sidecars", [sidecar("a", "west/a")]).set("s", [down("s")]).wait(30 * DAY);
    service.set("sidecars", [sidecar_from("a", "west/a", START + 28 * DAY)]);
    assert_eq!(service.set("s", [store("s", &["west/b"], "x")]).named().len(), 1);
}

#[test]
fn a_year_of_rollouts_leaves_nothing_behind() {
    let mut service = Service::new();
    for day in 0..365 {
        let mint = unix_millis(service.now) - 2 * DAY;
        let pod = |name: &str| format!("{name}{day}");
        service.set("stateful", [sidecar_from(&pod("a"), "west/a", mint), sidecar_from(&pod("b"), "west/b", mint)]);
        service.set("new pod names", [sidecar_from(&pod("c"), &pod("east/"), mint)]);
        service.set("stores", [store(&pod("s"), &["west/a", &pod("west/")], &pod("blocks"))]);
        service
            .set("shards", (0..=day % 3).map(|n| shard(&pod(&format!("h{n}-")), "g", Slots::ALL)).collect::<Vec<_>>());
        service.set("queries", [query(&pod("q"), &["", "north"]), query(&pod("r"), &["north"])]);
        if day % 7 == 0 {
            service = service.sibling();
        }
        assert_eq!(service.wait(HOUR).recent(), NOTHING, "day {day}");
        assert!(service.named().iter().all(|named| named.starts_with("(c")), "day {day}: {:?}", service.named());
        service.wait(DAY).set("new pod names", [sidecar_from(&pod("c"), &pod("east/"), mint + DAY + HOUR - 1)]);
        assert!(service.ledger.size() <= 13, "day {day}: {:#?}", service.ledger.absent);
    }
}

#[test]
fn a_warning_can_be_parsed() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a:1", "east/a"), sidecar("b:1", "east/b"), sidecar("w:1", "west")]);
    assert_eq!(service.set("sidecars", [sidecar("b:1", "east/b")]).wait(77_000).named(), ["(a:1)", "w:1"]);
    let now = service.now;
    for missing in service.missing(EndpointCriteria::ALL) {
        let text = format!("q:1: {}", missing.text(now));
        assert_eq!(
            farview_storeapi::Notice::parse(&text, farview_model::time::unix_millis(now)).cause,
            farview_storeapi::Cause::Missing(Box::new((&missing).into()))
        );
    }
}

/// With quadratic time, this test would take minutes.
#[test]
fn many_endpoints_with_the_same_labels_are_compared_quickly() {
    for (identities, replaced) in [(0, true), (1, true), (20_000, false)] {
        let identity = |n: usize| n.checked_rem(identities).map(|n| n.to_string()).unwrap_or_default();
        let all: Vec<_> = (0..20_000).map(|n| store(&format!("s:{n}"), &["west"], &identity(n))).collect();
        let mut service = Service::new();
        assert_eq!(service.set("stores", &all[..]).wait(1).named(), NOTHING);
        assert_eq!(service.set("stores", &all[..1]).named().is_empty(), replaced);
    }
}

#[test]
fn gaps_are_the_times_that_no_range_covers() {
    let range = |from, to| TimeRange::new(from * HOUR, to * HOUR - 1);
    assert_eq!(gaps(range(0, 10), vec![range(5, 10), range(0, 5)]), []);
    assert_eq!(gaps(range(0, 10), vec![range(6, 10), range(0, 5)]), [range(5, 6)]);
    assert_eq!(gaps(range(0, 10), vec![range(-5, 2), range(3, 4), range(11, 12)]), [range(2, 3), range(4, 10)]);
    assert_eq!(gaps(range(0, 10), vec![]), [range(0, 10)]);
    assert_eq!(gaps(TimeRange::ALL, vec![TimeRange::new(0, i64::MAX)]), [TimeRange::new(i64::MIN, -1)]);
}

#[test]
fn a_member_that_answers_and_fails_between_two_observations_is_expected() {
    let mut service = Service::new();
    service.set("pair", [Member::down("a", ""), sidecar("b", "west/b")]);
    service.set("pair", [down("a").after(sidecar("a", "west/a").info), sidecar("b", "west/b")]);
    assert_eq!(service.between(START - HOUR, START), ["(a)"]);
    assert_eq!(service.ledger.expected(service.now).len(), 2);
    // The announcement is recorded only once, so that a declaration lasts.
    service.wait(HOUR);
    service.ledger.forget("a", service.now).unwrap();
    service.wait(MINUTE);
    assert_eq!(service.ledger.expected(service.now).len(), 1);
}

#[test]
fn a_server_that_answers_at_one_ip_version_is_not_missing() {
    let named = |members: Vec<Member>| Service::new().set("dns+east", members).named();
    let a = |address| sidecar(address, "east/a");
    let b = |address| sidecar(address, "east/b");
    assert_eq!(named(vec![a("10.0.0.1:1"), down("[fd00::1]:1")]), NOTHING);
    assert_eq!(named(vec![down("10.0.0.1:1"), a("[fd00::1]:1")]), NOTHING);
    assert_eq!(named(vec![a("10.0.0.1:1"), b("10.0.0.2:1"), down("[fd00::1]:1"), down("[fd00::2]:1")]), NOTHING);
    let one_is_down = vec![a("10.0.0.1:1"), down("10.0.0.2:1"), down("[fd00::1]:1"), down("[fd00::2]:1")];
    assert_eq!(named(one_is_down), ["10.0.0.2:1"]);
    assert_eq!(named(vec![a("10.0.0.1:1"), a("[fd00::1]:1"), down("[fd00::2]:1")]), ["[fd00::2]:1"]);
    assert_eq!(named(vec![a("10.0.0.1:1"), down("10.0.0.2:1")]), ["10.0.0.2:1"]);
}

#[test]
fn a_receiver_of_thanos_never_answers_for_another_one() {
    let receiver = |address, set| up(address, info("receive", &[set], START - DAY, i64::MAX));
    let mut service = Service::new();
    service.set("ring", [receiver("a", "west/a"), receiver("b", "west/b")]);
    service.set("ring", [receiver("a", "west/a"), down("b")]);
    assert_eq!(service.between(START - HOUR, START), ["b"]);
}

#[test]
fn a_receiver_of_thanos_is_replaced_when_a_store_serves_the_blocks_of_its_volume() {
    let thanos = |set| info("receive", &[set], START - DAY, i64::MAX);
    let times = TimeRange::new(START - DAY, START);
    let inherited = Some(farview_storeapi::Inherited {
        last_times: Vec::new(),
        first_times: Vec::new(),
        label_sets: thanos("edge/0").label_sets,
        times,
        lost: TimeRange::EMPTY,
        uploaded: 0,
    });
    let shards =
        Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, inherited, ..ShardsInfo::default() });
    let store = |listed_until| {
        up("s", EndpointInfo { listed_until, version: "1".to_owned(), ..info("store", &["edge/0"], 0, listed_until) })
    };
    let mut service = Service::new();
    service
        .set("stores", [store(START - MINUTE)])
        .set("receivers", [up("0", thanos("edge/0")), up("1", thanos("edge/1"))]);
    assert_eq!(service.set("receivers", [up("new", EndpointInfo { shards, ..thanos("edge") })]).named(), ["0", "1"]);
    assert_eq!(service.wait(MINUTE).set("stores", [store(START + MINUTE)]).named(), ["1"]);
}

#[test]
fn a_receiver_of_thanos_that_returns_with_an_empty_volume_leaves_its_samples_missing() {
    let thanos = |address, sets: &[&str], mint| Member::up(address, Arc::new(info("receive", sets, mint, i64::MAX)));
    let stopped = |name, address| {
        let mut service = Service::new();
        service.set("stores", [store("s", &["edge/0"], "blocks")]);
        service.set(name, [thanos(address, &["edge/0"], START - DAY)]).set(name, [down(address)]).wait(5 * MINUTE);
        service
    };
    // With a fixed address, and with that of a pod.
    for (name, old, new) in [("old", "old", "old"), ("ring", "old", "old"), ("ring", "old", "new")] {
        for has_samples_at_once in [true, false] {
            let mut service = stopped(name, old);
            if !has_samples_at_once {
                service.set(name, [thanos(new, &[], i64::MIN)]).wait(HOUR);
            }
            // The sender repeats its last requests.
            service.set(name, [thanos(new, &["edge/0"], START - MINUTE)]);
            let later = up("s", info("store", &["edge/0"], 0, START + 4 * HOUR));
            service.wait(6 * HOUR).set("stores", [later]);
            assert_eq!(service.between(START - HOUR, START), ["lost-volume-old"], "{name} {new} {has_samples_at_once}");
            assert_eq!(service.sibling().between(START - HOUR, START), ["lost-volume-old"]);
            assert_eq!(service.between(START - DAY, START - 3 * HOUR), NOTHING);
            assert_eq!(service.between(START + 5 * MINUTE, START + DAY), NOTHING);
            if has_samples_at_once {
                service.ledger.forget("lost-volume-old", service.now).unwrap();
            } else {
                // The earlier volume takes the place of the new one.
                service.set(name, [down(new)]).set(name, [thanos(new, &["edge/0"], START - DAY)]);
                let address = format!("lost-volume-{new}");
                assert_eq!(service.between(START - DAY, START + 3 * HOUR), NOTHING);
                assert_eq!(service.between(START + 5 * HOUR, START + 6 * HOUR), [address.as_str()]);
                service.ledger.forget(&address, service.now).unwrap();
            }
            assert_eq!(service.wait(MINUTE).named(), NOTHING);
        }
        // The backlog of a sender begins before the earlier volume.
        let mut service = stopped(name, old);
        service.set(name, [thanos(new, &["edge/0"], START - 2 * DAY)]);
        assert_eq!(service.wait(MINUTE).between(START - HOUR, START), ["lost-volume-old"]);
        // Retention has removed its oldest block.
        assert_eq!(stopped(name, old).set(name, [thanos(new, &["edge/0"], START - 2 * HOUR)]).named(), NOTHING);
    }
}

#[test]
fn a_lost_volume_of_thanos_outlasts_all_query_services() {
    let thanos = |mint| Member::up("old", Arc::new(info("receive", &["edge/0"], mint, i64::MAX)));
    let mut first = Service::new();
    first.set("stores", [store("s", &["edge/0"], "blocks")]);
    first.set("ring", [thanos(START - DAY)]).set("ring", [down("old")]).wait(5 * MINUTE);
    first.set("ring", [thanos(START - MINUTE)]);
    // A ruler stores the entries, and announces them to each new service.
    let restarted = |stored: &Service| {
        let abandoned = stored.ledger.abandoned().to_vec();
        let mut service = Service::new();
        service.wait(40 * DAY).set("rulers", [up("r", EndpointInfo { abandoned, ..info("rule", &[], 0, -1) })]);
        assert_eq!(service.between(START - HOUR, START), NOTHING, "it has no receivers");
        service.set("stores", [up("s", info("store", &["edge/0"], 0, START + 39 * DAY))]);
        service.set("ring", [thanos(START + 30 * DAY)]);
        service
    };
    let mut second = restarted(&first);
    assert_eq!(second.between(START - HOUR, START), ["lost-volume-old"]);
    assert_eq!(second.between(START - DAY, START - 3 * HOUR), NOTHING);
    assert_eq!(second.between(START + 5 * MINUTE, START + DAY), NOTHING);
    second.ledger.forget("lost-volume-old", second.now).unwrap();
    assert_eq!(second.wait(MINUTE).between(START - HOUR, START), NOTHING);
    assert_eq!(restarted(&second).between(START - HOUR, START), NOTHING);
    // The volume is restored.
    first.set("ring", [down("old")]).set("ring", [thanos(START - DAY)]);
    assert_eq!(restarted(&first).between(START - 2 * HOUR, START - HOUR), NOTHING);
}

#[test]
fn each_volume_of_thanos_that_was_away_is_missing_after_a_restart_until_it_is_back() {
    let thanos = |mint| Member::up("old", Arc::new(info("receive", &["edge/0"], mint, i64::MAX)));
    let restarted = |stored: &Service, mint| {
        let ruler = EndpointInfo { abandoned: stored.ledger.abandoned().to_vec(), ..info("rule", &[], 0, -1) };
        let mut service = Service::start(Vec::new(), stored.now);
        service.set("rulers", [up("r", ruler)]).set("ring", [thanos(mint)]);
        service
    };
    // The service and the receiver restart together.
    let mut running = Service::new();
    running.set("ring", [thanos(START - DAY)]).wait(3 * HOUR);
    assert_eq!(running.named(), NOTHING);
    for start in [START - DAY, START - 2 * HOUR] {
        assert_eq!(restarted(&running, start).between(START - DAY, START + DAY), NOTHING);
    }
    let mut emptied = restarted(&running, START + 3 * HOUR);
    assert_eq!(emptied.between(START + 2 * HOUR, START + 2 * HOUR), ["lost-volume-old"]);
    assert_eq!(restarted(emptied.wait(DAY), START + 3 * HOUR).between(START + 4 * HOUR, START + DAY), NOTHING);
    // The service restarts while the receiver is away.
    let mut first = Service::new();
    first.set("ring", [thanos(START - DAY)]).set("ring", [down("old")]).wait(MINUTE);
    assert_eq!(restarted(&first, START - DAY).named(), NOTHING);
    let mut second = restarted(&first, START - 1_000);
    assert_eq!(second.between(START - HOUR, START - MINUTE), ["lost-volume-old"]);
    // It loses the next volume too.
    second.wait(10 * MINUTE).set("ring", [down("old")]);
    let third = restarted(&second, START + 11 * MINUTE);
    for time in [START - HOUR, START + 5 * MINUTE] {
        assert_eq!(third.between(time, time), ["lost-volume-old"]);
    }
}

#[test]
fn a_volume_stays_missing_if_farview_gets_the_address_of_thanos_without_it() {
    let thanos = |sets: &[&str]| Member::up("old", Arc::new(info("receive", sets, START - DAY, i64::MAX)));
    let shards = Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
    let mut service = Service::new();
    service.set("old", [thanos(&["edge/0", "idle/0"])]).wait(MINUTE);
    service.now += Duration::from_secs(5);
    service.set("old", [thanos(&["edge/0"])]).wait(MINUTE);
    service.set("old", [up("old", EndpointInfo { shards, ..info("receive", &["edge"], START, i64::MAX) })]);
    assert_eq!(service.wait(HOUR).between(START - HOUR, START), ["lost-volume-old"]);
    let open = service.ledger.abandoned().iter().filter(|entry| entry.returned.is_none());
    assert_eq!(open.count(), 1, "the idle tenant was uploaded");
}

#[test]
fn a_receiver_that_only_its_blocks_have_told_of_can_return_with_an_empty_volume() {
    let thanos = |address, set, mint| Member::up(address, Arc::new(info("receive", &[set], mint, i64::MAX)));
    for (start, missing) in [(START - DAY, NOTHING.to_vec()), (START, vec!["lost-volume-1"])] {
        let mut service = Service::new();
        service.set("stores", [store("s", &["edge/0", "edge/1"], "blocks")]);
        service.set("ring", [thanos("a", "edge/0", START - DAY)]);
        assert_eq!(service.between(START - HOUR, START - MINUTE), ["1"]);
        service.set("ring", [thanos("a", "edge/0", START - DAY), thanos("b", "edge/1", start)]).wait(MINUTE);
        assert_eq!(service.between(START - HOUR, START - MINUTE), missing);
    }
}

#[test]
fn a_receiver_of_thanos_without_samples_is_replaced_at_once() {
    let thanos = |set, mint| info("receive", &[set], mint, i64::MAX);
    let shards = Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
    let mut service = Service::new();
    service.set("receivers", [up("0", thanos("edge/0", i64::MAX)), up("1", thanos("edge/1", START - DAY))]);
    assert_eq!(service.set("receivers", [up("new", EndpointInfo { shards, ..thanos("edge", START) })]).named(), ["1"]);
}

#[test]
fn a_receiver_does_not_answer_for_a_store_with_the_blocks_of_thanos() {
    let times = TimeRange::new(START - DAY, START - MINUTE);
    for (set, has_volume) in [("edge/0", false), ("edge", true)] {
        let blocks = info("store", &[set], times.mint, times.maxt);
        let inherited = farview_storeapi::Inherited {
            last_times: Vec::new(),
            first_times: Vec::new(),
            label_sets: blocks.label_sets.clone(),
            times,
            lost: TimeRange::EMPTY,
            uploaded: 0,
        };
        let inherited = has_volume.then_some(inherited);
        let mut receiver = info("receive", &["edge"], START - DAY, i64::MAX);
        receiver.shards =
            Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, inherited, ..ShardsInfo::default() });
        let range = TimeRange::new(START - 2 * HOUR, i64::MAX);
        let held = farview_storeapi::TsdbInfo { labels: receiver.label_sets[0].clone(), range };
        receiver.store.as_mut().unwrap().tsdbs.push(held);
        let mut service = Service::new();
        service.set("stores", [up("s", blocks)]).set("receivers", [up("new", receiver)]);
        assert_eq!(service.set("stores", [down("s")]).between(START - HOUR, START), ["s"], "{set}");
    }
}

#[test]
fn a_new_address_has_the_role_of_the_others_behind_its_name() {
    let mut service = Service::new();
    service
        .set("sidecars", [sidecar("a", "west/a"), down("b")])
        .set("stores", [store("s", &["west"], "1"), down("t")])
        .set("other", [down("x")]);
    assert_eq!(["b", "t", "x"].map(|address| service.ledger.may_serve_blocks(address)), [false, true, true]);
}

#[test]
fn a_volume_is_served_when_all_stores_for_recent_times_have_listed_the_bucket() {
    // A block of late samples can end in the future.
    let times = TimeRange::new(START - DAY, START + HOUR);
    let volume = farview_storeapi::Inherited {
        last_times: Vec::new(),
        first_times: Vec::new(),
        label_sets: info("receive", &["edge/0"], 0, 0).label_sets,
        times,
        lost: TimeRange::EMPTY,
        uploaded: START,
    };
    let store = |listed_until| EndpointInfo { listed_until, version: "1".to_owned(), ..info("store", &[], 0, 0) };
    let now = Service::new().now;
    let is_served = |listings: [i64; 2]| takeover::is_served(&volume, 0, &listings.map(store).each_ref(), now);
    assert!(!is_served([START, START - MINUTE]) && !is_served([START - DAY; 2]));
    assert!(is_served([START; 2]) && is_served([START, START - DAY]) && is_served([START + DAY, START - MINUTE]));
    let with_thanos = |set, minutes| {
        let stores = [store(START), info("store", &[set], 0, START - HOUR)];
        takeover::is_served(&volume, 0, &stores.each_ref(), now + Duration::from_mins(minutes))
    };
    assert!(!with_thanos("edge/1", 1) && with_thanos("edge/1", 20) && with_thanos("west", 1));
    let at_other_address = |end| {
        let mut store =
            EndpointInfo { listed_until: START, version: "1".to_owned(), ..info("store", &["edge/0"], 0, end) };
        let stream = farview_storeapi::TsdbInfo { labels: store.label_sets[0].clone(), range: TimeRange::new(0, end) };
        store.store.as_mut().unwrap().tsdbs.push(stream);
        takeover::is_served(&volume, 7, &[&store], now)
    };
    assert!(at_other_address(START + HOUR) && !at_other_address(START - DAY));
}

#[test]
fn a_receiver_is_replaced_by_thanos_when_a_store_serves_its_last_samples() {
    for (flushed, expected) in [("old", &[][..]), ("earlier", &["old"])] {
        let shards = Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
        let receiver = |set| info("receive", &[set], START - DAY, i64::MAX);
        let store = |id: &str| {
            up("s", EndpointInfo { flushed_members: vec![id.to_owned()], ..info("store", &["edge"], 0, START) })
        };
        let mut service = Service::new();
        service.set("receivers", [up("old", EndpointInfo { shards, ..receiver("edge") })]);
        assert_eq!(service.set("receivers", []).set("stores", [store("")]).wait(MINUTE).recent(), ["old"]);
        assert_eq!(service.set("receivers", [Member::up("new", Arc::new(receiver("edge/0")))]).recent(), ["old"]);
        assert_eq!(service.ledger.awaited_listing(), START + MINUTE);
        assert_eq!(service.wait(MINUTE).ledger.awaited_listing(), START + 2 * MINUTE);
        assert_eq!(service.set("stores", [store(flushed)]).recent(), expected);
    }
}

/// Returns a ruler whose journal also has the results of the clusters `east` and `west`.
fn ruler(address: &str, set: &str, names: &[&str]) -> Member {
    let info = info("rule", &[set, "east", "west"], START - DAY, i64::MAX);
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    let rules = Some(RuleSet { labels: info.label_sets[0].clone(), names, ..RuleSet::default() });
    let shards = Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, rules, ..ShardsInfo::default() });
    up(address, EndpointInfo { shards, ..info })
}

#[test]
fn a_ruler_with_the_same_journal_replaces_only_the_rules_that_it_evaluates_too() {
    for (set, name, expected) in [
        ("west/b", "x", None),
        ("east", "x", Some(r#"{cluster="west", replica="a"}"#)),
        ("east", "y", Some(r#"{cluster="west", replica="a"}"#)),
        ("west/b", "y", Some(r#"{__name__="x", cluster="west", replica="a"}"#)),
    ] {
        let mut service = Service::new();
        service.set("rulers", [ruler("a", "west/a", &["x"]), ruler("b", set, &[name])]).wait(MINUTE);
        service.set("rulers", [ruler("b", set, &[name])]).wait(DAY);
        service.set("rulers", []).wait(MINUTE).set("rulers", [ruler("restarted", set, &[name])]);
        let missing = |service: &Service, metric| {
            let matchers = [Matcher::equal("__name__", metric)];
            let all = service.missing(EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL });
            Vec::from_iter(all.iter().map(|one| one.labels.to_string()))
        };
        assert_eq!(missing(&service, "x"), expected.as_slice(), "{set} {name}");
        assert_eq!(missing(&service.sibling(), "x"), expected.as_slice(), "{set} {name}");
        assert_eq!(missing(&service, "y"), NOTHING);
        service.set("rulers", [ruler("back", "west/a", &["x"]), ruler("restarted", set, &[name])]);
        assert_eq!(service.named(), NOTHING);
    }
}

#[test]
fn a_ruler_of_thanos_is_not_replaced_by_another_one_whose_journal_has_its_labels() {
    let thanos = Member::up("thanos", Arc::new(info("rule", &["west"], START - MINUTE, i64::MAX)));
    let mut service = Service::new();
    service.set("rulers", [thanos, ruler("a", "east", &["x"])]).set("rulers", [ruler("a", "east", &["x"])]);
    assert_eq!(service.named(), ["thanos"]);
    assert_eq!(service.wait(HOUR).set("rulers", [ruler("b", "east", &["x"])]).named(), ["thanos"]);
    assert_eq!(service.set("rulers", [ruler("b", "east", &["x"]), ruler("own", "west", &["x"])]).named(), NOTHING);
}

#[test]
fn a_rollout_may_change_the_labels_and_the_rules_of_a_ruler() {
    for (set, name) in [("east", "x"), ("west/a", "z"), ("west/b", "x")] {
        let old = ruler("old", "west/a", &["x", "y"]);
        let new = ruler("new", set, &[name]);
        for between in [vec![old.clone(), new.clone()], Vec::new()] {
            let mut service = Service::new();
            service.set("rulers", [old.clone()]).wait(DAY).set("rulers", between).wait(MINUTE);
            assert_eq!(service.set("rulers", [new.clone()]).named(), NOTHING, "{set} {name}");
        }
    }
}

#[test]
fn the_new_results_of_a_stopped_ruler_with_remote_write_are_missing() {
    let sending = |address, set| {
        let info = EndpointInfo::clone(&ruler(address, set, &["x"]).info.unwrap());
        up(address, EndpointInfo { store: None, ..info })
    };
    let mut service = Service::new();
    service.set("rulers", [sending("a", "west/a"), sending("b", "west/b")]);
    assert_eq!(service.set("rulers", [sending("a", "west/a"), down("b")]).named(), NOTHING);
    assert_eq!(service.set("rulers", [down("a"), down("b")]).wait(DAY).recent(), ["a"]);
    assert_eq!(service.between(0, START - HOUR), NOTHING);
}

#[test]
fn rulers_of_different_names_are_replicas_only_with_the_same_expressions() {
    for (expressions, expected) in [(0, &[][..]), (1, &["a"])] {
        let mut other = EndpointInfo::clone(&ruler("b", "west/b", &["x"]).info.unwrap());
        other.shards.as_mut().unwrap().rules.as_mut().unwrap().expressions = expressions;
        let mut service = Service::new();
        service.set("a", [ruler("a", "west/a", &["x"])]).set("b", [up("b", other)]);
        assert_eq!(service.set("a", [down("a")]).named(), expected);
    }
}

#[test]
fn rulers_of_one_name_are_replicas_only_if_they_have_had_the_same_expressions() {
    let other = |address, expressions| {
        let mut info = EndpointInfo::clone(&ruler(address, "west/b", &["x"]).info.unwrap());
        info.shards.as_mut().unwrap().rules.as_mut().unwrap().expressions = expressions;
        up(address, info)
    };
    for (before, expected) in [(0, &[][..]), (1, &["a"])] {
        let mut service = Service::new();
        service.set("rulers", [ruler("a", "west/a", &["x"]), other("b", before)]).wait(DAY);
        assert_eq!(service.set("rulers", [other("b", 2)]).named(), expected);
        assert_eq!(service.wait(MINUTE).set("rulers", [other("rollout", 3)]).named(), expected);
    }
}

#[test]
fn a_sibling_learns_of_a_stopped_ruler_without_the_names_of_its_tenant_and_rules() {
    let mut service = Service::new();
    service.ledger.tenant_label = Some("cluster".to_owned());
    let running = ruler("b", "east", &["other"]);
    let both = |address| [ruler(address, "west", &["secret"]), running.clone()];
    service.set("rulers", both("a")).wait(DAY).set("rulers", [running.clone()]).wait(DAY);
    let shared = serde_json::to_string(&service.ledger.share(true, service.now)).unwrap();
    assert!(!shared.contains("secret") && !shared.contains("west"), "{shared}");
    let mut sibling = Service::start(service.names.clone(), service.now);
    sibling.ledger.tenant_label = Some("cluster".to_owned());
    sibling.ask(&service);
    for (metric, expected) in [("secret", 1), ("other", 0)] {
        let matchers = [Matcher::equal("__name__", metric)];
        assert_eq!(sibling.missing(EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }).len(), expected);
    }
    assert_eq!(sibling.set("rulers", both("back")).named(), NOTHING);
}

#[test]
fn the_last_results_of_a_ruler_that_thanos_replaces_are_missing_until_a_store_has_them() {
    let thanos = Member::up("new", Arc::new(info("rule", &["west"], START - DAY, i64::MAX)));
    let store = EndpointInfo { flushed_members: vec!["old".to_owned()], ..info("store", &["west"], 0, START) };
    let mut service = Service::new();
    service.set("rulers", [ruler("old", "west", &["x"])]).wait(MINUTE).set("rulers", [thanos]);
    let matchers = [Matcher::equal("cluster", "west")];
    assert_eq!(service.missing(EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }).len(), 1);
    assert_eq!(service.set("stores", [up("s", store)]).named(), NOTHING);
}

#[test]
fn recent_blocks_tell_of_a_receiver_of_thanos_that_is_not_in_dns() {
    let receiver = |address, set| up(address, info("receive", &[set], START - DAY, i64::MAX));
    let started = || {
        let mut service = Service::new();
        service.set("stores", [store("s", &["edge/ring-0", "edge/ring-1", "edge/other-2", "west/ring-3"], "1")]);
        service.set("old", [up("t", info("store", &["edge/ring-4"], 0, START - DAY))]);
        service.set("receivers", [receiver("a", "edge/ring-0")]);
        service
    };
    assert_eq!(started().recent(), ["ring-1"]);
    assert_eq!(started().between(0, START - 3 * HOUR), NOTHING);
    assert_eq!(
        started().set("receivers", [receiver("a", "edge/ring-0"), receiver("b", "edge/ring-1")]).named(),
        NOTHING
    );
    let mut service = started();
    assert_eq!(service.wait(DAY).recent(), ["ring-1"]);
    assert_eq!(service.sibling().wait(MINUTE).recent(), ["ring-1"]);
    let deduplicated = store("s", &["edge"], "2");
    assert_eq!(service.set("stores", [deduplicated]).wait(DAY).recent(), ["ring-1"]);
    let mut service = started();
    service.forget("ring-1").unwrap();
    assert_eq!(service.wait(MINUTE).wait(365 * DAY).named(), NOTHING);
}

#[test]
fn an_unseen_receiver_is_missing_for_any_tenant_although_a_member_has_its_name() {
    let of_tenant = |tenant, mut info: EndpointInfo| {
        info.label_sets[0] = info.label_sets[0].with(&Labels::from_pairs([("tenant_id", tenant)]));
        info
    };
    let thanos = of_tenant("large", info("receive", &["edge/ring-0"], 0, i64::MAX));
    let shards = Some(ShardsInfo { member: "ring-1".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
    let mut service = Service::new();
    service.set("stores", [up("s", of_tenant("small", info("store", &["edge/ring-1"], 0, START - HOUR)))]);
    service.set(
        "receivers",
        [up("a", thanos), up("b", EndpointInfo { shards, ..info("receive", &["edge"], 0, i64::MAX) })],
    );
    assert_eq!(service.recent(), ["ring-1"]);
    let matchers = [Matcher::equal("tenant_id", "new")];
    assert_eq!(service.missing(EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }).len(), 1);
}

#[test]
fn only_a_sibling_can_tell_that_a_pod_has_not_gone_back_to_thanos() {
    let mut service = Service::new();
    service.set("stores", [store("s", &["edge/ring-0", "edge/ring-1"], "1")]);
    service.set("receivers", [moved("ring-0", TimeRange::EMPTY), moved("ring-1", TimeRange::EMPTY)]);
    assert_eq!(service.set("receivers", [moved("ring-0", TimeRange::EMPTY)]).recent(), NOTHING);
    assert_eq!(service.sibling().wait(MINUTE).recent(), NOTHING);
    assert_eq!(Service::start(service.names.clone(), service.now).recent(), ["ring-1"]);
}

/// Returns a member of a journal on the volume of a pod.
fn moved(pod: &str, lost: TimeRange) -> Member {
    let label_sets = info("receive", &[&format!("edge/{pod}")], 0, 0).label_sets;
    let inherited = Some(farview_storeapi::Inherited {
        last_times: Vec::new(),
        first_times: Vec::new(),
        label_sets,
        times: TimeRange::EMPTY,
        lost,
        uploaded: 0,
    });
    let shards = Some(ShardsInfo { member: pod.to_owned(), slots: Slots::ALL, inherited, ..ShardsInfo::default() });
    up(pod, EndpointInfo { shards, ..info("receive", &["edge"], 0, i64::MAX) })
}

#[test]
fn a_damaged_volume_stays_missing_without_its_member() {
    let left = || {
        let mut service = Service::new();
        service.set("stores", [up("s", info("store", &["edge/ring-1"], 0, START))]);
        service.set(
            "receivers",
            [moved("ring-0", TimeRange::EMPTY), moved("ring-1", TimeRange::new(START - HOUR, START))],
        );
        service.set("receivers", [moved("ring-0", TimeRange::EMPTY)]).wait(DAY);
        service
    };
    assert_eq!(left().sibling().wait(MINUTE).named(), ["volume-of-ring-1"]);
    assert_eq!(left().recent(), NOTHING);
    assert_eq!(left().set("receivers", [moved("ring-1", TimeRange::EMPTY)]).named(), NOTHING);
    let mut service = left();
    service.forget("volume-of-ring-1").unwrap();
    assert_eq!(service.wait(MINUTE).named(), NOTHING);
}

#[test]
fn a_store_tells_a_new_service_of_a_damaged_volume() {
    let shards = Some(ShardsInfo { group: "volume-of-ring-1".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() });
    let journals = vec![EndpointInfo { shards, ..info("receive", &["edge"], START - DAY, START - 5 * HOUR) }];
    let mut service = Service::new();
    service.set("stores", [up("s", EndpointInfo { journals, ..info("store", &["edge"], 0, START) })]);
    assert_eq!(service.wait(DAY).named(), ["volume-of-ring-1"]);
    assert_eq!(service.recent(), NOTHING);
    assert_eq!(service.set("receivers", [moved("ring-1", TimeRange::EMPTY)]).named(), NOTHING);
}

#[test]
fn a_receiver_does_not_hide_its_namesake_in_another_cluster() {
    let receiver = |set| up(set, info("receive", &[set], START - DAY, i64::MAX));
    let mut service = Service::new();
    service.set("stores", [store("s", &["edge/ring-1", "west/ring-1", "elsewhere/ring-1"], "1")]);
    service.set("west", ["west/ring-0", "west/ring-1"].map(receiver));
    assert!(service.set("edge", [receiver("edge/ring-0")]).recent().iter().any(|name| name == "ring-1"));
    assert_eq!(service.set("edge", ["edge/ring-0", "edge/ring-1"].map(receiver)).named(), NOTHING);
}

#[test]
fn no_share_of_the_series_answers_for_the_blocks_of_another_receiver() {
    for (component, tenant) in
        [("receive", ""), ("receive", "shop"), ("store", ""), ("store", "shop"), ("query", "shop")]
    {
        let endpoint = |address, component, set| {
            let mut info = info(component, &[set], 0, START);
            info.label_sets[0] = info.label_sets[0].with(&Labels::from_pairs([("tenant_id", tenant)]));
            up(address, info)
        };
        let mut service = Service::new();
        service.set("stores", [endpoint("s", "store", "edge/a")]).set("other", [endpoint("o", component, "edge/b")]);
        assert_eq!(service.set("stores", [down("s")]).named(), ["s"], "{component}");
    }
}

#[test]
fn a_journal_that_thanos_has_left_behind_is_missing_after_a_restart() {
    let of_member = ShardsInfo { group: "journal-1".to_owned(), slots: Slots::ALL, ..ShardsInfo::default() };
    let shards = Some(ShardsInfo { is_leaving: true, ..of_member.clone() });
    let journal = EndpointInfo { shards, ..info("receive", &["edge"], START - HOUR, START) };
    let store = |journals| up("s", EndpointInfo { journals, ..info("store", &["edge"], 0, START - HOUR) });
    let started = |set| {
        let mut service = Service::new();
        service.set("stores", [store(vec![journal.clone()])]);
        service.set("receivers", [Member::up("a", Arc::new(info("receive", &[set], 0, i64::MAX)))]);
        service
    };
    assert_eq!(started("west/0").named(), NOTHING);
    let running = EndpointInfo { shards: Some(of_member), ..journal.clone() };
    let mut service = started("edge/0");
    assert_eq!(service.set("stores", [store(vec![running])]).wait(MINUTE).named(), ["journal-1"]);
    assert_eq!(service.wait(MINUTE).named(), NOTHING);
    assert_eq!(service.wait(DAY).set("stores", [store(vec![journal.clone()])]).named(), ["journal-1"]);
    assert_eq!(started("edge/0").set("stores", []).between(START - MINUTE, START), ["journal-1"]);
    assert_eq!(started("edge/0").set("farview", [up("b", journal.clone())]).named(), NOTHING);
    let mut service = started("edge/0");
    assert_eq!(service.wait(MINUTE).ledger.awaited_listing(), START + MINUTE);
    assert_eq!(service.wait(DAY).named(), ["journal-1"]);
    assert_eq!(service.between(START + 1, START + HOUR), NOTHING);
    assert_eq!(service.set("stores", [store(Vec::new())]).named(), NOTHING);
    let mut service = started("edge/0");
    service.forget("journal-1").unwrap();
    assert_eq!(service.wait(MINUTE).named(), NOTHING);
}

#[test]
fn one_common_rule_does_not_make_a_new_ruler_a_successor() {
    let other = ruler("b", "east", &["Watchdog", "y"]);
    let mut service = Service::new();
    service.set("rulers", [ruler("a", "west", &["Watchdog", "x"])]).wait(MINUTE);
    assert_eq!(service.set("rulers", [other]).named(), ["a"]);
}

#[test]
fn a_receiver_that_is_loading_is_not_called_a_store() {
    let loading = EndpointInfo { shards: Some(ShardsInfo::default()), ..info("receive", &["edge"], 0, i64::MAX) };
    let missing = Service::new().set("receivers", [up("a", loading)]).missing(EndpointCriteria::ALL);
    assert_eq!(missing[0].component, "receive");
}

#[test]
fn the_other_shards_tell_of_a_store_that_is_not_in_dns() {
    let whole = |mint| EndpointInfo { bucket_id: 1, ..info("store", &["edge"], mint, START) };
    let shard = |address, kept| {
        let hash_shard = Some(HashShard { modulus: 3, kept: vec![kept], ..HashShard::default() });
        up(address, EndpointInfo { hash_shard, ..whole(0) })
    };
    let beside_first = |others: &[Member]| Service::new().set("stores", [&[shard("a", 0)], others].concat()).named();
    let thanos = store("thanos", &["edge"], "1");
    assert_eq!(beside_first(&[shard("b", 0), shard("c", 1)]), ["stores"]);
    assert_eq!(beside_first(&[shard("b", 1), shard("c", 2)]), NOTHING);
    assert_eq!(beside_first(&[shard("b", 1), thanos.clone()]), NOTHING);
    assert_eq!(beside_first(&[thanos]), ["stores"]);
    assert_eq!(beside_first(&[up("all", whole(0))]), NOTHING);
    assert_eq!(beside_first(&[up("recent", whole(START - DAY))]), ["stores"]);
}

#[test]
fn times_that_no_store_serves_give_a_warning_after_a_start_and_an_info_later() {
    let old = info("store", &["edge/a"], 0, START - DAY);
    let other_times = vec![TsdbInfo { labels: old.label_sets[0].clone(), range: TimeRange::new(START - DAY, START) }];
    let old = up("old", EndpointInfo { other_times, ..old });
    let is_info = |service: &Service, maxt| {
        let criteria = EndpointCriteria { range: TimeRange::new(0, maxt), ..EndpointCriteria::ALL };
        service.ledger.unserved_times(&criteria, |_| true, service.now).map(|notice| notice.is_info)
    };
    assert_eq!(is_info(Service::new().set("old", [old.clone()]), START), None);
    let mut service = Service::new();
    assert_eq!(is_info(service.set("stores", [old]), START), Some(false));
    assert_eq!(is_info(&service.sibling(), START), Some(false));
    assert_eq!(is_info(&service, START - DAY), None);
    assert!(service.ledger.expected(service.now).iter().any(|(_, times)| times.contains(START)));
    assert_eq!(is_info(&service.wait(HOUR).sibling(), START), Some(true));
    assert_eq!(is_info(service.set("sidecars", [sidecar("s", "edge/b")]), START), None);
}

#[test]
fn a_volume_is_missing_while_a_store_is_away_that_may_have_its_blocks() {
    let thanos = info("receive", &["edge/ring-0"], START - HOUR, i64::MAX);
    let times = TimeRange::new(START - HOUR, START);
    let inherited = Some(farview_storeapi::Inherited {
        last_times: Vec::new(),
        first_times: Vec::new(),
        label_sets: thanos.label_sets.clone(),
        times,
        lost: TimeRange::EMPTY,
        uploaded: START,
    });
    let shards = Some(ShardsInfo { slots: Slots::ALL, inherited, ..ShardsInfo::default() });
    let shard = |address: &str| {
        let blocks = info("store", &["edge/ring-0"], 0, START - DAY);
        up(
            address,
            EndpointInfo { version: "1".to_owned(), listed_until: START, data_identity: address.to_owned(), ..blocks },
        )
    };
    let mut service = Service::new();
    service.set("stores", [shard("a"), shard("b")]).set("receivers", [Member::up("old", Arc::new(thanos))]);
    service.set("stores", [shard("a")]);
    service.set("receivers", [up("new", EndpointInfo { shards, ..info("receive", &["edge"], 0, i64::MAX) })]);
    assert_eq!(service.recent(), ["old"]);
    assert_eq!(service.set("stores", [shard("a"), shard("b")]).recent(), NOTHING);
}

#[test]
fn each_tenant_with_blocks_on_a_volume_needs_a_store_within_the_retention() {
    let sets = info("receive", &["served/0", "unserved/0", "empty/0", "expired/0", "idle/0"], 0, 0).label_sets;
    let last_times = [START, START, i64::MIN, START - 2 * DAY, START - 2 * DAY];
    let store = EndpointInfo { bucket_streams: sets[4..].to_vec(), ..info("store", &["served"], START - DAY, START) };
    let lacking = sets.iter().zip(last_times).map(|(set, last)| takeover::lacks_store(set, last, &[&store]));
    assert_eq!(Vec::from_iter(lacking), [false, true, false, false, true]);
}

#[test]
fn thanos_replaces_a_ruler_with_remote_write_at_once() {
    let own = ruler("old", "west", &["x"]).info.unwrap();
    let mut service = Service::new();
    service.set("rulers", [up("old", EndpointInfo { store: None, ..EndpointInfo::clone(&own) })]).wait(MINUTE);
    assert_eq!(service.set("rulers", []).recent(), ["old"]);
    let thanos = EndpointInfo { store: None, ..info("rule", &["west"], 0, 0) };
    assert_eq!(service.set("rulers", [Member::up("new", Arc::new(thanos))]).recent(), NOTHING);
}

/// Returns a receiver of Farview on a volume of Thanos whose tenant `edge/ring-0` begins at a time. Another tenant begins much earlier.
fn with_volume(start: i64) -> Member {
    let inherited = Some(farview_storeapi::Inherited {
        label_sets: info("receive", &["edge/ring-0", "late/ring-0"], 0, 0).label_sets,
        first_times: vec![start, START - 7 * HOUR + 1],
        last_times: vec![START + HOUR; 2],
        times: TimeRange::new(START - 7 * HOUR + 1, START + HOUR),
        lost: TimeRange::EMPTY,
        uploaded: 0,
    });
    let shards =
        Some(ShardsInfo { group: "journal".to_owned(), slots: Slots::ALL, inherited, ..ShardsInfo::default() });
    up("a", EndpointInfo { shards, ..info("receive", &["edge"], START, i64::MAX) })
}

#[test]
fn late_samples_on_a_new_volume_do_not_hide_the_loss_of_the_earlier_one() {
    let thanos = |mint| [Member::up("a", Arc::new(info("receive", &["edge/ring-0"], mint, i64::MAX)))];
    let is_lost = |service: &Service| service.between(START - MINUTE, START).contains(&"lost-volume-a".to_owned());
    let whole_block = (START - HOUR) / (2 * HOUR) * (2 * HOUR);
    for start in [whole_block - 10 * MINUTE, START + MINUTE + 1] {
        let mut service = Service::new();
        service.set("a", thanos(START - DAY + 1)).set("a", [down("a")]).wait(MINUTE);
        assert!(is_lost(service.set("a", thanos(start))));
        // Thanos has written a block of late samples.
        assert!(is_lost(service.wait(2 * HOUR).set("a", thanos(whole_block))));
        assert!(is_lost(service.set("a", [with_volume(start)])));
    }
}

#[test]
fn retention_can_move_the_start_of_a_volume_to_the_first_scrape_of_a_block() {
    let thanos = |mint| [Member::up("a", Arc::new(info("receive", &["edge/ring-0"], mint, i64::MAX)))];
    // A block begins within an hour if Thanos has restarted then.
    let hour = START / HOUR * HOUR;
    for (start, may_be_backlog) in [(hour - 3 * HOUR + 14_321, true), (hour - 9 * HOUR + 20 * MINUTE, false)] {
        let mut service = Service::new();
        service.set("a", thanos(START - DAY + 1)).wait(MINUTE).set("a", [down("a")]).wait(MINUTE);
        assert_eq!(service.set("a", thanos(start)).wait(MINUTE).named(), NOTHING);
        let criteria = EndpointCriteria { range: TimeRange::new(START, START + MINUTE), ..EndpointCriteria::ALL };
        assert_eq!(service.ledger.volumes_hint(&criteria, service.now).is_some(), may_be_backlog);
    }
}

#[test]
fn a_restored_volume_does_not_stand_for_the_next_one_that_was_lost() {
    let thanos = |mint| [Member::up("a", Arc::new(info("receive", &["edge/ring-0"], mint, i64::MAX)))];
    let mut service = Service::new();
    for number in 0..3 {
        service.set("a", thanos(START + number * 40_000)).wait(20_000).set("a", [down("a")]).wait(20_000);
    }
    service.set("a", [with_volume(START)]).wait(MINUTE);
    assert!(service.between(START + 50_000, START + 50_000).contains(&"lost-volume-a".to_owned()));
}

#[test]
fn a_volume_of_thanos_that_nothing_has_watched_may_have_had_a_predecessor() {
    let receiver = |mint| [Member::up("a", Arc::new(info("receive", &["edge/ring-0"], mint, i64::MAX)))];
    let has_hint = |service: &Service, mint| {
        let criteria = EndpointCriteria { range: TimeRange::new(mint, mint + MINUTE), ..EndpointCriteria::ALL };
        service.ledger.volumes_hint(&criteria, service.now).is_some()
    };
    let start = (START - HOUR) / (2 * HOUR) * (2 * HOUR);
    let mut service = Service::new();
    service.set("a", receiver(start));
    assert_eq!(
        [-5 * HOUR, -HOUR, 0, 4 * HOUR].map(|time| has_hint(&service, start + time)),
        [false, true, true, false]
    );
    assert!(has_hint(Service::new().set("a", [with_volume(start)]), start - HOUR));
    let empty = Member::up("a", Arc::new(info("receive", &[], i64::MIN, i64::MAX)));
    assert!(has_hint(Service::new().set("a", [empty]), START - HOUR));
    service.set("store", [up("store", info("store", &["edge/ring-0"], 0, start + HOUR))]);
    assert!(!has_hint(&service, start - HOUR));
}

#[test]
fn a_full_list_of_lost_volumes_causes_a_hint() {
    use farview_storeapi::Abandoned;
    let loss =
        |declaration| Abandoned { declaration, component: Abandoned::LOST_VOLUME.to_owned(), ..Abandoned::default() };
    let mut service = Service::new();
    for (count, has_hint) in [(999, false), (1_001, true)] {
        service.ledger.add_abandoned((0..count).map(loss).collect(), service.now);
        assert_eq!(service.ledger.volumes_hint(&EndpointCriteria::ALL, service.now).is_some(), has_hint);
    }
}

#[test]
fn a_new_service_says_that_it_may_not_know_all_receivers_and_stores() {
    let thanos = [Member::up("a", Arc::new(info("receive", &["edge/ring-0"], 0, i64::MAX)))];
    let has_hint = |service: &Service| service.ledger.unseen_hint(&EndpointCriteria::ALL, service.now).is_some();
    assert!(!has_hint(Service::new().set("a", thanos.clone())));
    let mut service = Service::new();
    assert!(has_hint(service.set("receivers", thanos)));
    let later = service.wait(HOUR).sibling();
    let since_start = EndpointCriteria { range: TimeRange::new(START + 2 * HOUR, i64::MAX), ..EndpointCriteria::ALL };
    assert!(has_hint(&later) && later.ledger.unseen_hint(&since_start, later.now).is_none());
    let bucket_streams = info("store", &["edge", "west"], 0, 0).label_sets;
    let shard = up("a", EndpointInfo { bucket_streams, ..info("store", &["edge"], 0, START) });
    assert!(has_hint(Service::new().set("stores", [shard.clone()])));
    assert!(!has_hint(Service::new().set("stores", [shard, store("b", &["west"], "1")])));
}

/// Returns a store of Thanos with a block for each of these days, which serves the times from `min_day` on.
fn store_of_thanos(address: &str, days: &[i64], min_day: i64) -> Member {
    let mut info = info("store", &["edge"], days[0].max(min_day) * DAY, (days[days.len() - 1] + 1) * DAY);
    let labels = info.label_sets[0].clone();
    let block = |day: &i64| TsdbInfo { labels: labels.clone(), range: TimeRange::new(day * DAY, (day + 1) * DAY) };
    info.store.as_mut().unwrap().tsdbs = days.iter().map(block).collect();
    Member::up(address, Arc::new(EndpointInfo::from_proto(info.to_proto())))
}

#[test]
fn only_a_store_with_its_blocks_replaces_a_store_of_thanos() {
    let missing_beside = |other: Member| {
        let mut service = Service::new();
        service.set("stores", [store_of_thanos("lost", &[2, 4], 0), other.clone()]);
        service.set("stores", [other]).between(2 * DAY + HOUR, 3 * DAY - HOUR)
    };
    assert_eq!(missing_beside(store_of_thanos("replica", &[2, 4], 0)), NOTHING);
    assert_eq!(missing_beside(store_of_thanos("shard", &[1, 3, 5], 0)), ["lost"]);
    assert_eq!(missing_beside(store_of_thanos("recent", &[2, 3, 4], 3)), ["lost"]);
    let whole = EndpointInfo { bucket_id: 1, ..info("store", &["edge"], 0, START) };
    assert_eq!(missing_beside(up("whole", whole.clone())), NOTHING);
    let hash_shard = Some(HashShard { modulus: 2, kept: vec![0], ..HashShard::default() });
    assert_eq!(missing_beside(up("shard", EndpointInfo { hash_shard, ..whole })), ["lost"]);
}

#[test]
fn a_query_service_that_hides_its_tenants_replaces_that_of_thanos() {
    let mut thanos = info("query", &["edge"], 0, i64::MAX);
    thanos.label_sets[0] = thanos.label_sets[0].with(&Labels::from_pairs([("tenant_id", "shop")]));
    let mut service = Service::new();
    service.set("q", [Member::up("q", Arc::new(thanos))]);
    assert_eq!(service.set("q", [query("q", &["edge"])]).named(), NOTHING);
}

#[test]
fn a_shard_that_returns_first_takes_its_own_place() {
    for (days, missing) in [([1, 2], "recent"), ([3, 4], "old")] {
        let mut service = Service::new();
        service
            .set("stores", [store_of_thanos("old", &[1, 2], 0), store_of_thanos("recent", &[3, 4], 0)])
            .set("stores", []);
        assert_eq!(service.set("stores", [store_of_thanos("new", &days, 0)]).named(), [missing]);
    }
}

#[test]
fn a_store_with_the_same_last_block_replaces_that_of_thanos() {
    let own = up("farview", info("store", &["edge"], DAY, 2 * DAY - 1));
    let mut service = Service::new();
    service.set("stores", [store_of_thanos("thanos", &[1], 0), own.clone()]);
    assert_eq!(service.set("stores", [own]).named(), NOTHING);
}

#[test]
fn shards_of_thanos_do_not_become_twins_by_the_places_that_they_take() {
    let shard = |address| {
        let hash_shard = Some(HashShard { modulus: 1, kept: vec![0], ..HashShard::default() });
        up(
            address,
            EndpointInfo { hash_shard, data_identity: "same".to_owned(), ..info("store", &["edge"], DAY, 6 * DAY) },
        )
    };
    let odd = store_of_thanos("odd", &[1, 3, 5], 0);
    let mut service = Service::new();
    service.set("stores", [shard("a"), shard("b")]).set("stores", [odd.clone(), store_of_thanos("even", &[2, 4], 0)]);
    assert_eq!(service.set("stores", [odd]).named(), ["even"]);
}

#[test]
fn the_results_of_a_pair_of_rulers_wait_only_if_both_are_behind() {
    let replica = |set: &str, is_behind: bool| {
        let labels = Labels::from_pairs([("__name__", "x")]);
        let waiting = farview_storeapi::SenderInfo { labels, backlog_after: Some(START - HOUR), ..Default::default() };
        let senders = Vec::from_iter(is_behind.then_some(waiting));
        up(set, EndpointInfo { senders, ..EndpointInfo::clone(&ruler(set, set, &["x"]).info.unwrap()) })
    };
    let matchers = [Matcher::equal("__name__", "x")];
    for (other, expected) in
        [(replica("west/b", false), 0), (replica("west/b", true), 1), (replica("east/b", false), 1)]
    {
        let mut service = Service::new();
        service.set("rulers", [replica("west/a", true), other]);
        let criteria = EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL };
        assert_eq!(service.ledger.late_senders(&criteria, service.now).len(), expected);
    }
}

/// Returns a shard of six blocks. The hash of each block is the number of its day.
fn shard_of(kept: u64, modulus: u64) -> Member {
    let info = EndpointInfo { bucket_id: 1, ..info("store", &["edge"], 0, 6 * DAY) };
    let labels = info.label_sets[0].clone();
    let block =
        |day: u64| ShardBlock { shard: day % modulus, labels_hash: labels.hash64(), time: day as i64 * DAY + HOUR };
    let other_blocks = (0..6).map(block).filter(|block| block.shard != kept).collect();
    let streams = vec![TsdbInfo { labels, range: info.range() }.to_proto()];
    let hash_shard = Some(HashShard { group: String::new(), modulus, kept: vec![kept], other_blocks, streams });
    let name = format!("{kept} of {modulus}");
    up(&name, EndpointInfo { hash_shard, data_identity: name.clone(), ..info })
}

#[test]
fn all_shards_of_a_new_modulus_replace_the_old_ones() {
    let of_thanos = [0, 1, 2].map(|day| store_of_thanos(&day.to_string(), &[day, day + 3], 0));
    for old in [of_thanos, [0, 1, 2].map(|kept| shard_of(kept, 3))] {
        let mut service = Service::new();
        assert_ne!(service.set("stores", old).set("stores", [shard_of(0, 2)]).named(), NOTHING);
        assert_eq!(service.set("stores", [shard_of(0, 2), shard_of(1, 2)]).named(), NOTHING);
    }
}

#[test]
fn a_shard_is_missing_for_its_times_also_if_thanos_announces_them() {
    let mut service = Service::new();
    assert_eq!(service.set("stores", [shard_of(0, 2)]).between(0, DAY), ["stores"]);
    assert_eq!(service.between(7 * DAY, START), NOTHING);
    let thanos = store_of_thanos("thanos", &[0, 1, 2, 3, 4, 5], 0);
    assert_eq!(service.set("stores", [shard_of(0, 2), thanos.clone()]).set("stores", [thanos]).named(), ["0 of 2"]);
}

#[test]
fn answers_have_a_hint_while_the_number_of_shards_is_unknown() {
    let after_blocks = EndpointCriteria { range: TimeRange::new(7 * DAY, START), ..EndpointCriteria::ALL };
    let has_hint = |stores: &[Member]| {
        let mut service = Service::new();
        service.set("stores", stores.to_vec()).wait(HOUR);
        service.ledger.shards_hint(&after_blocks, service.now).is_some()
    };
    let hash_shard = Some(HashShard { modulus: 1, kept: vec![0], ..HashShard::default() });
    let by_pattern = up("pattern", EndpointInfo { hash_shard, ..info("store", &["edge"], 0, DAY) });
    assert!(has_hint(std::slice::from_ref(&by_pattern)) && !has_hint(&[shard_of(0, 1)]));
    assert!(!has_hint(&[by_pattern, up("whole", info("store", &["edge"], 0, DAY))]));
    let [whole, replica] = ["a", "b"].map(|address| store_of_thanos(address, &[0, 1, 2], 0));
    assert!(!has_hint(&[whole.clone(), replica]) && !has_hint(&[shard_of(0, 2), shard_of(1, 2)]));
    assert!(has_hint(&[store_of_thanos("a", &[0, 2], 0)]) && has_hint(&[whole, shard_of(0, 2)]));
}

#[test]
fn blocks_are_missing_while_the_number_of_shards_changes() {
    let shard = shard_of;
    let is_complete = |stores: [Member; 3]| Service::new().set("stores", stores).named().is_empty();
    assert!(is_complete([shard(0, 2), shard(1, 2), shard(2, 3)]));
    assert!(is_complete([shard(0, 2), shard(1, 4), shard(3, 4)]));
    assert!(!is_complete([shard(0, 2), shard(1, 3), shard(2, 3)]));
    let even = store_of_thanos("even", &[0, 2, 4], 0);
    assert!(is_complete([even.clone(), store_of_thanos("odd", &[1, 3, 5], 0), shard(2, 3)]));
    assert!(is_complete([store_of_thanos("first", &[0, 3], 0), shard(1, 3), shard(2, 3)]));
    assert!(!is_complete([even, shard(1, 3), shard(2, 3)]));
}

#[test]
fn a_sibling_learns_which_times_a_store_of_thanos_had() {
    for tenant_label in [None, Some("cluster".to_owned())] {
        let mut second = Service::new();
        second.ledger.tenant_label.clone_from(&tenant_label);
        second.set("stores", [store_of_thanos("other", &[1, 3, 5], 0)]);
        let mut first = Service::new();
        first.ledger.tenant_label = tenant_label;
        first.set("stores", [store_of_thanos("old", &[2, 4], 0), store_of_thanos("other", &[1, 3, 5], 0)]);
        second.ledger.learn(&first.ledger.share(true, first.now), second.now);
        assert_eq!(second.ledger.absent[0].holes, first.ledger.present["old"].0.holes);
    }
}

#[test]
fn a_further_store_for_recent_times_does_not_replace_that_for_old_ones() {
    let [first, second] = ["a", "b"].map(|address| store_of_thanos(address, &[3, 4], 0));
    let mut service = Service::new();
    service.set("stores", [store_of_thanos("old", &[1, 2], 0), first.clone()]).set("stores", [first.clone()]);
    assert_eq!(service.set("stores", [first, second]).named(), ["old"]);
}

#[test]
fn shards_for_later_times_never_replace_a_store_for_old_ones() {
    let old = up("old", EndpointInfo { bucket_id: 1, ..info("store", &["edge"], -2 * DAY, -DAY) });
    let mut service = Service::new();
    service.set("stores", [old, shard_of(0, 2), shard_of(1, 2)]).set("stores", [shard_of(0, 2), shard_of(1, 2)]);
    assert_eq!(service.wait(3 * DAY).between(-2 * DAY, -DAY), ["old"]);
}

#[test]
fn results_of_rules_lack_an_endpoint_that_returns_after_it_was_declared_gone() {
    let matchers = [Matcher::equal("__name__", "all:errors")];
    let infos = |service: &Service, time: i64| {
        let criteria =
            EndpointCriteria { matchers: &matchers, range: TimeRange::new(time, time), ..EndpointCriteria::ALL };
        service.ledger.late_backlogs(&criteria).into_iter().map(|info| info.text).collect::<String>()
    };
    for (other, mint, expected) in
        [("east/a", START - DAY, true), ("east/a", START + 2 * HOUR, false), ("west/b", START - DAY, false)]
    {
        let mut first = Service::new();
        first.set("sidecars", [sidecar("a:1", "west/a"), sidecar("b:1", other)]);
        first.set("sidecars", [sidecar("b:1", other)]).wait(HOUR);
        first.ledger.forget("a:1", first.now).unwrap();
        let mut second = Service::start(first.names.clone(), first.now);
        second.ask(&first);
        assert_eq!(infos(second.wait(HOUR), START + HOUR), "");
        second.set("sidecars", [sidecar_from("c:1", "west/a", mint), sidecar("b:1", other)]).wait(HOUR);
        let mut third = Service::start(second.names.clone(), second.now);
        third.ask(&second);
        for service in [&second, &*third.wait(0)] {
            let found = [-MINUTE, MINUTE, 2 * HOUR, 2 * HOUR + MINUTE].map(|time| infos(service, START + time));
            let found = found.map(|text| text.starts_with("the endpoint a:1 has returned"));
            assert_eq!(found, [false, expected, expected, false], "{other} {mint}");
        }
    }
}

#[test]
fn a_query_service_that_announces_all_times_does_not_take_over_the_history_of_another_one() {
    let mut service = Service::new();
    service.set("old", [up("a:1", info("query", &["west"], START - 30 * DAY, i64::MAX))]);
    service.set("new", [query("b:1", &["west"])]).set("old", [down("a:1")]).wait(MINUTE);
    let range = TimeRange::new(START - 20 * DAY, START - 10 * DAY);
    assert_eq!(service.missing(EndpointCriteria { range, ..EndpointCriteria::ALL }).len(), 1);
}

#[test]
fn a_query_service_that_was_declared_gone_can_return_before_its_sidecar() {
    let cluster = |address: &str, sets: &[&str]| up(address, info("query", sets, START - DAY, i64::MAX));
    let mut service = Service::new();
    service.set("clusters", [cluster("a:1", &["west"]), cluster("b:1", &["east"])]);
    service.set("clusters", [cluster("b:1", &["east"])]).wait(HOUR);
    service.ledger.forget("a:1", service.now).unwrap();
    for sets in [&[][..], &["west"]] {
        service.wait(HOUR).set("clusters", [cluster("c:1", sets), cluster("b:1", &["east"])]);
    }
    let times = Vec::from_iter(service.ledger.returned_endpoints().flat_map(|info| info.late_backlogs));
    assert_eq!(times, [TimeRange::new(START, START + 3 * HOUR)]);
    let counts = ["west", "east"].map(|name| {
        let matchers = [Matcher::equal("__name__", "cluster:errors"), Matcher::equal("cluster", name)];
        service.ledger.late_backlogs(&EndpointCriteria { matchers: &matchers, ..EndpointCriteria::ALL }).len()
    });
    assert_eq!(counts, [1, 0]);
}

#[test]
fn a_ruler_keeps_a_declaration_while_all_query_services_restart() {
    let ruler = |abandoned| {
        let rules = Some(RuleSet { max_offset: MINUTE, ..RuleSet::default() });
        let shards = Some(farview_storeapi::ShardsInfo { rules, ..Default::default() });
        up("r:1", EndpointInfo { component: "rule".to_owned(), shards, abandoned, ..EndpointInfo::default() })
    };
    let mut first = Service::new();
    first.set("rulers", [ruler(Vec::new())]).set("sidecars", [sidecar("a:1", "west/a"), sidecar("b:1", "east/a")]);
    first.set("sidecars", [sidecar("b:1", "east/a")]).wait(HOUR);
    first.ledger.forget("a:1", first.now).unwrap();
    let stored = first.ledger.unstored_abandoned("r:1");
    assert_eq!(first.set("rulers", [ruler(stored)]).ledger.unstored_abandoned("r:1"), []);
    let mut second = Service::start(first.names.clone(), first.now);
    second.wait(HOUR).set("sidecars", [sidecar_from("c:1", "west/a", START - DAY), sidecar("b:1", "east/a")]);
    let times = Vec::from_iter(second.ledger.returned_endpoints().flat_map(|info| info.late_backlogs));
    assert_eq!(times, [TimeRange::new(START - MINUTE, START + 2 * HOUR)]);
    assert!(!second.ledger.lacks_members(second.now));
    second.set("rulers", [down("r:1")]);
    assert!(second.ledger.lacks_members(second.now));
}

#[test]
fn the_data_of_a_sidecar_that_was_declared_gone_can_return_through_the_bucket() {
    let mut service = Service::new();
    service.set("sidecars", [sidecar("a:1", "west/a"), sidecar("b:1", "east/a")]);
    service.set("sidecars", [sidecar("b:1", "east/a")]).wait(2 * HOUR);
    service.ledger.forget("a:1", service.now).unwrap();
    for (end, expected) in [(START, None), (START + HOUR, Some(TimeRange::new(START, START + HOUR)))] {
        service.set("stores", [up("s:1", info("store", &["west/a"], START - DAY, end))]);
        assert_eq!(service.ledger.returned_endpoints().next().map(|info| info.late_backlogs[0]), expected);
    }
}
