//! Applies the limits to a request and writes it to the journal.

use crate::admission::Admission;
use crate::deliveries::{Deliveries, Sampled};
use crate::intake::{Intake, Outcome, Rules, is_final};
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::refusal::Refusal;
use crate::senders::{self, Sender, Twins};
use crate::thanos_peers::ThanosPeers;
use axum::http::StatusCode;
use farview_facts::{Limits, Problem, Reporter};
use farview_journal::{Journal, compute};
use farview_model::Slots;
use farview_siblings::{Kind, StepAside};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use scopeguard::ScopeGuard;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Time for which the doctor is told of a problem with a request, in ms.
const REPORTED_FOR: i64 = 5 * 60_000;
/// Minimum time between two lines in the log about the same kind of problem, in ms.
const LOG_INTERVAL: i64 = 10_000;
/// A sender has a backlog after a request that took this long, in ms.
const HELD_UP_AFTER: i64 = 10_000;
/// A sender that hangs up earlier has stopped or wants no answer, and will not repeat its request. In ms.
const MIN_TIMEOUT: i64 = 900;

/// Stores the requests of all protocols.
pub(crate) struct Receiver {
    pub(crate) journal: Arc<Journal>,
    pub(crate) rules: Arc<Rules>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) deliveries: Deliveries,
    pub(crate) step_aside: StepAside,
    pub(crate) thanos_peers: Option<ThanosPeers>,
    pub(crate) metrics: Metrics,
    decoders: Arc<Semaphore>,
    limits: Limits,
    senders: Twins,
    refusals: Recurring,
    twins: Recurring,
    unclear_names: Recurring,
}

/// A kind of problem that any number of requests can have.
#[derive(Clone, Default)]
struct Recurring(Arc<Mutex<Occurrences>>);

#[derive(Default)]
struct Occurrences {
    /// The times of the last one and of the last line in the log, in ms.
    last: i64,
    logged: i64,
    problem: Option<Problem>,
}

impl Recurring {
    fn log(&self, message: &str, text: &str) {
        let mut all = self.0.lock();
        let now = farview_facts::now();
        if now - all.logged >= LOG_INTERVAL {
            all.logged = now;
            tracing::warn!(reason = text, "{message}");
        }
    }

    fn record(&self, text: String) {
        let Occurrences { last, problem, .. } = &mut *self.0.lock();
        let now = farview_facts::now();
        problem.take_if(|_| now - *last >= REPORTED_FOR);
        Problem::update(problem, Some(text), now);
        *last = now;
    }

    fn recent(&self) -> Option<Problem> {
        let all = self.0.lock();
        all.problem.clone().filter(|_| farview_facts::now() - all.last < REPORTED_FOR)
    }
}

/// Counts a request until it is dropped.
struct Pending<'a>(&'a Gauge);

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Refuses a request that exceeds a limit of its tenant.
pub(crate) fn check_limit(tenant: &str, name: &str, limit: u64, found: u64) -> Result<(), Refusal> {
    if found > limit {
        return Err(Refusal::too_large(format!(
            "the request exceeds the {name} of tenant {tenant:?}: {found} > {limit} (--receive.limits-config); send smaller requests"
        )));
    }
    Ok(())
}

impl Receiver {
    pub(crate) fn new(
        journal: Arc<Journal>,
        rules: Rules,
        metrics: Metrics,
        max_series_memory: u64,
        facts: &Reporter,
    ) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let this = Self {
            journal,
            admission: Arc::new(Admission::new(max_series_memory)),
            deliveries: Deliveries::new(&rules.tenants.flags),
            step_aside: StepAside::default(),
            thanos_peers: None,
            metrics,
            decoders: Arc::new(Semaphore::new(rules.tenants.max_concurrency().unwrap_or(cores).min(cores))),
            rules: Arc::new(rules),
            limits: facts.limits.clone(),
            senders: Twins::default(),
            refusals: Recurring::default(),
            twins: Recurring::default(),
            unclear_names: Recurring::default(),
        };
        let journal = Arc::clone(&this.journal);
        let admission = Arc::clone(&this.admission);
        let refusals = this.refusals.clone();
        let twins = this.twins.clone();
        facts.add_known(move |own| {
            let restricted =
                admission.verdict.load().refusing().map(|one| Problem { since: one.since, error: one.notice().text });
            (own.refused_samples, own.twin_senders) = (restricted.or(refusals.recent()), twins.recent());
            own.pushed_targets = senders::targets(journal.head());
            own.slowest_pushed_job = senders::slowest_job(journal.head());
            own.pushed_replica_labels = senders::replica_labels(journal.head());
            let flag = Some("--farview.journal-memory".to_owned());
            own.memory.push(farview_facts::Memory { flag, used: journal.memory(), limit: max_series_memory });
        });
        this
    }

    /// Returns [`Outcome::unclear_name`] of a recent request.
    pub(crate) fn unclear_name(&self) -> Option<String> {
        self.unclear_names.recent().map(|problem| problem.error)
    }

    /// Records a refusal, and tells the log and the doctor of it.
    pub(crate) fn note(&self, refusal: &Refusal) {
        self.refusals.log("refused samples", &refusal.text);
        let is_limit = matches!(refusal.status, StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS);
        let lacks_memory = refusal.text.contains("--farview.write-memory");
        if lacks_memory && !is_limit {
            self.deliveries.note_unread(self.journal.now());
        }
        if is_limit || lacks_memory {
            self.limits.hit_in("", &refusal.text);
        } else {
            self.refusals.record(refusal.text.clone());
        }
    }

    /// Reads the progress of the senders from the series in memory. It may block.
    pub(crate) fn follow_senders(&self) {
        let slots = self.journal.slots();
        if let Some(created) = self.journal.created() {
            self.deliveries.first_start.get_or_init(|| created);
        }
        let has_trouble = self.journal.has_trouble() || self.deliveries.late.has_failed();
        let is_blocked = has_trouble && self.step_aside.aside_without(Kind::Bucket).is_none();
        self.deliveries.follow_bucket(is_blocked, self.journal.head(), slots, self.journal.now());
        let has_peers = self.journal.counted_slots() != Slots::ALL;
        self.deliveries.has_peers.store(has_peers, Ordering::Relaxed);
        self.deliveries.round(self.journal.head(), slots, self.journal.now());
    }

    /// Stores the valid samples that `decode` finds, and returns when they are durable. `memory` has the size of the encoded request.
    pub(crate) async fn store(
        &self,
        sender: Sender,
        memory: Memory,
        decode: impl FnOnce(&mut Intake) -> Result<(), Refusal> + Send + 'static,
    ) -> Result<Outcome, Refusal> {
        // Waiting for the bucket would only delay the sender on its way to another member.
        if let Some(error) = self.step_aside.aside_without(Kind::Bucket) {
            return Err(Refusal::unavailable(format!(
                "this receiver cannot reach the bucket, but another one can: {error}"
            )));
        }
        self.metrics.pending.inc();
        let _pending = Pending(&self.metrics.pending);
        let turn = Arc::clone(&self.decoders).acquire_owned().await;
        let rules = Arc::clone(&self.rules);
        let verdict = self.admission.verdict.load_full();
        let mut intake = Intake::new(rules, verdict, sender.clone(), self.journal.now(), memory);
        let decoding = compute(move || {
            let _turn = turn;
            decode(&mut intake).and_then(|()| intake.finish())
        });
        let mut intake = decoding.await?;
        if let Some(text) = intake.witness.take().and_then(|witness| self.senders.observe(witness, &sender.address)) {
            self.twins.log("two senders have equal labels", &text);
            self.twins.record(text);
        }
        if let Some(text) = intake.outcome.unclear_name.take() {
            if self.unclear_name().is_none() {
                tracing::warn!("{text}");
            }
            self.unclear_names.record(text);
        }
        self.deliveries.note_early(&intake.sampled);
        if let Some(peers) = self.thanos_peers.as_ref().filter(|_| !sender.is_relabelled) {
            peers.note(&intake, &self.rules.tenants.flags.label_name);
        }
        let arrived = self.journal.now();
        self.deliveries.note_early_scrapes(&intake.late_scrapes, arrived);
        // A sender that stops waiting ends this call. It repeats the request, as after a refusal. Rulers wait for longer
        // than `HELD_UP_AFTER`, so one that hangs up has stopped.
        let mut unanswered = scopeguard::guard(&mut intake, |intake| {
            if self.journal.now() - arrived >= MIN_TIMEOUT && !self.deliveries.are_results(&intake.sampled) {
                self.note_backlog(&intake.sampled);
                self.deliveries.note_answer(&intake.sampled, false);
            }
        });
        let written = self.write(&sender.tenant, &mut unanswered).await;
        ScopeGuard::into_inner(unanswered);
        let is_repeated = written.as_ref().is_err_and(|refusal| !is_final(refusal.status));
        if written.is_ok() {
            self.deliveries.note_accepted(&intake.sampled, arrived);
            self.deliveries.note_answer(&intake.sampled, true);
        } else if !is_repeated {
            intake.rejected.append(&mut intake.sampled);
        }
        self.deliveries.note_rejection(&intake.rejected, &intake.sampled, self.journal.slots());
        if is_repeated || self.journal.now() - arrived >= HELD_UP_AFTER {
            self.note_backlog(&intake.sampled);
        }
        let outcome = intake.outcome;
        let metrics = &self.metrics;
        let status = written.as_ref().err().map(|refusal| &refusal.status).or(outcome.rejected.keys().next());
        metrics.observe(
            status.unwrap_or(&StatusCode::OK).as_str(),
            sender.tenant,
            outcome.sent_series,
            outcome.sent_samples,
        );
        written?;
        outcome.refusal().iter().for_each(|refusal| self.note(refusal));
        for (status, (count, _)) in &outcome.rejected {
            metrics.rejected.get_or_create(&[("code", status.as_str().to_owned())]).inc_by(*count);
        }
        Ok(outcome)
    }

    fn note_backlog(&self, series: &[Sampled]) {
        let slots = if self.journal.is_open() { self.journal.slots() } else { Slots::ALL };
        self.deliveries.note_backlog(series, slots, self.journal.now());
    }

    async fn write(&self, tenant: &str, intake: &mut Intake) -> Result<(), Refusal> {
        let limits = self.rules.tenants.limits(tenant);
        check_limit(tenant, "series_limit", limits.series, intake.outcome.sent_series)?;
        check_limit(tenant, "samples_limit", limits.samples, intake.outcome.sent_samples)?;
        for (place, external, series) in intake.limited_streams() {
            let known = self.journal.known_series(&external, series).await.map_err(|error| {
                Refusal::unavailable(format!(
                    "new series are restricted, and it is unknown which ones are new: {error}"
                ))
            })?;
            if let Some(tenant) = intake.resolve(place, &known)? {
                self.metrics.limited.get_or_create(&[("tenant", tenant)]).inc();
            }
        }
        let fault = intake.outcome.take_passing_fault();
        if fault.is_none() {
            intake.outcome.settle()?;
        }
        let mut writing = pin!(self.journal.write_all(intake.take_batches()));
        let written = match timeout(Duration::from_millis(HELD_UP_AFTER.unsigned_abs()), &mut writing).await {
            Ok(written) => written,
            Err(_) => {
                self.note_backlog(&intake.sampled);
                writing.await
            }
        };
        written.map_err(Refusal::unavailable)?;
        fault.map_or(Ok(()), Err)
    }
}
