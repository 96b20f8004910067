//! `farview tools import`: brings history from other systems into a bucket, as one block for each window of time.
//!
//! The source of each block is a hash of what was asked for. Compacted blocks keep their sources, so a later run finds the windows that are
//! done. If other flags make windows overlap, their equal samples count once.

mod folder;
mod openmetrics;
mod remote_read;
mod spool;
mod victoria;

use crate::bucket::{BucketFlags, fetch, label};
use anyhow::{Context, ensure};
use clap::Args;
use farview_block::{BlockId, BlockMeta, BlockObjects, Source, Stats, describe, upload};
use farview_bootstrap::{Tool, progress};
use farview_config::{Error, Flags, PairSpec, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::time::{rfc3339, rfc3339_seconds, unix_millis};
use farview_model::{Labels, Matcher, TimeRange};
use farview_objstore::Bucket;
use farview_promql::parse::parse_selector;
use farview_telemetry::logs::LogFlags;
use futures::{StreamExt, TryStreamExt, stream};
use spool::{Counts, Spool};
use std::collections::HashSet;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;
use url::Url;
use xxhash_rust::xxh3::xxh3_128;

/// The durations of blocks that fit into those of the compactor, in hours.
const DURATIONS: [i64; 4] = [2, 8, 24, 48];
const HOUR: i64 = 3_600_000;
/// Maximum number of windows of a run.
const MAX_WINDOWS: i64 = 100_000;

/// `--http-client`
#[derive(Debug)]
struct HttpClientFlag;

impl PairSpec for HttpClientFlag {
    const NAME: &'static str = "http-client";
    const ABOUT: &'static str = "YAML with credentials, headers and TLS settings for the source, as in Prometheus";
    const GROUP: &'static str = "Source";
}

/// Flags of `import`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Source")]
pub(crate) struct Import {
    /// Data folder or snapshot of a Prometheus. All of its blocks are read, including compacted ones.
    #[arg(long = "from-folder", value_name = "FOLDER")]
    folder: Option<PathBuf>,
    /// URL of a server with remote read, such as Prometheus, Mimir or Farview. /api/v1/read is appended.
    #[arg(long = "from-remote-read", value_name = "URL")]
    remote_read: Option<Url>,
    /// URL of VictoriaMetrics, or of a tenant in its cluster. /api/v1/export is appended.
    #[arg(long = "from-victoriametrics", value_name = "URL")]
    victoria: Option<Url>,
    /// File in the OpenMetrics format with a time for each sample. Repeatable.
    #[arg(long = "from-openmetrics", value_name = "FILE")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    client: PathOrContent<HttpClientFlag>,
    /// Selector for the series to import.
    #[arg(long = "match", value_name = "SELECTOR", default_value = "{__name__=~\".+\"}")]
    selector: String,
    /// Time of the first sample: RFC 3339, or relative to the current time, such as -90d, which is rounded down to a block. Servers need it.
    #[arg(long = "min-time")]
    min_time: Option<TimeOrDuration>,
    /// Time of the last sample. For servers, the default is the current time.
    #[arg(long = "max-time")]
    max_time: Option<TimeOrDuration>,
    /// External label of the blocks, as name="value". Repeatable. Use the labels under which the new samples of this source arrive.
    #[arg(long = "label", value_name = "LABEL", value_parser = label, help_heading = "Blocks")]
    labels: Vec<(String, String)>,
    /// Duration of each block: 2h, 8h, 1d or 2d. The labels of its series are in memory while it is written.
    #[arg(long = "block-duration", default_value = "1d", help_heading = "Blocks")]
    duration: PromDuration,
    /// Also import the times that an earlier run has imported, for samples that the source has got since. Equal samples count once.
    #[arg(long = "again", help_heading = "Blocks")]
    again: bool,
    /// Number of blocks that are made at a time.
    #[arg(long = "concurrency", default_value = "2", help_heading = "Blocks")]
    concurrency: std::num::NonZeroUsize,
    /// Folder for temporary files. It needs twice the size of each block that is being made.
    #[arg(long = "data-dir", value_name = "FOLDER", default_value = ".", help_heading = "Blocks")]
    scratch: PathBuf,
    #[command(flatten)]
    bucket: BucketFlags,
}

impl Flags for Import {
    const SERVICE: &'static str = "tools-import";
    const ABOUT: &'static str =
        "Imports history from Prometheus, Mimir, VictoriaMetrics or OpenMetrics files. It can be stopped and repeated.";

    fn validate(&self) -> Result<(), Error> {
        let servers = self.remote_read.iter().chain(&self.victoria).count();
        let problem = if servers + self.folder.iter().len() + self.files.len().min(1) != 1 {
            "set one of --from-folder, --from-remote-read, --from-victoriametrics and --from-openmetrics".to_owned()
        } else if servers > 0 && self.min_time.is_none() {
            "a server needs --min-time, for example --min-time=-90d".to_owned()
        } else if Labels::from_pairs(self.labels.clone()).is_empty() {
            "--label is not set: blocks need external labels that identify their source".to_owned()
        } else if !DURATIONS.map(|hours| hours * HOUR).contains(&self.duration.as_millis()) {
            format!("--block-duration={}: expected 2h, 8h, 1d or 2d", self.duration)
        } else if let Err(error) = parse_selector(&self.selector) {
            format!("--match: {error}")
        } else {
            return self.bucket.validate();
        };
        Err(Error::Usage(problem))
    }
}

impl AsRef<LogFlags> for Import {
    fn as_ref(&self) -> &LogFlags {
        self.bucket.as_ref()
    }
}

enum Origin {
    Folder(folder::Folder),
    RemoteRead(Box<remote_read::Server>),
    Victoria(Box<victoria::Server>),
    Files(openmetrics::Files),
}

/// The settings of an import. They apply to each of its time windows.
struct Job {
    origin: Origin,
    matchers: Vec<Matcher>,
    external: Labels,
    scratch: PathBuf,
    bucket: Bucket,
}

impl Job {
    /// Returns the source of the block for a window. The result must be the same in all versions.
    fn source(&self, window: TimeRange) -> BlockId {
        let origin = match &self.origin {
            Origin::Folder(folder) => folder.identity(window),
            Origin::RemoteRead(server) => server.identity(),
            Origin::Victoria(server) => server.identity(),
            Origin::Files(files) => files.identity(),
        };
        let selector = farview_prometheus::selector(&self.matchers);
        let identity = format!("{origin} {selector} {} {} {}", self.external, window.mint, window.maxt);
        BlockId::from_parts(window.mint.max(0), xxh3_128(identity.as_bytes()))
    }

    /// Imports a window. Returns the ID of its block, unless it has no samples.
    async fn import(
        self: Arc<Self>,
        window: TimeRange,
        is_repeated: bool,
    ) -> anyhow::Result<(Option<BlockId>, Counts)> {
        let (folder, mut spool) =
            (tempfile::tempdir_in(&self.scratch)?, Spool::new(&self.scratch, self.external.clone())?);
        match &self.origin {
            Origin::RemoteRead(server) => server.read(&self.matchers, window, &mut spool).await?,
            Origin::Victoria(server) => server.read(&self.matchers, window, &mut spool).await?,
            Origin::Folder(_) | Origin::Files(_) => {}
        }
        let (job, path) = (Arc::clone(&self), folder.path().to_owned());
        let write = move || {
            if let Origin::Folder(folder) = &job.origin {
                folder.read(&job.matchers, window, &mut spool)?;
            }
            if let Origin::Files(files) = &job.origin { &files.spool } else { &spool }.write(window, &path)
        };
        let (summary, counts) = tokio::task::spawn_blocking(write).await??;
        let Some(summary) = summary else { return Ok((None, counts)) };
        let stats = Stats {
            num_samples: summary.samples,
            num_series: summary.series,
            num_chunks: summary.chunks,
            ..Stats::default()
        };
        let (now, component) = (self.bucket.now(), Source("import".to_owned()));
        let mut meta =
            BlockMeta::new(BlockId::generate_at(now), summary.range, stats, &self.external, component, Vec::new());
        if let Some(thanos) = &mut meta.thanos {
            thanos.set_files(describe(folder.path(), false)?);
            thanos.upload_time = Some(rfc3339(now));
        }
        // With only the source of an earlier block, it would be taken for a duplicate.
        meta.compaction.sources = vec![if is_repeated { meta.ulid } else { self.source(window) }];
        // The block may overlap others with the same labels. With this hint, the compactor merges them.
        meta.compaction.rest.insert("hints".to_owned(), serde_json::json!(["from-out-of-order"]));
        upload(&self.bucket, folder.path(), &meta, 2, &BlockObjects::default()).await?;
        Ok((Some(meta.ulid), counts))
    }
}

/// Returns a URL without `path` at its end.
fn base(mut url: Url, path: &str) -> Url {
    let own = url.path().trim_end_matches('/').to_owned();
    url.set_path(own.strip_suffix(path).unwrap_or(&own));
    url
}

impl Import {
    /// Opens the source. Returns it with the times at which it may have samples.
    fn open(&self, matchers: &[Matcher], external: &Labels, now: i64) -> anyhow::Result<(Origin, TimeRange)> {
        let client = self.client.parse()?.unwrap_or_default();
        let until_now = TimeRange::new(i64::MIN, self.max_time.map_or(now, |time| time.millis(now)));
        Ok(if let Some(path) = &self.folder {
            let folder = folder::Folder::open(path).with_context(|| format!("--from-folder={}", path.display()))?;
            let range = folder.range();
            (Origin::Folder(folder), range)
        } else if let Some(url) = self.remote_read.clone() {
            (Origin::RemoteRead(Box::new(remote_read::Server::new(base(url, "/api/v1/read"), client)?)), until_now)
        } else if let Some(url) = self.victoria.clone() {
            (Origin::Victoria(Box::new(victoria::Server::new(base(url, "/api/v1/export"), client)?)), until_now)
        } else {
            let files = openmetrics::Files::read(&self.files, matchers, Spool::new(&self.scratch, external.clone())?)?;
            let range = files.spool.range();
            (Origin::Files(files), range)
        })
    }

    fn windows(&self, range: TimeRange) -> anyhow::Result<Vec<TimeRange>> {
        let length = self.duration.as_millis();
        let numbers = range.mint.div_euclid(length)..=range.maxt.div_euclid(length);
        ensure!(
            numbers.end().saturating_sub(*numbers.start()) < MAX_WINDOWS,
            "the times from {} to {} would need more than {MAX_WINDOWS} blocks; set --min-time and --max-time",
            rfc3339_seconds(range.mint),
            rfc3339_seconds(range.maxt)
        );
        let window = |number: i64| {
            TimeRange::new(number.saturating_mul(length), number.saturating_mul(length).saturating_add(length - 1))
        };
        Ok(numbers.map(|number| window(number).intersect(range)).collect())
    }
}

impl Tool for Import {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        std::fs::create_dir_all(&self.scratch).with_context(|| format!("--data-dir={}", self.scratch.display()))?;
        let (matchers, external) = (parse_selector(&self.selector)?, Labels::from_pairs(self.labels.clone()));
        let (bucket, now) = (self.bucket.create()?, unix_millis(SystemTime::now()));
        let mut wanted = [(self.min_time, i64::MIN), (self.max_time, i64::MAX)]
            .map(|(time, default)| time.map_or(default, |time| time.millis(now)));
        if self.min_time.is_some_and(|time| time.millis(0) != wanted[0]) {
            // Otherwise, each run would have another first window.
            wanted[0] = wanted[0].saturating_sub(wanted[0].rem_euclid(self.duration.as_millis()));
        }
        let (origin, available) = self.open(&matchers, &external, now)?;
        let range = available.intersect(TimeRange::new(wanted[0], wanted[1]));
        ensure!(!range.is_empty(), "the source has no samples between --min-time and --max-time");
        let job = Arc::new(Job { origin, matchers, external, scratch: self.scratch.clone(), bucket });

        let existing = fetch(&job.bucket).await?.blocks;
        let live = existing.values().filter(|block| block.objects.deletion_mark.is_none());
        let done: HashSet<BlockId> = live.flat_map(|block| block.meta.compaction.sources.iter().copied()).collect();
        let (skipped, open): (Vec<_>, Vec<_>) =
            self.windows(range)?.into_iter().partition(|window| !self.again && done.contains(&job.source(*window)));
        let bar = progress::bar(open.len(), "importing");
        let import = async |window: TimeRange| {
            let from = rfc3339_seconds(window.mint);
            let (block, counts) = tokio::spawn(Arc::clone(&job).import(window, done.contains(&job.source(window))))
                .await?
                .with_context(|| format!("the samples from {from}"))?;
            if bar.is_hidden() && block.is_some() {
                tracing::info!(
                    from,
                    samples = counts.read,
                    done = bar.position() + 1,
                    of = bar.length(),
                    "imported a block"
                );
            }
            bar.inc(1);
            anyhow::Ok((block, counts))
        };
        let results: Vec<_> = stream::iter(open).map(import).buffered(self.concurrency.get()).try_collect().await?;
        bar.finish_and_clear();

        let (stored, blocks) = (fetch(&job.bucket).await?.blocks, results.iter().filter_map(|(block, _)| *block));
        let in_bucket: u64 =
            blocks.clone().filter_map(|id| stored.get(&id)).map(|block| block.meta.stats.num_samples).sum();
        let (read, repeated) =
            results.iter().fold((0, 0), |sum, (_, counts)| (sum.0 + counts.read, sum.1 + counts.repeated));
        writeln!(out, "blocks: {} imported, {} already in the bucket", blocks.count(), skipped.len())?;
        writeln!(
            out,
            "samples: {read} read, {in_bucket} in the new blocks, {repeated} with the series and time of another one"
        )?;
        ensure!(read == in_bucket + repeated, "the numbers of samples differ; run the command with --again");
        ensure!(
            read > 0 || !skipped.is_empty(),
            "the source has no matching samples between --min-time and --max-time"
        );
        if let Origin::Folder(folder) = &job.origin
            && folder.has_log
            && wanted[1] > available.maxt
        {
            let end = rfc3339(available.maxt);
            writeln!(
                out,
                "The samples after {end} are not in blocks yet. Import them with --from-remote-read, or set --max-time={end}."
            )?;
            return Ok(false);
        }
        Ok(true)
    }
}
