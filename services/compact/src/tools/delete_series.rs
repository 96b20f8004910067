//! `farview tools bucket delete-series`: requests, cancels and shows deletions of series.

use crate::deletion::{remaining, request};
use anyhow::{Context, ensure};
use clap::Args;
use farview_block::deletions::{self, FINISHED, Listed, OPEN, Request};
use farview_block::{BlockId, MetaFetcher, rollups};
use farview_bootstrap::Tool;
use farview_config::{Error, Flags, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::time::rfc3339_seconds;
use farview_model::{Matcher, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketFlag, BucketMetrics, Purpose};
use farview_telemetry::logs::LogFlags;
use prometheus_client::registry::Registry;
use std::io::Write;

/// A request cannot be cancelled this shortly before it is due, ms. A compactor may have read it already.
const LAST_CALL: i64 = 60_000;
/// Number of `meta.json` files that are read at the same time.
const READS_AT_ONCE: usize = 32;

const OUT_OF_REACH: &str = "Farview cannot delete series from:
  - the disk of a Prometheus server. Its sidecar serves them again when the deletion is finished: use its own delete_series
  - old versions of objects, backups, and other buckets, including one that is only for journals
  - Memcached and Redis, which keep unused entries until they expire
  - the totals in roll-ups whose details have expired, if the selector has a detail label such as pod";

/// The flags of `delete-series`.
#[derive(Debug, Args)]
pub(crate) struct DeleteSeries {
    #[command(flatten)]
    objstore: PathOrContent<BucketFlag>,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    what: WhatFlags,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Deletion")]
struct WhatFlags {
    /// Selector of the series to delete. Repeatable. Without it, the command shows the status of all deletions.
    #[arg(long = "match", value_name = "SELECTOR")]
    selectors: Vec<String>,
    /// Start of the time range to delete: RFC 3339, or relative to the current time, such as -2w.
    #[arg(long = "min-time", default_value = TimeOrDuration::MIN)]
    min_time: TimeOrDuration,
    /// End of the time range. Future samples are never deleted.
    #[arg(long = "max-time", default_value = TimeOrDuration::MAX)]
    max_time: TimeOrDuration,
    /// Time for which the series are only hidden, and the deletion can be cancelled.
    #[arg(long = "grace", default_value = "24h")]
    grace: PromDuration,
    /// ID of a deletion to cancel.
    #[arg(long = "cancel", value_name = "ID", conflicts_with = "selectors")]
    cancel: Option<BlockId>,
}

impl Flags for DeleteSeries {
    const SERVICE: &'static str = "tools-bucket-delete-series";
    const ABOUT: &'static str =
        "Deletes series from all blocks and roll-ups, or shows the status of deletions. The compactor does the work.";

    fn validate(&self) -> Result<(), Error> {
        self.objstore.require("object store")
    }
}

impl AsRef<LogFlags> for DeleteSeries {
    fn as_ref(&self) -> &LogFlags {
        &self.log
    }
}

impl Tool for DeleteSeries {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let metrics = BucketMetrics::register(&mut Registry::default());
        let bucket = BucketConfig::read_required(&self.objstore)?.open(metrics)?.purpose(Purpose::Tools);
        let (open, what) = (deletions::read(&bucket, OPEN, &[]).await?, self.what);
        let now = bucket.now();
        if let Some(id) = what.cancel {
            let request = open.requests.iter().find(|request| request.id == id);
            let request = request
                .with_context(|| format!("there is no open deletion {id}; run the command without flags for a list"))?;
            ensure!(
                now < request.due - LAST_CALL,
                "deletion {id} cannot be cancelled: blocks are changed from {} on",
                rfc3339_seconds(request.due)
            );
            request.remove(&bucket).await?;
            writeln!(out, "{id}: cancelled; queries show the series again within a minute")?;
            return Ok(true);
        }
        if what.selectors.is_empty() {
            return status(&bucket, &open, out).await;
        }
        let range = TimeRange::new(what.min_time.millis(now), what.max_time.millis(now));
        let requests = what.selectors.iter().map(|selector| request(selector, range, what.grace.as_millis(), now));
        for request in requests.collect::<anyhow::Result<Vec<_>>>()? {
            request.write(&bucket).await?;
            writeln!(out, "{}: queries hide the series within a minute", title(&request))?;
            writeln!(
                out,
                "  the compactor removes them from {} on; until then, --cancel={} takes this back",
                rfc3339_seconds(request.due),
                request.id
            )?;
        }
        writeln!(out, "{OUT_OF_REACH}")?;
        Ok(true)
    }
}

fn title(request: &Request) -> String {
    let (range, matchers) =
        (request.deletion.range, request.deletion.matchers.iter().map(Matcher::to_string).collect::<Vec<_>>());
    let selector = if matchers.is_empty() { String::new() } else { format!(" {{{}}}", matchers.join(", ")) };
    let start = if range.mint > 0 { format!(" from {}", rfc3339_seconds(range.mint)) } else { String::new() };
    format!("{}{selector}{start} until {}", request.id, rfc3339_seconds(range.maxt))
}

/// Prints the status. Returns `false` if an object is not a request.
async fn status(bucket: &Bucket, open: &Listed, out: &mut dyn Write) -> anyhow::Result<bool> {
    let (finished, now) = (deletions::read(bucket, FINISHED, &[]).await?, bucket.now());
    let problems = [&open.problems[..], &finished.problems].concat();
    problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
    let (open, finished) = (&open.requests, finished.requests);
    if open.is_empty() && finished.is_empty() {
        writeln!(out, "no deletions; request one with --match")?;
        return Ok(problems.is_empty());
    }
    for request in &finished {
        writeln!(out, "{}: finished at {}", title(request), rfc3339_seconds(request.finished.unwrap_or_default()))?;
    }
    let rollups = MetaFetcher::new(bucket.within(rollups::FOLDER), None, READS_AT_ONCE).fetch().await?;
    let blocks = MetaFetcher::new(bucket.clone(), None, READS_AT_ONCE).fetch().await?;
    for request in open {
        writeln!(out, "{}: hidden, not finished", title(request))?;
        let reasons = remaining(bucket, request, [&rollups, &blocks], now).await?;
        let last = reasons.is_empty().then(|| "the next cleanup of a compactor finishes it".to_owned());
        reasons.into_iter().chain(last).try_for_each(|reason| writeln!(out, "  {reason}"))?;
    }
    writeln!(out, "{OUT_OF_REACH}")?;
    Ok(problems.is_empty())
}
