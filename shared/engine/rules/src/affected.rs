//! The results of a rule that may be wrong, because data are missing.

use farview_model::Labels;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The results that one missing source may change: those that do not differ from its labels.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    /// Without any, all results are affected.
    pub labels: Labels,
    /// Whether a result without one of the labels differs. This is false if one of them may be a replica label, which results lose.
    pub is_exact: bool,
    /// The name of the source.
    pub source: Arc<str>,
}

impl Pattern {
    /// Returns whether it includes a result.
    pub fn matches(&self, result: &Labels) -> bool {
        self.labels.iter().all(|(name, value)| result.get(name).map_or(!self.is_exact, |own| own == value))
    }
}

/// The results that may be wrong. By default there are none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AffectedResults(Vec<Pattern>);

impl FromIterator<Pattern> for AffectedResults {
    fn from_iter<I: IntoIterator<Item = Pattern>>(patterns: I) -> Self {
        let mut patterns = Vec::from_iter(patterns);
        patterns.sort_unstable();
        patterns.dedup();
        Self(patterns)
    }
}

impl AffectedResults {
    /// Returns the set of all results.
    pub fn total(source: &str) -> Self {
        Self(vec![Pattern { labels: Labels::empty(), is_exact: true, source: source.into() }])
    }

    /// Returns the patterns.
    pub fn patterns(&self) -> &[Pattern] {
        &self.0
    }

    /// Returns whether no result is affected.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether all results are affected.
    pub fn is_total(&self) -> bool {
        self.0.iter().any(|pattern| pattern.labels.is_empty())
    }

    /// Returns whether a result is affected.
    pub fn affects(&self, result: &Labels) -> bool {
        self.0.iter().any(|pattern| pattern.matches(result))
    }

    /// Returns the names of the sources that affect a result.
    pub(crate) fn sources_of(&self, result: &Labels) -> BTreeSet<Arc<str>> {
        self.0.iter().filter(|one| one.matches(result)).map(|one| Arc::clone(&one.source)).collect()
    }

    /// Returns whether this set includes all results of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        let includes =
            |own: &Pattern, theirs: &Pattern| own.labels.iter().all(|(n, v)| theirs.labels.get(n) == Some(v));
        other.0.iter().all(|theirs| self.0.iter().any(|own| includes(own, theirs)))
    }

    /// Returns the results that are in either set.
    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.0.iter().chain(&other.0).cloned().collect()
    }

    /// Returns the results that are in both sets. The sources are those of `other`.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        let pairs = self.0.iter().flat_map(|own| other.0.iter().map(move |theirs| (own, theirs)));
        let common = pairs.filter(|(own, theirs)| own.labels.with(&theirs.labels) == theirs.labels.with(&own.labels));
        let join = |(own, theirs): (&Pattern, &Pattern)| Pattern {
            labels: own.labels.with(&theirs.labels),
            is_exact: own.is_exact && theirs.is_exact,
            source: Arc::clone(&theirs.source),
        };
        common.map(join).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn affected(sets: &[&[(&str, &str)]], is_exact: bool) -> AffectedResults {
        let pattern = |pairs: &&[(&str, &str)]| Pattern {
            labels: Labels::from_pairs(pairs.to_vec()),
            is_exact,
            source: "s".into(),
        };
        sets.iter().map(pattern).collect()
    }

    #[test]
    fn a_missing_label_differs_only_if_it_is_no_replica_label() {
        let [edge, main, none] = ["edge", "main", ""].map(|value| Labels::from_pairs([("cluster", value)]));
        for is_exact in [true, false] {
            let affected = affected(&[&[("cluster", "edge")]], is_exact);
            assert_eq!([&edge, &main, &none].map(|result| affected.affects(result)), [true, false, !is_exact]);
        }
    }

    #[test]
    fn affected_results_are_compared_as_sets() {
        let a = affected(&[&[("cluster", "a")]], true);
        let b = affected(&[&[("cluster", "b")]], true);
        let both = a.union(&b);
        let all = AffectedResults::total("s");
        assert!(both.covers(&a) && !a.covers(&both) && all.covers(&both) && !both.covers(&all));
        assert!(a.intersection(&b).is_empty() && both.intersection(&b) == b && a.intersection(&all) == a);
    }
}
