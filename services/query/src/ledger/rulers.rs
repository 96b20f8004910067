//! Expects the results of each ruler for as long as no other one evaluates its rules.
//!
//! Rulers with the same bucket share a journal, so each of them serves the stored results of all. That does not make one a replacement for
//! another: nobody writes the new results of a ruler that has stopped. The same holds for a ruler with remote write, whose results a receiver
//! serves. Each ruler therefore announces its own labels and the names of its rules.
//!
//! For example, one ruler records `errors:rate5m`, and another one has an alert on it. If the first stops, queries for `errors:rate5m` have a
//! warning at once, although the second still returns the last value. The record of a ruler is closed only if others serve its slots and one of
//! them continues its rules.

use super::record::Record;
use super::{Announcement, Api, EndpointCriteria, Ledger, ROLLOUT, elapsed, without};
use farview_model::time::unix_millis;
use farview_model::{Labels, METRIC_NAME, TimeRange};
use farview_storeapi::{RuleSet, SenderInfo};

/// The metric to which all alerting rules write.
pub(super) const ALERTS: &str = "ALERTS";
/// Time before its end up to which a ruler with remote write is taken to have sent its results, in ms.
const MAX_WRITE_DELAY: i64 = 15 * 60_000;

impl Ledger {
    /// Gives each ruler that has `arrived` the time since which its rules are known. A restart does not make them new.
    pub(super) fn date_rules(&mut self, arrived: &[String]) {
        for address in arrived {
            let Some(rules) = &self.present[address].0.rules else { continue };
            let is_equal = |other: &RuleSet| self.have_same_labels(other, rules) && other.names == rules.names;
            let equal = self.records().filter(|record| record.rules.as_ref().is_some_and(is_equal));
            let since = equal.map(|record| record.rules_since).min();
            if let Some(((record, _), since)) = self.present.get_mut(address).zip(since) {
                record.rules_since = since;
            }
        }
    }

    fn have_same_labels(&self, a: &RuleSet, b: &RuleSet) -> bool {
        without(&a.labels, &self.replica_labels) == without(&b.labels, &self.replica_labels)
    }

    /// Reports whether an absent endpoint has no rules, or an available ruler continues them.
    pub(super) fn are_rules_continued(&self, record: &Record) -> bool {
        record.rules.is_none() || self.present.values().any(|(other, _)| self.continues_rules(record, other))
    }

    /// Reports whether the rules that two rulers have under the same name have the same results. Teams can use the same names for different
    /// expressions, and replicas do not reload their files at the same moment.
    fn are_replicas(&self, a: &Record, b: &Record) -> bool {
        a.rules.as_ref().zip(b.rules.as_ref()).is_some_and(|(first, second)| {
            let had_same_rules = a.is_twin(b) || first.expressions == second.expressions;
            self.have_same_labels(first, second) && had_same_rules || a.is_sibling(b) && first.labels == second.labels
        })
    }

    /// Returns the senders of an endpoint, without the waiting results that the replicas of a ruler have written.
    pub(super) fn unreplicated<'a>(&self, record: &Record, senders: &'a [SenderInfo]) -> Vec<&'a SenderInfo> {
        let Some(own) = record.rules.as_ref().filter(|_| !senders.is_empty()) else { return senders.iter().collect() };
        let rulers = self.present.values().filter_map(|(other, info)| Some((other.rules.as_ref()?, info)));
        let replicas = Vec::from_iter(rulers.filter(|(rules, _)| {
            rules.labels != own.labels
                && self.have_same_labels(rules, own)
                && rules.expressions == own.expressions
                && rules.names == own.names
        }));
        // A replica that has started later may not know its backlog yet.
        let is_written = |sender: &SenderInfo| {
            !replicas.is_empty()
                && replicas
                    .iter()
                    .all(|(rules, info)| info.senders.is_empty() && Some(rules.started) < sender.backlog_after)
        };
        senders.iter().filter(|sender| !is_written(sender)).collect()
    }

    /// Reports whether a ruler evaluates the rules of an absent one, or has replaced it in a rollout that changes labels or rules.
    pub(super) fn continues_rules(&self, old: &Record, new: &Record) -> bool {
        let Some((before, after)) = old.rules.as_ref().zip(new.rules.as_ref()) else { return false };
        let common = before.names.intersection(&after.names).count();
        // A replica that has left may have missed the last reload.
        let has_rules = common == before.names.len() || self.has_left(old) && 2 * common > before.names.len();
        let is_rollout = old.is_sibling(new)
            && self.has_left(old)
            && self.listed.get(&new.address).is_some_and(|listing| listing.is_newcomer)
            && new.rules_since > old.rules_since
            && elapsed(new.rules_since, old.last_seen) <= ROLLOUT;
        // Many teams have a few rules in common, such as `Watchdog`.
        let counts = [before, after].map(|rules| rules.names.len());
        let is_similar = common > 0 && counts.contains(&common) || counts.iter().all(|count| 2 * common > *count);
        self.are_replicas(old, new) && has_rules
            || is_rollout && (before.labels == after.labels || is_similar)
            || common > 0 && after.member_labels.contains(&before.labels)
    }

    /// Returns the labels and the times of the results of an absent ruler, if they match a request and no ruler in `live` writes them.
    pub(super) fn unwritten_results(
        &self,
        record: &Record,
        live: &[Announcement],
        criteria: &EndpointCriteria<'_>,
    ) -> Option<(Labels, TimeRange)> {
        let rules = record.rules.as_ref().filter(|rules| criteria.may_match(&rules.labels))?;
        let has_journal = record.apis.contains(&Api::Store);
        let times = match criteria.api {
            Api::Store if !has_journal => TimeRange::new(unix_millis(record.last_seen) - MAX_WRITE_DELAY, i64::MAX),
            Api::Store | Api::Rules => record.data.values().copied().reduce(TimeRange::union)?,
            _ => return None,
        };
        let gap = Some(times.intersect(criteria.range)).filter(|gap| !gap.is_empty())?;
        let others = live.iter().filter_map(|(address, _)| Some(&self.present.get(address)?.0));
        let has_labels =
            |other: &&Record| other.rules.as_ref().is_some_and(|other| self.have_same_labels(other, rules));
        let others = Vec::from_iter(others.filter(has_labels));
        let replicas = Vec::from_iter(
            others.iter().filter(|other| self.are_replicas(record, other)).flat_map(|other| &other.rules),
        );
        let mut stopped =
            rules.names.iter().filter(|name| !replicas.iter().any(|other| other.names.contains(*name))).peekable();
        stopped.peek()?;
        let alert = stopped
            .clone()
            .find(|name| farview_storeapi::lateness::names_alert(criteria.matchers, name))
            .map(|name| ("alertname", name.as_str()));
        let name = stopped.map(String::as_str).chain([ALERTS]).find(|name| criteria.matches_metric(name))?;
        // A ruler takes a warning with its own labels for one about its journal or its replica. By the metric, it can tell if that is true.
        let needs_metric = criteria.api == Api::Store && !(has_journal && others.is_empty());
        Some((
            rules
                .labels
                .with(&Labels::from_pairs([(METRIC_NAME, name)].into_iter().chain(alert).filter(|_| needs_metric))),
            gap,
        ))
    }
}
