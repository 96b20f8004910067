//! Lets a ruler with a new value of its replica label continue the groups of its replicas. The pods of a Deployment get one at each start.

use super::{History, Past};
use crate::book::{Book, GroupEntry};
use farview_model::Labels;
use farview_rules::{AffectedResults, Sample};
use std::sync::Arc;

impl History {
    /// Returns whether rulers with other values of its replica labels may evaluate the same groups.
    pub(crate) fn has_replicas(&self) -> bool {
        !self.is_divided && !self.replica_labels.is_empty()
    }

    /// Returns a reader for the series of this ruler and of all its replicas.
    pub(crate) fn of_replicas(&self) -> Self {
        self.with_labels(self.external.clone(), [&self.ignored[..], &self.replica_labels].concat())
    }

    /// Returns a reader for the series of another ruler.
    pub(super) fn with_labels(&self, external: Labels, ignored: Vec<String>) -> Self {
        Self {
            recent: self.recent.clone(),
            volume: None,
            unsent_log: Default::default(),
            notices: Arc::clone(&self.notices),
            folder: self.folder.clone(),
            client: Arc::clone(&self.client),
            external,
            earlier: Arc::clone(&self.earlier),
            added: Default::default(),
            removed: Default::default(),
            saved_added: Default::default(),
            tenant_label: Default::default(),
            is_reached: Default::default(),
            ignored,
            replica_labels: Vec::new(),
            ..*self
        }
    }

    /// Returns the state in which replicas have left a group, if any of them has evaluated it.
    pub(super) async fn past_of_replicas(&self, book: &Book, group: &GroupEntry, until: i64) -> Option<Past> {
        self.replica_labels.first()?;
        let past = self.of_replicas().read_from(book, group, until, true).await.ok()?;
        past.evaluated.map(|_| Past { is_of_replica: true, ..past.of_other_ruler(group) })
    }

    /// Lets the alerting rules continue where a replica is, if that has gone on and lacks data. This ruler could not catch up with it.
    pub(super) async fn with_alerts_of_replicas(
        &self,
        mut own: Past,
        (book, group): (&Book, &GroupEntry),
        until: i64,
    ) -> Past {
        let Some(evaluated) = own.evaluated.filter(|time| !self.is_divided && group.schedule.next(*time) <= until)
        else {
            return own;
        };
        let Some(mut newer) = self.past_of_replicas(book, group, until).await else { return own };
        let records =
            Vec::from_iter(group.group.rules.iter().filter(|rule| rule.alerting.is_none()).map(|rule| &rule.name));
        newer.gaps.retain(|gap| !records.contains(&&gap.rule));
        newer.behind.retain(|name, _| !records.contains(&name));
        if newer.evaluated <= own.evaluated
            || newer.query_offset != own.query_offset
            || newer.gaps.is_empty() && newer.behind.is_empty()
        {
            return own;
        }
        newer.behind.extend(records.iter().map(|name| ((*name).clone(), own.cursor(name).unwrap_or(evaluated))));
        newer.gaps.extend(own.gaps.extract_if(.., |gap| records.contains(&&gap.rule)));
        Past { marks: own.marks, series: own.series, earlier: own.earlier, ..newer }
    }
}

impl Past {
    /// Returns what a ruler with other labels can continue.
    pub(super) fn of_other_ruler(mut self, group: &GroupEntry) -> Self {
        // A ruler with other rules can look like a replica, and its alerts must not be resolved. An alert therefore goes on only if the
        // first evaluation finds it, if its data are missing, or if `keep_firing_for` may hold it.
        let lacks_data = |state: &Sample| {
            let own = self.gaps.iter().filter(|gap| state.labels.get("alertname") == Some(&gap.rule));
            AffectedResults::from_iter(own.map(|gap| gap.pattern.clone())).affects(&state.labels)
                || state
                    .labels
                    .get("alertname")
                    .is_some_and(|name| self.behind.contains_key(name) || !group.has_rule(name))
        };
        let may_be_kept = |state: &Sample| {
            let own = group.group.rules.iter().filter(|rule| state.labels.get("alertname") == Some(&rule.name));
            own.flat_map(|rule| &rule.alerting).any(|alerting| alerting.keep_firing_for > 0)
        };
        self.alerts
            .foreign_states
            .extend(self.alerts.states.extract_if(.., |state| !lacks_data(state) && !may_be_kept(state)));
        Self { marks: Vec::new(), series: Vec::new(), ..self }
    }
}
