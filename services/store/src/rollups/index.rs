//! Looks up in the index of a roll-up what it has for a selector.
//!
//! A total lacks the detail labels, but names them in [`DETAILS_LABEL`]. So a matcher that only asks whether a label exists has an equivalent:
//! `pod!=""` becomes "the removed labels include `pod`". Any other matcher for a removed label needs the original series.

use super::Served;
use crate::read::labels::has_series;
use crate::read::postings::LazyConfig;
use farview_model::deletion::excludes;
use farview_model::rollup::{DETAILS_LABEL, REPLICAS_LABEL};
use farview_model::{METRIC_NAME, MatchOp, Matcher, TimeRange, metric_of};
use std::collections::BTreeSet;

/// The index of a roll-up, for the times of a request.
#[derive(Clone, Copy)]
pub(crate) struct Index<'a> {
    pub(crate) served: &'a Served,
    pub(crate) range: TimeRange,
    pub(crate) lazy_config: LazyConfig,
}

/// A selector in the labels of a roll-up.
#[derive(Default)]
pub(crate) struct Translated {
    /// They match the totals that may include series of the selector.
    pub(crate) matchers: Vec<Matcher>,
    /// A label that the query needs and that these totals lack.
    pub(crate) needed: Option<String>,
    /// The labels by which their replicas were deduplicated.
    pub(crate) replica_labels: BTreeSet<String>,
}

/// The series that a matcher selects, whatever the values of its label are.
#[derive(Debug, PartialEq)]
enum Presence {
    All,
    WithLabel,
    WithoutLabel,
}

impl Presence {
    fn of(matcher: &Matcher) -> Option<Self> {
        let value = matcher.value();
        let pattern = value.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(value);
        let is_regex = matches!(matcher.op(), MatchOp::Regex | MatchOp::NotRegex);
        let ignores_value = value.is_empty() || is_regex && ["", ".+"].contains(&pattern.replace(".*", "").as_str());
        match (matcher.matches_empty(), matcher.matches("x")) {
            _ if !ignores_value => None,
            (true, true) => Some(Self::All),
            (false, true) => Some(Self::WithLabel),
            (true, false) => Some(Self::WithoutLabel),
            (false, false) => None,
        }
    }
}

fn has_label(name: &str) -> Matcher {
    Matcher::equal(name, "").negated()
}

impl Index<'_> {
    /// Returns whether a total matches. If the index cannot be read, the answer is yes.
    pub(crate) async fn has(self, matchers: &[Matcher], more: impl IntoIterator<Item = Matcher>) -> bool {
        let all = Vec::from_iter(matchers.iter().cloned().chain(more));
        has_series(&self.served.block, &all, self.range, self.lazy_config).await.unwrap_or(true)
    }

    /// Returns a matcher for the totals whose label `list` names another label, or `None` if there is no such total. The header has the few
    /// values of this label.
    async fn listing(self, list: &str, name: &str) -> Option<Matcher> {
        if let Ok(loaded) = self.served.block.header().await {
            let values = loaded.header.postings.values(list).map(|entry| entry.value);
            match Vec::from_iter(values.filter(|names| names.split(',').any(|one| one == name)))[..] {
                [] => return None,
                [value] => return Some(Matcher::equal(list, value)),
                _ => {}
            }
        }
        Matcher::new(MatchOp::Regex, list, format!("(.*,)?{}(,.*)?", regex_syntax::escape(name))).ok()
    }

    /// Returns whether a total matches whose label `list` names another label.
    async fn has_listed(self, matchers: &[Matcher], list: &str, name: &str) -> bool {
        match self.listing(list, name).await {
            Some(matcher) => self.has(matchers, [matcher]).await,
            None => false,
        }
    }

    /// Translates matchers without external labels. `grouping` has further labels that the query needs.
    pub(crate) async fn translate(self, matchers: &[Matcher], grouping: &[String]) -> Translated {
        let schema = &self.served.rollup.schema;
        let metric = metric_of(matchers);
        let may_be_detail = |name: &str| match metric {
            Some(metric) => schema.details.of(metric).contains(name),
            None => schema.details.names().any(|label| label == name),
        };
        let is_replica = |name: &str| schema.replica_labels.iter().any(|label| label == name);
        let (open, settled): (Vec<Matcher>, _) =
            matchers.iter().cloned().partition(|matcher| may_be_detail(matcher.name()) || is_replica(matcher.name()));
        let replica_labels = self.replica_labels(&settled).await;
        let mut all = Translated { matchers: settled.clone(), needed: None, replica_labels };
        let open = open.iter().filter(|matcher| Presence::of(matcher) != Some(Presence::All));
        let uses =
            open.map(|matcher| (matcher.name(), Some(matcher))).chain(grouping.iter().map(|name| (&**name, None)));
        for (name, matcher) in Vec::from_iter(uses) {
            let is_always_removed = metric.is_some_and(|metric| schema.details.always_removes(metric, name));
            if all.replica_labels.contains(name) {
                all.needed.get_or_insert_with(|| name.to_owned());
                continue;
            }
            if !(is_always_removed || may_be_detail(name) && self.has_listed(&settled, DETAILS_LABEL, name).await) {
                all.matchers.extend(matcher.cloned());
                continue;
            }
            let was_removed = self.listing(DETAILS_LABEL, name).await;
            match matcher.and_then(Presence::of) {
                Some(Presence::WithoutLabel) => {
                    all.matchers.extend(was_removed.as_ref().map(Matcher::negated).into_iter().chain(matcher.cloned()));
                }
                Some(Presence::WithLabel) if is_always_removed || !self.has(&settled, [has_label(name)]).await => {
                    all.matchers.extend(was_removed.or_else(|| matcher.cloned()));
                }
                _ => _ = all.needed.get_or_insert_with(|| name.to_owned()),
            }
        }
        all
    }

    /// Returns the external labels and the labels of series by which the replicas of some totals were deduplicated.
    async fn replica_labels(self, matchers: &[Matcher]) -> BTreeSet<String> {
        let rollup = &self.served.rollup;
        let mut found = BTreeSet::new();
        for name in &rollup.schema.replica_labels {
            let is_external = rollup.streams.keys().any(|stream| stream.contains_key(name));
            if is_external || self.has_listed(matchers, REPLICAS_LABEL, name).await {
                found.insert(name.clone());
            }
        }
        found
    }

    /// Returns whether some of the totals that match `translated` include series of `selector` that have expired.
    pub(crate) async fn has_expired(self, selector: &[Matcher], translated: &[Matcher]) -> bool {
        let rollup = &self.served.rollup;
        if !rollup.has_outlived(selector) || !self.has(translated, []).await {
            return false;
        }
        if rollup.has_outlived_blocks() {
            return true;
        }
        // A retention by `pod` spares a metric without that label.
        let mut expired = rollup.expired_selectors();
        expired.retain(|matchers| !excludes(matchers, selector));
        let mut known = selector.to_vec();
        for name in BTreeSet::from_iter(expired.iter().flatten().map(Matcher::name)) {
            let exists = name == METRIC_NAME
                || rollup.streams.keys().any(|stream| stream.contains_key(name))
                || self.has_listed(translated, DETAILS_LABEL, name).await
                || self.has(translated, [has_label(name)]).await
                || self.has_listed(translated, REPLICAS_LABEL, name).await;
            known.extend((!exists).then(|| Matcher::equal(name, "")));
        }
        for matchers in expired {
            if let Some(own) = self.served.block.external.strip(&matchers)
                && !excludes(&matchers, &known)
                && rollup.has_outlived(&[&known[..], &matchers].concat())
                && self.has(translated, self.translate(&own, &[]).await.matchers).await
            {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_matchers_that_ignore_the_value_ask_for_the_presence_of_a_label() {
        use Presence::{All, WithLabel, WithoutLabel};
        for (text, expected) in [
            (r#"pod=~".*""#, Some(All)),
            (r#"pod=~"(.*.*)""#, Some(All)),
            (r#"pod!="""#, Some(WithLabel)),
            (r#"pod=~".*.+""#, Some(WithLabel)),
            (r#"pod="""#, Some(WithoutLabel)),
            (r#"pod!~".+""#, Some(WithoutLabel)),
            (r#"pod=".*""#, None),
            (r#"pod=~".+.+""#, None),
            (r#"pod=~"x.*""#, None),
            (r#"pod!="y""#, None),
            (r#"pod!~".*""#, None),
        ] {
            assert_eq!(Presence::of(&text.parse().unwrap()), expected, "{text}");
        }
    }
}
