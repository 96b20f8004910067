//! Limits the number of queries that are evaluated at the same time. Further queries wait in a queue.
//!
//! Queries over short time ranges go first: a query over a day is queued as if it had arrived some seconds later. Long
//! queries therefore do not delay dashboards, and still get their turn. A query is rejected if the queue is full, or if
//! no other query starts or finishes for too long. A query that only waits for endpoints does not count, so that
//! another one can run.
//!
//! The queue is fair between tenants: the next query is one of the tenant with the fewest running queries, and such
//! tenants take turns. In a full queue, a query displaces the last one of a tenant that has more waiting.

use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Delay of queries over a day or more in the queue. Shorter queries are delayed in proportion to their time range.
const LONG_QUERY_DELAY: Duration = Duration::from_secs(5);
const DAY: f64 = 86_400_000.0;
/// Maximum number of idle queries that do not count towards the limit, as a multiple of the limit. There is a maximum
/// because each query needs a thread.
const MAX_IDLE_RATIO: usize = 8;

/// Limits the number of running and waiting queries.
#[derive(Debug)]
pub(crate) struct Gate {
    max_running: usize,
    max_waiting: usize,
    max_wait: Duration,
    state: Mutex<Queue>,
}

#[derive(Debug)]
struct Queue {
    running: usize,
    /// Number of running queries that only wait for endpoints.
    idle: usize,
    /// Waiting queries, ordered by arrival time including the delay, and by a sequence number.
    waiting: BTreeMap<(Instant, u64), Waiting>,
    /// The tenants with running or waiting queries.
    tenants: HashMap<Arc<str>, Share>,
    next: u64,
    /// Time at which a query last started or finished.
    last_change: Instant,
}

#[derive(Debug)]
struct Waiting {
    tenant: Arc<str>,
    sender: oneshot::Sender<Result<Permit, Refused>>,
}

/// The queries of a tenant.
#[derive(Debug, Default, Clone, Copy)]
struct Share {
    running: usize,
    waiting: usize,
    /// The sequence number at which its last query started.
    turn: u64,
}

impl Queue {
    fn share(&self, tenant: &str) -> Share {
        self.tenants.get(tenant).copied().unwrap_or_default()
    }

    fn update(&mut self, tenant: &Arc<str>, change: impl FnOnce(&mut Share)) {
        let share = self.tenants.entry(Arc::clone(tenant)).or_default();
        change(share);
        if share.running + share.waiting == 0 {
            self.tenants.remove(tenant);
        }
    }

    fn start(&mut self, tenant: &Arc<str>) {
        (self.running, self.next, self.last_change) = (self.running + 1, self.next + 1, Instant::now());
        let turn = self.next;
        self.update(tenant, |share| (share.running, share.turn) = (share.running + 1, turn));
    }

    fn finish(&mut self, tenant: &Arc<str>) {
        self.running -= 1;
        self.update(tenant, |share| share.running -= 1);
    }

    fn leave(&mut self, key: &(Instant, u64)) -> Option<Waiting> {
        let waiting = self.waiting.remove(key)?;
        self.update(&waiting.tenant, |share| share.waiting -= 1);
        Some(waiting)
    }

    /// Returns the query that may start next.
    fn first(&self) -> Option<(Instant, u64)> {
        let waiting = self.tenants.iter().filter(|(_, share)| share.waiting > 0);
        let best = waiting.map(|(_, share)| (share.running, share.turn)).min()?;
        let is_best = |share: Share| (share.running, share.turn) == best;
        self.waiting.iter().find(|(_, waiting)| is_best(self.share(&waiting.tenant))).map(|(key, _)| *key)
    }

    /// Removes the last query of the tenant with the most waiting ones, if `tenant` would still not have more.
    fn displace(&mut self, tenant: &str) -> Option<Waiting> {
        let (largest, share) = self.tenants.iter().max_by_key(|(_, share)| share.waiting)?;
        let last = self.waiting.iter().rev().find(|(_, waiting)| waiting.tenant == *largest);
        let (&key, _) = last.filter(|_| share.waiting > self.share(tenant).waiting + 1)?;
        self.leave(&key)
    }
}

/// Reason why a query was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    /// The queue is full.
    #[error(
        "too many queries: {running} running (--query.max-concurrent={max_running}) and {waiting} waiting \
         (--query.max-queued={max_waiting}); try again later"
    )]
    Full { running: usize, max_running: usize, waiting: usize, max_waiting: usize },
    /// No other query started or finished while it was waiting.
    #[error(
        "the query was queued, and none of the {running} running queries (--query.max-concurrent={max_running}) \
         finished within {max_wait:?} (--query.max-queue-time={max_wait:?}); try again later"
    )]
    Stuck { running: usize, max_running: usize, max_wait: Duration },
}

impl Refused {
    /// Returns the flag that sets the limit.
    pub(crate) fn limit(&self) -> &'static str {
        match self {
            Self::Full { .. } => "--query.max-queued",
            Self::Stuck { .. } => "--query.max-queue-time",
        }
    }
}

/// A permit to evaluate a query. It is returned when this value is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    gate: Option<Arc<Gate>>,
    tenant: Arc<str>,
    is_idle: bool,
}

impl Gate {
    pub(crate) fn new(max_running: usize, max_waiting: usize, max_wait: Duration) -> Arc<Self> {
        let (running, idle, waiting, tenants, next) = Default::default();
        let state = Queue { running, idle, waiting, tenants, next, last_change: Instant::now() };
        Arc::new(Self { max_running: max_running.max(1), max_waiting, max_wait, state: Mutex::new(state) })
    }

    /// Waits until a query of a tenant over `span` ms of data may run.
    pub(crate) async fn enter(self: &Arc<Self>, tenant: &str, span: i64) -> Result<Permit, Refused> {
        let tenant: Arc<str> = tenant.into();
        let (key, mut permit) = {
            let mut state = self.state.lock();
            if state.running < self.max_running && state.waiting.is_empty() {
                state.start(&tenant);
                return Ok(Permit { gate: Some(Arc::clone(self)), tenant, is_idle: false });
            }
            if state.waiting.len() >= self.max_waiting {
                let running = state.running;
                let waiting = state.waiting.len();
                let Self { max_running, max_waiting, .. } = **self;
                let full = Refused::Full { running, max_running, waiting, max_waiting };
                let Some(displaced) = state.displace(&tenant) else { return Err(full) };
                // It may have left the queue already.
                let _ = displaced.sender.send(Err(full));
            }
            let (sender, permit) = oneshot::channel();
            let delay = LONG_QUERY_DELAY.mul_f64((span as f64 / DAY).clamp(0.0, 1.0));
            let key = (Instant::now() + delay, state.next);
            state.next += 1;
            state.update(&tenant, |share| share.waiting += 1);
            state.waiting.insert(key, Waiting { tenant, sender });
            self.admit_waiting(&mut state);
            (key, permit)
        };
        let _queued = QueuedQuery { gate: self, key };
        let queued_at = Instant::now();
        loop {
            let last_change = self.state.lock().last_change.max(queued_at);
            tokio::select! {
                biased;
                permit = &mut permit => match permit {
                    Ok(decision) => return decision,
                    // The sender is dropped only after it has sent a decision, or when this query leaves the queue.
                    Err(_) => std::future::pending().await,
                },
                () = tokio::time::sleep_until(last_change + self.max_wait) => {
                    let mut state = self.state.lock();
                    if state.last_change <= last_change && state.leave(&key).is_some() {
                        let running = state.running;
                        let max_running = self.max_running;
                        let max_wait = self.max_wait;
                        return Err(Refused::Stuck { running, max_running, max_wait });
                    }
                }
            }
        }
    }

    /// Admits waiting queries while the limit allows it.
    fn admit_waiting(self: &Arc<Self>, state: &mut Queue) {
        while state.running - state.idle.min(self.max_running * MAX_IDLE_RATIO) < self.max_running {
            let Some(Waiting { tenant, sender }) = state.first().and_then(|key| state.leave(&key)) else { return };
            state.start(&tenant);
            if let Err(Ok(mut permit)) =
                sender.send(Ok(Permit { gate: Some(Arc::clone(self)), tenant, is_idle: false }))
            {
                // The query left the queue. Dropping the permit here would lock `state` a second time.
                permit.gate = None;
                state.finish(&permit.tenant);
            }
        }
    }
}

/// Removes a query from the queue when it stops waiting.
struct QueuedQuery<'a> {
    gate: &'a Gate,
    key: (Instant, u64),
}

impl Drop for QueuedQuery<'_> {
    fn drop(&mut self) {
        self.gate.state.lock().leave(&self.key);
    }
}

impl Permit {
    /// Records whether the query only waits for endpoints. If it does, another query may run.
    pub(crate) fn set_idle(&mut self, is_idle: bool) {
        let Some(gate) = self.gate.as_ref().filter(|_| is_idle != self.is_idle) else { return };
        let mut state = gate.state.lock();
        if is_idle {
            state.idle += 1;
            gate.admit_waiting(&mut state);
        } else {
            state.idle -= 1;
        }
        self.is_idle = is_idle;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(gate) = self.gate.take() else { return };
        let mut state = gate.state.lock();
        state.finish(&self.tenant);
        state.idle -= usize::from(self.is_idle);
        state.last_change = Instant::now();
        gate.admit_waiting(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[tokio::test(start_paused = true)]
    async fn short_queries_go_first_but_long_ones_are_not_starved() {
        let gate = Gate::new(1, 100, Duration::from_secs(10));
        let running = gate.enter("", 0).await.unwrap();
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut all = Vec::new();
        for (name, span) in [("month", 720 * HOUR), ("hour", HOUR), ("minutes", 300_000)] {
            let gate = Arc::clone(&gate);
            let order = Arc::clone(&order);
            all.push(tokio::spawn(async move {
                let _turn = gate.enter("", span).await.unwrap();
                order.lock().push(name);
            }));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(running);
        for one in all {
            one.await.unwrap();
        }
        assert_eq!(*order.lock(), ["minutes", "hour", "month"]);
        // A long query that has waited long enough goes before a short one that arrives later.
        let running = gate.enter("", 0).await.unwrap();
        let month = tokio::spawn({
            let gate = Arc::clone(&gate);
            async move { gate.enter("", 720 * HOUR).await.unwrap() }
        });
        tokio::time::sleep(LONG_QUERY_DELAY + Duration::from_millis(1)).await;
        let small = gate.enter("", 0);
        tokio::pin!(small);
        assert!(futures::poll!(&mut small).is_pending());
        drop(running);
        let month = month.await.unwrap();
        assert!(futures::poll!(&mut small).is_pending());
        drop(month);
        small.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn queries_are_rejected_only_if_the_queue_does_not_move() {
        let gate = Gate::new(2, 200, Duration::from_secs(10));
        // Two queries run at a time for a second each, so the last one waits for 100 seconds.
        let all: Vec<_> = (0..200)
            .map(|_| {
                let gate = Arc::clone(&gate);
                tokio::spawn(async move {
                    let _turn = gate.enter("", 0).await?;
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    Ok::<_, Refused>(())
                })
            })
            .collect();
        for one in all {
            one.await.unwrap().unwrap();
        }
        let _stuck = [gate.enter("", 0).await.unwrap(), gate.enter("", 0).await.unwrap()];
        let began = Instant::now();
        let refused = gate.enter("", 0).await.unwrap_err();
        assert_eq!((refused.limit(), began.elapsed().as_secs()), ("--query.max-queue-time", 10));
        assert!(refused.to_string().contains("--query.max-queue-time=10s"), "{refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_waits_for_endpoints_lets_another_one_run() {
        let gate = Gate::new(1, 1, Duration::from_secs(10));
        let mut frozen = gate.enter("", 0).await.unwrap();
        frozen.set_idle(true);
        let other = gate.enter("", 0).await.unwrap();
        frozen.set_idle(false);
        let third = gate.enter("", 0);
        tokio::pin!(third);
        assert!(futures::poll!(&mut third).is_pending());
        assert_eq!(gate.enter("", 0).await.unwrap_err().limit(), "--query.max-queued");
        drop(other);
        assert!(futures::poll!(&mut third).is_pending(), "the first query is active again");
        drop(frozen);
        drop(third.await);
        // All permits were returned.
        let state = gate.state.lock();
        assert_eq!((state.running, state.idle), (0, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_that_fills_the_queue_does_not_delay_or_exclude_others() {
        let gate = Gate::new(1, 8, Duration::from_secs(10));
        let running = gate.enter("flood", 0).await.unwrap();
        let order = Arc::new(Mutex::new(Vec::new()));
        let mut all = Vec::new();
        for tenant in ["flood"; 9].into_iter().chain(["a", "a", "b"]) {
            let gate = Arc::clone(&gate);
            let order = Arc::clone(&order);
            all.push(tokio::spawn(async move { gate.enter(tenant, 0).await.map(|_turn| order.lock().push(tenant)) }));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        drop(running);
        let mut refused = Vec::new();
        for (at, one) in all.into_iter().enumerate() {
            refused.extend(one.await.unwrap().err().map(|why| (at, why.limit())));
        }
        assert_eq!(refused, [5, 6, 7, 8].map(|at| (at, "--query.max-queued")));
        assert_eq!(*order.lock(), ["a", "b", "flood", "a", "flood", "flood", "flood", "flood"]);
        assert!(gate.state.lock().tenants.is_empty());
    }
}
