//! Splits series into disjoint shards by a hash of their labels.

use crate::Labels;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh64::Xxh64;

/// One of several disjoint shards of the series (Thanos' `pkg/store/storepb/shard_info.go`). The names in JSON are those of the protobuf
/// message.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardInfo {
    /// Number of the shard, starting at 0.
    #[serde(rename = "shard_index")]
    pub index: u64,
    /// Total number of shards. 0 means that the series are not sharded.
    #[serde(rename = "total_shards")]
    pub total: u64,
    /// Whether the hash includes only `labels`. Otherwise, it includes all other labels.
    pub by: bool,
    /// Label names.
    pub labels: Vec<String>,
}

impl ShardInfo {
    /// Returns whether a series belongs to this shard. The hash is the xxhash64 of name, 0xff, value and 0xff of each included label.
    pub fn matches(&self, labels: &Labels) -> bool {
        if self.total < 1 {
            return true;
        }
        let mut hash = Xxh64::new(0);
        for (name, value) in labels.iter() {
            if self.labels.iter().any(|label| label == name) == self.by {
                for part in [name.as_bytes(), &[0xff], value.as_bytes(), &[0xff]] {
                    hash.update(part);
                }
            }
        }
        hash.digest() % self.total == self.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn each_series_is_in_one_shard_that_depends_only_on_the_hashed_labels(
            pairs in prop::collection::btree_map("[a-d]", "[a-z]{1,3}", 0..4),
            other in "[a-z]{1,3}",
            total in 1u64..5,
            by in any::<bool>(),
        ) {
            let labels = Labels::from_pairs(&pairs);
            let shard = |index| ShardInfo { index, total, by, labels: vec!["a".into(), "b".into()] };
            let parts: Vec<u64> = (0..total).filter(|index| shard(*index).matches(&labels)).collect();
            prop_assert_eq!(parts.len(), 1);
            let mut changed = pairs.clone();
            changed.insert(if by { "d" } else { "a" }.to_owned(), other);
            prop_assert!(shard(parts[0]).matches(&Labels::from_pairs(changed)));
        }
    }

    #[test]
    fn the_hash_covers_names_and_values_with_separators() {
        let labels = Labels::from_pairs([("job", "api"), ("pod", "x")]);
        let hash = xxhash_rust::xxh64::xxh64(b"job\xffapi\xff", 0);
        let shard = ShardInfo { index: hash % 1_000, total: 1_000, by: true, labels: vec!["job".into()] };
        assert!(shard.matches(&labels));
        assert!(ShardInfo::default().matches(&labels));
    }
}
