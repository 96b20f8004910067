//! Keeps the progress of groups apart that have the same name in rulers with the same labels and destination.
//!
//! Both write the same series [`EVALUATED`](super::EVALUATED). A ruler that restarts would take the progress of the other one for its own, and
//! skip the times that it has missed. Each group therefore also writes [`BY_RULES`], with a hash of the names of its rules. That series counts
//! only if another one was written at the same time. Otherwise, the other hash is that of the same group after an edit.
//!
//! Rulers with the same rules can write to different tenants, and read all of them. So the hash includes the tenant.

use super::{History, Unreadable};
use crate::book::GroupEntry;
use crate::results::recent::Recent;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_rules::Sample;
use farview_storeapi::corrections::OFFSET_LABEL;
use xxhash_rust::xxh64::xxh64;

pub(super) const BY_RULES: &str = "farview_rule_set_evaluated_timestamp_seconds";

/// Returns the offset in a sample of [`BY_RULES`].
pub(super) fn query_offset(set: &Sample) -> i64 {
    set.labels.get(OFFSET_LABEL).and_then(|text| text.parse().ok()).unwrap_or(0)
}

impl History {
    /// Returns the hash of the rules of a group. With remote write, it also tells of [edits](super::remote) in recording rules.
    fn hash(&self, group: &GroupEntry) -> String {
        let external = self.earlier.without_replica(&self.external);
        let hashes = group.group.rules.iter().map(|rule| {
            let has_content = self.recent.is_none() && rule.alerting.is_none();
            let content = xxh64(rule.query.as_bytes(), external.with(&Labels::from_pairs(&rule.labels)).hash64());
            xxh64(rule.name.as_bytes(), if has_content { content } else { 0 })
        });
        format!("{:016x}", hashes.fold(self.tenants, u64::wrapping_add))
    }

    /// Returns the labels of [`BY_RULES`] for a group.
    pub(crate) fn rule_set_labels(&self, group: &GroupEntry) -> Labels {
        Labels::from_pairs([
            (METRIC_NAME, BY_RULES),
            (OFFSET_LABEL, &group.query_offset.to_string()),
            ("rule", &self.hash(group)),
            ("rule_group", &group.id),
        ])
    }

    /// Returns the last sample of [`BY_RULES`] for the rules of a group, without their hash, and those for other rules.
    pub(super) async fn rule_sets(
        &self,
        journal: Option<&Recent>,
        group: &GroupEntry,
        range: TimeRange,
    ) -> Result<(Option<Sample>, Vec<Sample>), Unreadable> {
        let matchers = [Matcher::equal(METRIC_NAME, BY_RULES), Matcher::equal("rule_group", &group.id)];
        let mut all = self.marks(journal, &matchers, range).await?;
        let hash = self.hash(group);
        let own = all.extract_if(.., |mark| mark.labels.get("rule") == Some(&hash)).max_by_key(|mark| mark.t);
        Ok((own.map(|own| Sample { labels: own.labels.without(|name| name == "rule"), ..own }), all))
    }

    /// Returns the last progress of a group, if a group with the same name has gone on since.
    pub(super) async fn progress_behind_namesake(
        &self,
        journal: Option<&Recent>,
        group: &GroupEntry,
        sets: (Option<Sample>, Vec<Sample>),
    ) -> Result<Option<Sample>, Unreadable> {
        let (Some(own), mut others) = sets else { return Ok(None) };
        others.retain(|other| other.t > own.t);
        if others.is_empty() {
            return Ok(None);
        }
        let last_intervals = TimeRange::new(own.t - 2 * group.schedule.interval, own.t);
        let (_, beside) = self.rule_sets(journal, group, last_intervals).await?;
        Ok(others.iter().all(|other| beside.iter().any(|one| one.labels == other.labels)).then_some(own))
    }
}
