//! Parses the settings of memcached and Redis in Thanos' YAML, and creates the clients.

use crate::outer::{Outer, OuterMetrics, Writes};
use crate::{SETS_AT_ONCE, cluster, memcached, redis as valkey};
use anyhow::Context;
use farview_config::{ByteSize, PairSpec, PathOrContent, PromDuration, Secret};
use farview_discovery::{
    Discovery, DiscoveryConfig, DnsMetrics, HickoryConfig, HickoryLookup, Lookup, Scheme, Target, Vitals,
};
use prometheus_client::registry::Registry;
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

/// Replaces a zero value with its default. The templates in Thanos' manual have 0 for every key.
pub fn fill<T: Default + PartialEq>(value: &mut T, default: T) {
    if *value == T::default() {
        *value = default;
    }
}

/// The part of a configuration that depends on the type.
#[derive(Deserialize)]
struct Body<T> {
    config: Option<T>,
}

/// The `config` of the type `MEMCACHED`.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Memcached {
    addresses: Vec<String>,
    timeout: PromDuration,
    max_idle_connections: usize,
    max_async_concurrency: usize,
    max_async_buffer_size: usize,
    max_get_multi_concurrency: usize,
    max_get_multi_batch_size: usize,
    max_item_size: ByteSize,
    dns_provider_update_interval: PromDuration,
    auto_discovery: bool,
    set_async_circuit_breaker_config: Breaker,
    /// Overrides the lifetime of the entries.
    expiration: PromDuration,
}

impl Default for Memcached {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            timeout: PromDuration::from_millis(500),
            max_idle_connections: 100,
            max_async_concurrency: 20,
            max_async_buffer_size: 10_000,
            max_get_multi_concurrency: 100,
            max_get_multi_batch_size: 0,
            max_item_size: ByteSize::mib(1),
            dns_provider_update_interval: PromDuration::from_secs(10),
            auto_discovery: false,
            set_async_circuit_breaker_config: Breaker::default(),
            expiration: PromDuration::default(),
        }
    }
}

impl Memcached {
    fn filled(mut self) -> Self {
        let default = Self::default();
        fill(&mut self.timeout, default.timeout);
        fill(&mut self.max_idle_connections, default.max_idle_connections);
        fill(&mut self.max_async_concurrency, default.max_async_concurrency);
        fill(&mut self.max_async_buffer_size, default.max_async_buffer_size);
        fill(&mut self.dns_provider_update_interval, default.dns_provider_update_interval);
        self
    }
}

/// Settings of the circuit breaker. It is always enabled, also for reads, and counts consecutive failures instead of a percentage.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
#[allow(dead_code, reason = "accepted so that configurations written for Thanos work")]
struct Breaker {
    enabled: bool,
    half_open_max_requests: u32,
    open_duration: PromDuration,
    min_requests: u32,
    consecutive_failures: u32,
    failure_percent: f64,
}

impl Default for Breaker {
    fn default() -> Self {
        Self {
            enabled: false,
            half_open_max_requests: 10,
            open_duration: PromDuration::from_secs(5),
            min_requests: 50,
            consecutive_failures: 5,
            failure_percent: 0.05,
        }
    }
}

/// The `config` of the type `REDIS`.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Redis {
    addr: String,
    prefix: String,
    username: String,
    password: Secret,
    db: i64,
    dial_timeout: PromDuration,
    read_timeout: PromDuration,
    write_timeout: PromDuration,
    max_get_multi_concurrency: usize,
    get_multi_batch_size: usize,
    max_set_multi_concurrency: usize,
    set_multi_batch_size: usize,
    tls_enabled: bool,
    tls_config: Tls,
    /// Memory of the tier in front of the server; 0 for the default.
    pub cache_size: ByteSize,
    master_name: String,
    max_async_buffer_size: usize,
    max_async_concurrency: usize,
    set_async_circuit_breaker_config: Breaker,
    /// Overrides the lifetime of the entries.
    expiration: PromDuration,
}

impl Default for Redis {
    fn default() -> Self {
        Self {
            addr: String::new(),
            prefix: String::new(),
            username: String::new(),
            password: Secret::default(),
            db: 0,
            dial_timeout: PromDuration::from_secs(5),
            read_timeout: PromDuration::from_secs(3),
            write_timeout: PromDuration::from_secs(3),
            max_get_multi_concurrency: 100,
            get_multi_batch_size: 100,
            max_set_multi_concurrency: 100,
            set_multi_batch_size: 100,
            tls_enabled: false,
            tls_config: Tls::default(),
            cache_size: ByteSize::default(),
            master_name: String::new(),
            max_async_buffer_size: 10_000,
            max_async_concurrency: 20,
            set_async_circuit_breaker_config: Breaker::default(),
            expiration: PromDuration::default(),
        }
    }
}

impl Redis {
    fn filled(mut self) -> Self {
        let default = Self::default();
        fill(&mut self.dial_timeout, default.dial_timeout);
        fill(&mut self.read_timeout, default.read_timeout);
        fill(&mut self.write_timeout, default.write_timeout);
        fill(&mut self.get_multi_batch_size, default.get_multi_batch_size);
        fill(&mut self.max_set_multi_concurrency, default.max_set_multi_concurrency);
        fill(&mut self.set_multi_batch_size, default.set_multi_batch_size);
        fill(&mut self.max_async_buffer_size, default.max_async_buffer_size);
        fill(&mut self.max_async_concurrency, default.max_async_concurrency);
        self
    }
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct Tls {
    ca_file: PathBuf,
    cert_file: PathBuf,
    key_file: PathBuf,
    server_name: String,
    insecure_skip_verify: bool,
    /// The minimum is always version 1.2.
    #[allow(dead_code, reason = "accepted so that configurations written for Thanos work")]
    min_version: String,
}

impl Tls {
    fn open(&self, host: &str) -> anyhow::Result<valkey::Tls> {
        let read = |path: &PathBuf| -> anyhow::Result<Option<Vec<u8>>> {
            let given = !path.as_os_str().is_empty();
            given.then(|| std::fs::read(path).with_context(|| path.display().to_string())).transpose()
        };
        let client_tls = match (read(&self.cert_file)?, read(&self.key_file)?) {
            (Some(client_cert), Some(client_key)) => Some(redis::ClientTlsConfig { client_cert, client_key }),
            (None, None) => None,
            _ => anyhow::bail!("tls_config: cert_file and key_file must be set together"),
        };
        let server_name = if self.server_name.is_empty() { host } else { &self.server_name };
        Ok(valkey::Tls {
            server_name: server_name.to_owned(),
            insecure: self.insecure_skip_verify,
            certificates: redis::TlsCertificates { client_tls, root_cert: read(&self.ca_file)? },
        })
    }
}

/// Creates the clients of a service for memcached and Redis.
pub struct Clients {
    dns_servers: Vec<SocketAddr>,
    memcached: OuterMetrics,
    memcached_dns: DnsMetrics,
    redis: OuterMetrics,
}

impl Clients {
    /// Registers the metrics of the clients. Without `dns_servers`, those of the system are used.
    pub fn register(registry: &mut Registry, dns_servers: Vec<SocketAddr>) -> Self {
        Self {
            dns_servers,
            memcached: OuterMetrics::register(registry, "thanos_memcached"),
            memcached_dns: DnsMetrics::register(registry, &["thanos_memcached"]),
            redis: OuterMetrics::register(registry, "thanos_redis"),
        }
    }

    fn lookup(&self) -> anyhow::Result<Arc<dyn Lookup>> {
        let name_servers = self.dns_servers.clone();
        let config = HickoryConfig { name_servers, ..HickoryConfig::default() };
        Ok(Arc::new(HickoryLookup::new(config).context("DNS")?))
    }

    /// Creates the client for memcached. `name` identifies it in metrics, and `ttl` is the default lifetime of its entries.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn memcached(&self, yaml: Memcached, ttl: PromDuration, name: &'static str) -> anyhow::Result<Outer> {
        let mut yaml = yaml.filled();
        let watch = self.memcached.watch(name);
        fill(&mut yaml.expiration, ttl);
        anyhow::ensure!(!yaml.addresses.is_empty(), "addresses is not set");
        let servers = yaml.addresses.iter().map(|address| server(address)).collect::<anyhow::Result<Vec<_>>>()?;
        let lookup = self.lookup()?;
        let interval = yaml.dns_provider_update_interval.get();
        let discover = |targets: Vec<Target>| {
            let config = DiscoveryConfig::every(interval);
            let discovery = Discovery::new(Arc::clone(&lookup), config, Vitals::default(), self.memcached_dns.clone());
            discovery.set_targets(targets);
            discovery
        };
        let discovery = if yaml.auto_discovery {
            let nodes = Arc::new(discover(Vec::new()));
            tokio::spawn(cluster::follow(discover(servers), Arc::downgrade(&nodes), interval));
            nodes
        } else {
            Arc::new(discover(servers))
        };
        let max_item = yaml.max_item_size.as_usize();
        let settings = memcached::Settings {
            timeout: yaml.timeout.get(),
            max_idle: yaml.max_idle_connections,
            gets_at_once: yaml.max_get_multi_concurrency,
            batch: yaml.max_get_multi_batch_size,
            max_item: if max_item == 0 { usize::MAX - 2 } else { max_item },
            ttl: yaml.expiration.get(),
            patience: yaml.set_async_circuit_breaker_config.patience(),
        };
        let writes = Writes {
            max_item,
            waiting: yaml.max_async_buffer_size,
            at_once: yaml.max_async_concurrency,
            batch: SETS_AT_ONCE,
        };
        Ok(Outer::new(memcached::Memcached::new(settings, discovery, watch.clone()), writes, watch))
    }

    /// Creates the client for Redis. `name` identifies it in metrics, and `ttl` is the default lifetime of its entries.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn redis(&self, yaml: Redis, ttl: PromDuration, name: &'static str) -> anyhow::Result<Outer> {
        let mut yaml = yaml.filled();
        let watch = self.redis.watch(name);
        fill(&mut yaml.expiration, ttl);
        anyhow::ensure!(!yaml.addr.is_empty(), "addr is not set");
        let servers = yaml.addr.split(',').map(|addr| server(addr.trim())).collect::<Result<Vec<_>, _>>()?;
        anyhow::ensure!(
            servers.len() == 1 || yaml.db == 0 || !yaml.master_name.is_empty(),
            "addr lists several servers: a cluster supports only db 0; for sentinels, set master_name"
        );
        let mut login = redis::RedisConnectionInfo::default().set_db(yaml.db);
        if !yaml.username.is_empty() {
            login = login.set_username(&yaml.username);
        }
        if !yaml.password.is_empty() {
            login = login.set_password(yaml.password.expose());
        }
        let settings = valkey::Settings {
            tls: yaml.tls_enabled.then(|| yaml.tls_config.open(servers[0].host())).transpose()?,
            servers,
            master: Some(yaml.master_name.clone()).filter(|name| !name.is_empty()),
            login,
            prefix: yaml.prefix.clone(),
            dial_timeout: yaml.dial_timeout.get(),
            read_timeout: yaml.read_timeout.get(),
            write_timeout: yaml.write_timeout.get(),
            gets_at_once: yaml.max_get_multi_concurrency,
            batch: yaml.get_multi_batch_size,
            ttl: yaml.expiration.get(),
            patience: yaml.set_async_circuit_breaker_config.patience(),
        };
        let writes = Writes {
            max_item: 0,
            waiting: yaml.max_async_buffer_size,
            at_once: yaml.max_async_concurrency.min(yaml.max_set_multi_concurrency.max(1)),
            batch: yaml.set_multi_batch_size,
        };
        Ok(Outer::new(valkey::Redis::new(settings, self.lookup()?, watch.clone()), writes, watch))
    }
}

impl Breaker {
    fn patience(&self) -> (u32, std::time::Duration) {
        let default = Self::default();
        let (mut failures, mut pause) = match self.enabled {
            true => (self.consecutive_failures, self.open_duration),
            false => Default::default(),
        };
        fill(&mut failures, default.consecutive_failures);
        fill(&mut pause, default.open_duration);
        (failures, pause.get())
    }
}

/// Parses the key `config` of a flag's YAML.
///
/// # Errors
/// If it is invalid.
pub fn body<T: serde::de::DeserializeOwned + Default, P: PairSpec>(flag: &PathOrContent<P>) -> anyhow::Result<T> {
    Ok(flag.parse::<Body<T>>()?.and_then(|body| body.config).unwrap_or_default())
}

/// Checks that the key `config` of a cache's YAML is a `T`.
///
/// # Errors
/// The first key that is not valid.
pub fn check_body<T: serde::de::DeserializeOwned>(text: &str, origin: &str) -> anyhow::Result<()> {
    Ok(farview_config::yaml::from_str::<Body<T>>(text, origin).map(drop)?)
}

/// Checks the YAML of a cache of the type `MEMCACHED` or `REDIS`, without connecting. `types` are all that the service knows.
///
/// # Errors
/// If the type is another one, or a key or an address is not valid.
pub fn check_server(kind: &str, types: &[&str], text: &str, origin: &str) -> anyhow::Result<()> {
    use farview_config::yaml::from_str;
    let addresses = match kind {
        "MEMCACHED" => from_str::<Body<Memcached>>(text, origin)?.config.unwrap_or_default().addresses,
        "REDIS" => {
            let addr = from_str::<Body<Redis>>(text, origin)?.config.unwrap_or_default().addr;
            addr.split_terminator(',').map(|one| one.trim().to_owned()).collect()
        }
        _ => anyhow::bail!("{origin}: unknown type {kind}, expected one of {}", types.join(", ")),
    };
    anyhow::ensure!(!addresses.is_empty(), "{origin}: config has no address of a server");
    addresses.iter().try_for_each(|address| server(address).map(drop)).map_err(|error| error.context(origin.to_owned()))
}

/// Parses the address of a server. Names are resolved by DNS, and each of their addresses is a server.
fn server(text: &str) -> anyhow::Result<Target> {
    let target: Target = text.parse()?;
    Ok(match target.scheme() {
        Scheme::Static if target.host().parse::<std::net::IpAddr>().is_err() => format!("dns+{target}").parse()?,
        Scheme::SrvNoA => text.replacen("dnssrvnoa+", "dnssrv+", 1).parse()?,
        _ => target,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_config::yaml;

    /// These are the templates of Thanos' manual, which have 0 or "" for every key.
    #[test]
    fn zero_values_mean_the_defaults() {
        let text = "type: MEMCACHED\nconfig:\n  addresses: []\n  timeout: 0s\n  max_idle_connections: 0\n  max_async_concurrency: 0\n  max_async_buffer_size: 0\n  max_get_multi_concurrency: 0\n  max_item_size: 0\n  max_get_multi_batch_size: 0\n  dns_provider_update_interval: 0s\n  auto_discovery: false\n  set_async_circuit_breaker_config:\n    enabled: false\n    half_open_max_requests: 0\n    open_duration: 0s\n    min_requests: 0\n    consecutive_failures: 0\n    failure_percent: 0\nenabled_items: []\nttl: 0s\n";
        let memcached = yaml::from_str::<Body<Memcached>>(&text.replace("ttl", "config_ttl"), "x").unwrap();
        let read = memcached.config.unwrap().filled();
        let default = Memcached::default();
        assert_eq!((read.timeout, read.max_idle_connections), (default.timeout, default.max_idle_connections));
        assert_eq!(read.max_async_concurrency, default.max_async_concurrency);
        assert_eq!(read.set_async_circuit_breaker_config.patience(), Breaker::default().patience());

        let text = "type: REDIS\nconfig:\n  addr: \"\"\n  username: \"\"\n  password: \"\"\n  db: 0\n  dial_timeout: 5s\n  read_timeout: 3s\n  write_timeout: 3s\n  max_get_multi_concurrency: 100\n  get_multi_batch_size: 0\n  max_set_multi_concurrency: 100\n  set_multi_batch_size: 0\n  tls_enabled: false\n  cache_size: 0\n  master_name: \"\"\n  max_async_buffer_size: 10000\n  max_async_concurrency: 20\n  set_async_circuit_breaker_config:\n    enabled: false\n  tls_config:\n    ca_file: \"\"\n    cert_file: \"\"\n    key_file: \"\"\n    server_name: \"\"\n    insecure_skip_verify: false\n    min_version: \"\"\nenabled_items: []\nttl: 0s\n";
        let redis = yaml::from_str::<Body<Redis>>(text, "x").unwrap().config.unwrap().filled();
        assert_eq!((redis.get_multi_batch_size, redis.set_multi_batch_size), (100, 100));
    }
}
