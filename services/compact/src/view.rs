//! A snapshot of the bucket: its blocks and the claims on them.

use crate::claim::{self, Aside, Cache, Claim, Claims, Listed};
use crate::examined::may_contain;
use crate::group::{Groups, groups, is_live, is_tombstone, labels};
use crate::plan::{Plan, Planner, Rules};
use crate::storage::Storage;
use crate::streams::Streams;
use farview_block::filter::{self, Blocks, ExcludedBlocks};
use farview_block::{BlockError, BlockId, Fetched, FetchedBlock, Provenance, deletions};
use farview_config::TimeOrDuration;
use farview_model::relabel::RelabelAction;
use farview_model::{Matcher, RelabelConfig, TimeRange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Beginning of the text in a tombstone that another compactor has created.
pub(crate) const TAKEN_OVER: &str = "taken over from ";

/// The criteria by which a compactor selects its blocks.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    /// Relabelling rules for the external labels. A `hashmod` does not see the replica labels.
    pub(crate) rules: Vec<RelabelConfig>,
    pub(crate) min_time: TimeOrDuration,
    pub(crate) max_time: TimeOrDuration,
}

/// The state of the bucket.
#[derive(Debug, Clone, Default)]
pub(crate) struct View {
    /// Time of the bucket before the listings, ms.
    pub(crate) time: i64,
    pub(crate) claims: Claims,
    /// Everything that is in the bucket.
    pub(crate) fetched: Arc<Fetched>,
    /// Blocks that this compactor does not touch.
    pub(crate) excluded: ExcludedBlocks,
    pub(crate) groups: Groups,
    streams: Streams,
    /// Blocks that could not be compacted, and that an operator has to look at.
    pub(crate) aside: BTreeMap<BlockId, Aside>,
    /// The damage that jobs have found in blocks whose files are complete. The inputs of these blocks must stay.
    pub(crate) corrupt: BTreeMap<BlockId, String>,
    /// Blocks that an open deletion treats differently from others, so that they must not be mixed with those.
    pub(crate) exempt: BTreeSet<BlockId>,
    /// Blocks that are neither merged nor downsampled.
    unusable: BTreeSet<BlockId>,
}

impl View {
    /// Lists the claims before the blocks. In the opposite order, two results could contain the same block.
    pub(crate) async fn read<S: Storage>(
        storage: &S,
        cache: &Cache,
        selection: &Selection,
        rules: &Rules,
        is_idle: bool,
    ) -> Result<Self, BlockError> {
        let time = storage.now();
        let claims = claim::read_all(storage, cache).await?;
        let fetched = Arc::new(if is_idle { storage.blocks_at_rest().await? } else { storage.blocks().await? });
        let excluded = selection.excluded(&fetched, &rules.replica_labels, time);
        let own = fetched.blocks.values().filter(|block| !excluded.contains_key(&block.meta.ulid));
        let groups = groups(own, &rules.replica_labels);
        let streams = Streams::new(&groups, fetched.blocks.values(), &rules.replica_labels);
        let mut aside = claim::asides(&claims, time);
        aside.retain(|id, _| fetched.blocks.get(id).is_some_and(is_live));
        aside.retain(|_, aside| aside.memory.is_none_or(|limit| rules.memory <= limit));
        let corrupt = aside.values().filter(|aside| aside.command == mark_command(aside.block, "corrupt"));
        let corrupt = corrupt.map(|aside| (aside.block, aside.reason.clone())).collect();
        aside.extend(
            groups.values().flat_map(|group| &group.blocks).filter_map(incomplete).map(|found| (found.block, found)),
        );
        let mut exempt = exempt_blocks(storage, &groups).await?;
        exempt.extend(deleted_by_replica(storage, &groups, &rules.replica_labels).await?);
        let unusable = aside.keys().chain(&exempt).copied().collect();
        // With the mark, an operator has accepted that the block is damaged.
        let is_marked =
            |id: &BlockId| fetched.blocks.get(id).is_some_and(|block| block.objects.no_compact_mark.is_some());
        aside.retain(|id, aside| aside.memory.is_some() || !is_marked(id));
        Ok(Self { time, claims, fetched, excluded, groups, streams, aside, corrupt, exempt, unusable })
    }

    pub(crate) fn planner<'a>(&'a self, rules: &'a Rules) -> Planner<'a> {
        Planner { groups: &self.groups, streams: &self.streams, rules, aside: &self.unusable, now: self.time }
    }

    /// Returns the start of the time range of a claim's result, ms. If none of its inputs is known, returns the time in the ID of the result.
    pub(crate) fn start_of(&self, claim: &Claim) -> i64 {
        let inputs = claim.inputs.iter().filter_map(|id| self.fetched.blocks.get(id));
        inputs.map(|block| block.meta.min_time).min().unwrap_or_else(|| claim.result.time())
    }

    /// Returns whether the result of a claim may have lost its `meta.json`, and cannot be made again. `next` is the next plan for its unit.
    pub(crate) fn may_be_last_copy(&self, claim: &Claim, next: &Plan) -> bool {
        let planned = next.ids();
        let is_left = |id: &BlockId| planned.contains(id) || self.fetched.blocks.get(id).is_some_and(is_live);
        self.fetched.partial.get(&claim.result).is_some_and(|objects| objects.lacks_only_meta())
            && !claim.inputs.iter().all(is_left)
    }

    /// Returns whether a unit can be worked on.
    pub(crate) fn vacancy(&self, unit: &str, patience: i64) -> Vacancy {
        let Some(head) = self.claims.head(unit) else { return Vacancy::Free { number: 0, attempt: 0, aside: vec![] } };
        let claim = match &head.claim {
            Ok(claim) => claim,
            Err(reason) => return Vacancy::Unknown(reason.clone()),
        };
        let result = claim.result;
        let described = self.fetched.blocks.get(&result);
        if described.is_none() && self.fetched.failed.contains_key(&result) {
            return Vacancy::Unknown(format!("the description of its last result {result} cannot be read"));
        }
        // A marked block with an invalid meta.json is listed as a partial one.
        let is_invalid = self.fetched.corrupt.contains_key(&result)
            || self.fetched.partial.get(&result).is_some_and(|objects| objects.meta.is_some());
        if described.is_some() || is_invalid {
            let aborted = described.and_then(|block| Provenance::of(&block.meta).aborted);
            let attempt = if aborted.is_some_and(|why| why.starts_with(TAKEN_OVER)) { claim.attempt } else { 0 };
            let aside = claim.aside.iter().filter(|aside| self.unusable.contains(&aside.block)).cloned().collect();
            return Vacancy::Free { number: head.number, attempt, aside };
        }
        // Each attempt may take twice as long as the one before.
        let patience = patience.saturating_mul(1 << claim.attempt.saturating_sub(1).min(10));
        match self.time.saturating_sub(head.modified) > patience {
            true => Vacancy::Abandoned(Box::new(head.clone())),
            false => Vacancy::Busy(claim.owner.clone()),
        }
    }

    /// Returns the blocks that compactors other than Farview's have created since `start`, ms.
    pub(crate) fn foreign(&self, start: i64) -> Vec<BlockId> {
        let is_foreign = |block: &&FetchedBlock| {
            let meta = &block.meta;
            let written = block.objects.meta.as_ref().map_or(0, |object| object.modified);
            let is_result = meta.thanos.as_ref().is_some_and(|thanos| thanos.source.0 == "compactor");
            let is_own = || Provenance::of(meta).result == Some(meta.ulid) || is_tombstone(meta);
            is_result && written > start && !is_own()
        };
        self.fetched.blocks.values().filter(is_foreign).map(|block| block.meta.ulid).collect()
    }
}

/// Returns the blocks that are exempt from an open deletion. The bucket is asked only if some block is exempt from any.
async fn exempt_blocks<S: Storage>(storage: &S, groups: &Groups) -> Result<BTreeSet<BlockId>, BlockError> {
    let blocks = groups.values().flat_map(|group| &group.blocks).filter(|block| block.meta.compaction.level <= 1);
    let mut all: Vec<_> = blocks.map(|block| (block.meta.ulid, Provenance::of(&block.meta).exempt)).collect();
    all.retain(|(_, requests)| !requests.is_empty());
    let open = if all.is_empty() { Vec::new() } else { storage.list(deletions::OPEN).await? };
    let is_open = |id: &BlockId| open.iter().any(|object| object.key.ends_with(&format!("/{id}.json")));
    Ok(all.into_iter().filter(|(_, requests)| requests.iter().any(is_open)).map(|(id, _)| id).collect())
}

/// Returns the blocks that still have the samples of a deletion by a replica label. Merged replicas no longer have that label.
async fn deleted_by_replica<S: Storage>(
    storage: &S,
    groups: &Groups,
    replica_labels: &[String],
) -> Result<Vec<BlockId>, BlockError> {
    let has_replica = |block: &&FetchedBlock| replica_labels.iter().any(|name| labels(&block.meta).contains_key(name));
    let replicas = Vec::from_iter(groups.values().flat_map(|group| &group.blocks).filter(has_replica));
    let open = if replicas.is_empty() { Vec::new() } else { storage.list(deletions::OPEN).await? };
    let mut found = Vec::new();
    for object in open.iter().filter(|object| object.key.ends_with(".json")) {
        let request = match storage.get(&object.key).await {
            Err(error) if error.is_not_found() => None,
            bytes => deletions::Request::parse(&bytes?),
        };
        let names_replica = |matcher: &Matcher| replica_labels.iter().any(|name| name == matcher.name());
        if let Some(request) = request.filter(|request| request.deletion.matchers.iter().any(names_replica)) {
            found.extend(replicas.iter().filter(|block| may_contain(block, &request)).map(|block| block.meta.ulid));
        }
    }
    Ok(found)
}

/// Sets a block aside whose files are missing. A job could not tell this from a deletion, and would try again forever.
fn incomplete(block: &FetchedBlock) -> Option<Aside> {
    let id = block.meta.ulid;
    let damage = block.damage()?;
    Some(Aside {
        block: id,
        reason: format!("block {id} is corrupt: {damage}"),
        command: mark_command(id, "corrupt"),
        since: block.objects.modified.div_euclid(1_000),
        memory: None,
    })
}

/// Whether a unit can be worked on.
#[derive(Debug, Clone)]
pub(crate) enum Vacancy {
    /// Yes. The next claim has the next number.
    Free { number: u64, attempt: u32, aside: Vec<Aside> },
    /// Another compactor works on it.
    Busy(String),
    /// The compactor that worked on it has not renewed its claim for a long time.
    Abandoned(Box<Listed>),
    /// The last claim or its result cannot be read.
    Unknown(String),
}

impl Selection {
    fn excluded(&self, fetched: &Fetched, replica_labels: &[String], now: i64) -> ExcludedBlocks {
        let mut blocks: Blocks = fetched.blocks.clone();
        let mut taken = ExcludedBlocks::new();
        filter::by_time(&mut blocks, &mut taken, TimeRange::new(self.min_time.millis(now), self.max_time.millis(now)));
        // All replicas of a block have to be in the same shard.
        let adapted = |rule: &RelabelConfig| match rule.action() {
            RelabelAction::HashMod => rule.ignoring(replica_labels),
            _ => rule.clone(),
        };
        if !self.rules.is_empty() {
            filter::by_relabelling(&mut blocks, &mut taken, &Vec::from_iter(self.rules.iter().map(adapted)));
        }
        taken
    }
}

/// Returns the command by which an operator excludes a block from compaction.
pub(crate) fn mark_command(block: BlockId, details: &str) -> String {
    format!("farview tools bucket mark --marker=no-compact-mark.json --id={block} --details={details}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group::HOUR;
    use crate::testing::{block, id, labelled, planner, rules};

    #[test]
    fn a_takeover_spares_a_result_without_meta_json_that_cannot_be_made_again() {
        let rules = rules();
        let blocks =
            Vec::from_iter((1..=8).map(|n| block(n, i64::from(n - 1) * 2 * HOUR, i64::from(n) * 2 * HOUR, &[n])));
        let groups = groups(&blocks, &rules.replica_labels);
        let planner = planner(&groups, &rules, 100 * HOUR);
        let plan = groups.keys().flat_map(|key| planner.compactions(key).plans).next().unwrap();
        for (input, is_spared) in [(plan.ids()[0], false), (id(50), true)] {
            let claim = Claim { inputs: vec![input], ..claim::new(&plan, id(99), "other", 1, Vec::new()) };
            let unit = plan.units().into_iter().next().unwrap().name();
            let claims = Claims { listed: vec![claim::Listed { unit, number: 1, modified: 0, claim: Ok(claim) }] };
            let partial = [(id(99), Arc::clone(&blocks[0].objects))].into();
            let fetched = Arc::new(Fetched { partial, ..Fetched::default() });
            let view = View { time: 100 * HOUR, claims, fetched, ..View::default() };
            assert_eq!(crate::work::seats(&view, &plan, HOUR).is_ok(), is_spared);
        }
    }

    #[test]
    fn a_selector_sees_replica_labels_except_in_a_hash() {
        let block = |n: u32| labelled(n, 0, 1, &[n], &[("cluster", "east"), ("replica", &format!("r{n}"))]);
        let fetched = Fetched { blocks: (0..8).map(|n| (id(n), block(n))).collect(), ..Fetched::default() };
        let excluded = |rules: &str| {
            let bucket = "--objstore.config={type: FILESYSTEM, config: {directory: bucket}}".to_owned();
            let flags = vec![bucket, format!("--selector.relabel-config={rules}")];
            let selection = farview_config::parse::<crate::Config>(flags).unwrap().bucket.source.selection().unwrap();
            selection.excluded(&fetched, &["replica".to_owned()], 0).len()
        };
        assert_eq!(excluded("[{action: drop, source_labels: [replica], regex: 'r[01]'}]"), 2);
        assert_eq!(excluded("[{action: keep, source_labels: [cluster, replica], regex: 'east;r[01]'}]"), 6);
        let hash = "{action: hashmod, source_labels: [cluster, replica], target_label: shard, modulus: 2}";
        let mut shards = [0, 1]
            .map(|shard| excluded(&format!("[{hash}, {{action: keep, source_labels: [shard], regex: '{shard}'}}]")));
        shards.sort_unstable();
        assert_eq!(shards, [0, 8]);
        let both = "{action: drop, source_labels: [shard, replica], regex: '[01];r0'}";
        assert_eq!(excluded(&format!("[{hash}, {both}]")), 1);
    }
}
