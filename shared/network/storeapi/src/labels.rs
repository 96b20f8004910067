//! Converts label sets from and to protobuf.

use farview_model::Labels;
use farview_proto::thanos;

/// Converts a label set from protobuf. The labels do not have to be sorted.
pub fn labels_from_proto(set: &thanos::LabelSet) -> Labels {
    Labels::from_pairs(set.labels.iter().map(|label| (label.name.as_str(), label.value.as_str())))
}

/// Converts a label set to protobuf.
pub fn labels_to_proto(labels: &Labels) -> thanos::LabelSet {
    thanos::LabelSet {
        labels: labels
            .iter()
            .map(|(name, value)| thanos::Label { name: name.to_owned(), value: value.to_owned() })
            .collect(),
    }
}
