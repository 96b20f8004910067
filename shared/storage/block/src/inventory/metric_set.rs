//! A set of metric names that is small enough for `meta.json`.

use farview_model::{METRIC_NAME, Matcher};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, btree_set};

/// Maximum number of names.
const MAX_NAMES: usize = 100;
/// The name that stands for all metrics.
const ALL: &str = "";

/// Some metrics. Beyond a limit, it contains all of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MetricSet(BTreeSet<String>);

impl MetricSet {
    /// Returns whether it has no metric.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a selector may match one of its metrics.
    pub fn may_match(&self, matchers: &[Matcher]) -> bool {
        let of_name = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        self.0.iter().any(|name| name == ALL || of_name.clone().all(|matcher| matcher.matches(name)))
    }
}

impl Extend<String> for MetricSet {
    fn extend<I: IntoIterator<Item = String>>(&mut self, names: I) {
        self.0.extend(names);
        if self.0.len() > MAX_NAMES || self.0.contains(ALL) {
            self.0 = BTreeSet::from([ALL.to_owned()]);
        }
    }
}

impl IntoIterator for MetricSet {
    type Item = String;
    type IntoIter = btree_set::IntoIter<String>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_names_stand_for_all_metrics() {
        let mut set = MetricSet::default();
        let matches = |set: &MetricSet| ["m0", "up"].map(|name| set.may_match(&[Matcher::equal(METRIC_NAME, name)]));
        assert_eq!(matches(&set), [false, false]);
        set.extend((0..MAX_NAMES).map(|number| format!("m{number}")));
        assert_eq!(matches(&set), [true, false]);
        for name in ["one more", "and another"] {
            set.extend([name.to_owned()]);
            assert_eq!((matches(&set), set.0.len()), ([true, true], 1));
        }
    }
}
