//! Finds out when queries have the results of an evaluation, so that the rules that read them can go on.
//!
//! The results are not taken from the memory of the ruler, because only the query service knows which labels they get and which other
//! sources have series of the same name.

use crate::client::{Client, Query};
use farview_model::{Labels, Matcher, is_stale_nan};
use farview_rules::Sample;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time to wait for the results. Afterwards, each pass asks once.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Time after which a part of the series is enough. Deduplication or relabelling may have removed the others.
const MAX_SPREAD: Duration = Duration::from_secs(3);

pub(super) struct Probe {
    /// A query that counts the series that are up to date.
    text: String,
    expected: f64,
    /// Whether there are only stale markers. Another rule may have taken over their series.
    is_optional: bool,
    t: i64,
    written: Instant,
}

impl Probe {
    /// Returns `None` if there are no samples. They all have the same time.
    pub(super) fn of(samples: &[Sample], external: &Labels) -> Option<Self> {
        let t = samples.first()?.t;
        let selector = |labels: &Labels| {
            let own = labels.iter().filter(|(name, _)| external.get(name).is_none()).chain(external.iter());
            let matchers: Vec<String> = own.map(|(name, value)| Matcher::equal(name, value).to_string()).collect();
            format!("{{{}}}", matchers.join(","))
        };
        let (stale, fresh): (Vec<&Sample>, Vec<&Sample>) =
            samples.iter().partition(|sample| is_stale_nan(sample.value));
        let (mut terms, mut expected) = (Vec::new(), 0);
        for fresh in fresh.chunk_by(|a, b| a.labels.metric_name() == b.labels.metric_name()).take(1) {
            let first = &fresh[0].labels;
            let common = first.only(|name| fresh.iter().all(|sample| sample.labels.get(name) == first.get(name)));
            terms.push(format!("count(timestamp({}) > {})", selector(&common), (t as f64 - 0.5) / 1_000.0));
            expected += fresh.len();
        }
        if let Some(stale) = stale.first() {
            terms.push(format!("count(absent({}))", selector(&stale.labels)));
            expected += 1;
        }
        let terms: Vec<String> = terms.iter().map(|term| format!("({term} or vector(0))")).collect();
        Some(Self {
            text: terms.join(" + "),
            expected: expected as f64,
            is_optional: fresh.is_empty(),
            t,
            written: Instant::now(),
        })
    }

    /// Returns whether queries have the samples.
    pub(super) async fn wait(&self, client: &Client) -> bool {
        loop {
            let age = self.written.elapsed();
            if age < MAX_WAIT {
                sleep((age / 2).clamp(Duration::from_millis(60), Duration::from_millis(300))).await;
            }
            let Ok(answer) = client.query(Query::instant("probe", &self.text, self.t)).await else { return false };
            let found = answer.samples.first().map_or(0.0, |sample| sample.value);
            if found >= self.expected || (found > 0.0 || self.is_optional) && age > MAX_SPREAD {
                return true;
            }
            if age >= MAX_WAIT {
                return false;
            }
        }
    }
}
