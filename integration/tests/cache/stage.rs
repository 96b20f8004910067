//! Services for the tests of the cache, and the comparison of answers with and without it.

use farview_integration::process::http;
use farview_integration::{Farview, blocks, differential};
use farview_model::{Labels, Series, TimeRange};
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_workload::blocks::write_series;
use farview_workload::{DAY, Mesh, REQUESTS};
use serde_json::Value;
use std::cell::Cell;
use std::path::{Path, PathBuf};

pub(crate) const MINUTE: i64 = 60_000;
pub(crate) const HOUR: i64 = 60 * MINUTE;

/// A mesh without histograms, whose replicas miss many scrapes.
pub(crate) const MESH: Mesh =
    Mesh { workloads: 2, interval: 30_000, missed_one_in: 8, classic: false, native: false, ..Mesh::SMALL };

/// Returns the requests of an additional pod with this name.
pub(crate) fn counter(pod: &str, replica: usize, range: TimeRange) -> Series {
    let mut all = Mesh { release_interval: 10_000 * DAY, ..MESH }.series(replica, range);
    let series = all.find(|series| series.labels.metric_name() == REQUESTS).unwrap();
    Series { labels: series.labels.with(&Labels::from_pairs([("pod", pod)])), ..series }
}

pub(crate) struct Stage {
    dir: tempfile::TempDir,
    names: Cell<u32>,
    pub(crate) bucket: PathBuf,
}

impl Stage {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let bucket = dir.path().join("bucket");
        std::fs::create_dir(&bucket).unwrap();
        Self { dir, names: Cell::new(0), bucket }
    }

    pub(crate) fn folder(&self) -> PathBuf {
        let folder = self.dir.path().join(self.names.replace(self.names.get() + 1).to_string());
        std::fs::create_dir(&folder).unwrap();
        folder
    }

    /// Writes a block of a replica.
    pub(crate) fn block(&self, series: impl IntoIterator<Item = Series>, replica: usize, range: TimeRange) -> PathBuf {
        let folder = self.folder();
        let labels = [("cluster", "east"), ("replica", &replica.to_string())];
        folder.join(write_series(&folder, &labels, range, series).unwrap().ulid.to_string())
    }

    /// Adds a block to the bucket in one step. Returns its folder there.
    pub(crate) fn upload(&self, block: &Path) -> PathBuf {
        let copy = self.folder();
        let name = block.file_name().unwrap();
        blocks::link(block, &copy).unwrap();
        std::fs::rename(copy.join(name), self.bucket.join(name)).unwrap();
        self.bucket.join(name)
    }

    /// Uploads the data for random queries as those of a replica.
    pub(crate) fn upload_random(&self, seed: u64, replica: &str) {
        let folder = self.folder();
        differential::write_block(&folder, seed).unwrap();
        let block = std::fs::read_dir(&folder).unwrap().next().unwrap().unwrap().path();
        let mut meta: Value = serde_json::from_slice(&std::fs::read(block.join("meta.json")).unwrap()).unwrap();
        meta["thanos"]["labels"] = serde_json::json!({"cluster": "east", "replica": replica});
        std::fs::write(block.join("meta.json"), meta.to_string()).unwrap();
        self.upload(&block);
    }

    pub(crate) async fn start(&self, service: &str, args: &[&str]) -> Farview {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let binary = farview_integration::binary().unwrap();
        let at = (free().unwrap(), free().unwrap());
        let mut process = Farview::start(&binary, &self.folder(), service, service, at, &args).unwrap();
        process.ready().await.unwrap();
        process
    }

    pub(crate) fn bucket_args(&self) -> [String; 2] {
        [
            format!("--objstore.config={}", blocks::folder_bucket(&self.bucket)),
            format!("--data-dir={}", self.folder().display()),
        ]
    }

    /// Runs a compactor until it has nothing to do.
    pub(crate) async fn compact(&self, flags: &[&str]) {
        let mut compact = tokio::process::Command::new(farview_integration::binary().unwrap());
        compact.args(["compact", "--consistency-delay=0s", "--http-address=127.0.0.1:0"]).args(flags);
        assert!(compact.args(self.bucket_args()).kill_on_drop(true).output().await.unwrap().status.success());
    }

    pub(crate) async fn store(&self, flags: &[&str]) -> Farview {
        let [bucket, folder] = self.bucket_args();
        self.start("store", &[&[&bucket, &folder, "--sync-block-duration=1s"], flags].concat()).await
    }

    /// Starts a query service with a cache.
    pub(crate) async fn query(&self, endpoints: &[&Farview], flags: &[&str]) -> Farview {
        let endpoints: Vec<String> = endpoints.iter().map(|one| format!("--endpoint={}", one.grpc)).collect();
        let own = ["--query.replica-label=replica", "--query.fingerprint-timeout=20s"];
        let args: Vec<&str> = endpoints.iter().map(String::as_str).chain(own).chain(flags.iter().copied()).collect();
        let size = (!flags.concat().contains("--query.cache-size")).then_some("--query.cache-size=64MiB");
        self.start("query", &[&args[..], size.as_slice()].concat()).await
    }
}

/// A request to the HTTP API.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    path: &'static str,
    params: Vec<(&'static str, String)>,
    tenant: &'static str,
}

/// A response, and the value of its header `Cache-Status` after the name of the cache.
#[derive(Debug, Clone)]
pub(crate) struct Reply {
    pub(crate) json: Value,
    pub(crate) is_complete: bool,
    pub(crate) cache: String,
}

impl Reply {
    pub(crate) fn is_kept(&self) -> bool {
        matches!(&*self.cache, "hit" | "fwd=partial")
    }

    /// Returns how two responses differ. The texts about missing data contain durations, and are not compared.
    pub(crate) fn difference(&self, other: &Self) -> Option<String> {
        let [ours, theirs] = [self, other].map(|Self { json, is_complete, .. }| {
            let notes = is_complete.then(|| (&json["warnings"], &json["infos"]));
            let list = json["data"].is_array().then(|| &json["data"]);
            format!("{} {} {is_complete} {notes:?} {list:?}", json["status"], json["errorType"])
        });
        let values =
            || differential::difference(self.json.to_string().as_bytes(), other.json.to_string().as_bytes()).unwrap();
        (ours != theirs)
            .then(|| format!("{ours}\n  {theirs}"))
            .or_else(|| self.json["data"].is_object().then(values)?)
    }
}

impl Request {
    pub(crate) fn to(path: &'static str, range: TimeRange) -> Self {
        let seconds = |t: i64| format!("{}.{:03}", t / 1_000, t % 1_000);
        Self { path, params: vec![("start", seconds(range.mint)), ("end", seconds(range.maxt))], tenant: "" }
    }

    pub(crate) fn graph(text: &str, range: TimeRange, step: i64) -> Self {
        Self::to("query_range", range).with("query", text).with("step", &format!("{step}ms"))
    }

    pub(crate) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.params.push((name, value.to_owned()));
        self
    }

    pub(crate) fn of_tenant(self, tenant: &'static str) -> Self {
        Self { tenant, ..self }
    }

    async fn send(&self, service: &Farview, cache_control: &str) -> Reply {
        let request = http().get(format!("{}/api/v1/{}", service.url(), self.path)).query(&self.params);
        let response =
            request.header("cache-control", cache_control).header("thanos-tenant", self.tenant).send().await.unwrap();
        let header = |name| response.headers().get(name).map_or("", |value| value.to_str().unwrap()).to_owned();
        let is_complete = header("x-farview-complete") == "true";
        let cache = header("cache-status").replace("farview; ", "");
        Reply { json: response.json().await.unwrap(), is_complete, cache }
    }

    pub(crate) async fn cached(&self, service: &Farview) -> Reply {
        self.send(service, "").await
    }

    pub(crate) async fn uncached(&self, service: &Farview) -> Reply {
        let reply = self.send(service, "max-age=0, no-store").await;
        assert!(!reply.is_kept(), "{self:?}");
        reply
    }

    /// Returns the answer with the cache, which must equal that without it.
    pub(crate) async fn same(&self, service: &Farview) -> Reply {
        let cached = self.cached(service).await;
        let uncached = self.uncached(service).await;
        assert_eq!(cached.difference(&uncached), None, "{self:?} {}", cached.cache);
        cached
    }

    /// Repeats the request until a part of the answer comes from the cache.
    pub(crate) async fn until_kept(&self, service: &Farview) -> Reply {
        let kept = poll("a kept answer", async || match self.cached(service).await {
            reply if reply.is_kept() => Ok(reply),
            reply => {
                tokio::time::sleep(4 * farview_integration::process::QUERY_PAUSE).await;
                Err(format!("{self:?}: {}\n{}", reply.cache, service.log()))
            }
        });
        kept.await.unwrap()
    }
}
