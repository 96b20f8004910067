//! The end of a warning, which names the times for which data are missing. Users and query services read it.

use farview_model::TimeRange;
use jiff::Timestamp;

const FROM: &str = "; missing from ";
const UNTIL: &str = "; missing until ";

/// Returns the words that name the start of the first gap and the end of the last one. Each is left out unless it is within the requested range.
pub fn describe(gaps: &[TimeRange], requested: TimeRange) -> String {
    let from = gaps.iter().map(|gap| gap.mint).min().filter(|from| *from > requested.mint.max(0));
    let until = gaps.iter().map(|gap| gap.maxt).max().filter(|until| *until < requested.maxt);
    let text = |(words, t): (&str, Option<i64>)| Some(format!("{words}{}", Timestamp::from_millisecond(t?).ok()?));
    [(FROM, from), (UNTIL, until)].into_iter().filter_map(text).collect()
}

/// Returns the times that a warning names in the words of [`describe`], or all times.
pub fn parse(warning: &str) -> TimeRange {
    let time =
        |words| Some(warning.rsplit_once(words)?.1.split(';').next()?.parse::<Timestamp>().ok()?.as_millisecond());
    TimeRange::new(time(FROM).unwrap_or(i64::MIN), time(UNTIL).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_the_limits_that_are_within_the_request() {
        let gaps = [TimeRange::new(2_000, 3_000), TimeRange::new(5_000, 6_000)];
        let named = |mint, maxt| parse(&format!("lost{}", describe(&gaps, TimeRange::new(mint, maxt))));
        assert_eq!(named(0, 9_000), TimeRange::new(2_000, 6_000));
        assert_eq!(named(2_000, 9_000), TimeRange::new(i64::MIN, 6_000));
        assert_eq!(named(2_500, 5_500), TimeRange::ALL);
    }
}
