//! Reads the roll-ups for an aggregation, and decides by their markers whether to use them.

use super::form::Form;
use crate::error::Error;
use crate::plan::{self, Enclosing};
use crate::run::{Hold, Run};
use crate::source::SourceSeries;
use farview_model::downsampled::Resolutions;
use farview_model::rollup::{COLUMN_LABEL, Covered, FUNC, MARGIN, Marker, Role, WINDOW, details_of, expired_label};
use farview_model::{MatchOp, Matcher, TimeRange, TimeSet};
use std::collections::{BTreeMap, BTreeSet};

/// The answer to a request for roll-ups.
pub(super) struct Found {
    pub(super) series: Vec<SourceSeries>,
    /// The lists of detail labels with which they were made.
    pub(super) detail_labels: BTreeSet<Vec<String>>,
    /// The times of the query that have roll-ups.
    pub(super) used: TimeSet,
    /// The times at which they lack late samples, and cannot be made again.
    pub(super) partial: TimeSet,
    /// The windows that are not used, because receivers or rulers have samples for them.
    pub(super) ignored: TimeSet,
    /// The samples that are not needed.
    pub(super) covered: Covered,
    /// The times with roll-ups that cannot be used, by reason.
    pub(super) reasons: BTreeMap<String, TimeSet>,
    /// The limits of the roll-ups that are used.
    pub(super) limits: BTreeSet<String>,
    /// The times at which only these roll-ups remain.
    pub(super) expired: TimeSet,
    /// The times with roll-ups and without raw samples, if they were asked for.
    pub(super) coarse: TimeSet,
    _hold: Hold,
}

impl Found {
    pub(super) fn read(run: &Run<'_>, form: &Form<'_>) -> Result<Self, Error> {
        Self::request(run, form, &Vec::from_iter(form.columns().iter().map(|column| column.name())))
    }

    /// Reads only the markers, and also those for the times without raw samples.
    pub(super) fn markers(run: &Run<'_>, form: &Form<'_>) -> Result<Self, Error> {
        Self::request(run, form, &[Role::Coarse.name()])
    }

    fn request(run: &Run<'_>, form: &Form<'_>, names: &[&str]) -> Result<Self, Error> {
        let column = Matcher::new(MatchOp::Regex, COLUMN_LABEL, names.join("|"))
            .map_err(|error| Error::Invalid(error.to_string()))?;
        let enclosing = Enclosing {
            func: FUNC.to_owned(),
            grouping: form.aggregate.grouping.clone(),
            by: !form.aggregate.without,
            kept: None,
        };
        let matchers = [&form.selector.matchers[..], &[column]].concat();
        let mut stream = run.source.select(&plan::select(
            &matchers,
            Resolutions { max: form.resolutions.max.max(WINDOW), ..form.resolutions },
            form.rollups_range(),
            form.range(),
            form.windows.grid,
            &enclosing,
        ))?;
        let mut series = Vec::new();
        let mut markers = Vec::new();
        let mut hold = run.hold(0, 0)?;
        while let Some(batch) = stream.next()? {
            run.check()?;
            for one in batch {
                hold.grow(run, (one.labels.size_bytes() + one.samples.size_bytes()) as u64, 0)?;
                match Marker::parse(&one.labels) {
                    Some(marker) => markers.push((marker, one.samples.times())),
                    None => series.push(one),
                }
            }
        }
        let bounds = form.windows.bounds();
        let times = |is_wanted: &dyn Fn(&Marker) -> bool| -> TimeSet {
            markers.iter().filter(|(marker, _)| is_wanted(marker)).flat_map(|(_, times)| times.iter()).collect()
        };
        let within = |times: TimeSet| -> TimeSet { times.iter().map(|range| range.intersect(bounds)).collect() };
        let is_used = |marker: &Marker| matches!(marker.role, Role::Complete | Role::Partial);
        let expired = times(&|marker| is_used(marker) && marker.is_expired);
        let pending = times(&|marker| marker.role == Role::Pending);
        let ignored = pending.without(&expired);
        let mut complete = BTreeMap::<_, TimeSet>::new();
        let mut reasons = BTreeMap::<_, TimeSet>::new();
        for (marker, times) in &markers {
            match marker.role {
                Role::Complete => complete.entry(marker.external.clone()).or_default().extend(times.iter()),
                Role::Unusable => {
                    reasons.entry(marker.reason.clone()).or_default().extend(within(times.clone()).iter())
                }
                // No time is covered, but stores must know that the query uses roll-ups.
                Role::Partial => _ = complete.entry(marker.external.clone()).or_default(),
                Role::Pending | Role::Coarse => {}
            }
        }
        reasons.retain(|_, times| !times.is_empty());
        // The first windows without a roll-up depend on the samples before them.
        let shorten = |range: TimeRange| TimeRange::new(range.mint, range.maxt.saturating_sub(MARGIN));
        let covered =
            complete.into_iter().map(|(labels, times)| (labels, times.without(&pending).iter().map(shorten).collect()));
        let used = times(&is_used).without(&ignored);
        let coarse = times(&|marker| marker.role == Role::Coarse);
        let limits = markers.iter().filter(|(marker, times)| is_used(marker) && times.overlaps(bounds));
        Ok(Self {
            series,
            limits: limits.map(|(marker, _)| marker.reason.clone()).filter(|text| !text.is_empty()).collect(),
            coarse: coarse.without(&used.outside(TimeRange::ALL)),
            detail_labels: markers
                .iter()
                .filter(|(marker, _)| is_used(marker))
                .map(|(marker, _)| marker.details.clone())
                .collect(),
            used: within(used),
            partial: within(times(&|marker| marker.role == Role::Partial)),
            covered: Covered(covered.collect()),
            expired,
            ignored,
            reasons,
            _hold: hold,
        })
    }

    /// Returns the reason why the roll-ups are not used.
    pub(super) fn obstacle(&self, run: &Run<'_>, form: &Form<'_>) -> Option<String> {
        if self.used.is_empty() {
            return Some(
                self.reasons
                    .keys()
                    .next()
                    .map_or("these series have no roll-ups for this time", String::as_str)
                    .to_owned(),
            );
        }
        let expired_until = self.expired.overlaps(form.windows.bounds()).then(|| self.expired.hull().maxt);
        let kept = |name: &&str| form.aggregate.without && !form.aggregate.grouping.iter().any(|label| label == name);
        if let Some(label) = self.series.iter().flat_map(|series| details_of(&series.labels)).find(kept) {
            if let Some(until) = expired_until {
                run.annotations.warn(form.span, expired_label(form.metric, label, until));
            }
            return Some(format!("the query needs the label {label}"));
        }
        // The total of a replica with a gap is too low, and does not show that.
        let has_replicas = self.series.iter().any(|series| series.samples.has_replicas());
        let is_divided = run.source.is_in_several_buckets(&form.selector.matchers, form.windows.bounds());
        if expired_until.is_some() {
            if has_replicas || is_divided {
                let part = if is_divided { "bucket" } else { "replica or shard" };
                let text =
                    format!("may be too low: its roll-ups have a total for each {part}, and only one of them counts");
                run.annotations.warn(form.span, format!("{} {text}", form.metric));
            }
            return None;
        }
        if is_divided {
            return Some("several buckets have series with the same external labels".to_owned());
        }
        if has_replicas {
            return Some(
                "they were not deduplicated by all replica labels of the query (--rollups.replica-label)".to_owned(),
            );
        }
        None
    }

    /// Returns whether the roll-ups cover so little that leaves would be faster.
    pub(super) fn are_too_few(&self, form: &Form<'_>) -> bool {
        let length = |range: TimeRange| i128::from(range.maxt) - i128::from(range.mint) + 1;
        let since = TimeRange::new(self.used.hull().mint, form.windows.bounds().maxt);
        !self.expired.overlaps(form.windows.bounds()) && 2 * self.used.iter().map(length).sum::<i128>() < length(since)
    }
}
