//! A member whose bucket has not answered since its start. It serves only the samples that its service [holds](Journal::hold) in memory.

use crate::error::Result;
use crate::{BLOCK_DURATION, Journal, compute};
use farview_model::Slots;
use farview_model::time::rfc3339_seconds;
use farview_storeapi::{Notice, notice};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The cuts of samples that are not stored have numbers from here on. The catalog never gets that far.
const UNSTORED: u64 = 1 << 62;
/// Time for which a query service may use an announcement.
const ANNOUNCEMENT_AGE: Duration = Duration::from_secs(15);

pub(crate) struct Opening {
    /// The start of the member, in ms.
    pub(crate) since: i64,
    /// The error of the last attempt.
    error: Mutex<String>,
    /// The newest cut with samples that are not stored; 0 if there is none.
    newest: AtomicU64,
    /// The last time at which the member has announced itself without its journal.
    announced: Mutex<Option<Instant>>,
}

impl Opening {
    pub(crate) fn new(since: i64) -> Self {
        Self {
            since,
            error: Mutex::new("the bucket has not answered yet".to_owned()),
            newest: AtomicU64::new(0),
            announced: Mutex::default(),
        }
    }
}

impl Journal {
    /// Checks the bucket and reads the catalog.
    ///
    /// # Errors
    /// [`JournalError`](crate::JournalError) if the bucket fails, may create an object twice, or has a damaged catalog.
    pub async fn open(&self) -> Result<()> {
        let opened = async {
            self.storage.check().await?;
            self.catalog.open().await
        };
        opened.await.inspect_err(|error| *self.opening.error.lock() = error.to_string())
    }

    /// Returns whether [`Self::open`] has succeeded.
    pub fn is_open(&self) -> bool {
        !self.catalog.id().is_empty()
    }

    /// Returns the time at which the journal was created, in ms, if it is open.
    pub fn created(&self) -> Option<i64> {
        self.catalog.created()
    }

    /// Like [`Self::is_open`], for an announcement. One without the journal lacks the slots, and the blocks that were taken over from Thanos.
    pub fn announce_if_open(&self) -> bool {
        let is_open = self.is_open();
        if !is_open {
            *self.opening.announced.lock() = Some(Instant::now());
        }
        is_open
    }

    /// Returns the reason why it is not open.
    pub fn opening_error(&self) -> Option<String> {
        (!self.is_open()).then(|| format!("the journal cannot be opened: {}", self.opening.error.lock()))
    }

    /// Describes the samples that answers lack while it is not open.
    pub(crate) fn opening_notice(&self) -> Option<Notice> {
        Some(self.lacks_earlier_samples(&self.opening_error()?))
    }

    /// Continues the [`Self::opening_notice`] for a client that names no slots, because it may still use an announcement of that time.
    pub(crate) fn announcement_notice(&self) -> Option<Notice> {
        let is_recent = self.opening.announced.lock().is_some_and(|time| time.elapsed() < ANNOUNCEMENT_AGE);
        (is_recent && self.is_open()).then(|| self.lacks_earlier_samples("the journal has just been opened"))
    }

    fn lacks_earlier_samples(&self, reason: &str) -> Notice {
        let since = rfc3339_seconds(self.opening.since);
        notice::journal_behind(None, &format!("before {since}, or to other members, may be missing: {reason}"))
    }

    /// Serves records that are not stored, for two to four hours. That is about the time for which stored ones stay in memory.
    pub fn hold(&self, records: &[u8]) {
        let cut = UNSTORED + (self.now() / BLOCK_DURATION).unsigned_abs();
        if self.opening.newest.fetch_max(cut, Ordering::Relaxed) < cut {
            self.head.retain(|other, _| other < UNSTORED || other + 1 >= cut);
        }
        if let Err(error) = self.head.add(cut, records, Slots::ALL) {
            tracing::error!(%error, "cannot keep samples in memory");
        }
    }

    /// Removes the records of [`Self::hold`], because they are stored.
    pub async fn release_held(&self) {
        if self.opening.newest.swap(0, Ordering::Relaxed) > 0 {
            let head = Arc::clone(&self.head);
            compute(move || head.retain(|cut, _| cut < UNSTORED)).await;
        }
    }
}
