//! Converts the names and attributes of OpenTelemetry to those of Prometheus, as its translation strategies do.

use super::messages::{AnyValue, KeyValue};
use crate::config::Strategy;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use farview_model::number::{push_json, push_plain};
use serde_json::Value;
use std::collections::BTreeMap;

#[rustfmt::skip]
const UNITS: &[(&str, &str)] = &[
    ("d", "days"), ("h", "hours"), ("min", "minutes"), ("s", "seconds"), ("ms", "milliseconds"), ("us", "microseconds"),
    ("ns", "nanoseconds"), ("By", "bytes"), ("KiBy", "kibibytes"), ("MiBy", "mebibytes"), ("GiBy", "gibibytes"),
    ("TiBy", "tibibytes"), ("KBy", "kilobytes"), ("MBy", "megabytes"), ("GBy", "gigabytes"), ("TBy", "terabytes"),
    ("m", "meters"), ("V", "volts"), ("A", "amperes"), ("J", "joules"), ("W", "watts"), ("g", "grams"),
    ("Cel", "celsius"), ("Hz", "hertz"), ("1", ""), ("%", "percent"),
];
const PER_UNITS: &[(&str, &str)] =
    &[("s", "second"), ("m", "minute"), ("h", "hour"), ("d", "day"), ("w", "week"), ("mo", "month"), ("y", "year")];

fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != ':').filter(|word| !word.is_empty()).collect()
}

/// Returns the suffixes for a unit: `bytes` and `per_second` for `By/s`.
pub(super) fn unit_suffixes(unit: &str) -> Vec<String> {
    let name = |unit: &str, known: &[(&str, &str)]| {
        let unit = Some(unit.trim()).filter(|unit| !unit.contains(['{', '}']))?;
        let long = known.iter().find(|(short, _)| *short == unit).map_or(unit, |(_, long)| long);
        Some(words(long).join("_")).filter(|name| !name.is_empty())
    };
    let (main, per) = unit.split_once('/').unwrap_or((unit, ""));
    name(main, UNITS).into_iter().chain(name(per, PER_UNITS).map(|per| format!("per_{per}"))).collect()
}

/// Returns the name of a metric, or `None` if nothing of it is left. `last` is the word with which it must end.
pub(super) fn metric_name(strategy: Strategy, name: &str, unit: &str, last: Option<&str>) -> Option<String> {
    let name = match strategy {
        Strategy::UnderscoreEscapingWithSuffixes => escaped_with_suffixes(name, unit, last)?,
        Strategy::UnderscoreEscapingWithoutSuffixes => {
            let parts = name.split(|c: char| !c.is_ascii_alphanumeric() && c != ':' && c != '_');
            parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_")
        }
        Strategy::NoEscapingWithSuffixes => with_suffixes(name, unit, last),
        Strategy::NoTranslation => name.to_owned(),
    };
    let needs_prefix = escapes(strategy) && name.starts_with(|c: char| c.is_ascii_digit());
    Some(if needs_prefix { format!("_{name}") } else { name }).filter(|name| !name.is_empty())
}

pub(super) fn escapes(strategy: Strategy) -> bool {
    matches!(strategy, Strategy::UnderscoreEscapingWithSuffixes | Strategy::UnderscoreEscapingWithoutSuffixes)
}

/// Adds the suffixes that a name does not end with.
fn with_suffixes(name: &str, unit: &str, last: Option<&str>) -> String {
    let suffixes: Vec<String> =
        unit_suffixes(unit).iter().map(String::as_str).chain(last).map(|word| format!("_{word}")).collect();
    let stem = suffixes.iter().rev().fold(name, |name, suffix| name.strip_suffix(suffix).unwrap_or(name));
    if name.is_empty() { String::new() } else { format!("{stem}{}", suffixes.concat()) }
}

fn escaped_with_suffixes(name: &str, unit: &str, last: Option<&str>) -> Option<String> {
    let mut words = Some(words(name)).filter(|words| !words.is_empty())?;
    let mut suffixes = unit_suffixes(unit);
    suffixes.retain(|suffix| !words.contains(&suffix.as_str()));
    words.extend(suffixes.iter().map(String::as_str));
    words.retain(|word| Some(*word) != last);
    words.extend(last);
    Some(words.join("_"))
}

pub(super) fn label_name(key: &str) -> String {
    let name = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    match name.as_bytes() {
        [b'0'..=b'9', ..] => format!("key_{name}"),
        [b'_', b'_', ..] => name,
        [b'_', ..] => format!("key{name}"),
        _ => name,
    }
}

/// Returns the value of an attribute as text.
pub(super) fn text(attribute: &KeyValue) -> String {
    let mut text = String::new();
    match &attribute.value {
        Some(AnyValue { double_value: Some(number), .. }) => push_json(&mut text, *number),
        value => match value.as_ref().map_or(Value::Null, json) {
            Value::Null => {}
            Value::String(string) => text = string,
            other => text = other.to_string(),
        },
    }
    text
}

fn json(value: &AnyValue) -> Value {
    match value {
        AnyValue { string_value: Some(text), .. } => text.as_str().into(),
        AnyValue { bool_value: Some(value), .. } => (*value).into(),
        AnyValue { int_value: Some(number), .. } => (*number).into(),
        AnyValue { double_value: Some(number), .. } => plain(*number).parse().unwrap_or_default(),
        AnyValue { bytes_value: Some(bytes), .. } => BASE64_STANDARD.encode(bytes).into(),
        AnyValue { array_value: Some(array), .. } => array.values.iter().map(json).collect(),
        AnyValue { kvlist_value: Some(list), .. } => {
            let entries =
                list.values.iter().map(|entry| (entry.key.as_str(), entry.value.as_ref().map_or(Value::Null, json)));
            entries.collect::<BTreeMap<_, _>>().into_iter().collect()
        }
        _ => Value::Null,
    }
}

/// Formats the value of the label `le` or `quantile`.
pub(super) fn plain(number: f64) -> String {
    let mut text = String::new();
    push_plain(&mut text, number);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files have the results of Prometheus' library `otlptranslator` 1.0.0.
    #[test]
    fn names_are_those_of_prometheus() {
        for line in include_str!("../../testdata/metric-names.tsv").lines().skip(1) {
            let [name, unit, gauge, counter, other, suffix] = line.split('\t').collect::<Vec<_>>().try_into().unwrap();
            for (last, expected) in [((unit == "1").then_some("ratio"), gauge), (Some("total"), counter), (None, other)]
            {
                assert_eq!(
                    metric_name(Strategy::UnderscoreEscapingWithSuffixes, name, unit, last).unwrap(),
                    expected,
                    "{line}"
                );
            }
            assert_eq!(unit_suffixes(unit).join("_"), suffix.trim_matches('"'), "{line}");
        }
        for line in include_str!("../../testdata/label-names.tsv").lines().skip(1) {
            let (key, expected) = line.split_once('\t').unwrap();
            assert_eq!(label_name(key), expected);
        }
    }
}
