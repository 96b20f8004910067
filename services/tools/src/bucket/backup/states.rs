//! The dated states of a backup. Each run records which blocks the bucket needed at its time, so that a restore can choose the day before an
//! accident. The states share their blocks.

use anyhow::Context;
use farview_block::deletions::Request;
use farview_block::lineage::sources;
use farview_block::{BlockId, BlockState, Inventory};
use farview_model::time::{BLOCK_DURATION, rfc3339};
use farview_objstore::Bucket;
use futures::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const FOLDER: &str = "farview/backups";
/// Maximum size of a state, in bytes. That is enough for two million blocks.
const MAX_BYTES: u64 = 64 << 20;
const READS_AT_ONCE: usize = 8;

/// The content of a bucket at one time.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::bucket) struct State {
    version: u32,
    /// In ms.
    pub(in crate::bucket) time: i64,
    /// The blocks and roll-ups.
    pub(in crate::bucket) blocks: BTreeSet<BlockId>,
    /// The open requests to delete series, as they are stored in a bucket.
    deletions: Vec<String>,
    /// The keys of the last objects of the journals in the backup. They hold only until the next state.
    #[serde(default)]
    pub(in crate::bucket) journal_ends: Vec<String>,
    /// The names of the journals whose members upload their blocks to the bucket.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(in crate::bucket) own_journals: BTreeSet<String>,
    /// The starts of the windows whose samples were only in journals, in ms. Their blocks are in later states. Earlier versions lack this.
    #[serde(default)]
    pub(in crate::bucket) open_windows: Option<BTreeSet<i64>>,
    /// The blocks that were marked for deletion, and have samples from the [`Self::open_windows`] of the previous state.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(in crate::bucket) for_earlier_states: BTreeSet<BlockId>,
    /// The blocks that the bucket has lost and not got back, by the time of the last state with them. An empty set stands for any block.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::bucket) lost_blocks: BTreeMap<i64, BTreeSet<BlockId>>,
    /// The only one of these times that earlier versions record.
    #[serde(default, skip_serializing)]
    lost_state: Option<i64>,
    /// Those of the blocks that the bucket lacks, because they were made from [lost segments](super::journals::lost).
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(in crate::bucket) unrestored: BTreeSet<BlockId>,
}

/// The states of a backup, the oldest first. They are read only when they are needed.
pub(in crate::bucket) struct States {
    backup: Bucket,
    pub(in crate::bucket) times: Vec<i64>,
}

fn key(time: i64) -> String {
    format!("{FOLDER}/{time}.json")
}

/// Describes the [`State::lost_blocks`] of one time.
pub(in crate::bucket) fn describe_loss(time: i64) -> String {
    let key = key(time);
    let time = rfc3339(time);
    format!(
        "the bucket has lost blocks of the state of {time}, so the newest state lacks them; run 'farview tools bucket restore \
         --state={time}', or remove {key} from the backup if they have expired or were removed on purpose"
    )
}

impl State {
    pub(in crate::bucket) fn new(time: i64, blocks: BTreeSet<BlockId>, deletions: &[Request]) -> Self {
        let deletions =
            deletions.iter().map(|request| String::from_utf8_lossy(&request.to_json()).into_owned()).collect();
        Self {
            version: 1,
            time,
            blocks,
            deletions,
            journal_ends: Vec::new(),
            own_journals: BTreeSet::new(),
            open_windows: None,
            for_earlier_states: BTreeSet::new(),
            lost_blocks: BTreeMap::new(),
            lost_state: None,
            unrestored: BTreeSet::new(),
        }
    }

    /// Returns the state of a backup that has none, because an older version has written it or its first run was interrupted.
    pub(in crate::bucket) fn of_all(backup: &Inventory) -> Self {
        let needed = backup.entries().filter(|entry| entry.state.is_in_use());
        let listed = backup.described().filter(|(entry, _)| entry.state != BlockState::Tombstone);
        let time = listed.map(|(_, block)| block.objects.modified).max().unwrap_or_default();
        Self::new(time, needed.map(|entry| entry.id).collect(), &backup.deletions.requests)
    }

    /// Returns the [`Self::lost_blocks`] that only earlier states have. A run that finds damage takes over the blocks of the previous state.
    pub(in crate::bucket) fn lacking_blocks(&self) -> impl Iterator<Item = (&i64, &BTreeSet<BlockId>)> {
        self.lost_blocks.iter().filter(|(_, ids)| ids.is_empty() || !ids.is_subset(&self.blocks))
    }

    /// Returns the blocks that the backup keeps together with this state.
    fn kept_blocks(&self) -> Vec<BlockId> {
        self.blocks.union(&self.for_earlier_states).copied().collect()
    }

    /// Returns whether a source of a block may have samples that were only in a journal at the time of this state.
    pub(super) fn was_in_journal(&self, source: BlockId) -> bool {
        let start = source.time();
        match &self.open_windows {
            Some(windows) => windows.contains(&start),
            None => start % BLOCK_DURATION == 0 && (self.time - 2 * BLOCK_DURATION..=self.time).contains(&start),
        }
    }

    pub(in crate::bucket) fn deletions(&self) -> impl Iterator<Item = Request> {
        self.deletions.iter().filter_map(|json| Request::parse(json.as_bytes()))
    }
}

impl States {
    pub(in crate::bucket) async fn list(backup: &Bucket) -> anyhow::Result<Self> {
        let time = |key: &str| key.rsplit('/').next()?.strip_suffix(".json")?.parse().ok();
        let mut times: Vec<i64> = backup.list(FOLDER).await?.iter().filter_map(|object| time(&object.key)).collect();
        times.sort_unstable();
        Ok(Self { backup: backup.clone(), times })
    }

    pub(in crate::bucket) async fn read(&self, time: i64) -> anyhow::Result<State> {
        let key = key(time);
        let state: Option<State> = serde_json::from_slice(&self.backup.get(&key, MAX_BYTES).await?).ok();
        let state = state.filter(|state| state.version == 1);
        let mut state = state.with_context(|| {
            format!("{key} in the backup is damaged or of a later version; remove it, or update Farview")
        })?;
        state.lost_blocks.extend(state.lost_state.take().map(|time| (time, BTreeSet::new())));
        Ok(state)
    }

    /// Returns the newest state, or an empty one.
    pub(in crate::bucket) async fn newest(&self) -> anyhow::Result<State> {
        match self.times.last() {
            Some(last) => self.read(*last).await,
            None => Ok(State::new(0, BTreeSet::new(), &[])),
        }
    }

    /// Describes the last objects of the journals that the backup has lost since its newest state.
    pub(in crate::bucket) async fn lost_journal_ends(&self) -> anyhow::Result<Vec<String>> {
        match self.newest().await {
            Ok(state) => super::journals::lost_ends(&self.backup, &state.journal_ends).await,
            Err(error) => Ok(vec![error.to_string()]),
        }
    }

    /// Describes the blocks that states need and that the backup lacks. An operator may remove [`State::unrestored`] ones.
    pub(in crate::bucket) async fn lost_blocks(&self) -> anyhow::Result<Vec<String>> {
        let mut problems = Vec::new();
        let mut last_needed = BTreeMap::new();
        let mut optional = BTreeSet::new();
        for time in &self.times {
            match self.read(*time).await {
                Ok(state) => {
                    last_needed.extend(state.kept_blocks().into_iter().map(|id| (id, *time)));
                    optional.extend(state.unrestored);
                }
                // `lost_journal_ends` reports the newest state.
                Err(error) => problems.extend((self.times.last() != Some(time)).then(|| error.to_string())),
            }
        }
        if !last_needed.is_empty() {
            let backup = Inventory::read(&self.backup).await?;
            last_needed.retain(|id, _| backup.block(*id).is_none() && !optional.contains(id));
        }
        problems.extend(last_needed.into_iter().map(|(id, time)| {
            let key = key(time);
            let time = rfc3339(time);
            format!("{id}: the state of {time} needs this block, but the backup lacks it; run 'backup' again, or remove {key} to give that state up")
        }));
        Ok(problems)
    }

    /// Returns the blocks of the states at these times.
    pub(in crate::bucket) async fn blocks(&self, times: &[i64]) -> anyhow::Result<BTreeSet<BlockId>> {
        let states = stream::iter(times).map(|time| self.read(*time)).buffered(READS_AT_ONCE);
        states.map_ok(|state| stream::iter(state.kept_blocks()).map(Ok)).try_flatten().try_collect().await
    }

    /// Returns the blocks of later states that have the samples which were only in journals at the time of `state`. The backup keeps only the
    /// newest journals.
    pub(in crate::bucket) async fn flushed_after(
        &self,
        state: &State,
        backup: &Inventory,
    ) -> anyhow::Result<BTreeSet<BlockId>> {
        let sources_of = |id: &BlockId| backup.blocks.blocks.get(id).map_or(&[][..], |block| sources(&block.meta));
        let from_journal = |id: &BlockId| sources_of(id).iter().copied().filter(|one| state.was_in_journal(*one));
        let mut known = BTreeSet::from_iter(state.blocks.iter().flat_map(from_journal));
        let mut found = BTreeSet::new();
        for time in self.times.iter().filter(|time| **time > state.time) {
            let later = self.read(*time).await?;
            let new =
                later.kept_blocks().into_iter().filter(|id| from_journal(id).any(|source| !known.contains(&source)));
            found.extend(new);
            known.extend(found.iter().flat_map(from_journal));
            let windows = state.open_windows.as_ref().zip(later.open_windows.as_ref());
            if windows.is_some_and(|(own, others)| own.is_disjoint(others)) {
                break;
            }
        }
        Ok(found)
    }

    /// Returns the time of the last state after `state` in which a deletion was open.
    pub(in crate::bucket) async fn last_with(&self, deletion: BlockId, state: &State) -> anyhow::Result<Option<i64>> {
        for time in self.times.iter().rev().take_while(|time| **time > state.time) {
            if self.read(*time).await?.deletions().any(|request| request.id == deletion) {
                return Ok(Some(*time));
            }
        }
        Ok(None)
    }

    /// Returns the deletions that were open only in the states after `state`. A state that cannot be read must not prevent a restore.
    pub(in crate::bucket) async fn deletions_after(&self, state: &State) -> Vec<Request> {
        let mut found = BTreeMap::new();
        for time in self.times.iter().filter(|time| **time > state.time) {
            let later = self.read(*time).await;
            found.extend(later.iter().flat_map(State::deletions).map(|request| (request.id, request)));
        }
        state.deletions().for_each(|request| drop(found.remove(&request.id)));
        found.into_values().collect()
    }

    /// Adds the newest state.
    pub(in crate::bucket) async fn add(&mut self, mut state: State) -> anyhow::Result<i64> {
        state.time = self.times.last().map_or(state.time, |last| state.time.max(last + 1));
        self.backup.put(&key(state.time), serde_json::to_vec(&state)?.into()).await?;
        self.times.push(state.time);
        Ok(state.time)
    }

    /// Divides the times into those of the states that a later one had replaced at the time `since`, and the others.
    pub(in crate::bucket) fn split(&self, since: i64) -> (&[i64], &[i64]) {
        self.times.split_at(self.times.partition_point(|time| *time <= since).saturating_sub(1))
    }

    pub(in crate::bucket) async fn delete(&self, time: i64) -> anyhow::Result<()> {
        Ok(self.backup.delete(&key(time)).await?)
    }
}
