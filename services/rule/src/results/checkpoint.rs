//! Keeps the firing alerts in a local file, for a restart after which neither the stored results nor the data of the alerts can be read.

use crate::book::GroupEntry;
use crate::clock::now;
use crate::status::Board;
use farview_model::Labels;
use farview_model::rules::AlertState;
use farview_rules::{Sample, Saved};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Time after which unchanged alerts are written again, in ms.
const REFRESH: i64 = 60_000;

/// A firing alert. Times are in ms.
#[derive(Clone, Serialize, Deserialize)]
struct Firing {
    labels: BTreeMap<String, String>,
    active_at: i64,
    fired_at: i64,
    /// The start of `keep_firing_for`.
    kept_since: Option<i64>,
    /// The last evaluation of its rule.
    evaluated: i64,
    /// JSON has no number for NaN.
    value: String,
    /// The [ID](farview_rules::Rule::id) of its rule, if that is certain.
    owner: Option<i64>,
}

/// The alerts by the ID of their group.
type Groups = BTreeMap<String, Vec<Firing>>;

pub(crate) struct Checkpoint {
    path: PathBuf,
    /// The alerts of the previous process, for the groups that have not begun.
    previous: Mutex<Groups>,
    /// The alerts in the file, and the time at which they were written.
    written: Mutex<(Groups, i64)>,
}

fn identities(groups: &Groups) -> impl Iterator<Item = (&BTreeMap<String, String>, i64, Option<i64>)> {
    groups.values().flatten().map(|alert| (&alert.labels, alert.fired_at, alert.kept_since))
}

impl Checkpoint {
    /// Reads the file in a folder. An invalid file counts as empty.
    pub(crate) fn open(folder: &Path) -> Self {
        let path = folder.join("farview-alerts.json");
        let previous: Groups = serde_json::from_slice(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default();
        Self { path, written: Mutex::new((previous.clone(), 0)), previous: Mutex::new(previous) }
    }

    /// Returns the alerts of the previous process, at the first call for a group.
    pub(crate) fn take(&self, group: &GroupEntry) -> Saved {
        let mut saved = Saved::default();
        for alert in self.previous.lock().remove(&group.id).unwrap_or_default() {
            let time = alert.evaluated.saturating_sub(group.query_offset);
            let sample = |value| Sample::float(Labels::from_pairs(&alert.labels), time, value);
            saved.states.push(sample((alert.active_at / 1_000) as f64));
            saved.fired.push(sample(alert.fired_at as f64 / 1_000.0));
            saved.kept.extend(alert.kept_since.map(|time| sample(time as f64 / 1_000.0)));
            saved.owners.extend(alert.owner.map(|id| sample(id as f64)));
            saved.values.extend(alert.value.parse().map(sample));
        }
        saved
    }

    /// Writes the file if the alerts have changed. It may block. A ruler with remote write may have no folder, and then keeps no file.
    pub(crate) fn write(&self, board: &Board) {
        let mut groups = self.previous.lock().clone();
        groups.retain(|id, _| board.book.groups.iter().any(|group| group.id == *id));
        for group in board.own_groups() {
            for (number, status) in board.rules_of(group) {
                let status = status.lock();
                let firing =
                    status.alerts.iter().filter(|alert| alert.state == AlertState::Firing).map(|alert| Firing {
                        labels: alert.labels.to_map(),
                        active_at: alert.active_at,
                        fired_at: alert.fired_at.unwrap_or(alert.active_at),
                        kept_since: alert.keep_firing_since,
                        evaluated: status.cursor.unwrap_or_else(now),
                        value: alert.value.to_string(),
                        owner: (!alert.is_uncertain).then(|| board.book.rules[number].rule.id()),
                    });
                groups.entry(board.book.groups[group].id.clone()).or_default().extend(firing);
            }
        }
        groups.retain(|_, alerts| !alerts.is_empty());
        let (written, time) = &mut *self.written.lock();
        let is_current = identities(&groups).eq(identities(written)) && (groups.is_empty() || now() - *time < REFRESH);
        if is_current || !self.path.parent().is_some_and(Path::is_dir) {
            return;
        }
        if let Err(error) = farview_mapped::replace(&self.path, &serde_json::to_vec(&groups).unwrap_or_default()) {
            tracing::warn!(%error, path = %self.path.display(), "cannot save the firing alerts");
        }
        *written = groups;
        *time = now();
    }
}
