//! Removes single series from blocks: those that are deleted, and those whose retention has ended.
//!
//! Each block is examined once for each deletion, and for each change of its expired selectors. If it has nothing to remove, it gets the
//! object `removed-<id>`. Otherwise it is replaced by a block whose `meta.json` has the ID.

use crate::cut_points::{is_finer_copy, widened};
use crate::examined::{is_done, may_contain};
use crate::group::{FORTNIGHT, GroupKey, labels, range_end};
use crate::plan::{Kind, Plan, Planner, Rewrite, SILENCE, Task};
use crate::retention::Rule;
use crate::schedule::{Compactor, Round};
use crate::storage::{BucketStorage, Storage};
use crate::view::View;
use crate::work::Seats;
use crate::worker::BlockWorker;
use farview_block::deletions::{self, OPEN, Request};
use farview_block::inventory::provenance::{Filter, Removed};
use farview_block::{BlockId, FetchedBlock, Provenance};
use farview_compaction::{Findings, Removal, examine};
use farview_model::error::with_causes;
use farview_model::{Deletion, Matcher, TimeRange};
use farview_objstore::Bucket;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

/// Returns the deletion as it applies to a block whose replicas have been combined, or `None` if it spares one of them. The samples of the
/// others cannot be separated any more. `replica_labels` are those by which the compactor merges blocks.
fn within_replicas(deletion: &Deletion, block: &FetchedBlock, replica_labels: &[String]) -> Option<Deletion> {
    let Some(description) = Provenance::of(&block.meta).rollup else {
        let is_merged =
            |name: &str| replica_labels.iter().any(|label| label == name) && !labels(&block.meta).contains_key(name);
        let names_replica = deletion.matchers.iter().any(|matcher| is_merged(matcher.name()));
        return (!names_replica || block.meta.compaction.level <= 1).then(|| deletion.clone());
    };
    let is_on_replicas =
        |matcher: &Matcher| description.schema.replica_labels.iter().any(|label| label == matcher.name());
    let (on_replicas, matchers): (Vec<Matcher>, _) = deletion.matchers.iter().cloned().partition(is_on_replicas);
    let is_selected = |stream: &farview_block::rollups::Stream| {
        on_replicas.iter().all(|matcher| matcher.matches(stream.labels.get(matcher.name()).map_or("", String::as_str)))
    };
    description.streams.iter().all(is_selected).then_some(Deletion { matchers, range: deletion.range })
}

/// Returns the removal of the series that have expired by these rules.
pub(crate) fn by_retention(rules: &[Rule<'_>]) -> Removal {
    Removal {
        retention: rules.iter().map(|rule| (rule.series.to_vec(), rule.is_expired)).collect(),
        ..Removal::default()
    }
}

/// The removals that are due in a bucket.
pub(crate) struct Due<'a> {
    /// The bucket with the requests.
    pub(crate) bucket: &'a Bucket,
    /// The requests whose grace period has ended.
    pub(crate) requests: &'a [Request],
    /// Those of them after which roll-ups have to be made again.
    pub(crate) edits: &'a BTreeSet<BlockId>,
    /// Blocks that have to be rolled up before their series expire.
    pub(crate) unrolled: &'a BTreeSet<BlockId>,
    /// The roll-ups that were made from blocks without the samples of a request, each with its ID. They have no deleted sample.
    pub(crate) remade: &'a BTreeSet<(BlockId, BlockId)>,
}

impl Due<'_> {
    /// Returns whether one of the requests has been cancelled since they were read.
    async fn is_outdated(&self) -> bool {
        let has_cancelled =
            |open: deletions::Listed| open.cancelled().any(|id| self.requests.iter().any(|one| one.id == id));
        !self.requests.is_empty() && deletions::read(self.bucket, OPEN, self.requests).await.is_ok_and(has_cancelled)
    }
}

/// The removals for which a block has not been examined.
struct Pending<'a> {
    requests: Vec<&'a Request>,
    /// The ID and the selectors of the retention.
    retention: Option<(String, Vec<Filter>)>,
    removal: Removal,
}

impl Pending<'_> {
    fn ids(&self) -> Vec<String> {
        self.requests
            .iter()
            .map(|request| request.id.to_string())
            .chain(self.retention.iter().map(|(id, _)| id.clone()))
            .collect()
    }

    /// Returns the block from which this one is made again, if a deletion cuts through its points.
    fn finer<'b>(&self, block: &FetchedBlock, all: impl Iterator<Item = &'b FetchedBlock>) -> Option<&'b FetchedBlock> {
        let is_cut = self.removal.deletions.iter().any(|deletion| widened(&block.meta, deletion).is_some());
        let copies =
            is_cut.then_some(all).into_iter().flatten().filter(|other| is_finer_copy(&other.meta, &block.meta));
        copies.max_by_key(|other| other.meta.resolution())
    }

    /// Returns the plan that writes the block again.
    fn plan(
        mut self,
        (key, block): (&GroupKey, &FetchedBlock),
        finer: Option<&FetchedBlock>,
        findings: Findings,
        due: &Due<'_>,
    ) -> Plan {
        // The next round removes the expired series.
        self.retention.take_if(|_| finer.is_some());
        let found = self.requests.iter().zip(&findings.deleted).filter(|(_, is_found)| **is_found);
        let deletions: BTreeSet<BlockId> = found.map(|(request, _)| request.id).collect();
        // The points that were made again beside an earlier deletion would otherwise look like ones that it has yet to remove.
        let done = due.requests.iter().map(|request| request.id.to_string()).filter(|id| is_done(block, id));
        let removed = Removed {
            ids: self.ids().into_iter().chain(done).collect(),
            edits: &deletions & due.edits,
            deletions,
            filters: self.retention.filter(|_| findings.has_expired()).map(|(_, filters)| filters),
        };
        // The unit is the one in which the block would be merged.
        let labels = if key.resolution == 0 { &key.labels } else { labels(&block.meta) }.clone();
        let rewrite = match finer {
            Some(finer) => Rewrite::Downsample(Arc::clone(&finer.meta)),
            None => Rewrite::Copy(Box::new((self.removal, findings))),
        };
        let task = Task::Remove(rewrite, removed);
        Plan { kind: Kind::Compact, labels, resolution: key.resolution, inputs: vec![block.clone()], task }
    }
}

impl Planner<'_> {
    /// Returns the rules of the retention for a block.
    pub(crate) fn retention_of(&self, block: &FetchedBlock) -> Vec<Rule<'_>> {
        self.rules.retention.rules(labels(&block.meta), block.meta.resolution(), block.meta.max_time, self.now)
    }

    /// Returns whether a block will be neither merged nor downsampled any more.
    fn is_settled(&self, key: &GroupKey, block: &FetchedBlock) -> bool {
        self.now > range_end(&block.meta, FORTNIGHT).saturating_add(SILENCE)
            && !self.is_needed(key, block, |coarse| !self.aside.contains(&coarse.meta.ulid))
            && !self.awaited_windows(key).contains(&block.meta.min_time.div_euclid(FORTNIGHT))
            && !self.compactions(key).plans.iter().any(|plan| plan.ids().contains(&block.meta.ulid))
    }

    fn pending<'a>(&self, key: &GroupKey, block: &FetchedBlock, due: &Due<'a>) -> Pending<'a> {
        let rules = self.retention_of(block);
        let filter = |rule: &Rule<'_>| Filter {
            matchers: rule.series.iter().map(Matcher::to_string).collect(),
            expired: rule.is_expired,
        };
        // A block whose series have all expired is marked for deletion.
        let is_mixed = rules.iter().any(|rule| rule.is_expired) && rules.iter().any(|rule| !rule.is_expired);
        let retention = is_mixed.then(|| {
            let filters: Vec<Filter> = rules.iter().map(filter).collect();
            (format!("{:016x}", xxh64(json!(filters).to_string().as_bytes(), 0)), filters)
        });
        let retention = retention.filter(|(id, _)| {
            !is_done(block, id) && !due.unrolled.contains(&block.meta.ulid) && self.is_settled(key, block)
        });
        let requests: Vec<&Request> = due.requests.iter().filter(|request| may_contain(block, request)).collect();
        // A deletion that does not apply is examined too, so that the block is recorded as done.
        let nothing = || Deletion { matchers: Vec::new(), range: TimeRange::EMPTY };
        let own = |request: &&Request| {
            let is_remade = due.remade.contains(&(block.meta.ulid, request.id));
            within_replicas(&request.deletion, block, &self.rules.replica_labels).filter(|_| !is_remade)
        };
        let deletions = requests.iter().map(|request| own(request).unwrap_or_else(nothing)).collect();
        Pending {
            removal: Removal { deletions, ..by_retention(if retention.is_some() { &rules } else { &[] }) },
            requests,
            retention,
        }
    }
}

impl Compactor<BucketStorage, BlockWorker> {
    /// Examines the blocks that may have deleted or expired series, and replaces those that do: one round of removal.
    pub(crate) async fn remove(&self, view: &View, due: &Due<'_>) -> Round {
        let planner = view.planner(&self.rules);
        let mut round = Round::default();
        let mut taken = Seats::new();
        let is_readable =
            |id: &BlockId| !planner.aside.contains(id) || view.exempt.contains(id) && !view.aside.contains_key(id);
        let blocks = view.groups.iter().flat_map(|(key, group)| group.blocks.iter().map(move |block| (key, block)));
        let blocks: Vec<_> = blocks.filter(|(_, block)| is_readable(&block.meta.ulid)).collect();
        for &(key, block) in &blocks {
            let pending = planner.pending(key, block, due);
            let finer = pending.finer(block, blocks.iter().map(|(_, other)| *other));
            let awaits_finer =
                finer.is_some_and(|finer| due.requests.iter().any(|request| may_contain(finer, request)));
            if pending.ids().is_empty() || awaits_finer {
                continue;
            }
            let step = self.stop.run_until_cancelled(self.examine(block, &pending)).await;
            round = round.plus(match step {
                None => break,
                Some(Ok(findings)) if findings.is_any() && due.is_outdated().await => return Round { again: 1, ..round },
                Some(Ok(findings)) if findings.is_any() => self.work_once(view, &pending.plan((key, block), finer, findings, due), &mut taken).await,
                Some(Ok(_)) => Round { done: 1, ..Round::default() },
                Some(Err(error)) => {
                    tracing::warn!(block = %block.meta.ulid, error = with_causes(error.as_ref()), "cannot search the block for deleted or expired series");
                    Round { failed: 1, ..Round::default() }
                }
            });
            if self.is_stale(view) {
                return Round { again: usize::from(round.has_progress()), ..round };
            }
        }
        round
    }

    /// Examines a block, and records it if nothing is found.
    async fn examine(&self, block: &FetchedBlock, pending: &Pending<'_>) -> anyhow::Result<Findings> {
        let BlockWorker { bucket, options } = &self.worker;
        let findings = examine(bucket, Arc::clone(&block.meta), pending.removal.clone(), options).await?;
        for id in if findings.is_any() { Vec::new() } else { pending.ids() } {
            self.storage.put(&format!("{}/removed-{id}", block.meta.ulid), "\n".into()).await?;
            self.has_changed();
        }
        Ok(findings)
    }
}
