//! Holds entries in memory, and optionally in memcached or Redis. The configuration is the YAML of Thanos' query frontend.

use super::entry::Entry;
use crate::config::Config;
use crate::config::frontend::Compression;
use anyhow::Context;
use bytes::Bytes;
use farview_bootstrap::{Process, fit_memory};
use farview_cache::Outer;
use farview_cache::config::{Clients, Redis, body, check_body, check_server};
use farview_config::{ByteSize, PairSpec, PathOrContent, PromDuration, nearest};
use farview_model::time::unix_millis;
use farview_model::{Budget, Reservation};
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use prost::Message;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::Arc;

/// Approximate memory of an entry in addition to key and value, in bytes.
const OVERHEAD: usize = 128;
/// The entries of one answer may take one of this many shares of the memory, so that it cannot displace all others.
const SHARES: u64 = 4;
/// Maximum size of the entries of one answer, in bytes.
const MAX_ANSWER: u64 = 64 << 20;
/// Memory of a decoded entry, as a multiple of its size.
const DECODED: u64 = 4;
/// Default lifetime of entries in memcached and Redis, as in Thanos.
const EXPIRATION: PromDuration = PromDuration::from_secs(24 * 3_600);
/// The first byte of a value in memcached or Redis.
const PLAIN: u8 = 0;
const SNAPPY: u8 = 1;
/// The types of caches.
const TYPES: [&str; 3] = ["IN-MEMORY", "MEMCACHED", "REDIS"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Yaml {
    r#type: String,
    #[allow(dead_code, reason = "read when the type is known")]
    config: Option<IgnoredAny>,
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct InMemory {
    max_size: ByteSize,
    max_size_items: u64,
    validity: PromDuration,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Name {
    tripperware: &'static str,
}

#[derive(Default, Clone)]
struct Metrics {
    fetched: Family<Name, Counter>,
    hits: Family<Name, Counter>,
    bytes: Family<Name, Gauge>,
}

impl Metrics {
    fn register(registry: &mut Registry) -> Self {
        let this = Self::default();
        registry.register(
            "cortex_cache_fetched_keys",
            "Total number of cached parts that were looked up",
            this.fetched.clone(),
        );
        registry.register(
            "cortex_cache_hits",
            "Total number of cached parts that were found, valid or not",
            this.hits.clone(),
        );
        registry.register("farview_query_cache_bytes", "Size of the cached parts in memory", this.bytes.clone());
        this
    }
}

/// The entries of one kind of requests. Cheap to clone.
#[derive(Clone)]
pub(super) struct Storage {
    memory: Option<Cache<String, Bytes>>,
    outer: Option<Outer>,
    compression: Compression,
    /// Maximum size of the entries of one answer, in bytes.
    max_answer: u64,
    /// Answers that read more recent times are not cached, in ms.
    freshness: i64,
    name: Name,
    metrics: Metrics,
}

/// Checks the YAML of a response cache, without connecting to a server.
///
/// # Errors
/// The first key or type that is not valid.
pub fn check_cache_config(text: &str, origin: &str) -> anyhow::Result<()> {
    match farview_config::yaml::from_str::<Yaml>(text, origin)?.r#type.to_uppercase().as_str() {
        "IN-MEMORY" => check_body::<InMemory>(text, origin),
        kind => check_server(kind, &TYPES, text, origin),
    }
}

/// Returns the storages for range queries and for labels, unless they are turned off.
pub(super) fn open(config: &Config, process: &Process) -> anyhow::Result<(Option<Storage>, Option<Storage>)> {
    let flags = &config.frontend;
    let clients =
        process.registry.register(|registry| Clients::register(registry, config.endpoint.dns_servers.clone()));
    let metrics = process.registry.register(Metrics::register);
    let empty = |tripperware, freshness: PromDuration| Storage {
        memory: None,
        outer: None,
        compression: flags.compression,
        max_answer: MAX_ANSWER,
        freshness: freshness.as_millis(),
        name: Name { tripperware },
        metrics: metrics.clone(),
    };
    let size = fit_memory("--query.cache-size", flags.cache_size.get(), 10);
    Ok((
        empty("query_range", flags.range_freshness).configured(&flags.range_cache, size - size / 4, &clients)?,
        empty("labels", flags.labels_freshness).configured(&flags.labels_cache, size / 4, &clients)?,
    ))
}

impl Storage {
    /// Adds the tiers that a flag describes. `size` is the default of the memory, in bytes.
    fn configured<P: PairSpec>(
        mut self,
        flag: &PathOrContent<P>,
        size: u64,
        clients: &Clients,
    ) -> anyhow::Result<Option<Self>> {
        let mut memory = InMemory::default();
        let name = self.name.tripperware;
        let invalid = || format!("{}: config", flag.origin());
        match flag.parse::<Yaml>()?.map(|yaml| yaml.r#type.to_uppercase()).as_deref() {
            None => {}
            Some("IN-MEMORY") => memory = body(flag)?,
            Some("MEMCACHED") => {
                self.outer = Some(clients.memcached(body(flag)?, EXPIRATION, name).with_context(invalid)?)
            }
            Some("REDIS") => {
                let yaml: Redis = body(flag)?;
                memory.max_size = yaml.cache_size;
                self.outer = Some(clients.redis(yaml, EXPIRATION, name).with_context(invalid)?);
            }
            Some(kind) => {
                let hint = nearest(kind, TYPES).map(|name| format!(", did you mean {name}?")).unwrap_or_default();
                anyhow::bail!("{}: unknown type {kind}, expected one of {}{hint}", flag.origin(), TYPES.join(", "));
            }
        }
        let size = if memory.max_size.get() > 0 { fit_memory("max_size", memory.max_size.get(), 40) } else { size };
        if size > 0 {
            // A minimum weight limits the number of entries.
            let least = size.checked_div(memory.max_size_items).unwrap_or_default();
            let weigh = move |key: &String, value: &Bytes| {
                u32::try_from(least.max((OVERHEAD + key.len() + value.len()) as u64)).unwrap_or(u32::MAX)
            };
            let builder = Cache::builder().weigher(weigh).max_capacity(size).eviction_policy(EvictionPolicy::lru());
            let builder = if memory.validity.is_zero() { builder } else { builder.time_to_live(memory.validity.get()) };
            self.memory = Some(builder.build());
            self.max_answer = if self.outer.is_some() { MAX_ANSWER } else { MAX_ANSWER.min(size / SHARES) };
        }
        Ok((self.memory.is_some() || self.outer.is_some()).then_some(self))
    }

    /// Returns the latest time that cached answers may have read, in ms.
    pub(super) fn newest(&self) -> i64 {
        unix_millis(farview_host::now()).saturating_sub(self.freshness)
    }

    /// Returns the entries for which `is_valid` is true, in the order of the keys, and a reservation for their series. Entries for which
    /// the budget has no room count as absent.
    pub(super) async fn get(
        &self,
        keys: &[String],
        budget: &Arc<Budget>,
        is_valid: impl Fn(&Entry) -> bool,
    ) -> (Vec<Option<Entry>>, Vec<Reservation>) {
        let mut held = Vec::new();
        let mut found = vec![false; keys.len()];
        let mut decode = |at: usize, bytes: Bytes| {
            found[at] = true;
            let room = budget.reserve(DECODED * bytes.len() as u64).ok()?;
            let entry = Entry::decode(bytes).ok().filter(&is_valid)?;
            held.push(room);
            Some(entry)
        };
        let near = |(at, key)| decode(at, self.memory.as_ref()?.get::<String>(key)?);
        let mut entries: Vec<Option<Entry>> = keys.iter().enumerate().map(near).collect();
        let missing: Vec<usize> = (0..keys.len()).filter(|at| entries[*at].is_none()).collect();
        if let Some(outer) = self.outer.as_ref().filter(|_| !missing.is_empty()) {
            let far = outer.get(missing.iter().map(|at| keys[*at].clone()).collect()).await;
            for (at, bytes) in missing.into_iter().zip(far) {
                let Some(bytes) = bytes.as_deref().and_then(decompress) else { continue };
                entries[at] = decode(at, bytes.clone());
                if let Some(memory) = self.memory.as_ref().filter(|_| entries[at].is_some()) {
                    memory.insert(keys[at].clone(), bytes);
                }
            }
        }
        self.metrics.fetched.get_or_create(&self.name).inc_by(keys.len() as u64);
        self.metrics.hits.get_or_create(&self.name).inc_by(found.iter().filter(|found| **found).count() as u64);
        (entries, held)
    }

    /// Keeps the entries of one answer, up to the limit for its size.
    pub(super) fn put(&self, entries: impl Iterator<Item = (String, Entry)>) {
        let mut size = 0;
        for (key, entry) in entries {
            let bytes = Bytes::from(entry.encode_to_vec());
            size += bytes.len() as u64;
            if size > self.max_answer {
                break;
            }
            if let Some(outer) = &self.outer {
                outer.put(key.clone(), compress(&bytes, self.compression));
            }
            if let Some(memory) = &self.memory {
                memory.insert(key, bytes);
            }
        }
        if let Some(memory) = &self.memory {
            memory.run_pending_tasks();
            self.metrics.bytes.get_or_create(&self.name).set(memory.weighted_size() as i64);
        }
    }
}

fn compress(bytes: &[u8], compression: Compression) -> Bytes {
    match (compression == Compression::Snappy).then(|| snap::raw::Encoder::new().compress_vec(bytes)) {
        Some(Ok(compressed)) => [&[SNAPPY], &compressed[..]].concat().into(),
        _ => [&[PLAIN], bytes].concat().into(),
    }
}

fn decompress(bytes: &[u8]) -> Option<Bytes> {
    match bytes.split_first()? {
        (&PLAIN, rest) => Some(Bytes::copy_from_slice(rest)),
        (&SNAPPY, rest) if snap::raw::decompress_len(rest).ok()? as u64 <= MAX_ANSWER => {
            snap::raw::Decoder::new().decompress_vec(rest).ok().map(Bytes::from)
        }
        _ => None,
    }
}
