//! The tools in `farview tools bucket` that do a part of the compactor's work.

mod delete_series;
mod downsample;
mod plan;
mod retention;
mod web;

use crate::config::SourceFlags;
use crate::members::Members;
use crate::metrics::Metrics;
use crate::plan::Rules;
use crate::schedule::{Compactor, CompactorParts, Pace};
use crate::status::Status;
use crate::storage::BucketStorage;
use crate::worker::BlockWorker;
use farview_block::MetaFetcher;
use farview_bootstrap::{CancellationToken, ToolCommand, host_name};
use farview_compaction::Options;
use farview_objstore::{Bucket, Purpose};
use std::time::Duration;

/// Time after which a compactor that has not renewed its claim counts as dead.
const PATIENCE: Duration = Duration::from_secs(600);

/// Returns the tools.
pub fn bucket_tools() -> Vec<ToolCommand> {
    vec![
        ToolCommand::service::<plan::Plan>("plan"),
        ToolCommand::service::<web::Web>("web"),
        ToolCommand::service::<downsample::Downsample>("downsample"),
        ToolCommand::tool::<retention::Retention>("retention"),
        ToolCommand::tool::<delete_series::DeleteSeries>("delete-series"),
    ]
}

/// The settings in which the tools differ.
struct Settings {
    rules: Rules,
    options: Options,
    /// Number of blocks that are downsampled at the same time.
    downsamplings: usize,
    /// Number of `meta.json` files that are read at the same time.
    reads: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { rules: Rules::default(), options: Options::default(), downsamplings: 1, reads: 32 }
    }
}

/// Returns a compactor with the settings of a tool.
fn compactor(
    source: &SourceFlags,
    bucket: Bucket,
    settings: Settings,
    metrics: Metrics,
    stop: CancellationToken,
) -> anyhow::Result<Compactor<BucketStorage, BlockWorker>> {
    let Settings { rules, options, downsamplings, reads } = settings;
    let fetcher = MetaFetcher::new(bucket.purpose(Purpose::Sync), None, reads);
    Ok(Compactor::new(CompactorParts {
        storage: BucketStorage::new(bucket.clone(), fetcher),
        worker: BlockWorker { bucket, options },
        owner: format!("{}, process {}", host_name()?, std::process::id()),
        rules,
        selection: source.selection()?,
        pace: Pace { patience: PATIENCE, delete_delay: 0, compactions: 1, downsamplings, yields: false },
        members: Members::alone(),
        metrics,
        status: Status::default(),
        stop,
    }))
}
