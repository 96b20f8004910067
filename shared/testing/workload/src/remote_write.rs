//! Encodes requests of remote write 1.0.

use crate::{Mesh, blocks};
use farview_model::{Labels, Series, TimeRange};
use farview_proto::thanos::WriteRequest;
use farview_storeapi::query::series_to_proto;
use prost::Message;
use std::collections::HashMap;

/// Maximum number of series in a request: the default of Prometheus' `max_samples_per_send`.
const BATCH: usize = 2_000;

/// A request of remote write 1.0.
#[derive(Debug, Clone)]
pub struct Request {
    /// The compressed body.
    pub body: Vec<u8>,
    /// Number of samples, including stale markers.
    pub samples: usize,
    /// Time of the newest sample, in ms.
    pub time: i64,
}

impl Request {
    /// Encodes series.
    ///
    /// # Panics
    /// If the body would have more than 4 GiB.
    pub fn new(series: &[Series]) -> Self {
        let times = series.iter().flat_map(|it| it.timestamps.iter().chain(it.histograms.iter().map(|(t, _)| t)));
        let request =
            WriteRequest { timeseries: series.iter().map(series_to_proto).collect(), ..WriteRequest::default() };
        let body =
            snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).expect("the request is small enough");
        Self { body, samples: times.clone().count(), time: times.copied().max().unwrap_or(i64::MIN) }
    }
}

impl Mesh {
    /// Returns the requests with which a replica pushes its samples in `range`, in ms, with the external labels `labels`.
    ///
    /// As with Prometheus, the requests are in the order of time, and each sample has all labels of its series.
    pub fn remote_write(
        &self,
        labels: &[(&str, &str)],
        replica: usize,
        range: TimeRange,
    ) -> impl Iterator<Item = Request> + use<> {
        let mesh = *self;
        let external = Labels::from_pairs(labels.iter().copied());
        let mut known: HashMap<String, Vec<Labels>> = HashMap::new();
        blocks::windows(range, self.interval).flat_map(move |window| {
            let mut before = std::mem::take(&mut known);
            let mut series = Vec::new();
            for pod in mesh.scraped_pods(window) {
                let all = || pod.stored_series().iter().map(|labels| labels.with(&external)).collect();
                let labels: Vec<Labels> = before.remove(&pod.name).unwrap_or_else(all);
                series.extend(mesh.series_of(&pod, &labels, replica, window));
                known.insert(pod.name, labels);
            }
            series.chunks(BATCH).map(Request::new).collect::<Vec<_>>()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HOUR;
    use farview_storeapi::query::series_from_proto;
    use std::collections::BTreeSet;

    fn samples(series: Series) -> impl Iterator<Item = (i64, u64, Labels)> {
        let floats = series.timestamps.into_iter().zip(series.values);
        let all = floats.chain(series.histograms.into_iter().map(|(t, histogram)| (t, histogram.sum)));
        all.map(move |(t, value)| (t, value.to_bits(), series.labels.without(|name| name == "cluster")))
    }

    #[test]
    fn requests_have_each_sample_once() {
        let mesh = Mesh { classic: false, ..Mesh::SMALL };
        let range = TimeRange::new(1_234, 2 * HOUR);
        let mut sent = BTreeSet::new();
        let mut count = 0;
        for request in mesh.remote_write(&[("cluster", "edge")], 0, range) {
            let body = snap::raw::Decoder::new().decompress_vec(&request.body).unwrap();
            for series in WriteRequest::decode(&body[..]).unwrap().timeseries.into_iter().map(series_from_proto) {
                assert_eq!(series.labels.get("cluster"), Some("edge"));
                sent.extend(samples(series));
            }
            count += request.samples;
        }
        assert_eq!(sent.len(), count);
        assert!(sent == mesh.series(0, range).flat_map(samples).collect());
    }
}
