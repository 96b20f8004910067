//! Converts attributes to labels, in the spelling that the flags choose.

use super::messages::KeyValue;
use super::names::{escapes, label_name, text};
use super::thanos::{self, describe, is_plain};
use crate::config::{OtlpFlags, Spelling};
use std::collections::BTreeMap;

pub(super) type LabelMap = BTreeMap<String, String>;

/// Converts attributes to labels. The values of attributes that get the same name are joined.
pub(super) fn labels<'a>(flags: &OtlpFlags, attributes: impl IntoIterator<Item = &'a KeyValue>) -> LabelMap {
    let is_thanos = flags.spelling == Some(Spelling::Thanos);
    let mut attributes = Vec::from_iter(attributes);
    attributes.sort_by_key(|attribute| &attribute.key);
    let mut labels = LabelMap::new();
    for attribute in attributes {
        let name = match (escapes(flags.strategy), is_thanos) {
            (false, _) => attribute.key.clone(),
            (true, true) => thanos::label_name(&attribute.key),
            (true, false) => label_name(&attribute.key),
        };
        let separator = if labels.get(&name).is_some_and(|value| is_thanos || !value.is_empty()) { ";" } else { "" };
        let text = if is_thanos { thanos::text(attribute) } else { text(attribute) };
        labels.entry(name).or_default().extend([separator, &text]);
    }
    labels
}

/// Describes a label that differs in Thanos, unless the flags choose a spelling.
pub(super) fn unclear_label(flags: &OtlpFlags, attributes: &[KeyValue]) -> Option<String> {
    let is_unusual = |KeyValue { key, value }: &KeyValue| {
        key.split(|letter: char| !letter.is_ascii_alphanumeric()).any(str::is_empty)
            || value.as_ref().is_none_or(|value| !is_plain(value) || value.string_value.as_deref() == Some(""))
    };
    if flags.spelling.is_some() || !attributes.iter().any(is_unusual) {
        return None;
    }
    let as_thanos = OtlpFlags { spelling: Some(Spelling::Thanos), ..flags.clone() };
    let own = labels(flags, attributes);
    let of_thanos = labels(&as_thanos, attributes);
    let (name, _) = own.iter().find(|(name, value)| of_thanos.get(*name) != Some(value))?;
    let mut keys = attributes.iter().map(|attribute| &attribute.key).filter(|_| escapes(flags.strategy));
    let other_name = keys.find(|key| label_name(key) == *name).map(|key| thanos::label_name(key));
    Some(match other_name.filter(|other| other != name) {
        Some(other) => describe(&format!("the label {name}"), &other),
        // The values may be those of another tenant than the reader's.
        None => describe(&format!("one value of {name}"), "another one"),
    })
}
