//! Parses Thanos' YAML of `--index-cache.config` and `--store.caching-bucket.config`, and creates the configured caches.

use super::Cache;
use crate::config::Config;
use crate::index_cache::{IndexCache, Items};
use crate::metrics::CacheMetrics;
use crate::pieces::{Pieces, Read};
use anyhow::Context;
use farview_bootstrap::{Process, fit_memory};
use farview_cache::config::{Clients, Redis, body, check_body, check_server, fill};
use farview_cache::{Outer, OuterMetrics};
use farview_config::{ByteSize, PairSpec, PathOrContent, PromDuration, nearest, yaml};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::path::PathBuf;

/// Default memory of the chunk cache in bytes, as in Thanos.
const CHUNK_CACHE: u64 = 250 << 20;
/// Size of the cached pieces of an index, in bytes.
const INDEX_PIECE: u64 = 16 << 10;

/// `--index-cache.config`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IndexCacheYaml {
    r#type: String,
    #[serde(default)]
    #[allow(dead_code, reason = "read when the type is known")]
    config: Option<IgnoredAny>,
    #[serde(default)]
    enabled_items: Vec<Item>,
    #[serde(default = "day")]
    ttl: PromDuration,
}

/// An item type of the index cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
enum Item {
    Postings,
    Series,
    ExpandedPostings,
}

/// `--store.caching-bucket.config`. Thanos' settings for listings and `meta.json` files have no effect, because these are cached by the
/// sync.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(dead_code, reason = "accepted so that configurations written for Thanos work")]
struct CachingBucketYaml {
    r#type: String,
    #[serde(default)]
    config: Option<IgnoredAny>,
    #[serde(default = "piece")]
    chunk_subrange_size: u64,
    #[serde(default = "day")]
    chunk_subrange_ttl: PromDuration,
    max_chunks_get_range_requests: Option<u64>,
    chunk_object_attrs_ttl: Option<PromDuration>,
    blocks_iter_ttl: Option<PromDuration>,
    metafile_exists_ttl: Option<PromDuration>,
    metafile_doesnt_exist_ttl: Option<PromDuration>,
    metafile_content_ttl: Option<PromDuration>,
    metafile_max_size: Option<ByteSize>,
}

fn day() -> PromDuration {
    PromDuration::from_secs(24 * 3_600)
}

fn piece() -> u64 {
    16_000
}

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields)]
struct InMemory {
    max_size: Option<ByteSize>,
    #[allow(dead_code, reason = "large items are not a problem for this cache")]
    max_item_size: Option<ByteSize>,
}

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Disk {
    /// Default: a folder in `--data-dir`.
    directory: Option<PathBuf>,
    max_size: ByteSize,
}

impl Default for Disk {
    fn default() -> Self {
        Self { directory: None, max_size: ByteSize::mib(10 << 10) }
    }
}

/// The types of caches.
const TYPES: [&str; 4] = ["IN-MEMORY", "MEMCACHED", "REDIS", "DISK"];

/// Checks the YAML of an index cache or of a caching bucket, without connecting to a server.
///
/// # Errors
/// The first key or type that is not valid.
pub fn check_cache_config(text: &str, origin: &str) -> anyhow::Result<()> {
    let kind = match text.contains("chunk_") || text.contains("metafile_") || text.contains("blocks_iter_ttl") {
        true => yaml::from_str::<CachingBucketYaml>(text, origin)?.r#type,
        false => yaml::from_str::<IndexCacheYaml>(text, origin)?.r#type,
    };
    match kind.to_uppercase().as_str() {
        "IN-MEMORY" => check_body::<InMemory>(text, origin),
        "DISK" => check_body::<Disk>(text, origin),
        kind => check_server(kind, &TYPES, text, origin),
    }
}

/// Creates the caches of a store.
pub(crate) struct Caches<'a> {
    config: &'a Config,
    metrics: CacheMetrics,
    clients: Clients,
    disk: OuterMetrics,
}

impl<'a> Caches<'a> {
    pub(crate) fn new(config: &'a Config, process: &Process) -> Self {
        Self {
            config,
            metrics: process.registry.register(CacheMetrics::register),
            clients: process
                .registry
                .register(|registry| Clients::register(registry, config.shards.dns_servers.clone())),
            disk: process.registry.register(|registry| OuterMetrics::register(registry, "farview_disk_cache")),
        }
    }

    /// Creates the index cache.
    pub(crate) fn index(&self) -> anyhow::Result<IndexCache> {
        let flags = &self.config.cache;
        let size = flags.index_cache_size.get();
        let mut yaml = flags.index_cache.parse::<IndexCacheYaml>()?;
        if let Some(yaml) = &mut yaml {
            fill(&mut yaml.ttl, day());
        }
        let (cache, enabled) = match &yaml {
            Some(yaml) => {
                let cache = self.open(&flags.index_cache, &yaml.r#type, "index-cache", yaml.ttl, (size, size))?;
                (cache, yaml.enabled_items.as_slice())
            }
            None => (Cache::new(self.fit("the index cache", size), None), [].as_slice()),
        };
        let has = |item| enabled.is_empty() || enabled.contains(&item);
        let series = Pieces::new(cache.clone(), INDEX_PIECE, Read::Series, self.metrics.clone());
        let items = Items {
            postings: has(Item::Postings),
            expanded: has(Item::ExpandedPostings),
            series: has(Item::Series).then_some(series),
        };
        Ok(IndexCache::new(cache, items, self.metrics.clone()))
    }

    /// Creates the chunk cache, if it is configured.
    pub(crate) fn chunks(&self) -> anyhow::Result<Option<Pieces>> {
        let flag = &self.config.cache.caching_bucket;
        let Some(mut yaml) = flag.parse::<CachingBucketYaml>()? else { return Ok(None) };
        fill(&mut yaml.chunk_subrange_size, piece());
        fill(&mut yaml.chunk_subrange_ttl, day());
        let cache = self.open(flag, &yaml.r#type, "caching-bucket", yaml.chunk_subrange_ttl, (CHUNK_CACHE, 0))?;
        Ok(Some(Pieces::new(cache, yaml.chunk_subrange_size, Read::Chunks, self.metrics.clone())))
    }

    fn fit(&self, what: &str, size: u64) -> u64 {
        let size = fit_memory(what, size, 15);
        if what == "the index cache" {
            self.metrics.cache_max_bytes.set(size as i64);
        }
        size
    }

    /// Creates a cache of the configured type. The last parameter is the default for the memory of a cache that is in memory only, and of
    /// the memory tier in front of another cache.
    fn open<P: PairSpec>(
        &self,
        flag: &PathOrContent<P>,
        kind: &str,
        name: &'static str,
        ttl: PromDuration,
        (alone, in_front): (u64, u64),
    ) -> anyhow::Result<Cache> {
        let upper = kind.to_uppercase();
        let (memory, outer) = match upper.as_str() {
            "IN-MEMORY" => {
                let size = body::<InMemory, P>(flag)?.max_size.map(ByteSize::get);
                (size.filter(|size| *size > 0).unwrap_or(alone), None)
            }
            "MEMCACHED" => (in_front, Some(self.clients.memcached(body(flag)?, ttl, name))),
            "REDIS" => {
                let yaml = body::<Redis, P>(flag)?;
                let memory = if yaml.cache_size.get() > 0 { yaml.cache_size.get() } else { in_front };
                (memory, Some(self.clients.redis(yaml, ttl, name)))
            }
            "DISK" => (in_front, Some(self.disk(&body(flag)?, name))),
            "GROUPCACHE" => anyhow::bail!(
                "{}: type GROUPCACHE is not supported; use MEMCACHED for a cache shared by several stores, or DISK for a local one",
                flag.origin()
            ),
            _ => {
                let hint = nearest(&upper, TYPES).map(|name| format!(", did you mean {name}?")).unwrap_or_default();
                anyhow::bail!("{}: unknown type {kind}, expected one of {}{hint}", flag.origin(), TYPES.join(", "));
            }
        };
        let outer = outer.transpose().with_context(|| format!("{}: config", flag.origin()))?;
        let what = if name == "index-cache" { "the index cache" } else { "the cache of chunks" };
        Ok(Cache::new(self.fit(what, memory), outer))
    }

    fn disk(&self, yaml: &Disk, name: &'static str) -> anyhow::Result<Outer> {
        let own = self.config.cache.data_dir.join("cache").join(name);
        let folder = yaml.directory.as_ref().unwrap_or(&own);
        let mut size = yaml.max_size;
        fill(&mut size, Disk::default().max_size);
        Outer::on_disk(folder, size.get(), self.disk.watch(name)).with_context(|| folder.display().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_config::yaml;

    #[test]
    fn a_zero_ttl_means_the_default() {
        let text = "type: MEMCACHED\nconfig:\n  addresses: []\nenabled_items: []\nttl: 0s\n";
        let mut head: IndexCacheYaml = yaml::from_str(text, "x").unwrap();
        fill(&mut head.ttl, day());
        assert_eq!(head.ttl, day());
    }
}
