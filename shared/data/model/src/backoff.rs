//! The pause between attempts, which doubles with each failure.

use std::time::Duration;

/// Returns `first` doubled `times` times, but at most `longest`.
pub fn backoff(first: Duration, times: u32, longest: Duration) -> Duration {
    first.saturating_mul(2_u32.saturating_pow(times)).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_up_to_its_limit() {
        let seconds = |times| backoff(Duration::from_secs(3), times, Duration::from_secs(20)).as_secs();
        assert_eq!([0, 1, 2, 3, u32::MAX].map(seconds), [3, 6, 12, 20, 20]);
    }
}
