//! Finds out which metrics a ruler with remote write records, for which results it waits, which ones it has stored too early, and whether it still runs.
//!
//! Such a ruler need not be an endpoint of the query services, so it may be unable to announce them itself. But it writes its progress
//! beside its results, with a series for each rule that lacks data, and the series of [`corrections`].

use farview_head::{SeriesRef, Stream};
use farview_model::{Labels, METRIC_NAME, Matcher, Slots, TimeRange};
use farview_storeapi::notice::take_labels;
use farview_storeapi::{SenderInfo, corrections};
use std::collections::BTreeMap;

const PROGRESS: &str = "farview_rule_evaluated_timestamp_seconds";
/// Maximum age of the last series in which a running ruler names its rules, in ms.
const MAX_AGE: i64 = 5 * 60_000;
/// Time after which results that wait are announced, in ms.
const WAITING_AFTER: i64 = 20_000;
/// The longest `query_offset` that counts, in ms.
const MAX_OFFSET: i64 = 24 * 3_600_000;
/// The default interval of rules, in ms.
const DEFAULT_INTERVAL: i64 = 60_000;

/// Returns whether a ruler still writes a series with these times. One whose successor has another replica label does not end its series.
/// Earlier versions do not name their `interval`, which is in ms.
fn is_current(times: &[i64], interval: Option<i64>, now: i64) -> bool {
    let longest = || times.array_windows().map(|[first, second]| second - first).max();
    let interval = interval.or_else(longest).unwrap_or(DEFAULT_INTERVAL);
    times.last().is_some_and(|last| (now - last - WAITING_AFTER) / 2 <= interval)
}

/// Returns the results that wait, as senders with a backlog.
pub(super) fn waiting_results(stream: &Stream, slots: Slots, now: i64) -> Vec<SenderInfo> {
    let pairs = [(METRIC_NAME, PROGRESS), (SenderInfo::SKIPPED_LABEL, ""), (corrections::FORMER_LABEL, "")];
    let marks = stream.select(&pairs.map(|(name, value)| Matcher::equal(name, value)), TimeRange::ALL, slots);
    let describe = |mark: SeriesRef<'_>| {
        // Other series about the progress have a remark in parentheses.
        let name = mark.get("rule").filter(|name| !name.ends_with(')') && !mark.has_ended())?;
        // Relabelling may give the results another name.
        let metric = Labels::from_pairs([(METRIC_NAME, mark.get(corrections::METRIC_LABEL).unwrap_or(name))]);
        let affected = mark.get("missing_labels").and_then(take_labels).unwrap_or_default().0;
        let labels = affected.with(stream.external()).with(&metric);
        // The mark does not tell the kind of its rule.
        let alerts = labels.with(&Labels::from_pairs([(METRIC_NAME, "ALERTS"), ("alertname", name)]));
        let millis = |label| mark.get(label).and_then(|text| text.parse::<i64>().ok());
        let offset = millis(corrections::OFFSET_LABEL).unwrap_or(0);
        let recent = TimeRange::new(mark.range().maxt.saturating_sub(MAX_AGE), i64::MAX);
        let samples = super::targets::samples_of(stream, &mark.id(), recent);
        let complete = (samples.values.last()? * 1_000.0) as i64;
        (is_current(&samples.timestamps, millis(corrections::INTERVAL_LABEL), now)
            && now.saturating_sub(complete) >= WAITING_AFTER)
            .then(|| SenderInfo {
                name: format!("ruler@{:08x}", labels.hash64() as u32),
                labels,
                other_labels: vec![alerts],
                backlog_after: Some(complete.saturating_sub(offset.clamp(0, MAX_OFFSET))),
                ..SenderInfo::default()
            })
    };
    marks.iter().filter_map(describe).collect()
}

/// Returns an entry for each metric that such a ruler records. The ranges over which it derives one from others are unknown.
pub(super) fn recorded_metrics(stream: &Stream, slots: Slots, now: i64) -> Vec<SenderInfo> {
    let recent = TimeRange::new(now - MAX_AGE, i64::MAX);
    let describe = |mark: SeriesRef<'_>| {
        let reach = mark.get(corrections::DERIVED_LABEL).is_none().then_some(0);
        let metric = mark.get(corrections::METRIC_LABEL).filter(|_| mark.get("alertname").is_none())?;
        Some(SenderInfo::of_result(metric, reach))
    };
    stream
        .select(&[Matcher::equal(METRIC_NAME, corrections::PROGRESS)], recent, slots)
        .iter()
        .filter_map(describe)
        .collect()
}

/// Returns the rulers as steady senders, whose other labels are the metrics that they record. Each member can have some of these series.
pub(super) fn heartbeats(stream: &Stream, slots: Slots) -> Vec<SenderInfo> {
    let with_name = |metric: &str| stream.external().with(&Labels::from_pairs([(METRIC_NAME, metric)]));
    let hash = |text: &str| with_name(text).hash64() as u32;
    let mut all: BTreeMap<String, SenderInfo> = BTreeMap::new();
    for metric in [corrections::HEARTBEAT, corrections::PROGRESS] {
        let marks = stream.select(&[Matcher::equal(METRIC_NAME, metric)], TimeRange::ALL, slots);
        for mark in marks.iter() {
            let Some(writer) = mark.get(corrections::WRITER_LABEL) else { continue };
            let Some((of_labels, of_rules)) = writer.split_once('.') else { continue };
            let info = all.entry(writer.to_owned()).or_insert_with(|| SenderInfo {
                name: format!("ruler@{:08x}.{:08x}", hash(of_labels), hash(of_rules)),
                labels: with_name(corrections::HEARTBEAT),
                ..SenderInfo::default()
            });
            let last = mark.range().maxt;
            if metric == corrections::PROGRESS {
                let Some(results) = mark.get(corrections::METRIC_LABEL).map(with_name) else { continue };
                let alert = mark.get("alertname").map(|name| results.with(&Labels::from_pairs([("alertname", name)])));
                info.other_labels.extend(alert.into_iter().chain([results]));
            } else if mark.has_ended() {
                info.last_end = info.last_end.max(Some(last));
            } else if info.last_scrape < Some(last) {
                let offset = super::targets::samples_of(stream, &mark.id(), TimeRange::new(last, last)).values.pop();
                // Its results are missing from that much earlier.
                let offset = ((offset.unwrap_or(0.0) * 1_000.0) as i64).clamp(0, MAX_OFFSET);
                info.interval = corrections::HEARTBEAT_INTERVAL + offset;
                info.last_scrape = Some(last);
                info.next_scrape = Some(last.saturating_add(corrections::HEARTBEAT_INTERVAL));
                info.is_steady = true;
            }
        }
    }
    all.into_values().collect()
}

/// Returns the entries of [`SenderInfo::EARLY_RESULTS`] and [`SenderInfo::RENAMED_RESULTS`].
pub(super) fn wrong_results(stream: &Stream, slots: Slots) -> Vec<SenderInfo> {
    let describe = |mark: SeriesRef<'_>| {
        let [sender, from, until] = corrections::EARLY_LABELS.map(|name| mark.get(name));
        let times = TimeRange::new(from?.parse().ok()?, until?.parse().ok()?);
        let labels = take_labels(sender?)?.0.with(stream.external());
        (0 <= times.mint && times.mint < times.maxt && times.maxt < mark.range().maxt.saturating_add(MAX_AGE)).then(
            || match mark.metric_name() {
                corrections::RENAMED_RESULTS => SenderInfo::of_renamed_results(times),
                _ => SenderInfo::of_early_results(labels, times),
            },
        )
    };
    let select = |metric| stream.select(&[Matcher::equal(METRIC_NAME, metric)], TimeRange::ALL, slots);
    let marks = [corrections::EARLY_RESULTS, corrections::RENAMED_RESULTS].map(select);
    marks.iter().flat_map(|all| all.iter()).filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_of_a_ruler_that_has_missed_two_evaluations_is_outdated() {
        assert_eq!([65_000, 66_000].map(|now| is_current(&[0, 15_000], None, now)), [true, false]);
        assert!(is_current(&[0], None, 120_000));
        assert_eq!([620_000, 621_000].map(|now| is_current(&[0], Some(300_000), now)), [true, false]);
    }
}
