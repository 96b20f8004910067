//! `farview tools import`: brings history from other systems into a bucket, as one block for each window of time.
//!
//! The sources of a block are two hashes: of its content, and of what was asked for. Compacted blocks keep their sources, so a later run finds
//! the windows that are done. The samples of a server can change, so it is read again and compared by content. If other flags make windows
//! overlap, their equal samples count once.

mod earlier;
mod folder;
mod openmetrics;
mod remote_read;
mod spool;
mod victoria;
mod writer;

use crate::bucket::{BucketFlags, fetch, label};
use anyhow::{Context, ensure};
use clap::Args;
use earlier::EarlierBlocks;
use farview_block::{Backfiller, BlockId, BlockKind, BlockMeta, Inventory, is_filtered, lineage};
use farview_bootstrap::{Tool, progress};
use farview_config::{Error, Flags, PairSpec, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::time::{rfc3339, rfc3339_seconds};
use farview_model::{Labels, Matcher, TimeRange, backoff};
use farview_promql::parse::parse_selector;
use farview_telemetry::logs::LogFlags;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use spool::Spool;
use std::collections::HashSet;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use url::Url;
use writer::{Imported, Writer};
use xxhash_rust::xxh3::xxh3_128;

/// The durations of blocks that fit into those of the compactor, in hours.
const DURATIONS: [i64; 4] = [2, 8, 24, 48];
const HOUR: i64 = 3_600_000;
/// Maximum number of windows of a run.
const MAX_WINDOWS: i64 = 100_000;

/// Maximum time without an answer from a server.
const SILENCE: Duration = Duration::from_mins(10);
/// Number of attempts to read a window. The pause between them starts at a second and doubles.
const ATTEMPTS: u32 = 6;

/// A failure of a server that may pass.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Transient(String);

/// Waits for a server, on a blocking thread.
fn wait<T>(answer: impl Future<Output = T>) -> Result<T, Transient> {
    let answer = Handle::current().block_on(tokio::time::timeout(SILENCE, answer));
    answer.map_err(|_| Transient(format!("the source has not answered for {SILENCE:?}")))
}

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
    /// Duration of each block: 2h, 8h, 1d or 2d. A time with more than 100,000 series gets several blocks.
    #[arg(long = "block-duration", default_value = "1d", help_heading = "Blocks")]
    duration: PromDuration,
    /// Also import the times that an earlier run has imported. Equal samples count once while the raw data exist.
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
    backfiller: Backfiller,
    again: bool,
    /// The sources of the intact blocks in the bucket, and of those that have been uploaded since.
    known: Mutex<HashSet<BlockId>>,
    /// The sources that the bucket has only in downsampled blocks.
    downsampled: HashSet<BlockId>,
    earlier: EarlierBlocks,
    /// Whether a window has failed. The others are not tried again then.
    has_failed: AtomicBool,
}

impl Job {
    /// Returns the source that records that a window has been imported since the last deletion in it.
    fn source(&self, window: TimeRange) -> BlockId {
        self.source_in(&self.backfiller.epoch(window), window)
    }

    /// Like [`Job::source`], for any [epoch](Backfiller::epoch). The result must be the same in all versions.
    fn source_in(&self, epoch: &str, window: TimeRange) -> BlockId {
        let origin = match &self.origin {
            Origin::Folder(folder) => folder.identity(window),
            Origin::RemoteRead(server) => server.identity(),
            Origin::Victoria(server) => server.identity(),
            Origin::Files(files) => files.identity(),
        };
        let selector = farview_prometheus::selector(&self.matchers);
        let identity = format!("{origin} {selector} {} {} {}{epoch}", self.external, window.mint, window.maxt);
        BlockId::from_parts(window.mint.max(0), xxh3_128(identity.as_bytes()))
    }

    fn new_spool(&self) -> anyhow::Result<Spool> {
        Spool::new(&self.scratch, self.external.clone())
    }

    /// Returns whether a window can be skipped without reading it. The identity of files changes with their content, but not that of a server.
    fn is_done(&self, window: TimeRange) -> bool {
        !self.again
            && matches!(self.origin, Origin::Folder(_) | Origin::Files(_))
            && self.known.lock().contains(&self.source(window))
    }

    /// Checks that new samples of a window can be merged with those of an earlier import.
    fn check_raw_data(&self, window: TimeRange) -> anyhow::Result<()> {
        ensure!(
            self.again
                || ![self.source(window), self.source_in("", window)].iter().any(|id| self.downsampled.contains(id)),
            "an earlier import of this time may have other samples, and only downsampled data remain of it; leave this time out, or set --again \
             if the series are new"
        );
        Ok(())
    }

    /// Imports a window of a folder or a server. It repeats the request while the server fails.
    fn import(&self, window: TimeRange) -> anyhow::Result<Imported> {
        let mut imported = Imported::default();
        let mut attempt = 1;
        loop {
            let mut writer = Writer::new(self, window, &mut imported)?;
            let read = match &self.origin {
                Origin::Folder(folder) => folder.read(&self.matchers, window, &mut writer),
                Origin::RemoteRead(server) => server.read(&self.matchers, window, &mut writer),
                Origin::Victoria(server) => server.read(&self.matchers, window, &mut writer),
                Origin::Files(_) => Ok(()),
            };
            match read {
                Err(error)
                    if error.is::<Transient>() && attempt < ATTEMPTS && !self.has_failed.load(Ordering::Relaxed) =>
                {
                    tracing::warn!(%error, attempt, "cannot read from the source, trying again");
                    std::thread::sleep(backoff(Duration::from_secs(1), attempt - 1, Duration::MAX));
                    attempt += 1;
                }
                read => return read.and_then(|()| writer.finish()).map(|()| imported),
            }
        }
    }

    /// Imports windows of files, in which the samples of a series can be anywhere.
    fn import_files(&self, files: &openmetrics::Files, windows: &[TimeRange]) -> anyhow::Result<Imported> {
        let mut imported = Imported::default();
        let parts = if windows.is_empty() { 0 } else { files.parts };
        let bar = progress::bar(parts as usize * windows.len(), "importing");
        for part in 0..parts {
            let mut spool = self.new_spool()?;
            files.read(part, &self.matchers, &mut spool)?;
            for window in windows {
                writer::upload(self, &spool, *window, part + 1 == parts, &mut imported)
                    .with_context(|| place(*window))?;
                bar.inc(1);
            }
        }
        bar.finish_and_clear();
        Ok(imported)
    }

    /// Imports windows, `concurrency` at a time.
    async fn run(self: &Arc<Self>, windows: Vec<TimeRange>, concurrency: usize) -> anyhow::Result<Imported> {
        if matches!(self.origin, Origin::Files(_)) {
            let job = Arc::clone(self);
            let import = move || match &job.origin {
                Origin::Files(files) => job.import_files(files, &windows),
                _ => Ok(Imported::default()),
            };
            return tokio::task::spawn_blocking(import).await?;
        }
        let bar = progress::bar(windows.len(), "importing");
        let import = async |window: TimeRange| {
            let job = Arc::clone(self);
            let imported =
                tokio::task::spawn_blocking(move || job.import(window)).await?.with_context(|| place(window))?;
            bar.inc(1);
            if bar.is_hidden() && !imported.blocks.is_empty() {
                let from = rfc3339_seconds(window.mint);
                tracing::info!(
                    from,
                    samples = imported.counts.read,
                    done = bar.position(),
                    of = bar.length(),
                    "imported a block"
                );
            }
            anyhow::Ok(imported)
        };
        let mut imports = stream::iter(windows).map(import).buffered(concurrency);
        let windows = imports.by_ref().try_collect::<Vec<Imported>>().await;
        self.has_failed.store(windows.is_err(), Ordering::Relaxed);
        let windows = windows?;
        bar.finish_and_clear();
        let mut all = Imported::default();
        windows.into_iter().for_each(|one| all.add(one));
        Ok(all)
    }
}

fn place(window: TimeRange) -> String {
    format!("the samples from {}", rfc3339_seconds(window.mint))
}

/// Returns the sources of the intact blocks whose resolution `counts`.
fn sources_in(inventory: &Inventory, counts: impl Fn(i64) -> bool) -> HashSet<BlockId> {
    let blocks = inventory.described().filter(|(entry, block)| {
        entry.kind == BlockKind::Series
            && entry.state.is_in_use()
            && block.is_intact()
            && counts(block.meta.resolution())
    });
    blocks.flat_map(|(_, block)| block.meta.compaction.sources.iter().copied()).collect()
}

/// Returns the blocks of a stream that are in use.
fn blocks_of<'a>(inventory: &'a Inventory, external: &Labels) -> impl Iterator<Item = &'a BlockMeta> {
    let in_use = inventory.described().filter(|(entry, _)| entry.kind == BlockKind::Series && entry.state.is_in_use());
    in_use.map(|(_, block)| &*block.meta).filter(move |meta| Labels::from_pairs(lineage::labels(meta)) == *external)
}

/// Returns a URL without `path` at its end.
fn base(mut url: Url, path: &str) -> Url {
    let own = url.path().trim_end_matches('/').to_owned();
    url.set_path(own.strip_suffix(path).unwrap_or(&own));
    url
}

impl Import {
    /// Opens the source. Returns it with the times at which it may have samples.
    fn open(&self, now: i64) -> anyhow::Result<(Origin, TimeRange)> {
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
            let files = openmetrics::Files::open(&self.files)?;
            let range = files.range;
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
        let matchers = parse_selector(&self.selector)?;
        let external = Labels::from_pairs(self.labels.clone());
        let bucket = self.bucket.create()?;
        let backfiller = Backfiller::start(bucket.clone(), external.clone(), "import").await?;
        let now = bucket.now();
        let mut wanted = [(self.min_time, i64::MIN), (self.max_time, i64::MAX)]
            .map(|(time, default)| time.map_or(default, |time| time.millis(now)));
        if self.min_time.is_some_and(|time| time.millis(0) != wanted[0]) {
            // Otherwise, each run would have another first window.
            wanted[0] = wanted[0].saturating_sub(wanted[0].rem_euclid(self.duration.as_millis()));
        }
        let (origin, available) = self.open(now)?;
        let range = available.intersect(TimeRange::new(wanted[0], wanted[1]));
        ensure!(!range.is_empty(), "the source has no samples between --min-time and --max-time");
        let inventory = Inventory::read(&bucket).await?;
        let known = sources_in(&inventory, |_| true);
        let downsampled = &known - &sources_in(&inventory, |resolution| resolution == 0);
        let scratch = self.scratch.clone();
        let earlier = EarlierBlocks::new(blocks_of(&inventory, &external), &inventory.deletions);
        let job = Job {
            origin,
            matchers,
            external,
            scratch,
            backfiller,
            again: self.again,
            known: known.into(),
            downsampled,
            earlier,
            has_failed: AtomicBool::new(false),
        };
        let job = Arc::new(job);
        let (done, open): (Vec<_>, Vec<_>) = self.windows(range)?.into_iter().partition(|window| job.is_done(*window));
        let Imported { blocks, counts, skipped, may_conflict } = job.run(open, self.concurrency.get()).await?;
        let skipped = skipped + done.len();
        let spool::Counts { read, repeated } = counts;

        let stored = fetch(&bucket).await?.blocks;
        let in_bucket: u64 =
            blocks.iter().filter_map(|id| stored.get(id)).map(|block| block.meta.stats.num_samples).sum();
        writeln!(out, "blocks: {} imported, {skipped} already in the bucket", blocks.len())?;
        writeln!(
            out,
            "samples: {read} read, {in_bucket} in the new blocks, {repeated} with the series and time of another one"
        )?;
        if may_conflict {
            writeln!(
                out,
                "warning: the bucket already has blocks with these external labels and times. If they have the same series, either \
                 value may count; to correct values, run 'farview tools bucket delete-series' before the import"
            )?;
        }
        let has_lost_series = |meta: &BlockMeta| is_filtered(meta) || lineage::former_sources(meta).next().is_some();
        if skipped > 0
            && blocks_of(&inventory, &job.external).any(|meta| meta.range().overlaps(range) && has_lost_series(meta))
        {
            writeln!(
                out,
                "a retention by metric or a rewrite has removed series from these times; --again imports them once more"
            )?;
        }
        ensure!(read == in_bucket + repeated, "the numbers of samples differ; run the command with --again");
        ensure!(read > 0 || skipped > 0, "the source has no matching samples between --min-time and --max-time");
        if let Origin::Folder(folder) = &job.origin
            && folder.has_log
            && wanted[1] > available.maxt
        {
            let end = rfc3339(available.maxt);
            let next = rfc3339(available.maxt.saturating_add(1));
            writeln!(
                out,
                "The samples after {end} are not in blocks yet. Import them with --from-remote-read and --min-time={next}, \
                 or set --max-time={end}."
            )?;
            return Ok(false);
        }
        Ok(true)
    }
}
