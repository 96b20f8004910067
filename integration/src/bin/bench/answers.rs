//! Compares the answers of queries.

use anyhow::{Context, ensure};
use farview_model::Labels;
use serde_json::Value;
use std::collections::BTreeMap;

/// The greatest difference between answers from the same samples by the same rules.
pub(crate) const ROUNDING: f64 = 1e-9;
/// The same for rates of native histograms. Prometheus 3.5 extrapolates those of a new series below zero, and later versions do not.
pub(crate) const NATIVE: f64 = 1e-4;
/// The same if a second replica fills the gaps of the first one.
pub(crate) const REPLICAS: f64 = 0.02;

/// Returns the tolerance for the answers of a build over two replicas. After a gap, Thanos leaves out further samples.
pub(crate) fn for_replicas(build: &crate::builds::Build) -> f64 {
    if build.is_thanos() { 0.1 } else { REPLICAS }
}

/// The same for VictoriaMetrics, whose `rate` does not extrapolate, and reads the sample before its window. That moves the quantiles of
/// services with few requests.
pub(crate) const VICTORIA: f64 = 0.25;
/// The same for downsampled data, whose windows outlast the pods.
pub(crate) const DOWNSAMPLED: f64 = 0.25;

/// The finite floats of an answer, by series and time in ms.
#[derive(Debug, Default)]
pub(crate) struct Points(pub(crate) BTreeMap<Labels, BTreeMap<i64, f64>>);

impl Points {
    /// Parses the response to a query. It removes the external label that a plain Prometheus does not return.
    pub(crate) fn parse(body: &[u8]) -> anyhow::Result<Self> {
        let json: Value = serde_json::from_slice(body).with_context(|| String::from_utf8_lossy(body).into_owned())?;
        ensure!(json["status"] == "success", "{}", json["error"]);
        let point = |pair: &Value| {
            let value = pair[1].as_str()?.parse().ok().filter(|value: &f64| value.is_finite())?;
            Some(((pair[0].as_f64()? * 1e3).round() as i64, value))
        };
        let result = &json["data"]["result"];
        let mut all = Self::default();
        if json["data"]["resultType"] == "scalar" {
            all.0.insert(Labels::empty(), point(result).into_iter().collect());
        }
        for series in result.as_array().into_iter().flatten() {
            let Some(labels) = series["metric"].as_object() else { continue };
            let labels = labels.iter().filter(|(name, _)| *name != crate::servers::SERVER.0);
            let labels = Labels::from_pairs(labels.filter_map(|(name, value)| Some((name, value.as_str()?))));
            let pairs = series["values"].as_array().into_iter().flatten().chain([&series["value"]]);
            all.0.entry(labels).or_default().extend(pairs.filter_map(point));
        }
        all.0.retain(|_, points| !points.is_empty());
        Ok(all)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the greater of two shares: the sum of all deviations in the sum of all values of `self`, and the points that only one
    /// answer has in all points.
    pub(crate) fn difference(&self, other: &Self) -> f64 {
        let mut deviation = 0.0;
        let mut sum = 0.0;
        let mut common = 0;
        for (labels, points) in &self.0 {
            let Some(others) = other.0.get(labels) else { continue };
            for (value, theirs) in points.iter().filter_map(|(t, value)| Some((value, others.get(t)?))) {
                deviation += (value - theirs).abs();
                sum += value.abs();
                common += 1;
            }
        }
        let all = self.0.values().chain(other.0.values()).map(BTreeMap::len).sum::<usize>() - common;
        let share = |part: f64, whole: f64| if part == 0.0 { 0.0 } else { part / whole };
        share(deviation, sum).max(share((all - common) as f64, all as f64))
    }

    /// Returns the difference, or an error if it exceeds `tolerance`.
    pub(crate) fn compare(&self, other: &Self, tolerance: f64) -> anyhow::Result<f64> {
        let difference = self.difference(other);
        ensure!(
            difference <= tolerance,
            "the answer differs by {difference:.2e}, and the tolerance is {tolerance:e}; it has {} series, and the reference {}",
            other.0.len(),
            self.0.len()
        );
        Ok(difference)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn points(series: &[(&str, &str)]) -> Points {
        let result: Vec<_> =
            series.iter().map(|(job, value)| json!({"metric": {"job": job}, "value": [1, value]})).collect();
        Points::parse(json!({"status": "success", "data": {"result": result}}).to_string().as_bytes()).unwrap()
    }

    #[test]
    fn other_values_and_missing_or_additional_series_are_differences() {
        let reference = points(&[("a", "4"), ("b", "0")]);
        assert_eq!(reference.difference(&points(&[("b", "0"), ("a", "4"), ("c", "NaN")])), 0.0);
        assert_eq!(reference.difference(&points(&[("a", "5"), ("b", "0")])), 0.25);
        assert_eq!(reference.difference(&points(&[("a", "4")])), 0.5);
        assert_eq!(points(&[]).difference(&reference), 1.0);
        assert!(reference.compare(&points(&[("a", "4.001"), ("b", "0")]), ROUNDING).is_err());
    }
}
