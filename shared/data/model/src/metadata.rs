//! Metric metadata, exemplars and statistics of a TSDB, as Prometheus' HTTP API returns them.

use crate::Labels;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Metadata of a metric.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct MetricMetadata {
    /// The type, such as `counter`.
    #[serde(rename = "type")]
    pub metric_type: String,
    /// The description.
    pub help: String,
    /// The unit.
    pub unit: String,
}

/// The exemplars of a series.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExemplarSeries {
    /// The labels of the series.
    pub series_labels: Labels,
    /// The exemplars, sorted by time.
    pub exemplars: Vec<Exemplar>,
}

/// An exemplar.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Exemplar {
    /// The labels, such as the ID of a trace.
    #[serde(default)]
    pub labels: Labels,
    /// The value of the sample.
    #[serde(deserialize_with = "number")]
    pub value: f64,
    /// The time in ms.
    #[serde(deserialize_with = "seconds")]
    pub timestamp: i64,
}

fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    Ok(String::deserialize(deserializer)?.parse().unwrap_or(f64::NAN))
}

fn seconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    Ok((f64::deserialize(deserializer)? * 1_000.0).round() as i64)
}

/// Statistics of the head of a TSDB, with the greatest entries of four tables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TsdbStatus {
    /// Totals. Clients of the HTTP API expect zeros if there are none.
    #[serde(serialize_with = "zeros_if_absent")]
    pub head_stats: Option<HeadStats>,
    /// Number of series of each metric.
    pub series_count_by_metric_name: Vec<Count>,
    /// Number of values of each label.
    pub label_value_count_by_label_name: Vec<Count>,
    /// Memory of the values of each label, in bytes.
    pub memory_in_bytes_by_label_name: Vec<Count>,
    /// Number of series with each label, as `name=value`.
    pub series_count_by_label_value_pair: Vec<Count>,
}

fn zeros_if_absent<S: Serializer>(head: &Option<HeadStats>, serializer: S) -> Result<S::Ok, S::Error> {
    head.unwrap_or_default().serialize(serializer)
}

/// Totals of the head of a TSDB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HeadStats {
    /// Number of series.
    pub num_series: u64,
    /// Number of different labels.
    pub num_label_pairs: i64,
    /// Number of chunks.
    pub chunk_count: i64,
    /// Time of the first sample in ms.
    pub min_time: i64,
    /// Time of the last sample in ms.
    pub max_time: i64,
}

/// An entry of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// The name that is counted.
    pub name: String,
    /// The number.
    pub value: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exemplars_have_their_time_in_seconds_and_their_value_as_text() {
        let json = r#"{"labels": {"trace_id": "1"}, "value": "6.5", "timestamp": 1600096945.479}"#;
        let exemplar: Exemplar = serde_json::from_str(json).unwrap();
        assert_eq!((exemplar.value, exemplar.timestamp), (6.5, 1_600_096_945_479));
    }
}
