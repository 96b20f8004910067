//! Starts the parts of small installations.

use farview_block::BlockId;
use farview_integration::{Farview, binary, blocks, doctor};
use farview_model::time::unix_millis;
use farview_model::{Labels, TimeRange};
use farview_series::{AggrChunk, ChunkData};
use farview_testkit::ports;
use farview_testkit::prometheus::{Builder, Prometheus, Version};
use farview_testkit::s3::S3Server;
use farview_tsdb::Chunk;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// A folder with a bucket and with the files of the services.
pub(crate) struct Stage {
    dir: TempDir,
    started: AtomicUsize,
}

pub(crate) fn now() -> i64 {
    unix_millis(SystemTime::now())
}

/// Returns a Prometheus with these external labels, and with the flags that uploads need.
pub(crate) fn prometheus(labels: &[(&str, &str)]) -> Builder {
    let builder = Prometheus::builder().version(Version::Three).interval(Duration::from_millis(500));
    let builder = builder.arg("--storage.tsdb.min-block-duration=2h").arg("--storage.tsdb.max-block-duration=2h");
    labels.iter().fold(builder, |builder, (name, value)| builder.external_label(name, value))
}

/// Starts a Prometheus that has scraped a target with this name. The target is down.
pub(crate) async fn scraping(builder: Builder, instance: &str) -> Prometheus {
    let target = ports::free().unwrap();
    let job =
        format!("- {{job_name: app, static_configs: [{{targets: ['{target}'], labels: {{instance: {instance}}}}}]}}\n");
    let server = builder.scrape_configs(&job).start().await.unwrap();
    server.wait_for("up", 1).await.unwrap();
    server
}

/// Most tests start only the services that their fault needs.
pub(crate) const ONLY_PARTS: &str = "--ignore=installation-incomplete";

/// Waits until the doctor finds exactly `checks` behind a query service, and returns its text.
pub(crate) async fn finds(query: &Farview, checks: &[&str]) -> String {
    let url = format!("--url={}", query.url());
    let is_about_parts = checks == ["installation-incomplete"];
    let args = [url.as_str(), if is_about_parts { "--verbose" } else { ONLY_PARTS }];
    let found = doctor::expect(&binary().unwrap(), &args, checks).await.unwrap();
    for finding in &found.findings {
        let has = |key: &str| finding[key].as_str().is_some_and(|text| text.len() > 10);
        assert!(has("summary") && has("consequence") && has("remedy") && finding["places"][0].is_object(), "{finding}");
    }
    found.text
}

/// Like [`finds`] for one check, whose finding must contain `words`.
pub(crate) async fn finds_one(query: &Farview, check: &str, words: &str) {
    let text = finds(query, &[check]).await;
    assert!(text.contains(words), "{words:?} is not in:\n{text}");
}

impl Stage {
    pub(crate) fn new() -> Self {
        let this = Self { dir: tempfile::tempdir().unwrap(), started: AtomicUsize::new(0) };
        std::fs::create_dir_all(this.bucket_folder()).unwrap();
        this
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn bucket_folder(&self) -> PathBuf {
        self.path().join("s3/blocks")
    }

    /// Returns the flag for the bucket as a folder.
    pub(crate) fn bucket(&self) -> String {
        format!("--objstore.config={}", blocks::folder_bucket(&self.bucket_folder()))
    }

    /// Serves the bucket over S3. Returns the server and the flag.
    pub(crate) async fn s3(&self) -> (S3Server, String) {
        let server = S3Server::start(&self.path().join("s3")).await.unwrap();
        let flag = format!("--objstore.config={}", server.yaml("blocks"));
        (server, flag)
    }

    /// Writes a file, and returns its path.
    pub(crate) fn file(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        std::fs::write(self.path().join(name), content).unwrap();
        self.path().join(name).display().to_string()
    }

    pub(crate) fn start_at(&self, grpc: SocketAddr, service: &str, args: &[&str]) -> Farview {
        let name = format!("{service}-{}", self.started.fetch_add(1, Ordering::Relaxed));
        let mut all: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        if ["store", "compact", "rule", "all"].contains(&service) {
            all.push(format!("--data-dir={}", self.path().join(&name).display()));
        }
        Farview::start(&binary().unwrap(), self.path(), &name, service, (ports::free().unwrap(), grpc), &all).unwrap()
    }

    pub(crate) fn start(&self, service: &str, args: &[&str]) -> Farview {
        self.start_at(ports::free().unwrap(), service, args)
    }

    pub(crate) fn sidecar(&self, prometheus: &Prometheus, args: &[&str]) -> Farview {
        self.start("sidecar", &[&[format!("--prometheus.url={}", prometheus.url()).as_str()], args].concat())
    }

    /// Starts a sidecar that uploads to `bucket`.
    pub(crate) fn uploader(&self, prometheus: &Prometheus, bucket: &str) -> Farview {
        self.sidecar(prometheus, &[bucket, &format!("--tsdb.path={}", prometheus.dir().join("data").display())])
    }

    pub(crate) fn store(&self, bucket: &str, args: &[&str]) -> Farview {
        self.start("store", &[&[bucket, "--sync-block-duration=1s"], args].concat())
    }

    pub(crate) fn compactor(&self, bucket: &str, args: &[&str]) -> Farview {
        self.start("compact", &[&[bucket, "--wait", "--wait-interval=1s"], args].concat())
    }

    /// Starts a query service with the replica label `replica`.
    pub(crate) fn query(&self, endpoints: &[&Farview], args: &[&str]) -> Farview {
        let endpoints: Vec<String> = endpoints.iter().map(|endpoint| format!("--endpoint={}", endpoint.grpc)).collect();
        let endpoints: Vec<&str> = endpoints.iter().map(String::as_str).collect();
        self.start("query", &[&["--query.replica-label=replica"], &endpoints[..], args].concat())
    }

    /// Adds a block of `{cluster="home"}` to the bucket, with a sample of each series every 30 minutes. It was uploaded `age` ms ago.
    pub(crate) fn block_of(&self, start: i64, length: i64, age: i64, mut series: Vec<Labels>) -> BlockId {
        let id = BlockId::generate_at(now() - age);
        let times = Vec::from_iter((start..start + length).step_by(1_800_000));
        let chunks = times.chunks(120).map(|times| {
            let data = ChunkData::Raw(Chunk::encode_xor(times, &vec![1.0; times.len()]));
            AggrChunk { mint: times[0], maxt: times[times.len() - 1], data, source: None }
        });
        let chunks: Vec<AggrChunk> = chunks.collect();
        series.sort();
        let symbols = series
            .iter()
            .flat_map(Labels::iter)
            .flat_map(|(name, value)| [name.to_owned(), value.to_owned()])
            .collect();
        let folder = self.path().join(id.to_string());
        let range = TimeRange::new(start, start + length - 1);
        blocks::write(
            &folder,
            id,
            &[("cluster", "home")],
            range,
            symbols,
            series.into_iter().map(|one| (one, chunks.clone())),
        )
        .unwrap();
        for entry in [&folder, &folder.join("chunks")].into_iter().flat_map(|folder| folder.read_dir().unwrap()) {
            let file = std::fs::File::open(entry.unwrap().path()).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_millis(age as u64)).unwrap();
        }
        std::fs::rename(folder, self.bucket_folder().join(id.to_string())).unwrap();
        id
    }

    /// Like [`Stage::block_of`], with one series.
    pub(crate) fn block(&self, start: i64, length: i64, age: i64) -> BlockId {
        self.block_of(start, length, age, vec![Labels::from_pairs([("__name__", "up")])])
    }
}
