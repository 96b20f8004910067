//! Converts the names and attributes of OpenTelemetry to those of Prometheus, as its translation strategies do.

use super::messages::{AnyValue, KeyValue};
use crate::config::{LabelNames, OtlpFlags, Strategy};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use farview_model::number::{push_json, push_plain};
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) type LabelMap = BTreeMap<String, String>;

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

fn escapes(strategy: Strategy) -> bool {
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

fn label_name(key: &str) -> String {
    let name = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    match name.as_bytes() {
        [b'0'..=b'9', ..] => format!("key_{name}"),
        [b'_', b'_', ..] => name,
        [b'_', ..] => format!("key{name}"),
        _ => name,
    }
}

/// Returns the name that Thanos 0.41 gives to an attribute. It joins underscores, except for those around a name such as `__a__`.
fn label_name_of_thanos(key: &str) -> String {
    let reserved = key.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    let mut letters =
        Vec::from_iter(reserved.unwrap_or(key).chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }));
    letters.dedup_by(|a, b| *a == '_' && *b == '_');
    let name = String::from_iter(letters);
    match reserved {
        Some(_) => format!("__{name}__"),
        None if name.starts_with(|c: char| c.is_ascii_digit()) => format!("key_{name}"),
        None => name,
    }
}

/// Describes an attribute whose label has another name in Thanos, unless the flags choose one of the two.
pub(super) fn unclear_name(flags: &OtlpFlags, attributes: &[KeyValue]) -> Option<String> {
    if flags.label_names.is_some() || !escapes(flags.strategy) {
        return None;
    }
    let is_unusual = |key: &&str| key.split(|c: char| !c.is_ascii_alphanumeric()).any(str::is_empty);
    attributes.iter().map(|attribute| attribute.key.as_str()).filter(is_unusual).find_map(|key| {
        let own = label_name(key);
        let of_thanos = label_name_of_thanos(key);
        (own != of_thanos).then(|| {
            format!(
                "an attribute of OTLP becomes the label {own:.100}, but {of_thanos:.100} in Thanos 0.41; set \
                 --farview.otlp-label-names=thanos to continue the series of Thanos, or else --farview.otlp-label-names=prometheus"
            )
        })
    })
}

/// Converts attributes to labels. The values of attributes that get the same name are joined.
pub(super) fn labels<'a>(flags: &OtlpFlags, attributes: impl IntoIterator<Item = &'a KeyValue>) -> LabelMap {
    let mut attributes = Vec::from_iter(attributes);
    attributes.sort_by_key(|attribute| &attribute.key);
    let mut labels = LabelMap::new();
    for attribute in attributes {
        let name = match flags.label_names {
            _ if !escapes(flags.strategy) => attribute.key.clone(),
            Some(LabelNames::Thanos) => label_name_of_thanos(&attribute.key),
            Some(LabelNames::Prometheus) | None => label_name(&attribute.key),
        };
        let value = labels.entry(name).or_default();
        value.extend([if value.is_empty() { "" } else { ";" }, &text(attribute)]);
    }
    labels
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

    #[test]
    fn thanos_joins_underscores() {
        let names = ["_a", "a..b", "__a..b__", "__a", "1.a", "a.b"].map(label_name_of_thanos);
        assert_eq!(names, ["_a", "a_b", "__a_b__", "_a", "key_1_a", "a_b"]);
    }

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
