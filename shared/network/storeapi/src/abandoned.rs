//! The record of data that were declared gone. Query services exchange it, and receivers and rulers store it, so its JSON must stay readable.

use crate::labels::{labels_from_proto, labels_to_proto};
use farview_model::Labels;
use farview_proto::thanos::info::FarviewAbandoned;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Maximum number of entries in a list. The oldest ones are dropped.
const MAX_ENTRIES: usize = 1_000;
/// Time for which an entry waits for the return of its data, in ms.
const AWAITED_FOR: i64 = 30 * 24 * 3_600_000;

/// Data that were missing when their endpoint or sender was declared gone. Times are in Unix ms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Abandoned {
    /// The time of the declaration, which is also its ID.
    pub declaration: i64,
    /// The address of the endpoint, or the name of the sender.
    pub address: String,
    /// The component of the endpoint, or [`SenderInfo::COMPONENT`](crate::SenderInfo::COMPONENT).
    pub component: String,
    /// The external labels of the data.
    pub labels: BTreeMap<String, String>,
    /// The time since which they are missing, but not before the first sample with which they have returned.
    pub since: i64,
    /// The time at which they were back. It equals `since` if the endpoint has returned without them.
    pub returned: Option<i64>,
}

impl Abandoned {
    /// Adds entries to a list, and drops those that have expired at `now`. Of two entries about the same data, the one with the later return
    /// stays. The result does not depend on the order of the calls.
    pub fn merge(list: &mut Vec<Self>, entries: impl IntoIterator<Item = Self>, now: i64) {
        list.extend(entries);
        list.retain(|one| one.returned.is_some() || now.saturating_sub(one.declaration) <= AWAITED_FOR);
        list.sort_by(|a, b| a.key().cmp(&b.key()).then(b.returned.cmp(&a.returned)).then(a.since.cmp(&b.since)));
        list.dedup_by(|a, b| a.key() == b.key());
        list.truncate(MAX_ENTRIES);
    }

    fn key(&self) -> impl Ord {
        (Reverse(self.declaration), &self.address, &self.labels)
    }

    /// Converts the protobuf message.
    pub fn from_proto(entry: FarviewAbandoned) -> Self {
        Self {
            declaration: entry.declaration,
            address: entry.address,
            component: entry.component,
            labels: entry.labels.as_ref().map(labels_from_proto).unwrap_or_default().to_map(),
            since: entry.since,
            returned: entry.returned,
        }
    }

    pub(crate) fn to_proto(&self) -> FarviewAbandoned {
        FarviewAbandoned {
            declaration: self.declaration,
            address: self.address.clone(),
            component: self.component.clone(),
            labels: Some(labels_to_proto(&Labels::from_pairs(&self.labels))),
            since: self.since,
            returned: self.returned,
        }
    }
}
