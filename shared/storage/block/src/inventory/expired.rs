//! The series that a retention by metric has removed from a block.

use super::provenance::{Provenance, is_filtered};
use crate::BlockMeta;
use farview_model::deletion::excludes;
use farview_model::{METRIC_NAME, Matcher, metric_of};
use serde::{Deserialize, Serialize};

/// Maximum number of selectors that describe the series of one filter.
const MAX_SELECTORS: usize = 16;

/// A selector of the retention that was applied to a block. The first one that matches a series has decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// The matchers, as in PromQL.
    pub matchers: Vec<String>,
    /// Whether its series have been removed.
    pub expired: bool,
}

/// The [`Filter`]s of a block, parsed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(Vec<(Vec<Matcher>, bool)>);

impl Filters {
    /// Reads the filters of a block.
    pub fn of(meta: &BlockMeta) -> Self {
        let all = is_filtered(meta).then(|| Provenance::of(meta).filtered).flatten().unwrap_or_default();
        let parse =
            |filter: &Filter| (filter.matchers.iter().filter_map(|text| text.parse().ok()).collect(), filter.expired);
        Self(all.iter().map(parse).collect())
    }

    /// Returns the names of the labels by which they select.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|(matchers, _)| matchers).map(Matcher::name)
    }

    /// Returns whether they may have removed series of a selector that `other` has not removed.
    pub fn remove_more(&self, other: &Self, selector: &[Matcher]) -> bool {
        let mut own =
            self.0.iter().filter(|filter| !(filter.1 && other.0.contains(filter) || excludes(&filter.0, selector)));
        let has_all = |matchers: &[Matcher]| {
            let is_implied = |matcher: &Matcher| matcher.name() == METRIC_NAME && metric_of(selector).is_some();
            matchers.iter().all(|matcher| is_implied(matcher) || selector.contains(matcher))
        };
        own.find(|(matchers, expired)| *expired || has_all(matchers)).is_some_and(|(_, expired)| *expired)
    }

    /// Returns selectors that together match all removed series. With very many filters, they also match others.
    pub fn removed(&self) -> Vec<Vec<Matcher>> {
        let mut all = Vec::new();
        // A removed series fails one matcher of each earlier filter that keeps its series.
        let mut not_kept: Vec<Vec<Matcher>> = vec![Vec::new()];
        for (matchers, is_expired) in &self.0 {
            if *is_expired {
                all.extend(not_kept.iter().map(|others| [&matchers[..], others].concat()));
            } else if not_kept.len() * matchers.len() <= MAX_SELECTORS {
                let extend = |others: &Vec<Matcher>| -> Vec<Vec<Matcher>> {
                    matchers.iter().map(|matcher| [&others[..], &[matcher.negated()]].concat()).collect()
                };
                not_kept = not_kept.iter().flat_map(extend).collect();
            }
        }
        all
    }

    /// Returns whether they may have removed one of some series. `value` returns the value of a label, or `None` if the series differ in it.
    pub fn may_have_removed<'a>(&self, value: impl Fn(&str) -> Option<&'a str>) -> bool {
        for (matchers, is_expired) in &self.0 {
            let mut results = matchers.iter().map(|matcher| value(matcher.name()).map(|value| matcher.matches(value)));
            if *is_expired && results.clone().all(|result| result != Some(false)) {
                return true;
            }
            if results.all(|result| result == Some(true)) {
                return false;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selector(text: &str) -> Vec<Matcher> {
        text.split_terminator(',').map(|matcher| matcher.parse().unwrap()).collect()
    }

    /// Keeps the metric `up`, and removes all other series of pods.
    fn filters() -> Filters {
        Filters(vec![(selector("__name__=up"), false), (selector("pod!=\"\""), true), (Vec::new(), false)])
    }

    #[test]
    fn a_kept_metric_spares_only_selectors_for_this_metric() {
        let removes = |text| filters().remove_more(&Filters::default(), &selector(text));
        assert!(!removes("__name__=up") && !removes("pod=\"\""));
        assert!(removes("__name__=other") && removes("job=shop") && removes("__name__=~up|other"));
        assert!(!filters().remove_more(&filters(), &selector("job=shop")));
    }

    #[test]
    fn the_removed_series_leave_out_those_of_earlier_filters() {
        assert_eq!(filters().removed(), [selector("pod!=\"\",__name__!=up")]);
    }

    #[test]
    fn a_total_over_pods_may_have_removed_series() {
        let total = |metric: &'static str| filters().may_have_removed(|name| (name == METRIC_NAME).then_some(metric));
        assert!(total("other") && !total("up"));
        assert!(!filters().may_have_removed(|_| Some("")));
    }
}
