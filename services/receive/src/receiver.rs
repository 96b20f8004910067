//! Applies the limits to a request and writes it to the journal.

use crate::intake::{Intake, Memory, Outcome, Rules};
use crate::metrics::Metrics;
use crate::refusal::Refusal;
use axum::http::StatusCode;
use farview_facts::{Limits, Problem, Reporter};
use farview_journal::Journal;
use futures::future::try_join_all;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Stores the requests of all protocols.
pub(crate) struct Receiver {
    pub(crate) journal: Arc<Journal>,
    pub(crate) rules: Arc<Rules>,
    metrics: Metrics,
    /// In bytes.
    max_series_memory: u64,
    decoders: Arc<Semaphore>,
    limits: Limits,
    refusals: Arc<Mutex<Refusals>>,
}

/// The time of the last request with refused samples, in ms, and the reason.
type Refusals = (i64, Option<Problem>);

/// Time for which the doctor is told of refused samples, in ms.
const REFUSALS_FOR: i64 = 5 * 60_000;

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
        let (series, flag) = (Arc::clone(&journal), Some("--farview.journal-memory".to_owned()));
        let refusals = Arc::new(Mutex::new(Refusals::default()));
        let reported = Arc::clone(&refusals);
        facts.add_known(move |own| {
            let (last, problem) = reported.lock().clone();
            own.refused_samples = problem.filter(|_| farview_facts::now() - last < REFUSALS_FOR);
            own.memory.push(farview_facts::Memory {
                flag: flag.clone(),
                used: series.memory(),
                limit: max_series_memory,
            })
        });
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let decoders = Arc::new(Semaphore::new(rules.tenants.max_concurrency().unwrap_or(cores).min(cores)));
        Self {
            journal,
            rules: Arc::new(rules),
            metrics,
            max_series_memory,
            decoders,
            limits: facts.limits.clone(),
            refusals,
        }
    }

    /// Tells the doctor of a refusal.
    pub(crate) fn note(&self, refusal: &Refusal) {
        let is_limit = matches!(refusal.status, StatusCode::PAYLOAD_TOO_LARGE | StatusCode::TOO_MANY_REQUESTS);
        if is_limit || refusal.text.contains("--farview.write-memory") {
            return self.limits.hit_in("", &refusal.text);
        }
        let ((last, problem), now) = (&mut *self.refusals.lock(), farview_facts::now());
        problem.take_if(|_| now - *last >= REFUSALS_FOR);
        Problem::update(problem, Some(refusal.text.clone()), now);
        *last = now;
    }

    /// Stores the valid samples that `decode` finds, and returns when they are durable. `memory` has the size of the encoded request.
    pub(crate) async fn store(
        &self,
        tenant: String,
        memory: Memory,
        decode: impl FnOnce(&mut Intake) -> Result<(), Refusal> + Send + 'static,
    ) -> Result<Outcome, Refusal> {
        let (used, limit) = (self.journal.memory(), self.max_series_memory);
        if used > limit {
            return Err(Refusal::unavailable(format!(
                "the series of this member take {used} bytes, more than {limit} (--farview.journal-memory); add members or memory"
            )));
        }
        self.metrics.pending.inc();
        let _pending = Pending(&self.metrics.pending);
        let turn = Arc::clone(&self.decoders).acquire_owned().await;
        let mut intake = Intake::new(Arc::clone(&self.rules), tenant.clone(), self.journal.now(), memory);
        let decoding = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            decode(&mut intake).map(|()| intake)
        });
        let mut intake = decoding.await.map_err(Refusal::unavailable)??;
        let written = self.write(&tenant, &mut intake).await;
        let (outcome, metrics) = (intake.outcome, &self.metrics);
        let status = written.as_ref().err().map(|refusal| &refusal.status).or(outcome.rejected.keys().next());
        metrics.observe(status.unwrap_or(&StatusCode::OK).as_str(), tenant, outcome.sent_series, outcome.sent_samples);
        written?;
        outcome.refusal().iter().for_each(|refusal| self.note(refusal));
        for (status, (count, _)) in &outcome.rejected {
            metrics.rejected.get_or_create(&[("code", status.as_str().to_owned())]).inc_by(*count);
        }
        Ok(outcome)
    }

    async fn write(&self, tenant: &str, intake: &mut Intake) -> Result<(), Refusal> {
        let limits = self.rules.tenants.limits(tenant);
        check_limit(tenant, "series_limit", limits.series, intake.outcome.sent_series)?;
        check_limit(tenant, "samples_limit", limits.samples, intake.outcome.sent_samples)?;
        for (tenant, external) in intake.tenants() {
            let (series, limit) =
                (self.journal.estimate_series(external), self.rules.tenants.limits(tenant).head_series);
            if series > limit {
                self.metrics.limited.get_or_create(&[("tenant", tenant.to_owned())]).inc();
                let text = format!(
                    "tenant {tenant:?} has about {series} series, more than its head_series_limit of {limit} (--receive.limits-config)"
                );
                return Err(Refusal::new(StatusCode::TOO_MANY_REQUESTS, text));
            }
        }
        let writes = intake.take_batches().into_iter().map(|(window, batch)| self.journal.write(window, batch));
        try_join_all(writes).await.map(drop).map_err(Refusal::unavailable)
    }
}
