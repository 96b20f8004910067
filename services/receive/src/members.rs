//! Notices members with other values of `--label`. Each of them gives its own labels to the samples that it accepts.

use farview_model::Labels;
use farview_shards::Members;
use farview_storeapi::{Notice, SelectRequest};
use std::sync::Arc;

/// The external labels of this member, and the other members.
#[derive(Clone)]
pub(crate) struct CommonLabels {
    pub(crate) own: Labels,
    pub(crate) members: Arc<Members>,
}

impl CommonLabels {
    /// Returns the name of a label whose value differs in another member.
    fn difference(&self) -> Option<String> {
        let differing = |other: Labels| {
            let mut names = self.own.iter().chain(other.iter()).map(|(name, _)| name);
            names.find(|name| self.own.get(name) != other.get(name)).map(str::to_owned)
        };
        self.members.siblings().into_iter().filter_map(|sibling| sibling.shards.common_labels).find_map(differing)
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.difference().map(|label| describe(&label))
    }

    /// As a replica label, the label hides samples. Otherwise, the answer shows all parts of each series.
    pub(crate) fn notice(&self, request: &SelectRequest) -> Option<Notice> {
        let label = self.difference()?;
        let kind = if request.without_replica_labels.contains(&label) { Notice::Warning } else { Notice::Info };
        Some(kind(describe(&label)))
    }
}

fn describe(label: &str) -> String {
    format!(
        "the receivers have different values for the label {label:?}, so each series is split between them, and deduplication hides \
         samples; start them with --farview.member-labels={label}"
    )
}
