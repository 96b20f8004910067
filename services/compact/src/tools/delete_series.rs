//! `farview tools bucket delete-series`: requests, cancels and shows deletions of series.

mod preview;

use crate::cancel::cancel_deletion;
use crate::deletion::{remaining, request};
use clap::Args;
use farview_block::deletions::{self, FINISHED, Listed, OPEN, Outcome, Request};
use farview_block::{BlockId, Inventory};
use farview_bootstrap::Tool;
use farview_config::{Error, Flags, PathOrContent, PromDuration, TimeOrDuration};
use farview_model::time::rfc3339_seconds;
use farview_model::{Matcher, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketFlag, BucketMetrics, Purpose};
use farview_telemetry::logs::LogFlags;
use prometheus_client::registry::Registry;
use std::io::Write;

const OUT_OF_REACH: &str = "Farview cannot delete series from:
  - the disk of a Prometheus server. Its sidecar serves them again when the deletion is finished: use its own delete_series
  - servers and receivers that have not uploaded a block to this bucket yet. Their samples may stay visible until they do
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
    /// Time for which the series are only hidden, before blocks are changed.
    #[arg(long = "grace", default_value = "24h")]
    grace: PromDuration,
    /// Only show the series, streams and times that match.
    #[arg(long = "dry-run", conflicts_with = "cancel")]
    dry_run: bool,
    /// ID of a deletion to cancel. This is possible until the compactor deletes its old blocks.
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
        let open = deletions::read(&bucket, OPEN, &[]).await?;
        let what = self.what;
        let now = bucket.now();
        if let Some(id) = what.cancel {
            cancel_deletion(&bucket, id).await?;
            writeln!(out, "{id}: cancelled; queries show the series again within a minute")?;
            return Ok(true);
        }
        if what.selectors.is_empty() {
            return status(&bucket, &open, out).await;
        }
        let range = TimeRange::new(what.min_time.millis(now), what.max_time.millis(now));
        let requests = what.selectors.iter().map(|selector| request(selector, range, what.grace.as_millis(), now));
        let requests = requests.collect::<anyhow::Result<Vec<_>>>()?;
        for request in requests.iter().filter(|_| !what.dry_run) {
            request.write(&bucket).await?;
            writeln!(out, "{}: queries hide the series within a minute", title(request))?;
            writeln!(
                out,
                "  the compactor removes them from {} on; until it deletes the old blocks, --cancel={} takes this back",
                rfc3339_seconds(request.due),
                request.id
            )?;
        }
        if range.maxt > now && what.max_time.millis(0) != range.maxt {
            writeln!(
                out,
                "warning: --max-time is in the future, so the latest samples are deleted too; a time in the past has a minus sign, as in -30d"
            )?;
        }
        // The search can take long, and a secret must be hidden at once.
        out.flush()?;
        let inventory = Inventory::read(&bucket).await?;
        for request in &requests {
            preview::print(&bucket, &inventory, &request.deletion, out).await?;
        }
        if what.dry_run {
            writeln!(out, "nothing was deleted, because of --dry-run")?;
            return Ok(true);
        }
        writeln!(out, "{OUT_OF_REACH}")?;
        Ok(true)
    }
}

fn title(request: &Request) -> String {
    let range = request.deletion.range;
    let matchers = request.deletion.matchers.iter().map(Matcher::to_string).collect::<Vec<_>>();
    let selector = if matchers.is_empty() { String::new() } else { format!(" {{{}}}", matchers.join(", ")) };
    let start = if range.mint > 0 { format!(" from {}", rfc3339_seconds(range.mint)) } else { String::new() };
    format!("{}{selector}{start} until {}", request.id, rfc3339_seconds(range.maxt))
}

/// Prints the status. Returns `false` if an object is not a request.
async fn status(bucket: &Bucket, open: &Listed, out: &mut dyn Write) -> anyhow::Result<bool> {
    let finished = deletions::read(bucket, FINISHED, &[]).await?;
    let now = bucket.now();
    let problems = [&open.problems[..], &finished.problems].concat();
    problems.iter().try_for_each(|problem| writeln!(out, "{problem}"))?;
    if open.requests.is_empty() && finished.requests.is_empty() {
        writeln!(out, "no deletions; request one with --match")?;
        return Ok(problems.is_empty());
    }
    for request in &finished.requests {
        let end = if request.is_cancelled { "cancelled" } else { "finished" };
        writeln!(out, "{}: {end} at {}", title(request), rfc3339_seconds(request.finished.unwrap_or_default()))?;
    }
    let inventory = Inventory::read(bucket).await?;
    for request in &open.requests {
        let state = match open.outcome(request) {
            Some(Outcome::Cancelled) => {
                writeln!(
                    out,
                    "{}: cancelled, and hidden until --cancel or a compactor has restored its blocks",
                    title(request)
                )?;
                continue;
            }
            Some(Outcome::Final) if now >= request.due => "it cannot be cancelled any more",
            _ => "it can be cancelled until its old blocks are deleted",
        };
        writeln!(out, "{}: hidden, not finished\n  {state}", title(request))?;
        let reasons = remaining(bucket, request, &inventory, now, i64::MIN).await?;
        let last = reasons.is_empty().then(|| "the next cleanup of a compactor finishes it".to_owned());
        reasons.into_iter().chain(last).try_for_each(|reason| writeln!(out, "  {reason}"))?;
    }
    writeln!(out, "{OUT_OF_REACH}")?;
    Ok(problems.is_empty())
}
