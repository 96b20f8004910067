//! The values of templates. Each one stands for a type of Go.

use crate::{Context, Sample};
use farview_model::{FloatHistogram, Labels};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) enum Value {
    Nil,
    Bool(bool),
    Int(i64, IntType),
    Float(f64),
    Text(Rc<str>),
    /// The result of `safeHtml`.
    Html(Rc<str>),
    Labels(Labels),
    /// The result of `args`.
    Map(Rc<BTreeMap<String, Value>>),
    Struct(Rc<[(Cow<'static, str>, Value)]>),
    Sample(Rc<Sample>),
    /// The result of `query`.
    Vector(Rc<[Rc<Sample>]>),
    Histogram(Arc<FloatHistogram>),
    Time(jiff::Timestamp),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntType {
    Int,
    Int64,
    Byte,
    /// Nanoseconds.
    Duration,
    Month,
    Weekday,
}

pub(super) const LABELS: &str = "map[string]string";
pub(super) const SAMPLE: &str = "*template.sample";
pub(super) const VECTOR: &str = "template.queryResult";
pub(super) const DURATION: &str = "time.Duration";
pub(super) const TIME: &str = "time.Time";
const ALERT_DATA: &str =
    "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; Value interface {} }";

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl Value {
    /// Returns the dot of the templates of an alert.
    pub(crate) fn alert_data(sample: &Sample, cx: &Context<'_>) -> Self {
        Self::Struct(Rc::new([
            ("Labels".into(), Self::Labels(sample.labels.clone())),
            ("ExternalLabels".into(), Self::Labels(cx.external_labels.clone())),
            ("ExternalURL".into(), cx.external_url.into()),
            ("Value".into(), Self::of_sample(sample)),
        ]))
    }

    pub(super) fn of_sample(sample: &Sample) -> Self {
        sample.histogram.clone().map_or(Self::Float(sample.value), Self::Histogram)
    }

    pub(super) fn int(number: impl TryInto<i64>) -> Self {
        Self::Int(number.try_into().unwrap_or(i64::MAX), IntType::Int)
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_, IntType::Int) => "int",
            Self::Int(_, IntType::Int64) => "int64",
            Self::Int(_, IntType::Byte) => "uint8",
            Self::Int(_, IntType::Duration) => DURATION,
            Self::Int(_, IntType::Month) => "time.Month",
            Self::Int(_, IntType::Weekday) => "time.Weekday",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Html(_) => "template.HTML",
            Self::Labels(_) => LABELS,
            Self::Map(_) => "map[string]interface {}",
            Self::Struct(fields) if fields.first().is_some_and(|(name, _)| name == "Labels") => ALERT_DATA,
            Self::Struct(_) => "struct",
            Self::Sample(_) => SAMPLE,
            Self::Vector(_) => VECTOR,
            Self::Histogram(_) => "*histogram.FloatHistogram",
            Self::Time(_) => TIME,
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(number, _) => *number != 0,
            Self::Float(number) => *number != 0.0,
            _ => self.len() != Some(0),
        }
    }

    pub(super) fn len(&self) -> Option<usize> {
        match self {
            Self::Text(text) | Self::Html(text) => Some(text.len()),
            Self::Labels(labels) => Some(labels.len()),
            Self::Map(map) => Some(map.len()),
            Self::Vector(samples) => Some(samples.len()),
            _ => None,
        }
    }

    /// Returns the text of a string, and an empty text for other values.
    pub(super) fn text(&self) -> &str {
        if let Self::Text(text) | Self::Html(text) = self { text } else { "" }
    }

    /// Returns a field of a struct, or an entry of a map.
    pub(super) fn field(&self, name: &str) -> Option<Self> {
        Some(match (self, name) {
            (Self::Labels(labels), _) => labels.get(name).unwrap_or_default().into(),
            (Self::Map(map), _) => map.get(name).cloned().unwrap_or(Self::Nil),
            (Self::Struct(fields), _) => fields.iter().find(|field| field.0 == name)?.1.clone(),
            (Self::Sample(sample), "Labels") => Self::Labels(sample.labels.clone()),
            (Self::Sample(sample), "Value") => Self::of_sample(sample),
            (Self::Histogram(histogram), "Count") => Self::Float(histogram.count),
            (Self::Histogram(histogram), "Sum") => Self::Float(histogram.sum),
            (Self::Histogram(histogram), "ZeroCount") => Self::Float(histogram.zero_count),
            (Self::Histogram(histogram), "ZeroThreshold") => Self::Float(histogram.zero_threshold),
            (Self::Histogram(histogram), "Schema") => Self::int(histogram.schema),
            _ => return None,
        })
    }

    /// Returns the keys and elements of a map or slice.
    pub(super) fn entries(&self) -> Option<Vec<(Self, Self)>> {
        Some(match self {
            Self::Labels(labels) => labels.iter().map(|(name, value)| (name.into(), value.into())).collect(),
            Self::Map(map) => map.iter().map(|(name, value)| (name.as_str().into(), value.clone())).collect(),
            Self::Vector(samples) => (0_i64..).map(Self::int).zip(samples.iter().cloned().map(Self::Sample)).collect(),
            _ => return None,
        })
    }
}
