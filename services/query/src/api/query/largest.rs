//! The parameter `largest`: a graph draws only some of many series, and needs only statistics of the others.

use farview_model::{Series, number};
use farview_promql::answer_json::push_labels;

/// Statistics of the values of a series that are not NaN.
struct Summary {
    count: usize,
    sum: f64,
    min: f64,
    /// The first maximum with its time.
    max: (i64, f64),
}

impl Summary {
    fn of(series: &Series) -> Self {
        let mut all = Self { count: 0, sum: 0.0, min: f64::INFINITY, max: (0, f64::NEG_INFINITY) };
        for (&t, &value) in series.timestamps.iter().zip(&series.values).filter(|(_, value)| !value.is_nan()) {
            all.count += 1;
            all.sum += value;
            all.min = all.min.min(value);
            if value > all.max.1 {
                all.max = (t, value);
            }
        }
        all
    }

    fn push_json(&self, series: &Series, out: &mut String) {
        out.push_str(&format!("{{\"count\":{},\"metric\":", self.count));
        push_labels(out, &series.labels);
        for (key, value) in [(",\"sum\":\"", self.sum), (",\"min\":\"", self.min)] {
            out.push_str(key);
            number::push_json(out, value);
            out.push('"');
        }
        let last = series.timestamps.last().copied().zip(series.values.last().copied()).unwrap_or((0, f64::NAN));
        for (key, (t, value)) in [(",\"max\":[", self.max), (",\"last\":[", last)] {
            out.push_str(key);
            number::push_time(out, t);
            out.push_str(",\"");
            number::push_json(out, value);
            out.push_str("\"]");
        }
        out.push('}');
    }
}

/// Keeps the `count` series with the largest maximum and those with histograms. Writes the statistics of the others as a
/// JSON array.
pub(super) fn keep(series: &mut Vec<Series>, count: usize, out: &mut String) {
    let floats = series.iter().enumerate().filter(|(_, one)| one.histograms.is_empty());
    let mut ranked: Vec<_> = floats.map(|(i, one)| (i, Summary::of(one))).collect();
    ranked.sort_by(|(_, a), (_, b)| b.max.1.total_cmp(&a.max.1));
    let mut kept = vec![true; series.len()];
    out.push('[');
    for (n, (i, summary)) in ranked.iter().skip(count).enumerate() {
        if n > 0 {
            out.push(',');
        }
        summary.push_json(&series[*i], out);
        kept[*i] = false;
    }
    out.push(']');
    let mut kept = kept.into_iter();
    series.retain(|_| kept.next() == Some(true));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaller_series_are_replaced_by_their_statistics() {
        let of = |values: [f64; 3]| Series {
            timestamps: vec![1_000, 2_000, 3_000],
            values: values.into(),
            ..Series::default()
        };
        let mut series = vec![of([1.0, 3.0, f64::NAN]), of([0.0, 4.0, 0.0]), of([5.0; 3])];
        let mut others = String::new();
        keep(&mut series, 2, &mut others);
        assert_eq!(series.iter().map(|one| one.values[1]).collect::<Vec<_>>(), [4.0, 5.0]);
        assert_eq!(others, r#"[{"count":2,"metric":{},"sum":"4","min":"1","max":[2,"3"],"last":[3,"NaN"]}]"#);
    }
}
