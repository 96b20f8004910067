//! `replicate`: copies blocks to another bucket.

use super::create;
use anyhow::bail;
use axum::Router;
use clap::Args;
use farview_block::{
    BlockId, BlockKind, BlockMeta, BlockState, FetchedBlock, Holders, Inventory, JOURNALS, Lister, Mirror, Provenance,
    deletions,
};
use farview_bootstrap::{App, CancellationToken, HttpServer, Process, Servers, ServiceFlags};
use farview_config::{Error, Flags, PairSpec, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::error::with_causes;
use farview_model::time::unix_millis;
use farview_model::{Matcher, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketFlag, BucketMetrics, Purpose};
use futures::StreamExt as _;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use std::time::{Duration, Instant, SystemTime};

/// Time between two runs.
const INTERVAL: Duration = Duration::from_secs(60);

/// Flags of `replicate`.
#[derive(Debug, Args)]
pub(crate) struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    replicate: ReplicateFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Replication")]
struct ReplicateFlags {
    #[command(flatten)]
    from: PathOrContent<BucketFlag>,
    #[command(flatten)]
    to: PathOrContent<TargetFlag>,
    /// Resolution of the blocks to copy. Repeatable.
    #[arg(long = "resolution", default_values = ["0s", "5m", "1h"])]
    resolutions: Vec<PromDuration>,
    /// Minimum compaction level of the blocks to copy.
    #[arg(long = "compaction-min", default_value_t = 1)]
    min_level: u32,
    /// Maximum compaction level of the blocks to copy. By default there is no maximum.
    #[arg(long = "compaction-max")]
    max_level: Option<u32>,
    /// Compaction level of the blocks to copy, instead of --compaction-min and --compaction-max. Repeatable.
    #[arg(long = "compaction", value_name = "LEVEL")]
    levels: Vec<u32>,
    /// Matcher for the external labels of the blocks to copy, such as cluster=~"east|west". Repeatable; all must match.
    #[arg(long = "matcher", value_name = "MATCHER")]
    matchers: Vec<Matcher>,
    /// Copy the blocks once and exit. By default, new blocks are copied every minute.
    #[arg(long = "single-run")]
    once: bool,
    /// Start of the time range to copy: RFC 3339, or relative to the current time, such as -2w.
    #[arg(long = "min-time", default_value = TimeOrDuration::MIN)]
    min_time: TimeOrDuration,
    /// End of the time range to copy.
    #[arg(long = "max-time", default_value = TimeOrDuration::MAX)]
    max_time: TimeOrDuration,
    /// Copy this block once and exit, whatever the other flags select. Repeatable.
    #[arg(long = "id", value_name = "ULID")]
    ids: Vec<BlockId>,
    /// Do not copy blocks that are marked for deletion.
    #[arg(long = "ignore-marked-for-deletion")]
    ignore_marked: bool,
    /// Do not report that the copy lacks journals, open deletions of series, or roll-ups whose blocks have expired.
    #[arg(long = "farview.blocks-only")]
    blocks_only: bool,
}

/// `--objstore-to.config`
#[derive(Debug)]
struct TargetFlag;

impl PairSpec for TargetFlag {
    const NAME: &'static str = "objstore-to.config";
    const ABOUT: &'static str = "YAML with the configuration of the object store that the blocks are copied to";
    const GROUP: &'static str = "Bucket";
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const SERVICE: &'static str = "tools-bucket-replicate";
    const ABOUT: &'static str = "Copies blocks from one bucket to another.";

    fn validate(&self) -> Result<(), Error> {
        for (is_set, flag) in [(self.replicate.from.is_set(), "objstore"), (self.replicate.to.is_set(), "objstore-to")]
        {
            if !is_set {
                return Err(Error::Usage(format!("set --{flag}.config or --{flag}.config-file")));
            }
        }
        Ok(())
    }
}

impl ReplicateFlags {
    /// Returns whether --matcher selects the external labels whose values `label` returns.
    fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a String>) -> bool {
        self.matchers.iter().all(|matcher| matcher.matches(label(matcher.name()).map_or("", String::as_str)))
    }

    /// Returns whether to copy a block. `range` is the time range to copy.
    fn selects(&self, block: &FetchedBlock, range: TimeRange) -> bool {
        let BlockMeta { ulid, compaction, thanos, .. } = block.meta.as_ref();
        if !self.ids.is_empty() {
            return self.ids.contains(ulid);
        }
        let has_level = match self.levels.as_slice() {
            [] => (self.min_level..=self.max_level.unwrap_or(u32::MAX)).contains(&compaction.level),
            levels => levels.contains(&compaction.level),
        };
        has_level
            && self.resolutions.iter().any(|resolution| resolution.as_millis() == block.meta.resolution())
            && self.matches(|name| thanos.as_ref()?.labels.get(name))
            && block.meta.range().overlaps(range)
            && !(self.ignore_marked && block.objects.deletion_mark.is_some())
    }
}

/// The tool, whose HTTP listener is bound.
pub(crate) struct Replicate {
    servers: Servers,
    flags: ReplicateFlags,
    from: Bucket,
    to: Bucket,
    metrics: Metrics,
}

#[async_trait::async_trait]
impl App for Replicate {
    type Config = Config;

    async fn build(config: Config, process: Process) -> anyhow::Result<Self> {
        let flags = config.replicate;
        let from = BucketConfig::read_required(&flags.from)?;
        let from = from.open(process.registry.register(BucketMetrics::register))?.purpose(Purpose::Tools);
        let to = create(&flags.to)?;
        let metrics = process.registry.register(Metrics::register);
        let http = HttpServer::bind(&config.service.http, Router::new(), &process).await?;
        Ok(Self { servers: Servers::new(process, &config.service, http, None), flags, from, to, metrics })
    }

    async fn run(self, shutdown: CancellationToken) -> anyhow::Result<()> {
        let Self { servers, flags, from, to, metrics } = self;
        let once = flags.once || !flags.ids.is_empty();
        let mut job = Job {
            listers: [&from, &to].map(Lister::new),
            flags,
            from,
            to,
            metrics: metrics.clone(),
            left_out: Vec::new(),
        };
        let copy = async {
            loop {
                let start = Instant::now();
                let result = job.run().await;
                metrics.ran(result.is_ok(), start.elapsed());
                if once {
                    return result;
                }
                if let Err(error) = result {
                    tracing::error!(error = with_causes(error.as_ref()), "cannot copy all blocks; trying again");
                }
                tokio::time::sleep(INTERVAL).await;
            }
        };
        let stop = CancellationToken::new();
        let work = async {
            tokio::select! {
                result = copy => result,
                () = stop.cancelled() => if once { bail!("stopped before all blocks were copied") } else { Ok(()) },
            }
        };
        servers.run_while(work, &stop, shutdown).await
    }
}

/// The state of the tool between its runs.
struct Job {
    flags: ReplicateFlags,
    from: Bucket,
    to: Bucket,
    /// For `from` and `to`.
    listers: [Lister; 2],
    metrics: Metrics,
    /// The data that the last run has left out.
    left_out: Vec<String>,
}

impl Job {
    /// Copies all selected blocks that the other bucket does not have, the oldest first. A block that cannot be copied does not stop the others.
    async fn run(&mut self) -> anyhow::Result<()> {
        let flags = &self.flags;
        let now = unix_millis(SystemTime::now());
        let range = TimeRange::new(flags.min_time.millis(now), flags.max_time.millis(now));
        let source = self.listers[0].list().await?;
        let target = self.listers[1].list().await?;
        if let Some(id) = flags.ids.iter().find(|id| !source.blocks.blocks.contains_key(id)) {
            bail!("there is no block {id}");
        }
        // A damaged block that others have replaced is no loss.
        let all = source.described().filter(|(entry, block)| {
            entry.kind == BlockKind::Series
                && entry.state != BlockState::Tombstone
                && (block.is_intact() || entry.state.is_in_use())
        });
        let (mut blocks, others): (Vec<_>, Vec<_>) =
            all.map(|(entry, block)| (entry.kind, block)).partition(|(_, block)| flags.selects(block, range));
        if flags.once && !others.is_empty() {
            tracing::info!(selected = blocks.len(), left_out = others.len(), "the flags do not select all blocks");
        }
        blocks.sort_by_key(|(_, block)| (block.meta.min_time, block.meta.ulid));
        let mut failed = 0;
        let unreadable = source.blocks.corrupt.iter().chain(&source.blocks.failed).map(|(id, why)| (*id, why.as_str()));
        let without_meta = source.blocks.without_meta(self.from.now()).map(|id| (id, "it is missing"));
        for (id, why) in Vec::from_iter(unreadable.chain(without_meta)) {
            if flags.ids.is_empty() && target.block(id).is_none() {
                tracing::error!(block = %id, why, "cannot copy a block whose meta.json cannot be read");
                failed += 1;
            }
        }
        let new =
            blocks.iter().filter(|(_, block)| !target.block(block.meta.ulid).is_some_and(FetchedBlock::is_intact));
        for (id, fault) in super::backup::find_faults(&self.from, new.copied().collect()).await {
            tracing::error!(block = %id, fault, "cannot copy a block");
            blocks.retain(|(_, block)| block.meta.ulid != id);
            failed += 1;
        }
        let mut copies = Mirror { from: &self.from, to: &self.to }.copy_missing(blocks, &target);
        while let Some(copy) = copies.next().await {
            let FetchedBlock { meta, objects, .. } = copy.block;
            match copy.result {
                Ok(false) => _ = self.metrics.existing.inc(),
                Ok(true) => {
                    tracing::info!(block = %meta.ulid, bytes = objects.size(), "copied a block");
                    self.metrics.blocks.inc();
                    self.metrics.objects.inc_by(objects.files.len() as u64 + 1);
                }
                Err(error) => {
                    tracing::error!(%error, block = %meta.ulid, "cannot copy a block");
                    failed += 1;
                }
            }
        }
        drop(copies);
        anyhow::ensure!(failed == 0, "{failed} blocks could not be copied; the log names them");
        if flags.blocks_only || !flags.ids.is_empty() {
            return Ok(());
        }
        let mut left_out = self.find_left_out(&source, range, now).await?;
        left_out.extend(
            find_reduced(&source, &target)
                .map(|id| format!("the series that a deletion has removed only from {id} in the copy")),
        );
        self.metrics.left_out.set(left_out.len() as i64);
        if left_out != self.left_out && !left_out.is_empty() {
            let text = format!(
                "the blocks are copied, but not {}; use 'farview tools bucket backup', or set --farview.blocks-only",
                left_out.join(", and not ")
            );
            anyhow::ensure!(!flags.once, text);
            tracing::warn!("{text}");
        }
        self.left_out = left_out;
        Ok(())
    }

    /// Names the data in a time range that cannot be made again from the blocks.
    async fn find_left_out(&self, source: &Inventory, range: TimeRange, now: i64) -> anyhow::Result<Vec<String>> {
        let mut has_journal = false;
        if range.contains(now) {
            self.from.list_while(JOURNALS, |_| !std::mem::replace(&mut has_journal, true)).await?;
        }
        let has_totals = source.assess_rollups().iter().any(|rollup| {
            rollup.is_final()
                && rollup.block.meta.range().overlaps(range)
                && rollup.streams.keys().any(|labels| self.flags.matches(|name| labels.get(name)))
        });
        let has_deletions = source.deletions.requests.iter().any(|request| request.deletion.range.overlaps(range));
        let parts = [
            has_journal.then(|| format!("the recent samples of receivers and rulers in {JOURNALS}")),
            has_totals.then(|| "the roll-ups in farview/rollups whose blocks have expired".to_owned()),
            has_deletions
                .then(|| format!("the requests in {}, so that the copy shows deleted series", deletions::OPEN)),
        ];
        Ok(parts.into_iter().flatten().collect())
    }
}

/// Returns the blocks of the copy with a deletion that the source has cancelled or undone. Readers prefer them to the complete blocks.
fn find_reduced(source: &Inventory, target: &Inventory) -> impl Iterator<Item = BlockId> {
    let holders: Holders<'_> = super::blocks_in_use(source).collect();
    let is_reduced = move |copy: &&BlockMeta| {
        let deletions = Provenance::of(copy).deletions;
        let is_complete = |own: &&BlockMeta| {
            own.resolution() == copy.resolution() && !deletions.is_subset(&Provenance::of(own).deletions)
        };
        !deletions.is_empty() && copy.compaction.sources.iter().any(|id| holders.of(*id).iter().any(is_complete))
    };
    super::blocks_in_use(target).filter(is_reduced).map(|copy| copy.ulid)
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Outcome {
    result: &'static str,
}

/// Metrics with the names of Thanos.
#[derive(Debug, Clone)]
struct Metrics {
    runs: Family<Outcome, Counter>,
    duration: Family<Outcome, Histogram>,
    blocks: Counter,
    existing: Counter,
    objects: Counter,
    left_out: Gauge,
}

impl Metrics {
    fn register(registry: &mut Registry) -> Self {
        const SECONDS: [f64; 9] = [1.0, 5.0, 15.0, 60.0, 180.0, 600.0, 1800.0, 3600.0, 10800.0];
        let this = Self {
            runs: Family::default(),
            duration: Family::new_with_constructor(|| Histogram::new(SECONDS)),
            blocks: Counter::default(),
            existing: Counter::default(),
            objects: Counter::default(),
            left_out: Gauge::default(),
        };
        for result in ["success", "error"] {
            drop(this.runs.get_or_create(&Outcome { result }));
        }
        let help =
            "Kinds of data that the copy lacks: journals, roll-ups whose blocks have expired, and open deletions";
        registry.register("farview_replicate_left_out", help, this.left_out.clone());
        let thanos = registry.sub_registry_with_prefix("thanos_replicate");
        thanos.register("replication_runs", "Runs by result", this.runs.clone());
        thanos.register("replication_run_duration_seconds", "Duration of runs by result", this.duration.clone());
        thanos.register("blocks_replicated", "Blocks copied", this.blocks.clone());
        thanos.register("blocks_already_replicated", "Blocks that the other bucket had already", this.existing.clone());
        thanos.register("objects_replicated", "Objects copied", this.objects.clone());
        this
    }

    fn ran(&self, is_ok: bool, duration: Duration) {
        let outcome = Outcome { result: if is_ok { "success" } else { "error" } };
        self.runs.get_or_create(&outcome).inc();
        self.duration.get_or_create(&outcome).observe(duration.as_secs_f64());
    }
}
