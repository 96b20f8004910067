//! The state of a running query, with its limits and statistics.

use crate::annotations::{Annotations, Note};
use crate::answer::Answer;
use crate::answer::Timings;
use crate::ast::Span;
use crate::divide::Fragment;
use crate::error::Error;
use crate::grid::Grid;
use crate::options::{EngineOptions, QueryContext};
use crate::profile::Profile;
use crate::resolution::Choices;
use crate::source::Queryable;
use crate::tally::Tally;
use farview_model::Reservation;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Lets an operator evaluate a part of the series as a leaf would.
pub(crate) trait FragmentEngine: Sync {
    fn evaluate_fragment(
        &self,
        cx: &QueryContext,
        source: &dyn Queryable,
        fragment: &Fragment,
    ) -> Result<Answer, Error>;
}

/// The state that all operators of a query share.
pub(crate) struct Run<'a> {
    pub(crate) engine: &'a dyn FragmentEngine,
    pub(crate) options: &'a EngineOptions,
    /// The worker threads of the engine.
    pub(crate) pool: &'a rayon::ThreadPool,
    pub(crate) query: &'a QueryContext,
    pub(crate) source: &'a dyn Queryable,
    /// The text of the query, if available.
    pub(crate) text: Option<&'a str>,
    pub(crate) annotations: Annotations,
    pub(crate) counters: Arc<Counters>,
    pub(crate) tally: Tally,
    pub(crate) clock: Clock,
    pub(crate) lookback: i64,
    /// The grid of the whole query, to which `start()` and `step()` refer.
    pub(crate) outer: Grid,
    /// The requested end of the query, in ms, to which `end()` and `range()` refer. The last step may be earlier.
    pub(crate) end: i64,
    /// Whether this is an instant query.
    pub(crate) instant: bool,
    /// Positions of the selectors for which only counts and sums of histograms are needed.
    pub(crate) statistics: Vec<Span>,
    pub(crate) choices: Choices,
    pub(crate) profile: Profile,
}

impl Run<'_> {
    /// Calls `work` for each of `items`, whose samples take `bytes` bytes. Each thread gets one of the `spare` buffers.
    ///
    /// The calling thread works too. Workers spin for a while after each task, so it is cheaper to wake only those that are needed.
    pub(crate) fn in_parallel<T: Send, S: Default + Send>(
        &self,
        items: &mut [T],
        bytes: usize,
        spare: &mut Vec<S>,
        work: impl Fn(&mut S, &mut T) -> Result<(), Error> + Sync,
    ) -> Result<(), Error> {
        /// Number of parts for each thread at which all of them finish at about the same time.
        const PARTS: usize = 8;
        /// Size of the samples for which it pays to wake another worker, in bytes.
        const WORKER_BYTES: usize = 64 << 10;
        let threads = (1 + bytes / WORKER_BYTES).min(self.options().workers).min(items.len()).max(1);
        spare.resize_with(spare.len().max(threads), S::default);
        let (own, others) = spare[..threads].split_at_mut(1);
        if others.is_empty() {
            return items.iter_mut().try_for_each(|item| work(&mut own[0], item));
        }
        let parts = Mutex::new(items.chunks_mut(items.len().div_ceil(threads * PARTS)));
        let failure = Mutex::new(Ok(()));
        let help = |buffers: &mut S| {
            if let Err(error) =
                std::iter::from_fn(|| parts.lock().next()).flatten().try_for_each(|item| work(buffers, item))
            {
                *failure.lock() = Err(error);
            }
        };
        self.pool.in_place_scope(|scope| {
            others.iter_mut().for_each(|buffers| scope.spawn(|_| help(buffers)));
            help(&mut own[0]);
        });
        failure.into_inner()
    }

    /// Returns an error if the query was cancelled or has reached its deadline. It is cheap enough to be called for
    /// every batch.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.query.cancelled.load(Ordering::Relaxed) {
            return Err(Error::Cancelled);
        }
        match self.query.deadline {
            Some(deadline) if Instant::now() >= deadline => Err(Error::Timeout),
            _ => Ok(()),
        }
    }

    /// Reserves memory and samples before they are allocated.
    pub(crate) fn hold(&self, bytes: u64, samples: u64) -> Result<Hold, Error> {
        let mut hold = Hold { bytes: self.query.budget.reserve(0)?, samples: 0, counters: Arc::clone(&self.counters) };
        hold.grow(self, bytes, samples)?;
        Ok(hold)
    }

    fn count_held(&self, samples: u64) -> Result<(), Error> {
        let held = self.counters.held.fetch_add(samples, Ordering::Relaxed) + samples;
        self.counters.peak.fetch_max(held, Ordering::Relaxed);
        if held > self.options.max_samples as u64 { Err(Error::TooManySamples) } else { Ok(()) }
    }

    pub(crate) fn options(&self) -> &EngineOptions {
        self.options
    }

    /// Returns the step and the length of the query, in ms; 0 for an instant query.
    pub(crate) fn step_and_range(&self) -> (i64, i64) {
        if self.instant { (0, 0) } else { (self.outer.step, self.end.saturating_sub(self.outer.start)) }
    }

    pub(crate) fn note(&self, span: Span, note: Note<'_>) {
        note.add(&self.annotations, span);
    }
}

/// Memory held by an operator. Its bytes count towards the memory budget and its samples towards the sample limit until
/// it is dropped.
#[derive(Debug)]
pub(crate) struct Hold {
    bytes: Reservation,
    samples: u64,
    counters: Arc<Counters>,
}

impl Hold {
    /// Increases the held amount.
    pub(crate) fn grow(&mut self, run: &Run<'_>, bytes: u64, samples: u64) -> Result<(), Error> {
        self.bytes.grow(bytes)?;
        self.samples += samples;
        run.count_held(samples)
    }

    /// Releases the share of `passed` out of `all` columns, which the next operator has taken over.
    pub(crate) fn release_share(&mut self, passed: usize, all: usize) {
        let share = |amount: u64| (u128::from(amount) * passed as u128 / all.max(1) as u128) as u64;
        let samples = share(self.samples);
        self.samples -= samples;
        self.counters.held.fetch_sub(samples, Ordering::Relaxed);
        // A smaller size is never refused.
        let _ = self.bytes.resize(self.bytes.bytes() - share(self.bytes.bytes()));
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.counters.held.fetch_sub(self.samples, Ordering::Relaxed);
    }
}

/// Counters of a running query.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) samples_read: AtomicU64,
    pub(crate) series: AtomicU64,
    pub(crate) held: AtomicU64,
    pub(crate) peak: AtomicU64,
}

/// Measures the phases of a query.
#[derive(Debug)]
pub(crate) struct Clock(pub(crate) Mutex<(Instant, Timings)>);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(Mutex::new((Instant::now(), Timings::default())))
    }

    /// Adds the time since the end of the previous phase to the phase that ends now.
    pub(crate) fn ended(&self, part: impl FnOnce(&mut Timings) -> &mut Duration) {
        let (since, timings) = &mut *self.0.lock();
        let now = Instant::now();
        *part(timings) += now - *since;
        *since = now;
    }
}
