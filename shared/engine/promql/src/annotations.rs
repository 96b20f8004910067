//! Warnings and infos of a query, with the messages and positions of Prometheus.

use crate::ast::Span;
use crate::parse::line_and_column;
use crate::quote::quote;
use farview_model::classic::Repair;
use farview_model::number::{format_g, format_g_rounded};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The severity of an annotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Severity {
    /// The result is probably wrong.
    Warning,
    /// The result may be wrong.
    Info,
}

impl Severity {
    /// Returns the prefix of messages with this severity.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Warning => "PromQL warning: ",
            Self::Info => "PromQL info: ",
        }
    }
}

/// The annotations of one query. Each message is kept once, regardless of the number of series and steps that cause it.
/// Its position is that of the part of the query that Prometheus evaluates last, and does not depend on the order in
/// which workers finish.
#[derive(Debug, Default)]
pub struct Annotations {
    messages: Mutex<BTreeMap<(Severity, String), Annotation>>,
    /// The origins of the messages about raised buckets, by time. Incomplete if there are [`MAX_RAISED`].
    raised: Mutex<BTreeMap<Place, Raised>>,
}

/// The time, position and name of a [`Raised`].
type Place = (i64, [u32; 2], String);

/// Maximum number of [`Raised`] that a query keeps.
const MAX_RAISED: usize = 20_000;

/// Buckets of classic histograms that were raised to be monotonic, at one step.
#[derive(Debug, Clone, PartialEq)]
pub struct Raised {
    /// The evaluation time, in ms.
    pub time: i64,
    /// The position of the histograms in the query.
    pub span: Span,
    /// The name of the metric. May be empty.
    pub name: String,
    /// The bounds of the buckets, and the largest difference.
    pub repair: Repair,
    /// The number of histograms.
    pub samples: u64,
}

fn merged(a: Repair, b: Repair) -> Repair {
    Repair {
        min_bucket: a.min_bucket.min(b.min_bucket),
        max_bucket: a.max_bucket.max(b.max_bucket),
        max_diff: a.max_diff.max(b.max_diff),
    }
}

fn named(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(" for metric name {}", quote(name)) }
}

#[derive(Debug, Clone)]
struct Annotation {
    span: Span,
    detail: Detail,
}

/// Details that are merged from all occurrences of a message and appended to it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Detail {
    None,
    /// Number of occurrences.
    Occurrences(u64),
    /// Buckets of classic histograms that were raised to be monotonic: their bounds, the largest difference and the
    /// time range in ms.
    Raised {
        repair: Repair,
        samples: u64,
        mint: i64,
        maxt: i64,
    },
}

impl Detail {
    fn merge(&mut self, other: Self) {
        match (self, other) {
            (Self::Occurrences(n), Self::Occurrences(more)) => *n += more,
            (
                Self::Raised { repair, samples, mint, maxt },
                Self::Raised { repair: other, samples: n, mint: from, maxt: to },
            ) => {
                *repair = merged(*repair, other);
                *samples += n;
                *mint = (*mint).min(from);
                *maxt = (*maxt).max(to);
            }
            _ => {}
        }
    }

    fn text(self) -> String {
        match self {
            Self::Occurrences(n) if n > 1 => format!(" ({n} occurrences)"),
            Self::None | Self::Occurrences(_) => String::new(),
            Self::Raised { repair: Repair { min_bucket, max_bucket, max_diff }, samples, mint, maxt } => {
                let time = |t: i64| {
                    jiff::Timestamp::from_millisecond(t)
                        .map_or_else(|_| t.to_string(), |t| t.strftime("%FT%TZ").to_string())
                };
                format!(
                    ", from buckets {} to {}, with a max diff of {}, over {samples} samples from {} to {}",
                    format_g(min_bucket),
                    format_g(max_bucket),
                    format_g_rounded(max_diff, 2),
                    time(mint),
                    time(maxt)
                )
            }
        }
    }
}

/// Maximum number of annotations per severity in a response, as in Prometheus.
const SHOWN: usize = 10;

fn is_about_the_expression(text: &str) -> bool {
    ["metric might not be a counter", "sort is ineffective"].iter().any(|start| text.starts_with(start))
}

impl Annotations {
    /// Adds a warning about the expression at `span`. `text` has no prefix and no position.
    pub fn warn(&self, span: Span, text: impl Into<String>) {
        self.add(Severity::Warning, span, text.into(), Detail::None);
    }

    /// Adds an info about the expression at `span`.
    pub fn info(&self, span: Span, text: impl Into<String>) {
        self.add(Severity::Info, span, text.into(), Detail::None);
    }

    pub(crate) fn add(&self, severity: Severity, span: Span, text: String, detail: Detail) {
        let mut all = self.messages.lock();
        match all.entry((severity, text)) {
            std::collections::btree_map::Entry::Vacant(slot) => {
                slot.insert(Annotation { span, detail });
            }
            std::collections::btree_map::Entry::Occupied(mut slot) => {
                let entry = slot.get_mut();
                entry.detail.merge(detail);
                let order = |span: Span| (span.end, Reverse(span.start));
                if order(span) > order(entry.span) {
                    entry.span = span;
                }
            }
        }
    }

    /// Adds an info about raised buckets.
    pub fn raise(&self, raised: Raised) {
        let Raised { time, span, repair, samples, .. } = raised;
        let text = "input to histogram_quantile needed to be fixed for monotonicity (see https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile)";
        let detail = Detail::Raised { repair, samples, mint: time, maxt: time };
        self.add(Severity::Info, span, format!("{text}{}", named(&raised.name)), detail);
        self.remember(raised);
    }

    fn remember(&self, new: Raised) {
        let key = (new.time, [new.span.start, new.span.end], new.name.clone());
        let mut all = self.raised.lock();
        if let Some(known) = all.get_mut(&key) {
            (known.repair, known.samples) = (merged(known.repair, new.repair), known.samples + new.samples);
        } else if all.len() < MAX_RAISED {
            all.insert(key, new);
        }
    }

    /// Adds the annotations of other steps of the same query.
    pub fn absorb(&self, other: Self) {
        other.raised.into_inner().into_values().for_each(|raised| self.remember(raised));
        for ((severity, text), Annotation { span, detail }) in other.messages.into_inner() {
            self.add(severity, span, text, detail);
        }
    }

    /// Returns whether there are no annotations.
    pub fn is_empty(&self) -> bool {
        self.messages.lock().is_empty()
    }

    /// Returns the annotations that are about the expression, and thus hold for any steps.
    pub fn about_the_expression(&self) -> Self {
        let mut all = self.messages.lock().clone();
        all.retain(|(_, text), _| is_about_the_expression(text));
        Self { messages: Mutex::new(all), ..Self::default() }
    }

    /// Returns the other annotations for each step, sorted by time. Returns `None` if the steps of any are unknown.
    pub fn by_step(&self) -> Option<Vec<Raised>> {
        let are_known =
            self.messages.lock().iter().all(|((_, text), entry)| {
                matches!(entry.detail, Detail::Raised { .. }) || is_about_the_expression(text)
            });
        let raised = self.raised.lock();
        (are_known && raised.len() < MAX_RAISED).then(|| raised.values().cloned().collect())
    }

    /// Returns all messages with this severity and their positions in `query`.
    pub fn texts(&self, severity: Severity, query: &str) -> Vec<String> {
        let prefix = severity.prefix();
        let all = self.messages.lock();
        let of_kind = all.iter().filter(|((s, _), _)| *s == severity);
        of_kind
            .map(|((_, text), entry)| {
                let (line, column) = line_and_column(query, entry.span.start);
                format!("{prefix}{text}{} ({line}:{column})", entry.detail.text())
            })
            .collect()
    }

    /// Returns the messages for a response: at most ten, followed by the number of omitted ones.
    pub fn shown(&self, severity: Severity, query: &str) -> Vec<String> {
        let mut texts = self.texts(severity, query);
        if texts.len() > SHOWN {
            let kind = if severity == Severity::Warning { "warning" } else { "info" };
            let more = texts.len() - SHOWN;
            texts.truncate(SHOWN);
            texts.push(format!("{more} more {kind} annotations omitted"));
        }
        texts
    }
}

/// The operation on histograms that a message names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Addition,
    Subtraction,
    Aggregation,
}

impl Operation {
    fn text(self) -> &'static str {
        match self {
            Self::Addition => "addition",
            Self::Subtraction => "subtraction",
            Self::Aggregation => "aggregation",
        }
    }
}

/// The messages that several operators share.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Note<'a> {
    QuantileOutOfRange(f64),
    MixedTypes(&'a str),
    MixedTypesInAggregation,
    MixedClassicAndNative(&'a str),
    NotCounter(&'a str),
    NotGauge(&'a str),
    MixedSchemas(&'a str),
    IncompatibleBuckets(&'a str),
    BadBucketLabel { le: &'a str, name: &'a str },
    SortInRange,
    ConflictingResets(Operation),
    Reconciled(Operation),
    PossiblyNotCounter(&'a str),
    PossiblyNotCounterType { kind: &'a str, name: &'a str },
    IncompatibleTypes { left: &'a str, operator: &'a str, right: &'a str },
    IgnoredInAggregation(&'a str),
    IgnoredInRange(&'a str),
    QuantileIsNan(&'a str),
    QuantileSkewed(&'a str),
    FractionExcludesNan(&'a str),
    StartOverlaps { name: &'a str, times: u64 },
    RatioCapped { got: f64, capped: f64 },
}

impl Note<'_> {
    /// Adds the message for the expression at `span`.
    pub(crate) fn add(self, to: &Annotations, span: Span) {
        use Severity::{Info, Warning};
        let mut detail = Detail::None;
        let (severity, text) = match self {
            Self::QuantileOutOfRange(q) => {
                (Warning, format!("quantile value should be between 0 and 1, got {}", format_g(q)))
            }
            Self::RatioCapped { got, capped } => {
                let got = format_g(got);
                let capped = format_g(capped);
                (Warning, format!("ratio value should be between -1 and 1, got {got}, capping to {capped}"))
            }
            Self::MixedTypes(name) => {
                (Warning, format!("encountered a mix of histograms and floats for metric name {}", quote(name)))
            }
            Self::MixedTypesInAggregation => {
                (Warning, "encountered a mix of histograms and floats for aggregation".to_owned())
            }
            Self::MixedClassicAndNative(name) => {
                (Warning, format!("vector contains a mix of classic and native histograms{}", named(name)))
            }
            Self::NotCounter(name) => {
                (Warning, format!("this native histogram metric is not a counter: {}", quote(name)))
            }
            Self::NotGauge(name) => (Warning, format!("this native histogram metric is not a gauge: {}", quote(name))),
            Self::MixedSchemas(name) => (
                Warning,
                format!(
                    "vector contains a mix of histograms with exponential and custom buckets schemas for metric name {}",
                    quote(name)
                ),
            ),
            Self::IncompatibleBuckets(operator) => {
                (Warning, format!("incompatible bucket layout encountered for binary operator {operator}"))
            }
            Self::BadBucketLabel { le, name } => (
                Warning,
                format!("bucket label \"le\" is missing or has a malformed value of {}{}", quote(le), named(name)),
            ),
            Self::SortInRange => {
                (Warning, "sort is ineffective for range queries since results are always ordered by labels".to_owned())
            }
            Self::ConflictingResets(operation) => {
                (Warning, format!("conflicting counter resets during histogram {}", operation.text()))
            }
            Self::StartOverlaps { name, times } => {
                detail = Detail::Occurrences(times);
                let text = "sample has start time that overlaps with previous sample timestamp for metric";
                (Warning, format!("{text} {}", quote(name)))
            }
            Self::Reconciled(operation) => {
                (Info, format!("mismatched custom buckets were reconciled during {}", operation.text()))
            }
            Self::PossiblyNotCounter(name) => {
                let text = "metric might not be a counter, name does not end in _total/_sum/_count/_bucket:";
                (Info, format!("{text} {}", quote(name)))
            }
            Self::PossiblyNotCounterType { kind, name } => {
                let text =
                    r#"metric might not be a counter, __type__ label is not set to "counter" or "histogram", got"#;
                (Info, format!("{text} {}: {}", quote(kind), quote(name)))
            }
            Self::IncompatibleTypes { left, operator, right } => {
                let text = "incompatible sample types encountered for binary operator";
                (Info, format!("{text} {}: {left} {operator} {right}", quote(operator)))
            }
            Self::IgnoredInAggregation(operator) => (Info, format!("ignored histogram in {operator} aggregation")),
            Self::IgnoredInRange(name) => {
                let text = "ignored histograms in a range containing both floats and histograms for metric name";
                (Info, format!("{text} {}", quote(name)))
            }
            Self::QuantileIsNan(name) => {
                (Info, format!("input to histogram_quantile has NaN observations, result is NaN{}", named(name)))
            }
            Self::QuantileSkewed(name) => (
                Info,
                format!("input to histogram_quantile has NaN observations, result is skewed higher{}", named(name)),
            ),
            Self::FractionExcludesNan(name) => {
                let text = "input to histogram_fraction has NaN observations, which are excluded from all fractions";
                (Info, format!("{text}{}", named(name)))
            }
        };
        to.add(severity, span, text, detail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_messages_are_kept_once_with_the_last_position() {
        let all = Annotations::default();
        Note::MixedTypes("m").add(&all, Span { start: 9, end: 10 });
        Note::MixedTypes("m").add(&all, Span { start: 4, end: 8 });
        let texts = all.texts(Severity::Warning, "rate(m[5m])");
        assert_eq!(texts, [r#"PromQL warning: encountered a mix of histograms and floats for metric name "m" (1:10)"#]);
    }

    #[test]
    fn at_most_ten_annotations_are_returned() {
        let all = Annotations::default();
        (0..13).for_each(|i| all.info(Span::default(), format!("text {i:02}")));
        let shown = all.shown(Severity::Info, "");
        assert_eq!(shown.len(), 11);
        assert_eq!(shown[10], "3 more info annotations omitted");
        assert!(all.shown(Severity::Warning, "").is_empty());
    }

    #[test]
    fn raised_buckets_are_merged_over_steps() {
        let all = Annotations::default();
        for (bucket, diff, t) in [(0.5, 2.0, 60_000), (1.0, 12.345, 0)] {
            let min_bucket = bucket;
            let max_bucket = bucket;
            let repair = Repair { min_bucket, max_bucket, max_diff: diff };
            all.raise(Raised { time: t, span: Span::default(), name: String::new(), repair, samples: 1 });
        }
        let text = &all.texts(Severity::Info, "x")[0];
        let end = ", from buckets 0.5 to 1, with a max diff of 12, over 2 samples from 1970-01-01T00:00:00Z to 1970-01-01T00:01:00Z (1:1)";
        assert!(text.ends_with(end), "{text}");
    }

    #[test]
    fn steps_are_unknown_with_other_messages_or_too_many_steps() {
        let repair = Repair { min_bucket: 1.0, max_bucket: 2.0, max_diff: 3.0 };
        let raised = |time, samples| Raised { time, span: Span::default(), name: String::new(), repair, samples };
        let few = Annotations::default();
        let many = Annotations::default();
        [7, 5, 7].into_iter().for_each(|time| few.raise(raised(time, 1)));
        assert_eq!(few.by_step(), Some(vec![raised(5, 1), raised(7, 2)]));
        Note::MixedTypes("m").add(&few, Span::default());
        (0..=MAX_RAISED).for_each(|time| many.raise(raised(time as i64, 1)));
        assert_eq!((few.by_step(), many.by_step()), (None, None));
    }
}
