//! `--dry-run`: lists the work without doing it.

use crate::cleanup::{Cleanup, Step};
use crate::group::show;
use crate::plan::{Kind, Plan, Task};
use crate::removal::by_retention;
use crate::service::{BucketCompactor, Listings, Service};
use crate::view::View;
use farview_block::inventory::garbage::Reason;
use farview_block::{BlockId, BlockKind, Inventory};
use farview_compaction::examine;
use farview_config::PromDuration;
use farview_model::time::rfc3339_seconds;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

/// Number of input bytes that one core merges and downsamples in a second. The benchmark of `farview-compaction` measures them.
const BYTES_PER_SECOND: [u64; 2] = [250_000_000, 130_000_000];

impl Service {
    /// Lists what would be compacted, downsampled and deleted now, one line for each block to create or delete.
    pub(crate) async fn report(&self) -> anyhow::Result<String> {
        let Listings { blocks, rollups, rolling, inventory } = self.list().await?;
        let mut out = String::new();
        for plan in &rolling.plans {
            writeln!(out, "{}", describe(plan))?;
        }
        for block in rollups.planner(&self.rollups.rules).expiry().expired {
            writeln!(out, "mark roll-up {}: past its retention ({})", block.meta.ulid, bytes(block.objects.size()))?;
        }
        let mut saved = vec![(0, 0); self.blocks.rules.retention.selectors().count()];
        self.blocks.add_savings(&blocks, &mut saved).await?;
        self.rollups.add_savings(&rollups, &mut saved).await?;
        for ((selector, (series, size)), number) in self.blocks.rules.retention.selectors().zip(saved).zip(1..) {
            writeln!(
                out,
                "retention entry {number} {selector}: removes {series} series from blocks, about {}",
                bytes(size)
            )?;
        }
        if self.makes_rollups() || !rollups.groups.is_empty() {
            let downsampling = self.blocks.rules.downsampling;
            self.blocks
                .rules
                .retention
                .outliving_rollups(downsampling)
                .try_for_each(|text| writeln!(out, "note: {text}"))?;
        }
        self.blocks.report(&blocks, &inventory, &rolling.unrolled, out)
    }
}

impl BucketCompactor {
    /// Adds the series and the bytes that have expired by each entry of the retention. A series counts once for each block.
    async fn add_savings(&self, view: &View, saved: &mut [(u64, u64)]) -> anyhow::Result<()> {
        let planner = view.planner(&self.rules);
        for block in view.groups.values().flat_map(|group| &group.blocks) {
            let rules = planner.retention_of(block);
            let stats = &block.meta.stats;
            let expired = match rules[..] {
                _ if !rules.iter().any(|rule| rule.is_expired && rule.entry.is_some()) => continue,
                [_] => vec![(stats.num_series, stats.num_chunks.max(1))],
                _ => {
                    examine(&self.worker.bucket, Arc::clone(&block.meta), by_retention(&rules), &self.worker.options)
                        .await?
                        .expired
                }
            };
            for (rule, (series, chunks)) in rules.iter().zip(expired) {
                if let Some(sum) = rule.entry.and_then(|number| saved.get_mut(number - 1)) {
                    let share = (chunks as f64 / stats.num_chunks.max(1) as f64).min(1.0);
                    *sum = (sum.0 + series, sum.1 + (block.objects.size() as f64 * share) as u64);
                }
            }
        }
        Ok(())
    }

    /// Appends the work on the blocks to `out`.
    fn report(
        &self,
        view: &View,
        inventory: &Inventory,
        unrolled: &BTreeSet<BlockId>,
        mut out: String,
    ) -> anyhow::Result<String> {
        let mut total = [0u64; 3];
        let mut obstacles = Vec::new();
        for kind in [Kind::Compact, Kind::Downsample] {
            let work = self.work_of(view, kind);
            for (_, plan) in work.plans {
                writeln!(out, "{}", describe(&plan))?;
                total[kind as usize] += plan.bytes();
            }
            obstacles.extend(work.obstacles);
        }
        let expiry = view.planner(&self.rules).expiry().keep_until_rolled_up(unrolled, view.time);
        for block in &expiry.expired {
            let labels = show(crate::group::labels(&block.meta));
            writeln!(out, "mark {} {labels}: past its retention ({})", block.meta.ulid, bytes(block.objects.size()))?;
        }
        for step in Cleanup::plan(view, inventory, BlockKind::Series, &self.rules, self.pace.delete_delay).steps {
            let size = step.block().map_or(0, |block| size_of(view, block));
            match step {
                Step::Mark { block, by } => writeln!(out, "mark {block}: replaced by {by} ({})", bytes(size))?,
                Step::Unmark(block) => writeln!(out, "unmark {block}: its replacement no longer exists")?,
                Step::Delete(garbage) => {
                    let why = match garbage.reason {
                        Reason::Marked(_) | Reason::InterruptedDeletion => "marked for deletion",
                        Reason::AbandonedUpload(_) => "failed upload",
                        _ => continue,
                    };
                    writeln!(out, "delete {}: {why} ({})", garbage.id, bytes(size))?;
                    total[2] += size;
                }
                Step::MarkTombstone(_) | Step::DeleteClaim(_) => {}
            }
        }
        for waiting in &expiry.waiting {
            writeln!(out, "keep {}", waiting.text)?;
        }
        for obstacle in obstacles {
            writeln!(out, "blocked {}: {}\n  {}", show(&obstacle.unit.labels), obstacle.reason, obstacle.command)?;
        }
        for aside in view.aside.values() {
            writeln!(out, "blocked {}: {}\n  {}", aside.block, aside.reason, aside.command)?;
        }
        let [compact, downsample] = [0, 1].map(|kind| cpu_time(total[kind], BYTES_PER_SECOND[kind]));
        let [to_compact, to_downsample, to_delete] = total.map(bytes);
        writeln!(
            out,
            "to compact: {to_compact} ({compact} of CPU time), to downsample: {to_downsample} ({downsample} of CPU time), to delete: {to_delete}"
        )?;
        Ok(out)
    }
}

fn size_of(view: &View, id: BlockId) -> u64 {
    let block = view.fetched.blocks.get(&id).map(|block| &block.objects);
    block.or_else(|| view.fetched.partial.get(&id)).map_or(0, |objects| objects.size())
}

fn describe(plan: &Plan) -> String {
    let (start, end) = plan.range();
    let what = match (&plan.task, plan.kind) {
        (Task::RollUp(..), _) => "roll up",
        (Task::Join(_), _) => "merge roll-ups",
        (_, Kind::Compact) => "compact",
        (_, Kind::Downsample) => "downsample",
    };
    let resolution = match plan.resolution {
        0 => "raw".to_owned(),
        millis => format!("{}m", millis / 60_000),
    };
    let ids: Vec<String> = plan.ids().iter().map(BlockId::to_string).collect();
    let labels = show(&plan.labels);
    let size = bytes(plan.bytes());
    format!(
        "{what} {labels} {resolution} {}..{}: {} blocks ({size}): {}",
        rfc3339_seconds(start),
        rfc3339_seconds(end),
        ids.len(),
        ids.join(" ")
    )
}

/// Estimates the CPU time for processing `size` bytes. Reading from the bucket and writing to it can take longer.
fn cpu_time(size: u64, bytes_per_second: u64) -> String {
    let seconds = size.div_ceil(bytes_per_second);
    format!("about {}", PromDuration::from(Duration::from_secs(seconds)))
}

/// Formats a size with a suitable unit.
fn bytes(size: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if size < 1024 {
        return format!("{size} B");
    }
    let power = (size.ilog2() / 10).min(4);
    format!("{:.1} {}", size as f64 / 1024f64.powi(power as i32), UNITS[power as usize - 1])
}

#[cfg(test)]
mod tests {
    #[test]
    fn times_are_whole_seconds() {
        assert_eq!(
            [0, 1, 90_000_000_000].map(|size| super::cpu_time(size, 250_000_000)),
            ["about 0s", "about 1s", "about 6m"]
        );
    }

    #[test]
    fn sizes_have_one_decimal() {
        assert_eq!(
            [0, 1023, 1024, 1536 << 20, 3 << 50].map(super::bytes),
            ["0 B", "1023 B", "1.0 KiB", "1.5 GiB", "3072.0 TiB"]
        );
    }
}
