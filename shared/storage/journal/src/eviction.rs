//! Removes the ended series of a metric with too many series from the memory, a few minutes after their blocks were written.
//!
//! Other samples stay for an hour, so that every store has found their blocks. The catalog names the metric, so all members remove the same
//! series and mention them in their answers.

use crate::catalog::{Cut, State};
use crate::timing::elapsed;
use crate::{Journal, compute};
use farview_model::time::rfc3339_seconds;
use farview_model::{ExternalLabels, Labels, METRIC_NAME, MatchOp, Matcher, Slots, TimeRange};
use farview_storeapi::{Notice, notice};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Answers mention an eviction this long before it is due, because they take time to read their series.
const NOTICE_AHEAD: Duration = Duration::from_secs(30);

/// The series of a tenant that have grown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Growth {
    /// Those of a metric with a label.
    Label {
        /// The name of the metric.
        metric: String,
        /// Its label with the most values.
        label: String,
    },
    /// Those whose metric has none of these names. The growth is in the names themselves.
    Names(BTreeSet<String>),
}

/// Series that have grown beyond a limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explosion {
    /// The external labels of their tenant.
    external: BTreeMap<String, String>,
    /// The labels of their target. An empty value stands for a label that they lack. Without any, they are of all targets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub target: BTreeMap<String, String>,
    /// The series within the target.
    pub growth: Growth,
}

impl Explosion {
    /// Describes the series of a target of the tenant with these external labels.
    pub fn new<'a>(external: &'a Labels, target: impl IntoIterator<Item = (&'a str, &'a str)>, growth: Growth) -> Self {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Self { external: external.iter().map(owned).collect(), target: target.into_iter().map(owned).collect(), growth }
    }

    /// Returns the labels that all of these series have.
    pub fn labels(&self) -> Labels {
        let metric = if let Growth::Label { metric, .. } = &self.growth { metric.as_str() } else { "" };
        let own = Labels::from_pairs(&self.target).with(&Labels::from_pairs([(METRIC_NAME, metric)]));
        own.with(&Labels::from_pairs(&self.external))
    }

    /// Returns whether a series of the tenant is one of them.
    pub fn includes<'a>(&self, labels: impl Iterator<Item = (&'a str, &'a str)> + Clone) -> bool {
        let value = |wanted: &str| labels.clone().find(|(name, _)| *name == wanted).map_or("", |(_, value)| value);
        let has_grown = match &self.growth {
            Growth::Label { metric, label } => metric == value(METRIC_NAME) && !value(label).is_empty(),
            Growth::Names(known) => !known.contains(value(METRIC_NAME)),
        };
        has_grown && self.target.iter().all(|(name, own)| value(name) == own)
    }

    /// Returns whether a selector may match one of the series.
    pub fn may_match(&self, matchers: &[Matcher]) -> bool {
        let external = ExternalLabels::new(Labels::from_pairs(self.external.clone()));
        let Some(matchers) = external.strip(matchers) else { return false };
        if matchers.iter().any(|matcher| self.target.get(matcher.name()).is_some_and(|own| !matcher.matches(own))) {
            return false;
        }
        let mut names = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
        match &self.growth {
            Growth::Label { metric, .. } => names.all(|matcher| matcher.matches(metric)),
            Growth::Names(known) => !names.any(|name| name.op() == MatchOp::Equal && known.contains(name.value())),
        }
    }
}

impl Journal {
    /// Returns the cuts in memory that name explosions and have their blocks, with the times of their closing and of their blocks.
    fn evicting<'a>(&self, state: &'a State) -> impl Iterator<Item = (&'a Cut, i64, i64)> {
        let cuts = self.served(state).into_iter().filter(|cut| !cut.explosions.is_empty());
        cuts.filter_map(|cut| Some((cut, cut.closed?, cut.done?)))
    }

    /// Removes the series that are due. `evicted` has the slots for which that was done, by cut.
    pub(crate) async fn evict(&self, slots: Slots, evicted: &mut BTreeMap<u64, Slots>) {
        let state = self.catalog.state();
        evicted.retain(|cut, _| state.cuts.contains_key(cut));
        for (cut, closed, done) in Vec::from_iter(self.evicting(&state)) {
            if elapsed(done, self.now()) < self.timing.keep_explosions
                || evicted.insert(cut.number, slots) == Some(slots)
            {
                continue;
            }
            // The samples of a later block would stay in memory for longer than answers mention this cut.
            let in_blocks = state.cuts.values().filter(|other| other.done.is_some_and(|other| other <= done));
            let in_blocks: BTreeSet<u64> = in_blocks.map(|other| other.number).collect();
            let head = Arc::clone(&self.head);
            let explosions = Arc::clone(&cut.explosions);
            compute(move || {
                for stream in head.streams() {
                    let has = |(name, value): (&String, &String)| stream.external().get(name) == Some(value);
                    let own = Vec::from_iter(explosions.iter().filter(|one| one.external.iter().all(has)));
                    if !own.is_empty() {
                        stream.remove_series(&in_blocks, |series| {
                            series.range().maxt <= closed && own.iter().any(|one| one.includes(series.pairs()))
                        });
                    }
                }
            })
            .await;
        }
    }

    /// Describes the series for a selector that may have left the memory early.
    pub(crate) fn evicted(&self, matchers: &[Matcher], range: TimeRange) -> Option<Notice> {
        let state = self.catalog.state();
        let is_due = |done: i64| elapsed(done, self.now()) + NOTICE_AHEAD >= self.timing.keep_explosions;
        let cuts = self.evicting(&state).filter(|(_, closed, done)| range.mint <= *closed && is_due(*done));
        let all = cuts.flat_map(|(cut, closed, done)| cut.explosions.iter().map(move |one| (closed, done, one)));
        let all = Vec::from_iter(all.filter(|(.., one)| one.may_match(matchers)));
        let (closed, done, one) = *all.iter().max_by_key(|(_, done, _)| *done)?;
        let common = |common: Labels, other: Labels| common.only(|name| common.get(name) == other.get(name));
        let labels = all.iter().map(|(.., one)| one.labels()).reduce(common)?;
        let series = match &one.growth {
            Growth::Label { metric, label } => format!("the metric \"{metric:.200}\" with the label \"{label:.100}\""),
            Growth::Names(_) => "new metrics".to_owned(),
        };
        let notice =
            notice::evicted(&format!("series of {series} that ended before {}", rfc3339_seconds(closed)), done);
        Some(Notice { labels, ..notice })
    }
}
