//! Tests roll-ups, retention by series and deletion with the data of a mesh.

mod accidents;
mod answers;
mod buckets;
mod cancellation;
mod dashboards;
mod deletion;
mod deltas;
mod gaps;
mod grammar;
mod random;
mod resolutions;
mod retention;

use crate::receive::{blocks, start};
use farview_integration::blocks::folder_bucket;
use farview_integration::process::Answer;
use farview_integration::{Farview, binary};
use farview_model::{Labels, STALE_NAN_BITS, Series, TimeRange};
use farview_workload::blocks::write_series;
use farview_workload::{DAY, HOUR, MINUTE, Mesh};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The start of a window of 14 days.
const START: i64 = 1_406 * 14 * DAY;
const DAYS: TimeRange = TimeRange { mint: START, maxt: START + 2 * DAY - 1 };
const WEEKS: TimeRange = TimeRange { mint: START, maxt: START + 14 * DAY - 1 };
/// The flags with which all blocks of these times expire.
const EXPIRE: [&str; 4] = [
    "--retention.resolution-raw=30d",
    "--retention.resolution-5m=30d",
    "--retention.resolution-1h=30d",
    "--delete-delay=0s",
];
const MESH: Mesh = Mesh { workloads: 2, release_interval: 4 * HOUR, interval: MINUTE, ..Mesh::SMALL };
const TRAFFIC: &str = "sum by (destination_workload) (rate(istio_requests_total[1h]))";
const MEMORY: &str = "sum by (cluster) (container_memory_working_set_bytes)";

/// The values of each series by time, in seconds. A histogram is represented by its count.
type Points = BTreeMap<String, BTreeMap<i64, f64>>;

/// A bucket, and the commands that work on it.
struct Site {
    dir: TempDir,
    bucket: PathBuf,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { bucket: dir.path().join("bucket"), dir }
    }

    /// Uploads the blocks of one replica. Returns their folders.
    fn upload(&self, mesh: &Mesh, replica: usize, range: TimeRange) -> Vec<PathBuf> {
        let labels = [("cluster", "east"), ("replica", &replica.to_string())];
        let all = mesh.write_blocks(&self.bucket, &labels, replica, range, 8 * HOUR).unwrap();
        all.iter().map(|block| self.bucket.join(block.ulid.to_string())).collect()
    }

    /// Creates a site with two replicas for [`DAYS`].
    fn with_pair() -> Self {
        let site = Self::new();
        (0..2).for_each(|replica| drop(site.upload(&MESH, replica, DAYS)));
        site
    }

    /// Runs the compactor until it has nothing to do. Returns its output.
    async fn compact(&self, args: &[&str]) -> String {
        let (is_done, said) = self.try_compact(args).await;
        assert!(is_done, "{said}");
        said
    }

    /// Runs the compactor. Returns whether it has succeeded, and its output.
    async fn try_compact(&self, args: &[&str]) -> (bool, String) {
        let mut command = tokio::process::Command::new(binary().unwrap());
        command
            .args(["compact", "--http-address=127.0.0.1:0", "--consistency-delay=0s"])
            .args(args)
            .arg(self.bucket_flag());
        let output = command.current_dir(self.dir.path()).output().await.unwrap();
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    }

    /// Copies the blocks to another bucket. Returns whether that has succeeded, and the output.
    async fn replicate(&self) -> (bool, String) {
        let to = format!("--objstore-to.config={}", folder_bucket(&self.dir.path().join("copy")));
        crate::moving::tools(&self.bucket, &["bucket", "replicate", "--single-run", "--http-address=127.0.0.1:0", &to])
            .await
    }

    fn bucket_flag(&self) -> String {
        format!("--objstore.config={}", folder_bucket(&self.bucket))
    }

    fn rollups(&self) -> Vec<PathBuf> {
        blocks(&self.bucket.join("farview/rollups"))
    }

    /// Starts a store, and a query service over it and the `others`.
    async fn serve(&self, others: &[&Farview]) -> [Farview; 2] {
        let dir = tempfile::tempdir_in(self.dir.path()).unwrap().keep();
        let flags = [
            self.bucket_flag(),
            format!("--data-dir={}", dir.display()),
            "--store.deletions-interval=200ms".to_owned(),
        ];
        let store = start(&dir, "store", &flags).await;
        let query = query_over(&dir, &[&[&store], others].concat()).await;
        [store, query]
    }
}

async fn query_over(dir: &Path, endpoints: &[&Farview]) -> Farview {
    query_with(dir, endpoints, &[]).await
}

async fn query_with(dir: &Path, endpoints: &[&Farview], flags: &[&str]) -> Farview {
    let own = ["--query.replica-label=replica", "--query.auto-downsampling", "--farview.probe-interval=200ms"];
    let own = own.iter().chain(flags).map(ToString::to_string);
    let flags: Vec<String> = endpoints.iter().map(|one| format!("--endpoint={}", one.grpc)).chain(own).collect();
    let query = start(dir, "query", &flags).await;
    query.until("count(up)", &[], "all endpoints", Answer::is_complete).await.unwrap();
    query
}

/// Evaluates a query for each half hour from two hours after [`START`] until `end`.
async fn ask(query: &Farview, text: &str, end: i64, resolution: &str) -> Answer {
    let [start, end] = [START + 2 * HOUR, end].map(|time| (time / 1_000).to_string());
    let params =
        [("query", text), ("start", &start), ("end", &end), ("step", "30m"), ("max_source_resolution", resolution)];
    let answer = query.get("/api/v1/query_range", &params).await.unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    answer
}

/// Returns a series with a sample in each minute for which `value` has one. It gets the minutes since [`START`].
fn series(metric: &str, labels: &[(&str, &str)], value: impl Fn(i64) -> Option<f64>) -> Series {
    let mut series = Series {
        labels: Labels::from_pairs(labels.iter().copied().chain([("__name__", metric)])),
        ..Series::default()
    };
    for minute in 0..14 * 24 * 60 {
        let stale = || value(minute - 1).filter(|_| minute > 0).map(|_| f64::from_bits(STALE_NAN_BITS));
        if let Some(value) = value(minute).or_else(stale) {
            series.timestamps.push(START + minute * MINUTE + 7_000);
            series.values.push(value);
        }
    }
    series
}

/// Evaluates a query from the third to the thirteenth day. The steps are not at the ends of windows.
async fn graph(query: &Farview, text: &str, step: &str, resolution: &str) -> Answer {
    let [start, end] = [2, 12].map(|day| ((START + day * DAY + 22 * MINUTE) / 1_000).to_string());
    let params =
        [("query", text), ("start", &start), ("end", &end), ("step", step), ("max_source_resolution", resolution)];
    let answer = query.get("/api/v1/query_range", &params).await.unwrap();
    assert_eq!(answer.status, 200, "{text}: {answer:?}");
    answer
}

fn values(answer: &Answer) -> Vec<f64> {
    points(answer).into_values().flat_map(BTreeMap::into_values).collect()
}

fn uses_rollups(answer: &Answer) -> bool {
    answer.infos().iter().any(|info| info.contains("is read from roll-ups"))
}

fn points(answer: &Answer) -> Points {
    let point = |point: &Value| {
        let value = point[1].as_str().or(point[1]["count"].as_str()).unwrap();
        (point[0].as_f64().unwrap() as i64, value.parse().unwrap())
    };
    let series = |series: &Value| {
        let lists = ["values", "histograms"].into_iter().filter_map(|key| series[key].as_array()).flatten();
        (
            series["metric"].to_string(),
            lists.chain(series.get("value")).chain(series.get("histogram")).map(point).collect(),
        )
    };
    answer.json["data"]["result"].as_array().unwrap().iter().map(series).collect()
}

/// Checks that two results have the same points, and that the relative errors of their sum and of each point are within `bounds`.
#[track_caller]
fn assert_close(text: &str, found: &Points, expected: &Points, bounds: [f64; 2]) {
    let times = |all: &Points| {
        all.iter().map(|(labels, points)| (labels.clone(), Vec::from_iter(points.keys().copied()))).collect::<Vec<_>>()
    };
    assert!(!expected.is_empty(), "{text}");
    assert_eq!(times(found), times(expected), "{text}");
    let pairs = || found.values().flatten().zip(expected.values().flatten());
    for ((time, found), (_, expected)) in pairs() {
        assert!(
            (found - expected).abs() <= bounds[1] * expected.abs(),
            "{text} at {time}: {found} instead of {expected}"
        );
    }
    let (found, expected) = pairs().fold((0.0, 0.0), |sums, ((_, a), (_, b))| (sums.0 + a, sums.1 + b));
    assert!((found - expected).abs() <= bounds[0] * expected.abs(), "{text}: the sum is {found} instead of {expected}");
}

/// Bounds for results that differ only by rounding.
const EXACT: [f64; 2] = [1e-12, 1e-12];
/// Bounds for rates over an hour.
const RATES: [f64; 2] = [0.003, 0.03];
