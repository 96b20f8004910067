//! The agent of the cluster that pushes its samples for the simulated [rulers](crate::rulers). It has a queue, and sends a backlog in parts.

use crate::MINUTE;
use crate::clock::millis;
use crate::rule_model::{CLUSTERS, INTERVAL, Model, PUSHING};
use crate::sender::HEADERS;
use crate::service::{REMOTE_WRITE, Service};
use crate::site::Site;
use farview_model::{Labels, Series};
use farview_workload::remote_write::Request;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// Maximum number of scrapes in a request.
const BATCH: usize = 200;
/// Time between two requests, ms.
const PAUSE: i64 = 1_000;

pub(crate) struct Agent {
    /// The time until which its network is away, ms.
    pub(crate) cut_until: AtomicI64,
    /// The last time at which it had a backlog, ms.
    pub(crate) last_behind: AtomicI64,
}

impl Agent {
    /// Starts an agent that has scraped long enough to be a steady sender.
    pub(crate) fn start(site: &Arc<Site>, model: Model, receiver: &Arc<Service>) -> Arc<Self> {
        let agent = Arc::new(Self { cut_until: 0.into(), last_behind: 0.into() });
        tokio::spawn(Arc::clone(&agent).run(Arc::clone(site), model, Arc::clone(receiver)));
        agent
    }

    async fn run(self: Arc<Self>, site: Arc<Site>, model: Model, receiver: Arc<Service>) {
        let mut next = (site.clock.now() - 20 * MINUTE) / INTERVAL * INTERVAL;
        loop {
            let now = site.clock.now();
            let timestamps = Vec::from_iter((next..=now).step_by(INTERVAL as usize).take(BATCH));
            if now - next > 2 * PAUSE {
                self.last_behind.store(now, Relaxed);
            }
            if !timestamps.is_empty() && now >= self.cut_until.load(Relaxed) {
                let series = |name, value: &dyn Fn(i64) -> f64| Series {
                    labels: Labels::from_pairs([("__name__", name), ("cluster", CLUSTERS[PUSHING]), ("job", "shop")]),
                    timestamps: timestamps.clone(),
                    values: timestamps.iter().map(|time| value(*time)).collect(),
                    ..Series::default()
                };
                let request =
                    Request::new(&[series("pushed", &|time| model.load(PUSHING, time)), series("up", &|_| 1.0)]);
                let response = receiver.call(REMOTE_WRITE, "POST /api/v1/receive", HEADERS, &request.body).await;
                if response.is_ok_and(|response| response.is_success()) {
                    next += timestamps.len() as i64 * INTERVAL;
                }
            }
            tokio::time::sleep(millis(PAUSE)).await;
        }
    }
}
