//! The flags of `farview compact`: those of Thanos with the same names, and a few others.

use crate::retention::{Periods, Retention};
use crate::rolling::Settings;
use crate::view::Selection;
use anyhow::{Context, bail};
use clap::{Args, ValueEnum};
use farview_block::lineage::REPLICA_LABELS;
use farview_block::rollups::Details;
use farview_bootstrap::ServiceFlags;
use farview_compaction::Overlap;
use farview_config::{ByteSize, Error, Flags, PairSpec, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::{RelabelConfig, only_choose};
use farview_objstore::{BlockSelectorFlag, Bucket, BucketConfig, BucketFlag, BucketMetrics};
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The configuration of a compactor.
#[derive(Debug, Args)]
pub struct Config {
    #[command(flatten)]
    service: ServiceFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) schedule: ScheduleFlags,
    #[command(flatten)]
    pub(crate) compaction: CompactionFlags,
    #[command(flatten)]
    pub(crate) retention: RetentionFlags,
    #[command(flatten)]
    pub(crate) deletion: DeletionFlags,
    #[command(flatten)]
    pub(crate) rollups: RollupFlags,
    #[command(flatten)]
    pub(crate) sharing: SharingFlags,
    #[command(flatten)]
    pub(crate) web: WebFlags,
    #[command(flatten)]
    accepted: AcceptedFlags,
}

impl AsRef<ServiceFlags> for Config {
    fn as_ref(&self) -> &ServiceFlags {
        &self.service
    }
}

impl Flags for Config {
    const COMMON: &'static [&'static str] = &[
        "objstore.config-file",
        "data-dir",
        "wait",
        "dry-run",
        "retention.resolution-raw",
        "retention.resolution-5m",
        "retention.resolution-1h",
        "deduplication.replica-label",
        "farview.compact-memory",
        "http-address",
        "log.level",
    ];
    const SERVICE: &'static str = "compact";
    const ABOUT: &'static str = "Compacts, downsamples and deletes the blocks in a bucket.";

    fn validate(&self) -> Result<(), Error> {
        self.bucket.source.validate()?;
        if self.schedule.wait && self.schedule.dry_run {
            return Err(Error::Usage("--dry-run lists the work once, so it cannot be used with --wait".to_owned()));
        }
        if !self.deletion.no_downsampling {
            self.retention
                .periods()
                .validate()
                .map_err(|why| Error::Usage(format!("--retention.resolution-*: {why}")))?;
        }
        Ok(())
    }
}

/// Flags that select blocks.
#[derive(Debug, Args)]
#[command(next_help_heading = "Bucket")]
pub(crate) struct SourceFlags {
    #[command(flatten)]
    objstore: PathOrContent<BucketFlag>,
    #[command(flatten)]
    selector: PathOrContent<BlockSelectorFlag>,
    /// Start of the time range: RFC 3339, or relative to the current time, such as -2w. Blocks outside of the range are not touched.
    #[arg(long = "min-time", default_value = TimeOrDuration::MIN)]
    min_time: TimeOrDuration,
    /// End of the time range.
    #[arg(long = "max-time", default_value = TimeOrDuration::MAX)]
    max_time: TimeOrDuration,
}

impl SourceFlags {
    pub(crate) fn validate(&self) -> Result<(), Error> {
        self.objstore.require("object store")
    }

    /// Opens the bucket.
    pub(crate) fn open(&self, metrics: BucketMetrics) -> anyhow::Result<Bucket> {
        Ok(BucketConfig::read_required(&self.objstore)?.open(metrics)?)
    }

    /// Returns the criteria by which blocks are selected.
    pub(crate) fn selection(&self) -> anyhow::Result<Selection> {
        let rules: Vec<RelabelConfig> = self.selector.parse()?.unwrap_or_default();
        only_choose(&rules).with_context(|| self.selector.origin())?;
        Ok(Selection { rules, min_time: self.min_time, max_time: self.max_time })
    }
}

/// Flags for the bucket.
#[derive(Debug, Args)]
#[command(next_help_heading = "Bucket")]
pub(crate) struct BucketFlags {
    #[command(flatten)]
    pub(crate) source: SourceFlags,
    /// Number of meta.json files fetched concurrently.
    #[arg(long = "block-meta-fetch-concurrency", default_value_t = 32)]
    pub(crate) meta_concurrency: usize,
    /// Minimum age of uploaded blocks before they are compacted.
    #[arg(long = "consistency-delay", default_value = "30m")]
    pub(crate) consistency_delay: PromDuration,
    /// Directory for data that does not fit into memory, and for copies of meta.json files. It may be deleted while the compactor does not run.
    #[arg(long = "data-dir", default_value = "./data")]
    pub(crate) data_dir: PathBuf,
}

/// Flags for the schedule.
#[derive(Debug, Args)]
#[command(next_help_heading = "Schedule")]
pub(crate) struct ScheduleFlags {
    /// Keep running and wait for new blocks. By default the process exits when everything is done.
    #[arg(long = "wait")]
    pub(crate) wait: bool,
    /// Time between two searches for work, with --wait.
    #[arg(long = "wait-interval", default_value = "5m")]
    pub(crate) wait_interval: PromDuration,
    /// List what would be compacted, downsampled and deleted, and exit.
    #[arg(long = "dry-run")]
    pub(crate) dry_run: bool,
    /// Number of compactions that run concurrently.
    #[arg(long = "compact.concurrency", default_value_t = 1)]
    pub(crate) compactions: usize,
    /// Number of blocks downsampled concurrently.
    #[arg(long = "downsample.concurrency", default_value_t = 1)]
    pub(crate) downsamplings: usize,
    /// Time between two cleanups, with --wait.
    #[arg(long = "compact.cleanup-interval", default_value = "5m")]
    pub(crate) cleanup_interval: PromDuration,
}

/// Flags for compaction.
#[derive(Debug, Args)]
#[command(next_help_heading = "Compaction")]
pub(crate) struct CompactionFlags {
    /// Label by which replicas differ. Blocks of different replicas are merged, and the label is removed. This cannot be undone. Repeatable, or separated by commas.
    #[arg(long = "deduplication.replica-label", value_delimiter = ',', value_name = "LABEL")]
    replica_labels: Vec<String>,
    /// Algorithm for merging the samples of replicas.
    #[arg(long = "deduplication.func", value_name = "FUNCTION", value_enum, default_value = "fill")]
    pub(crate) dedup: Dedup,
    /// Maximum memory of a compaction or downsampling job.
    #[arg(long = "farview.compact-memory", default_value = "256MiB")]
    pub(crate) memory: ByteSize,
    /// Merge overlapping blocks that have the same external labels.
    #[arg(long = "compact.enable-vertical-compaction")]
    pub(crate) vertical: bool,
    /// Maximum size of an index. Blocks are not merged if the result would exceed 85 % of it.
    #[arg(long = "compact.block-max-index-size", default_value = "64GiB", hide = true)]
    pub(crate) max_index: ByteSize,
    /// Maximum compaction level: 1 for ranges of 2 hours, 2 for 8 hours, 3 for 2 days, 4 for 14 days.
    #[arg(long = "debug.max-compaction-level", default_value_t = 4, hide = true)]
    pub(crate) max_level: usize,
}

impl CompactionFlags {
    /// Returns the replica labels, without spaces and empty names.
    pub(crate) fn replica_labels(&self) -> Vec<String> {
        self.replica_labels.iter().map(|name| name.trim().to_owned()).filter(|name| !name.is_empty()).collect()
    }
}

/// `--deduplication.func`
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Dedup {
    /// Use the first replica and fill its gaps from the others.
    Fill,
    /// Use the penalty algorithm of Thanos: switch to another replica when the current one has a gap.
    Penalty,
    /// Merge the samples of all replicas.
    Chain,
}

impl From<Dedup> for Overlap {
    fn from(dedup: Dedup) -> Self {
        match dedup {
            Dedup::Fill => Self::Fill,
            Dedup::Penalty => Self::Penalty,
            Dedup::Chain => Self::Merge,
        }
    }
}

/// `--retention.config`
#[derive(Debug)]
pub(crate) struct RetentionConfig;

impl PairSpec for RetentionConfig {
    const NAME: &'static str = "retention.config";
    const ABOUT: &'static str = "YAML list with the retention of single streams or series";
    const GROUP: &'static str = "Retention";
}

/// Flags for the retention time of data.
#[derive(Debug, Args)]
#[command(next_help_heading = "Retention")]
pub(crate) struct RetentionFlags {
    /// Retention time of raw samples. 0d keeps them forever.
    #[arg(long = "retention.resolution-raw", default_value = "0d")]
    raw: PromDuration,
    /// Retention time of samples with a resolution of 5 minutes. 0d keeps them forever.
    #[arg(long = "retention.resolution-5m", default_value = "0d")]
    five_minutes: PromDuration,
    /// Retention time of samples with a resolution of 1 hour. 0d keeps them forever.
    #[arg(long = "retention.resolution-1h", default_value = "0d")]
    one_hour: PromDuration,
    /// Retention time of roll-ups. 0d keeps them forever.
    #[arg(long = "retention.rollups", default_value = "0d")]
    rollups: PromDuration,
    #[command(flatten)]
    streams: PathOrContent<RetentionConfig>,
}

/// Flags for downsampling and deletion.
#[derive(Debug, Args)]
#[command(next_help_heading = "Retention")]
pub(crate) struct DeletionFlags {
    /// Do not downsample. Queries over long time ranges become slow.
    #[arg(long = "downsampling.disable")]
    pub(crate) no_downsampling: bool,
    /// Time between marking and deleting a block. Must exceed --ignore-deletion-marks-delay of the stores.
    #[arg(long = "delete-delay", default_value = "48h")]
    pub(crate) delete_delay: PromDuration,
}

impl RetentionFlags {
    pub(crate) fn periods(&self) -> Periods {
        let [raw, five_minutes, one_hour] = [self.raw, self.five_minutes, self.one_hour].map(PromDuration::as_millis);
        Periods { raw, five_minutes, one_hour, rollups: self.rollups.as_millis() }
    }

    /// Reads the retention of single streams. `downsampling` is true if data have to be kept until they are downsampled.
    pub(crate) fn read(&self, downsampling: bool) -> anyhow::Result<Retention> {
        let streams = self.streams.parse()?.unwrap_or_default();
        let retention = Retention::new(self.periods(), streams, downsampling).with_context(|| self.streams.origin())?;
        retention.warnings().for_each(|warning| tracing::warn!("{warning}"));
        Ok(retention)
    }
}

/// Checks the content of a file for `--retention.config` or `--rollups.config`.
///
/// # Errors
/// The first key or entry that is not valid.
pub fn check_config_file(text: &str, origin: &str) -> anyhow::Result<()> {
    use farview_config::yaml::from_str;
    match from_str(text, origin)? {
        serde_json::Value::Array(_) => {
            Retention::new(Periods::default(), from_str(text, origin)?, false).context(origin.to_owned()).map(drop)
        }
        _ => check_details(&from_str(text, origin)?, origin),
    }
}

fn check_details(details: &Details, origin: &str) -> anyhow::Result<()> {
    match details.names().find(|name| name.is_empty() || name.starts_with("__") || name.contains(',') || *name == "le")
    {
        Some(name) => bail!("{origin}: {name:?} cannot be a detail label: remove it from the list"),
        None => Ok(()),
    }
}

/// `--rollups.config`
#[derive(Debug)]
pub(crate) struct RollupConfig;

impl PairSpec for RollupConfig {
    const NAME: &'static str = "rollups.config";
    const ABOUT: &'static str = "YAML with the labels that roll-ups remove, for all metrics or for some";
    const GROUP: &'static str = "Roll-ups";
}

/// Flags for roll-ups.
#[derive(Debug, Args)]
#[command(next_help_heading = "Roll-ups")]
pub(crate) struct RollupFlags {
    /// Do not make roll-ups, which are the metrics added up over pods.
    #[arg(id = "rollups.disable", long = "rollups.disable")]
    disable: bool,
    #[command(flatten)]
    details: PathOrContent<RollupConfig>,
    /// External label by which replicas differ, in addition to those of --deduplication.replica-label. Repeatable.
    #[arg(id = "rollups.replica-label", long = "rollups.replica-label", value_name = "LABEL", value_delimiter = ',', default_values = REPLICA_LABELS)]
    replica_labels: Vec<String>,
}

impl RollupFlags {
    /// Returns the settings, or `None` if no roll-ups are made. `merged` has the replica labels of compaction.
    pub(crate) fn read(&self, merged: &[String]) -> anyhow::Result<Option<Settings>> {
        let details: Details = self.details.parse()?.unwrap_or_default();
        check_details(&details, &self.details.origin())?;
        let replica_labels: BTreeSet<String> =
            self.replica_labels.iter().chain(merged).map(|name| name.trim().to_owned()).collect();
        // Many exporters have an ordinary label with this name.
        let is_certain =
            |name: &&String| *name != "replica" || merged.contains(name) || self.replica_labels != REPLICA_LABELS;
        let series_replica_labels = replica_labels.iter().filter(is_certain).cloned().collect();
        let replica_labels = replica_labels.into_iter().collect();
        Ok((!self.disable).then_some(Settings { details, replica_labels, series_replica_labels }))
    }
}

/// Flags for several compactors on one bucket.
#[derive(Debug, Args)]
#[command(next_help_heading = "Several compactors")]
pub(crate) struct SharingFlags {
    /// Headless service of the compactors, as dns+name:port. Repeatable. In a StatefulSet of Kubernetes it is detected.
    #[arg(long = "farview.compact-service", value_name = "dns+NAME:PORT")]
    pub(crate) services: Vec<String>,
    /// Name of this compactor in claims and logs. The default is the host name.
    #[arg(long = "farview.compact-name")]
    pub(crate) name: Option<String>,
    /// Time after which others take over the work of a compactor that does not respond.
    #[arg(long = "farview.claim-timeout", default_value = "10m")]
    pub(crate) claim_timeout: PromDuration,
    /// Pause while another compactor than Farview's works on the bucket, and for a day after its last block. By default, blocks from before the start do
    /// not count, and an hour is enough.
    #[arg(long = "farview.yield", hide = true)]
    pub(crate) yields: bool,
    /// DNS server for looking up the service, host:port. Repeatable. The default is the configuration of the system.
    #[arg(long = "farview.dns-server", value_name = "ADDRESS")]
    pub(crate) dns_servers: Vec<std::net::SocketAddr>,
}

/// Flags for all web pages.
#[derive(Debug, Args)]
#[command(next_help_heading = "Web")]
pub(crate) struct PageFlags {
    /// Do not send CORS headers.
    #[arg(long = "web.disable-cors")]
    pub(crate) disable_cors: bool,
    /// Path prefix of the pages and the API.
    #[arg(long = "web.route-prefix", default_value = "")]
    pub(crate) route_prefix: String,
    /// Path prefix under which the pages are served in addition to the root, for a reverse proxy that keeps the prefix.
    #[arg(long = "web.external-prefix", default_value = "")]
    pub(crate) external_prefix: String,
    /// Accepted for compatibility with Thanos: all links are relative.
    #[arg(long = "web.prefix-header", default_value = "")]
    prefix_header: String,
}

/// Flags for the web page and the API about blocks.
#[derive(Debug, Args)]
#[command(next_help_heading = "Web")]
pub(crate) struct WebFlags {
    /// Disable the web page and the API about blocks.
    #[arg(long = "web.disable")]
    pub(crate) disable: bool,
    #[command(flatten)]
    pub(crate) pages: PageFlags,
    /// External label by which the page groups the blocks.
    #[arg(long = "bucket-web-label", default_value = "")]
    pub(crate) label: String,
    /// Disable marking blocks over the API.
    #[arg(long = "disable-admin-operations")]
    pub(crate) disable_admin: bool,
    /// Enable /api/v1/admin/tsdb/delete_series, with which everybody who reaches the HTTP port can delete series.
    #[arg(long = "web.enable-admin-api")]
    pub(crate) enable_admin_api: bool,
    /// Time for which a deletion over the admin API only hides the series, before blocks are changed.
    #[arg(long = "farview.deletion-grace", default_value = "24h")]
    pub(crate) deletion_grace: PromDuration,
    /// Maximum age of the listing that the web page shows. The bucket is listed for the page only while somebody looks at it.
    #[arg(long = "block-viewer.global.sync-block-interval", default_value = "1m")]
    pub(crate) viewer_interval: PromDuration,
    /// Accepted for compatibility with Thanos: each request to the bucket has a timeout.
    #[arg(long = "block-viewer.global.sync-block-timeout", default_value = "5m")]
    viewer_timeout: PromDuration,
}

/// Flags of Thanos without effect.
#[derive(Debug, Args)]
#[command(next_help_heading = "Accepted for compatibility with Thanos")]
#[allow(dead_code, reason = "accepted so that manifests written for Thanos work")]
pub(crate) struct AcceptedFlags {
    /// Accepted for compatibility with Thanos: one listing finds all blocks.
    #[arg(long = "block-discovery-strategy", value_parser = ["concurrent", "recursive"], default_value = "concurrent")]
    discovery: String,
    /// Accepted for compatibility with Thanos: blocks are read while they are compacted.
    #[arg(long = "block-files-concurrency", default_value_t = 1)]
    files_concurrency: usize,
    /// Accepted for compatibility with Thanos: blocks are read while they are compacted.
    #[arg(long = "compact.blocks-fetch-concurrency", default_value_t = 1)]
    fetch_concurrency: usize,
    /// Accepted for compatibility with Thanos: metrics and the web page always show the progress.
    #[arg(long = "compact.progress-interval", default_value = "5m")]
    progress_interval: PromDuration,
    /// Accepted for compatibility with Thanos: blocks are not downloaded, so no hashes are needed.
    #[arg(long = "hash-func", value_name = "FUNCTION", default_value = "", value_parser = ["", "SHA256"])]
    hash: String,
    /// Accepted for compatibility with Thanos: a block that cannot be compacted never stops the others.
    #[arg(long = "debug.halt-on-error", default_value_t = true, hide = true)]
    halt: bool,
    /// Accepted for compatibility with Thanos: a block that cannot be read is set aside.
    #[arg(long = "debug.accept-malformed-index", hide = true)]
    malformed: bool,
    /// Accepted for compatibility with Thanos: chunks that are out of order are sorted.
    #[arg(long = "compact.skip-block-with-out-of-order-chunks", hide = true)]
    skip_out_of_order: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::DAY;

    fn load(flags: &[&str]) -> Result<Config, Error> {
        let bucket = "--objstore.config={type: FILESYSTEM, config: {directory: /b}}";
        farview_config::load::<Config>(flags.iter().copied().chain([bucket]), |_| None).map(|loaded| loaded.config)
    }

    #[test]
    fn flags_of_thanos_are_accepted() {
        let config = load(&[
            "--wait",
            "--retention.resolution-raw=30d",
            "--deduplication.replica-label=replica",
            "--deduplication.func=penalty",
            "--no-debug.halt-on-error",
            "--compact.concurrency=3",
            "--hash-func=SHA256",
        ]);
        let config = config.unwrap();
        assert!(config.schedule.wait && config.compaction.dedup == Dedup::Penalty);
        assert_eq!(config.retention.periods().raw, 30 * DAY);
        assert_eq!(load(&["--deduplication.func="]).unwrap().compaction.dedup, Dedup::Fill);
    }

    #[test]
    fn a_retention_that_ends_before_downsampling_is_rejected() {
        let error = |flags: &[&str]| load(flags).unwrap_err().to_string();
        assert!(error(&["--retention.resolution-raw=1d"]).contains("at least 40h"));
        assert!(error(&["--retention.resolution-5m=9d"]).contains("at least 10d"));
        load(&["--retention.resolution-raw=1d", "--downsampling.disable"]).unwrap();
        assert!(error(&["--wait", "--dry-run"]).contains("--dry-run"));
    }

    #[test]
    fn replica_labels_can_be_a_list() {
        let config =
            load(&["--deduplication.replica-label=replica, dc,", "--deduplication.replica-label=pod"]).unwrap();
        assert_eq!(config.compaction.replica_labels(), ["replica", "dc", "pod"]);
    }

    #[test]
    fn no_two_flags_have_the_same_name() {
        farview_config::command::<Config>().1.check().unwrap();
    }
}
