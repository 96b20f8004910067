//! `--selector.relabel-config`, which restricts the label sets to query, and `--selector-label`, which adds labels to
//! all series that this service announces.

use anyhow::Context;
use farview_model::{Labels, METRIC_NAME, MatchOp, Matcher, RelabelConfig, only_choose, relabel};
use std::collections::{BTreeMap, BTreeSet};

/// Relabelling rules. Without rules, all label sets are queried.
#[derive(Default)]
pub(crate) struct Selector(Vec<RelabelConfig>);

impl Selector {
    /// Creates a selector from relabelling rules.
    ///
    /// # Errors
    /// If a rule does more than keep or drop label sets.
    pub(crate) fn new(rules: Vec<RelabelConfig>) -> anyhow::Result<Self> {
        only_choose(&rules).context("--selector.relabel-config")?;
        Ok(Self(rules))
    }

    /// Reports whether series with these external labels are queried. An endpoint without external labels may hold any
    /// series and is always queried.
    pub(crate) fn keeps(&self, labels: &Labels) -> bool {
        self.0.is_empty() || labels.is_empty() || relabel(labels, &self.0).is_some()
    }

    /// Returns additional matchers for an endpoint with these label sets, or `None` if all of its label sets are
    /// excluded.
    pub(crate) fn narrow(&self, sets: &[Labels]) -> Option<Vec<Matcher>> {
        let kept: Vec<&Labels> = sets.iter().filter(|labels| self.keeps(labels)).collect();
        if kept.len() == sets.len() {
            return Some(Vec::new());
        }
        if kept.is_empty() {
            return None;
        }
        let names: BTreeSet<&str> = sets.iter().flat_map(|labels| labels.iter().map(|(name, _)| name)).collect();
        let values = names.into_iter().map(|name| {
            let values: BTreeSet<&str> = kept.iter().map(|labels| labels.get(name).unwrap_or_default()).collect();
            (name, values)
        });
        let values: BTreeMap<&str, BTreeSet<&str>> = values.collect();
        Some(values.into_iter().filter_map(|(name, values)| any_of(name, &values)).collect())
    }
}

/// Applies the matchers for `--selector-label` labels as if every series had these labels, and removes them from
/// `matchers`. Returns `false` if no series can match.
pub(crate) fn take_matchers(selector_labels: &Labels, matchers: &mut Vec<Matcher>) -> bool {
    let before = matchers.len();
    let mut can_match = true;
    matchers.retain(|matcher| match selector_labels.get(matcher.name()) {
        Some(value) => {
            can_match &= matcher.matches(value);
            false
        }
        None => true,
    });
    if matchers.len() < before && matchers.iter().all(Matcher::matches_empty) {
        // A selector needs at least one matcher that does not match the empty string.
        matchers.extend(Matcher::new(MatchOp::NotEqual, METRIC_NAME, ""));
    }
    can_match
}

fn any_of(name: &str, values: &BTreeSet<&str>) -> Option<Matcher> {
    let pattern: Vec<String> = values.iter().map(|value| regex::escape(value)).collect();
    Matcher::new(MatchOp::Regex, name, pattern.join("|")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selector(yaml: &str) -> anyhow::Result<Selector> {
        Selector::new(farview_config::yaml::from_str(yaml, "test").unwrap())
    }

    fn set(labels: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(labels.iter().copied())
    }

    #[test]
    fn an_endpoint_is_excluded_restricted_or_queried_unchanged() {
        let selector = selector("[{source_labels: [cluster], regex: 'ea.*', action: keep}]").unwrap();
        let east = set(&[("cluster", "east"), ("replica", "a")]);
        let west = set(&[("cluster", "west")]);
        assert!(selector.narrow(std::slice::from_ref(&west)).is_none());
        assert!(selector.narrow(std::slice::from_ref(&east)).unwrap().is_empty());
        assert!(selector.narrow(&[]).unwrap().is_empty());
        assert!(selector.narrow(&[Labels::empty()]).unwrap().is_empty(), "it may hold anything");
        let extra_matchers = selector.narrow(&[east.clone(), west.clone()]).unwrap();
        let may = |labels: &Labels| extra_matchers.iter().all(|m| m.matches(labels.get(m.name()).unwrap_or_default()));
        assert!(may(&east) && !may(&west));
    }

    #[test]
    fn selector_labels_are_matched_and_removed() {
        let labels = set(&[("region", "eu")]);
        let taken = |text: &str| {
            let mut matchers = farview_promql::parse::parse_matchers(text).unwrap();
            take_matchers(&labels, &mut matchers).then(|| matchers.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(taken(r#"up{region="eu",job="a"}"#).unwrap(), [r#"__name__="up""#, r#"job="a""#]);
        assert_eq!(taken(r#"{region=~"e.*"}"#).unwrap(), [r#"__name__!="""#]);
        assert_eq!(taken(r#"{job="a"}"#).unwrap(), [r#"job="a""#]);
        assert_eq!(taken(r#"up{region!="eu"}"#), None);
    }

    #[test]
    fn rules_that_change_labels_are_rejected() {
        let error = format!("{:#}", selector("[{target_label: a, replacement: b}]").err().unwrap());
        assert!(error.contains("replace") && error.contains("keep, drop or hashmod"), "{error}");
    }
}
