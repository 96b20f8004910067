//! Endpoints with parts of the data for random queries, and two query services over them: one with leaves and one without.

use farview_integration::differential::{self, Question, Questions};
use farview_integration::panels::PANELS;
use farview_integration::process::Answer;
use farview_integration::{Farview, blocks};
use farview_localblock::LocalBlock;
use farview_model::TimeRange;
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_workload::blocks::{pack, write_packed};
use farview_workload::{DAY, Mesh};
use serde_json::Value;
use std::cell::Cell;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Start of the two hours of data, in ms.
pub(crate) const START: i64 = 1_699_999_200_000;
pub(crate) const MINUTE: i64 = 60_000;

/// The mesh of each cluster. Most of its pods end within the two hours.
pub(crate) const MESH: Mesh = Mesh { workloads: 2, interval: 30_000, ..Mesh::SMALL };

/// Returns a query with steps of a minute.
pub(crate) fn graph(text: &str, minutes: Range<i64>) -> Question {
    Question {
        text: text.to_owned(),
        start: START + minutes.start * MINUTE,
        end: START + (minutes.end - 1) * MINUTE,
        step: MINUTE,
    }
}

/// Returns an instant query.
pub(crate) fn instant(text: &str, minute: i64) -> Question {
    Question { step: 0, ..graph(text, minute..minute + 1) }
}

pub(crate) struct Stage {
    dir: tempfile::TempDir,
    names: Cell<u32>,
}

impl Stage {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), names: Cell::new(0) }
    }

    pub(crate) fn folder(&self) -> PathBuf {
        let folder = self.dir.path().join(self.names.replace(self.names.get() + 1).to_string());
        std::fs::create_dir(&folder).unwrap();
        folder
    }

    /// Writes a block with some minutes of the data for `seed`, and of the mesh. Replicas miss scrapes at different times.
    pub(crate) fn block(&self, seed: u64, (cluster, replica): (&str, &str), minutes: Range<i64>) -> PathBuf {
        let folder = self.folder();
        differential::write_block(&folder, seed).unwrap();
        let whole = LocalBlock::open(&std::fs::read_dir(&folder).unwrap().next().unwrap().unwrap().path()).unwrap();
        let at = |minute| START + minute * MINUTE;
        let range = TimeRange::new(at(minutes.start), at(minutes.end) - 1);
        let gap = minutes.start + if replica == "a" { 7 } else { 19 };
        let left_out = [
            TimeRange::new(0, range.mint - 1),
            TimeRange::new(at(gap), at(gap + 3)),
            TimeRange::new(range.maxt + 1, i64::MAX),
        ];
        let series = whole.series(&[], range, usize::MAX).unwrap().into_iter().map(|one| {
            let chunks = whole.chunks(&one).unwrap().into_iter().flat_map(|chunk| chunk.without(&left_out).unwrap());
            (one.labels, chunks.collect::<Vec<_>>())
        });
        let mut series: Vec<_> = series.filter(|(_, chunks)| !chunks.is_empty()).collect();
        series.extend(MESH.series(usize::from(replica != "a"), range).map(|one| pack(one).unwrap()));
        let meta = write_packed(&folder, &[("cluster", cluster), ("replica", replica)], range, series).unwrap();
        folder.join(meta.ulid.to_string())
    }

    pub(crate) async fn start(&self, service: &str, args: Vec<String>, flags: &[&str]) -> Farview {
        let args: Vec<String> = args.into_iter().chain(flags.iter().map(|flag| (*flag).to_owned())).collect();
        let binary = farview_integration::binary().unwrap();
        let at = (free().unwrap(), free().unwrap());
        let mut process = Farview::start(&binary, &self.folder(), service, service, at, &args).unwrap();
        process.ready().await.unwrap();
        process
    }

    pub(crate) fn bucket(&self, blocks: &[&PathBuf]) -> PathBuf {
        let bucket = self.folder();
        blocks.iter().for_each(|block| blocks::link(block, &bucket).unwrap());
        bucket
    }

    fn store_args(&self, bucket: &Path) -> Vec<String> {
        vec![
            format!("--objstore.config={}", blocks::folder_bucket(bucket)),
            format!("--data-dir={}", self.folder().display()),
        ]
    }

    pub(crate) async fn store_of(&self, bucket: &Path, flags: &[&str]) -> Farview {
        self.start("store", self.store_args(bucket), flags).await
    }

    pub(crate) async fn store(&self, blocks: &[&PathBuf], flags: &[&str]) -> Farview {
        self.store_of(&self.bucket(blocks), flags).await
    }

    /// Starts three stores, and waits until each slot is in two of them.
    pub(crate) async fn dividing_stores(&self, bucket: &Path) -> [Farview; 3] {
        let binary = farview_integration::binary().unwrap();
        let addresses = [(); 3].map(|()| free().unwrap());
        let stores = [0, 1, 2].map(|n| {
            let mut args = self.store_args(bucket);
            args.extend(["--store.shards=auto".to_owned(), format!("--farview.store-name=store-{n}")]);
            args.extend(addresses.map(|address| format!("--farview.store-service={address}")));
            Farview::start(&binary, &self.folder(), "store", "store", (free().unwrap(), addresses[n]), &args).unwrap()
        });
        let settled = poll("two stores for each slot", async || {
            let mut slots = Vec::new();
            for store in &stores {
                slots.push(store.metric("farview_store_shard_slots_announced", "").await.unwrap_or_default());
            }
            if slots.iter().sum::<f64>() == 256.0 && !slots.contains(&128.0) {
                Ok(())
            } else {
                Err(format!("{slots:?} {}", stores[0].log()))
            }
        });
        settled.await.unwrap();
        stores
    }

    /// Writes the history of a pair in blocks of up to two days, and returns them by replica.
    pub(crate) fn history(&self, range: TimeRange) -> Vec<PathBuf> {
        let mesh = Mesh { classic: false, native: false, release_interval: DAY / 3, interval: MINUTE, ..MESH };
        let blocks = ["a", "b"].into_iter().enumerate().flat_map(|(n, replica)| {
            let folder = self.folder();
            mesh.write_blocks(&folder, &[("cluster", "east"), ("replica", replica)], n, range, 2 * DAY).unwrap();
            std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
        });
        blocks.collect()
    }

    /// Returns a bucket with the raw and downsampled history of a pair.
    pub(crate) async fn downsampled(&self, range: TimeRange) -> PathBuf {
        let folder = self.folder();
        self.history(range).iter().for_each(|block| blocks::link(block, &folder).unwrap());
        let mut compact = tokio::process::Command::new(farview_integration::binary().unwrap());
        compact
            .args(["compact", "--consistency-delay=0s", "--rollups.disable", "--http-address=127.0.0.1:0"])
            .args(self.store_args(&folder));
        let output = compact.kill_on_drop(true).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        folder
    }

    /// Starts a Prometheus with these blocks, and its sidecar. `config` is added to the configuration of Prometheus.
    pub(crate) async fn sidecar(
        &self,
        (cluster, replica): (&str, &str),
        blocks: &[&PathBuf],
        config: &str,
    ) -> (Farview, Prometheus) {
        let config = format!("global: {{external_labels: {{cluster: {cluster}, replica: {replica}}}}}\n{config}");
        let builder =
            Prometheus::builder().version(Version::Three).config(&config).arg("--storage.tsdb.max-block-duration=2h");
        let prometheus = blocks.iter().fold(builder, |builder, block| builder.blocks(block)).start().await.unwrap();
        (self.beside(&prometheus, &[]).await, prometheus)
    }

    /// Starts a sidecar with the data folder of Prometheus.
    pub(crate) async fn beside(&self, prometheus: &Prometheus, flags: &[&str]) -> Farview {
        let args = vec![
            format!("--prometheus.url={}", prometheus.url()),
            format!("--tsdb.path={}/data", prometheus.dir().display()),
        ];
        self.start("sidecar", args, flags).await
    }

    pub(crate) async fn twins(&self, endpoints: &[&Farview], flags: &[&str]) -> Twins {
        self.twins_over(endpoints, endpoints, flags).await
    }

    /// Starts a query service with leaves, and one without, each with its endpoints.
    pub(crate) async fn twins_over(&self, with: &[&Farview], without: &[&Farview], flags: &[&str]) -> Twins {
        let start = async |leaves: bool, endpoints: &[&Farview]| {
            let mut args: Vec<String> = endpoints.iter().map(|one| format!("--endpoint={}", one.grpc)).collect();
            args.extend([format!("--query.leaves={leaves}"), "--query.small-query-chunks=0".to_owned()]);
            args.extend(
                ["--query.replica-label=replica", "--enable-feature=promql-experimental-functions"].map(str::to_owned),
            );
            args.retain(|arg| {
                flags.iter().all(|flag| !arg.starts_with("--query.small") || !flag.starts_with("--query.small"))
            });
            let query = self.start("query", args, flags).await;
            query.until("nothing", &[("time", "1700000000")], "all endpoints", Answer::is_complete).await.unwrap();
            query
        };
        let (with, without) = tokio::join!(start(true, with), start(false, without));
        Twins { with, without }
    }
}

pub(crate) struct Twins {
    pub(crate) with: Farview,
    pub(crate) without: Farview,
}

pub(crate) async fn ask(service: &Farview, suffix: &str, question: &Question, more: &[(&str, &str)]) -> Answer {
    let [start, end, step] =
        [question.start, question.end, question.step].map(|t| format!("{}.{:03}", t / 1_000, t % 1_000));
    let (path, times) = match question.step {
        0 => ("query", vec![("time", &*start)]),
        _ => ("query_range", vec![("start", &*start), ("end", &*end), ("step", &*step)]),
    };
    let params = [&[("query", &*question.text), ("stats", "true")], &times[..], more].concat();
    service.get(&format!("/api/v1/{path}{suffix}"), &params).await.unwrap()
}

impl Twins {
    /// Returns the answer with leaves, or how it differs from the other one.
    async fn compare(&self, question: &Question, params: &[(&str, &str)]) -> Result<Answer, String> {
        let (with, without) =
            tokio::join!(ask(&self.with, "", question, params), ask(&self.without, "", question, params));
        let [ours, theirs] = [&with, &without].map(|answer| {
            let error = &answer.json["error"];
            let samples = &answer.json["data"]["stats"]["samples"]["totalQueryableSamples"];
            format!(
                "{} {error} {:?} {:?} {:?} {samples}",
                answer.status,
                answer.complete,
                answer.warnings(),
                answer.infos()
            )
        });
        let values =
            || differential::difference(with.json.to_string().as_bytes(), without.json.to_string().as_bytes()).unwrap();
        match (ours != theirs).then(|| format!("{ours}\n  {theirs}")).or_else(values) {
            Some(difference) => Err(format!("{question} {params:?}\n  {difference}")),
            None => Ok(with),
        }
    }

    pub(crate) async fn same(&self, question: &Question, params: &[(&str, &str)]) -> Answer {
        self.compare(question, params).await.unwrap_or_else(|difference| panic!("{difference}"))
    }

    /// Like [`Twins::same_with_seed`], and checks that leaves have evaluated many of the queries.
    pub(crate) async fn same_at_random(&self, seed: u64) {
        let count = self.same_with_seed(seed).await;
        let (answers, failures) = self.counts().await;
        assert!(answers > count / 3 && failures < count / 5, "{answers} answers, {failures} failures");
    }

    /// Compares the answers for a dashboard of the mesh, which must have data.
    pub(crate) async fn same_panels(&self, panels: &[&str], minutes: Range<i64>) {
        for text in panels {
            let answer = self.same(&graph(text, minutes.clone()), &[]).await;
            assert!(answer.is_complete() && answer.json["data"]["result"][0].is_object(), "{text}: {answer:?}");
            self.same(&instant(text, minutes.end - 1), &[]).await;
        }
    }

    /// Compares the answers for the mesh, and to random queries with aggregations. Returns the number of the latter, which
    /// `FARVIEW_LEAF_QUERIES` sets.
    pub(crate) async fn same_with_seed(&self, seed: u64) -> usize {
        self.same_panels(&PANELS, 0..120).await;
        let count = std::env::var("FARVIEW_LEAF_QUERIES").map_or(100, |count| count.parse().unwrap());
        let aggregates = |question: &Question| {
            [" by ", " without ", "sum (", "avg (", "k ("].iter().any(|word| question.text.contains(word))
        };
        let mut differences = Vec::new();
        for (i, mut question) in Questions::new(seed).filter(aggregates).take(count).enumerate() {
            // Most random time ranges are too short to cross a border.
            if i % 2 == 0 && question.step > 0 {
                question = Question { step: 3 * MINUTE + 1, ..graph(&question.text, 0..125) };
            }
            let dedup = if i % 5 == 0 { "false" } else { "true" };
            differences.extend(self.compare(&question, &[("dedup", dedup)]).await.err());
        }
        assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
        count
    }

    /// Returns the numbers of answers and of failures of leaves.
    pub(crate) async fn counts(&self) -> (usize, usize) {
        let count = async |name| self.with.metric(name, "").await.unwrap() as usize;
        (count("farview_query_leaf_answers_total").await, count("farview_query_leaf_failures_total").await)
    }

    pub(crate) async fn explained(&self, question: &Question) -> Vec<Value> {
        let answer = ask(&self.with, "_explain", question, &[]).await;
        answer.json["data"]["evaluation"].as_array().unwrap_or_else(|| panic!("{answer:?}")).clone()
    }

    /// Waits until `explain` has these numbers of steps with these leaves.
    pub(crate) async fn expect_plan(&self, question: &Question, expected: &[(u64, &[&Farview])]) {
        let addresses = |leaves: &[&Farview]| leaves.iter().map(|leaf| leaf.grpc.to_string()).collect::<Value>();
        let planned = poll("the plan", async || {
            let plan = self.explained(question).await;
            let found = plan.iter().map(|one| (one["steps"].as_u64().unwrap(), one["leaves"].clone()));
            if found.eq(expected.iter().map(|(steps, leaves)| (*steps, addresses(leaves)))) {
                Ok(())
            } else {
                Err(format!("{plan:?}"))
            }
        });
        planned.await.unwrap();
    }
}
