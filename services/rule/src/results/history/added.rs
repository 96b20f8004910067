//! Finds the labels that an endpoint of remote write adds to the results, such as that of its tenant.
//!
//! An alert on a recorded series has these labels. It must keep them while the endpoint is down and the ruler attaches the series itself.

use super::{History, any_of, progress_labels, progress_matchers};
use crate::book::GroupEntry;
use crate::client::{Failure, Query, selector_text};
use crate::results::output::Output;
use farview_model::{Labels, METRIC_NAME, Matcher, TENANT_LABEL};
use farview_rules::Sample;
use std::collections::BTreeMap;

/// The file in `--data-dir` that has the labels for the next process.
const FILE: &str = "farview-added-labels.json";

/// The first and the longest time between two [searches](History::find_tenant_label) with the results of one metric, in ms.
const SEARCH_DELAYS: (i64, i64) = (5_000, 3_600_000);
/// Time after the first search for which a result may not be visible yet, in ms. Meanwhile, a search that is needed has no delay.
const VISIBLE_WITHIN: i64 = 60_000;
/// Maximum number of results that a search compares.
const MAX_COMPARED: usize = 50;

/// The label of results from which the destination takes the value of an added label, as receivers do that split requests by tenant.
#[derive(Default)]
pub(crate) struct TenantLabel {
    /// Its name in the results, and that of the added label.
    names: Option<(String, String)>,
    /// The times of the first and the next search in ms, by the metric, by whether several results were compared, and by
    /// whether these were needed.
    searches: BTreeMap<(String, bool, bool), (i64, i64)>,
}

impl TenantLabel {
    /// Returns whether a search is due at a time in ms, and records it. The delays double.
    fn is_search_due(&mut self, metric: &str, has_several: bool, is_needed: bool, now: i64) -> bool {
        let (first, next) = self.searches.entry((metric.to_owned(), has_several, is_needed)).or_insert((now, now));
        let is_due = *next <= now || is_needed && now - *first < VISIBLE_WITHIN;
        if is_due {
            *next = now + (now - *first).clamp(SEARCH_DELAYS.0, SEARCH_DELAYS.1);
        }
        is_due
    }
}

/// Returns the names for [`TenantLabel`] if a result that was `sent` is `stored` with one of its own values in an added label.
fn tenant_label(sent: &Labels, stored: &Labels, added: &Labels) -> Option<(String, String)> {
    let (to, value) = stored.iter().find(|(name, value)| added.get(name).is_some_and(|usual| usual != *value))?;
    let is_moved = |(name, own): &(&str, &str)| *own == value && (*name == to || stored.get(name).is_none());
    let (from, _) = sent.iter().find(is_moved)?;
    sent.includes(&stored.without(|name| added.get(name).is_some())).then(|| (from.to_owned(), to.to_owned()))
}

/// Returns labels with the `added` ones, and with the value of the label `from` under the name `to`.
fn renamed(labels: &Labels, from: &str, to: &str, added: &Labels) -> Labels {
    let moved = Labels::from_pairs(labels.get(from).map(|value| (to, value)));
    labels.without(|name| name == from).with(added).with(&moved)
}

impl History {
    /// Returns the labels with which queries show the progress of a group.
    async fn stored_progress(&self, group: &GroupEntry) -> Result<Option<Labels>, Failure> {
        // A new replica has not stored any progress yet.
        let own = [&self.of_replicas().own(&progress_matchers(group))[..], &[Matcher::equal("rule", "")]].concat();
        let text = selector_text(&own);
        let query = Query { lookback: self.outage_tolerance, ..Query::instant("probe", &text, crate::clock::now()) };
        Ok(self.client.query(query).await?.samples.pop().map(|sample| sample.labels))
    }

    /// Returns the external labels that the query service takes for replica labels. Until a result shows them, these are the ones that
    /// alerts lack too. They are also needed if the last query service has taken attached series, because the next one may not.
    pub(crate) async fn removed_labels(&self, group: &GroupEntry) -> Vec<String> {
        if self.removed.get().is_none()
            && self.stores_progress
            && !self.client.takes_attached()
            && let Ok(Some(stored)) = self.stored_progress(group).await
        {
            let removed = self.external.iter().map(|(name, _)| name).filter(|name| stored.get(name).is_none());
            self.removed.get_or_init(|| removed.map(str::to_owned).collect());
        }
        self.removed.get().unwrap_or(&self.replica_labels).clone()
    }

    pub(crate) async fn added_labels(&self, group: &GroupEntry) -> Result<Labels, Failure> {
        if self.recent.is_some() {
            return Ok(Labels::empty());
        }
        if let Some(added) = self.added.get() {
            return Ok(added.clone());
        }
        let Some(stored) = self.stored_progress(group).await? else {
            return Ok(self.saved_added.get().cloned().unwrap_or_else(|| self.read_added()));
        };
        let sent = progress_labels(&group.id, "").with(&self.external);
        let added = stored.without(|name| sent.get(name).is_some());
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

    /// Returns the labels that a result gets in the destination, unless it is dropped.
    pub(crate) fn with_added(&self, result: &Labels, output: &Output, added: &Labels) -> Option<Labels> {
        let sent = output.stored_labels(result)?;
        Some(match &self.tenant_label.lock().names {
            Some((from, to)) => renamed(&sent, from, to, added),
            None => sent.with(added),
        })
    }

    /// Returns the labels with which a series has to be sent to get these `stored` ones.
    pub(crate) fn without_added(&self, stored: &Labels, added: &Labels) -> Labels {
        let own = stored.without_pairs(|name, value| added.get(name) == Some(value));
        match &self.tenant_label.lock().names {
            Some((from, to)) => renamed(&own, to, from, &Labels::empty()),
            None => own,
        }
    }

    /// Returns whether the destination may store a result with another value of one of its labels.
    pub(crate) fn may_replace(&self, name: &str, value: &str) -> bool {
        let added = self.added.get().or(self.saved_added.get());
        match &self.tenant_label.lock().names {
            Some((from, to)) if [from, to].iter().any(|one| *one == name) => from != to,
            _ => added.map_or(name == TENANT_LABEL, |added| added.get(name).is_some_and(|own| own != value)),
        }
    }

    /// Returns whether the destination is known to take the value of an added label from the results.
    pub(crate) fn has_tenant_label(&self) -> bool {
        self.tenant_label.lock().names.is_some()
    }

    /// Finds out whether it does, by looking for some of these results. `is_needed` tells that they are about to get their labels. That
    /// must not wait for the delay after a search that came before the first result was visible.
    pub(crate) async fn find_tenant_label(&self, results: &[Sample], is_needed: bool, output: &Output, added: &Labels) {
        let mut left = if added.is_empty() { &[] } else { results };
        while let [first, ..] = left
            && !self.has_tenant_label()
        {
            let metric = first.labels.metric_name();
            let (own, others) = left.split_at(left.iter().take_while(|one| one.labels.metric_name() == metric).count());
            left = others;
            let is_due = self.tenant_label.lock().is_search_due(metric, own.len() > 1, is_needed, crate::clock::now());
            if !is_due || output.stored_labels(&first.labels).is_none() {
                continue;
            }
            let sent =
                Vec::from_iter(own.iter().take(MAX_COMPARED).filter_map(|one| output.stored_labels(&one.labels)));
            let selector = |(name, usual): (&str, &str)| {
                let values = sent.iter().flat_map(Labels::iter).map(|(_, value)| value).filter(|value| *value != usual);
                Some(selector_text(&self.own(&[Matcher::equal(METRIC_NAME, metric), any_of(name, values)?])))
            };
            let selectors = Vec::from_iter(added.iter().filter_map(selector)).join(" or ");
            let text = format!("topk({MAX_COMPARED}, {selectors})");
            let query =
                Query { lookback: self.outage_tolerance, ..Query::instant("probe", &text, crate::clock::now()) };
            let Ok(answer) = self.client.query(query).await else { continue };
            let of_stored = |stored: &Sample| sent.iter().find_map(|sent| tenant_label(sent, &stored.labels, added));
            if let Some(names) = answer.samples.iter().find_map(of_stored) {
                self.tenant_label.lock().names = Some(names);
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_before_the_first_result_was_visible_does_not_delay_a_needed_one() {
        let due = |is_needed| {
            let mut label = TenantLabel::default();
            let seconds = [0, 1, 5, 59, 61, 118, 200];
            Vec::from_iter(
                seconds.into_iter().filter(|second| label.is_search_due("total", false, is_needed, second * 1_000)),
            )
        };
        assert_eq!(due(true), [0, 1, 5, 59, 118]);
        assert_eq!(due(false), [0, 5, 59, 118]);
    }
}
