//! The catalog: numbered JSON objects that list the logs and the state of each cut. They are stored, so their format must stay readable.
//!
//! The next number is free only for a member that has read all entries before it. Therefore every entry was decided with knowledge of all
//! earlier ones, and the members need no lock.
//!
//! A lost entry would hide a log, and its number would be used again. Running members therefore write lost entries again, and a starting
//! member refuses a catalog that ends before its logs.

pub mod entries;

use crate::Explosion;
use crate::error::{JournalError, Result};
use crate::storage::{CATALOG, Storage, key, log_folder};
use crate::timing::{BLOCK_DURATION, elapsed};
use bytes::Bytes;
use farview_block::BlockId;
use farview_model::TimeRange;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const VERSION: u64 = 1;
/// Number of entries to read at a time at the start.
const CONCURRENT_READS: usize = 16;
/// Number of free numbers after the end of the catalog for which a starting member looks for logs.
const CHECKED_LOGS: u64 = 8;
/// A member that has not read the catalog for this time lists it again, long before the entries that it has missed are deleted.
const MAX_PAUSE: Duration = Duration::from_hours(24);

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    version: u64,
    /// Random, so that a member recognises its entry after a lost response. That of the first entry identifies the journal.
    id: String,
    /// By the clock of the bucket, in ms.
    time: i64,
    /// In the first entry: the time at which the journal was restored from a backup, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restored: Option<i64>,
    #[serde(flatten)]
    event: Event,
}

impl Entry {
    /// For the first entry, returns the text from which the sources of blocks are derived. After a restore, the bucket may have blocks of
    /// the same cuts with other samples. With equal sources, the new blocks would count as their duplicates.
    fn origin(&self) -> String {
        self.restored.map_or(self.id.clone(), |time| format!("{}-{time}", self.id))
    }

    fn to_json(&self) -> Bytes {
        serde_json::to_vec(self).expect("an entry has only numbers and texts").into()
    }
}

/// The content of an entry. A log has the number of its entry, and a cut has the number of its first log.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    /// The first entry.
    Journal {},
    /// A member starts a log.
    Log { cut: u64, window: i64, member: String },
    /// No more logs are added to a cut. A new member starts to read at the entry `from` of the newest such event. `newest_window` is the
    /// newest one with a closed cut, including this one. The ended series of the `explosions` leave the memory early.
    Close {
        cut: u64,
        late: bool,
        from: u64,
        newest_window: i64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        explosions: Vec<Explosion>,
    },
    /// A cut does not wait for a damaged segment any longer.
    Skip { cut: u64, log: u64, segment: u64 },
    /// The blocks of a cut are in the bucket. Their `sources` let a backup notice that one is lost. Earlier versions do not write them.
    Done {
        cut: u64,
        samples: u64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        sources: Vec<BlockId>,
    },
    /// The segments of a cut are deleted.
    Deleted { cut: u64 },
}

/// Logs of one window that are closed together. Each stream gets one block for a cut.
#[derive(Debug, Clone, Default)]
pub struct Cut {
    pub(crate) number: u64,
    pub(crate) window: i64,
    /// The name of the writer of each log.
    pub(crate) logs: BTreeMap<u64, String>,
    /// Whether an earlier cut may have the same window.
    pub(crate) is_late: bool,
    /// Log and number of the segments that the cut does not wait for.
    pub(crate) skipped: BTreeSet<(u64, u64)>,
    pub(crate) opened: i64,
    pub(crate) closed: Option<i64>,
    pub(crate) done: Option<i64>,
    /// Number of samples in its blocks.
    pub(crate) samples: u64,
    /// The series because of which it was closed early.
    pub(crate) explosions: Arc<[Explosion]>,
}

impl Cut {
    /// Returns its number, which is that of its first entry.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns whether its blocks have been written.
    pub fn is_done(&self) -> bool {
        self.done.is_some()
    }

    /// Returns the numbers of its logs.
    pub fn log_numbers(&self) -> impl Iterator<Item = u64> {
        self.logs.keys().copied()
    }

    /// Returns the times of its window.
    pub fn range(&self) -> TimeRange {
        TimeRange::new(self.window, self.window.saturating_add(BLOCK_DURATION - 1))
    }
}

/// The result of all entries before `next`.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) next: u64,
    /// The cuts whose segments are not deleted.
    pub(crate) cuts: BTreeMap<u64, Cut>,
    /// The first entry that a new member needs.
    pub(crate) from: u64,
    /// The time of the last entry by the clock of its writer, in ms.
    pub(crate) time: i64,
    newest_window: Option<i64>,
}

impl State {
    fn apply(&mut self, Entry { time, event, .. }: Entry) {
        let number = self.next;
        (self.next, self.time) = (number + 1, time);
        match event {
            Event::Journal {} => {}
            Event::Log { cut, window, member } => {
                if cut == number {
                    self.cuts.insert(cut, Cut { number, window, opened: time, ..Cut::default() });
                }
                self.change(cut, |cut| cut.logs.extend([(number, member)]));
            }
            Event::Close { cut, late, from, newest_window, explosions } => {
                (self.from, self.newest_window) = (from, Some(newest_window));
                self.change(cut, |cut| {
                    (cut.closed, cut.is_late, cut.explosions) = (Some(time), late, explosions.into())
                });
            }
            Event::Skip { cut, log, segment } => self.change(cut, |cut| cut.skipped.extend([(log, segment)])),
            Event::Done { cut, samples, .. } => self.change(cut, |cut| (cut.done, cut.samples) = (Some(time), samples)),
            Event::Deleted { cut } => drop(self.cuts.remove(&cut)),
        }
    }

    /// Changes a cut. It is unknown if it was deleted before this member started.
    fn change(&mut self, cut: u64, change: impl FnOnce(&mut Cut)) {
        self.cuts.entry(cut).and_modify(change);
    }

    /// Returns whether the segments of any cut are deleted. The first cut has the number 2, and is the first to be deleted.
    pub(crate) fn has_deleted_cuts(&self) -> bool {
        self.next > 2 && !self.cuts.contains_key(&2)
    }

    pub(crate) fn open_cut(&self, window: i64) -> Option<&Cut> {
        self.cuts.values().find(|cut| cut.window == window && cut.closed.is_none())
    }

    /// Returns a cut if its blocks are not written yet.
    pub(crate) fn undone(&self, cut: u64) -> Option<&Cut> {
        self.cuts.get(&cut).filter(|cut| cut.done.is_none())
    }

    pub(crate) fn new_log(&self, window: i64, member: &str) -> Event {
        Event::Log { cut: self.open_cut(window).map_or(self.next, |cut| cut.number), window, member: member.to_owned() }
    }

    /// Returns the event that closes a cut, if it is open.
    pub(crate) fn close(&self, cut: u64) -> Option<Event> {
        self.close_for(cut, &[])
    }

    /// Like [`Self::close`], for a cut that is closed because of these series.
    pub(crate) fn close_for(&self, cut: u64, explosions: &[Explosion]) -> Option<Event> {
        let window = self.cuts.get(&cut).filter(|cut| cut.closed.is_none())?.window;
        let newest_window = self.newest_window.unwrap_or(window).max(window);
        Some(Event::Close {
            cut,
            late: self.newest_window >= Some(window),
            from: *self.cuts.keys().next()?,
            newest_window,
            explosions: explosions.to_vec(),
        })
    }
}

/// The catalog of a journal, as far as this member has read it.
pub struct Catalog {
    pub(crate) storage: Arc<dyn Storage>,
    /// Set when the catalog has been read for the first time.
    id: Arc<OnceLock<String>>,
    first: OnceLock<Entry>,
    state: Mutex<Arc<State>>,
    /// The stored form of the entries that a new member needs.
    copies: Mutex<BTreeMap<u64, Bytes>>,
    /// The last time at which the catalog was read to its end, in ms.
    read_at: AtomicI64,
    /// Held while an entry is added. Otherwise, the tasks of this member would compete for each number.
    adding: tokio::sync::Mutex<()>,
}

impl Catalog {
    /// Creates a catalog that is not [open](Self::open) yet.
    pub fn new(storage: Arc<dyn Storage>) -> Self {
        let read_at = storage.now().into();
        Self {
            storage,
            id: Arc::default(),
            first: OnceLock::new(),
            copies: Mutex::default(),
            state: Mutex::default(),
            read_at,
            adding: Default::default(),
        }
    }

    /// Reads the catalog, and creates it if it does not exist.
    pub(crate) async fn open(&self) -> Result<()> {
        if self.read(1).await?.is_none() {
            self.create(1, Event::Journal {}).await?;
        }
        let first = self.read_existing(1).await?;
        self.load().await?;
        self.check_end().await?;
        self.id.get_or_init(|| self.first.get_or_init(|| first).id.clone());
        Ok(())
    }

    /// Fails if one of the next free numbers has a log.
    async fn check_end(&self) -> Result<()> {
        let next = self.state().next;
        let check = |number: u64| async move {
            let folder = log_folder(number);
            // Another member may have added both in the meantime.
            if self.storage.list(&folder).await?.is_empty() || self.read(number).await?.is_some() {
                return Ok(());
            }
            let reason = format!("it was deleted; restore it, or remove {folder} to give up the samples of that log");
            Err(JournalError::Damaged { key: key(CATALOG, number), reason })
        };
        stream::iter(next..next + CHECKED_LOGS).map(check).buffered(CONCURRENT_READS).try_collect().await
    }

    /// Writes the entries again if the bucket has lost the last one.
    pub(crate) async fn repair(&self) -> Result<()> {
        let state = self.state();
        self.copies.lock().retain(|number, _| *number == 1 || *number >= state.from);
        let last = key(CATALOG, state.next.saturating_sub(1));
        // After a long pause of this member, the others may have deleted it.
        if self.storage.get(&last).await?.is_some() || self.has_paused(self.storage.now()) {
            return Ok(());
        }
        tracing::error!(key = last, "the bucket has lost the end of the catalog, writing it again");
        let copies = self.copies.lock().clone();
        for (number, json) in copies {
            self.storage.create(&key(CATALOG, number), json).await?;
        }
        Ok(())
    }

    fn has_paused(&self, now: i64) -> bool {
        elapsed(self.read_at.load(Ordering::Relaxed), now) > MAX_PAUSE
    }

    /// See [`Entry::origin`].
    pub(crate) fn origin(&self) -> String {
        self.first.get().map(Entry::origin).unwrap_or_default()
    }

    pub(crate) fn created(&self) -> Option<i64> {
        self.first.get().map(|first| first.time)
    }

    /// Returns whether the bucket may have blocks for the window of a cut from the time before a restore.
    pub(crate) fn may_repeat(&self, cut: &Cut) -> bool {
        self.first.get().and_then(|first| first.restored) >= Some(cut.window)
    }

    /// Returns the random ID of the journal. It is empty until the catalog is open.
    pub fn id(&self) -> &str {
        self.id.get().map_or("", String::as_str)
    }

    /// Returns the place of [`Self::id`].
    pub fn shared_id(&self) -> Arc<OnceLock<String>> {
        Arc::clone(&self.id)
    }

    /// Reads the catalog without changing it. Returns the cuts whose segments are not deleted.
    ///
    /// # Errors
    /// [`JournalError`] if the bucket fails, or an entry is missing or damaged.
    pub async fn cuts(&self) -> Result<Vec<Cut>> {
        self.load().await?;
        let state = self.state();
        Ok(state.cuts.values().cloned().collect())
    }

    pub(crate) fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.lock())
    }

    /// Lists the catalog and reads it backwards, as far as the newest `close` requires.
    async fn load(&self) -> Result<()> {
        let last = self.storage.list(CATALOG).await?.last().map_or(1, |(number, _)| *number);
        let mut reads =
            stream::iter((1..=last).rev()).map(|number| self.read_existing(number)).buffered(CONCURRENT_READS);
        let mut entries = Vec::new();
        let mut first = last + 1;
        let mut needed = 1;
        while first > needed
            && let Some(entry) = reads.try_next().await?
        {
            if let Event::Close { from, .. } = entry.event {
                needed = needed.max(from);
            }
            first -= 1;
            entries.push(entry);
        }
        let mut loaded = State { next: first, ..State::default() };
        entries.into_iter().rev().for_each(|entry| loaded.apply(entry));
        let mut state = self.state.lock();
        if loaded.next > state.next {
            *state = Arc::new(loaded);
        }
        Ok(())
    }

    /// Reads the catalog to its end.
    pub(crate) async fn refresh(&self) -> Result<Arc<State>> {
        let now = self.storage.now();
        if self.has_paused(now) {
            self.load().await?;
        }
        loop {
            let number = self.state().next;
            let Some(entry) = self.read(number).await? else { break };
            self.advance(number, entry);
        }
        self.read_at.store(now, Ordering::Relaxed);
        Ok(self.state())
    }

    /// Adds the event that `decide` returns for the newest state, if any. Returns the number of its entry.
    pub(crate) async fn append(&self, decide: impl Fn(&State) -> Option<Event>) -> Result<Option<u64>> {
        let _turn = self.adding.lock().await;
        loop {
            let state = self.refresh().await?;
            let Some(event) = decide(&state) else { return Ok(None) };
            self.repair().await?;
            if let Some(entry) = self.create(state.next, event).await? {
                self.advance(state.next, entry);
                return Ok(Some(state.next));
            }
        }
    }

    fn advance(&self, number: u64, entry: Entry) {
        let mut state = self.state.lock();
        // Another task may have read the entry first.
        if state.next == number {
            Arc::make_mut(&mut state).apply(entry);
        }
    }

    /// Returns the entry, or `None` if the number is taken.
    async fn create(&self, number: u64, event: Event) -> Result<Option<Entry>> {
        let entry = Entry {
            version: VERSION,
            id: format!("{:032x}", rand::random::<u128>()),
            time: self.storage.now(),
            restored: None,
            event,
        };
        let json = entry.to_json();
        if !self.storage.create(&key(CATALOG, number), json.clone()).await? {
            return Ok(None);
        }
        self.copies.lock().insert(number, json);
        Ok(Some(entry))
    }

    async fn read(&self, number: u64) -> Result<Option<Entry>> {
        let key = key(CATALOG, number);
        let Some(json) = self.storage.get(&key).await? else { return Ok(None) };
        let entry = parse(&json).map_err(|reason| JournalError::Damaged { key, reason })?;
        // The response may share a much larger buffer.
        self.copies.lock().insert(number, Bytes::copy_from_slice(&json));
        Ok(Some(entry))
    }

    async fn read_existing(&self, number: u64) -> Result<Entry> {
        let reason = "it was deleted; restore it, and exclude farview/journal/ from the lifecycle rules of the bucket";
        self.read(number)
            .await?
            .ok_or_else(|| JournalError::Damaged { key: key(CATALOG, number), reason: reason.to_owned() })
    }
}

fn parse(json: &[u8]) -> Result<Entry, String> {
    let value: serde_json::Value = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    match value["version"].as_u64() {
        Some(version) if version > VERSION => Err(format!("it has version {version}; upgrade this member")),
        _ => serde_json::from_value(value).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_the_first_version_stay_readable() {
        let mut state = State { next: 1, ..State::default() };
        for event in [
            r#""journal":{}"#,
            r#""log":{"cut":2,"window":7200000,"member":"a"}"#,
            r#""log":{"cut":2,"window":7200000,"member":"b"}"#,
            r#""close":{"cut":2,"late":false,"from":2,"newest_window":7200000}"#,
            r#""log":{"cut":5,"window":7200000,"member":"a"}"#,
            r#""skip":{"cut":2,"log":3,"segment":9}"#,
            r#""done":{"cut":2,"samples":48}"#,
            r#""done":{"cut":2,"samples":48,"sources":["01KDVDNA00NYC1J7XCJNRTR7XD"]}"#,
            r#""deleted":{"cut":2}"#,
        ] {
            let json = format!(r#"{{"version":1,"id":"x","time":5,{event}}}"#);
            let entry = parse(json.as_bytes()).unwrap();
            assert_eq!(serde_json::to_string(&entry).unwrap(), json);
            state.apply(entry);
        }
        std::assert_matches!(state.close(5), Some(Event::Close { late: true, from: 5, .. }));
    }

    #[test]
    fn new_fields_are_ignored_and_new_versions_are_refused() {
        assert!(parse(br#"{"version":1,"id":"x","time":5,"new":1,"deleted":{"cut":2,"new":1}}"#).is_ok());
        assert!(parse(br#"{"version":2,"other":{}}"#).unwrap_err().contains("upgrade"));
    }
}
