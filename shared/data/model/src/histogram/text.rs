//! Text formats of histograms: for the labels of `count_values`, and for the JSON of the API.

use super::{Bucket, FloatHistogram};
use crate::number::{format_g, push_g, push_json};
use std::fmt;

impl fmt::Display for Bucket {
    /// Writes `(1,2]:3`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::from(if self.lower_inclusive { "[" } else { "(" });
        push_g(&mut text, self.lower);
        text.push(',');
        push_g(&mut text, self.upper);
        text.push_str(if self.upper_inclusive { "]:" } else { "):" });
        push_g(&mut text, self.count);
        f.write_str(&text)
    }
}

impl fmt::Display for FloatHistogram {
    /// Writes `{count:5, sum:18.4, [-2,-1):1, (1,2]:4}`, with the buckets in ascending order and without empty ones.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{count:{}, sum:{}", format_g(self.count), format_g(self.sum))?;
        let negative = self.negative().rev();
        for bucket in negative.chain([self.zero_bucket()]).chain(self.positive()).filter(|bucket| bucket.count != 0.0) {
            write!(f, ", {bucket}")?;
        }
        f.write_str("}")
    }
}

impl FloatHistogram {
    /// Appends the histogram in the JSON format of Prometheus' API:
    /// `{"count":"5","sum":"18.4","buckets":[[1,"-2","-1","1"],[0,"1","2","4"]]}`. The first number of a bucket shows which of its bounds
    /// are inclusive: 0 the upper, 1 the lower, 2 none, 3 both. Empty buckets are left out, and also `buckets` if all are empty.
    pub fn push_json(&self, out: &mut String) {
        out.push_str("{\"count\":");
        quoted(out, self.count);
        out.push_str(",\"sum\":");
        quoted(out, self.sum);
        let mut separator = ",\"buckets\":[";
        for bucket in self.buckets().filter(|bucket| bucket.count != 0.0) {
            out.push_str(separator);
            separator = ",";
            out.push_str(match (bucket.lower_inclusive, bucket.upper_inclusive) {
                (false, true) => "[0,",
                (true, false) => "[1,",
                (false, false) => "[2,",
                (true, true) => "[3,",
            });
            for (value, end) in [(bucket.lower, ','), (bucket.upper, ','), (bucket.count, ']')] {
                quoted(out, value);
                out.push(end);
            }
        }
        out.push_str(if separator == "," { "]}" } else { "}" });
    }
}

fn quoted(out: &mut String, value: f64) {
    out.push('"');
    push_json(out, value);
    out.push('"');
}
