//! Compares a sidecar that reads blocks from their files and lets Prometheus aggregate with one that only uses remote read.

use super::fleet::{minutes, scrape};
use super::stage::{MINUTE, START, Stage, Twins, graph, instant};
use farview_integration::Farview;
use farview_integration::process::http;
use farview_integration::scrapes::{self, Scrapes};
use farview_model::{Labels, Matcher, Samples, TimeRange};
use farview_series::{ChunkData, ChunkSeries};
use farview_storeapi::{CallOptions, Frame, SelectRequest, StoreClient};
use farview_testkit::poll;
use farview_testkit::prometheus::{Prometheus, Version};
use futures::TryStreamExt;

const PLAIN: [&str; 2] = ["--store.read-blocks=false", "--store.leaf.prometheus-aggregates=false"];

/// Two sidecars of the same Prometheus.
pub(super) struct Sidecars {
    pub(super) with: Farview,
    pub(super) without: Farview,
}

/// A series, with the time range and the samples of each chunk.
type Decoded = (Labels, Vec<(TimeRange, Vec<i64>, Vec<u64>)>);

async fn select(sidecar: &Farview, range: TimeRange) -> Vec<Decoded> {
    select_matching(sidecar, &[Matcher::equal("cluster", "east")], range).await
}

async fn select_matching(sidecar: &Farview, matchers: &[Matcher], range: TimeRange) -> Vec<Decoded> {
    let channel = tonic::transport::Channel::from_shared(format!("http://{}", sidecar.grpc)).unwrap();
    let request = SelectRequest::new(range, matchers.to_vec());
    let frames = StoreClient::new(channel.connect_lazy()).select(&request, &CallOptions::default()).await.unwrap();
    let frames: Vec<_> = frames.try_collect().await.unwrap();
    let series = frames.into_iter().flat_map(|frame| match frame.frame {
        Frame::Series(series) => series,
        other => panic!("{other:?}"),
    });
    let decoded = |ChunkSeries { labels, chunks }| {
        let chunks = chunks.into_iter().map(|chunk| {
            let (ChunkData::Raw(raw), mut samples) = (&chunk.data, Samples::default()) else { panic!("{chunk:?}") };
            raw.decode(TimeRange::ALL, &mut samples).unwrap();
            (chunk.range(), samples.timestamps, samples.values.into_iter().map(f64::to_bits).collect())
        });
        (labels, chunks.collect())
    };
    series.map(decoded).collect()
}

impl Sidecars {
    async fn start(stage: &Stage, prometheus: &Prometheus) -> Self {
        Self::start_with(stage, prometheus, &[]).await
    }

    pub(super) async fn start_with(stage: &Stage, prometheus: &Prometheus, flags: &[&str]) -> Self {
        let (with, without) = tokio::join!(stage.beside(prometheus, flags), stage.beside(prometheus, &PLAIN));
        Self { with, without }
    }

    async fn twins(&self, stage: &Stage) -> Twins {
        stage.twins_over(&[&self.with], &[&self.without], &[]).await
    }

    pub(super) async fn count(&self, name: &str) -> usize {
        self.with.metric(&format!("farview_sidecar_{name}"), "").await.unwrap() as usize
    }

    async fn until_blocks(&self, expected: usize) {
        let check = async || match self.count("disk_blocks").await {
            found if found == expected => Ok(()),
            found => Err(format!("{found} blocks\n{}", self.with.log())),
        };
        poll("the blocks on disk", check).await.unwrap();
    }

    /// Checks that both have the same samples, in chunks that do not overlap. Returns their number, and whether blocks were read.
    async fn same(&self, range: TimeRange) -> (usize, bool) {
        self.same_matching(&[Matcher::equal("cluster", "east")], range, "disk_reads_total").await
    }

    /// Like [`Self::same`], for a selector. Returns whether a counter of the sidecar has grown.
    pub(super) async fn same_matching(&self, matchers: &[Matcher], range: TimeRange, counter: &str) -> (usize, bool) {
        let before = self.count(counter).await;
        let (with, without) =
            tokio::join!(select_matching(&self.with, matchers, range), select_matching(&self.without, matchers, range));
        assert_eq!(with.len(), without.len(), "{range:?}");
        let mut count = 0;
        for ((labels, ours), (expected, theirs)) in with.iter().zip(&without) {
            assert!(ours.is_sorted_by(|a, b| a.0.maxt < b.0.mint), "{labels}");
            let [ours, theirs] = [ours, theirs]
                .map(|chunks| chunks.iter().flat_map(|chunk| chunk.1.iter().zip(&chunk.2)).collect::<Vec<_>>());
            assert_eq!((labels, &ours), (expected, &theirs), "{range:?}");
            count += ours.len();
        }
        (count, self.count(counter).await > before)
    }
}

pub(crate) async fn admin(prometheus: &Prometheus, action: &str, params: &[(&str, &str)]) {
    let request = http().post(format!("{}/api/v1/admin/tsdb/{action}", prometheus.url())).query(params);
    request.send().await.unwrap().error_for_status().unwrap();
}

/// Deletes three minutes of a job.
async fn delete(prometheus: &Prometheus, minute: i64) {
    let [start, end] = [minute, minute + 3].map(|minute| ((START + minute * MINUTE) / 1_000).to_string());
    admin(prometheus, "delete_series", &[("match[]", "{job='db'}"), ("start", &start), ("end", &end)]).await;
}

#[tokio::test]
async fn blocks_have_the_chunks_of_remote_read_also_after_deletions() {
    for version in Version::ALL {
        let stage = Stage::new();
        let mut prometheus = stage.prometheus((version, "a"), &scrape(0, 15_000), "").await;
        let sidecars = Sidecars::start(&stage, &prometheus).await;
        sidecars.until_blocks(2).await;
        for range in [minutes(7..9), minutes(25..70), TimeRange::new(START, START + 60 * MINUTE)] {
            assert_eq!(select(&sidecars.with, range).await, select(&sidecars.without, range).await, "{version:?}");
        }
        assert!(!sidecars.same(minutes(60..70)).await.1);
        // Prometheus 2.42 returns samples outside of the range if a chunk with deleted samples crosses its start.
        let (all, reads_blocks) = sidecars.same(minutes(0..65)).await;
        assert!(reads_blocks);

        delete(&prometheus, 28).await;
        let (left, _) = sidecars.same(minutes(0..65)).await;
        assert!(left < all);
        // Prometheus reports the new size of the blocks after a minute, or after a restart.
        prometheus.restart().await.unwrap();
        for sidecar in [&sidecars.with, &sidecars.without] {
            let up = async || {
                sidecar
                    .metric("thanos_sidecar_prometheus_up", "")
                    .await
                    .ok()
                    .filter(|up| *up == 1.0)
                    .ok_or("down".to_owned())
            };
            poll("Prometheus", up).await.unwrap();
        }
        let reads_tombstones =
            async || Some(sidecars.same(minutes(0..65)).await).filter(|read| read.1).ok_or(String::new());
        assert_eq!(poll("a read with tombstones", reads_tombstones).await.unwrap().0, left);

        // Cleaning replaces the blocks, like a compaction.
        let unchanged = async |sidecar| {
            let mut series = select(sidecar, minutes(20..65)).await;
            series.retain(|(labels, _)| labels.get("job") == Some("api"));
            series
        };
        let expected = unchanged(&sidecars.without).await;
        let compact = async {
            for minute in [0, 32, 5, 35] {
                delete(&prometheus, minute).await;
                admin(&prometheus, "clean_tombstones", &[]).await;
            }
        };
        let read = async {
            loop {
                assert_eq!(unchanged(&sidecars.with).await, expected);
            }
        };
        tokio::select! { () = compact => {}, () = read => {} }
        assert!(poll("a read of the new blocks", reads_tombstones).await.unwrap().0 < left);
    }
}

#[tokio::test]
async fn late_samples_are_read_from_prometheus() {
    for version in Version::ALL {
        let stage = Stage::new();
        let config = "storage: {tsdb: {out_of_order_time_window: 80m}}";
        let builder = stage.with_blocks((version, "a"), &scrape(0, 60_000), &[-120..30, 30..115, 115..118], config);
        let prometheus = builder.start().await.unwrap();
        scrapes::push(&prometheus.url(), &scrape(0, 60_000), minutes(118..120)).await.unwrap();
        let sidecars = Sidecars::start(&stage, &prometheus).await;
        sidecars.until_blocks(3).await;
        let (before, _) = sidecars.same(minutes(25..50)).await;
        let late = Scrapes::from([(Labels::from_pairs([("__name__", "level")]), vec![(START + 45 * MINUTE, 1.0)])]);
        scrapes::push(&prometheus.url(), &late, minutes(45..46)).await.unwrap();
        assert_eq!(sidecars.same(minutes(25..50)).await, (before + 1, true), "{version:?}");
        assert!(!sidecars.same(minutes(30..50)).await.1, "{version:?}");
        sidecars.until_blocks(1).await;
    }
}

#[tokio::test]
async fn overlapping_blocks_are_merged() {
    for version in Version::ALL {
        let stage = Stage::new();
        let backfilled = scrapes::block(&stage.folder(), &scrape(1, 60_000), minutes(20..40)).unwrap();
        let builder = stage.with_blocks((version, "a"), &scrape(0, 60_000), &[0..30, 25..60], "");
        let prometheus = builder.blocks(&backfilled).start().await.unwrap();
        let sidecars = Sidecars::start(&stage, &prometheus).await;
        sidecars.until_blocks(3).await;
        assert!(sidecars.same(minutes(10..50)).await.1);
    }
}

#[tokio::test]
async fn prometheus_answers_if_the_folder_is_damaged_or_not_its_own() {
    let stage = Stage::new();
    let scraped = scrape(0, 15_000);
    let prometheus = stage.with_blocks((Version::Three, "a"), &scraped, &[0..30, 30..60], "").start().await.unwrap();
    let copy = stage.folder();
    let status = std::process::Command::new("cp").arg("-r").arg(prometheus.dir().join("data")).arg(&copy).status();
    assert!(status.unwrap().success());
    let folder = format!("--tsdb.path={}/data", copy.display());
    let with = stage.start("sidecar", vec![format!("--prometheus.url={}", prometheus.url())], &[&folder]).await;
    let sidecars = Sidecars { with, without: stage.beside(&prometheus, &PLAIN).await };
    sidecars.until_blocks(2).await;
    let mut blocks = std::fs::read_dir(copy.join("data")).unwrap().map(|entry| entry.unwrap().path());
    let block = blocks.find(|path| path.join("index").exists()).unwrap();
    let mut segment = std::fs::read(block.join("chunks/000001")).unwrap();
    let near_the_end = segment.len() - 10;
    segment[near_the_end] ^= 1;
    std::fs::write(block.join("chunks/000001"), segment).unwrap();
    assert!(sidecars.same(minutes(0..60)).await.1);
    assert!(sidecars.with.log().contains("Prometheus continues the response"));

    // The blocks of another replica have the same times.
    let other =
        stage.with_blocks((Version::Three, "b"), &scrape(1, 15_000), &[0..30, 30..60], "").start().await.unwrap();
    let args = vec![format!("--prometheus.url={}", other.url()), "--log.level=debug".to_owned()];
    let mistaken = stage.start("sidecar", args, &[&folder]).await;
    let refused = async || mistaken.log().contains("but Prometheus has loaded 2").then_some(()).ok_or(mistaken.log());
    poll("the comparison with Prometheus", refused).await.unwrap();
    assert_eq!(mistaken.metric("farview_sidecar_disk_blocks", "").await.unwrap(), 0.0);
}

#[tokio::test]
async fn random_queries_have_the_same_answers_from_files() {
    let stage = Stage::new();
    let [old, new] = [0..50, 50..120].map(|minutes| stage.block(1, ("east", "a"), minutes));
    let (with, prometheus) = stage.sidecar(("east", "a"), &[&old, &new], "").await;
    let sidecars = Sidecars { with, without: stage.beside(&prometheus, &PLAIN).await };
    sidecars.until_blocks(2).await;
    sidecars.twins(&stage).await.same_at_random(7).await;
    assert!(sidecars.count("disk_reads_total").await > 50);
}

#[tokio::test]
async fn prometheus_3_evaluates_simple_instant_aggregations() {
    for version in Version::ALL {
        let stage = Stage::new();
        let prometheus = stage.prometheus((version, "a"), &scrape(0, 15_000), "").await;
        let sidecars = Sidecars::start_with(&stage, &prometheus, &["--store.head-cache-size=0"]).await;
        sidecars.until_blocks(2).await;
        let twins = sidecars.twins(&stage).await;
        let mut simple = vec![
            "sum(rate(requests_total[5m]))".to_owned(),
            "count by (cluster, replica, job) (level{cluster='east'})".to_owned(),
            "max without (instance) (increase(requests_total{code=~'20[01]'}[10m]))".to_owned(),
            "1 + group without (cluster, instance) (level)".to_owned(),
            "sum(level{job='none'})".to_owned(),
        ];
        let functions = [
            "irate",
            "delta",
            "count_over_time",
            "last_over_time",
            "max_over_time",
            "min_over_time",
            "present_over_time",
        ];
        simple.extend(functions.map(|function| format!("min by (instance) ({function}(requests_total[1m]))")));
        let others =
            ["sum(rate(level[5m]))", "avg(level)", "sum(level offset 1m)", "sum({job='db'})", "sum(level > 1)"];
        let texts = simple.iter().map(|text| (text.as_str(), true)).chain(others.map(|text| (text, false)));
        for (text, is_simple) in texts {
            // A target has a sample exactly at the start of the windows.
            for (minute, dedup) in [(30, "true"), (61, "false"), (91, "true")] {
                let before = sidecars.count("prometheus_aggregations_total").await;
                assert_eq!(twins.same(&instant(text, minute), &[("dedup", dedup)]).await.status, 200);
                let expected = is_simple && version == Version::Three && minute > 60;
                let found = sidecars.count("prometheus_aggregations_total").await - before;
                assert_eq!(found, usize::from(expected), "{version:?}: {text} at {minute}");
            }
        }
        twins.same(&graph("sum by (job) (rate(requests_total[5m]))", 0..120), &[]).await;
        assert_eq!(twins.counts().await.1, 0);
    }
}
