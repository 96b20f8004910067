//! Reads answers in the JSON format of Prometheus' HTTP API.

use super::histogram::JsonHistogram;
use super::number::Number;
use super::{Answer, Failure};
use farview_model::Labels;
use farview_model::number::parse_float;
use farview_rules::Sample;
use reqwest::StatusCode;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::HashMap;
use std::sync::Arc;

#[derive(Deserialize)]
struct Envelope {
    data: Option<Data>,
    #[serde(default)]
    error: String,
    warnings: Option<Vec<String>>,
    infos: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Data {
    #[serde(rename = "resultType")]
    kind: String,
    result: Option<Items>,
    /// The causes of the warnings and infos, by their texts.
    #[serde(default)]
    notices: HashMap<String, String>,
}

#[derive(Deserialize)]
struct Row {
    metric: Labels,
    value: Option<(f64, Number)>,
    #[serde(default)]
    values: Vec<(f64, Number)>,
    histogram: Option<(f64, JsonHistogram)>,
    #[serde(default)]
    histograms: Vec<(f64, JsonHistogram)>,
}

/// An element of `result`. A scalar is a list of its time and its value.
enum Item {
    Row(Row),
    Time(f64),
    Value(Option<f64>),
}

struct ItemVisitor;

impl<'de> Visitor<'de> for ItemVisitor {
    type Value = Item;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a series, a time or a value")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Item, A::Error> {
        Row::deserialize(MapAccessDeserializer::new(map)).map(Item::Row)
    }

    fn visit_f64<E>(self, time: f64) -> Result<Item, E> {
        Ok(Item::Time(time))
    }

    fn visit_u64<E>(self, time: u64) -> Result<Item, E> {
        Ok(Item::Time(time as f64))
    }

    fn visit_str<E>(self, text: &str) -> Result<Item, E> {
        Ok(Item::Value(parse_float(text)))
    }
}

impl<'de> Deserialize<'de> for Item {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_any(ItemVisitor)
    }
}

/// The samples of `result`. Each row is converted when it has been read, because rows are much larger than samples.
#[derive(Default)]
struct Items {
    samples: Vec<Sample>,
    problem: Option<String>,
}

fn millis(seconds: f64) -> i64 {
    (seconds * 1_000.0).round() as i64
}

impl Items {
    fn add(&mut self, Row { metric: labels, value, values, histogram, histograms }: Row) {
        let floats = value.into_iter().chain(values);
        self.samples.extend(floats.map(|(t, value)| Sample::float(labels.clone(), millis(t), value.0)));
        for (t, histogram) in histogram.into_iter().chain(histograms) {
            match histogram.rebuild().map(Arc::new) {
                None => {
                    self.problem = Some(format!(
                        "{labels} is a histogram with custom buckets, which the HTTP API does not return completely; set --grpc-query-endpoint"
                    ))
                }
                histogram => self.samples.push(Sample { labels: labels.clone(), t: millis(t), value: 0.0, histogram }),
            }
        }
    }
}

impl<'de> Visitor<'de> for Items {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: serde::de::SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        let mut time = 0;
        while let Some(item) = list.next_element()? {
            match item {
                Item::Row(row) => self.add(row),
                Item::Time(seconds) => time = millis(seconds),
                Item::Value(value) => {
                    self.samples.extend(value.map(|value| Sample::float(Labels::empty(), time, value)))
                }
            }
        }
        Ok(self)
    }
}

impl<'de> Deserialize<'de> for Items {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_seq(Self::default())
    }
}

/// Reads a successful response. `is_complete` and `replica_labels` are headers of Farview's query services.
pub(super) fn answer(
    body: &[u8],
    (is_complete, replica_labels): (Option<bool>, Option<&str>),
    is_range: bool,
) -> Result<Answer, Failure> {
    let invalid = |reason: String| Failure::Unavailable(format!("the response is not that of a query API: {reason}"));
    let envelope: Envelope = serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
    let data = envelope.data.ok_or_else(|| invalid("it has no data".to_owned()))?;
    if !is_range && !matches!(data.kind.as_str(), "vector" | "scalar") {
        return Err(Failure::Rejected("rule result is not a vector or scalar".to_owned()));
    }
    let Items { samples, problem } = data.result.unwrap_or_default();
    let mut answer = Answer {
        has_rebuilt_histograms: problem.is_some() || samples.iter().any(|sample| sample.histogram.is_some()),
        lost_histogram: problem,
        samples,
        is_from_farview: is_complete.is_some(),
        ..Answer::default()
    };
    for text in envelope.infos.into_iter().flatten() {
        let meaning = data.notices.get(&text).map(String::as_str);
        answer.add_info(text, meaning, replica_labels);
    }
    // An incomplete answer without a warning has only infos, for example about a replica. A request that accepts no partial answer gets it too.
    for text in envelope.warnings.into_iter().flatten() {
        let meaning = data.notices.get(&text).map(String::as_str);
        answer.add_warning(text, meaning, replica_labels);
    }
    if is_complete == Some(true) {
        answer.notes.extend(answer.missing.drain(..).map(|input| input.text));
    }
    Ok(answer)
}

/// Reads a response that refuses a query.
pub(super) fn rejection(status: StatusCode, body: &[u8]) -> Failure {
    match serde_json::from_slice::<Envelope>(body) {
        // Thanos reports failed endpoints with the status of an invalid query.
        Ok(Envelope { error, .. }) if error.contains("rpc error: code = Unavailable") => Failure::Unavailable(error),
        Ok(Envelope { error, .. }) if !error.is_empty() => Failure::Rejected(error),
        _ => Failure::Rejected(format!("{status}: {}", String::from_utf8_lossy(&body[..body.len().min(300)]).trim())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(data: &str, rest: &str, is_complete: Option<bool>) -> Result<Answer, Failure> {
        answer(format!(r#"{{"status":"success","data":{{{data}}}{rest}}}"#).as_bytes(), (is_complete, None), false)
    }

    #[test]
    fn a_rule_does_not_wait_for_expired_series() {
        let text = farview_model::rollup::expired_series("m", 0, "they are read from roll-ups");
        let warnings = format!(r#","warnings":["store:1: {text}"]"#);
        let answer = read(r#""resultType":"vector","result":[]"#, &warnings, Some(false)).unwrap();
        assert_eq!((answer.missing.len(), answer.notes.len()), (0, 1));
    }

    #[test]
    fn vectors_and_scalars_become_samples() {
        let vector = r#""resultType":"vector","result":[{"metric":{"a":"\"b"},"value":[1.001,"+Inf"]}],"analysis":{}"#;
        let sample = &read(vector, "", None).unwrap().samples[0];
        assert_eq!((sample.labels.get("a"), sample.t, sample.value), (Some("\"b"), 1_001, f64::INFINITY));
        let sample = &read(r#""resultType":"scalar","result":[2,"0.5"]"#, "", None).unwrap().samples[0];
        assert_eq!((sample.labels.len(), sample.t, sample.value), (0, 2_000, 0.5));
        let refused = read(r#""resultType":"string","result":[2,"1"]"#, "", None);
        std::assert_matches!(refused, Err(Failure::Rejected(_)));
        std::assert_matches!(answer(b"<html>", (None, None), false), Err(Failure::Unavailable(_)));
    }

    #[test]
    fn only_warnings_about_sources_make_an_answer_incomplete() {
        let empty = r#""resultType":"vector","result":null"#;
        let warnings = r#","warnings":["PromQL info: x","No StoreAPIs matched for this query","store a is down"]"#;
        let missing = |rest, is_complete| {
            Vec::from_iter(read(empty, rest, is_complete).unwrap().missing.into_iter().map(|one| one.text))
        };
        assert_eq!(missing(warnings, None), ["store a is down"]);
        assert_eq!(missing(warnings, Some(true)), [""; 0]);
        assert_eq!(missing(r#","infos":["its replica answers for it"]"#, Some(false)), [""; 0]);
    }
}
