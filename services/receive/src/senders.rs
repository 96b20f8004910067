//! The sender of a request. Notices senders with equal labels, and replicas whose label is unknown.

use crate::deliveries::is_ruler_state;
use crate::refusal::Refusal;
use crate::sample::{Sample, Value, show};
use axum::http::StatusCode;
use farview_bootstrap::Grant;
use farview_head::record::{self, SeriesId};
use farview_head::{Head, Selection};
use farview_model::{Labels, METRIC_NAME, MatchOp, Matcher, Samples, Slots, TimeRange};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The labels that tell targets and their senders apart.
const TARGET_LABELS: [&str; 5] = ["job", "instance", "cluster", "prometheus", "agent"];
/// Maximum number of series whose last senders are remembered.
const MAX_WATCHED: usize = 16_384;

/// The origin of a request.
#[derive(Clone, Default)]
pub(crate) struct Sender {
    /// The tenant of the series that name none.
    pub(crate) tenant: String,
    /// Its IP address; empty if it is unknown.
    pub(crate) address: String,
    /// The tenants of its user, if there are users.
    pub(crate) grant: Option<Grant>,
    /// Whether its series are relabelled already. Thanos does that before it forwards them.
    pub(crate) is_relabelled: bool,
}

impl Sender {
    /// Returns the reason why it may not write the series of a tenant.
    pub(crate) fn refusal(&self, tenant: &str) -> Option<Refusal> {
        let text = || format!("the user may not write the tenant {tenant:?} (--farview.access-file)");
        self.grant.as_ref().filter(|grant| !grant.allows(tenant)).map(|_| Refusal::new(StatusCode::FORBIDDEN, text()))
    }
}

/// The series of a request with the least ID, and its last sample. Two senders with the same series have the same one in some requests.
pub(crate) struct Witness {
    id: SeriesId,
    external: Labels,
    key: Vec<u8>,
    time: i64,
    value: u64,
}

impl Witness {
    pub(crate) fn keep_least(least: &mut Option<Self>, external: &Labels, key: &[u8], sample: &Sample) {
        let id = record::id(key);
        let time = sample.time;
        if least.as_ref().is_none_or(|least| (id, least.time) < (least.id, time)) {
            let value = match &sample.value {
                Value::Float(value) => *value,
                Value::Histogram(histogram) => histogram.count,
            };
            *least = Some(Self { id, external: external.clone(), key: key.to_vec(), time, value: value.to_bits() });
        }
    }
}

struct Last {
    address: String,
    time: i64,
    value: u64,
}

/// The last senders of some series.
#[derive(Default)]
pub(crate) struct Twins(Mutex<HashMap<(u64, SeriesId), Last>>);

impl Twins {
    /// Describes two senders if they write the same series. One sender can have several addresses behind a proxy, but it neither goes back in
    /// time nor changes a value.
    pub(crate) fn observe(&self, Witness { id, external, key, time, value }: Witness, address: &str) -> Option<String> {
        let mut watched = self.0.lock();
        if watched.len() >= MAX_WATCHED {
            watched.clear();
        }
        let last = watched.insert((external.hash64(), id), Last { address: address.to_owned(), time, value })?;
        if last.address == address
            || last.address.is_empty()
            || address.is_empty()
            || time > last.time
            || (time, value) == (last.time, last.value)
        {
            return None;
        }
        let labels = record::labels(&key).ok()?.with(&external);
        let mut addresses = [&*last.address, address];
        addresses.sort_unstable();
        Some(format!("{} both write the {}", addresses.join(" and "), show(&Vec::from_iter(labels.iter()))))
    }
}

/// Selects the series of the jobs that have no `up`, because their sender keeps only some metrics.
fn without_up(up: &Selection) -> Vec<Matcher> {
    let jobs = BTreeSet::from_iter(up.iter().filter_map(|series| series.get("job")).chain([""]));
    let excluded = jobs.into_iter().map(|job| ("job", job)).chain([("instance", "")]);
    excluded.filter_map(|(name, value)| Matcher::new(MatchOp::NotEqual, name, value).ok()).collect()
}

/// Returns [`farview_facts::Service::pushed_targets`].
pub(crate) fn targets(head: &Head) -> Vec<(u32, farview_facts::Labels)> {
    let recent = TimeRange::new(farview_facts::now() - 300_000, i64::MAX);
    let mut found = Vec::new();
    for stream in head.streams() {
        let up = stream.select(&[Matcher::equal(METRIC_NAME, "up")], recent, Slots::ALL);
        let others = stream.select(&without_up(&up), recent, Slots::ALL);
        let mut seen = HashSet::new();
        let others = others.iter().filter(|series| {
            let may_be_result = series.metric_name().contains(':') || is_ruler_state(series.metric_name());
            !may_be_result && seen.insert(TARGET_LABELS.map(|name| series.get(name)))
        });
        found.extend(up.iter().chain(others).map(|series| series.labels().with(stream.external())));
    }
    farview_facts::prometheus::pushed_targets(found.into_iter())
}

/// Returns [`farview_facts::Service::slowest_pushed_job`]. It examines one target of each job.
pub(crate) fn slowest_job(head: &Head) -> Option<(i64, String)> {
    let recent = TimeRange::new(farview_facts::now() - 3 * 3_600_000, i64::MAX);
    let mut slowest = None;
    for stream in head.streams() {
        let mut jobs = HashSet::new();
        let all = stream.select(&[Matcher::equal(METRIC_NAME, "up")], recent, Slots::ALL);
        for series in all.iter().filter(|series| jobs.insert(series.get("job"))) {
            let mut samples = Samples::default();
            for chunk in stream.chunks(&series.id(), recent).iter().flatten().filter_map(|chunk| chunk.raw()) {
                drop(chunk.decode(recent, &mut samples));
            }
            // A single distance may be an outage.
            let distances = samples.timestamps.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
            let interval = distances.min().filter(|_| samples.timestamps.len() > 2);
            slowest =
                slowest.max(interval.map(|interval| (interval, series.get("job").unwrap_or_default().to_owned())));
        }
    }
    slowest
}

/// Returns the labels in which replicas differ, and whether each one is an external label. Replicas have the same series `up`.
pub(crate) fn replica_labels(head: &Head) -> BTreeMap<String, bool> {
    let mut seen = HashSet::new();
    let mut found = BTreeMap::new();
    let recent = TimeRange::new(farview_facts::now() - 600_000, i64::MAX);
    for stream in head.streams() {
        let external = stream.external();
        // Series with different labels are in different slots, so a member has only some of the pairs.
        for series in stream.select(&[Matcher::equal(METRIC_NAME, "up")], recent, Slots::ALL).iter() {
            let labels = series.labels().with(external);
            for (name, _) in
                labels.iter().filter(|(name, _)| name.to_lowercase().trim_end_matches('_').ends_with("replica"))
            {
                if !seen.insert((name.to_owned(), labels.without(|other| other == name))) {
                    *found.entry(name.to_owned()).or_insert(true) &= external.get(name).is_some();
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use farview_head::point;
    use farview_head::record::RecordWriter;

    #[test]
    fn a_target_without_up_is_found_by_its_other_series() {
        let head = Head::new(0);
        let mut out = RecordWriter::new(&Labels::empty());
        let all = [("up", "node"), ("load", "node"), ("requests", "shop"), ("errors", "shop"), ("a:sum", "rules")];
        for (metric, job) in all {
            let mut points = Vec::new();
            point::put_sample(&mut points, farview_facts::now(), 0, 1.0);
            let labels = Labels::from_pairs([(METRIC_NAME, metric), ("instance", "host:80"), ("job", job)]);
            out.series(&record::key(&labels), &points);
        }
        head.add(0, &out.finish(), Slots::ALL).unwrap();
        let mut jobs = Vec::from_iter(targets(&head).into_iter().map(|(_, labels)| labels["job"].clone()));
        jobs.sort_unstable();
        assert_eq!(jobs, ["node", "shop"]);
    }
}
