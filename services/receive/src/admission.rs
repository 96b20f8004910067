//! Decides which new series are refused while a tenant or this member is at a limit.
//!
//! Only the metrics that have grown are restricted, and only their series with the label that has caused it. Series that exist go on. Each member
//! decides from the series in its own memory, so the members need not agree.

use crate::growth;
use crate::refusal::Refusal;
use crate::tenants::Tenants;
use arc_swap::ArcSwap;
use axum::http::StatusCode;
use farview_head::Stream;
use farview_journal::{Explosion, Growth, Journal};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, METRIC_NAME, Slots, TimeRange};
use farview_storeapi::SelectRequest;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
use std::fmt;
use std::sync::Arc;

/// A series has ended if it has had no sample for this time, in ms.
const ACTIVE_FOR: i64 = 10 * 60_000;
/// Memory that a series needs for the three hours in which its samples are held, in bytes.
const BYTES_PER_SERIES: u64 = 2 << 10;
/// Share of the memory from which new series are restricted, in percent. The rest is for the samples of existing series.
const RESTRICTED_FROM: u64 = 80;
/// Time without a refused series after which a restriction ends below the limit, in ms.
const LIFTED_AFTER: i64 = 10 * 60_000;
/// Time after which the other members have a restriction too, in ms. Until then, its series would get into the next cut.
const SPREAD_AFTER: i64 = 10_000;
/// Time without a refused series after which their sender has probably been corrected, in ms.
const STOPPED_AFTER: i64 = 60_000;
/// Time for which answers mention a restriction that has ended, in ms.
const MENTIONED_FOR: i64 = 3 * 3_600_000;
/// Number of new series that a restriction admits below the limit: in each round, and at most at once. A corrected sender can so create its
/// series, while one that is not corrected cannot fill the memory again whenever its earlier series have ended.
const ALLOWANCE: (u32, u32) = (10, 2_000);
/// Maximum number of streams of a tenant. Further replica labels stay labels of their series, because each stream becomes a block.
const MAX_STREAMS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Limit {
    /// The `head_series_limit` of the tenant.
    Series(u64),
    /// `--farview.journal-memory`
    Memory,
}

#[derive(Debug)]
struct State {
    /// The last time at which the limit was exceeded or a series was refused, in ms.
    needed: i64,
    /// The last time at which a series was refused, in ms.
    refused: Option<i64>,
    allowance: u32,
    lifted: Option<i64>,
}

/// Refuses new series of a tenant.
#[derive(Debug)]
pub(crate) struct Restriction {
    tenant: String,
    series: Explosion,
    limit: Limit,
    /// In ms.
    pub(crate) since: i64,
    state: Mutex<State>,
}

impl Restriction {
    pub(crate) fn is_new_name(&self, metric: &str) -> bool {
        matches!(&self.series.growth, Growth::Names(known) if !known.contains(metric))
    }

    pub(crate) fn applies_to(&self, labels: &[(&str, &str)]) -> bool {
        self.series.includes(labels.iter().copied())
    }

    /// Returns whether a new series is stored nevertheless.
    pub(crate) fn admit(&self, now: i64) -> bool {
        let mut state = self.state.lock();
        let left = state.allowance.checked_sub(1);
        match left {
            Some(left) => state.allowance = left,
            None => (state.needed, state.refused) = (now, Some(now)),
        }
        left.is_some()
    }

    /// Returns the status for its series. That of Thanos for `head_series_limit` makes some senders repeat them.
    pub(crate) fn status(&self) -> StatusCode {
        if self.limit == Limit::Memory { StatusCode::BAD_REQUEST } else { StatusCode::TOO_MANY_REQUESTS }
    }

    fn affects(&self, request: &SelectRequest) -> bool {
        self.series.may_match(&request.matchers)
            && request.range.overlaps(TimeRange::new(self.since, self.state.lock().lifted.unwrap_or(i64::MAX)))
    }
}

impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (tenant, since) = (&self.tenant, rfc3339_seconds(self.since));
        match &self.series.growth {
            Growth::Label { metric, label } => write!(
                f,
                "the label \"{label:.100}\" of the metric \"{metric:.200}\" has too many values, so its new series are refused"
            )?,
            Growth::Names(_) => {
                write!(f, "the label \"{METRIC_NAME}\" has too many values, so new metrics are refused")?
            }
        }
        match self.limit {
            Limit::Series(limit) => write!(
                f,
                " since {since}: tenant {tenant:?} has reached its head_series_limit of {limit} (--receive.limits-config)"
            ),
            Limit::Memory => write!(
                f,
                " for tenant {tenant:?} since {since}: the memory for series is nearly full (--farview.journal-memory)"
            ),
        }
    }
}

/// The result of the last round.
#[derive(Default)]
pub(crate) struct Verdict {
    restrictions: Vec<Arc<Restriction>>,
    /// If the memory is full: the tenants that may still write, and the message for the others.
    full: Option<(HashSet<String>, String)>,
    /// The external labels of the tenants that have [`MAX_STREAMS`].
    crowded: BTreeMap<String, Vec<Labels>>,
}

impl Verdict {
    /// Returns the restrictions that are in force for a tenant.
    pub(crate) fn of(&self, tenant: &str) -> Vec<Arc<Restriction>> {
        self.restrictions
            .iter()
            .filter(|one| one.tenant == tenant && one.state.lock().lifted.is_none())
            .cloned()
            .collect()
    }

    /// Returns the reason why a tenant cannot write at all.
    pub(crate) fn refusal(&self, tenant: &str) -> Option<Refusal> {
        self.full.as_ref().filter(|(spared, _)| !spared.contains(tenant)).map(|(_, text)| Refusal::unavailable(text))
    }

    /// Returns whether a tenant has or may get a stream with this replica label.
    pub(crate) fn has_room(&self, tenant: &str, (name, value): (&str, &str)) -> bool {
        self.crowded.get(tenant).is_none_or(|streams| streams.iter().any(|labels| labels.get(name) == Some(value)))
    }

    /// Describes the series that are missing from the answer to a request.
    pub(crate) fn remarks(&self, request: &SelectRequest) -> impl Iterator<Item = String> {
        self.restrictions.iter().filter(|one| one.affects(request)).take(3).map(ToString::to_string)
    }

    /// Returns the series that were refused for lack of memory, and the time before which cuts should be closed for them, in ms. That is
    /// when the restriction began, and later when the sender stopped.
    pub(crate) fn explosions(&self, now: i64) -> Option<(i64, Vec<Explosion>)> {
        let due = self.restrictions.iter().filter(|one| one.limit == Limit::Memory).filter_map(|one| {
            let refused = one.state.lock().refused?;
            let time = if now - refused >= STOPPED_AFTER { refused } else { one.since };
            (now - time >= SPREAD_AFTER).then(|| (time, one.series.clone()))
        });
        let (times, series): (Vec<_>, _) = due.unzip();
        Some((times.into_iter().max()?, series))
    }

    /// Returns the oldest restriction in force that has refused series.
    pub(crate) fn refusing(&self) -> Option<&Arc<Restriction>> {
        self.restrictions.iter().find(|one| matches!(*one.state.lock(), State { refused: Some(_), lifted: None, .. }))
    }
}

/// Watches the series in memory.
pub(crate) struct Admission {
    pub(crate) verdict: ArcSwap<Verdict>,
    /// `--farview.journal-memory`, in bytes.
    max_memory: u64,
    /// The number of series at the last search for causes, for each tenant that is at its limit. `None` stands for the whole member.
    searched: Mutex<BTreeMap<Option<String>, usize>>,
}

fn count(streams: &[Arc<Stream>]) -> usize {
    streams.iter().map(|stream| stream.usage().series).sum()
}

fn bytes(streams: &[Arc<Stream>]) -> u64 {
    streams.iter().map(|stream| stream.usage().bytes as u64).sum()
}

/// Returns whether the number of series that have not ended is too high.
fn exceeds(streams: &[Arc<Stream>], now: i64, is_too_high: impl Fn(usize) -> bool) -> bool {
    is_too_high(count(streams)) && is_too_high(streams.iter().map(|stream| stream.count_active(now - ACTIVE_FOR)).sum())
}

impl Admission {
    pub(crate) fn new(max_memory: u64) -> Self {
        Self { verdict: ArcSwap::default(), max_memory, searched: Mutex::default() }
    }

    /// Compares the series in memory with the limits, and replaces the verdict. It is called every second, and may block.
    pub(crate) fn round(&self, journal: &Journal, tenants: &Tenants) {
        self.decide(journal.head().streams(), tenants, journal.now(), |own| journal.in_all_slots(own));
    }

    fn decide(&self, streams: Vec<Arc<Stream>>, tenants: &Tenants, now: i64, in_all_slots: impl Fn(usize) -> u64) {
        let tenant_of =
            |stream: &Stream| stream.external().get(&tenants.flags.label_name).unwrap_or_default().to_owned();
        let mut by_tenant: BTreeMap<String, Vec<Arc<Stream>>> = BTreeMap::new();
        streams.iter().for_each(|stream| by_tenant.entry(tenant_of(stream)).or_default().push(Arc::clone(stream)));

        let mut exceeded: BTreeMap<Option<String>, (Limit, &[Arc<Stream>])> = BTreeMap::new();
        for (tenant, streams) in &by_tenant {
            let limit = tenants.limits(tenant).head_series;
            if exceeds(streams, now, |own| in_all_slots(own) > limit) {
                exceeded.insert(Some(tenant.clone()), (Limit::Series(limit), streams));
            }
        }
        let (used, max) = (bytes(&streams), self.max_memory);
        if used > max / 100 * RESTRICTED_FROM || exceeds(&streams, now, |own| own as u64 > max / BYTES_PER_SERIES) {
            exceeded.insert(None, (Limit::Memory, &streams));
        }

        let mut restrictions = self.verdict.load().restrictions.clone();
        restrictions.retain(|one| {
            let is_exceeded = exceeded.contains_key(&None) || exceeded.contains_key(&Some(one.tenant.clone()));
            let is_raised =
                matches!(one.limit, Limit::Series(limit) if tenants.limits(&one.tenant).head_series > limit);
            review(one, is_exceeded, is_raised, now)
        });
        let mut searched = self.searched.lock();
        searched.retain(|scope, _| exceeded.contains_key(scope));
        for (scope, (limit, streams)) in exceeded {
            // The search reads all series, and has the same result until there are new ones.
            let series = count(streams);
            if searched.get(&scope).is_some_and(|before| series.abs_diff(*before) <= before / 50) {
                continue;
            }
            searched.insert(scope, series);
            let all = streams.iter().map(|stream| (tenant_of(stream), stream.select(&[], TimeRange::ALL, Slots::ALL)));
            for (tenant, cause) in growth::causes(&all.collect::<Vec<_>>()) {
                let is_same = |one: &Arc<Restriction>| {
                    let is_names = |cause: &Growth| matches!(cause, Growth::Names(_));
                    one.tenant == tenant
                        && (one.series.growth == cause || is_names(&one.series.growth) && is_names(&cause))
                        && one.state.lock().lifted.is_none()
                };
                if !restrictions.iter().any(is_same) {
                    let external = tenants.external_labels(&tenant).unwrap_or_default();
                    let state = Mutex::new(State { needed: now, refused: None, allowance: 0, lifted: None });
                    let restriction =
                        Restriction { tenant, series: Explosion::new(&external, cause), limit, since: now, state };
                    tracing::warn!("{restriction}");
                    restrictions.push(Arc::new(restriction));
                }
            }
        }

        // Beyond the limit, only the tenants with less than an equal share go on. The others keep their samples and send them later.
        let full = (used > max).then(|| {
            let spared = by_tenant.iter().filter(|(_, streams)| bytes(streams) <= max / by_tenant.len() as u64);
            let text = format!("the series of this member take {used} bytes, more than {max} (--farview.journal-memory); add members or memory");
            (spared.map(|(tenant, _)| tenant.clone()).collect(), text)
        });
        let crowded = by_tenant.iter().filter(|(_, streams)| streams.len() >= MAX_STREAMS);
        let crowded = crowded
            .map(|(tenant, streams)| (tenant.clone(), streams.iter().map(|one| one.external().clone()).collect()));
        self.verdict.store(Arc::new(Verdict { restrictions, full, crowded: crowded.collect() }));
    }
}

/// Updates a restriction in a round. Returns whether it is kept.
fn review(restriction: &Restriction, is_exceeded: bool, is_raised: bool, now: i64) -> bool {
    let mut state = restriction.state.lock();
    if let Some(lifted) = state.lifted {
        return now - lifted < MENTIONED_FOR;
    }
    if is_exceeded {
        (state.needed, state.allowance) = (now, 0);
    } else {
        state.allowance = (state.allowance + ALLOWANCE.0).min(ALLOWANCE.1);
    }
    if !is_exceeded && is_raised || now - state.needed >= LIFTED_AFTER {
        tracing::info!(
            tenant = restriction.tenant,
            since = rfc3339_seconds(restriction.since),
            "new series are accepted again"
        );
        state.lifted = Some(now);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::metrics::Metrics;
    use farview_head::record::{RecordWriter, key};
    use farview_head::{Head, point};

    const MINUTE: i64 = 60_000;

    #[test]
    fn ended_series_make_room_for_a_corrected_sender_but_not_for_another_explosion() {
        let config = farview_config::parse::<Config>(vec![
            "--receive.limits-config=write: {default: {head_series_limit: 100}}".to_owned(),
        ]);
        let tenants = Tenants::new(config.unwrap().tenants, Metrics::register(&mut Default::default())).unwrap();
        let (head, mut out, mut points) =
            (Head::new(0), RecordWriter::new(&tenants.external_labels("t").unwrap()), Vec::new());
        point::put_sample(&mut points, 0, 0, 1.0);
        (0..200).for_each(|id| {
            out.series(&key(&Labels::from_pairs([(METRIC_NAME, "m"), ("id", &id.to_string())])), &points)
        });
        head.add(0, &out.finish(), Slots::ALL).unwrap();
        let admission = Admission::new(1 << 30);
        let admitted = |now: i64, offered: usize| {
            admission.decide(head.streams(), &tenants, now, |own| own as u64);
            let restrictions = admission.verdict.load().of("t");
            (0..offered).filter(|_| restrictions.iter().all(|one| one.admit(now))).count()
        };
        assert_eq!([admitted(0, 500), admitted(9 * MINUTE, 500), admitted(11 * MINUTE, 500)], [0, 0, 10]);
        let restriction = &admission.verdict.load().of("t")[0];
        assert!(
            restriction.applies_to(&[(METRIC_NAME, "m"), ("id", "x")])
                && !restriction.applies_to(&[(METRIC_NAME, "m")])
        );
        assert_eq!([admitted(20 * MINUTE, 5), admitted(21 * MINUTE, 500)], [5, 500]);

        // At the limit for memory, cuts are closed when the explosion begins, and again when it ends.
        let admission = Admission::new(1 << 10);
        admission.decide(head.streams(), &tenants, 0, |own| own as u64);
        let verdict = admission.verdict.load();
        let closed_before = |now| verdict.explosions(now).map(|(time, _)| time);
        assert_eq!(closed_before(MINUTE), None);
        assert!(!verdict.of("t")[0].admit(5 * MINUTE));
        assert_eq!([closed_before(5 * MINUTE), closed_before(6 * MINUTE)], [Some(0), Some(5 * MINUTE)]);
    }
}
