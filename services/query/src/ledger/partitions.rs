//! Finds the stores that were not in DNS when this service started, if stores divide a bucket by labels or times.
//!
//! An upgrade of a Helm chart restarts the query service and all stores at once, and the stores can have one DNS name. The first one that
//! is ready would then look like the only one. So each store announces what it leaves to others.
//!
//! For example, a store with `--min-time=-2w` announces that the bucket has blocks of January. If no known endpoint has these times, a
//! query for January is told so.
//!
//! The invariant: only stores that are found by DNS cause a report. With fixed addresses, the configuration tells which stores there are.

use super::record::{CLOCK_TOLERANCE, Record};
use super::{Api, EndpointCriteria, Ledger};
use farview_model::{Labels, TimeRange, TimeSet, is_of_receiver};
use farview_storeapi::{Notice, TsdbInfo, times};
use std::cell::LazyCell;
use std::collections::HashMap;
use std::time::SystemTime;

pub(super) fn needs_all_stores(criteria: &EndpointCriteria<'_>) -> bool {
    criteria.api == Api::Store && criteria.store_matchers.is_empty()
}

/// Endpoints announce their relative limits at different moments.
pub(super) fn padded(range: TimeRange) -> TimeRange {
    TimeRange::new(range.mint.saturating_sub(CLOCK_TOLERANCE), range.maxt.saturating_add(CLOCK_TOLERANCE))
}

impl Ledger {
    /// Returns the expected DNS name by which an endpoint was found.
    pub(super) fn dns_name<'a>(&'a self, record: &'a Record) -> Option<&'a str> {
        let mut names = self.configured(&record.names).map(|one| &one.name);
        names.find(|name| name.name != record.address && self.expects(name)).map(|name| &*name.name)
    }

    /// Returns the times that the known endpoints have, by their labels with and without replica labels.
    fn held_times(&self, now: SystemTime) -> HashMap<Labels, TimeSet> {
        let mut held: HashMap<Labels, TimeSet> = HashMap::new();
        let mut add = |(labels, range): (&Labels, TimeRange)| {
            for key in [labels.clone(), labels.without(|name| self.is_replica_label(name))] {
                held.entry(key).or_default().extend((!range.is_empty()).then(|| padded(range)));
            }
        };
        for (record, info) in self.present.values() {
            let Some(store) = &info.store else { continue };
            match info.is_journal_member() {
                true => store.tsdbs.iter().map(|tsdb| (&tsdb.labels, tsdb.range)).for_each(&mut add),
                false => record.data_at(now).for_each(&mut add),
            }
        }
        // These have their own warnings.
        self.absent
            .iter()
            .filter(|record| self.is_expected(record, now))
            .flat_map(|record| record.data_at(now))
            .for_each(add);
        held
    }

    /// Returns the times that stores leave to others, and that no known endpoint has. Each has the DNS name of such a store.
    pub(super) fn find_unserved_times(&self, now: SystemTime) -> Vec<(String, TsdbInfo)> {
        let held = LazyCell::new(|| self.held_times(now));
        let nothing = TimeSet::default();
        let mut unserved = Vec::new();
        for (record, info) in self.present.values().filter(|(_, info)| !info.other_times.is_empty()) {
            let Some(name) = self.dns_name(record) else { continue };
            for TsdbInfo { labels, range } in &info.other_times {
                let key = labels.without(|name| self.is_replica_label(name) && !is_of_receiver(labels));
                let gaps = held.get(&key).unwrap_or(&nothing).outside(*range);
                unserved.extend(gaps.iter().map(|range| (name.to_owned(), TsdbInfo { labels: labels.clone(), range })));
            }
        }
        unserved
    }

    /// Describes the requested times that only the bucket has. They may be hidden on purpose, so this is a warning only while a store can
    /// still be starting. `is_selected` tells whether this service queries a label set.
    pub(crate) fn unserved_times(
        &self,
        criteria: &EndpointCriteria<'_>,
        is_selected: impl Fn(&Labels) -> bool,
        now: SystemTime,
    ) -> Option<Notice> {
        let unserved = self.unserved_times.iter().filter(|(_, TsdbInfo { labels, range })| {
            needs_all_stores(criteria)
                && range.overlaps(criteria.range)
                && criteria.may_match(labels)
                && is_selected(labels)
        });
        let (names, gaps): (Vec<_>, Vec<_>) = unserved.map(|(name, tsdb)| (name, tsdb.range)).unzip();
        let text = format!(
            "the bucket of {} has blocks outside of --min-time, --max-time or the hashmod of its stores, their data are not in this answer (if that \
             is intended, give the stores fixed addresses){}",
            names.first()?,
            times::describe(&gaps, criteria.range)
        );
        Some(if self.is_new(now) { Notice::warning(text) } else { Notice::info(text) })
    }
}
