//! Keeps the firing alerts in a local file, for a restart after which neither the stored results nor the data of the alerts can be read.

use crate::book::{Book, GroupEntry};
use crate::clock::now;
use crate::status::Board;
use farview_model::Labels;
use farview_model::rules::AlertState;
use farview_rules::{Sample, Saved};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Once;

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
    /// The alerts get their present groups only once, because a group that has begun does not take further ones.
    moves: Once,
    /// The alerts in the file, and the time at which they were written.
    written: Mutex<(Groups, i64)>,
}

fn identities(groups: &Groups) -> impl Iterator<Item = (&BTreeMap<String, String>, i64, Option<i64>)> {
    groups.values().flatten().map(|alert| (&alert.labels, alert.fired_at, alert.kept_since))
}

/// Gives the alerts of the rules that have moved to their new groups.
fn follow_moves(groups: &mut Groups, book: &Book) {
    for (former, alerts) in std::mem::take(groups) {
        for alert in alerts {
            let namesakes = book.rules.iter().filter(|entry| alert.labels.get("alertname") == Some(&entry.rule.name));
            let (owners, others): (Vec<_>, Vec<_>) = namesakes.partition(|entry| alert.owner == Some(entry.rule.id()));
            let rules = if owners.is_empty() { others } else { owners };
            let mut ids = BTreeSet::from_iter(rules.iter().map(|entry| &book.groups[entry.group].id));
            if ids.is_empty() || ids.contains(&former) {
                ids = BTreeSet::from([&former]);
            }
            ids.into_iter().for_each(|id| groups.entry(id.clone()).or_default().push(alert.clone()));
        }
    }
}

impl Checkpoint {
    /// Reads the file in a folder. An invalid file counts as empty.
    pub(crate) fn open(folder: &Path) -> Self {
        let path = folder.join("farview-alerts.json");
        let previous: Groups = serde_json::from_slice(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default();
        Self { path, written: Mutex::new((previous.clone(), 0)), previous: Mutex::new(previous), moves: Once::new() }
    }

    /// Returns the alerts of the previous process for the groups of `book` that have not begun.
    fn previous(&self, book: &Book) -> MutexGuard<'_, Groups> {
        let mut previous = self.previous.lock();
        if !book.groups.is_empty() {
            self.moves.call_once(|| follow_moves(&mut previous, book));
        }
        previous
    }

    /// Returns the alerts of the previous process, at the first call for a group.
    pub(crate) fn take(&self, book: &Book, group: &GroupEntry) -> Saved {
        let mut saved = Saved::default();
        for alert in self.previous(book).remove(&group.id).unwrap_or_default() {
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
        let mut groups = self.previous(&board.book).clone();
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_alerts_of_a_rule_follow_it_to_another_group() {
        let book = crate::book::tests::book(
            "groups: [{name: a, rules: [{alert: Stays, expr: up}, {alert: Split, expr: up > 1}]},
                      {name: b, rules: [{alert: Stays, expr: up}, {alert: Moved, expr: up}, {alert: Split, expr: up > 2}]}]",
        );
        let alert = |name, owner: Option<i64>| json!({"labels": {"alertname": name}, "active_at": 0, "fired_at": 0, "evaluated": 0, "value": "1", "owner": owner});
        let last = book.rules.last().unwrap().rule.id();
        let file = json!({&book.groups[0].id: [alert("Stays", None), alert("Split", Some(last))], "removed": [alert("Moved", None)]});
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("farview-alerts.json"), file.to_string()).unwrap();
        let checkpoint = Checkpoint::open(dir.path());
        let names = |group| {
            let states = checkpoint.take(&book, &book.groups[group]).states;
            BTreeSet::from_iter(states.iter().map(|state| state.labels.get("alertname").unwrap().to_owned()))
        };
        assert_eq!(Vec::from_iter(names(1)), ["Moved", "Split"]);
        assert_eq!(Vec::from_iter(names(0)), ["Stays"]);
    }
}
