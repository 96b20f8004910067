//! The record of data that were declared gone, or are lacking for good. Query services exchange it, and receivers and rulers store it, so its JSON must stay readable.

use crate::SenderInfo;
use crate::labels::{labels_from_proto, labels_to_proto};
use farview_model::{Labels, TimeRange};
use farview_proto::thanos::info::FarviewAbandoned;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Time for which an entry waits for the return of its data, in ms.
const AWAITED_FOR: i64 = 30 * 24 * 3_600_000;

/// The subject of an [`Abandoned`] entry. Each kind has its own limit, so that it cannot displace the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AbandonedKind {
    /// An endpoint or a sender that an operator has declared gone.
    Declaration,
    /// See [`SenderInfo::EARLY_RESULTS`] and [`SenderInfo::RENAMED_RESULTS`].
    EarlyResults,
    /// An open entry of [`Abandoned::USED_VOLUME`].
    UsedVolume,
    /// An open entry of [`Abandoned::LOST_VOLUME`].
    LostVolume,
    /// An entry about a volume that is over. It stays so that an old copy of the list cannot open it again.
    ClosedVolume,
}

impl AbandonedKind {
    /// Returns the maximum number of such entries in a list. The oldest ones are dropped.
    pub const fn limit(self) -> usize {
        match self {
            Self::Declaration | Self::LostVolume => 1_000,
            Self::EarlyResults | Self::UsedVolume => 250,
            // Each open entry can be closed at the same time.
            Self::ClosedVolume => Self::LostVolume.limit() + Self::UsedVolume.limit(),
        }
    }
}

/// Data that were missing when their endpoint or sender was declared gone. Times are in Unix ms.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Abandoned {
    /// The time of the declaration, which is also its ID.
    pub declaration: i64,
    /// The address of the endpoint, or the name of the sender.
    pub address: String,
    /// The component of the endpoint, or [`SenderInfo::COMPONENT`].
    pub component: String,
    /// The external labels of the data.
    pub labels: BTreeMap<String, String>,
    /// The time since which they are missing, but not before the first sample with which they have returned.
    pub since: i64,
    /// The time at which they were back. It equals `since` if the endpoint has returned without them.
    pub returned: Option<i64>,
    /// For a [lost volume](Self::LOST_VOLUME), the time of its first sample.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume_start: Option<i64>,
}

impl Abandoned {
    /// The component of an entry about the volume of a receiver of Thanos that is away. Its samples from `since` to `declaration` are still
    /// expected. `returned` equals `since` when the volume is back, or was declared gone.
    pub const LOST_VOLUME: &'static str = "lost volume";

    /// The component of an entry about the volume of a receiver of Thanos that has answered at the time `declaration`. It is `returned`
    /// when a query service has seen that change.
    pub const USED_VOLUME: &'static str = "used volume";

    /// Creates the entry for some of the [`SenderInfo::EARLY_RESULTS`]. It has whole minutes, so that the rules of an outage share it.
    pub fn of_early_results(labels: &Labels, times: TimeRange) -> Self {
        const MINUTE: i64 = 60_000;
        let end = (times.maxt.div_euclid(MINUTE) + 1) * MINUTE;
        let since = times.mint.div_euclid(MINUTE) * MINUTE;
        Self {
            declaration: end,
            address: SenderInfo::of_early_results(labels.clone(), times).name,
            component: SenderInfo::COMPONENT.to_owned(),
            labels: labels.to_map(),
            since,
            returned: Some(end),
            volume_start: None,
        }
    }

    /// Creates the entry for some [`SenderInfo::RENAMED_RESULTS`].
    pub fn of_renamed_results(times: TimeRange) -> Self {
        Self {
            declaration: times.maxt,
            address: SenderInfo::RENAMED_RESULTS.to_owned(),
            component: SenderInfo::COMPONENT.to_owned(),
            since: times.mint,
            returned: Some(times.maxt),
            ..Self::default()
        }
    }

    /// Returns its subject.
    pub fn kind(&self) -> AbandonedKind {
        match (self.component.as_str(), self.returned) {
            (Self::LOST_VOLUME | Self::USED_VOLUME, Some(_)) => AbandonedKind::ClosedVolume,
            (Self::LOST_VOLUME, None) => AbandonedKind::LostVolume,
            (Self::USED_VOLUME, None) => AbandonedKind::UsedVolume,
            _ if SenderInfo::names_early_results(&self.address) => AbandonedKind::EarlyResults,
            _ if self.address == SenderInfo::RENAMED_RESULTS => AbandonedKind::EarlyResults,
            _ => AbandonedKind::Declaration,
        }
    }

    /// Returns whether the component is [`Self::LOST_VOLUME`].
    pub fn is_lost_volume(&self) -> bool {
        self.component == Self::LOST_VOLUME
    }

    /// Adds entries to a list, and drops those that have expired at `now`. Of two entries about the same data, the one with the later return
    /// stays. The result does not depend on the order of the calls.
    pub fn merge(list: &mut Vec<Self>, entries: impl IntoIterator<Item = Self>, now: i64) {
        list.extend(entries);
        let is_recent = |one: &Self| now.saturating_sub(one.declaration) <= AWAITED_FOR;
        list.retain(|one| one.returned.is_some() || one.is_lost_volume() || is_recent(one));
        let rank = |one: &Self| (Reverse(one.returned), one.since, Reverse(one.volume_start));
        list.sort_by(|a, b| a.key().cmp(&b.key()).then(rank(a).cmp(&rank(b))));
        list.dedup_by(|a, b| a.key() == b.key());
        let mut counts = BTreeMap::<AbandonedKind, usize>::new();
        list.retain(|one| {
            let count = counts.entry(one.kind()).or_default();
            *count += 1;
            *count <= one.kind().limit()
        });
    }

    fn key(&self) -> impl Ord {
        (Reverse(self.declaration), &self.address, &self.labels, &self.component)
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
            volume_start: entry.volume_start,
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
            volume_start: self.volume_start,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_loss_is_not_displaced_by_entries_of_other_kinds() {
        let entry = |component: &str, declaration| Abandoned {
            declaration,
            component: component.to_owned(),
            ..Abandoned::default()
        };
        let loss = entry(Abandoned::LOST_VOLUME, 0);
        let mut list = vec![loss.clone()];
        for component in ["sidecar", Abandoned::USED_VOLUME] {
            Abandoned::merge(&mut list, (1..2_000).map(|time| entry(component, time)), 2_000);
        }
        assert_eq!((list.len(), list.last()), (1_251, Some(&loss)));
    }
}
