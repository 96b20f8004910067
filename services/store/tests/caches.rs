//! Tests of caches outside of the process, with real servers and on disk. They reduce reads from the bucket and survive a restart of the
//! store, and no failure of a cache leads to a wrong response.

use crate::stage::{Stage, blocks};
use farview_model::{Matcher, TimeRange};
use farview_series::ChunkSeries;
use farview_storeapi::SelectRequest;
use farview_testkit::caches::CacheServer;
use farview_testkit::dns::DnsServer;
use farview_testkit::s3::S3Server;
use farview_testkit::tls::Authority;
use farview_testkit::{ports, until};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A bucket with three blocks, and the expected series.
struct World {
    root: tempfile::TempDir,
    server: S3Server,
    truth: Vec<ChunkSeries>,
}

fn everything() -> SelectRequest {
    SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")])
}

impl World {
    async fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        for number in 0..3 {
            blocks::write(&root.path().join("bucket"), number, 50, &[("cluster", "east")]);
        }
        let server = S3Server::start(root.path()).await.unwrap();
        let stage = Stage::start(&server.yaml("bucket"), &[]).await;
        let truth = stage.select(&everything()).await.unwrap().series;
        assert_eq!(truth.len(), 50);
        Self { root, server, truth }
    }

    /// Starts a store that uses this configuration for both caches and keeps almost nothing in memory.
    async fn store(&self, cache: &str, flags: &[&str]) -> Stage {
        let index = format!("--index-cache.config={cache}");
        let chunks = format!("--store.caching-bucket.config={cache}");
        let own = ["--sync-block-duration=1h", "--index-cache-size=1B", &index, &chunks];
        let all: Vec<&str> = own.iter().chain(flags).copied().collect();
        Stage::start(&self.server.yaml("bucket"), &all).await
    }

    /// Requests all series, checks the response, and returns the number of reads from the bucket.
    async fn ask(&self, stage: &Stage) -> f64 {
        let reads = || {
            let purposes = ["postings", "series", "chunks"].iter();
            purposes
                .map(|name| stage.metric(&format!("farview_bucket_requests_total{{purpose=\"{name}\"}}")))
                .sum::<f64>()
        };
        let before = reads();
        let answer = stage.select(&everything()).await.unwrap();
        assert!(answer.warnings.is_empty(), "{:?}", answer.warnings);
        assert!(answer.series == self.truth);
        reads() - before
    }

    /// Waits until all data come from the cache, and checks that this also holds for a newly started store.
    async fn wait_until_cached(&self, cache: &str, flags: &[&str]) -> Stage {
        let stage = self.store(cache, flags).await;
        assert!(self.ask(&stage).await > 0.0, "{cache}");
        until("all data come from the cache", async || self.ask(&stage).await == 0.0).await;
        // The timeouts in some configurations are so short that a busy machine may miss one.
        until("a new store reads everything from the cache", async || {
            let other = self.store(cache, flags).await;
            self.ask(&other).await == 0.0
        })
        .await;
        stage
    }
}

#[tokio::test]
async fn memcached_servers_are_found_by_dns_and_shared_by_stores() {
    let world = World::new().await;
    let dns = DnsServer::start().await.unwrap();
    let mut one = CacheServer::memcached().await.unwrap();
    let two = CacheServer::memcached().await.unwrap();
    let ports = [("one.test.", one.address().port()), ("two.test.", two.address().port())];
    dns.set_srv("_cache._tcp.memcached.test.", ports);
    ports.iter().for_each(|(name, _)| dns.set_a(name, [Ipv4Addr::LOCALHOST]));
    let cache = "{type: MEMCACHED, config: {addresses: [dnssrv+_cache._tcp.memcached.test.], timeout: 5s}}";
    let flags = [format!("--farview.dns-server={}", dns.addr())];
    let stage = world.wait_until_cached(cache, &[&flags[0]]).await;
    // One server fails and restarts empty. Only its share of the data is read from the bucket.
    one.kill().await.unwrap();
    let without = world.ask(&stage).await;
    assert!(without > 0.0);
    // Which of the two caches has data on that server depends on the ports.
    let failures = ["index-cache", "caching-bucket"].map(|name| {
        let labels = format!("name=\"{name}\",operation=\"getmulti\",reason=\"network-error\"");
        stage.metric(&format!("thanos_memcached_operation_failures_total{{{labels}}}"))
    });
    assert!(failures.iter().sum::<f64>() > 0.0);
    one.restart().await.unwrap();
    until("the restarted server has its share of the data again", async || world.ask(&stage).await == 0.0).await;
}

#[tokio::test]
async fn memcached_cluster_is_discovered_from_its_configuration_endpoint() {
    let world = World::new().await;
    let memcached = CacheServer::memcached().await.unwrap();
    // Only hosted clusters have such an endpoint, so it is simulated.
    let endpoint = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = endpoint.local_addr().unwrap();
    let servers = format!("cache|127.0.0.1|{}", memcached.address().port());
    tokio::spawn(async move {
        loop {
            let (mut socket, _) = endpoint.accept().await.unwrap();
            let mut request = [0; 20];
            socket.read_exact(&mut request).await.unwrap();
            assert_eq!(&request, b"config get cluster\r\n");
            let answer = format!("CONFIG cluster 0 {}\r\n1\n{servers}\n\r\nEND\r\n", servers.len() + 3);
            socket.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    let config = format!("{{addresses: ['{address}'], auto_discovery: true, timeout: 5s}}");
    let stage = world.store(&format!("{{type: MEMCACHED, config: {config}}}"), &[]).await;
    until("all data come from the cluster", async || world.ask(&stage).await == 0.0).await;
}

#[tokio::test]
async fn redis_works_with_password_tls_and_sentinel() {
    let world = World::new().await;
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new().unwrap();
    let identity = authority.issue("cache.test").unwrap();
    let write = |name: &str, text: &str| -> PathBuf {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    };
    let ca = write("ca", &authority.pem());
    let cert = write("cert", &identity.cert);
    let key = write("key", &identity.key);
    let path = |path: &Path| path.display().to_string();
    let ca = path(&ca);
    let cert = path(&cert);
    let key = path(&key);
    let args = ["--requirepass", "secret", "--tls-cert-file", &cert, "--tls-key-file", &key, "--tls-ca-cert-file", &ca];
    let secured = CacheServer::redis(&args).await.unwrap();
    let tls = format!("{{ca_file: {ca}, cert_file: {cert}, key_file: {key}, server_name: cache.test}}");
    let config =
        format!("{{addr: '{}', password: secret, db: 3, tls_enabled: true, tls_config: {tls}}}", secured.address());
    world.wait_until_cached(&format!("{{type: REDIS, config: {config}}}"), &[]).await;

    let master = CacheServer::redis(&[]).await.unwrap();
    let text = format!("sentinel monitor mine 127.0.0.1 {} 1\n", master.address().port());
    let sentinel = write("sentinel.conf", &text);
    let sentinel = CacheServer::sentinel(&sentinel).await.unwrap();
    // One of the sentinels is unreachable.
    let config =
        format!("{{addr: '{}, {}', master_name: mine, prefix: 'a:'}}", ports::free().unwrap(), sentinel.address());
    world.wait_until_cached(&format!("{{type: redis, config: {config}}}"), &[]).await;
}

#[tokio::test]
async fn redis_cluster_is_discovered_from_some_of_its_servers() {
    let world = World::new().await;
    let dir = tempfile::tempdir().unwrap();
    let cluster = CacheServer::redis_cluster(3, dir.path()).await.unwrap();
    let named: Vec<String> = cluster[1..].iter().map(|server| server.address().to_string()).collect();
    for (prefix, addr) in [("one:", &named[0]), ("some:", &named.join(","))] {
        world.wait_until_cached(&format!("{{type: REDIS, config: {{addr: '{addr}', prefix: '{prefix}'}}}}"), &[]).await;
    }
}

#[tokio::test]
async fn unavailable_slow_or_emptied_cache_does_not_affect_responses() {
    let world = World::new().await;
    let mut memcached = CacheServer::memcached().await.unwrap();
    let mut redis = CacheServer::redis(&[]).await.unwrap();
    let breaker = "set_async_circuit_breaker_config: {enabled: true, consecutive_failures: 1, open_duration: 100ms}";
    let of_memcached = format!("{{addresses: ['{}'], timeout: 200ms, {breaker}}}", memcached.address());
    let of_redis = format!("{{addr: '{}', dial_timeout: 200ms, read_timeout: 200ms, {breaker}}}", redis.address());
    for (name, server, config) in [("MEMCACHED", &mut memcached, of_memcached), ("REDIS", &mut redis, of_redis)] {
        let stage = world.wait_until_cached(&format!("{{type: {name}, config: {config}}}"), &[]).await;
        server.freeze().await.unwrap();
        assert!(world.ask(&stage).await > 0.0, "{name}");
        server.thaw().await.unwrap();
        until("all data come from the cache again", async || world.ask(&stage).await == 0.0).await;
        server.kill().await.unwrap();
        assert!(world.ask(&stage).await > 0.0, "{name}");
        server.restart().await.unwrap();
        until("the restarted cache is filled again", async || world.ask(&stage).await == 0.0).await;
    }
}

/// Starts a server that sends a different invalid response on each connection.
async fn invalid_server() -> std::net::SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        for turn in (0..7).cycle() {
            let (mut socket, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = vec![0; 64 << 10];
                while let Ok(len @ 1..) = socket.read(&mut request).await {
                    let text = String::from_utf8_lossy(&request[..len]).into_owned();
                    let name = text.split_whitespace().nth(1).unwrap_or_default();
                    let answer = match turn {
                        0 => format!("VALUE {name} 0 20\r\nthis is not what you\r\nEND\r\n"),
                        1 => format!("VALUE {name} 0 99999999999\r\n"),
                        2 => "VALUE another 0 1\r\nx\r\nEND\r\n".to_owned(),
                        3 => "HTTP/1.1 400 Bad Request\r\n\r\n".to_owned(),
                        4 => "x".repeat(100_000),
                        5 => format!("VALUE {name} 0 1\r\nxyz\r\nEND\r\n"),
                        _ => "*1\r\n$3\r\nabc\r\n".to_owned(),
                    };
                    if socket.write_all(answer.as_bytes()).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn invalid_responses_of_a_cache_are_ignored() {
    let world = World::new().await;
    let invalid_server = invalid_server().await;
    let breaker = "set_async_circuit_breaker_config: {enabled: true, consecutive_failures: 1000000}";
    for config in [
        format!("{{type: MEMCACHED, config: {{addresses: ['{invalid_server}'], timeout: 100ms, {breaker}}}}}"),
        format!(
            "{{type: REDIS, config: {{addr: '{invalid_server}', dial_timeout: 100ms, read_timeout: 100ms, {breaker}}}}}"
        ),
    ] {
        let stage = world.store(&config, &[]).await;
        for _ in 0..5 {
            assert!(world.ask(&stage).await > 0.0);
        }
    }
}

#[tokio::test]
async fn disk_cache_survives_a_restart_and_corrupt_entries_are_replaced() {
    let world = World::new().await;
    let dir = tempfile::tempdir().unwrap();
    let config = |name: &str| {
        format!("{{type: DISK, config: {{directory: {}, max_size: 8MB}}}}", dir.path().join(name).display())
    };
    let start = async || {
        let index = format!("--index-cache.config={}", config("index"));
        let chunks = format!("--store.caching-bucket.config={}", config("chunks"));
        let flags = ["--sync-block-duration=1h", "--index-cache-size=1B", &index, &chunks];
        Stage::start(&world.server.yaml("bucket"), &flags).await
    };
    let stage = start().await;
    assert!(world.ask(&stage).await > 0.0);
    until("all data come from the cache", async || world.ask(&stage).await == 0.0).await;
    drop(stage.into_data().await);
    let stage = start().await;
    until("all data come from the cache after a restart", async || world.ask(&stage).await == 0.0).await;
    drop(stage.into_data().await);
    // Corrupt bytes throughout the files.
    for name in ["index", "chunks"] {
        for entry in std::fs::read_dir(dir.path().join(name)).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = std::fs::read(&path).unwrap();
            bytes.iter_mut().step_by(997).for_each(|byte| *byte ^= 0x41);
            std::fs::write(&path, bytes).unwrap();
        }
    }
    let stage = start().await;
    assert!(world.ask(&stage).await > 0.0);
    until("the corrupt entries are replaced", async || world.ask(&stage).await == 0.0).await;
    assert!(world.root.path().exists());
}

#[tokio::test]
async fn errors_name_the_invalid_setting_of_a_cache() {
    let world = World::new().await;
    for (config, says) in [
        ("{type: MEMCACHD}", "did you mean MEMCACHED?"),
        ("{type: GROUPCACHE}", "use MEMCACHED for a cache shared by several stores"),
        ("{type: GROUPS}", "expected one of IN-MEMORY, MEMCACHED, REDIS, DISK"),
        ("{type: REDIS, config: {addr: 'a:1,b:1', db: 1}}", "a cluster supports only db 0"),
        ("{type: MEMCACHED}", "addresses is not set"),
        ("{type: MEMCACHED, config: {adresses: [a]}}", "did you mean addresses?"),
        ("{type: MEMCACHED, config: {addresses: [a]}}", "port is missing"),
        ("{type: REDIS, config: {address: a}}", "did you mean addr?"),
        ("{type: REDIS, config: {addr: 'a:1', tls_config: {ca: x}}}", "ca"),
        ("{type: DISK, config: {max_sise: 1}}", "did you mean max_size?"),
        ("{type: IN-MEMORY, tttl: 1h}", "did you mean ttl?"),
        ("{type: IN-MEMORY, enabled_items: [Chunks]}", "Chunks"),
    ] {
        let flag = format!("--index-cache.config={config}");
        let error = Stage::refused(&world.server.yaml("bucket"), &[&flag]).await;
        assert!(error.contains("--index-cache.config") && error.contains(says), "{config}: {error}");
    }
    let flag = "--store.caching-bucket.config={type: IN-MEMORY, chunk_subrange_sise: 1}";
    let error = Stage::refused(&world.server.yaml("bucket"), &[flag]).await;
    assert!(error.contains("did you mean chunk_subrange_size?"), "{error}");
}
