//! External labels: labels that apply to all series of a Prometheus server or block without being stored in the series.

use crate::{Labels, Matcher, TENANT_LABEL};

/// Returns the shard in the value of a replica label. The Prometheus Operator names its pods `NAME-shard-N-REPLICA`, and those of the first shard
/// `NAME-REPLICA`.
pub fn operator_shard(replica: &str) -> Option<u32> {
    replica.rsplit_once("shard-")?.1.split_once('-')?.0.parse().ok()
}

/// Reports whether external labels are probably those of pushed series. The label of the tenant can have another name.
pub fn is_of_receiver(labels: &Labels) -> bool {
    labels.iter().any(|(name, value)| {
        name == TENANT_LABEL
            || value == "default-tenant"
            || name.starts_with("receive")
            || name.ends_with("replica") && value.contains("receive")
    })
}

/// Labels that are added to all series of one source. They replace labels of a series with the same name.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct ExternalLabels(Labels);

impl ExternalLabels {
    /// Creates external labels.
    pub fn new(labels: Labels) -> Self {
        Self(labels)
    }

    /// Returns the labels.
    pub fn labels(&self) -> &Labels {
        &self.0
    }

    /// Returns whether there are no external labels.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the labels of a series with the external labels added.
    pub fn merge(&self, series: &Labels) -> Labels {
        series.with(&self.0)
    }

    /// Evaluates the matchers for external labels, and returns the others, which the source itself must evaluate. Returns `None` if one
    /// of the matchers fails, because no series of the source can match.
    pub fn strip(&self, matchers: &[Matcher]) -> Option<Vec<Matcher>> {
        self.matches(matchers)
            .then(|| matchers.iter().filter(|matcher| self.0.get(matcher.name()).is_none()).cloned().collect())
    }

    /// Returns whether series of the source can match: no matcher for an external label fails.
    pub fn matches(&self, matchers: &[Matcher]) -> bool {
        matchers.iter().all(|matcher| self.0.get(matcher.name()).is_none_or(|value| matcher.matches(value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LabelsBuilder, MatchOp};
    use proptest::prelude::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        Labels::from_pairs(pairs.iter().copied())
    }

    #[test]
    fn external_labels_win() {
        let external = ExternalLabels::new(labels(&[("cluster", "a"), ("job", "outer")]));
        let merged = external.merge(&labels(&[("__name__", "up"), ("job", "inner"), ("z", "1")]));
        assert_eq!(merged, labels(&[("__name__", "up"), ("cluster", "a"), ("job", "outer"), ("z", "1")]));
    }

    #[test]
    fn matchers_for_external_labels_are_evaluated_and_removed() {
        let external = ExternalLabels::new(labels(&[("cluster", "a")]));
        let matcher = |op, name: &str, value: &str| Matcher::new(op, name, value).unwrap();
        let job = Matcher::equal("job", "x");
        assert_eq!(external.strip(&[Matcher::equal("cluster", "a"), job.clone()]), Some(vec![job.clone()]));
        assert_eq!(external.strip(&[Matcher::equal("cluster", "b"), job]), None);
        assert_eq!(external.strip(&[matcher(MatchOp::NotRegex, "cluster", "a|b")]), None);
        assert_eq!(external.strip(&[matcher(MatchOp::Equal, "cluster", "")]), None);
        assert_eq!(external.strip(&[]), Some(vec![]));
    }

    proptest! {
        #[test]
        fn merging_is_the_same_as_setting_each_label(
            own in prop::collection::btree_map("[a-e]", "[x-z]{0,2}", 0..5),
            external in prop::collection::btree_map("[a-e]", "[x-z]{1,2}", 0..5),
        ) {
            let own = Labels::from_pairs(own);
            let external = Labels::from_pairs(external);
            let mut builder = LabelsBuilder::new(&own);
            external.iter().for_each(|(name, value)| { builder.set(name, value); });
            prop_assert_eq!(ExternalLabels::new(external).merge(&own), builder.build());
        }
    }
}
