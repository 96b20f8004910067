//! Decides when to send a second read: if the first one takes longer than most reads did, and few second reads were sent recently.

use parking_lot::Mutex;
use std::time::Duration;

/// Number of recent reads whose durations are recorded.
const WINDOW: usize = 128;
/// Minimum number of recorded reads before any second read is sent.
const MIN_READS: usize = 32;
/// Minimum time to wait for the first read: a new request would hardly be faster.
const MIN_DELAY: Duration = Duration::from_millis(20);
/// Number of successful reads for each second read that is allowed.
const READS_PER_HEDGE: u32 = 20;

/// Records the durations of reads.
#[derive(Debug)]
pub(crate) struct Hedge {
    /// Quantile of the recorded durations after which a second read is sent, between 0 and 1.
    quantile: f64,
    state: Mutex<Latencies>,
}

#[derive(Debug, Default)]
struct Latencies {
    recent: Vec<Duration>,
    next: usize,
    credit: u32,
}

impl Hedge {
    pub(crate) fn new(quantile: f64) -> Self {
        Self { quantile: quantile.clamp(0.5, 0.999), state: Mutex::default() }
    }

    /// Records the duration of a read.
    pub(crate) fn record(&self, time: Duration) {
        let mut state = self.state.lock();
        if state.recent.len() < WINDOW {
            state.recent.push(time);
        } else {
            let at = state.next;
            state.recent[at] = time;
        }
        state.next = (state.next + 1) % WINDOW;
        state.credit = (state.credit + 1).min(10 * READS_PER_HEDGE);
    }

    /// Returns how long to wait for the first read, or `None` if too few reads have been recorded.
    pub(crate) fn delay(&self) -> Option<Duration> {
        let state = self.state.lock();
        if state.recent.len() < MIN_READS {
            return None;
        }
        let mut sorted = state.recent.clone();
        sorted.sort_unstable();
        let at = (sorted.len() as f64 * self.quantile) as usize;
        Some(sorted[at.min(sorted.len() - 1)].max(MIN_DELAY))
    }

    /// Returns whether a second read is allowed, and counts it.
    pub(crate) fn try_hedge(&self) -> bool {
        let mut state = self.state.lock();
        let earned = state.credit >= READS_PER_HEDGE;
        if earned {
            state.credit -= READS_PER_HEDGE;
        }
        earned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_is_a_quantile_of_recent_reads_and_second_reads_are_limited() {
        let hedge = Hedge::new(0.9);
        assert!(hedge.delay().is_none() && !hedge.try_hedge());
        for i in 0..100 {
            hedge.record(Duration::from_millis(i * 10));
        }
        assert_eq!(hedge.delay(), Some(Duration::from_millis(900)));
        let spent = (0..100).filter(|_| hedge.try_hedge()).count();
        assert_eq!(spent, 5);
        for _ in 0..WINDOW {
            hedge.record(Duration::from_micros(10));
        }
        assert_eq!(hedge.delay(), Some(MIN_DELAY));
    }
}
