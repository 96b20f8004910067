//! Sends the results that a ruler of Thanos with remote write has left in its write-ahead log.
//!
//! That ruler stops without waiting for its queue, and its log does not tell which results it has sent. Sending all of them again would double
//! their series if a label has changed with the move. So the ruler asks for the last stored result of each series, and sends the later ones.
//!
//! For example, the log has results of `job:errors` until 12:00:30, and queries have them until 11:58:00. The ruler sends the later ones before its own.
//!
//! The invariant: these results are announced as waiting, and the log counts as unread, until a destination has answered for them.

use crate::client::{Client, Failure, Query, selector_text};
use crate::group::Shared;
use crate::results::output::Output;
use crate::results::unsent::UnsentLog;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_prometheus::{WalEntry, WalTail};
use farview_rules::{ALERTS_FOR_STATE, Sample};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Time by which one queue of Thanos may be behind the others, in ms. A sample that arrives twice is stored once.
const QUEUE_LAG: i64 = 10_000;
/// Number of samples that are queued at once.
const BATCH: usize = 10_000;
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Calls `each` with the samples of a log, as far as it can be read. It blocks the thread.
fn read(folder: &Path, mut each: impl FnMut(Sample)) -> std::io::Result<()> {
    let mut series = HashMap::new();
    let mut apply = |entry: WalEntry<'_>| {
        let (number, t, value, histogram) = match entry {
            WalEntry::Series(number, pairs) => {
                let texts =
                    pairs.iter().map(|(name, value)| (String::from_utf8_lossy(name), String::from_utf8_lossy(value)));
                return drop(series.insert(number, Labels::from_pairs(texts)));
            }
            WalEntry::Sample(number, t, Some(value)) => (number, t, value, None),
            WalEntry::Histogram(number, t, histogram) => (number, t, 0.0, Some(Arc::new(histogram.clone()))),
            WalEntry::Sample(..) | WalEntry::Deletion(_) => return,
        };
        series
            .get(&number)
            .into_iter()
            .for_each(|labels| each(Sample { labels: labels.clone(), t, value, histogram: histogram.clone() }));
    };
    WalTail::replay(&folder.join("wal"), &mut apply, &|| Ok(()))?.check_end()
}

/// Reads a log, of which all results may be unsent. It blocks the thread.
fn survey(folder: &Path) -> UnsentLog {
    let mut all = UnsentLog::default();
    let add = |sample: Sample| {
        all.add(&sample);
        if sample.labels.metric_name() == ALERTS_FOR_STATE {
            all.alerts.insert(sample.labels.clone(), sample);
        }
    };
    if let Err(error) = read(folder, add) {
        tracing::error!(
            %error,
            folder = %folder.display(),
            "the write-ahead log of Thanos is damaged; its later results are lost unless Thanos has sent them"
        );
    }
    all
}

/// The last results that queries have of the series in a log. Times are in ms.
#[derive(Default)]
struct Stored {
    /// The labels that the destination adds to each series.
    added: Labels,
    last_times: HashMap<Labels, i64>,
    /// The time that applies to the other series. They have ended, are new, or had other labels.
    others: Option<i64>,
}

impl Stored {
    async fn read(client: &Client, output: &Output, metrics: &BTreeMap<String, TimeRange>) -> Self {
        let any = metrics.keys().find_map(|metric| output.stored_labels(&name_label(metric)));
        let added = any.unwrap_or_default().without(|name| name == METRIC_NAME);
        let mut this = Self { added: added.clone(), ..Self::default() };
        for (required, margin) in [(added, QUEUE_LAG), (Labels::empty(), 0)] {
            for (metric, times) in metrics {
                let name = name_label(metric);
                for sample in last_results(client, &required.with(&name), *times).await {
                    let time = (sample.value * 1_000.0).round() as i64;
                    this.last_times.insert(this.key(&sample.labels.with(&name)), time);
                    this.others = this.others.max(Some(time - margin));
                }
            }
            // Queries may read only one of the destinations. With the same labels, no result can count twice.
            if margin > 0 && this.others.is_some() && output.has_several_destinations() {
                return Self::default();
            }
            if this.others.is_some() {
                break;
            }
        }
        this
    }

    /// A query returns a series without its replica labels.
    fn key(&self, labels: &Labels) -> Labels {
        labels.without(|name| self.added.get(name) == labels.get(name))
    }

    fn lacks(&self, output: &Output, sample: &Sample) -> bool {
        let own = output.stored_labels(&sample.labels).and_then(|labels| self.last_times.get(&self.key(&labels)));
        own.copied().or(self.others) < Some(sample.t)
    }
}

fn name_label(metric: &str) -> Labels {
    Labels::from_pairs([(METRIC_NAME, metric)])
}

/// Returns the series with these labels, each with the time of its last sample in seconds. Waits for a query service.
async fn last_results(client: &Client, labels: &Labels, times: TimeRange) -> Vec<Sample> {
    let matchers = Vec::from_iter(labels.iter().map(|(name, value)| Matcher::equal(name, value)));
    let text = format!("timestamp({})", selector_text(&matchers));
    let lookback = times.maxt - times.mint + QUEUE_LAG;
    loop {
        match client.query(Query { lookback, ..Query::instant("restore", &text, times.maxt) }).await {
            Ok(answer) => return answer.samples,
            Err(Failure::Rejected(_)) => return Vec::new(),
            Err(Failure::Unavailable(_)) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Sends the unsent results of the log in `--data-dir`, if there is one.
pub(crate) async fn send(shared: Arc<Shared>) {
    let folder = shared.history.folder.clone();
    let Some(segments) = farview_member::unread_log(&folder) else { return };
    let path = folder.clone();
    let log = farview_host::blocking(move || survey(&path)).await;
    let metrics = log.waiting.clone();
    *shared.history.unsent_log.lock() = log;
    let stored = Stored::read(&shared.client, &shared.output, &metrics).await;
    let own = Arc::clone(&shared);
    let queue_all = move || {
        let mut batch = Vec::new();
        let mut count = 0;
        let mut ticket = None;
        let mut unsent = UnsentLog::default();
        let queue = |sample| {
            if stored.lacks(&own.output, &sample) {
                count += 1;
                unsent.add(&sample);
                batch.push(sample);
            }
            if batch.len() >= BATCH {
                ticket = own.output.push(std::mem::take(&mut batch), true);
            }
        };
        // The first pass has reported any damage.
        drop(read(&own.history.folder, queue));
        own.history.unsent_log.lock().waiting = unsent.waiting;
        tracing::info!(
            samples = count,
            "sending the last results in the write-ahead log of Thanos; a destination may refuse those that it has"
        );
        own.output.push(batch, true).or(ticket)
    };
    if let Some(ticket) = farview_host::blocking(queue_all).await {
        shared.output.stored(ticket).await;
    }
    shared.history.unsent_log.lock().waiting.clear();
    if let Err(error) = farview_member::mark_log_read(&folder, &segments) {
        tracing::warn!(%error, "cannot mark the write-ahead log of Thanos as sent; remove the folder wal in --data-dir");
    }
}
