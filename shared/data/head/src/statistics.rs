//! Statistics of the series in memory, as Prometheus reports them for its head.

use crate::{Selection, SeriesRef, Stream};
use farview_model::metadata::{Count, HeadStats, TsdbStatus};
use farview_model::{METRIC_NAME, Slots, TimeRange};
use hashbrown::HashMap;
use std::cmp::Reverse;
use std::sync::Arc;

/// Returns the statistics of the series of `streams` in `slots`, with the `limit` greatest entries of each table.
pub fn statistics(streams: &[Arc<Stream>], slots: Slots, limit: usize) -> TsdbStatus {
    let surveys: Vec<_> = streams.iter().map(|stream| stream.select(&[], TimeRange::ALL, slots)).collect();
    let all = surveys.iter().flat_map(Selection::iter);
    let mut pairs: HashMap<(&str, &str), u64> = HashMap::new();
    for pair in all.clone().flat_map(SeriesRef::pairs) {
        *pairs.entry(pair).or_default() += 1;
    }
    let (mut values, mut bytes): (HashMap<&str, u64>, HashMap<&str, u64>) = Default::default();
    for (&(name, value), series) in &pairs {
        *values.entry(name).or_default() += 1;
        *bytes.entry(name).or_default() += (name.len() + value.len()) as u64 * series;
    }
    let range = all.clone().fold(TimeRange::EMPTY, |all, series| all.union(series.range()));
    let head_stats = Some(HeadStats {
        num_series: all.count() as u64,
        num_label_pairs: pairs.len() as i64,
        chunk_count: streams.iter().map(|stream| stream.count_chunks(slots) as i64).sum(),
        min_time: range.mint,
        max_time: range.maxt,
    });
    let metrics =
        pairs.iter().filter(|((name, _), _)| *name == METRIC_NAME).map(|((_, value), count)| (*value, *count));
    TsdbStatus {
        head_stats,
        series_count_by_metric_name: greatest(metrics, limit, str::to_owned),
        label_value_count_by_label_name: greatest(values, limit, str::to_owned),
        memory_in_bytes_by_label_name: greatest(bytes, limit, str::to_owned),
        series_count_by_label_value_pair: greatest(pairs, limit, |(name, value)| format!("{name}={value}")),
    }
}

fn greatest<K: Ord>(table: impl IntoIterator<Item = (K, u64)>, limit: usize, name: impl Fn(K) -> String) -> Vec<Count> {
    let mut entries: Vec<_> = table.into_iter().map(|(key, value)| (Reverse(value), key)).collect();
    entries.sort_unstable();
    entries.into_iter().take(limit).map(|(Reverse(value), key)| Count { name: name(key), value }).collect()
}
