//! Measures how long a thousand endpoints of one DNS name take to become healthy, and their cost while idle.
//!
//! Run it with `cargo bench -p farview-channels --bench thousand --profile ci`. The servers run in the same process, in
//! threads named `stores`, whose CPU time is reported separately. Output: seconds until all endpoints are healthy, idle
//! CPU of the client in percent of one core, and memory per endpoint.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark prints its results and panics on failure")]

#[path = "../tests/common/mod.rs"]
mod common;

use std::sync::Arc;
use std::time::{Duration, Instant};

use common::{InfoProbe, ManyServers, dialer, until_healthy};
use farview_channels::{ChannelConfig, PeerConfig, PeerSet};
use farview_discovery::{Discovery, DiscoveryConfig, DnsMetrics, HickoryConfig, HickoryLookup, Vitals};
use farview_testkit::dns::DnsServer;

const COUNT: u32 = 1000;
const IDLE: Duration = Duration::from_secs(20);

/// Returns the CPU time of the threads whose name starts with `stores` (or of all others) in clock ticks of 10 ms (proc(5)).
fn ticks(of_stores: bool) -> u64 {
    let mut sum = 0;
    for task in std::fs::read_dir("/proc/self/task").unwrap().flatten() {
        let Ok(stat) = std::fs::read_to_string(task.path().join("stat")) else { continue };
        let Some((head, tail)) = stat.rsplit_once(") ") else { continue };
        if head.contains("(stores") == of_stores {
            let fields: Vec<&str> = tail.split(' ').collect();
            sum += fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
        }
    }
    sum
}

fn resident_kib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::main(worker_threads = 2)]
async fn main() {
    let stores = ManyServers::start(COUNT).await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_a("stores.mon.test.", stores.ips());
    let lookup =
        HickoryLookup::new(HickoryConfig { name_servers: vec![dns.addr()], ..HickoryConfig::default() }).unwrap();
    let vitals = Vitals::default();
    let before = resident_kib();
    let started = Instant::now();
    let discovery = Discovery::new(Arc::new(lookup), DiscoveryConfig::default(), vitals.clone(), DnsMetrics::default());
    discovery.set_targets([format!("dns+stores.mon.test.:{}", stores.port()).parse().unwrap()]);
    let set = PeerSet::follow(
        discovery.addresses(),
        Arc::new(dialer(ChannelConfig::default(), None)),
        InfoProbe,
        PeerConfig::default(),
        vitals,
    );
    until_healthy(&set, COUNT as usize).await;
    println!("{COUNT} endpoints ready after {:.2} s", started.elapsed().as_secs_f64());
    tokio::time::sleep(Duration::from_secs(6)).await;
    println!(
        "memory, both sides of each connection: {} KiB per endpoint",
        (resident_kib() - before) / u64::from(COUNT)
    );
    let ours = ticks(false);
    let theirs = ticks(true);
    tokio::time::sleep(IDLE).await;
    let percent = |ticks: u64| ticks as f64 / IDLE.as_secs_f64();
    println!(
        "idle CPU over {IDLE:?}: {:.1} % of a core; the servers' {:.1} %",
        percent(ticks(false) - ours),
        percent(ticks(true) - theirs)
    );
}
