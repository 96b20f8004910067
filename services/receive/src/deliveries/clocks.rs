//! Leaves out the targets whose timestamps are ahead of those of their sender, such as those that are federated from a host with a wrong clock.
//!
//! For example, a sender is cut off at 12:00, and one target has samples up to 12:03. Until then, it would look as if the sender went on.
//!
//! The invariant: a target is left out only if another one of its sender was on time when its last scrape arrived.

use super::targets::{Target, Targets};
use super::times::{MIN_PAUSE, QUEUE_SPREAD};
use farview_head::record::SeriesId;
use farview_model::Labels;
use std::collections::BTreeMap;

/// The targets that are left out, each with the time of its last sample in ms.
#[derive(Default)]
pub(super) struct FastClocks(BTreeMap<(Labels, SeriesId), i64>);

impl FastClocks {
    /// Finds further ones, and removes and returns them all. `now` is in ms.
    pub(super) fn remove_from<'a>(&mut self, targets: &mut Targets<'a>, now: i64) -> Vec<Target<'a>> {
        let known = std::mem::take(&mut self.0);
        let newest = |target: &Target<'_>| target.series.range().maxt;
        let key = |target: &Target<'_>| (target.stream.external().clone(), target.series.id());
        let mut removed = Vec::new();
        for all in targets.values_mut() {
            let is_on_time = |target: &Target<'_>| {
                !target.series.has_ended() && (now - MIN_PAUSE..=now + QUEUE_SPREAD).contains(&newest(target))
            };
            let has_other = all.iter().any(is_on_time);
            let is_ahead = |target: &mut Target<'_>| {
                has_other && newest(target) > now + QUEUE_SPREAD
                    || !known.is_empty() && known.get(&key(target)) == Some(&newest(target))
            };
            removed.extend(all.extract_if(.., is_ahead));
        }
        self.0.extend(removed.iter().map(|target| (key(target), newest(target))));
        removed
    }
}
