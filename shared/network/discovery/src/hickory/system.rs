//! The resolver configuration of the system, reloaded when it changes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use arc_swap::ArcSwap;
use hickory_resolver::Hosts;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RecordType};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::HickoryConfig;
use super::resolv_conf::ResolvConf;
use super::servers::NameServers;
use crate::Error;

/// The parsed contents of resolv.conf and the hosts file.
pub(super) struct System {
    pub(super) servers: NameServers,
    pub(super) search: Vec<String>,
    pub(super) ndots: usize,
    hosts: Hosts,
}

impl System {
    fn build(config: &HickoryConfig, files: &Files) -> Result<Self, Error> {
        let file = ResolvConf::parse(files.resolv_conf.as_deref().unwrap_or_default(), |name| std::env::var(name).ok());
        let of_file = Vec::from_iter(file.servers.iter().map(|ip| SocketAddr::new(*ip, config.port)));
        let addresses = if config.name_servers.is_empty() { &of_file } else { &config.name_servers };
        let servers = NameServers::new(addresses, config.attempt.unwrap_or(file.timeout), file.only_tcp)
            .map_err(|error| Error::Resolver { path: config.resolv_conf.clone(), problem: error.to_string() })?;
        let mut hosts = Hosts::default();
        if let Err(problem) = hosts.read_hosts_conf(files.hosts.as_slice()) {
            tracing::warn!(path = %config.hosts.display(), error = %problem, "failed to parse hosts file");
        }
        Ok(Self { servers, search: file.search, ndots: file.ndots, hosts })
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

#[derive(PartialEq, Eq)]
struct Files {
    /// `None` if it cannot be read.
    resolv_conf: Option<Vec<u8>>,
    hosts: Vec<u8>,
}

impl Files {
    fn read(config: &HickoryConfig) -> Self {
        Self {
            resolv_conf: std::fs::read(&config.resolv_conf).ok(),
            hosts: std::fs::read(&config.hosts).unwrap_or_default(),
        }
    }
}

/// Checks the files regularly and rebuilds the resolver when they have changed.
pub(super) struct ReloadingSystem {
    system: ArcSwap<System>,
    last_check: Mutex<(Instant, Files)>,
}

impl ReloadingSystem {
    pub(super) fn new(config: &HickoryConfig) -> Result<Self, Error> {
        let files = Files::read(config);
        let system = System::build(config, &files)?;
        Ok(Self { system: ArcSwap::from_pointee(system), last_check: Mutex::new((Instant::now(), files)) })
    }

    /// Returns the current configuration.
    pub(super) async fn current(&self, config: &HickoryConfig) -> Arc<System> {
        if let Ok(mut last_check) = self.last_check.try_lock()
            && last_check.0.elapsed() >= config.follow
        {
            last_check.0 = Instant::now();
            self.reload(config, &mut last_check.1).await;
        }
        self.system.load_full()
    }

    async fn reload(&self, config: &HickoryConfig, known: &mut Files) {
        let owned = config.clone();
        let mut files = farview_host::blocking(move || Files::read(&owned)).await;
        // resolv.conf is often missing or empty for a moment while it is replaced.
        if files.resolv_conf.as_ref().is_none_or(Vec::is_empty) {
            files.resolv_conf.clone_from(&known.resolv_conf);
        }
        if files == *known {
            return;
        }
        match System::build(config, &files) {
            Ok(system) => {
                tracing::info!(path = %config.resolv_conf.display(), "reloaded resolver configuration");
                self.system.store(Arc::new(system));
            }
            Err(error) => tracing::warn!(%error, "failed to reload resolver configuration, keeping the previous one"),
        }
        *known = files;
    }
}
