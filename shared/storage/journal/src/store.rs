//! Serves the series in memory over StoreAPI, and reports the samples that an answer may lack.

use crate::owner::Progress;
use crate::storage::{key, log_folder};
use crate::timing::{MAX_LAG, elapsed, local_now};
use crate::{Cut, Journal, JournalError, compute, window_of};
use async_trait::async_trait;
use farview_head::record::SeriesId;
use farview_head::{Ordered, Points, Selection, SeriesRef, Stream, Texts, View};
use farview_model::rollup::{COLUMN_LABEL, MARGIN, Marker, Role};
use farview_model::time::rfc3339_seconds;
use farview_model::{Budget, BudgetExceeded, ExternalLabels, Labels, Matcher, Reservation, Slots, TimeRange, Warnings};
use farview_model::{ErrorKind, TimeSet};
use farview_series::{ChunkSeries, Source};
use farview_storeapi::{
    AnswerLimits, AnswerWriter, Frame, LabelsAnswer, LabelsRequest, Notice, PartialResponse, SelectRequest,
    SelectStream, Stop, Store, StoreError, notice,
};
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Maximum time that a request waits for a late round.
const ROUND_WAIT: Duration = Duration::from_secs(2);
/// Usual maximum age of a sample when it is sent.
const SENDER_DELAY: Duration = Duration::from_mins(5);
/// Maximum number of requests that search for series at a time. The remaining threads are free for new samples.
const CONCURRENT_SEARCHES: usize = 4;
/// A search among more series runs in another thread. For fewer ones, waking the thread costs more than the search.
const MAX_SERIES_IN_TASK: usize = 200;
/// Memory for the selection and the sorting of a series with about 30 labels, in bytes.
const SORTING_BYTES: usize = 500;
/// Maximum time that a request waits for memory. The other side of a join may have it, and wait for this one.
const MEMORY_WAIT: Duration = Duration::from_secs(10);
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_millis(20);
const MAX_ANNOUNCED_NAMES: usize = 2_000;
const SERIES_PER_FRAME: usize = 512;
/// Maximum size of the points that a request copies during its search, in bytes. Larger answers can have late samples of later writes.
const MAX_COPIED_BYTES: usize = 1 << 20;

/// Maximum difference between two clocks that are read one after the other.
const ROUNDING: Duration = Duration::from_millis(5);

/// The StoreAPI of a member.
#[derive(Clone)]
pub struct JournalStore {
    journal: Arc<Journal>,
    limits: AnswerLimits,
    searches: Arc<Semaphore>,
    memory: Arc<Budget>,
    remarks: Option<Remarks>,
    /// The external labels that the service gives to all of its series.
    labels: Labels,
}

/// Returns what the service of a member has to say about the series for a request. The second argument is false if no member has any.
pub type Remarks = Arc<dyn Fn(&SelectRequest, bool) -> Vec<Notice> + Send + Sync>;

/// The data from which a request is answered.
struct Scope {
    progress: Arc<Progress>,
    slots: Slots,
    missing: Vec<Notice>,
}

/// A series of an answer.
struct Found {
    /// With the external labels and without the replica labels.
    labels: Range<usize>,
    replica: Range<usize>,
    /// See [`Ordered::number`].
    number: usize,
    stream: Arc<Stream>,
    series: SeriesId,
    until: i64,
    points: Option<Arc<Points>>,
}

/// The series of an answer, in their order.
struct Sorted {
    found: Vec<Found>,
    texts: Texts,
    _held: Reservation,
}

fn unavailable(text: String) -> StoreError {
    JournalError::Unavailable(text).into()
}

impl Journal {
    /// Returns the start of the oldest window in memory, in ms.
    pub fn oldest_window(&self) -> Option<i64> {
        self.served(&self.catalog.state()).iter().map(|cut| cut.window).min()
    }

    /// Returns the time from which the members have all samples in memory, in ms.
    pub fn complete_from(&self) -> i64 {
        let dropped_before = self.now() - self.timing.keep_samples.as_millis() as i64;
        // A flush writes a cut before the end of its window.
        let dropped_until =
            |cut: &Cut| Some(cut.done.filter(|done| *done <= dropped_before)?.min(cut.range().maxt) + 1);
        self.catalog.state().cuts.values().filter_map(dropped_until).fold(window_of(dropped_before), i64::max)
    }

    /// Returns the windows with samples that are not in blocks yet. The range is empty if there are none.
    pub fn unflushed(&self) -> TimeRange {
        let state = self.catalog.state();
        state.cuts.values().filter(|cut| cut.done.is_none()).map(Cut::range).fold(TimeRange::EMPTY, TimeRange::union)
    }

    /// Returns the names of the metrics in memory, together with `further` ones. If they are too many to announce, it returns none, which
    /// stands for any metric.
    pub fn metric_names<'a>(&self, further: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
        let mut names = BTreeSet::from_iter(further.into_iter().map(str::to_owned));
        names.extend(self.head.streams().iter().flat_map(|stream| stream.metric_names()));
        if names.len() > MAX_ANNOUNCED_NAMES { BTreeSet::new() } else { names }
    }

    /// Describes the problem if members without the `own` labels have written samples of the last minute. `flag` names the journal.
    pub fn other_writers(&self, own: &Labels, flag: &str) -> Option<String> {
        let label = self.find_in_recent(|external| own.iter().find(|(name, value)| external.get(name) != Some(value)));
        label.map(|(name, _)| notice::shared_journal(name, flag))
    }

    /// Returns the names of the members that have written to a cut which is still open.
    pub fn writers(&self) -> Vec<String> {
        let state = self.catalog.state();
        state.cuts.values().filter(|cut| cut.closed.is_none()).flat_map(|cut| cut.logs.values().cloned()).collect()
    }

    /// Returns the first result of `find` for the external labels that have samples in the last minute.
    pub fn find_in_recent<T>(&self, find: impl Fn(&Labels) -> Option<T>) -> Option<T> {
        let recent = TimeRange::new(self.now() - 60_000, i64::MAX);
        self.head
            .streams()
            .iter()
            .find_map(|stream| find(stream.external()).filter(|_| !stream.versions(recent).is_empty()))
    }

    /// Returns the times whose samples have left the memory, if there are any.
    pub fn dropped(&self) -> Option<TimeRange> {
        let state = self.catalog.state();
        let first = state
            .cuts
            .values()
            .filter(|cut| self.is_dropped(cut))
            .map(|cut| cut.window)
            .chain(state.has_deleted_cuts().then_some(i64::MIN));
        Some(TimeRange::new(first.min()?, self.complete_from() - 1))
    }

    /// Returns the start of the newest window with samples that have left the memory in the last hours, in ms.
    pub fn newest_dropped(&self) -> Option<i64> {
        let state = self.catalog.state();
        state.cuts.values().filter(|cut| cut.samples > 0 && self.is_dropped(cut)).map(|cut| cut.window).max()
    }

    /// Returns whether the bucket has failed for so long that answers have a warning, or has not let this member load anything.
    pub fn is_unavailable(&self) -> bool {
        let progress = self.progress();
        let is_behind = match progress.reader.complete_until {
            Some(_) => self.lag(&progress.reader) > MAX_LAG,
            None => progress.error.is_some(),
        };
        !self.is_open() || is_behind || self.refusal().is_some()
    }

    /// Describes the samples that this member should have and may lack, and a wrong clock.
    pub fn problems(&self) -> Vec<String> {
        let missing = self.missing(&self.progress(), TimeRange::ALL);
        missing.into_iter().map(|notice| notice.text).chain(self.clock_problem()).collect()
    }

    /// Waits until the memory is current enough for a request with samples up to `maxt`, or until the lag causes a warning.
    async fn catch_up(&self, maxt: i64) {
        let arrived = Instant::now();
        let mut progress = self.progress.subscribe();
        // After a suspension of the machine, both of its clocks may be behind, and the lag looks small. A request for much later samples
        // is the only sign of that. It needs a round that starts after its arrival.
        let is_confirmed = |progress: &Arc<Progress>| {
            let until = progress.reader.complete_until;
            until.is_none_or(|until| until.local >= arrived || elapsed(until.bucket, maxt) <= MAX_LAG)
        };
        let known = self.progress();
        let mut limit = ROUND_WAIT;
        if !is_confirmed(&known)
            && let Some(left) = MAX_LAG.checked_sub(self.lag(&known.reader))
        {
            self.read_soon();
            if timeout(left + Duration::from_millis(1), progress.wait_for(is_confirmed)).await.is_err() {
                limit = Duration::ZERO;
            }
        }
        let is_settled = |progress: &Arc<Progress>| progress.error.is_some() || self.is_current(&progress.reader);
        let _ = timeout(limit, progress.wait_for(is_settled)).await;
    }

    /// Returns whether this member shows exactly the writes of a view at the time `now`, as each other one does.
    pub(crate) fn shows_exactly(&self, view: View, progress: &Progress, now: i64) -> bool {
        let until = view.acknowledged_until();
        let lag = progress.reader.complete_until.map_or(Duration::MAX, |complete| complete.local.elapsed());
        let has_earlier = lag <= elapsed(until, now) + ROUNDING;
        has_earlier && self.added_unhidden.load(Ordering::Acquire) <= until && view.is_remembered(now)
    }

    /// Returns whether the answer to a request, together with those of other members, can have a part of a write request.
    fn may_split_writes(&self, request: &SelectRequest, view: View, progress: &Progress) -> bool {
        let now = local_now();
        // Older samples change only while a sender is behind, which has its own notice.
        let is_recent = elapsed(request.range.maxt, now) <= SENDER_DELAY;
        let began = request.began.filter(|_| is_recent && self.timing.isolates_writes);
        began.is_some_and(|began| !view.is_of(began) || !self.shows_exactly(view, progress, now))
    }

    fn missing(&self, Progress { reader, error, .. }: &Progress, range: TimeRange) -> Vec<Notice> {
        let mut missing = Vec::from_iter(self.opening_notice());
        if let Some(until) = reader.complete_until.filter(|_| self.lag(reader) > MAX_LAG) {
            let reason =
                error.as_ref().map_or_else(|| "the bucket or this member is slow".to_owned(), ToString::to_string);
            let since = rfc3339_seconds(until.bucket);
            missing
                .push(notice::journal_behind(Some(until.bucket), &format!("after {since} may be missing: {reason}")));
        } else if let Some(failure) =
            self.refusal().filter(|failure| elapsed(range.maxt, failure.since) <= SENDER_DELAY)
        {
            let since = rfc3339_seconds(failure.since);
            let reason = failure.reason;
            missing.push(notice::journal_behind(
                Some(failure.since),
                &format!("after {since} may be missing, because the bucket refuses writes: {reason}"),
            ));
        }
        for cut in self.catalog.state().cuts.values().filter(|cut| cut.range().overlaps(range)) {
            if let Some((log, number)) = reader.damaged(cut).first() {
                let from = rfc3339_seconds(cut.window);
                let key = key(&log_folder(*log), *number);
                missing.push(Notice::warning(format!(
                    "samples of the two hours from {from} are missing: the object {key} of the journal is damaged"
                )));
            }
        }
        missing
    }
}

impl JournalStore {
    /// Creates the StoreAPI of a member. The selected series of all requests share `memory` bytes; 0 means no limit.
    pub fn new(journal: Arc<Journal>, limits: AnswerLimits, memory: u64) -> Self {
        Self {
            journal,
            limits,
            memory: Budget::root("for queries (a share of --farview.memory-limit)", memory),
            searches: Arc::new(Semaphore::new(CONCURRENT_SEARCHES)),
            remarks: None,
            labels: Labels::empty(),
        }
    }

    /// Names the external labels that the service gives to all of its series. Notices about missing samples then have them.
    #[must_use]
    pub fn with_labels(self, labels: Labels) -> Self {
        Self { labels, ..self }
    }

    /// Adds notices to the answers with series.
    #[must_use]
    pub fn with_remarks(self, remarks: Remarks) -> Self {
        Self { remarks: Some(remarks), ..self }
    }

    /// Returns a store for the reads of the service itself. It shares the memory of this one.
    #[must_use]
    pub fn without_limits(&self) -> Self {
        Self { limits: AnswerLimits::default(), remarks: None, ..self.clone() }
    }

    /// Returns the journal that it serves.
    pub fn journal(&self) -> &Arc<Journal> {
        &self.journal
    }

    /// Returns the streams that have a series for one of the selectors. Fails if samples may be missing.
    pub(crate) async fn streams_with(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
        slots: Slots,
    ) -> Result<Vec<Arc<Stream>>, StoreError> {
        let Scope { progress, missing, .. } = self.scope(Some(slots), range).await?;
        missing.into_iter().try_for_each(|notice| Err(unavailable(notice.text)))?;
        let mut all = Vec::new();
        for matchers in selectors {
            self.journal.evicted(matchers, range).map_or(Ok(()), |notice| Err(unavailable(notice.text)))?;
            let streams = |found: Vec<(Arc<Stream>, _)>| Vec::from_iter(found.into_iter().map(|(stream, _)| stream));
            all.extend(self.search((matchers.clone(), range, slots), View::ALL, 0, streams).await);
        }
        all.sort_by(|a, b| a.external().cmp(b.external()));
        all.dedup_by(|a, b| Arc::ptr_eq(a, b));
        self.journal.check_held(&progress, slots)?;
        Ok(all)
    }

    async fn scope(&self, requested: Option<Slots>, range: TimeRange) -> Result<Scope, StoreError> {
        let journal = &self.journal;
        let is_open = journal.is_open();
        if is_open {
            journal.catch_up(range.maxt).await;
        }
        let progress = journal.progress();
        let slots = if is_open { requested.unwrap_or(progress.reader.slots) } else { Slots::ALL };
        journal.check_held(&progress, slots)?;
        let mut missing = journal.missing(&progress, range);
        missing.extend(journal.announcement_notice().filter(|_| requested.is_none()));
        for notice in &mut missing {
            // Services with other labels may share the journal.
            let streams = journal.head.streams();
            let is_common = |name: &str| streams.iter().all(|one| one.external().get(name) == self.labels.get(name));
            notice.labels = self.labels.only(is_common);
        }
        if requested.is_none() {
            // The client does not know of slots, and cannot notice that some have no owner.
            let owned = journal.peers.members().iter().fold(slots, |all, (_, theirs)| all.union(*theirs));
            if owned != Slots::ALL {
                let count = Slots::ALL.difference(owned).len();
                missing.push(Notice::warning(format!(
                    "{count} of {} parts of the recent series are not loaded by any member",
                    Slots::COUNT
                )));
            }
        } else if let Some(problem) = missing.first() {
            // After an error, the query service asks the other owner.
            for (name, theirs) in journal.peers.members() {
                if theirs.contains_all(slots)
                    && journal.peers.current_slots(&name).await.is_ok_and(|current| current.contains_all(slots))
                {
                    return Err(unavailable(problem.text.clone()));
                }
            }
        }
        Ok(Scope { progress, slots, missing })
    }

    /// Answers a request for roll-ups with the times at which the memory may have samples that they lack.
    async fn pending(
        &self,
        SelectRequest { mut matchers, range, slots, .. }: SelectRequest,
    ) -> Result<SelectStream, StoreError> {
        matchers.retain(|matcher| matcher.name() != COLUMN_LABEL);
        let slots = self.scope(slots, range).await?.slots;
        let times = move |streams: Vec<(Arc<Stream>, Selection)>| -> TimeSet {
            let versions = streams.iter().flat_map(|(stream, _)| stream.versions(range));
            versions.map(|(times, _)| TimeRange::new(times.mint, times.maxt.saturating_add(MARGIN))).collect()
        };
        let marker = ChunkSeries::marker(
            &Marker::new(Role::Pending, Labels::empty()),
            &self.search((matchers, range, slots), View::ALL, 0, times).await,
        );
        let frame = (!marker.chunks.is_empty()).then(|| Ok(Frame::Series(vec![marker])));
        Ok(Box::pin(futures::stream::iter(frame)))
    }

    /// Passes the matching series of each stream to `collect`. Copies their points up to `budget` bytes.
    async fn search<T: Send + 'static>(
        &self,
        (matchers, range, slots): (Vec<Matcher>, TimeRange, Slots),
        view: View,
        mut budget: usize,
        collect: impl FnOnce(Vec<(Arc<Stream>, Selection)>) -> T + Send + 'static,
    ) -> T {
        let streams = self.journal.head.streams();
        let sizes = streams.iter().map(|stream| stream.count_of_metric(&matchers));
        let is_small = sizes.sum::<Option<usize>>().is_some_and(|count| count <= MAX_SERIES_IN_TASK);
        let turn = if is_small { None } else { Arc::clone(&self.searches).acquire_owned().await.ok() };
        let search = move || {
            let _turn = turn;
            let select = |stream: Arc<Stream>| {
                let own = ExternalLabels::new(stream.external().clone()).strip(&matchers)?;
                let series = stream.select_with_points(&own, range, slots, view, &mut budget);
                (!series.is_empty()).then_some((stream, series))
            };
            collect(streams.into_iter().filter_map(select).collect())
        };
        if is_small { search() } else { compute(search).await }
    }

    /// Finds and sorts the series of a request. While other requests have the memory for that, it waits.
    async fn sorted(&self, request: &SelectRequest, slots: Slots, view: View) -> Result<Sorted, StoreError> {
        let deadline = Instant::now() + MEMORY_WAIT;
        loop {
            let copy = request.clone();
            let memory = Arc::clone(&self.memory);
            let budget = if request.skip_chunks { 0 } else { MAX_COPIED_BYTES };
            let sort = move |streams: Vec<(_, Selection)>| {
                let needed = streams.iter().map(|(_, series)| (series.iter().len() * SORTING_BYTES) as u64).sum();
                memory.reserve(needed).and_then(|held| in_order(streams, &copy, held)).map_err(|error| (error, needed))
            };
            let (error, needed) =
                match self.search((request.matchers.clone(), request.range, slots), view, budget, sort).await {
                    Ok(sorted) => return Ok(sorted),
                    Err(refusal) => refusal,
                };
            loop {
                if Instant::now() > deadline || self.memory.used() == 0 && needed > self.memory.left() {
                    return Err(StoreError::new(
                        ErrorKind::LimitExceeded,
                        format!("{error}; use more specific matchers"),
                    ));
                }
                tokio::time::sleep(MEMORY_CHECK_INTERVAL).await;
                if needed <= self.memory.left() {
                    break;
                }
            }
        }
    }

    /// Returns the values of `label`, or the label names.
    async fn labels(&self, request: LabelsRequest, label: Option<String>) -> Result<LabelsAnswer, StoreError> {
        let LabelsRequest { matchers, range, without_replica_labels: replica_labels, limit, .. } = request;
        let Scope { progress, slots, missing } = self.scope(request.slots, range).await?;
        let mut warnings = Warnings::default();
        for Notice { text, .. } in missing {
            match request.partial_response {
                PartialResponse::Abort => return Err(unavailable(text)),
                PartialResponse::Warn => warnings.add(text),
            }
        }
        let values = self.search((matchers, range, slots), View::ALL, 0, move |streams| {
            let is_kept = |name: &str| !replica_labels.iter().any(|replica| replica == name);
            let mut found = BTreeSet::new();
            for (stream, series) in &streams {
                let external = stream.external();
                match &label {
                    None => {
                        let names: HashSet<&str> =
                            series.iter().flat_map(SeriesRef::pairs).map(|(name, _)| name).collect();
                        found.extend(
                            names.into_iter().chain(external.iter().map(|(name, _)| name)).filter(|name| is_kept(name)),
                        );
                    }
                    Some(name) if is_kept(name) => {
                        found.extend(series.iter().filter_map(|own| external.get(name).or_else(|| own.get(name))));
                    }
                    Some(_) => {}
                }
            }
            found.into_iter().take(if limit == 0 { usize::MAX } else { limit }).map(str::to_owned).collect()
        });
        let values = values.await;
        self.journal.check_held(&progress, slots)?;
        Ok(LabelsAnswer { values, warnings })
    }
}

impl farview_leaf::LeafStore for JournalStore {
    fn reduces_labels(&self) -> bool {
        true
    }

    fn separates_replicas(&self, slots: Option<Slots>) -> bool {
        slots.is_some_and(|slots| slots != Slots::ALL)
    }
}

#[async_trait]
impl Store for JournalStore {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        if request.is_for_rollups() {
            return self.pending(request).await;
        }
        let arrived = local_now();
        let before = self.journal.progress();
        let mut scope = self.scope(request.slots, request.range).await?;
        // Even if this member has all slots, another one may answer the next selector of the query.
        let is_alone = self.journal.peers.members().is_empty();
        let has_waited = !Arc::ptr_eq(&before, &scope.progress);
        let view = match is_alone && has_waited {
            true => View::new(local_now(), local_now(), true),
            false => View::new(request.began.unwrap_or(arrived), arrived, is_alone),
        };
        let found = self.sorted(&request, scope.slots, view).await?;
        let may_have_series = !found.found.is_empty() || scope.slots != Slots::ALL;
        let mut infos = Vec::new();
        let evicted = self.journal.evicted(&request.matchers, request.range);
        for notice in self.remarks.iter().flat_map(|remarks| remarks(&request, may_have_series)).chain(evicted) {
            match notice.is_info {
                // As a warning, it would make rules wait.
                true if notice.is_hint() => infos.extend(request.sources.then_some(Frame::Warning(notice))),
                true => infos.extend(request.remark(notice)),
                false => scope.missing.push(notice),
            }
        }
        if !is_alone && scope.missing.is_empty() && self.journal.may_split_writes(&request, view, &scope.progress) {
            infos.push(Frame::Warning(notice::parts_of_writes()));
        }
        let journal = Arc::clone(&self.journal);
        let (mut answer, frames) = AnswerWriter::new(&request, self.limits);
        let task = async move {
            if let Err(Stop::Failed(error)) = send(&journal, &request, (scope, infos), found, &mut answer).await {
                answer.fail(error).await;
            }
        };
        Ok(farview_storeapi::written_by(task, frames))
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.labels(request, None).await
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        let label = request.label.clone();
        self.labels(request, Some(label)).await
    }
}

fn in_order(
    streams: Vec<(Arc<Stream>, Selection)>,
    request: &SelectRequest,
    mut held: Reservation,
) -> Result<Sorted, BudgetExceeded> {
    let selections: Vec<_> = streams.iter().map(|(stream, series)| (stream.external(), series)).collect();
    let kept = request.kept_labels.as_deref().filter(|_| request.shard.is_none());
    let (mut all, texts) = farview_head::in_order(&selections, &request.without_replica_labels, kept);
    all.retain(|one| request.shard.as_ref().is_none_or(|shard| shard.matches(&texts.labels(&one.labels))));
    let found = |Ordered { stream, series, labels, replica, number }: Ordered<'_>| {
        let stream = Arc::clone(&streams[stream].0);
        Found { labels, replica, number, stream, series: series.id(), until: series.until(), points: series.points() }
    };
    let found = Vec::from_iter(all.into_iter().map(found));
    held.resize((size_of_val(&found[..]) + texts.size_bytes()) as u64)?;
    Ok(Sorted { found, texts, _held: held })
}

async fn send(
    journal: &Journal,
    request: &SelectRequest,
    (scope, infos): (Scope, Vec<Frame>),
    Sorted { found, texts, _held }: Sorted,
    answer: &mut AnswerWriter,
) -> Result<(), Stop> {
    for notice in scope.missing {
        match request.partial_response {
            PartialResponse::Abort => return Err(unavailable(notice.text).into()),
            PartialResponse::Warn => answer.frame(Frame::Warning(notice)).await?,
        }
    }
    for info in infos {
        answer.frame(info).await?;
    }
    // In different streams, it is one series whose replica label has become an external label.
    let is_clash = |[a, b]: &&[Found; 2]| {
        Arc::ptr_eq(&a.stream, &b.stream)
            && a.number == b.number
            && texts.labels(&a.replica) == texts.labels(&b.replica)
    };
    let clash = found.array_windows().find(is_clash);
    let text = |pair: &[Found; 2]| {
        format!(
            "several series became {}, because external labels replace their own labels",
            texts.labels(&pair[0].labels)
        )
    };
    if let Some(remark) = clash.and_then(|pair| request.remark(Notice::info(text(pair)))) {
        answer.frame(remark).await?;
    }
    let mut groups = found.chunk_by(|a, b| a.number == b.number).peekable();
    loop {
        let frame = groups.by_ref().take(SERIES_PER_FRAME).map(|group| join(group, &texts, request));
        let mut frame = frame.collect::<Result<Vec<_>, _>>().map_err(StoreError::from)?;
        frame.retain(|series| request.skip_chunks || !series.chunks.is_empty());
        journal.check_held(&scope.progress, scope.slots).map_err(StoreError::from)?;
        answer.series(frame).await?;
        if groups.peek().is_none() {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}

/// Reads series that differ only in their replica labels.
fn join(group: &[Found], texts: &Texts, request: &SelectRequest) -> Result<ChunkSeries, JournalError> {
    let mut chunks = Vec::new();
    for one in group.iter().filter(|_| !request.skip_chunks) {
        let source = Arc::new(Source { replica: texts.labels(&one.replica), ..Source::default() });
        let own = match &one.points {
            Some(points) => points.chunks(),
            None => one.stream.chunks_until(&one.series, request.range, one.until),
        };
        for mut chunk in own? {
            chunk.source = Some(Arc::clone(&source));
            chunks.push(chunk);
        }
    }
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    Ok(ChunkSeries { labels: texts.labels(&group[0].labels), chunks })
}
