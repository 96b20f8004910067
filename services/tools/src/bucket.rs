//! Functions and flags that all bucket tools share.

mod backup;
mod cleanup;
mod inspect;
mod ls;
mod mark;
mod replicate;
mod restore;
mod rewrite;
mod upload;
mod verify;

pub(crate) use backup::Backup;
pub(crate) use cleanup::Cleanup;
pub(crate) use inspect::Inspect;
pub(crate) use ls::Ls;
pub(crate) use mark::Mark;
pub(crate) use replicate::Replicate;
pub(crate) use restore::Restore;
pub(crate) use rewrite::Rewrite;
pub(crate) use upload::UploadBlocks;
pub(crate) use verify::Verify;

use anyhow::Context;
use clap::Args;
use farview_block::{Fetched, MetaFetcher};
use farview_config::{Error, PairSpec, PathOrContent, PromDuration};
use farview_model::labels::parse_pair;
use farview_model::time::rfc3339_seconds as time;
use farview_objstore::{Bucket, BucketConfig, BucketFlag, BucketMetrics, Purpose};
use farview_telemetry::logs::LogFlags;
use std::time::Duration;

/// Maximum number of `meta.json` files read concurrently.
const MAX_CONCURRENT_READS: usize = 32;

/// Flags that select the bucket.
#[derive(Debug, Args)]
#[command(next_help_heading = "Bucket")]
pub(crate) struct BucketFlags {
    #[command(flatten)]
    objstore: PathOrContent<BucketFlag>,
    #[command(flatten)]
    log: LogFlags,
}

impl AsRef<LogFlags> for BucketFlags {
    fn as_ref(&self) -> &LogFlags {
        &self.log
    }
}

/// Returns the blocks on which readers depend, without roll-ups.
fn blocks_in_use(inventory: &farview_block::Inventory) -> impl Iterator<Item = &farview_block::BlockMeta> {
    let all = inventory
        .described()
        .filter(|(entry, _)| entry.kind == farview_block::BlockKind::Series && entry.state.is_in_use());
    all.map(|(_, block)| &*block.meta)
}

impl BucketFlags {
    pub(crate) fn validate(&self) -> Result<(), Error> {
        self.objstore.require("object store")
    }

    fn open(&self) -> anyhow::Result<Bucket> {
        Ok(BucketConfig::read_required(&self.objstore)?.open(metrics())?.purpose(Purpose::Tools))
    }

    pub(crate) fn create(&self) -> anyhow::Result<Bucket> {
        create(&self.objstore)
    }
}

/// Opens a bucket for writing. The folder of a FILESYSTEM bucket is created if necessary.
fn create<P: PairSpec>(flags: &PathOrContent<P>) -> anyhow::Result<Bucket> {
    Ok(BucketConfig::read_required(flags)?.create(metrics())?.purpose(Purpose::Tools))
}

/// Creates metrics for the bucket client, which needs them. They are not exposed.
fn metrics() -> BucketMetrics {
    BucketMetrics::register(&mut prometheus_client::registry::Registry::default())
}

/// Fetches the blocks of the bucket, and logs a warning for each block whose `meta.json` cannot be read.
pub(crate) async fn fetch(bucket: &Bucket) -> anyhow::Result<Fetched> {
    let fetched = MetaFetcher::new(bucket.clone(), None, MAX_CONCURRENT_READS).fetch().await?;
    for (id, why) in fetched.corrupt.iter().chain(&fetched.failed) {
        tracing::warn!(block = %id, why, "skipping a block whose meta.json cannot be read");
    }
    Ok(fetched)
}

/// Runs `work` and fails if it takes longer than `--timeout`.
async fn within<T>(timeout: PromDuration, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let limit = Duration::from(timeout);
    tokio::time::timeout(limit, work).await.with_context(|| format!("timed out after --timeout={timeout}"))?
}

/// Formats a duration in ms as Go does, for example `2h0m0s`.
fn span(millis: i64) -> String {
    let (sign, rest) = if millis < 0 { ("-", millis.unsigned_abs()) } else { ("", millis.unsigned_abs()) };
    let hours = rest / 3_600_000;
    let minutes = rest / 60_000 % 60;
    let part = rest % 60_000;
    let seconds = match part % 1_000 {
        0 => (part / 1_000).to_string(),
        _ => format!("{}.{}", part / 1_000, format!("{:03}", part % 1_000).trim_end_matches('0')),
    };
    match (hours, minutes) {
        (0, 0) if part > 0 && part < 1_000 => format!("{sign}{part}ms"),
        (0, 0) => format!("{sign}{seconds}s"),
        (0, _) => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{hours}h{minutes}m{seconds}s"),
    }
}

/// Parses a label in the format `name="value"`.
pub(crate) fn label(text: &str) -> Result<(String, String), String> {
    parse_pair(text).ok_or_else(|| format!("invalid label {text}, expected name=\"value\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_as_in_go() {
        for (millis, text) in [
            (0, "0s"),
            (7_200_000, "2h0m0s"),
            (300_000, "5m0s"),
            (1_500, "1.5s"),
            (20, "20ms"),
            (-60_000, "-1m0s"),
            (864_000_000, "240h0m0s"),
        ] {
            assert_eq!(span(millis), text);
        }
        assert_eq!(time(1_767_225_600_999), "2026-01-01T00:00:00Z");
    }
}
