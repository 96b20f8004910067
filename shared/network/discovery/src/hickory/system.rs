//! The resolver configuration of the system, reloaded when it changes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use hickory_resolver::config::{ConnectionConfig, NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use hickory_resolver::{Hosts, Resolver, TokioResolver, system_conf};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::HickoryConfig;
use crate::Error;

/// The parsed contents of resolv.conf and the hosts file.
pub(super) struct System {
    pub(super) resolver: TokioResolver,
    pub(super) search: Vec<String>,
    pub(super) ndots: usize,
    hosts: Hosts,
}

impl System {
    fn build(config: &HickoryConfig, files: &Files) -> Result<Self, Error> {
        let error = |problem: String| Error::Resolver { path: config.resolv_conf.clone(), problem };
        let overridden: Vec<_> = config.name_servers.iter().map(|addr| name_server(*addr)).collect();
        let (servers, search, ndots) = match system_conf::parse_resolv_conf(&files.resolv_conf) {
            Ok((parsed, options)) => {
                let servers = if overridden.is_empty() { parsed.name_servers } else { overridden };
                (servers, parsed.search.iter().map(Name::to_ascii).collect(), options.ndots)
            }
            Err(_) if !overridden.is_empty() => (overridden, Vec::new(), ResolverOpts::default().ndots),
            Err(e) => return Err(error(e.to_string())),
        };
        // resolv.conf(5): these variables override the file for one process.
        let domains = std::env::var("LOCALDOMAIN").ok();
        let search = domains.map_or(search, |domains| domains.split_whitespace().map(str::to_owned).collect());
        let options = std::env::var("RES_OPTIONS").unwrap_or_default();
        let ndots =
            options.split_whitespace().find_map(|option| option.strip_prefix("ndots:")?.parse().ok()).unwrap_or(ndots);
        let mut hosts = Hosts::default();
        if let Err(problem) = hosts.read_hosts_conf(files.hosts.as_slice()) {
            tracing::warn!(path = %config.hosts.display(), error = %problem, "failed to parse hosts file");
        }
        let mut builder = Resolver::builder_with_config(
            ResolverConfig::from_parts(None, Vec::new(), servers),
            TokioRuntimeProvider::default(),
        );
        let options = builder.options_mut();
        options.cache_size = 0;
        options.edns0 = true;
        // Packets of 1,232 bytes are not fragmented on any common path (dnsflagday.net/2020).
        options.edns_payload_len = 1232;
        options.timeout = config.attempt;
        options.attempts = 1;
        options.use_hosts_file = ResolveHosts::Never;
        options.case_randomization = true;
        let resolver = builder.build().map_err(|e| error(e.to_string()))?;
        Ok(Self { resolver, search, ndots, hosts })
    }

    /// Returns the addresses of an absolute name in the hosts file. `localhost` is always resolved (RFC 6761 §6.3).
    pub(super) fn host(&self, name: &str) -> Option<Vec<IpAddr>> {
        let absolute = Name::from_ascii(name).ok()?;
        let of = |kind| self.hosts.lookup_static_host(&Query::query(absolute.clone(), kind));
        let found = [of(RecordType::A), of(RecordType::AAAA)];
        let mut ips: Vec<IpAddr> = found
            .iter()
            .flatten()
            .flat_map(|lookup| lookup.answers())
            .filter_map(|record| record.data.ip_addr())
            .collect();
        if ips.is_empty() && name.eq_ignore_ascii_case("localhost.") {
            ips = vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        }
        ips.sort_unstable();
        ips.dedup();
        (!ips.is_empty()).then_some(ips)
    }
}

fn name_server(addr: std::net::SocketAddr) -> NameServerConfig {
    let (mut udp, mut tcp) = (ConnectionConfig::udp(), ConnectionConfig::tcp());
    (udp.port, tcp.port) = (addr.port(), addr.port());
    let mut server = NameServerConfig::udp_and_tcp(addr.ip());
    server.connections = vec![udp, tcp];
    server
}

#[derive(Default, PartialEq, Eq)]
struct Files {
    resolv_conf: Vec<u8>,
    hosts: Vec<u8>,
}

impl Files {
    fn read(config: &HickoryConfig) -> std::io::Result<Self> {
        let resolv_conf = match std::fs::read(&config.resolv_conf) {
            Err(error) if config.name_servers.is_empty() => return Err(error),
            read => read.unwrap_or_default(),
        };
        Ok(Self { resolv_conf, hosts: std::fs::read(&config.hosts).unwrap_or_default() })
    }
}

/// Checks the files regularly and rebuilds the resolver when they have changed.
pub(super) struct ReloadingSystem {
    system: ArcSwap<System>,
    last_check: Mutex<(Instant, Files)>,
}

impl ReloadingSystem {
    pub(super) fn new(config: &HickoryConfig) -> Result<Self, Error> {
        let files = Files::read(config).map_err(|source| Error::Read { path: config.resolv_conf.clone(), source })?;
        let system = System::build(config, &files)?;
        Ok(Self { system: ArcSwap::from_pointee(system), last_check: Mutex::new((Instant::now(), files)) })
    }

    /// Returns the current configuration, and whether it has changed. If a file is missing or invalid, the previous
    /// configuration stays in use: resolv.conf is often missing for a moment while it is replaced.
    pub(super) async fn current(&self, config: &HickoryConfig) -> (Arc<System>, bool) {
        let Ok(mut last_check) = self.last_check.try_lock() else {
            return (self.system.load_full(), false);
        };
        if last_check.0.elapsed() < config.follow {
            return (self.system.load_full(), false);
        }
        last_check.0 = Instant::now();
        let owned = config.clone();
        let read = tokio::task::spawn_blocking(move || Files::read(&owned)).await;
        let Ok(Ok(files)) = read else {
            return (self.system.load_full(), false);
        };
        if files == last_check.1 {
            return (self.system.load_full(), false);
        }
        let changed = match System::build(config, &files) {
            Ok(system) => {
                tracing::info!(path = %config.resolv_conf.display(), "reloaded resolver configuration");
                self.system.store(Arc::new(system));
                true
            }
            Err(error) => {
                tracing::warn!(%error, "failed to reload resolver configuration, keeping the previous one");
                false
            }
        };
        last_check.1 = files;
        (self.system.load_full(), changed)
    }
}
