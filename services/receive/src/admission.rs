//! Decides which new series are refused while a tenant or this member is at a limit.
//!
//! A tenant within its share is never restricted. Within a tenant, only the targets that have [grown](crate::growth) lose new series, unless
//! the others exceed the share too. Series that exist go on. Each member decides from the series in its own memory, so the members need
//! not agree.

use crate::growth::{self, Cause};
use crate::refusal::Refusal;
use crate::tenants::Tenants;
use arc_swap::ArcSwap;
use axum::http::StatusCode;
use farview_head::{Selection, SeriesRef, Stream};
use farview_journal::{Explosion, Growth, Journal};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, Matcher, Slots, TimeRange};
use farview_storeapi::{Notice, SelectRequest, notice};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashSet};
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
/// Time for which answers mention a restriction that has ended, in ms. A starting ruler evaluates refused results of that age again.
const MENTIONED_FOR: i64 = 7 * 3_600_000;
/// Number of new series that a restriction admits below the limit: in each round, and at most at once. A corrected sender can so create its
/// series, while one that is not corrected cannot fill the memory again whenever its earlier series have ended.
const ALLOWANCE: (u32, u32) = (10, 2_000);
/// Time after which the search for causes is repeated although a tenant has not grown, in ms.
const SEARCH_INTERVAL: i64 = 60_000;
/// Number of times that a tenant may have its share in series without stale markers: before a rollout, after it, and after a rollback.
const MAX_GENERATIONS: usize = 3;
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
    /// See [`Cause::label`].
    label: (String, String),
    limit: Limit,
    /// The number of series of the tenant that no restriction applied to when this one began.
    spared: usize,
    /// In ms.
    pub(crate) since: i64,
    state: Mutex<State>,
}

impl Restriction {
    pub(crate) fn is_new_name(&self, metric: &str) -> bool {
        matches!(&self.series.growth, Growth::Names(known) if self.label.0.is_empty() && !known.contains(metric))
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

    fn is_in_force(&self) -> bool {
        self.state.lock().lifted.is_none()
    }

    fn times(&self) -> TimeRange {
        TimeRange::new(self.since, self.state.lock().lifted.unwrap_or(i64::MAX))
    }

    /// Describes the series that it refuses.
    pub(crate) fn notice(&self) -> Notice {
        let label = match &self.label {
            (metric, label) if metric.is_empty() => format!("the label \"{label:.100}\""),
            (metric, label) => format!("the label \"{label:.100}\" of the metric \"{metric:.200}\""),
        };
        let series = match &self.series.growth {
            Growth::Label { .. } => "its new series",
            Growth::Names(_) if self.label.0.is_empty() => "new metrics",
            Growth::Names(_) => "all new series",
        };
        let target = Labels::from_pairs(&self.series.target);
        let target = if target.is_empty() { String::new() } else { format!(" from {:.300}", target.to_string()) };
        let tenant = &self.tenant;
        let since = rfc3339_seconds(self.since);
        let reason = match self.limit {
            Limit::Series(limit) => format!(
                "since {since}: tenant {tenant:?} has reached its head_series_limit of {limit} (--receive.limits-config)"
            ),
            Limit::Memory => format!(
                "for tenant {tenant:?} since {since}: the memory for series is nearly full (--farview.journal-memory)"
            ),
        };
        let notice = notice::refused(&label, &format!("{series}{target} are refused {reason}"));
        Notice { labels: self.series.labels(), times: self.times(), ..notice }
    }
}

/// The number of series that a tenant may have in this member.
#[derive(Debug, Clone, Copy)]
struct Share {
    limit: Limit,
    series: usize,
    /// Whether series count also after their end, because they take memory until they leave.
    counts_ended: bool,
    /// The time since which a series must have a sample to be active, in ms.
    active_since: i64,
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
        self.restrictions.iter().filter(|one| one.tenant == tenant && one.is_in_force()).cloned().collect()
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
    pub(crate) fn remarks(&self, request: &SelectRequest) -> impl Iterator<Item = Notice> {
        let affects =
            |one: &&Arc<Restriction>| one.series.may_match(&request.matchers) && request.range.overlaps(one.times());
        self.restrictions.iter().filter(affects).take(3).map(|one| one.notice())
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
    /// The number of series at the last search for causes, and its time in ms, for each tenant that exceeds its share.
    searched: Mutex<BTreeMap<String, (usize, i64)>>,
    /// The time of the newest sample of each tenant, and its age when it arrived, in ms.
    delays: Mutex<BTreeMap<String, (i64, i64)>>,
}

fn count(streams: &[Arc<Stream>]) -> usize {
    streams.iter().map(|stream| stream.usage().series).sum()
}

fn bytes(streams: &[Arc<Stream>]) -> u64 {
    streams.iter().map(|stream| stream.usage().bytes as u64).sum()
}

/// Returns the number of series that have not ended.
fn count_active(streams: &[Arc<Stream>], since: i64) -> usize {
    streams.iter().map(|stream| stream.count_active(since)).sum()
}

/// Divides `capacity` equally, and gives what the small tenants do not use to the others. Returns the share of these, unless there is enough.
fn fair_share(usage: impl Iterator<Item = u64>, mut capacity: u64) -> Option<u64> {
    let mut usage = Vec::from_iter(usage);
    usage.sort_unstable();
    for (at, used) in usage.iter().enumerate() {
        let share = capacity / (usage.len() - at) as u64;
        if *used > share {
            return Some(share);
        }
        capacity -= used;
    }
    None
}

/// Returns the number of series that restricted ones have to leave alone: the active ones among them, and those that the other targets had
/// when the restrictions began. A target that is away gets its series back for as long as they are in memory.
fn count_reserved(own: &[Arc<Restriction>], streams: &[Arc<Stream>], active_since: i64) -> usize {
    let mut held = 0;
    let mut active = 0;
    for stream in streams {
        for (at, one) in own.iter().enumerate() {
            let labels = one.series.labels().without(|name| stream.external().get(name).is_some());
            let matchers = Vec::from_iter(labels.iter().map(|(name, value)| Matcher::equal(name, value)));
            let is_first =
                |series: &SeriesRef<'_>| own.iter().position(|one| one.series.includes(series.pairs())) == Some(at);
            for series in stream.select(&matchers, TimeRange::ALL, Slots::ALL).iter().filter(is_first) {
                held += 1;
                active += usize::from(!series.has_ended() && series.range().maxt >= active_since);
            }
        }
    }
    let spared = own.iter().map(|one| one.spared).min().unwrap_or(0);
    active + spared.min(count(streams).saturating_sub(held))
}

/// Adds restrictions for a tenant that exceeds its share.
fn restrict(
    restrictions: &mut Vec<Arc<Restriction>>,
    (tenant, external): (&str, &Labels),
    streams: &[Arc<Stream>],
    share: Share,
    now: i64,
) {
    let own = Vec::from_iter(restrictions.iter().filter(|one| one.tenant == tenant && one.is_in_force()));
    let all = Vec::from_iter(streams.iter().map(|stream| stream.select(&[], TimeRange::ALL, Slots::ALL)));
    let is_free = |series: &SeriesRef<'_>| !own.iter().any(|one| one.series.includes(series.pairs()));
    let counts =
        |series: &SeriesRef<'_>| share.counts_ended || !series.has_ended() && series.range().maxt >= share.active_since;
    let (others, ended): (Vec<_>, Vec<_>) =
        all.iter().flat_map(|series| series.iter()).filter(is_free).partition(counts);
    if own.is_empty() && !share.counts_ended && others.len() <= MAX_GENERATIONS * share.series {
        let of_replica = |series: &Selection| {
            let active = series.iter().filter(counts).map(|one| (1, one.range()));
            active.reduce(|(count, all), (_, times)| (count + 1, all.union(times)))
        };
        let replaced = growth::count_replaced(all.iter().filter_map(of_replica).collect());
        if replaced > 0 && others.len() - replaced <= share.series {
            return;
        }
    }
    // Beside restricted series that exist, a configured limit leaves the others room for a tenth of it.
    let spared = own.iter().map(|one| one.spared).min().filter(|_| share.limit != Limit::Memory);
    let room = spared.map_or(share.series, |spared| share.series.min(spared + share.series / 10));
    let live = if share.counts_ended { others.len() } else { growth::count_live(&others, &ended) };
    let is_too_large = live > room || others.len() > MAX_GENERATIONS * share.series;
    let mut causes = growth::grown_targets(&others, &ended, share.series / if is_too_large { 100 } else { 10 });
    if causes.is_empty() && is_too_large {
        causes = growth::grown_targets(&growth::without_new_targets(&others), &ended, share.series / 10);
    }
    if causes.is_empty() && is_too_large {
        causes.extend(growth::of_all_targets(&others));
    }
    let explosion = |cause: &Cause<'_>| Explosion::new(external, cause.target.iter().copied(), cause.series.clone());
    let explosions: Vec<Explosion> = causes.iter().map(explosion).collect();
    let is_spared = |series: &&SeriesRef<'_>| !explosions.iter().any(|one| one.includes(series.pairs()));
    let spared = others.iter().filter(is_spared).count();
    for (series, Cause { label, .. }) in explosions.into_iter().zip(causes) {
        let state = Mutex::new(State { needed: now, refused: None, allowance: 0, lifted: None });
        let limit = share.limit;
        let restriction = Restriction { tenant: tenant.to_owned(), series, label, limit, spared, since: now, state };
        tracing::warn!("{}", restriction.notice().text);
        restrictions.push(Arc::new(restriction));
    }
}

impl Admission {
    pub(crate) fn new(max_memory: u64) -> Self {
        Self { verdict: ArcSwap::default(), max_memory, searched: Mutex::default(), delays: Mutex::default() }
    }

    /// Returns the time since which the series of each tenant must have a sample to be active. Its senders may be behind.
    fn active_since(&self, by_tenant: &BTreeMap<String, Vec<Arc<Stream>>>, now: i64) -> BTreeMap<String, i64> {
        let mut delays = self.delays.lock();
        delays.retain(|tenant, _| by_tenant.contains_key(tenant));
        for (tenant, streams) in by_tenant {
            let times = streams.iter().flat_map(|stream| stream.versions(TimeRange::ALL));
            let newest = times.map(|(times, _)| times.maxt).max().unwrap_or(now);
            if delays.get(tenant).is_none_or(|(known, _)| *known < newest) {
                delays.insert(tenant.clone(), (newest, now.saturating_sub(newest).max(0)));
            }
        }
        delays.iter().map(|(tenant, (_, delay))| (tenant.clone(), now.saturating_sub(*delay) - ACTIVE_FOR)).collect()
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

        let since = self.active_since(&by_tenant, now);
        let exceeded = self.exceeded_shares(&by_tenant, tenants, &since, &in_all_slots);
        let verdict = self.verdict.load();
        let room = |tenant: &str| {
            let Some(streams) = by_tenant.get(tenant) else { return u64::MAX };
            let mut own = verdict.of(tenant);
            own.retain(|one| one.limit != Limit::Memory);
            let reserved = in_all_slots(count_reserved(&own, streams, since[tenant]));
            tenants.limits(tenant).head_series.saturating_sub(reserved)
        };
        let mut rooms = BTreeMap::new();
        let mut restrictions = verdict.restrictions.clone();
        restrictions.retain(|one| {
            let is_raised =
                matches!(one.limit, Limit::Series(limit) if tenants.limits(&one.tenant).head_series > limit);
            let is_free = one.is_in_force() && !exceeded.contains_key(&*one.tenant);
            let room = is_free.then(|| *rooms.entry(one.tenant.clone()).or_insert_with(|| room(&one.tenant)));
            review(one, room, is_raised, now)
        });
        let mut searched = self.searched.lock();
        searched.retain(|tenant, _| exceeded.contains_key(tenant.as_str()));
        for (tenant, share) in exceeded {
            // The search reads all series, and has the same result until there are new ones.
            let series = count(&by_tenant[tenant]);
            let is_same = |(before, time): &(usize, i64)| {
                series.abs_diff(*before) <= before / 100 && now - time < SEARCH_INTERVAL
            };
            if !searched.get(tenant).is_some_and(is_same) {
                searched.insert(tenant.to_owned(), (series, now));
                let external = tenants.external_labels(tenant).unwrap_or_default();
                restrict(&mut restrictions, (tenant, &external), &by_tenant[tenant], share, now);
            }
        }

        // Beyond the limit, only the tenants within their share go on. The others keep their samples and send them later.
        let max = self.max_memory;
        let full = fair_share(by_tenant.values().map(|streams| bytes(streams)), max).map(|share| {
            let spared = by_tenant.iter().filter(|(_, streams)| bytes(streams) <= share);
            let used = bytes(&streams);
            let text = format!("the series of this member take {used} bytes, more than {max} (--farview.journal-memory); add members or memory");
            (spared.map(|(tenant, _)| tenant.clone()).collect(), text)
        });
        let crowded = by_tenant.iter().filter(|(_, streams)| streams.len() >= MAX_STREAMS);
        let crowded = crowded
            .map(|(tenant, streams)| (tenant.clone(), streams.iter().map(|one| one.external().clone()).collect()));
        self.verdict.store(Arc::new(Verdict { restrictions, full, crowded: crowded.collect() }));
    }

    /// Returns the tenants that exceed a share, each with the smallest one.
    fn exceeded_shares<'a>(
        &self,
        by_tenant: &'a BTreeMap<String, Vec<Arc<Stream>>>,
        tenants: &Tenants,
        since: &BTreeMap<String, i64>,
        in_all_slots: impl Fn(usize) -> u64,
    ) -> BTreeMap<&'a str, Share> {
        let all = || by_tenant.values();
        let capacity = self.max_memory / BYTES_PER_SERIES;
        let active = |(tenant, streams): (&String, &Vec<Arc<Stream>>)| count_active(streams, since[tenant]) as u64;
        // Counting the active series takes time.
        let by_series = fair_share(all().map(|streams| count(streams) as u64), capacity)
            .and_then(|_| fair_share(by_tenant.iter().map(active), capacity));
        let by_bytes = fair_share(all().map(|streams| bytes(streams)), self.max_memory / 100 * RESTRICTED_FROM);
        let smallest = |(tenant, streams): (&'a String, &Vec<Arc<Stream>>)| {
            let held = count(streams);
            let active_since = since[tenant];
            let part = |share: u64, whole: u64| (held as u128 * u128::from(share) / u128::from(whole)) as usize;
            let limit = tenants.limits(tenant).head_series;
            let configured =
                (in_all_slots(held) > limit).then(|| (Limit::Series(limit), part(limit, in_all_slots(held))));
            let of_active = configured.into_iter().chain(by_series.map(|share| (Limit::Memory, share as usize)));
            let of_active = of_active.filter(|(_, series)| count_active(streams, active_since) > *series);
            let of_active = of_active.map(|(limit, series)| Share { limit, series, counts_ended: false, active_since });
            let of_all = by_bytes.filter(|share| bytes(streams) > *share).map(|share| part(share, bytes(streams)));
            let of_all = of_all.map(|series| Share { limit: Limit::Memory, series, counts_ended: true, active_since });
            Some((tenant.as_str(), of_active.chain(of_all).min_by_key(|share| share.series)?))
        };
        by_tenant.iter().filter_map(smallest).collect()
    }
}

/// Updates a restriction in a round. `room` is the number of series that it may admit, unless its tenant exceeds a share. Returns whether it
/// is kept.
fn review(restriction: &Restriction, room: Option<u64>, is_raised: bool, now: i64) -> bool {
    let mut state = restriction.state.lock();
    if let Some(lifted) = state.lifted {
        return now - lifted < MENTIONED_FOR;
    }
    let most = room.unwrap_or(0).min(ALLOWANCE.1.into()) as u32;
    state.allowance = (state.allowance + ALLOWANCE.0).min(most);
    if room.is_none() {
        state.needed = now;
    }
    if room.is_some() && is_raised || now - state.needed >= LIFTED_AFTER {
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
    use farview_model::METRIC_NAME;

    const MINUTE: i64 = 60_000;

    #[test]
    fn the_large_tenants_share_what_the_small_ones_leave() {
        let share = |usage: &[u64]| fair_share(usage.iter().copied(), 100);
        assert_eq!([share(&[10, 90]), share(&[10, 91]), share(&[80, 10, 60])], [None, Some(90), Some(45)]);
    }

    fn with_limit_of_100() -> Tenants {
        let config = farview_config::parse::<Config>(vec![
            "--receive.limits-config=write: {default: {head_series_limit: 100}}".to_owned(),
        ]);
        Tenants::new(config.unwrap().tenants, Metrics::register(&mut Default::default())).unwrap()
    }

    /// Gives some series of a pod a sample.
    fn scrape(head: &Head, pod: &str, ids: std::ops::Range<usize>, time: i64, value: f64) {
        let mut out = RecordWriter::new(&with_limit_of_100().external_labels("t").unwrap());
        let mut points = Vec::new();
        point::put_sample(&mut points, time, 0, value);
        for id in ids {
            out.series(&key(&Labels::from_pairs([(METRIC_NAME, "m"), ("pod", pod), ("id", &id.to_string())])), &points);
        }
        head.add(0, &out.finish(), Slots::ALL).unwrap();
    }

    const STALE: f64 = f64::from_bits(farview_model::STALE_NAN_BITS);

    #[test]
    fn a_restricted_target_does_not_get_the_room_of_one_that_is_away() {
        let head = Head::new(0);
        let admission = Admission::new(1 << 30);
        let admitted = |now: i64| {
            admission.decide(head.streams(), &with_limit_of_100(), now, |own| own as u64);
            let [restriction] = &admission.verdict.load().of("t")[..] else { panic!("one restriction is expected") };
            (0..100).filter(|_| restriction.admit(now)).count()
        };
        scrape(&head, "healthy", 0..40, 0, 1.0);
        scrape(&head, "flood", 0..5, 0, 1.0);
        scrape(&head, "flood", 0..65, 5 * MINUTE, 1.0);
        assert_eq!(admitted(5 * MINUTE), 0);
        scrape(&head, "healthy", 0..40, 6 * MINUTE, STALE);
        assert_eq!(admitted(6 * MINUTE), 0);
        scrape(&head, "flood", 0..8, 7 * MINUTE, STALE);
        assert_eq!(admitted(7 * MINUTE), 3);
    }

    #[test]
    fn a_receiver_that_starts_during_a_rollout_finds_an_earlier_explosion() {
        let head = Head::new(0);
        scrape(&head, "flood", 0..10, 0, 1.0);
        for pod in 0..5 {
            scrape(&head, &format!("old-{pod}"), 0..10, 0, 1.0);
            scrape(&head, &format!("old-{pod}"), 0..10, 6 * MINUTE, STALE);
            scrape(&head, &format!("new-{pod}"), 0..10, 6 * MINUTE, 1.0);
        }
        scrape(&head, "flood", 0..60, 5 * MINUTE, 1.0);
        scrape(&head, "flood", 0..60, 6 * MINUTE, 1.0);
        let admission = Admission::new(1 << 30);
        admission.decide(head.streams(), &with_limit_of_100(), 6 * MINUTE, |own| own as u64);
        let [restriction] = &admission.verdict.load().of("t")[..] else { panic!("one restriction is expected") };
        assert_eq!(restriction.series.labels().get("pod"), Some("flood"));
    }

    #[test]
    fn ended_series_make_room_for_a_corrected_sender_but_not_for_another_explosion() {
        let tenants = with_limit_of_100();
        let head = Head::new(0);
        let mut out = RecordWriter::new(&tenants.external_labels("t").unwrap());
        let mut points = Vec::new();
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

        // A sender that is an hour behind has the same limit.
        let admission = Admission::new(1 << 30);
        admission.decide(head.streams(), &tenants, 60 * MINUTE, |own| own as u64);
        assert_eq!(admission.verdict.load().of("t").len(), 1);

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
