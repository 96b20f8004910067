//! Finds the labels that an endpoint of remote write adds to the results, such as that of its tenant.
//!
//! An alert on a recorded series has these labels. It must keep them while the endpoint is down and the ruler attaches the series itself.

use super::{History, progress_labels, progress_matchers};
use crate::book::{GroupEntry, selector_text};
use crate::client::{Failure, Query};
use crate::results::output::Output;
use farview_model::{Labels, METRIC_NAME, Matcher};
use farview_rules::Sample;
use std::collections::BTreeMap;

/// The file in `--data-dir` that has the labels for the next process.
const FILE: &str = "farview-added-labels.json";

/// Time between two [checks](History::check_conflicts), in ms.
const CHECK_INTERVAL: i64 = 10_000;

/// What happens to a result that has its own value for an added label.
#[derive(Default)]
pub(crate) struct Conflicts {
    /// Whether it keeps that value. Receivers that take the tenant from a label do that, and all others replace it.
    keeps_sent: bool,
    /// In ms.
    next_check: i64,
}

impl History {
    pub(crate) async fn added_labels(&self, group: &GroupEntry) -> Result<Labels, Failure> {
        if self.recent.is_some() {
            return Ok(Labels::empty());
        }
        if let Some(added) = self.added.get() {
            return Ok(added.clone());
        }
        // A new replica has not stored any progress yet.
        let own = [&self.of_replicas().own(&progress_matchers(group))[..], &[Matcher::equal("rule", "")]].concat();
        let text = selector_text(&own);
        let query = Query { lookback: self.outage_tolerance, ..Query::instant("probe", &text, crate::clock::now()) };
        let Some(stored) = self.client.query(query).await?.samples.pop() else {
            return Ok(self.saved_added.get().cloned().unwrap_or_else(|| self.read_added()));
        };
        let sent = progress_labels(&group.id, "").with(&self.external);
        let added = stored.labels.without(|name| sent.get(name).is_some());
        if self.added.set(added.clone()).is_ok() {
            self.save_added(&added);
        }
        Ok(added)
    }

    /// Like [`Self::added_labels`], for a result that is `sent` with these labels. After Thanos, which writes no progress, only its stored
    /// series shows them.
    pub(crate) async fn labels_added_to(&self, group: &GroupEntry, sent: &Labels) -> Result<Labels, Failure> {
        let added = self.added_labels(group).await?;
        if self.recent.is_some() || self.added.get().or(self.saved_added.get()).is_some() {
            return Ok(added);
        }
        let kept = sent.iter().filter(|(name, _)| !self.is_ignored(name));
        let text = selector_text(&Vec::from_iter(kept.map(|(name, value)| Matcher::equal(name, value))));
        let query = Query { lookback: self.outage_tolerance, ..Query::instant("probe", &text, crate::clock::now()) };
        let stored = self.client.query(query).await?.samples.into_iter();
        let found = stored.map(|one| one.labels.without(|name| sent.get(name).is_some())).min_by_key(Labels::len);
        Ok(found.map_or(added, |found| self.saved_added.get_or_init(|| found).clone()))
    }

    /// Returns the labels that a result gets in the destination.
    pub(crate) fn with_added(&self, sent: &Labels, added: &Labels) -> Labels {
        if self.keeps_sent_labels() { added.with(sent) } else { sent.with(added) }
    }

    /// Returns whether the destination is known to keep the value that a result has for an added label.
    pub(crate) fn keeps_sent_labels(&self) -> bool {
        self.conflicts.lock().keeps_sent
    }

    /// Finds out whether it does, if one of these results has such a value.
    pub(crate) async fn check_conflicts(&self, results: &[Sample], output: &Output, added: &Labels) {
        let now = crate::clock::now();
        if added.is_empty() || self.keeps_sent_labels() || now < self.conflicts.lock().next_check {
            return;
        }
        let conflicts = |sent: &Labels| sent.with(added) != added.with(sent);
        let Some(sent) = results.iter().find_map(|one| output.stored_labels(&one.labels).filter(conflicts)) else {
            return;
        };
        self.conflicts.lock().next_check = now + CHECK_INTERVAL;
        let wanted = sent.iter().filter(|(name, _)| *name == METRIC_NAME || added.get(name).is_some());
        let matchers = self.own(&Vec::from_iter(wanted.map(|(name, value)| Matcher::equal(name, value))));
        let text = format!("count({})", selector_text(&matchers));
        let query = Query { lookback: self.outage_tolerance, ..Query::instant("probe", &text, now) };
        let is_stored = self.client.query(query).await.is_ok_and(|answer| !answer.samples.is_empty());
        self.conflicts.lock().keeps_sent |= is_stored;
    }

    fn read_added(&self) -> Labels {
        let saved = std::fs::read(self.folder.join(FILE)).unwrap_or_default();
        let saved = serde_json::from_slice::<BTreeMap<String, String>>(&saved).map(Labels::from_pairs);
        saved.map(|saved| self.saved_added.get_or_init(|| saved).clone()).unwrap_or_default()
    }

    fn save_added(&self, added: &Labels) {
        for (label, _) in added.iter().filter(|(name, _)| !self.is_ignored(name)) {
            tracing::warn!(
                label,
                "the stored results get a label that restored alerts can keep; add it to --restore-ignored-label"
            );
        }
        let content = serde_json::to_vec(&BTreeMap::from_iter(added.iter())).unwrap_or_default();
        if self.folder.is_dir()
            && let Err(error) = farview_mapped::replace(&self.folder.join(FILE), &content)
        {
            tracing::warn!(%error, "cannot save the labels of the stored results");
        }
    }
}
