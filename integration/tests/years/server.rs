//! A Prometheus server with its sidecar, and the record of the samples that it has accepted.

use crate::bucket::Line;
use crate::samples::{INTERVAL, Record, Sample, Sums, next_after};
use crate::service::Service;
use crate::sidecar::{Sidecar, View};
use crate::site::Site;
use crate::tsdb::Tsdb;
use crate::{DAY, HOUR};
use farview_block::{BlockMeta, Shipper, ShipperConfig, ShipperMetrics, Source};
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Component, EndpointInfo, Extent, Holding, StoreInfo, TsdbInfo};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::sync::Arc;

const STATE_FILE: &str = "thanos.shipper.json";
/// `out_of_order_time_window`, ms. It is longer than any delay of a sender.
const LATE_WINDOW: i64 = 60 * DAY;

/// Flags of Prometheus and the sidecar.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flags {
    retention: i64,
    /// `--storage.tsdb.allow-overlapping-compaction`
    merges_overlaps: bool,
    /// Whether Prometheus compacts blocks. Beside a sidecar, it waits for their upload.
    compacts: bool,
    upload_compacted: bool,
    flush_on_shutdown: bool,
}

impl Flags {
    pub(crate) fn choose(random: &mut StdRng) -> Self {
        let compacts = random.random_bool(0.25);
        Self {
            retention: if compacts { 15 * DAY } else { *[6 * HOUR, DAY, 3 * DAY].choose(random).unwrap() },
            merges_overlaps: compacts || random.random(),
            compacts,
            upload_compacted: compacts || random.random_bool(0.3),
            flush_on_shutdown: random.random(),
        }
    }
}

pub(crate) struct Server {
    pub(crate) record: Record,
    /// Value of a third external label, which changes now and then.
    generation: u32,
    pub(crate) flags: Flags,
    /// Whether Prometheus has an `out_of_order_time_window`.
    pub(crate) accepts_late: bool,
    pub(crate) line: Line,
    /// Difference between the clock of the machine and the right time, ms.
    pub(crate) clock_error: i64,
    /// Time until which the samples of the series `pushed` are held back by their sender.
    pub(crate) delayed_until: i64,
    /// The gRPC server of the sidecar, while the pod runs.
    pub(crate) service: Option<Service>,
    /// The addresses that the pod has had. Each start adds one.
    addresses: Vec<String>,
    /// The addresses that an operator has to declare gone for good.
    pub(crate) undeclared: Vec<String>,
    sidecar: Sidecar,
    /// The samples that were in blocks when the shipper reported that nothing is left to upload.
    shipped: Sums,
    pub(crate) tsdb: Tsdb,
    shipper: Option<Shipper>,
    delayed: Vec<Sample>,
    next_scrape: i64,
    stopped_until: i64,
    site: Arc<Site>,
}

impl Server {
    /// Starts a sidecar beside a Prometheus that has run for `age` ms.
    pub(crate) fn new(site: &Arc<Site>, cluster: &'static str, replica: usize, age: i64, random: &mut StdRng) -> Self {
        let now = site.clock.now();
        let mut server = Self {
            record: Record::new(cluster, format!("r{replica}")),
            generation: 0,
            flags: Flags::choose(random),
            accepts_late: random.random_bool(0.6),
            line: Line::new(&site.storage),
            clock_error: 0,
            delayed_until: 0,
            service: None,
            addresses: Vec::new(),
            undeclared: Vec::new(),
            sidecar: Sidecar::default(),
            shipped: Sums::default(),
            tsdb: Tsdb::new(random.random(), &site.pods),
            shipper: None,
            delayed: Vec::new(),
            next_scrape: next_after(now - age),
            stopped_until: 0,
            site: Arc::clone(site),
        };
        server.scrape();
        if server.flags.compacts {
            server.tsdb.compact(now);
        }
        server.expire();
        server
    }

    pub(crate) fn labels(&self) -> Labels {
        let generation = self.generation.to_string();
        Labels::from_pairs([
            ("cluster", self.record.cluster),
            ("generation", &generation),
            ("replica", &self.record.replica),
        ])
    }

    /// Changes an external label. Query services cannot recognize the server later if they do not see the change.
    pub(crate) fn relabel(&mut self) {
        self.generation += 1;
        if !self.is_reachable() {
            self.undeclared.clone_from(&self.addresses);
        }
        self.publish();
    }

    fn is_running(&self) -> bool {
        self.site.clock.now() >= self.stopped_until
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.stopped_until == i64::MAX
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.service.as_ref().is_some_and(|service| !service.is_impaired())
    }

    /// Returns whether query services cannot know all of its samples.
    pub(crate) fn has_recent_fault(&self) -> bool {
        !self.undeclared.is_empty() || !self.is_removed() && !self.is_reachable()
    }

    /// Returns the times of its uploaded blocks, unless it may have late samples for them.
    pub(crate) fn uploaded_completely(&self) -> TimeRange {
        let uploads = self.site.storage.uploads.lock();
        let labels = self.labels();
        let own = uploads.iter().filter(|upload| upload.labels == labels && !self.accepts_late);
        own.fold(TimeRange::EMPTY, |range, upload| range.union(upload.range))
    }

    /// Starts the gRPC server if the pod has started.
    pub(crate) async fn serve(&mut self) {
        if self.service.is_none() && self.shipper.is_some() {
            self.publish();
            let service = self.sidecar.start(&self.site, self.record.cluster).await;
            self.addresses.push(service.address());
            self.sidecar.0.lock().info.instance_id = service.address();
            self.service = Some(service);
        }
    }

    fn publish(&self) {
        *self.sidecar.0.lock() = View { info: self.info(), series: self.tsdb.series() };
    }

    fn clock(&self) -> i64 {
        self.site.clock.now() + self.clock_error
    }

    /// Returns the announcement of the sidecar.
    fn info(&self) -> EndpointInfo {
        let oldest = self.tsdb.samples().map(|(time, _)| time).min();
        let range = TimeRange::new(oldest.unwrap_or(self.clock()), i64::MAX);
        let tsdbs = vec![TsdbInfo { labels: self.labels(), range }];
        let extent = |meta: &BlockMeta| Extent {
            sources: meta.compaction.sources.iter().map(ToString::to_string).collect(),
            ..Extent::raw(meta.range())
        };
        let mut extents = Vec::from_iter(self.tsdb.blocks.iter().map(|block| extent(&block.meta)));
        let head = extents.iter().map(|block| block.range.maxt + 1).max().unwrap_or(range.mint);
        let open_from = if self.accepts_late { range.mint - LATE_WINDOW } else { head };
        extents.push(Extent::raw(TimeRange::new(open_from, i64::MAX)));
        EndpointInfo {
            leaf: Some(vec![Holding { labels: self.labels(), extents }]),
            label_sets: vec![self.labels()],
            component: Component::SIDECAR.to_owned(),
            store: Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs }),
            instance_id: self.addresses.last().cloned().unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..EndpointInfo::default()
        }
    }

    /// Does the work of Prometheus and the sidecar up to the present.
    pub(crate) async fn run(&mut self) -> anyhow::Result<()> {
        if !self.is_running() {
            return Ok(());
        }
        self.scrape();
        // Prometheus merges overlapping blocks before a sidecar can see them.
        if self.flags.merges_overlaps {
            self.tsdb.merge_overlaps(self.clock());
        }
        let has_fault = self.line.fault().is_some();
        let mut shipper = self.shipper.take().unwrap_or_else(|| self.new_shipper());
        let result = shipper.pass(&self.labels()).await;
        match result {
            Ok(_) => {
                self.record_upload(&shipper);
                if self.flags.compacts {
                    self.tsdb.compact(self.clock());
                }
            }
            Err(error) => anyhow::ensure!(has_fault, "{} cannot upload over a working line: {error}", self.labels()),
        }
        self.shipper = Some(shipper);
        self.expire();
        self.publish();
        Ok(())
    }

    fn scrape(&mut self) {
        // After its clock was set back, Prometheus refuses samples until the clock has passed the newest one.
        while self.next_scrape <= self.clock() {
            let time = self.next_scrape;
            self.next_scrape += INTERVAL;
            self.accept((time, 1), Tsdb::append);
            if time < self.delayed_until {
                self.delayed.push((time, 0));
                continue;
            }
            self.accept((time, 0), Tsdb::append);
            // The sender needs some time for its backlog, so that late samples for the same hours arrive in several blocks.
            for _ in 0..7 {
                let Some(sample) = self.delayed.pop() else { break };
                self.accept(sample, Tsdb::append_late);
                self.record.late.insert(sample);
            }
        }
    }

    fn accept(&mut self, sample: Sample, append: fn(&mut Tsdb, Sample)) {
        append(&mut self.tsdb, sample);
        self.record.accepted.insert(sample);
        self.record.required.insert(sample);
    }

    /// Lets the sender repeat its samples of the last `duration` ms.
    pub(crate) fn repeat(&mut self, duration: i64) {
        let samples = (1..=duration / INTERVAL).map(|back| (self.next_scrape - back * INTERVAL, 0));
        self.delayed.extend(samples.filter(|sample| self.record.accepted.contains(*sample)));
    }

    /// Records that the bucket has all blocks, except those that the shipper names.
    fn record_upload(&mut self, shipper: &Shipper) {
        let blocks =
            self.tsdb.blocks.iter().filter(|block| shipper.left_out().all(|left| left.block != block.meta.ulid));
        blocks.flat_map(|block| &block.samples).for_each(|sample| self.shipped.insert(*sample));
    }

    fn expire(&mut self) {
        let expired = self.tsdb.expire(self.flags.retention);
        self.lose(expired.into_iter().flat_map(|block| block.samples));
    }

    fn lose(&mut self, samples: impl Iterator<Item = Sample>) {
        samples.filter(|sample| !self.shipped.contains(*sample)).for_each(|sample| self.record.required.remove(sample));
    }

    fn new_shipper(&self) -> Shipper {
        let config = ShipperConfig {
            folder: self.tsdb.folder.path().to_owned(),
            state_file: Some(STATE_FILE.to_owned()),
            upload_compacted: self.flags.upload_compacted,
            allow_out_of_order: false,
            skip_corrupted: false,
            concurrency: 1,
            hash: false,
            reencode: false,
            source: Source(Source::SIDECAR.to_owned()),
        };
        Shipper::new(self.line.bucket(), config, ShipperMetrics::default())
    }

    /// Stops the pod for `duration` ms. `i64::MAX` removes it.
    pub(crate) async fn stop(&mut self, duration: i64) {
        if self.flags.flush_on_shutdown {
            let (snapshot, head) = self.tsdb.snapshot(self.clock());
            let mut shipper =
                self.shipper.take().unwrap_or_else(|| self.new_shipper()).for_snapshot(snapshot.path().to_owned());
            if shipper.pass(&self.labels()).await.is_ok() {
                self.record_upload(&shipper);
                head.into_iter().for_each(|sample| self.shipped.insert(sample));
            }
        }
        self.shipper = None;
        self.service = None;
        self.stopped_until = self.site.clock.now().saturating_add(duration);
        if self.is_removed() {
            self.undeclared.clone_from(&self.addresses);
        } else if self.next_scrape < self.clock() + duration {
            self.next_scrape = next_after(self.clock() + duration);
        }
    }

    pub(crate) fn lose_disk(&mut self, seed: u64) {
        let old = std::mem::replace(&mut self.tsdb, Tsdb::new(seed, &self.site.pods));
        self.lose(old.samples());
    }

    pub(crate) fn lose_state_file(&self) {
        // There is none before the first pass.
        let _ = std::fs::remove_file(self.tsdb.folder.path().join(STATE_FILE));
    }
}
