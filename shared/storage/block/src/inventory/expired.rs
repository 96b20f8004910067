//! The series that a retention by metric has removed from a block.

use super::provenance::{Filter, Provenance, is_filtered};
use crate::BlockMeta;
use farview_model::deletion::excludes;
use farview_model::{METRIC_NAME, Matcher, metric_of};

/// Maximum number of selectors that describe the series of one filter.
const MAX_SELECTORS: usize = 16;

/// The matchers of a [`Filter`], and whether its series have been removed.
type Parsed = (Vec<Matcher>, bool);

/// The [`Filter`]s of a block, parsed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(Vec<Parsed>);

impl Filters {
    /// Reads the filters of a block.
    pub fn of(meta: &BlockMeta) -> Self {
        let all = is_filtered(meta).then(|| Provenance::of(meta).filtered).flatten().unwrap_or_default();
        let parse =
            |filter: &Filter| (filter.matchers.iter().filter_map(|text| text.parse().ok()).collect(), filter.expired);
        Self(all.iter().map(parse).collect())
    }

    /// Returns them without those that keep series by the value of some labels.
    pub(crate) fn without_exceptions_by(&self, is_label: impl Fn(&str) -> bool) -> Self {
        let needs_label = |matcher: &Matcher| is_label(matcher.name()) && !matcher.matches("");
        Self(
            self.0
                .iter()
                .filter(|(matchers, expired)| *expired || !matchers.iter().any(needs_label))
                .cloned()
                .collect(),
        )
    }

    /// Returns the filters of each retention that was applied.
    fn retentions(&self) -> impl Iterator<Item = &[Parsed]> {
        self.0.split_inclusive(|(matchers, _)| matchers.is_empty())
    }

    /// Returns whether they may have removed series of a selector that `other` has not removed.
    pub fn remove_more(&self, other: &Self, selector: &[Matcher]) -> bool {
        let has_all = |matchers: &[Matcher]| {
            let is_implied = |matcher: &Matcher| matcher.name() == METRIC_NAME && metric_of(selector).is_some();
            matchers.iter().all(|matcher| is_implied(matcher) || selector.contains(matcher))
        };
        let keeps = |filter: &&Parsed| !filter.1 && !excludes(&filter.0, selector);
        self.retentions().any(|own| {
            let is_shared = |at: usize| {
                other.retentions().any(|theirs| {
                    let earlier = theirs.iter().position(|filter| *filter == own[at]).map(|end| &theirs[..end]);
                    earlier.is_some_and(|all| all.iter().filter(keeps).all(|kept| own[..at].contains(kept)))
                })
            };
            let mut reached = own
                .iter()
                .enumerate()
                .take_while(|(_, (matchers, expired))| *expired || excludes(matchers, selector) || !has_all(matchers));
            reached.any(|(at, (matchers, expired))| *expired && !excludes(matchers, selector) && !is_shared(at))
        })
    }

    /// Returns selectors that together match all removed series. With very many filters, they also match others.
    pub fn removed(&self) -> Vec<Vec<Matcher>> {
        self.retentions().flat_map(removed_by).collect()
    }

    /// Returns whether they may have removed one of some series. `value` returns the value of a label, or `None` if the series differ in it.
    pub fn may_have_removed<'a>(&self, value: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.retentions().any(|filters| {
            for (matchers, is_expired) in filters {
                let mut results =
                    matchers.iter().map(|matcher| value(matcher.name()).map(|value| matcher.matches(value)));
                if *is_expired && results.clone().all(|result| result != Some(false)) {
                    return true;
                }
                if results.all(|result| result == Some(true)) {
                    return false;
                }
            }
            false
        })
    }
}

fn removed_by(retention: &[Parsed]) -> Vec<Vec<Matcher>> {
    let mut all = Vec::new();
    // A removed series fails one matcher of each earlier filter that keeps its series.
    let mut not_kept: Vec<Vec<Matcher>> = vec![Vec::new()];
    for (matchers, is_expired) in retention {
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
    fn a_changed_retention_does_not_bring_back_what_an_earlier_one_has_removed() {
        let later = vec![(selector("__name__=short"), true), (Vec::new(), false)];
        let both = Filters([later.clone(), filters().0].concat());
        assert!(both.remove_more(&Filters(later), &selector("__name__=other")));
        assert!(!both.remove_more(&filters(), &selector("__name__=other")));
        assert_eq!(both.removed().len(), 2);
    }

    #[test]
    fn the_same_filter_removes_less_after_one_that_keeps_series() {
        let keeping = |metrics: &[&str]| {
            let kept = metrics.iter().map(|metric| (selector(&format!("__name__={metric}")), false));
            Filters(kept.chain([(Vec::new(), true)]).collect())
        };
        assert!(keeping(&["a"]).remove_more(&keeping(&["a", "b"]), &selector("__name__=b")));
        assert!(!keeping(&["a"]).remove_more(&keeping(&["a", "b"]), &selector("__name__=c")));
    }

    #[test]
    fn a_total_over_pods_may_have_removed_series() {
        let total = |metric: &'static str| filters().may_have_removed(|name| (name == METRIC_NAME).then_some(metric));
        assert!(total("other") && !total("up"));
        assert!(!filters().may_have_removed(|_| Some("")));
    }
}
