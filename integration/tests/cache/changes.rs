//! Changes the data of a pair, a store and a receiver at random, between and during requests. The answers must equal those without the
//! cache, and those of a query service without leaves.
//!
//! `FARVIEW_CACHE_CHANGES` sets the number of changes.

use super::stage::{HOUR, MESH, MINUTE, Reply, Request, Stage, counter};
use farview_integration::panels::PANELS;
use farview_integration::process::http;
use farview_integration::{Farview, blocks, remote_write};
use farview_model::time::unix_millis;
use farview_model::{FloatHistogram, Labels, Series, Span, TimeRange};
use farview_testkit::link::Link;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use farview_workload::Mesh;
use farview_workload::blocks::windows;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const RATES: &str = PANELS[0];
/// Length of the requested ranges. The cache keeps a list only for four whole blocks of two hours that no Prometheus can change any more.
/// This length has them wherever in a block the test begins.
const SPAN: i64 = 17 * HOUR;
/// Lost endpoints are forgotten at once, so that only the fingerprints show that data are gone.
const FLAGS: [&str; 3] = ["--farview.expect-for=0s", "--farview.probe-interval=700ms", "--query.small-query-chunks=0"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Change {
    /// Prometheus 2 accepts these without any configuration.
    LateSamples,
    OutOfOrderSamples,
    /// The window for them is opened before, and closed afterwards.
    SamplesInOpenedWindow,
    LatePush,
    LateHistograms,
    DeletionInHead,
    DeletionInBlock,
    Backfill,
    LostLog,
    LateUpload,
    DeletionInBucket,
    Compaction,
    LostStore,
    LostSidecar,
}

const CHANGES: [Change; 14] = {
    use Change::*;
    [
        LateSamples,
        OutOfOrderSamples,
        SamplesInOpenedWindow,
        LatePush,
        LateHistograms,
        DeletionInHead,
        DeletionInBlock,
        Backfill,
        LostLog,
        LateUpload,
        DeletionInBucket,
        Compaction,
        LostStore,
        LostSidecar,
    ]
};

impl Change {
    /// Reports whether every query service sees it at once. The others have to be announced.
    fn is_immediate(self) -> bool {
        use Change::*;
        matches!(
            self,
            LateSamples
                | OutOfOrderSamples
                | SamplesInOpenedWindow
                | LatePush
                | LateHistograms
                | DeletionInHead
                | DeletionInBlock
        )
    }
}

async fn write(server: &Prometheus, series: &[Series]) {
    remote_write::send(&format!("{}/api/v1/write", server.url()), series).await.unwrap();
}

/// Returns the samples of the mesh. They are moved in time, so that they are the same relative to `now` in every run.
fn scraped(replica: usize, range: TimeRange, now: i64) -> Vec<Series> {
    let mesh = Mesh { pods: 1, release_interval: 3 * HOUR, ..MESH };
    let all = mesh.series(replica, TimeRange::new(range.mint - now, range.maxt - now));
    all.map(|one| Series { timestamps: one.timestamps.iter().map(|t| t + now).collect(), ..one }).collect()
}

struct World {
    stage: Stage,
    rng: StdRng,
    now: i64,
    /// The times in the blocks of Prometheus, and those in its memory.
    on_disk: TimeRange,
    head: TimeRange,
    servers: Vec<Prometheus>,
    sidecars: Vec<Farview>,
    store: Farview,
    /// The URL for remote write.
    push: String,
    _journals: [Farview; 2],
}

/// The query services.
struct Services {
    query: Farview,
    /// It is too far from `query` to wait for timelines.
    global: Farview,
    _link: Link,
    /// It uses neither leaves nor a cache.
    plain: Farview,
}

impl World {
    async fn start(seed: u64) -> (Self, Services) {
        let stage = Stage::new();
        let now = unix_millis(SystemTime::now()) / MINUTE * MINUTE;
        let head = TimeRange::new(now - 80 * MINUTE, now);
        let on_disk = TimeRange::new(head.mint - 4 * HOUR, head.mint - 1);
        let mut servers = Vec::new();
        let mut sidecars = Vec::new();
        for (replica, version) in [Version::Three, Version::Two].into_iter().enumerate() {
            let mut config = format!("global: {{external_labels: {{cluster: east, replica: '{replica}'}}}}\n");
            let mut builder = Prometheus::builder().version(version).arg("--storage.tsdb.max-block-duration=2h");
            if version == Version::Three {
                config += "storage: {tsdb: {out_of_order_time_window: 3h}}";
                builder = builder.arg("--storage.tsdb.wal-compression-type=zstd");
            }
            for age in 0..8 {
                let end = head.mint - age * 2 * HOUR;
                let range = TimeRange::new(end - 2 * HOUR, end - 1);
                let block = stage.block(scraped(replica, range, now), replica, range);
                if age < 2 {
                    builder = builder.blocks(&block);
                }
                if age > 0 {
                    stage.upload(&block);
                }
            }
            let flags =
                ["--web.enable-remote-write-receiver", "--web.enable-admin-api", "--enable-feature=native-histograms"];
            let server = flags
                .into_iter()
                .fold(builder.config(&config), |builder, flag| builder.arg(flag))
                .start()
                .await
                .unwrap();
            // Prometheus refuses samples that are an hour older than its newest one.
            for range in windows(head, 30 * MINUTE) {
                write(&server, &scraped(replica, range, now)).await;
            }
            let url = format!("--prometheus.url={}", server.url());
            let path = format!("--tsdb.path={}/data", server.dir().display());
            sidecars.push(stage.start("sidecar", &[&url, &path, "--prometheus.get_config_interval=2s"]).await);
            servers.push(server);
        }
        let store = stage.store(&["--ignore-deletion-marks-delay=0s"]).await;
        let write = farview_testkit::ports::free().unwrap();
        let rules = stage.folder().join("rules.yml");
        let journal = format!("--objstore.config={}", blocks::folder_bucket(&stage.folder()));
        let address = format!("--remote-write.address={write}");
        let folder = format!("--tsdb.path={}", stage.folder().display());
        let receiver = stage.start("receive", &[&journal, &address, &folder, r#"--label=cluster="edge""#]).await;
        let push = format!("http://{write}/api/v1/receive");
        remote_write::send(&push, &scraped(0, TimeRange::new(now - 50 * MINUTE, now), now)).await.unwrap();
        std::fs::write(&rules, "groups: [{name: g, rules: [{record: one, expr: vector(1)}]}]").unwrap();
        let rules = format!("--rule-file={}", rules.display());
        let folder = format!("--data-dir={}", stage.folder().display());
        let source = format!("--query={}", servers[0].addr());
        let ruler = stage.start("rule", &[&journal, &rules, &folder, &source, r#"--label=ruler="global""#]).await;
        let endpoints = [&store, &sidecars[0], &sidecars[1], &receiver, &ruler];
        let query = stage.query(&endpoints, &FLAGS).await;
        let plain =
            stage.query(&endpoints, &[&FLAGS[..], &["--query.leaves=false", "--query.cache-size=0"]].concat()).await;
        let link = Link::distant(query.grpc, Duration::from_millis(30)).unwrap();
        let endpoint = format!("--endpoint={}", link.address);
        let global = stage.query(&[], &[&FLAGS[..], &[&endpoint]].concat()).await;
        let services = Services { global, _link: link, query, plain };
        let rng = StdRng::seed_from_u64(seed);
        let _journals = [receiver, ruler];
        (Self { stage, rng, now, on_disk, head, servers, sidecars, store, push, _journals }, services)
    }

    /// Returns some minutes within a time range.
    fn some_time(&mut self, within: TimeRange) -> TimeRange {
        let length = self.rng.random_range(3 * MINUTE..15 * MINUTE);
        let start = self.rng.random_range(within.mint..within.maxt - length);
        TimeRange::new(start, start + length)
    }

    /// Returns the requests of a dashboard, with a range that overlaps those of the earlier ones.
    fn requests(&mut self) -> Vec<Request> {
        let range = TimeRange::new(self.now - SPAN, self.now - 2 * MINUTE * self.rng.random_range(0..5));
        let moved = TimeRange::new(range.mint + 2 * MINUTE * self.rng.random_range(0..70), range.maxt);
        let texts = [
            "istio_requests_total offset 7m",
            "max_over_time(count(istio_requests_total)[9m:2m])",
            "irate(istio_requests_total[2m])",
        ];
        let options =
            [("dedup", "false"), ("lookback_delta", "40s"), ("replicaLabels[]", "cluster"), ("dedup", "true")];
        let text = texts.choose(&mut self.rng).unwrap();
        let (name, value) = options.choose(&mut self.rng).unwrap();
        vec![
            Request::graph(RATES, moved, 2 * MINUTE),
            Request::graph("histogram_count(latency) or count by (pod) (istio_requests_total)", moved, 2 * MINUTE)
                .with("dedup", "false"),
            Request::graph(text, moved, 2 * MINUTE).with(name, value),
            Request::to("series", range).with("match[]", "istio_requests_total").with("dedup", "false"),
            Request::to("label/pod/values", range),
        ]
    }

    fn uploaded(&self) -> Vec<PathBuf> {
        let all = std::fs::read_dir(&self.stage.bucket).unwrap().map(|entry| entry.unwrap().path());
        let mut blocks: Vec<_> = all
            .filter(|block| block.join("meta.json").exists() && !block.join("deletion-mark.json").exists())
            .collect();
        blocks.sort();
        blocks
    }

    async fn until_synced(&self) {
        let count = self.uploaded().len() as f64;
        let loaded = async || self.store.metric("thanos_bucket_store_blocks_loaded", "").await.unwrap() == count;
        until("the store has the blocks of the bucket", loaded).await;
    }

    async fn delete(&mut self, within: TimeRange) {
        // Prometheus 3.5 panics if a read ends in a chunk after deleted samples.
        let times = self.some_time(within);
        let server = &self.servers[1];
        let params = [
            ("match[]", "{app='cart'}".to_owned()),
            ("start", (times.mint / 1_000).to_string()),
            ("end", (times.maxt / 1_000).to_string()),
        ];
        let request = http().post(format!("{}/api/v1/admin/tsdb/delete_series", server.url())).query(&params);
        request.send().await.unwrap().error_for_status().unwrap();
    }

    /// Makes a change. Changes in Prometheus return at once, so that no announcement has them yet.
    async fn apply(&mut self, change: Change, pod: &str) {
        let replica = self.rng.random_range(0..2);
        let recent = TimeRange::new(self.now - 45 * MINUTE, self.now - 15 * MINUTE);
        match change {
            Change::LateSamples => {
                let series = counter(pod, 1, self.some_time(recent));
                write(&self.servers[1], &[series]).await;
            }
            Change::OutOfOrderSamples => {
                let series = counter(pod, 0, self.some_time(TimeRange::new(self.now - 170 * MINUTE, self.now - HOUR)));
                write(&self.servers[0], &[series]).await;
            }
            Change::SamplesInOpenedWindow => {
                let series =
                    counter(pod, 1, self.some_time(TimeRange::new(self.on_disk.mint, self.on_disk.maxt - 2 * HOUR)));
                let server = &self.servers[1];
                let closed = std::fs::read_to_string(self.servers[1].config_file()).unwrap();
                std::fs::write(
                    server.config_file(),
                    format!("{closed}\nstorage: {{tsdb: {{out_of_order_time_window: 1d}}}}"),
                )
                .unwrap();
                server.reload().await.unwrap();
                write(server, &[series]).await;
                std::fs::write(server.config_file(), closed).unwrap();
                server.reload().await.unwrap();
            }
            Change::LatePush => {
                let series = counter(pod, 0, self.some_time(recent));
                remote_write::send(&self.push, &[series]).await.unwrap();
            }
            Change::LateHistograms => {
                let positive_spans = vec![Span { offset: 1, length: 2 }];
                let positive_buckets = vec![1.0, 2.0];
                let histogram = std::sync::Arc::new(FloatHistogram {
                    count: 3.0,
                    positive_spans,
                    positive_buckets,
                    ..Default::default()
                });
                let times = self.some_time(recent);
                let histograms = vec![(times.mint, histogram.clone()), (times.maxt, histogram)];
                let series = Series {
                    labels: Labels::from_pairs([("__name__", "latency"), ("pod", pod)]),
                    histograms,
                    ..Series::default()
                };
                write(&self.servers[0], &[series]).await;
            }
            Change::DeletionInHead => self.delete(TimeRange::new(self.head.mint, recent.maxt)).await,
            Change::DeletionInBlock => {
                self.delete(TimeRange::new(self.on_disk.maxt - 2 * HOUR, self.on_disk.maxt)).await
            }
            Change::Backfill => {
                let times = self.some_time(self.on_disk);
                blocks::link(
                    &self.stage.block([counter(pod, replica, times)], replica, times),
                    &self.servers[replica].dir().join("data"),
                )
                .unwrap();
                self.servers[replica].restart().await.unwrap();
            }
            Change::LostLog => {
                let server = &mut self.servers[replica];
                server.kill().await.unwrap();
                for folder in ["wal", "wbl", "chunks_head"] {
                    let _ = std::fs::remove_dir_all(server.dir().join("data").join(folder));
                }
                server.restart().await.unwrap();
                // These samples are too recent to change a fingerprint of older times.
                let last = TimeRange::new(self.now - 2 * MINUTE, self.now);
                write(server, &scraped(replica, last, self.now)).await;
            }
            Change::LateUpload => {
                let times = self.some_time(TimeRange::new(self.now - 12 * HOUR, self.on_disk.maxt));
                self.stage.upload(&self.stage.block([counter(pod, replica, times)], replica, times));
                self.until_synced().await;
            }
            Change::DeletionInBucket => {
                std::fs::rename(self.uploaded().choose(&mut self.rng).unwrap(), self.stage.folder().join("deleted"))
                    .unwrap();
                self.until_synced().await;
            }
            Change::Compaction => {
                let mut compact = tokio::process::Command::new(farview_integration::binary().unwrap());
                compact.args([
                    "compact",
                    "--consistency-delay=0s",
                    "--http-address=127.0.0.1:0",
                    "--compact.enable-vertical-compaction",
                ]);
                let output = compact.args(self.stage.bucket_args()).kill_on_drop(true).output().await.unwrap();
                assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                self.until_synced().await;
            }
            Change::LostStore => self.store.kill().await.unwrap(),
            Change::LostSidecar => self.sidecars[replica].kill().await.unwrap(),
        }
    }
}

impl Services {
    /// Returns the requests with the services to which they are sent.
    fn all<'a>(&'a self, requests: &'a [Request]) -> impl Iterator<Item = (&'a Request, &'a Farview)> {
        requests.iter().map(|request| (request, &self.query)).chain([(&requests[0], &self.global)])
    }

    /// Compares answers with those of the service without optimisations.
    async fn compare_with_plain(&self, requests: &[Request], replies: &[Reply], context: &str) {
        for ((request, _), reply) in self.all(requests).zip(replies) {
            let plain = request.uncached(&self.plain).await;
            assert_eq!(reply.difference(&plain), None, "{context}: {request:?} {}", reply.cache);
        }
    }

    /// Compares the answers with and without the cache, while the services may still be noticing a change. `earlier` are the answers
    /// before the change. Returns the new ones.
    async fn compare(&self, requests: &[Request], earlier: &[Reply], context: &str) -> Vec<Reply> {
        let mut replies = Vec::new();
        for (request, service) in self.all(requests) {
            let mut before = request.uncached(service).await;
            let (cached, uncached) = loop {
                let cached = request.cached(service).await;
                let after = request.uncached(service).await;
                if before.difference(&after).is_none() {
                    break (cached, after);
                }
                before = after;
            };
            // Prometheus has stopped, and its sidecar has not noticed that yet. Its files are unchanged.
            let is_still_right = |earlier: &Reply| !uncached.is_complete && cached.difference(earlier).is_none();
            if !earlier.get(replies.len()).is_some_and(is_still_right) {
                let warnings = &cached.json["warnings"];
                assert_eq!(cached.difference(&uncached), None, "{context}: {request:?} {} {warnings}", cached.cache);
            }
            replies.push(cached);
        }
        replies
    }

    /// Waits until the data of all endpoints are in kept answers.
    async fn fill(&self, requests: &[Request], now: i64) {
        for service in [&self.query, &self.plain] {
            let is_in_use = async || service.metric("farview_query_endpoints_in_use", "").await.unwrap() == 5.0;
            until("all endpoints are in use", is_in_use).await;
        }
        let settled =
            Request::graph("count(istio_requests_total)", TimeRange::new(now - SPAN, now - 10 * MINUTE), 10 * MINUTE);
        let is_hit = async || settled.until_kept(&self.global).await.cache == "hit";
        until("all data are settled", is_hit).await;
        let has_noticed =
            async || settled.uncached(&self.plain).await.difference(&settled.uncached(&self.query).await).is_none();
        until("the other service has the announcements too", has_noticed).await;
        for request in &requests[..3] {
            request.until_kept(&self.query).await;
        }
        requests[0].until_kept(&self.global).await;
    }
}

#[tokio::test]
async fn kept_answers_follow_random_changes() {
    let setting = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = farview_testkit::seed();
    let count = setting("FARVIEW_CACHE_CHANGES", CHANGES.len() as u64);
    let (mut world, services) = World::start(seed).await;
    let mut changes = Vec::new();
    let mut earlier = Vec::new();
    let mut visible = 0;
    let mut kept_lists = 0;
    for round in 0..count {
        if changes.is_empty() {
            changes = CHANGES.to_vec();
            changes.shuffle(&mut world.rng);
        }
        let change = changes.pop().unwrap();
        let requests = world.requests();
        let context = format!("seed {seed}, change {round}, {change:?}");
        println!("{context}");
        services.fill(&requests, world.now).await;
        services.compare(&requests[..], &[], &format!("{context}, before")).await;
        let before = services.compare(&requests, &[], &format!("{context}, before")).await;
        kept_lists += before[3..5].iter().filter(|reply| reply.is_kept()).count() as u64;
        services.compare_with_plain(&requests, &before, &format!("{context}, before")).await;
        if !earlier.is_empty() {
            let replies = services.compare(&earlier, &[], &format!("{context}, during the previous one")).await;
            services.compare_with_plain(&earlier, &replies, &format!("{context}, during the previous one")).await;
        }
        // The requests during the change make new entries. The requests after it must not use those that the change has outdated.
        let during = world.requests().into_iter().map(|one| one.with("lookback_delta", &format!("{}s", 301 + round)));
        let pod = format!("a9{round}");
        let during: Vec<_> = during.take(2).collect();
        let is_applied = Cell::new(false);
        let apply = async {
            world.apply(change, &pod).await;
            is_applied.set(true);
        };
        let ask = async {
            while !is_applied.get() {
                futures::future::join_all(services.all(&during).map(|(request, service)| request.cached(service)))
                    .await;
            }
        };
        tokio::join!(apply, ask);
        let after = services.compare(&requests, &before, &context).await;
        if change.is_immediate() {
            services.compare_with_plain(&requests, &after, &context).await;
            let replies = services.compare(&during, &[], &format!("{context}, during")).await;
            services.compare_with_plain(&during, &replies, &format!("{context}, during")).await;
        }
        visible += u64::from(before.iter().zip(&after).any(|(before, after)| before.difference(after).is_some()));
        for lost in world.sidecars.iter_mut().chain([&mut world.store]).filter(|process| process.pid().is_none()) {
            lost.restart().unwrap();
            lost.ready().await.unwrap();
        }
        earlier = during;
    }
    assert!(
        visible >= count * 2 / 3 && kept_lists >= count,
        "{visible} changes were visible, {kept_lists} lists were kept"
    );
}
