//! Finds series that only one of several replicas has.
//!
//! Replicas should have the same series, but nothing enforces it: one may scrape a target or evaluate a rule that the
//! other does not know. If such a replica becomes unavailable, the answer of the other one is incomplete. Replicas are
//! therefore compared while they are available, by the names of their metrics and by their targets, which are the `up`
//! series of the last minutes. The result is kept while a replica is unavailable, except for the series that another
//! replica gets in the meantime.

use super::changes::Changes;
use farview_channels::{Channel, FanOut, Peer};
use farview_model::time::unix_millis;
use farview_model::{Labels, METRIC_NAME, Matcher};
use farview_storeapi::inventory::{self, Item};
use farview_storeapi::{CallOptions, EndpointInfo, StoreClient, StoreError};
use farview_telemetry::GrpcMetrics;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between comparisons. A series that appears after the last comparison is not known to be unique.
const COMPARISON_INTERVAL: Duration = Duration::from_secs(15);

/// New targets are ignored for this time, because replicas discover and scrape them at different times. New metrics
/// are rare and count immediately.
const MIN_TARGET_AGE: Duration = Duration::from_secs(60);

/// Timeout for comparing the replicas of one group.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Number of replica groups that are compared at the same time.
const CONCURRENCY: usize = 8;

/// Maximum number of targets whose metric names are fetched. With more targets, every metric may belong to them.
const MAX_TARGETS: usize = 100;

/// Returns the age at which an item that only one replica has counts as unique.
fn min_age(item: &Item) -> Duration {
    match item {
        Item::Metric(_) => Duration::ZERO,
        Item::Target { .. } => MIN_TARGET_AGE,
    }
}

/// The metrics and targets that only one replica of a group has.
#[derive(Debug)]
struct Difference {
    /// Common external labels of the group.
    group: Labels,
    /// These metrics and targets, with the time of their discovery.
    items: BTreeMap<Item, Instant>,
    /// Names of the metrics of these targets. `None` if they are unknown, for example because there are too many targets.
    target_metrics: Option<BTreeSet<String>>,
    /// The digests of all available replicas at the last comparison.
    digests: Option<Vec<u64>>,
}

impl Difference {
    /// Reports whether a unique series may match.
    fn may_match(&self, matchers: &[Matcher], now: Instant) -> bool {
        let matches = |label: &str, value: &str| {
            matchers.iter().filter(|matcher| matcher.name() == label).all(|matcher| matcher.matches(value))
        };
        let is_metric_of_targets = LazyCell::new(|| match &self.target_metrics {
            Some(names) => names.iter().any(|name| matches(METRIC_NAME, name)),
            None => true,
        });
        let mut old_enough = self.items.iter().filter(|(item, since)| now.duration_since(**since) >= min_age(item));
        old_enough.any(|(item, _)| match item {
            Item::Metric(name) => matches(METRIC_NAME, name),
            Item::Target { job, instance } => {
                matches("job", job) && matches("instance", instance) && *is_metric_of_targets
            }
        })
    }
}

/// Series that only one replica has, by the address of the endpoint.
#[derive(Debug, Default)]
pub(crate) struct UniqueSeries(Mutex<BTreeMap<String, Difference>>);

/// An available replica.
struct Member {
    address: String,
    channel: Channel,
}

impl UniqueSeries {
    /// Reports whether an endpoint may have matching series that none of its replicas has.
    pub(crate) fn may_match(&self, address: &str, matchers: &[Matcher]) -> bool {
        self.0.lock().get(address).is_some_and(|difference| difference.may_match(matchers, Instant::now()))
    }

    /// Removes the results of all endpoints except those at `addresses`.
    pub(crate) fn retain(&self, addresses: &BTreeSet<&str>) {
        self.0.lock().retain(|address, _| addresses.contains(address.as_str()));
    }

    /// Reports whether the members of a group have to be compared with each other or with an unavailable replica.
    fn is_comparable(&self, group: &Labels, members: &[Member]) -> bool {
        members.len() > 1 || self.has_absent(group, members)
    }

    fn has_absent(&self, group: &Labels, members: &[Member]) -> bool {
        let is_other = |address: &String| members.iter().all(|member| member.address != *address);
        self.0.lock().iter().any(|(address, difference)| difference.group == *group && is_other(address))
    }

    /// Compares the inventories of the available replicas of a group, which were taken at `now`. Returns the instances
    /// of the unique targets of each replica.
    fn compare(
        &self,
        group: &Labels,
        inventories: &[(String, BTreeSet<Item>)],
        now: Instant,
    ) -> Vec<(String, BTreeSet<String>)> {
        let mut differences = self.0.lock();
        // An unavailable replica has no unique series left when others have them all.
        let is_available = |address: &String| inventories.iter().any(|(member, _)| member == address);
        differences.retain(|address, difference| {
            if difference.group != *group || is_available(address) {
                return true;
            }
            difference.items.retain(|item, _| inventories.iter().all(|(_, theirs)| !theirs.contains(item)));
            !difference.items.is_empty()
        });
        let mut instances = Vec::new();
        if inventories.len() < 2 {
            return instances;
        }
        for (address, own) in inventories {
            let known = differences.remove(address).filter(|difference| difference.group == *group);
            // The age of a difference is unknown in the first comparison, so it counts immediately.
            let since = if known.is_some() { now } else { now.checked_sub(MIN_TARGET_AGE).unwrap_or(now) };
            let known = known.map(|difference| difference.items).unwrap_or_default();
            let others = inventories.iter().filter(|(other, _)| other != address);
            let unique = own.iter().filter(|item| others.clone().all(|(_, theirs)| !theirs.contains(item)));
            let items: BTreeMap<Item, Instant> =
                unique.map(|item| (item.clone(), *known.get(item).unwrap_or(&since))).collect();
            let targets = items.keys().filter_map(|item| match item {
                Item::Metric(_) => None,
                Item::Target { instance, .. } => Some(instance.clone()),
            });
            instances.push((address.clone(), targets.collect()));
            differences.insert(
                address.clone(),
                Difference { group: group.clone(), items, target_metrics: None, digests: None },
            );
        }
        instances
    }

    /// Compares replicas periodically and whenever an endpoint changes. Returns when the set of endpoints is dropped.
    /// Replicas have equal external labels except for `replica_labels`.
    pub(crate) async fn follow(
        self: Arc<Self>,
        set: tokio::sync::watch::Receiver<FanOut<EndpointInfo>>,
        mut changes: Changes,
        replica_labels: Vec<String>,
        calls: GrpcMetrics,
    ) {
        let mut compared: BTreeMap<Labels, (Vec<String>, Instant)> = BTreeMap::new();
        loop {
            let groups = groups(set.borrow().peers(), &replica_labels);
            compared.retain(|group, _| groups.contains_key(group));
            let due = groups.into_iter().filter(|(group, members)| {
                let addresses = members.iter().map(|member| &member.address);
                let is_due = compared
                    .get(group)
                    .is_none_or(|(known, at)| at.elapsed() >= COMPARISON_INTERVAL || !addresses.eq(known));
                is_due && self.is_comparable(group, members)
            });
            let due: Vec<(Labels, Vec<Member>)> = due.collect();
            for (group, members) in &due {
                let addresses = members.iter().map(|member| member.address.clone()).collect();
                compared.insert(group.clone(), (addresses, Instant::now()));
            }
            let this = &self;
            let calls = &calls;
            stream::iter(due)
                .for_each_concurrent(CONCURRENCY, |(group, members)| async move {
                    // A frozen process accepts the call but never finishes its answer.
                    match tokio::time::timeout(TIMEOUT, this.compare_members(&group, &members, calls)).await {
                        Ok(Ok(())) => {}
                        Ok(Err(error)) => tracing::debug!(%group, %error, "replicas could not be compared"),
                        Err(_) => tracing::debug!(%group, "replicas could not be compared within {TIMEOUT:?}"),
                    }
                })
                .await;
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(COMPARISON_INTERVAL) => {}
            }
        }
    }

    async fn compare_members(&self, group: &Labels, members: &[Member], calls: &GrpcMetrics) -> Result<(), StoreError> {
        let now = Instant::now();
        let digests: Option<Vec<u64>> =
            futures::future::join_all(members.iter().map(Member::digest)).await.into_iter().collect();
        let is_unchanged =
            |member: &Member| self.0.lock().get(&member.address).is_some_and(|known| known.digests == digests);
        if digests.is_some() && members.iter().all(is_unchanged) {
            return Ok(());
        }
        let are_equal = digests.as_ref().is_some_and(|all| all.iter().all(|one| *one == all[0]))
            && !self.has_absent(group, members);
        let inventories = members.iter().map(|member| async move {
            let items = if are_equal { BTreeSet::new() } else { items_of(&member.client(calls)).await? };
            Ok::<_, StoreError>((member.address.clone(), items))
        });
        let inventories = futures::future::try_join_all(inventories).await?;
        for (address, instances) in self.compare(group, &inventories, now) {
            let Some(member) = members.iter().find(|member| member.address == address) else { continue };
            if (1..=MAX_TARGETS).contains(&instances.len()) {
                let metrics = metrics_of(&instances, &member.client(calls)).await?;
                if let Some(difference) = self.0.lock().get_mut(&address) {
                    difference.target_metrics = Some(metrics);
                }
            }
        }
        for member in members {
            self.0.lock().entry(member.address.clone()).and_modify(|known| known.digests.clone_from(&digests));
        }
        Ok(())
    }
}

impl Member {
    /// Returns the digest of its inventory, which only sidecars of Farview have.
    async fn digest(&self) -> Option<u64> {
        farview_bootstrap::call_json(self.channel.clone(), inventory::DIGEST_PATH, now()).await.ok()
    }

    fn client(&self, calls: &GrpcMetrics) -> StoreClient<farview_telemetry::GrpcMetricsService<Channel>> {
        StoreClient::new(calls.measure(self.channel.clone(), &self.address))
    }
}

type Client = StoreClient<farview_telemetry::GrpcMetricsService<Channel>>;

fn options() -> CallOptions {
    CallOptions { timeout: Some(TIMEOUT), max_message_bytes: None }
}

fn now() -> i64 {
    unix_millis(farview_host::now())
}

/// Returns the endpoints that may have replicas, grouped by their external labels without the replica labels.
fn groups(peers: &[Peer<EndpointInfo>], replica_labels: &[String]) -> BTreeMap<Labels, Vec<Member>> {
    let mut groups: BTreeMap<Labels, Vec<Member>> = BTreeMap::new();
    for peer in peers {
        let Some(live) = peer.live() else { continue };
        // Stores and query services have data of many sources and report missing data themselves.
        let holds_its_own = live.identity.role().has_own_data();
        if let ([labels], true, true) = (&live.identity.label_sets[..], holds_its_own, live.identity.store.is_some()) {
            let common = labels.without(|name| replica_labels.iter().any(|label| label == name));
            if common.len() < labels.len() {
                let member = Member { address: peer.address().to_string(), channel: live.channel.clone() };
                groups.entry(common).or_default().push(member);
            }
        }
    }
    groups
}

async fn items_of(client: &Client) -> Result<BTreeSet<Item>, StoreError> {
    let names = client.label_values(&inventory::metrics(now(), Vec::new()), &options()).await?.values;
    let frames = client.select(&inventory::targets(now()), &options()).await?;
    Ok(inventory::items(names, frames.map_ok(|frame| frame.frame).try_collect().await?))
}

/// Returns the names of the metrics of these instances.
async fn metrics_of(instances: &BTreeSet<String>, client: &Client) -> Result<BTreeSet<String>, StoreError> {
    let any: Vec<String> = instances.iter().map(|instance| regex::escape(instance)).collect();
    let matcher = Matcher::new(farview_model::MatchOp::Regex, "instance", any.join("|"));
    let request = inventory::metrics(now(), matcher.into_iter().collect());
    Ok(client.label_values(&request, &options()).await?.values.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics(names: &[&str]) -> BTreeSet<Item> {
        names.iter().map(|name| Item::Metric((*name).to_owned())).collect()
    }

    fn targets(instances: &[&str]) -> BTreeSet<Item> {
        let target = |instance: &&str| Item::Target { job: "a".to_owned(), instance: (*instance).to_owned() };
        instances.iter().map(target).collect()
    }

    /// Replicas `a` and `b`, which are compared with given inventories.
    struct Pair {
        unique_series: UniqueSeries,
        start: Instant,
    }

    impl Pair {
        fn new() -> Self {
            Self { unique_series: UniqueSeries::default(), start: Instant::now() + 2 * MIN_TARGET_AGE }
        }

        fn compare(&self, inventories: &[(&str, &BTreeSet<Item>)], seconds: u64) {
            let inventories: Vec<_> =
                inventories.iter().map(|(address, items)| ((*address).to_owned(), (*items).clone())).collect();
            self.unique_series.compare(&Labels::empty(), &inventories, self.start + Duration::from_secs(seconds));
        }

        /// Reports whether replica `a` has unique series that match.
        fn is_unique(&self, selector: &str, seconds: u64) -> bool {
            let matchers = farview_promql::parse::parse_selector(selector).unwrap();
            self.unique_series.0.lock()["a"].may_match(&matchers, self.start + Duration::from_secs(seconds))
        }
    }

    #[test]
    fn a_metric_is_unique_until_another_replica_has_it() {
        let pair = Pair::new();
        pair.compare(&[("a", &metrics(&["up"])), ("b", &metrics(&["up"]))], 0);
        assert!(!pair.is_unique("x", 0));
        pair.compare(&[("a", &metrics(&["up", "x", "y"])), ("b", &metrics(&["up"]))], 15);
        assert!(pair.is_unique("x", 15) && pair.is_unique("y", 15) && !pair.is_unique("up", 15));
        // Replica `a` is unavailable from here on.
        pair.compare(&[("b", &metrics(&["up", "y"]))], 20);
        assert!(pair.is_unique("x", 20) && !pair.is_unique("y", 20));
    }

    #[test]
    fn a_new_target_is_unique_after_the_other_replica_had_time_to_scrape_it() {
        let pair = Pair::new();
        let selector = r#"up{instance="y"}"#;
        pair.compare(&[("a", &targets(&["x"])), ("b", &targets(&[]))], 0);
        assert!(pair.is_unique(r#"up{instance="x"}"#, 0), "its age is unknown");
        pair.compare(&[("a", &targets(&["x", "y"])), ("b", &targets(&[]))], 15);
        assert!(!pair.is_unique(selector, 15) && !pair.is_unique(selector, 74));
        assert!(pair.is_unique(selector, 75));
        // Replica `a` is unavailable from here on.
        pair.compare(&[("b", &targets(&["y"]))], 80);
        assert!(!pair.is_unique(selector, 80));
    }

    #[test]
    fn selectors_are_compared_by_name_job_and_instance() {
        let pair = Pair::new();
        pair.compare(&[("a", &targets(&["x"])), ("b", &targets(&[]))], 0);
        let names = ["up", "go_info"].map(str::to_owned);
        pair.unique_series.0.lock().get_mut("a").unwrap().target_metrics = Some(names.into());
        for (selector, may) in [
            ("up", true),
            ("other", false),
            (r#"up{job="a"}"#, true),
            (r#"up{job="b"}"#, false),
            (r#"up{job!="a"}"#, false),
            (r#"{instance=~"x|y", cluster="c"}"#, true),
            (r#"{__name__=~"go_.*", __name__!="go_info"}"#, false),
        ] {
            assert_eq!(pair.is_unique(selector, 0), may, "{selector}");
        }
    }
}
