//! Lets concurrent queries share a call to an endpoint.
//!
//! Requests that arrive during a call are sent together in the next one. So no query gets an answer that is older than itself.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Maximum time for which a request waits for the previous call. Over a slow line, several calls run at a time.
const MAX_WAIT: Duration = Duration::from_millis(5);

/// The requests `Q` that wait for answers `A`, by the address of the endpoint.
pub(crate) struct Batches<Q, A> {
    /// Maximum number of requests in a call.
    size: usize,
    queues: Mutex<HashMap<String, Weak<Queue<Q, A>>>>,
}

/// The requests that have joined a call. It ends with the query that makes the call.
type Batch<Q, A> = Mutex<Vec<(Q, oneshot::Sender<Option<A>>)>>;

struct Queue<Q, A> {
    /// Held during a call.
    turn: tokio::sync::Mutex<()>,
    next: Mutex<Weak<Batch<Q, A>>>,
}

impl<Q: Clone, A> Batches<Q, A> {
    pub(crate) fn new(size: usize) -> Self {
        Self { size, queues: Mutex::default() }
    }

    /// Returns the answer to a request. Either `send` or the function of another request makes the call, and returns the answers in order.
    pub(crate) async fn ask<F>(&self, address: &str, request: &Q, send: impl FnOnce(Vec<Q>) -> F) -> Option<A>
    where
        F: Future<Output = Vec<Option<A>>>,
    {
        let queue = self.queue(address);
        let batch = loop {
            match self.join(&queue, request) {
                Err(own) => break own,
                // There is no answer if the other query was cancelled.
                Ok(answer) => {
                    if let Ok(answer) = answer.await {
                        return answer;
                    }
                }
            }
        };
        let _turn = timeout(MAX_WAIT, queue.turn.lock()).await;
        let joined = {
            let _closing = queue.next.lock();
            Arc::into_inner(batch).unwrap_or_default().into_inner()
        };
        let (mut requests, others): (Vec<_>, Vec<_>) = joined.into_iter().unzip();
        requests.push(request.clone());
        let mut answers = send(requests).await.into_iter();
        others.into_iter().for_each(|other| drop(other.send(answers.next().flatten())));
        answers.next().flatten()
    }

    /// Adds a request to the next call. Returns a new batch if the caller has to make that call.
    fn join(&self, queue: &Queue<Q, A>, request: &Q) -> Result<oneshot::Receiver<Option<A>>, Arc<Batch<Q, A>>> {
        let mut next = queue.next.lock();
        let Some(batch) = next.upgrade().filter(|batch| batch.lock().len() + 1 < self.size) else {
            let batch = Arc::default();
            *next = Arc::downgrade(&batch);
            return Err(batch);
        };
        let (sender, answer) = oneshot::channel();
        batch.lock().push((request.clone(), sender));
        Ok(answer)
    }

    fn queue(&self, address: &str) -> Arc<Queue<Q, A>> {
        let mut queues = self.queues.lock();
        queues.get(address).and_then(Weak::upgrade).unwrap_or_else(|| {
            if queues.len() == queues.capacity() {
                queues.retain(|_, queue| queue.strong_count() > 0);
            }
            let queue = Arc::new(Queue { turn: tokio::sync::Mutex::default(), next: Mutex::default() });
            queues.insert(address.to_owned(), Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;

    /// Sends the requests 0 to 5 at once over a line with a delay. Request 1 is cancelled after `patience`. Returns the calls.
    async fn calls(delay: Duration, patience: Duration) -> Vec<Vec<u32>> {
        let batches = Batches::new(4);
        let calls = Mutex::new(Vec::new());
        let send = async |requests: Vec<u32>| {
            calls.lock().push(requests.clone());
            tokio::time::sleep(delay).await;
            requests.into_iter().map(|request| (request != 3).then_some(10 * request)).collect()
        };
        let ask = async |request| {
            let limit = if request == 1 { patience } else { 2 * (delay + 2 * MAX_WAIT) };
            match timeout(limit, batches.ask("a", &request, &send)).await {
                Ok(answer) => assert_eq!(answer, (request != 3).then_some(10 * request)),
                Err(_) => assert_eq!(request, 1),
            }
        };
        join_all((0..6).map(ask)).await;
        calls.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn requests_during_a_call_share_the_next_one() {
        for delay in [MAX_WAIT / 5, 100 * MAX_WAIT] {
            assert_eq!(calls(delay, Duration::MAX).await, [vec![0], vec![2, 3, 4, 1], vec![5]]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_query_does_not_fail_those_that_share_its_call() {
        assert_eq!(calls(100 * MAX_WAIT, MAX_WAIT / 2).await, [vec![0], vec![2, 3, 4, 5]]);
        assert_eq!(calls(100 * MAX_WAIT, 10 * MAX_WAIT).await.last(), Some(&vec![3, 4, 2]));
    }
}
