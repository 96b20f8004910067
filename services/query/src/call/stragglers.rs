//! Gives up an endpoint that does not answer although its replica has answered.
//!
//! A frozen process accepts calls but never answers. Its connection detects this after some seconds. If a replica has
//! answered, an endpoint is given up earlier: when it takes much longer than the replica and than it usually does. For
//! some seconds, or until it answers again, the following requests wait for it only as long as for the replica. The
//! answer has an info about it. An endpoint without a replica is given up only at the regular timeouts, and so is one whose
//! answer waits behind other data on a slow line.

use super::timing::Timing;
use crate::endpoints::{Endpoint, EndpointCriteria, Endpoints};
use farview_model::ErrorKind;
use farview_storeapi::{EndpointInfo, StoreError};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Weight of the latest answer in the usual response time.
const WEIGHT: f64 = 0.25;

/// Maximum number of addresses with a response time. Every rollout brings new ones.
const MAX_ADDRESSES: usize = 50_000;

/// Response times of endpoints, by address.
#[derive(Debug, Default)]
pub(crate) struct ResponseTimes(Mutex<HashMap<String, ResponseTime>>);

#[derive(Debug, Default, Clone, Copy)]
struct ResponseTime {
    /// Moving average of the times until answers began.
    usual: Duration,
    /// Time at which the endpoint was given up, if it has not answered since.
    given_up: Option<Instant>,
}

impl ResponseTime {
    fn is_given_up(&self) -> bool {
        self.given_up.is_some_and(|at| at.elapsed() < Timing::GIVEN_UP_FOR)
    }
}

impl ResponseTimes {
    /// Records the response time of an endpoint.
    pub(crate) fn record(&self, address: &str, took: Duration) {
        let mut all = self.0.lock();
        if all.len() >= MAX_ADDRESSES {
            all.clear();
        }
        match all.get_mut(address) {
            Some(known) => {
                let usual = known.usual.mul_f64(1.0 - WEIGHT) + took.mul_f64(WEIGHT);
                *known = ResponseTime { usual, given_up: None };
            }
            None => _ = all.insert(address.to_owned(), ResponseTime { usual: took, given_up: None }),
        }
    }

    /// Records that an endpoint was given up.
    pub(crate) fn give_up(&self, address: &str) {
        let mut all = self.0.lock();
        let known = all.entry(address.to_owned()).or_default();
        // The time is not extended, so that the endpoint regularly gets enough time to answer.
        if !known.is_given_up() {
            known.given_up = Some(Instant::now());
        }
    }

    /// Reports whether an endpoint was given up a moment ago.
    pub(crate) fn is_given_up(&self, address: &str) -> bool {
        self.0.lock().get(address).is_some_and(ResponseTime::is_given_up)
    }

    /// Returns the time after which an endpoint is given up. `replica` is the response time of its replica.
    pub(crate) fn max_wait(&self, address: &str, replica: Duration) -> Duration {
        let known = self.0.lock().get(address).copied().unwrap_or_default();
        if known.is_given_up() { replica } else { Timing::MIN_WAIT.max(known.usual.max(replica) * Timing::MAX_RATIO) }
    }
}

/// Returns whether the answers of an endpoint wait behind other data. Callers ask at each [`Timing::CHECK_INTERVAL`], so that it is known in time.
fn is_congested(endpoint: &Endpoint) -> bool {
    endpoint.live.as_ref().is_some_and(|live| live.channel.is_congested())
}

/// Finds the endpoints of a request that take much longer than their replicas.
#[derive(Debug, Default)]
pub(crate) struct StragglerWatch {
    /// Addresses of the endpoints that have answered.
    answered: Vec<String>,
    /// Endpoints whose replicas have answered, with the response times of the replicas.
    replicas: HashMap<String, Duration>,
}

impl StragglerWatch {
    /// Records which endpoints have answered. `waited` is the time since the request began.
    pub(crate) fn update(
        &mut self,
        endpoints: &Endpoints,
        criteria: &EndpointCriteria<'_>,
        answered: &[(String, Arc<EndpointInfo>)],
        waited: Duration,
    ) {
        if answered.iter().map(|(address, _)| address).eq(&self.answered) {
            return;
        }
        self.answered = answered.iter().map(|(address, _)| address.clone()).collect();
        let before = std::mem::take(&mut self.replicas);
        let replaceable = endpoints.replaceable(answered, criteria).into_iter();
        let with_time = |address: String| {
            let took = before.get(&address).copied().unwrap_or(waited);
            (address, took)
        };
        self.replicas = replaceable.map(with_time).collect();
    }

    /// Returns an error if an endpoint that has not answered is given up.
    pub(crate) fn check(
        &self,
        response_times: &ResponseTimes,
        endpoint: &Endpoint,
        waited: Duration,
    ) -> Option<StoreError> {
        let address = &endpoint.address;
        let replica = *self.replicas.get(address)?;
        if is_congested(endpoint) || waited < response_times.max_wait(address, replica) {
            return None;
        }
        response_times.give_up(address);
        let text = format!("it has not answered for {waited:.1?}, its replica took {replica:.1?}");
        Some(StoreError::new(ErrorKind::Timeout, text))
    }
}

/// Returns the results of calls to endpoints, in the order of the calls. Endpoints that take much longer than their
/// replicas are given up.
pub(crate) async fn collect_answers<T, F: Future<Output = Result<T, StoreError>>>(
    (endpoints, response_times): (&Endpoints, &ResponseTimes),
    criteria: &EndpointCriteria<'_>,
    queried: &[&Endpoint],
    calls: impl IntoIterator<Item = F>,
) -> Vec<Result<T, StoreError>> {
    let began = Instant::now();
    let numbered = calls.into_iter().enumerate().map(|(n, call)| async move { (n, call.await) });
    let mut running: FuturesUnordered<_> = numbered.collect();
    let mut done: Vec<Option<Result<T, StoreError>>> = queried.iter().map(|_| None).collect();
    let mut watch = StragglerWatch::default();
    let mut check_interval = tokio::time::interval_at(began + Timing::CHECK_INTERVAL, Timing::CHECK_INTERVAL);
    while done.iter().any(Option::is_none) {
        tokio::select! {
            biased;
            next = running.next() => {
                let Some((n, answer)) = next else { break };
                done[n] = Some(answer);
            }
            _ = check_interval.tick() => {
                let answered = queried.iter().zip(&done).filter(|(_, answer)| matches!(answer, Some(Ok(_))));
                let answered: Vec<_> = answered.filter_map(|(endpoint, _)| endpoint.announcement()).collect();
                let waited = began.elapsed();
                watch.update(endpoints, criteria, &answered, waited);
                for (endpoint, answer) in queried.iter().zip(&mut done).filter(|(_, answer)| answer.is_none()) {
                    *answer = watch.check(response_times, endpoint, waited).map(Err);
                }
            }
        }
    }
    let lost = || Err(StoreError::new(ErrorKind::Internal, "the call ended without an answer"));
    done.into_iter().map(|answer| answer.unwrap_or_else(lost)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn endpoints_that_are_usually_slow_have_more_time() {
        let response_times = ResponseTimes::default();
        let ms = Duration::from_millis;
        assert_eq!(response_times.max_wait("a", ms(10)), Timing::MIN_WAIT);
        assert_eq!(response_times.max_wait("a", ms(2_000)), ms(8_000), "the replica is slow too");
        (0..20).for_each(|_| response_times.record("a", ms(1_000)));
        assert_eq!(response_times.max_wait("a", ms(10)), ms(4_000));
        // A single slow answer, for example while a server starts, has little effect.
        (0..20).for_each(|_| response_times.record("a", ms(10)));
        response_times.record("a", ms(400));
        assert_eq!(response_times.max_wait("a", ms(10)), Timing::MIN_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn endpoints_that_were_given_up_have_little_time_until_they_answer() {
        let response_times = ResponseTimes::default();
        let ms = Duration::from_millis;
        let max_wait = || response_times.max_wait("a", ms(10));
        response_times.give_up("a");
        assert_eq!(max_wait(), ms(10));
        response_times.record("a", ms(10));
        assert_eq!(max_wait(), Timing::MIN_WAIT, "it has answered");
        response_times.give_up("a");
        tokio::time::advance(Timing::GIVEN_UP_FOR - ms(1)).await;
        response_times.give_up("a");
        assert_eq!(max_wait(), ms(10));
        tokio::time::advance(ms(1)).await;
        assert_eq!(max_wait(), Timing::MIN_WAIT, "it gets another chance");
    }
}
