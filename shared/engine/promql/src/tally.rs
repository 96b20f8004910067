//! Counts the samples that a query processes, in total and per step, in the same way as Prometheus.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The steps of the query to which the samples of an operator are attributed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scope {
    /// Multiplier of the samples. The samples of an expression that is evaluated once for all steps count at each step.
    times: u64,
    steps: Steps,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Steps {
    /// The steps of the operator, which are those of the query.
    Own,
    /// All steps.
    Every,
    /// The last step. This is used for a subquery whose points are the result of the query.
    Last,
}

/// The counters of one query.
#[derive(Debug)]
pub(crate) struct Tally {
    total: AtomicU64,
    /// Number of samples in the windows of each step; empty if per-step statistics are disabled.
    steps: Vec<AtomicU64>,
    /// Number of samples read from the source for each step.
    read: Vec<AtomicU64>,
    /// The scope of the operator that is being built.
    scope: Mutex<Scope>,
}

impl Tally {
    /// Creates the counters of a query with this number of steps; 0 if only the total is needed.
    pub(crate) fn new(steps: usize) -> Self {
        let counters = || (0..steps).map(|_| AtomicU64::new(0)).collect();
        Self {
            total: AtomicU64::new(0),
            steps: counters(),
            read: counters(),
            scope: Mutex::new(Scope { times: 1, steps: Steps::Own }),
        }
    }

    /// Returns the scope of the operator that is being built.
    pub(crate) fn scope(&self) -> Scope {
        *self.scope.lock()
    }

    /// Builds an expression that is evaluated once for `count` steps.
    pub(crate) fn invariant<T>(&self, count: usize, build: impl FnOnce() -> T) -> T {
        self.within(build, |scope| Scope {
            times: scope.times * count as u64,
            steps: if scope.steps == Steps::Own { Steps::Every } else { scope.steps },
        })
    }

    /// Builds the inner expression of a subquery in a range function. Its samples are not counted, but the points of
    /// the subquery are.
    pub(crate) fn uncounted<T>(&self, build: impl FnOnce() -> T) -> T {
        self.within(build, |_| Scope { times: 0, steps: Steps::Last })
    }

    /// Builds the inner expression of a subquery whose points are the result of the query.
    pub(crate) fn subquery<T>(&self, build: impl FnOnce() -> T) -> T {
        let last = |steps| if steps == Steps::Own { Steps::Last } else { steps };
        self.within(build, |scope| Scope { steps: last(scope.steps), ..scope })
    }

    /// Builds an expression in another scope.
    pub(crate) fn within<T>(&self, build: impl FnOnce() -> T, change: impl FnOnce(Scope) -> Scope) -> T {
        let outer = self.scope();
        *self.scope.lock() = change(outer);
        let built = build();
        *self.scope.lock() = outer;
        built
    }

    /// Adds the samples that one series has in all windows. `each` must call its argument with each step of the
    /// operator and the number of samples at that step.
    pub(crate) fn add(&self, scope: Scope, samples: u64, each: impl FnOnce(&mut dyn FnMut(usize, u64))) {
        let all = samples * scope.times;
        self.total.fetch_add(all, Ordering::Relaxed);
        let count = |step: &AtomicU64, samples| step.fetch_add(samples, Ordering::Relaxed);
        match (scope.steps, &self.steps[..]) {
            (_, []) => {}
            (Steps::Own, steps) => each(&mut |k, samples| {
                steps.get(k).map(|step| count(step, samples));
            }),
            (Steps::Every, steps) => steps.iter().for_each(|step| {
                count(step, all / steps.len() as u64);
            }),
            (Steps::Last, [.., last]) => {
                count(last, all);
            }
        }
    }

    /// Attributes samples that were read from the source to the steps. `each` is used as in [`Tally::add`].
    pub(crate) fn read(&self, scope: Scope, samples: u64, each: impl FnOnce(&mut dyn FnMut(usize, u64))) {
        let Some(last) = self.read.len().checked_sub(1) else { return };
        let mut count = |step: usize, samples: u64| {
            self.read[step.min(last)].fetch_add(samples, Ordering::Relaxed);
        };
        match scope.steps {
            Steps::Every => count(0, samples),
            Steps::Last => count(last, samples),
            Steps::Own => each(&mut count),
        }
    }

    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub(crate) fn steps(&self) -> Vec<u64> {
        self.steps.iter().map(|step| step.load(Ordering::Relaxed)).collect()
    }

    pub(crate) fn steps_read(&self) -> Vec<u64> {
        self.read.iter().map(|step| step.load(Ordering::Relaxed)).collect()
    }
}
