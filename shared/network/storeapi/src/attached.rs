//! The series that a ruler sends along with a query, because they are not stored. They count for this query alone.

use crate::query::{series_from_proto, series_to_proto};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use farview_model::Series;
use farview_proto::thanos::WriteRequest;
use prost::Message;

/// The parameter of the HTTP API that has the series.
pub const PARAMETER: &str = "farview_attached";
/// The parameter with series whose samples replace the stored ones of the same times. It has the same format.
pub const CORRECTIONS: &str = "farview_corrections";
/// The parameter with a selector for which the query service adds the [unstored results](crate::lists::UNSTORED_RESULTS) of all rulers.
/// It can be repeated. If there are no such results, the answer is empty and lacks the [`HEADER`].
pub const OF_RULERS: &str = "farview_unstored[]";
/// The parameter for which the query service adds the [corrected results](crate::lists::CORRECTED_RESULTS) of other rulers. Its value is a
/// number by which the asking ruler and its replicas recognise themselves. Without such results, the answer is as for [`OF_RULERS`].
pub const CORRECTED_FOR: &str = "farview_corrected_for";
/// The header by which a query service confirms that it has used them.
pub const HEADER: &str = "x-farview-attached";

/// Returns the value of [`PARAMETER`]: a message of remote write 1.0 in base64.
pub fn encode(series: &[Series]) -> String {
    let message = WriteRequest { timeseries: series.iter().map(series_to_proto).collect(), ..WriteRequest::default() };
    URL_SAFE_NO_PAD.encode(message.encode_to_vec())
}

/// Reads the value of [`PARAMETER`].
///
/// # Errors
/// The reason why it is invalid.
pub fn decode(text: &str) -> Result<Vec<Series>, String> {
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|error| error.to_string())?;
    let message = WriteRequest::decode(&bytes[..]).map_err(|error| error.to_string())?;
    let all: Vec<Series> = message.timeseries.into_iter().map(series_from_proto).collect();
    for series in &all {
        let is_sorted =
            series.timestamps.is_sorted_by(|a, b| a < b) && series.histograms.is_sorted_by(|a, b| a.0 < b.0);
        if !is_sorted || series.histograms.iter().any(|(_, histogram)| histogram.validate().is_err()) {
            return Err(format!("the samples of {} are invalid or out of order", series.labels));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_model::{Labels, STALE_NAN_BITS};

    #[test]
    fn a_stale_marker_keeps_its_bits_and_samples_out_of_order_are_refused() {
        let mut series = Series {
            labels: Labels::from_pairs([("a", "ü")]),
            timestamps: vec![1, 2],
            values: vec![0.1, f64::from_bits(STALE_NAN_BITS)],
            histograms: Vec::new(),
        };
        let decoded = decode(&encode(std::slice::from_ref(&series))).unwrap();
        assert_eq!((&decoded[0].labels, decoded[0].values[1].to_bits()), (&series.labels, STALE_NAN_BITS));
        series.timestamps.reverse();
        assert!(decode(&encode(&[series])).unwrap_err().contains("out of order"));
    }

    proptest::proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes: Vec<u8>) {
            let series = decode(&URL_SAFE_NO_PAD.encode(bytes)).unwrap_or_default();
            proptest::prop_assert!(series.iter().all(|one| one.timestamps.len() == one.values.len()));
        }
    }
}
