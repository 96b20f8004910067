//! Finds out up to which time each sender has delivered, so that query services can tell a late sample from one that does not exist.
//!
//! A sender is a tenant and the values of some labels, such as `cluster`. Two things show that its samples are outstanding. A steady sender
//! has sent `up` for 15 minutes, and is expected to go on. And a sender whose request was [refused](refusals) has a backlog, until the series of that
//! request have reached the present. So do all senders after a [`downtime`]. [`pauses`] has the series that do not go on, and
//! [`past_outages`] notices the samples that arrive later.
//!
//! Both are read from the series in memory, so it does not matter which member gets the requests. Each member announces what its own slots
//! show, and the query services put that together. [`outage`] follows the other series of a sender that is late.
//! [`twins`] looks at a pair with one silent agent, and [`stopped`] at agents without a replica label. [`newcomers`] follows the
//! new targets, and the senders that are not steady yet. [`stragglers`] finds the stuck queues of senders with few targets.
//!
//! For example, the network of `west` fails at 12:00. Answers that can have its series say so from about 12:01 on, and rules keep its alerts.
//! That ends when its backlog has arrived.
//!
//! The invariant: a steady sender counts as complete only up to the time that its samples have reached, unless it has ended its series or was
//! given up.

mod backlog_file;
mod clocks;
mod counterparts;
mod downtime;
mod gaps;
mod inherited;
mod late;
mod newcomers;
mod origins;
mod outage;
mod past_outages;
mod pauses;
mod progress;
mod refusals;
mod rhythm;
mod rulers;
mod scrapes;
mod silences;
mod stopped;
mod stragglers;
mod targets;
mod times;
mod twins;
mod unseen;
mod visibility;
mod waits;

use crate::config::TenantFlags;
pub(crate) use backlog_file::BacklogFile;
use clocks::FastClocks;
use downtime::BucketState;
use farview_head::record;
use farview_head::{Head, SeriesRef, Stream};
use farview_journal::{Journal, JournalError};
use farview_model::{Labels, METRIC_NAME, Slots, TimeRange};
use farview_storeapi::{RefusedSamples, SenderInfo};
use late::LateBacklogs;
use newcomers::Newcomers;
use origins::Origins;
use outage::{Interrupted, LastSamples, Outage};
use parking_lot::Mutex;
use past_outages::OldSamples;
use pauses::{Pause, Pauses};
use refusals::Backlog;
use silences::Silence;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stopped::Stopped;
use stragglers::Stragglers;
use targets::{Key, ScrapeSeries, Target, Targets};
use times::{MAX_INTERVAL, MIN_PAUSE, QUEUE_SPREAD, SEARCH_INTERVAL};
use twins::{AwaitedTwin, Twins};
use unseen::Unseen;
use visibility::LateSenders;
use waits::Waits;

/// The labels of `up` that tell servers with different targets apart.
const SHARD_LABELS: [&str; 3] = ["prometheus", "prometheus_shard", AMBIGUOUS_LABEL];
/// The targets of a database may have this label too.
const AMBIGUOUS_LABEL: &str = "shard";
/// The shard of the probes of a sender. They must not hide that its other targets are silent.
const PROBES: &str = "probes";
/// Maximum number of series by which a backlog is followed, and of the other label sets of a silent agent.
const MAX_FOLLOWED: usize = 64;
/// Maximum number of senders with a backlog, and of those that are announced.
const MAX_SENDERS: usize = 10_000;

/// A series of a request.
pub(crate) struct Sampled {
    pub(crate) external: Labels,
    pub(crate) key: Vec<u8>,
    /// The times of its samples.
    pub(crate) times: TimeRange,
}

/// The labels of the series of silent agents that have their own value for a label of their sender.
struct SilentLabels {
    labels: Vec<Labels>,
    /// The last scrapes of these agents, and the slots that were searched.
    searched: (TimeRange, Slots),
    /// The time of that search, in ms.
    time: i64,
}

/// The progress of all senders.
#[derive(Default)]
pub(crate) struct Deliveries {
    /// `--farview.sender-label`; `None` if senders are not expected.
    sender_labels: Option<Vec<String>>,
    replica_labels: Vec<String>,
    /// The label of the tenants, if a request may have the series of several.
    split_tenants: Option<String>,
    backlogs: Mutex<BTreeMap<Labels, Backlog>>,
    /// For each sender, the time of the oldest sample that has arrived before this member had loaded any series, in ms.
    early: Mutex<BTreeMap<Labels, i64>>,
    /// The outages, and the time of the last search for their series in ms.
    outages: Mutex<(BTreeMap<Key, Outage>, i64)>,
    /// The senders that have had a brief delay lately, each with its end in ms. A search at each of their delays would cost too much.
    delayed: Mutex<BTreeMap<Key, i64>>,
    /// By the names of their senders.
    awaited_twins: Mutex<BTreeMap<String, AwaitedTwin>>,
    /// By the names of the senders that have a silent agent.
    silent_labels: Mutex<BTreeMap<String, SilentLabels>>,
    pub(crate) late: LateBacklogs,
    /// The time of the first start of the receivers, in ms.
    pub(crate) first_start: OnceLock<i64>,
    /// See [`farview_member::Membership::downtime`].
    pub(crate) downtime: Arc<OnceLock<TimeRange>>,
    /// Whether a round has announced the backlogs that were outstanding at the start.
    has_taken_over: AtomicBool,
    has_followed_downtime: AtomicBool,
    /// Whether the receivers have other members. Queries then get samples with a [delay](visibility).
    pub(crate) has_peers: AtomicBool,
    late_senders: Mutex<LateSenders>,
    bucket: Mutex<BucketState>,
    old_samples: Mutex<OldSamples>,
    pauses: Mutex<Pauses>,
    newcomers: Mutex<Newcomers>,
    stragglers: Mutex<Stragglers>,
    unseen: Mutex<Unseen>,
    waits: Mutex<Waits>,
    clocks: Mutex<FastClocks>,
    /// For each sender, the times of its last scrapes without a break that the volume of Thanos has.
    at_thanos: Mutex<BTreeMap<Labels, TimeRange>>,
    /// The result of the last round, and the slots that it has read.
    announced: Mutex<(Vec<SenderInfo>, Slots)>,
}

impl Deliveries {
    pub(crate) fn new(flags: &TenantFlags) -> Self {
        let sender_labels = flags.expects_senders.then(|| flags.sender_labels.clone());
        let is_split = flags.split_label.as_ref().is_some_and(|label| !label.is_empty());
        let split_tenants = is_split.then(|| flags.label_name.clone());
        Self { sender_labels, replica_labels: flags.replica_labels.clone(), split_tenants, ..Self::default() }
    }

    /// Returns the result of the last round, unless it lacks some of these slots.
    pub(crate) fn announced(&self, slots: Slots) -> Option<Vec<SenderInfo>> {
        let (senders, read) = &*self.announced.lock();
        (self.sender_labels.is_none() || read.contains_all(slots)).then(|| senders.clone())
    }

    /// Returns whether the next round over these slots takes over the backlogs of earlier processes.
    pub(crate) fn has_to_take_over(&self, slots: Slots) -> bool {
        !slots.is_empty() && self.late.read.initialized() && !self.has_taken_over.load(Ordering::Acquire)
    }

    /// Returns whether a ruler of Farview writes a metric. A colon does not show that: some exporters use it, and Prometheus sends the
    /// results of its own rules.
    fn is_result(&self, metric: &str) -> bool {
        is_ruler_state(metric) || self.late.is_recorded(metric)
    }

    /// Returns a function like [`Self::is_result`] that takes no lock.
    fn results(&self) -> impl Fn(&str) -> bool + use<> {
        let recorded = self.late.recorded_metrics();
        move |metric| is_ruler_state(metric) || recorded.contains(metric)
    }

    fn has_replica_label(&self, external: &Labels) -> bool {
        self.replica_labels.iter().any(|name| external.get(name).is_some())
    }

    /// Returns whether all these series are results of rules.
    pub(crate) fn are_results(&self, series: &[Sampled]) -> bool {
        series.iter().all(|one| self.is_result(record::labels(&one.key).unwrap_or_default().metric_name()))
    }

    fn is_sender_label(&self, name: &str) -> bool {
        self.sender_labels.iter().flatten().any(|label| label == name)
    }

    /// Returns the labels of the sender of a series. The two senders of a pair have the same ones.
    fn sender<'a>(&self, external: &Labels, own: impl Iterator<Item = (&'a str, &'a str)>) -> Labels {
        let all = Labels::from_pairs(own.filter(|(name, _)| self.is_sender_label(name))).with(external);
        all.without(|name| self.replica_labels.iter().any(|label| label == name))
    }

    /// Returns the name of the shard that has scraped a series `up`. `is_external` tells whether it has set [`AMBIGUOUS_LABEL`].
    fn shard(&self, external: &Labels, up: SeriesRef<'_>, is_external: bool) -> String {
        let names = SHARD_LABELS.into_iter().filter(|name| is_external || *name != AMBIGUOUS_LABEL);
        let values = names.filter(|name| !self.is_sender_label(name)).filter_map(|name| up.get(name));
        let mut replicas = self.replica_labels.iter().filter_map(|name| external.get(name).or_else(|| up.get(name)));
        let number = replicas.find_map(farview_model::operator_shard).map(|number| format!("shard-{number}"));
        Vec::from_iter(values.chain(number.as_deref())).join("-")
    }

    /// Records a request if this member is starting. Afterwards its series would no longer show that they were late.
    pub(crate) fn note_early(&self, series: &[Sampled]) {
        if !self.is_starting() {
            return;
        }
        let mut early = self.early.lock();
        for Sampled { external, key, times } in series.iter().take(MAX_SENDERS.saturating_sub(early.len())) {
            let oldest =
                early.entry(self.sender(external, record::labels(key).unwrap_or_default().iter())).or_insert(i64::MAX);
            *oldest = times.mint.min(*oldest);
        }
    }

    /// Like [`Self::note_early`], for all [late scrapes](is_late_scrape) of a request that arrives at a time, in ms.
    pub(crate) fn note_early_scrapes(&self, series: &[Sampled], arrived: i64) {
        if self.is_starting() {
            let mut unseen = self.unseen.lock();
            for Sampled { external, key, times } in series {
                unseen.add(external, record::id(key), times.mint, arrived);
            }
        }
    }

    /// Records the late scrapes in the last segments of the members that have stopped.
    pub(crate) async fn read_last_segments(&self, journal: &Journal) -> Result<(), JournalError> {
        // A round must get all of them together.
        let mut found = Unseen::default();
        let history_until = journal.created().unwrap_or(i64::MIN);
        let add = |segment: &Head, created| {
            found.add_segment(segment, history_until, created);
            self.note_segment(segment, created);
        };
        journal.examine_last_segments(Duration::from_millis(QUEUE_SPREAD.unsigned_abs()), add).await?;
        self.unseen.lock().extend(found);
        Ok(())
    }

    fn is_starting(&self) -> bool {
        self.sender_labels.is_some() && self.announced.lock().1.is_empty()
    }

    /// Reads the progress from the series in memory. It is called every second, and may block.
    pub(crate) fn round(&self, head: &Head, slots: Slots, now: i64) {
        if self.sender_labels.is_none() {
            return;
        }
        let takes_over = self.has_to_take_over(slots);
        if takes_over {
            self.take_over_outages();
        }
        let streams = head.streams();
        // This names the results of rulers. They must not count as the series of a sender in a downtime.
        let of_rulers = streams.iter().flat_map(|stream| self.follow_rulers(stream, slots, now));
        let of_rulers = Vec::from_iter(of_rulers.take(MAX_SENDERS));
        self.follow_downtime(head, slots, now);
        let found = Vec::from_iter(streams.iter().map(|stream| ScrapeSeries::select(stream, slots)));
        let mut targets = self.targets(&found, now);
        let ahead = self.clocks.lock().remove_from(&mut targets, now);
        targets.values_mut().for_each(|all| targets::note_silent_replicas(all));
        let mut late = self.follow_stragglers(&mut targets, slots, now);
        let scraping: BTreeSet<_> = targets.keys().filter(|(_, shard)| shard != PROBES).map(|key| &key.0).collect();
        let named = |key: &Key, info| SenderInfo { name: self.name(key), labels: key.0.clone(), ..info };
        let describe = |(labels, shard): &Key, all| match shard == PROBES && scraping.contains(labels) {
            // They count as ended, because their job may be removed without stale markers.
            true => SenderInfo { last_end: Some(now + MIN_PAUSE), ..SenderInfo::default() },
            false => scrapes::describe(all, |last| self.first_scrape_at_thanos(labels, last), now),
        };
        let senders = targets.iter().take(MAX_SENDERS).map(|(key, all)| (key.clone(), named(key, describe(key, all))));
        let mut senders = BTreeMap::from_iter(senders);
        let early = if slots.is_empty() { BTreeMap::new() } else { std::mem::take(&mut *self.early.lock()) };
        late.extend(self.follow_newcomers(&targets, &senders, &ahead, slots, now));
        self.follow_outages(&targets, &mut senders, &early, slots, now);
        let mut awaited = std::mem::take(&mut *self.awaited_twins.lock());
        for (key, info) in &mut senders {
            self.late.update(&info.name, &targets[key], slots, now);
            let twin = match Twins::of(&targets[key]) {
                Some(twins) => self.follow_silent_twin(info, &twins, slots, now),
                None => awaited.remove(&info.name).and_then(|twin| self.follow_backlog(info, twin, &targets[key], now)),
            };
            if let Some(newest) = info.last_scrape.filter(|_| info.is_steady && info.backlog_after.is_none()) {
                for silence in twins::first_minutes_of_silences(&targets[key], newest) {
                    self.late.watch_silence(info, silence, now);
                }
                self.follow_stopped_targets(info, &targets[key], newest, now);
                self.add_labels_of_silent_agents(info, &targets[key], slots, now);
            }
            let new = self.stragglers.lock().announce(key, info, &targets[key], now);
            self.late.watch_stragglers(info, new, now);
            self.awaited_twins.lock().extend(twin.map(|twin| (info.name.clone(), twin)));
        }
        let silent = senders.values().filter(|info| info.unanswered_since.is_some());
        let silent = BTreeSet::from_iter(silent.map(|info| &info.name));
        self.silent_labels.lock().retain(|name, _| silent.contains(name));
        self.note_waits(&senders, now);
        if !slots.is_empty() {
            late.extend(self.check_old_samples(&senders, &targets, now));
        }
        let is_steady = |labels: &Labels| {
            let shards = senders.range((labels.clone(), String::new())..);
            shards.take_while(|(key, _)| key.0 == *labels).any(|(_, info)| info.is_steady)
        };
        self.update_backlogs(head, slots, is_steady, now);
        let paused = self.follow_pauses(head, slots, (&senders, &targets), now);
        for (labels, backlog) in self.backlogs.lock().iter() {
            let info = senders
                .entry((labels.clone(), String::new()))
                .or_insert_with_key(|key| named(key, SenderInfo::default()));
            info.refused = Some(backlog.refused);
            info.is_backlog_new = false;
            info.backlog_after = Some(backlog.arrived_until.min(info.backlog_after.unwrap_or(i64::MAX)));
        }
        for (key, Pause { missing, last_stop }) in paused {
            let info = senders.entry(key).or_insert_with_key(|key| named(key, SenderInfo::default()));
            if info.backlog_after.is_none() {
                info.refused = Some(RefusedSamples { began: missing.mint, until: missing.maxt });
                info.last_silence = info.last_silence.max(Some(last_stop));
            }
        }
        self.add_other_tenants(&mut senders);
        if self.has_peers.load(Ordering::Relaxed) {
            self.late_senders.lock().delay_progress(&mut senders, now);
        }
        *self.announced.lock() = (senders.values().cloned().chain(of_rulers).collect(), slots);
        self.has_taken_over.fetch_or(takes_over, Ordering::Release);
        // A ruler that learns of a backlog must also learn that a part of it is outstanding.
        for (sender, after) in late.into_iter().filter_map(|(key, after)| Some((senders.get(&key)?, after))) {
            self.late.report(sender, after, now);
        }
    }

    /// Marks the targets whose stragglers are awaited. Returns the late backlogs of stragglers, each with the time before it.
    fn follow_stragglers(&self, targets: &mut Targets<'_>, slots: Slots, now: i64) -> Vec<(Key, i64)> {
        let mut stragglers = self.stragglers.lock();
        for (key, all) in targets.iter().take(MAX_SENDERS) {
            self.late.end_stragglers(&self.name(key), |stored| stragglers.restore(key, all, stored));
        }
        stragglers.update(targets, slots, &|metric| self.is_result(metric), now)
    }

    /// Records since when rules wait for each sender.
    fn note_waits(&self, senders: &BTreeMap<Key, SenderInfo>, now: i64) {
        let mut waits = self.waits.lock();
        let outages = &self.outages.lock().0;
        let outage_of = |key: &Key| outages.get(key).map(Outage::began);
        waits.update(senders, outage_of, now);
        self.stragglers.lock().note_waits(|key| waits::awaited_after(senders.get(key)?, outage_of(key)), now);
    }

    /// Returns the late backlogs of new senders and targets, each with the time before it. The other series of a new sender are followed as in
    /// an outage.
    fn follow_newcomers(
        &self,
        targets: &Targets<'_>,
        senders: &BTreeMap<Key, SenderInfo>,
        ahead: &[Target<'_>],
        slots: Slots,
        now: i64,
    ) -> Vec<(Key, i64)> {
        let mut newcomers = self.newcomers.lock();
        newcomers.begin_round(slots, self.first_start.get().copied().unwrap_or(now), ahead);
        let unseen = if slots.is_empty() { Unseen::default() } else { std::mem::take(&mut *self.unseen.lock()) };
        let waits = self.waits.lock();
        let mut found = Vec::new();
        for (key @ (labels, _), info) in senders {
            let refused_since = self.backlogs.lock().get(labels).map(|backlog| backlog.refused.began);
            let sender = newcomers::Sender {
                targets: &targets[key],
                is_steady: info.is_steady,
                new_until: waits.new_until(key),
                awaited_since: waits.since(key).into_iter().chain(refused_since).min(),
            };
            let findings = newcomers.update(sender, now);
            if !unseen.is_empty() {
                let after = newcomers.read_unseen(sender, &unseen, &self.late.times(&info.name), now);
                found.extend(after.map(|after| (key.clone(), after)));
            }
            found.extend(findings.backlog_after.map(|after| (key.clone(), after)));
            // A slow import would cause a warning for the series that have ended in its history.
            if let Some(after) = findings.backlog_after.filter(|_| findings.is_outage) {
                let outages = &mut self.outages.lock().0;
                outages.entry(key.clone()).or_insert_with(|| Outage::new(info, now)).add_backlog(after, now);
            }
        }
        found
    }

    /// Returns the entries about the rulers that write to a tenant, and keeps those that have to outlast their series.
    fn follow_rulers(&self, stream: &Stream, slots: Slots, now: i64) -> Vec<SenderInfo> {
        let waiting = rulers::waiting_results(stream, slots, now);
        waiting.iter().for_each(|info| self.late.note_result(info.labels.metric_name(), None));
        let metrics = rulers::recorded_metrics(stream, slots, now);
        metrics.iter().chain(&rulers::wrong_results(stream, slots)).for_each(|entry| self.late.adopt(entry, now));
        [waiting, rulers::heartbeats(stream, slots), metrics].concat()
    }

    /// Announces the scrapes that only a silent twin of a sender may have, and watches for their arrival. Returns the twin if rules wait for it.
    fn follow_silent_twin(
        &self,
        info: &mut SenderInfo,
        twins: &Twins<'_, '_>,
        slots: Slots,
        now: i64,
    ) -> Option<AwaitedTwin> {
        info.awaited_gaps = twins.awaited().iter().collect();
        info.unanswered_since = Some(twins.since);
        info.last_silence = twins.silent.values().map(|times| times.maxt).max();
        let last_scrape = info.last_scrape.filter(|_| info.is_steady)?;
        if let Some(end) = twins.end_of_own_target(slots, last_scrape) {
            info.backlog_after = Some(end.min(info.backlog_after.unwrap_or(i64::MAX)));
            info.is_backlog_new = false;
        }
        let silences = twins.silent.iter().filter_map(|(twin, times)| Silence::new(twin, times.maxt, last_scrape));
        // Rules wait for a backlog, but only while the twin has series in memory.
        for silence in silences.filter(|silence| info.backlog_after.is_none() || silence.is_long()) {
            self.late.watch_silence(info, silence, now);
        }
        let (replica, times) = twins.silent.iter().max_by_key(|(_, times)| times.maxt)?;
        (info.backlog_after.is_some() && !info.is_backlog_new).then(|| AwaitedTwin::new(replica, times.maxt))
    }

    /// Announces the silent agents that have no replica label, and watches for their backlogs. `newest` is the last scrape, in ms.
    fn follow_stopped_targets(&self, info: &mut SenderInfo, targets: &[Target<'_>], newest: i64, now: i64) {
        let stopped = Stopped::of(targets, newest, |target| self.has_replica_label(target.stream.external()));
        let silences = stopped.silences();
        info.unanswered_since = silences.iter().copied().chain(info.unanswered_since).min();
        info.last_silence = silences.into_iter().chain(info.last_silence).max();
        self.late.watch(info, stopped.first_missed_scrapes(), targets, now);
    }

    /// Announces the other labels of the series that have stopped together with the targets of a silent agent.
    fn add_labels_of_silent_agents(&self, info: &mut SenderInfo, targets: &[Target<'_>], slots: Slots, now: i64) {
        let Some((first, last)) = info.unanswered_since.zip(info.last_silence) else { return };
        let searched = (TimeRange::new(first, last), slots);
        let mut all = self.silent_labels.lock();
        if all.get(&info.name).is_none_or(|known| known.searched != searched && now - known.time >= SEARCH_INTERVAL) {
            let times = TimeRange::new(first - MAX_INTERVAL, last);
            let stopped = Vec::from_iter(targets.iter().filter(|target| times.contains(target.last())));
            let streams = BTreeMap::from_iter(stopped.iter().map(|target| (target.stream.external(), target.stream)));
            let mut found = self.interrupted(streams.into_values(), times, slots);
            found.retain(|labels, series| {
                let is_origin = |target: &&Target<'_>| {
                    let ends = series.get(&[target.job(), target.instance()].map(str::to_owned));
                    ends.is_some_and(|ends| ends.contains_key(&(target.last() / 1_000 * 1_000)))
                };
                *labels != info.labels && stopped.iter().any(is_origin)
            });
            let labels = found.into_keys().take(MAX_FOLLOWED).collect();
            all.insert(info.name.clone(), SilentLabels { labels, searched, time: now });
        }
        info.other_labels.extend(all[&info.name].labels.iter().cloned());
    }

    /// Announces the backlog of a twin that has returned. Returns the twin while rules wait for it.
    fn follow_backlog(
        &self,
        info: &mut SenderInfo,
        mut twin: AwaitedTwin,
        targets: &[Target<'_>],
        now: i64,
    ) -> Option<AwaitedTwin> {
        let (times, is_arriving) = twin.backlog(targets, now)?;
        if !is_arriving {
            self.late.watch_silence(info, Silence::new(&twin.replica, times.mint, times.maxt)?, now);
            return None;
        }
        info.backlog_after = Some(times.mint.min(info.backlog_after.unwrap_or(i64::MAX)));
        info.is_backlog_new = false;
        Some(twin)
    }

    /// Lets a sender count for all tenants if these are split. The other series of a target need not have the tenant of its `up`. Only the
    /// steady tenant with the newest scrape stands for the agent, because the jobs of the others may have been removed.
    fn add_other_tenants(&self, senders: &mut BTreeMap<Key, SenderInfo>) {
        let Some(tenant) = &self.split_tenants else { return };
        let of_any_tenant = |labels: &Labels| labels.without(|name| name == tenant);
        let mut all = Vec::from_iter(senders.iter_mut());
        all.sort_by_key(|(_, info)| std::cmp::Reverse((info.is_steady, info.last_scrape)));
        let mut agents = BTreeSet::new();
        for (_, info) in all.into_iter().filter(|((labels, shard), _)| agents.insert((of_any_tenant(labels), shard))) {
            info.other_labels = info.other_labels.iter().chain([&info.labels]).map(of_any_tenant).collect();
        }
    }

    fn targets<'a>(&self, found: &'a [ScrapeSeries<'_>], now: i64) -> Targets<'a> {
        let mut targets = Targets::new();
        for of_stream in found {
            let mut by_sender: BTreeMap<Labels, Vec<Target<'_>>> = BTreeMap::new();
            for target in of_stream.targets(now) {
                by_sender.entry(self.sender(target.stream.external(), target.series.pairs())).or_default().push(target);
            }
            for (sender, all) in by_sender {
                // An external label is on all targets. If only one agent has it, its jobs have a single value.
                let mut values: BTreeMap<&str, BTreeSet<Option<&str>>> = BTreeMap::new();
                for target in &all {
                    values.entry(target.job()).or_default().insert(target.series.get(AMBIGUOUS_LABEL));
                }
                let is_on_all = values.values().all(|of_job| !of_job.contains(&None));
                for target in all {
                    let is_external = is_on_all || values[target.job()].len() == 1;
                    let shard = match target.is_probe {
                        true => PROBES.to_owned(),
                        false => self.shard(target.stream.external(), target.series, is_external),
                    };
                    targets.entry((sender.clone(), shard)).or_default().push(target);
                }
            }
        }
        targets
    }

    fn follow_outages(
        &self,
        targets: &Targets<'_>,
        senders: &mut BTreeMap<Key, SenderInfo>,
        early: &BTreeMap<Labels, i64>,
        slots: Slots,
        now: i64,
    ) {
        let (outages, searched) = &mut *self.outages.lock();
        let is_due = !(0..SEARCH_INTERVAL).contains(&(now - *searched));
        let read = self.announced.lock().1;
        let has_started = read.is_empty();
        let mut delayed = self.delayed.lock();
        delayed.retain(|_, ended| now - *ended < MIN_PAUSE);
        let mut due = Vec::new();
        for (key, info) in senders.iter() {
            if let Some(outage) = outages.get(key) {
                due.extend(outage.needs_search(info, is_due, now).then_some(key));
            } else if let Some(outage) = Outage::of(info, has_started, early.get(&key.0).copied(), now) {
                outages.insert(key.clone(), outage);
                due.push(key);
            }
        }
        due.retain(|key| !outages[*key].is_brief() || !delayed.contains_key(*key));
        if let Some(times) = due.iter().map(|key| outages[*key].times()).reduce(TimeRange::union) {
            *searched = now;
            let streams =
                due.iter().flat_map(|key| &targets[*key]).map(|target| (target.stream.external(), target.stream));
            let found = self.interrupted(BTreeMap::from_iter(streams).into_values(), times, slots);
            let steady = senders.values().filter(|info| info.is_steady).map(|info| info.labels.clone());
            let mut refused = self.pauses.lock().senders();
            refused.extend(self.backlogs.lock().keys().cloned());
            let mut origins = Origins::new(targets, outages.keys().cloned().collect(), steady.collect(), refused);
            for key @ (own, _) in due {
                let began = outages[key].began();
                let stopped = outages[key].times();
                let tenant = own.without(|name| self.is_sender_label(name));
                let is_other = |labels: &Labels, target: [&str; 2], last: &LastSamples| {
                    labels.len() == own.len()
                        && labels.with(&tenant) == *labels
                        && origins.may_be_from(own, (began, stopped), labels, target, last)
                };
                outages
                    .entry(key.clone())
                    .and_modify(|outage| outage.update(&senders[key], &found, &tenant, is_other, now));
            }
        }
        outages.retain(|key, _| senders.contains_key(key));
        for (key, info) in senders {
            let was_late = outages.contains_key(key);
            // The previous owner of the slots may have waited for a backlog.
            if !read.contains_all(slots) && info.is_steady {
                outages.entry(key.clone()).or_insert_with(|| Outage::new(info, now)).take_over_gaps(now);
            }
            let has_ended = outages.get_mut(key).is_some_and(|outage| !outage.announce(info, &targets[key], now));
            if has_ended && let Some(outage) = outages.remove(key) {
                if was_late && outage.is_brief() {
                    delayed.entry(key.clone()).or_insert(now);
                }
                self.late.watch(info, outage.missed(), &targets[key], now);
            }
        }
    }

    /// Finds the series that have stopped at these times without a stale marker.
    fn interrupted<'a>(
        &self,
        streams: impl Iterator<Item = &'a Stream>,
        times: TimeRange,
        slots: Slots,
    ) -> Interrupted {
        let mut found = Interrupted::new();
        let is_result = self.results();
        for stream in streams {
            stream.each_stopped(times, slots, |series| {
                // A ruler that writes to the receivers waits for the sender, so its results stop too.
                if series.has_ended() || is_result(series.metric_name()) {
                    return;
                }
                let targets = found.entry(self.sender(stream.external(), series.pairs())).or_default();
                let counts = targets
                    .entry(["job", "instance"].map(|name| series.get(name).unwrap_or_default().to_owned()))
                    .or_default();
                *counts.entry(series.range().maxt / 1_000 * 1_000).or_default() += 1;
            });
        }
        found
    }

    /// Returns an entry with only the name and the labels of a sender. Outages count for all of its shards.
    fn without_shard(&self, labels: &Labels) -> SenderInfo {
        SenderInfo {
            name: self.name(&(labels.clone(), String::new())),
            labels: labels.clone(),
            ..SenderInfo::default()
        }
    }

    /// Returns the name of a sender. It does not show the tenant, because other tenants may see it.
    fn name(&self, (labels, shard): &Key) -> String {
        let values = labels.iter().filter(|(name, _)| self.is_sender_label(name)).map(|(_, value)| value);
        let values = values.chain(Some(shard.as_str()).filter(|shard| !shard.is_empty()));
        let labels = labels.with(&Labels::from_pairs([("__shard__", shard)]));
        let plain = |letter: char| if letter.is_alphanumeric() || "-.".contains(letter) { letter } else { '_' };
        let values: String = Vec::from_iter(values).join("-").chars().take(100).map(plain).collect();
        format!("{}@{:08x}", if values.is_empty() { "tenant" } else { &values }, labels.hash64() as u32)
    }
}

/// Returns whether a series with these labels shows the scrapes of a target, and its sample may be late. Times are in ms.
pub(crate) fn is_late_scrape(labels: &[(&str, &str)], time: i64, now: i64) -> bool {
    let is_of_scrapes = |(name, value): &(&str, &str)| *name == METRIC_NAME && targets::OF_SCRAPES.contains(value);
    now - time >= QUEUE_SPREAD && labels.iter().any(is_of_scrapes)
}

/// Returns whether a metric is one in which rulers keep their alerts and their progress. Their scraped metrics have the same prefixes.
pub(crate) fn is_ruler_state(name: &str) -> bool {
    ["ALERTS", "farview_rule_", "farview_alert_"].iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests;
