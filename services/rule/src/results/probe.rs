//! A query that tells whether a query service has the results of an evaluation.
//!
//! Rules do not read each other's results from the memory of the ruler, because only the query service knows which labels they get and which other
//! sources have series of the same name.

use crate::client::{Client, Query, selector_text};
use crate::results::output::Output;
use farview_model::{Labels, METRIC_NAME, Matcher, is_stale_nan};
use farview_rules::Sample;
use std::time::Duration;
use tokio::time::Instant;

/// Time after which a part of the series is enough. Deduplication or relabelling may have removed the others.
const MAX_SPREAD: Duration = Duration::from_secs(3);

/// The labels by which relabelled results are found. All rulers write their progress under one metric name.
const IDENTIFYING: [&str; 2] = [METRIC_NAME, "rule_group"];

#[derive(Debug, Clone)]
pub(crate) struct Probe {
    /// The labels that the new samples of one metric have in common, as they are stored.
    fresh: Option<Labels>,
    /// The last series with a new sample, unless `fresh` selects only that. Earlier results for the same time can match `fresh` too.
    last: Option<Labels>,
    /// A series that has a stale marker.
    stale: Option<Labels>,
    expected: f64,
    t: i64,
    pub(crate) created: Instant,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sighting {
    Found,
    /// The samples were found under other labels than the ruler expects.
    Relabelled,
    Absent,
    /// The answer lacks data, or there is none.
    Unknown,
}

fn selector(labels: &Labels) -> String {
    selector_text(&Vec::from_iter(labels.iter().map(|(name, value)| Matcher::equal(name, value))))
}

impl Probe {
    /// Returns `None` if none of the samples is stored. They all have the same time.
    pub(crate) fn of(samples: &[Sample], output: &Output) -> Option<Self> {
        let stored = |is_stale| {
            let samples = samples.iter().filter(move |sample| is_stale_nan(sample.value) == is_stale);
            samples.filter_map(|sample| output.stored_labels(&sample.labels))
        };
        let mut fresh = stored(false);
        let stale = stored(true).next();
        let first = fresh.next().map(|first| {
            let same = fresh.take_while(|labels| labels.metric_name() == first.metric_name());
            same.fold((first.clone(), 1), |(common, count), labels| {
                (common.only(|name| labels.get(name) == common.get(name)), count + 1)
            })
        });
        let expected = first.as_ref().map_or(0, |(_, count)| *count) + i32::from(stale.is_some());
        let fresh = first.map(|(common, _)| common);
        let last = stored(false).next_back().filter(|last| Some(last) != fresh.as_ref());
        let t = samples.first()?.t;
        (expected > 0).then(|| Self { fresh, last, stale, expected: expected.into(), t, created: Instant::now() })
    }

    /// Returns whether it looks for more than stale markers.
    pub(crate) fn has_samples(&self) -> bool {
        self.fresh.is_some()
    }

    /// Asks a query service. A remote write endpoint may change labels, so the metric name alone is tried after a while, or at once with `is_relabelled`.
    /// `ruler` is for [`Query::ruler`].
    pub(crate) async fn ask(
        &self,
        client: &Client,
        is_relabelled: bool,
        ruler: Option<(&'static str, &str)>,
    ) -> Sighting {
        let is_late = self.created.elapsed() > MAX_SPREAD;
        let mut sighting = Sighting::Absent;
        for only_name in
            [false, true].into_iter().filter(|only_name| *only_name == is_relabelled || *only_name && is_late)
        {
            let fresh = self
                .fresh
                .iter()
                .map(|labels| selector(&labels.only(|name| !only_name || IDENTIFYING.contains(&name))));
            let of_time = |selector: String| format!("timestamp({selector}) > {}", (self.t as f64 - 0.5) / 1_000.0);
            let last = self.last.as_ref().filter(|_| !only_name && !is_late);
            let condition = last.map(|labels| format!(" and on () {}", of_time(selector(labels)))).unwrap_or_default();
            let fresh = fresh.map(|selector| of_time(selector) + &condition);
            let terms = fresh.chain(self.stale.iter().map(|labels| format!("absent({})", selector(labels))));
            let text = terms.map(|term| format!("(count({term}) or vector(0))")).collect::<Vec<_>>().join(" + ");
            let query = Query { ruler, ..Query::instant("probe", &text, self.t) };
            let Ok(answer) = client.query(query).await else { return Sighting::Unknown };
            let found = answer.samples.first().map_or(0.0, |sample| sample.value);
            // Another rule may have taken over a series with a stale marker.
            if found >= self.expected
                || is_late && (found > f64::from(u8::from(self.stale.is_some())) || self.fresh.is_none())
            {
                return if only_name { Sighting::Relabelled } else { Sighting::Found };
            }
            if !answer.missing.is_empty() {
                sighting = Sighting::Unknown;
            }
        }
        sighting
    }
}
