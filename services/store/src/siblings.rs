//! Watches the other stores behind a headless service, with which this store divides the blocks and compares its faults.

use crate::config::{Config, ShardMode};
use crate::metrics::ShardMetrics;
use anyhow::Context;
use farview_bootstrap::{CancellationToken, Process, host_name};
use farview_shards::{Division, Member, Members, Shards};
use farview_siblings::{Peers, StepAside};

/// The place of a store among the others.
#[derive(Default)]
pub(crate) struct Membership {
    /// Set if the blocks are divided: the shards of this store, and the task that watches the other stores.
    pub(crate) division: Option<(Shards, Siblings)>,
    pub(crate) step_aside: StepAside,
}

/// Looks for the other stores, if they divide the blocks or their service is given. `bucket` is the name of the bucket.
///
/// # Errors
/// If the service of the stores cannot be determined, or a flag is invalid.
pub(crate) fn watch(config: &Config, process: &Process, bucket: &str, instance_id: &str) -> anyhow::Result<Membership> {
    let flags = &config.shards;
    let metrics = process.registry.register(ShardMetrics::register);
    let is_divided = flags.shards != ShardMode::Off;
    if !is_divided && flags.services.is_empty() {
        return Ok(Membership::default());
    }
    let grpc = &config.as_ref().grpc;
    let port = grpc.address.port();
    let host = host_name()?;
    let services = match flags.services.as_slice() {
        [] => {
            let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
            let domain = own_domain(&hosts, &host).with_context(|| {
                format!(
                    "--store.shards=auto: /etc/hosts has no domain for {host}, as it would in a StatefulSet with a \
                     headless service; set the service with --farview.store-service=dns+NAME:PORT"
                )
            })?;
            vec![format!("dns+{domain}:{port}")]
        }
        services => services.to_vec(),
    };
    let services = farview_siblings::parse_services(&services, "--farview.store-service")?;
    let name = flags.name.clone().unwrap_or_else(|| format!("{host}:{port}"));
    // Stores with different block selections must not divide the blocks among each other, so the selection is part of the group's identity.
    let selection = config.bucket.selector.read()?.map(|text| text.expose().to_owned()).unwrap_or_default();
    let min_time = &config.bucket.min_time;
    let max_time = &config.bucket.max_time;
    let same = format!("{bucket} {min_time:?} {max_time:?} {} {selection}", flags.replicas);
    let group = format!("1-{:016x}", xxhash_rust::xxh64::xxh64(same.as_bytes(), 0));
    let shards = is_divided.then(|| {
        tracing::info!(name, group, ?services, "dividing the blocks with the other stores of the service");
        let group = group.clone();
        let member = Member { group, name, replicas: flags.replicas, hold: flags.hold.into(), zone: String::new() };
        Shards::with_replica_labels(member, flags.replica_labels.clone())
    });
    let dns_servers = flags.dns_servers.clone();
    let dns_metrics = "farview_store_siblings";
    let peers = farview_siblings::Siblings { services, dns_servers, dns_metrics, ..Default::default() }
        .follow(grpc, process)?;
    let step_aside =
        StepAside::start(Peers { peers: &peers, instance_id, group: &group, shards: shards.clone() }, process);
    peers.report_to(&process.facts);
    let Some(shards) = shards else {
        process.tasks.spawn("siblings", async move |stop: CancellationToken| {
            stop.cancelled().await;
            // The peers stay connected until they are dropped.
            drop(peers);
            Ok(())
        });
        return Ok(Membership { division: None, step_aside });
    };
    let members = Members::new(Some(peers), shards.clone(), instance_id.to_owned(), "--farview.store-name");
    Ok(Membership { division: Some((shards, Siblings { members, metrics })), step_aside })
}

/// Returns the domain of this host according to `/etc/hosts`. For a pod of a StatefulSet, it is the name of the headless service.
fn own_domain(hosts: &str, host: &str) -> Option<String> {
    let names = hosts.lines().flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace().skip(1));
    let mut domains = names.filter_map(|name| name.strip_prefix(host)?.strip_prefix('.'));
    domains.next().filter(|domain| !domain.is_empty()).map(str::to_owned)
}

/// Watches the other stores.
pub(crate) struct Siblings {
    members: Members,
    metrics: ShardMetrics,
}

impl Siblings {
    /// Runs until `stop` is cancelled.
    pub(crate) async fn run(self, stop: CancellationToken) -> anyhow::Result<()> {
        let report = |division: Division| {
            self.metrics.shard_members.set(division.members as i64);
            self.metrics.shard_slots_held.set(i64::from(division.held.len()));
            self.metrics.shard_slots_announced.set(i64::from(division.announced.len()));
        };
        self.members.run(stop, report).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::own_domain;

    #[test]
    fn headless_service_is_found_in_the_hosts_file() {
        let hosts = "127.0.0.1\tlocalhost\n10.0.0.7\tstore-0.store.mon.svc.cluster.local\tstore-0\n# store-0.no\n";
        assert_eq!(own_domain(hosts, "store-0").as_deref(), Some("store.mon.svc.cluster.local"));
        assert_eq!(own_domain("10.0.0.7 store-0\n10.0.0.8 store-01.x\n", "store-0"), None);
    }
}
