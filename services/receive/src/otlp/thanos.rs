//! Spells unusual attributes and units as Thanos 0.41 does, so that its series go on after a move.
//!
//! Stored series may also have the usual spelling. So the operator chooses with `--farview.otlp-spelling`, and is told when that matters.

use super::messages::{AnyValue, KeyValue};
use super::names;
use crate::config::Strategy;

/// Returns the name that Thanos gives to an attribute. It joins underscores, except for those around a name such as `__a__`.
pub(super) fn label_name(key: &str) -> String {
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

/// Returns whether a value is of a type that has only one spelling.
pub(super) fn is_plain(value: &AnyValue) -> bool {
    value.double_value.is_none() && value.array_value.is_none() && value.kvlist_value.is_none()
}

/// Returns the value of an attribute. Thanos escapes HTML in lists, and writes an exponent without a leading zero.
pub(super) fn text(attribute: &KeyValue) -> String {
    let text = names::text(attribute);
    match &attribute.value {
        Some(AnyValue { double_value: Some(_), .. }) => text.replace("e-0", "e-"),
        Some(value) if !is_plain(value) => {
            let escape = |text: String, letter: char| text.replace(letter, &format!("\\u{:04x}", u32::from(letter)));
            "&<>\u{2028}\u{2029}".chars().fold(text, escape)
        }
        _ => text,
    }
}

/// Returns the name of a metric in Thanos, if it is not the `usual` one. Thanos keeps an underscore for the end of a unit such as `[degF]`.
pub(super) fn other_name(strategy: Strategy, usual: &str, unit: &str, last: Option<&str>) -> Option<String> {
    let end = unit.split_once('/').map_or(unit, |(_, per)| per).trim();
    let has_underscore = strategy == Strategy::UnderscoreEscapingWithSuffixes
        && !end.contains(['{', '}'])
        && end.contains(|letter: char| letter.is_ascii_alphanumeric())
        && !end.ends_with(|letter: char| letter.is_ascii_alphanumeric() || letter == ':');
    if !has_underscore {
        return None;
    }
    let ending = last.map(|word| format!("_{word}")).unwrap_or_default();
    usual.strip_suffix(&ending).map(|stem| format!("{stem}_{ending}"))
}

/// Describes a text that Thanos spells differently.
pub(super) fn describe(own: &str, of_thanos: &str) -> String {
    format!(
        "OTLP gives series with {own:.100}, but with {of_thanos:.100} in Thanos 0.41; set --farview.otlp-spelling=thanos to continue the \
         series of Thanos, or else --farview.otlp-spelling=prometheus"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_those_of_thanos() {
        let names = ["_a", "a..b", "__a..b__", "__a", "1.a", "a.b"].map(label_name);
        assert_eq!(names, ["_a", "a_b", "__a_b__", "_a", "key_1_a", "a_b"]);
        let value = |json: &str| text(&serde_json::from_str(&format!(r#"{{"key": "a", "value": {json}}}"#)).unwrap());
        let values = [
            r#"{"doubleValue": 1e-7}"#,
            r#"{"stringValue": "&"}"#,
            r#"{"arrayValue": {"values": [{"stringValue": "&"}]}}"#,
        ];
        assert_eq!(values.map(value), ["1e-7", "&", r#"["\u0026"]"#]);
        let name = |(unit, last)| {
            let strategy = Strategy::UnderscoreEscapingWithSuffixes;
            let usual = names::metric_name(strategy, "a", unit, last).unwrap();
            other_name(strategy, &usual, unit, last).unwrap_or(usual)
        };
        let units = [("[degF]", None), ("[degF]", Some("total")), ("%", None), ("{request}", None)];
        assert_eq!(units.map(name), ["a_degF_", "a_degF__total", "a_percent", "a"]);
    }
}
