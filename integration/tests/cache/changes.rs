//! Changes the data of a pair with a store at random between two equal requests. The second answer must equal one without the cache.
//!
//! `FARVIEW_CACHE_CHANGES` sets the number of changes.

use super::stage::{HOUR, MESH, MINUTE, Reply, Request, Stage, counter};
use farview_integration::panels::PANELS;
use farview_integration::process::http;
use farview_integration::{Farview, blocks, remote_write};
use farview_model::time::unix_millis;
use farview_model::{FloatHistogram, Labels, Series, Span, TimeRange};
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::until;
use farview_workload::Mesh;
use farview_workload::blocks::windows;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};
use std::path::PathBuf;
use std::time::SystemTime;

const RATES: &str = PANELS[0];
/// Length of the requested ranges. The cache keeps a list only for four whole blocks of two hours that no Prometheus can change any more.
/// This length has them wherever in a block the test begins.
const SPAN: i64 = 17 * HOUR;
/// Lost endpoints are forgotten at once, so that only the fingerprints show that data are gone.
const FLAGS: [&str; 2] = ["--farview.expect-for=0s", "--farview.probe-interval=700ms"];
/// The warning about a Prometheus that has closed the connection during a request.
const PANIC: &str = "/api/v1/read cannot be reached: connection closed before message completed";

#[derive(Debug, Clone, Copy, PartialEq)]
enum Change {
    /// Prometheus 2 accepts these without any configuration.
    LateSamples,
    OutOfOrderSamples,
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

const CHANGES: [Change; 12] = {
    use Change::*;
    [
        LateSamples,
        OutOfOrderSamples,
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
    query: Farview,
    global: Farview,
}

impl World {
    async fn start(seed: u64) -> Self {
        let (stage, now) = (Stage::new(), unix_millis(SystemTime::now()) / MINUTE * MINUTE);
        let head = TimeRange::new(now - 80 * MINUTE, now);
        let on_disk = TimeRange::new(head.mint - 4 * HOUR, head.mint - 1);
        let (mut servers, mut sidecars) = (Vec::new(), Vec::new());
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
            let (url, path) =
                (format!("--prometheus.url={}", server.url()), format!("--tsdb.path={}/data", server.dir().display()));
            sidecars.push(stage.start("sidecar", &[&url, &path, "--prometheus.get_config_interval=2s"]).await);
            servers.push(server);
        }
        let store = stage.store(&["--ignore-deletion-marks-delay=0s"]).await;
        let query = stage.query(&[&store, &sidecars[0], &sidecars[1]], &FLAGS).await;
        let global = stage.query(&[&query], &FLAGS).await;
        Self { stage, rng: StdRng::seed_from_u64(seed), now, on_disk, head, servers, sidecars, store, query, global }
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
        let (text, (name, value)) = (texts.choose(&mut self.rng).unwrap(), options.choose(&mut self.rng).unwrap());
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
        let (times, server) = (self.some_time(within), self.servers.choose(&mut self.rng).unwrap());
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
        let (replica, recent) =
            (self.rng.random_range(0..2), TimeRange::new(self.now - 45 * MINUTE, self.now - 15 * MINUTE));
        match change {
            Change::LateSamples => {
                let series = counter(pod, 1, self.some_time(recent));
                write(&self.servers[1], &[series]).await;
            }
            Change::OutOfOrderSamples => {
                let series = counter(pod, 0, self.some_time(TimeRange::new(self.now - 170 * MINUTE, self.now - HOUR)));
                write(&self.servers[0], &[series]).await;
            }
            Change::LateHistograms => {
                let (positive_spans, positive_buckets) = (vec![Span { offset: 1, length: 2 }], vec![1.0, 2.0]);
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

    /// Compares the answers with and without the cache, while the services may still be noticing a change. `earlier` are the answers
    /// before the change. Returns the new ones.
    async fn compare(&self, requests: &[Request], earlier: &[Reply], context: &str) -> Vec<Reply> {
        let mut replies = Vec::new();
        for (request, service) in
            requests.iter().map(|request| (request, &self.query)).chain([(&requests[0], &self.global)])
        {
            let mut before = request.uncached(service).await;
            let (cached, uncached) = loop {
                let (cached, after) = (request.cached(service).await, request.uncached(service).await);
                if before.difference(&after).is_none() {
                    break (cached, after);
                }
                before = after;
            };
            // Prometheus has stopped, and its sidecar has not noticed that yet. Its files are unchanged.
            let is_still_right = |earlier: &Reply| !uncached.is_complete && cached.difference(earlier).is_none();
            // Prometheus 3.5 panics if a read ends in a chunk after deleted samples. The answer reports that.
            let has_panicked = |reply: &Reply| reply.json["warnings"].to_string().contains(PANIC);
            if !earlier.get(replies.len()).is_some_and(is_still_right)
                && ![&cached, &uncached].into_iter().any(has_panicked)
            {
                let warnings = &cached.json["warnings"];
                assert_eq!(cached.difference(&uncached), None, "{context}: {request:?} {} {warnings}", cached.cache);
            }
            replies.push(cached);
        }
        replies
    }

    /// Waits until the data of all endpoints are in kept answers.
    async fn fill(&self, requests: &[Request]) {
        until("all endpoints are in use", async || {
            self.query.metric("farview_query_endpoints_in_use", "").await.unwrap() == 3.0
        })
        .await;
        let settled = Request::graph(
            "count(istio_requests_total)",
            TimeRange::new(self.now - SPAN, self.now - 10 * MINUTE),
            10 * MINUTE,
        );
        let is_hit = async || settled.until_kept(&self.global).await.cache == "hit";
        until("all data are settled", is_hit).await;
        for request in &requests[..3] {
            request.until_kept(&self.query).await;
        }
        requests[0].until_kept(&self.global).await;
    }
}

#[tokio::test]
async fn kept_answers_follow_random_changes() {
    let setting = |name: &str, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (seed, count) = (farview_testkit::seed(), setting("FARVIEW_CACHE_CHANGES", CHANGES.len() as u64));
    let mut world = World::start(seed).await;
    let (mut changes, mut visible, mut kept_lists) = (Vec::new(), 0, 0);
    for round in 0..count {
        if changes.is_empty() {
            changes = CHANGES.to_vec();
            changes.shuffle(&mut world.rng);
        }
        let (change, requests) = (changes.pop().unwrap(), world.requests());
        let context = format!("seed {seed}, change {round}, {change:?}");
        world.fill(&requests).await;
        world.compare(&requests[..], &[], &format!("{context}, before")).await;
        let before = world.compare(&requests, &[], &format!("{context}, before")).await;
        kept_lists += before[3..5].iter().filter(|reply| reply.is_kept()).count() as u64;
        world.apply(change, &format!("a9{round}")).await;
        let after = world.compare(&requests, &before, &context).await;
        visible += u64::from(before.iter().zip(&after).any(|(before, after)| before.difference(after).is_some()));
        for lost in world.sidecars.iter_mut().chain([&mut world.store]).filter(|process| process.pid().is_none()) {
            lost.restart().unwrap();
            lost.ready().await.unwrap();
        }
    }
    assert!(
        visible >= count * 2 / 3 && kept_lists >= count,
        "{visible} changes were visible, {kept_lists} lists were kept"
    );
}
