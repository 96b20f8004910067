//! Finds matchers that select some series and few others. Remote read has no request for a list of series.

use farview_model::{Labels, METRIC_NAME, MatchOp, Matcher};
use std::collections::BTreeSet;

/// Maximum number of matchers that are searched.
const MAX_MATCHERS: usize = 3;
/// Maximum size of the values in a matcher, in bytes.
const MAX_VALUE_BYTES: usize = 32 << 10;
/// Approximate number of unwanted series with which the matchers are rated.
const TRIALS: usize = 512;

/// Returns matchers that all `wanted` series match, and few of the `unwanted` ones.
pub(crate) fn narrow(wanted: &[&Labels], unwanted: &[&Labels]) -> Vec<Matcher> {
    let values = |name: &str| {
        let (mut values, mut bytes) = (BTreeSet::new(), 0);
        for value in wanted.iter().map(|labels| labels.get(name).unwrap_or_default()) {
            bytes += if values.insert(value) { value.len() + 1 } else { 0 };
            if bytes > MAX_VALUE_BYTES {
                return None;
            }
        }
        Some(values)
    };
    let names = wanted.first().into_iter().flat_map(|labels| labels.iter()).map(|(name, _)| name);
    let mut candidates: Vec<_> = names.filter_map(|name| Some((name, values(name)?))).collect();
    let mut left: Vec<&Labels> = unwanted.iter().copied().step_by((unwanted.len() / TRIALS) | 1).collect();
    let mut chosen = Vec::new();
    while chosen.len() < MAX_MATCHERS {
        let passing = |(name, values): &(&str, BTreeSet<&str>)| -> Vec<&Labels> {
            left.iter().copied().filter(|labels| values.contains(labels.get(name).unwrap_or_default())).collect()
        };
        let best =
            candidates.iter().map(passing).enumerate().min_by_key(|(at, rest)| (rest.len(), candidates[*at].1.len()));
        let Some((at, rest)) = best.filter(|(_, rest)| rest.len() * 4 < left.len() * 3) else { break };
        chosen.push(candidates.remove(at));
        left = rest;
    }
    // The series may be only a part of a sorted answer. Its other parts often have other names.
    chosen.extend(candidates.into_iter().filter(|(name, _)| *name == METRIC_NAME));
    chosen.into_iter().filter_map(|(name, values)| any_of(name, &values)).collect()
}

/// Returns a matcher for these values, in a form for which Prometheus looks them up instead of testing all values of the label.
fn any_of(name: &str, values: &BTreeSet<&str>) -> Option<Matcher> {
    if let (1, Some(only)) = (values.len(), values.first()) {
        return Some(Matcher::equal(name, *only));
    }
    let mut text = String::new();
    for (at, value) in values.iter().enumerate() {
        text.extend((at > 0).then_some('|'));
        for letter in value.chars() {
            text.extend(r"\.+*?()|[]{}^$".contains(letter).then_some('\\'));
            text.push(letter);
        }
    }
    Matcher::new(MatchOp::Regex, name, text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_labels_that_exclude_most_series_are_chosen() {
        let series = |n: usize| {
            let (code, instance) = ((n % 10).to_string(), format!("10.0.0.{}", n / 10));
            Labels::from_pairs([("__name__", "m"), ("code", &code), ("instance", &instance), ("job", "j")])
        };
        let all: Vec<Labels> = (0..2_000).map(series).collect();
        let is_wanted = |labels: &&Labels| matches!(labels.get("instance"), Some("10.0.0.7" | "10.0.0.9"));
        let (wanted, unwanted): (Vec<_>, Vec<_>) = all.iter().partition(is_wanted);
        let expected = Matcher::new(MatchOp::Regex, "instance", r"10\.0\.0\.7|10\.0\.0\.9").unwrap();
        let texts: Vec<_> = narrow(&wanted, &unwanted).iter().map(Matcher::to_string).collect();
        assert_eq!(texts, [expected.to_string(), Matcher::equal("__name__", "m").to_string()]);
    }

    proptest! {
        #[test]
        fn all_wanted_series_match(
            all in prop::collection::vec((prop::collection::vec(("[a-c]", "[ -~\né]{0,3}"), 0..4), any::<bool>()), 0..30),
        ) {
            let all: Vec<_> = all.into_iter().map(|(pairs, is_wanted)| (Labels::from_pairs(pairs), is_wanted)).collect();
            let [wanted, unwanted] =
                [true, false].map(|kind| all.iter().filter(|one| one.1 == kind).map(|one| &one.0).collect::<Vec<_>>());
            for matcher in narrow(&wanted, &unwanted) {
                for labels in &wanted {
                    prop_assert!(matcher.matches(labels.get(matcher.name()).unwrap_or_default()), "{matcher} {labels}");
                }
            }
        }
    }
}
