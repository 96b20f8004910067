//! A member of a journal.

use crate::opening::Opening;
use crate::owner::Progress;
use crate::tails::Tails;
use crate::writer::Inbox;
use crate::{Blocks, Catalog, JournalMetrics, Peers, Storage, Timing};
use farview_head::Head;
use farview_model::Slots;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use tokio::sync::{Mutex, Notify, watch};

/// The parts from which a member is built.
pub struct JournalParts {
    /// The unique name of the member.
    pub name: String,
    /// The catalog of its journal.
    pub catalog: Catalog,
    /// The other members.
    pub peers: Arc<dyn Peers>,
    /// The destination of cuts.
    pub blocks: Arc<dyn Blocks>,
    /// The memory for the series of its slots.
    pub head: Head,
    /// The intervals and delays.
    pub timing: Timing,
    /// Its metrics.
    pub metrics: JournalMetrics,
}

/// A member of a journal. It works only after [`Journal::open`], and while [`Journal::run`] runs.
pub struct Journal {
    pub(crate) name: String,
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) catalog: Catalog,
    pub(crate) peers: Arc<dyn Peers>,
    pub(crate) blocks: Arc<dyn Blocks>,
    pub(crate) head: Arc<Head>,
    pub(crate) timing: Timing,
    pub(crate) metrics: JournalMetrics,
    pub(crate) inbox: Inbox,
    pub(crate) tails: Tails,
    pub(crate) progress: watch::Sender<Arc<Progress>>,
    /// Starts the next round early.
    pub(crate) round_wanted: Notify,
    /// Held while the blocks of a cut are written.
    pub(crate) cutting: Mutex<()>,
    pub(crate) opening: Opening,
    /// The latest acknowledgement of the records in memory that no [view](farview_head::View) can hide, in Unix ms.
    pub(crate) added_unhidden: AtomicI64,
    /// The time of the last call of [`Self::flush`], in Unix ms.
    pub(crate) flushed_at: AtomicI64,
}

impl Journal {
    /// Creates a member that holds no slots yet.
    pub fn new(JournalParts { name, catalog, peers, blocks, head, timing, metrics }: JournalParts) -> Self {
        Self {
            opening: Opening::new(catalog.storage.now()),
            name,
            storage: Arc::clone(&catalog.storage),
            catalog,
            peers,
            blocks,
            head: Arc::new(head),
            timing,
            metrics,
            inbox: Inbox::default(),
            tails: Tails::default(),
            progress: watch::Sender::default(),
            round_wanted: Notify::new(),
            cutting: Mutex::default(),
            added_unhidden: AtomicI64::new(i64::MIN),
            flushed_at: AtomicI64::new(0),
        }
    }

    /// Writes segments, holds the series of the slots in `held`, and turns cuts into blocks. Calls `loaded` with the slots that it can
    /// serve. It does not return, and can be dropped at any point.
    pub async fn run(&self, held: watch::Receiver<Option<Slots>>, loaded: impl Fn(Slots)) {
        tokio::join!(biased; self.write_segments(), self.own(held, loaded), self.keep_up(), self.keep_snapshots(), self.watch_clocks());
    }

    /// Returns the time by the clock of the bucket, in ms since the epoch.
    pub fn now(&self) -> i64 {
        self.storage.now()
    }

    /// Returns the series in memory.
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Returns the slots whose series are in memory.
    pub fn slots(&self) -> Slots {
        self.progress.borrow().reader.slots
    }

    /// Returns the estimated memory of the series after the last round, in bytes.
    pub fn memory(&self) -> u64 {
        self.metrics.memory.get() as u64
    }
}
