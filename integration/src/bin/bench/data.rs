//! Puts the samples of the reference workload into blocks and servers.

use crate::servers::{self, Prometheus, SERVER};
use crate::table::number;
use crate::{Run, usage};
use farview_integration::{Farview, remote_write};
use farview_model::time::unix_millis;
use farview_model::{Series, TimeRange};
use farview_workload::blocks::{windows, write_series};
use farview_workload::remote_write::Request;
use farview_workload::{DAY, HOUR, MINUTE, Mesh};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// The time in ms at which data begin that need not be recent. It is the start of one of the compactor's periods of two weeks.
pub(crate) const PAST: i64 = 1_440 * 14 * DAY;
/// Number of samples after which a request is sent.
const BATCH: usize = 200_000;
/// The same for series. Prometheus refuses a request of more than 32 MiB.
const MAX_SERIES: usize = 10_000;

/// Returns the time in ms.
pub(crate) fn now() -> i64 {
    unix_millis(SystemTime::now())
}

/// Returns the range of `length` ms that ends before `end`.
pub(crate) fn before(end: i64, length: i64) -> TimeRange {
    TimeRange::new(end - length, end - 1)
}

/// Describes the number of series that have a sample shortly before `time`, in ms.
pub(crate) fn active_series(mesh: Mesh, time: i64) -> String {
    format!("{} active series", (mesh.series(0, before(time, mesh.interval)).count() + 50) / 100 * 100)
}

/// Describes the amount of data, for the note of a table.
pub(crate) fn describe(mesh: Mesh, range: TimeRange) -> String {
    let (unit, name) = match range.maxt + 1 - range.mint {
        length if length > 2 * DAY => (DAY, "days"),
        length if length > HOUR => (HOUR, "hours"),
        _ => (MINUTE, "minutes"),
    };
    let length = number(((range.maxt + 1 - range.mint) / unit) as f64);
    format!("{}, {length} {name}.", active_series(mesh, range.maxt))
}

/// The samples of one Prometheus server.
#[derive(Clone)]
pub(crate) struct Replica {
    mesh: Mesh,
    number: usize,
    /// The results of recording rules.
    recorded: Arc<[Series]>,
}

impl Replica {
    pub(crate) fn new(mesh: Mesh, number: usize) -> Self {
        Self { mesh, number, recorded: Arc::new([]) }
    }

    pub(crate) fn with_recorded(self, recorded: Arc<[Series]>) -> Self {
        Self { recorded, ..self }
    }

    fn series(&self, range: TimeRange) -> impl Iterator<Item = Series> {
        let recorded = self.recorded.iter().filter_map(move |all| {
            let part = all.timestamps.partition_point(|t| *t < range.mint)
                ..all.timestamps.partition_point(|t| *t <= range.maxt);
            let timestamps = all.timestamps[part.clone()].to_vec();
            let values = all.values[part].to_vec();
            (!values.is_empty()).then(|| Series {
                labels: all.labels.clone(),
                timestamps,
                values,
                histograms: Vec::new(),
            })
        });
        self.mesh.series(self.number, range).chain(recorded)
    }

    /// Writes blocks of two hours into `folder`, and returns their paths in the order of time.
    pub(crate) async fn write_blocks(&self, folder: &Path, range: TimeRange) -> anyhow::Result<Vec<PathBuf>> {
        let write = async |window| {
            let this = self.clone();
            let folder = folder.to_owned();
            let task = tokio::task::spawn_blocking(move || {
                let labels = [SERVER, ("replica", &this.number.to_string())];
                // Generic functions are compiled into this program, which is not optimised.
                let meta = if this.recorded.is_empty() {
                    this.mesh.write_blocks(&folder, &labels, this.number, window, 2 * HOUR)?.remove(0)
                } else {
                    write_series(&folder, &labels, window, this.series(window))?
                };
                Ok(folder.join(meta.ulid.to_string()))
            });
            task.await?
        };
        let threads = std::thread::available_parallelism()?.get().min(4);
        stream::iter(windows(range, 2 * HOUR)).map(write).buffered(threads).try_collect().await
    }

    /// Sends the floats in `range` by remote write. Each request has up to `window` ms of its series, which is much faster than the
    /// requests of a real sender.
    async fn load(&self, url: &str, range: TimeRange, window: i64, at_a_time: usize) -> anyhow::Result<()> {
        let this = self.clone();
        let (sender, mut requests) = tokio::sync::mpsc::channel(2);
        let encoder = tokio::task::spawn_blocking(move || {
            for window in windows(range, window) {
                for request in batches(this.series(window).filter(|series| series.histograms.is_empty())) {
                    if sender.blocking_send(request).is_err() {
                        return;
                    }
                }
            }
        });
        let posts = stream::poll_fn(|context| requests.poll_recv(context)).map(|it| remote_write::post(url, &[], it));
        posts.buffer_unordered(at_a_time).try_collect::<()>().await?;
        Ok(encoder.await?)
    }

    /// Starts a Prometheus with `blocks`, and with the samples of `head` in memory. [`Prometheus::start`] describes `config`.
    pub(crate) async fn prometheus(
        &self,
        run: &Run,
        dir: &Path,
        blocks: &[PathBuf],
        head: TimeRange,
        config: Value,
    ) -> anyhow::Result<Prometheus> {
        let prometheus = Prometheus::start(run, dir, self.number, blocks, config).await?;
        // Prometheus rejects samples that are out of order, or an hour older than its newest one.
        self.load(&servers::write_url(&prometheus.process), head, 30 * MINUTE, 1).await?;
        Ok(prometheus)
    }

    /// Starts a VictoriaMetrics with the floats in `range`.
    pub(crate) async fn victoria(&self, run: &Run, dir: &Path, range: TimeRange) -> anyhow::Result<Farview> {
        let victoria = servers::victoria(run, dir).await?;
        self.load(&servers::write_url(&victoria), range, DAY, 3).await?;
        servers::flush(&victoria).await?;
        usage::idle(&Vec::from_iter(victoria.pid())).await?;
        Ok(victoria)
    }
}

/// Encodes series as requests of a limited size.
pub(crate) fn batches(mut series: impl Iterator<Item = Series>) -> impl Iterator<Item = Request> {
    std::iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut samples = 0;
        while samples < BATCH
            && batch.len() < MAX_SERIES
            && let Some(one) = series.next()
        {
            samples += one.timestamps.len();
            batch.push(one);
        }
        (!batch.is_empty()).then(|| Request::new(&batch))
    })
}
