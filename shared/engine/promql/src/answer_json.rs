//! Writes results in the JSON format of Prometheus' HTTP API, directly from the columns of the engine.

use crate::answer::{Series, Value};
use farview_model::{FloatHistogram, Labels, number};

fn push_string(out: &mut String, text: &str) {
    out.push('"');
    let mut from = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escaped: &str = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0..=0x1f => {
                out.push_str(&text[from..at]);
                out.push_str(&format!("\\u{byte:04x}"));
                from = at + 1;
                continue;
            }
            _ => continue,
        };
        out.push_str(&text[from..at]);
        out.push_str(escaped);
        from = at + 1;
    }
    out.push_str(&text[from..]);
    out.push('"');
}

/// Writes a label set as a JSON object.
pub fn push_labels(out: &mut String, labels: &Labels) {
    out.push('{');
    for (i, (name, value)) in labels.iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        push_string(out, name);
        out.push(':');
        push_string(out, value);
    }
    out.push('}');
}

fn push_point(out: &mut String, t: i64, value: f64) {
    out.push('[');
    number::push_time(out, t);
    out.push_str(",\"");
    number::push_json(out, value);
    out.push_str("\"]");
}

fn push_histogram(out: &mut String, t: i64, histogram: &FloatHistogram) {
    out.push('[');
    number::push_time(out, t);
    out.push(',');
    histogram.push_json(out);
    out.push(']');
}

fn push_list<T>(out: &mut String, items: impl Iterator<Item = T>, mut each: impl FnMut(&mut String, T)) {
    out.push('[');
    for (i, item) in items.enumerate() {
        if i > 0 {
            out.push(',');
        }
        each(out, item);
    }
    out.push(']');
}

/// Writes the type and the value of a result: `"resultType":…,"result":…`. Clients rely on this order.
pub fn push_value(out: &mut String, value: &Value) {
    match value {
        Value::Scalar(t, value) => {
            out.push_str("\"resultType\":\"scalar\",\"result\":");
            push_point(out, *t, *value);
        }
        Value::String(t, text) => {
            out.push_str("\"resultType\":\"string\",\"result\":[");
            number::push_time(out, *t);
            out.push(',');
            push_string(out, &String::from_utf8_lossy(text));
            out.push(']');
        }
        Value::Vector(series) => {
            out.push_str(VECTOR);
            push_list(out, series.iter(), push_sample);
        }
        Value::Matrix(series) => {
            out.push_str(MATRIX);
            let mut prefixes = PointPrefixes::default();
            push_list(out, series.iter(), |out, series| push_series(out, series, &mut prefixes));
        }
    }
}

const VECTOR: &str = "\"resultType\":\"vector\",\"result\":";
const MATRIX: &str = "\"resultType\":\"matrix\",\"result\":";

/// Minimum size of each chunk except the last, in bytes.
const MIN_PIECE: usize = 64 << 10;

/// Returns the output of [`push_value`] in pieces. Series are dropped once they are written, and the complete text of a
/// large result is never in memory.
pub fn pieces(value: Value) -> impl Iterator<Item = String> + Send {
    let (mut text, is_vector, series) = match value {
        Value::Vector(series) if !series.is_empty() => (VECTOR.to_owned(), true, series),
        Value::Matrix(series) if !series.is_empty() => (MATRIX.to_owned(), false, series),
        whole => {
            let mut text = String::new();
            push_value(&mut text, &whole);
            (text, false, Vec::new())
        }
    };
    let mut series = series.into_iter();
    let mut separator = '[';
    let mut prefixes = PointPrefixes::default();
    std::iter::from_fn(move || {
        while text.len() < MIN_PIECE
            && let Some(next) = series.next()
        {
            text.push(std::mem::replace(&mut separator, ','));
            if is_vector {
                push_sample(&mut text, &next)
            } else {
                push_series(&mut text, &next, &mut prefixes)
            }
            if series.len() == 0 {
                text.push(']');
            }
        }
        (!text.is_empty()).then(|| std::mem::replace(&mut text, String::with_capacity(2 * MIN_PIECE)))
    })
}

fn push_sample(out: &mut String, series: &Series) {
    out.push_str("{\"metric\":");
    push_labels(out, &series.labels);
    if let (Some(t), Some(value)) = (series.timestamps.first(), series.values.first()) {
        out.push_str(",\"value\":");
        push_point(out, *t, *value);
    } else if let Some((t, histogram)) = series.histograms.first() {
        out.push_str(",\"histogram\":");
        push_histogram(out, *t, histogram);
    }
    out.push('}');
}

/// The text between the values of a series: `[[1435781430,"`, `"],[1435781445,"` and so on. It is reused for the next
/// series, which usually has the same timestamps.
#[derive(Default)]
struct PointPrefixes {
    times: Vec<i64>,
    text: String,
    /// End of each part in `text`.
    ends: Vec<usize>,
}

impl PointPrefixes {
    fn set(&mut self, times: &[i64]) {
        if self.times == times {
            return;
        }
        self.times.clear();
        self.times.extend_from_slice(times);
        self.text.clear();
        self.ends.clear();
        for t in times {
            self.text.push_str(if self.ends.is_empty() { "[[" } else { "\"],[" });
            number::push_time(&mut self.text, *t);
            self.text.push_str(",\"");
            self.ends.push(self.text.len());
        }
    }
}

fn push_series(out: &mut String, series: &Series, prefixes: &mut PointPrefixes) {
    out.push_str("{\"metric\":");
    push_labels(out, &series.labels);
    if !series.values.is_empty() {
        out.push_str(",\"values\":");
        prefixes.set(&series.timestamps);
        let mut at = 0;
        for (value, end) in series.values.iter().zip(&prefixes.ends) {
            out.push_str(&prefixes.text[at..*end]);
            number::push_json(out, *value);
            at = *end;
        }
        out.push_str("\"]]");
    }
    if !series.histograms.is_empty() {
        out.push_str(",\"histograms\":");
        push_list(out, series.histograms.iter(), |out, (t, histogram)| push_histogram(out, *t, histogram));
    }
    out.push('}');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concatenated_pieces_equal_the_complete_output() {
        let series = |i: i64| Series {
            labels: Labels::from_pairs([("i", i.to_string())]),
            timestamps: (0..100).map(|t| t * 15_000 + i).collect(),
            values: (0..100).map(|t| t as f64 / i as f64).collect(),
            histograms: vec![],
        };
        for count in [0, 1, 2, 100] {
            let all: Vec<Series> = (0..count).map(series).collect();
            for value in
                [Value::Vector(all.clone()), Value::Matrix(all), Value::Scalar(1, 2.5), Value::String(1, b"x".into())]
            {
                let mut whole = String::new();
                push_value(&mut whole, &value);
                let pieces: Vec<String> = pieces(value).collect();
                assert_eq!(pieces.concat(), whole);
                assert_eq!(pieces.len() > 1, whole.len() > MIN_PIECE, "{} bytes", whole.len());
            }
        }
    }
}
