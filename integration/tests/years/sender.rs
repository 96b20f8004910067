//! A cluster that pushes its samples to the receivers, and repeats them until they are acknowledged.

use crate::DAY;
use crate::samples::{INTERVAL, Record, Sample, next_after};
use crate::service::{REMOTE_WRITE, Service};
use crate::site::Site;
use farview_model::TimeRange;
use farview_workload::remote_write::Request;
use std::collections::BTreeSet;

pub(crate) const CLUSTER: &str = "edge";
/// Age at which the sender gives up a sample, ms.
pub(crate) const MAX_AGE: i64 = 2 * DAY;
/// The part of each day in which the cluster runs, ms. The blocks of receivers take most of the time of a simulation.
const SHIFT: i64 = DAY / 6;
pub(crate) const HEADERS: &str = "Content-Type: application/x-protobuf\r\nContent-Encoding: snappy\r\n";

pub(crate) struct Sender {
    /// Samples count as accepted when they are sent, and as required when they are acknowledged.
    pub(crate) record: Record,
    /// The time at which each request ended, and the times of its samples.
    pub(crate) requests: Vec<(i64, TimeRange)>,
    queue: BTreeSet<Sample>,
    next_scrape: i64,
}

impl Sender {
    pub(crate) fn new(now: i64) -> Self {
        let record = Record::new(CLUSTER, String::new());
        Self { record, requests: Vec::new(), queue: BTreeSet::new(), next_scrape: next_after(now) }
    }

    /// Sends the samples up to the present, to one receiver after the other. Returns the last refusal if none has acknowledged them.
    pub(crate) async fn push(&mut self, site: &Site, receivers: &[&Service]) -> anyhow::Result<Option<String>> {
        let now = site.clock.now();
        while self.next_scrape <= now {
            if self.next_scrape % DAY < SHIFT {
                self.queue.extend([(self.next_scrape, 0), (self.next_scrape, 1)]);
            }
            self.next_scrape += INTERVAL;
        }
        self.queue.retain(|(time, _)| now - time < MAX_AGE);
        let (Some(first), Some(last)) = (self.queue.first(), self.queue.last()) else { return Ok(None) };
        let range = TimeRange::new(first.0, last.0);
        let request = Request::new(&site.pods.series(&self.queue));
        let mut refusal = None;
        for receiver in receivers {
            for &sample in &self.queue {
                if self.record.accepted.contains(sample) {
                    self.record.late.insert(sample);
                }
                self.record.accepted.insert(sample);
            }
            let response = receiver.call(REMOTE_WRITE, "POST /api/v1/receive", HEADERS, &request.body).await?;
            self.requests.push((site.clock.now(), range));
            if response.is_success() {
                std::mem::take(&mut self.queue).into_iter().for_each(|sample| self.record.required.insert(sample));
                return Ok(None);
            }
            refusal = Some(String::from_utf8(response.body)?);
        }
        Ok(refusal)
    }
}
