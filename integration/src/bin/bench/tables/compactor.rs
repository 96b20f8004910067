//! Merges and downsamples weeks of blocks of two hours.

use crate::builds::Build;
use crate::data::{self, PAST, Replica};
use crate::rounds::alternate;
use crate::table::{Table, number};
use crate::{Run, rule_files, servers, usage};
use anyhow::ensure;
use farview_block::rollups::FOLDER;
use farview_integration::blocks::{folder_bucket, link, size};
use farview_model::TimeRange;
use farview_testkit::ports::free;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// The resolutions in ms, with their names.
const RESOLUTIONS: [(u64, &str); 3] = [(0, "raw"), (300_000, "5m"), (3_600_000, "1h")];

pub(super) fn range(run: &Run) -> TimeRange {
    data::before(PAST + run.size.weeks.1, run.size.weeks.1)
}

/// Returns a bucket with the blocks as Prometheus has written them. It is made once in a run.
async fn uploaded(run: &Run) -> anyhow::Result<PathBuf> {
    let bucket = run.shared.join("uploaded");
    if !bucket.exists() {
        let folder = servers::folder(&run.shared, "writing")?;
        Replica::new(run.size.weeks.0, 0).write_blocks(&folder, range(run)).await?;
        std::fs::rename(folder, &bucket)?;
    }
    Ok(bucket)
}

fn result(run: &Run, build: &Build) -> PathBuf {
    run.shared.join(format!("compacted-{}", build.name))
}

/// Returns the bucket that the compactor of a build makes.
pub(super) async fn compacted(run: &Run, dir: &Path, build: &Build) -> anyhow::Result<PathBuf> {
    if !result(run, build).exists() {
        compact(run, dir, build, &[]).await?;
    }
    Ok(result(run, build))
}

/// Returns the bytes and the samples of each resolution in a bucket.
fn contents(bucket: &Path) -> anyhow::Result<BTreeMap<u64, (u64, u64)>> {
    let mut all = BTreeMap::new();
    for block in rule_files::list(bucket)? {
        if block.join("meta.json").exists() && !block.join("deletion-mark.json").exists() {
            let meta: Value = serde_json::from_slice(&std::fs::read(block.join("meta.json"))?)?;
            let resolution = meta["thanos"]["downsample"]["resolution"].as_u64().unwrap_or(0);
            let (bytes, samples) = all.entry(resolution).or_insert((0, 0));
            *bytes += size(&block);
            *samples += meta["stats"]["numSamples"].as_u64().unwrap_or(0);
        }
    }
    Ok(all)
}

/// Runs a compactor until it has finished. Returns its CPU time and duration in seconds, and its peak memory in MiB.
async fn compact(run: &Run, dir: &Path, build: &Build, flags: &[&str]) -> anyhow::Result<[f64; 3]> {
    let input = uploaded(run).await?;
    let bucket = servers::folder(dir, "bucket")?;
    let work = servers::folder(dir, "compact")?;
    rule_files::list(&input)?.iter().try_for_each(|block| link(block, &bucket))?;
    let log = work.join("compact.log");
    let before = usage::cpu_of_ended_children()?;
    let began = Instant::now();
    let mut peak = 0.0;
    let mut process = tokio::process::Command::new(&build.binary)
        .args(["compact", "--consistency-delay=0s", "--delete-delay=0s"])
        .args(flags)
        .arg(format!("--objstore.config={}", folder_bucket(&bucket)))
        .arg(format!("--data-dir={}", work.join("data").display()))
        .arg(format!("--http-address={}", free()?))
        .stdout(Stdio::null())
        .stderr(std::fs::File::create(&log)?)
        .kill_on_drop(true)
        .spawn()?;
    let status = loop {
        peak = usage::peak_memory(&Vec::from_iter(process.id())).max(peak);
        if let Ok(status) = tokio::time::timeout(Duration::from_millis(50), process.wait()).await {
            break status?;
        }
    };
    let figures = [usage::cpu_of_ended_children()? - before, began.elapsed().as_secs_f64(), peak];
    ensure!(
        status.success(),
        "the compactor of {} ended with {status}:\n{}",
        build.name,
        std::fs::read_to_string(log)?
    );
    let [expected, found] = [contents(&input)?, contents(&bucket)?].map(|all| all.get(&0).map(|(_, samples)| *samples));
    ensure!(found == expected, "the compactor of {} left {found:?} of {expected:?} raw samples", build.name);
    if result(run, build).exists() || !flags.is_empty() {
        std::fs::remove_dir_all(bucket)?;
    } else {
        std::fs::rename(bucket, result(run, build))?;
    }
    Ok(figures)
}

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let (bytes, samples) = contents(&uploaded(run).await?)?.remove(&0).unwrap_or_default();
    let mut columns: Vec<_> = run.builds.iter().map(|build| (build, build.column(), &[][..])).collect();
    columns.insert(1, (&run.builds[0], run.builds[0].variant("without roll-ups"), &["--rollups.disable"]));
    let figures =
        alternate(run, columns.len(), async |number| compact(run, dir, columns[number].0, columns[number].2).await)
            .await?;
    let mut table = Table::new(columns.iter().map(|(_, name, _)| name.clone()));
    for (at, label) in ["CPU time", "duration, s", "memory, MiB"].into_iter().enumerate() {
        table.row(label, figures.iter().map(|figures| figures[at]));
    }
    let results =
        columns.iter().map(|(build, ..)| contents(&result(run, build))).collect::<anyhow::Result<Vec<_>>>()?;
    for (resolution, name) in RESOLUTIONS {
        let megabytes =
            results.iter().map(|all| all.get(&resolution).map_or(f64::NAN, |(bytes, _)| *bytes as f64 / 1e6));
        table.row(&format!("{name} blocks, MB"), megabytes);
    }
    let rollups = |(build, _, flags): &(&Build, _, &[&str])| {
        let all = contents(&result(run, build).join(FOLDER)).ok().filter(|_| flags.is_empty());
        all.and_then(|all| all.get(&0).copied()).map_or(f64::NAN, |(bytes, _)| bytes as f64 / 1e6)
    };
    table.row("roll-ups, MB", columns.iter().map(rollups));
    let [samples, bytes] = [samples, bytes].map(|count| number(count as f64 / 1e6));
    table.note = format!("{samples} million samples, {bytes} MB.");
    Ok(table)
}
