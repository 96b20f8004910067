//! Tests roll-ups, retention by series and deletion with the data of a mesh.

mod accidents;
mod answers;
mod cancellation;
mod deletion;
mod random;
mod refresh;
mod resolutions;
mod retention;

use crate::receive::{blocks, start};
use farview_integration::blocks::folder_bucket;
use farview_integration::process::Answer;
use farview_integration::{Farview, binary};
use farview_model::TimeRange;
use farview_workload::{DAY, HOUR, MINUTE, Mesh};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The start of a window of 14 days.
const START: i64 = 1_406 * 14 * DAY;
const DAYS: TimeRange = TimeRange { mint: START, maxt: START + 2 * DAY - 1 };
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
