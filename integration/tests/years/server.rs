//! A Prometheus server with its sidecar, and the record of the samples that it has accepted.

use crate::bucket::{Line, Storage};
use crate::samples::{INTERVAL, Sample, Sums, next_after};
use crate::tsdb::Tsdb;
use crate::{DAY, HOUR};
use farview_block::{Shipper, ShipperConfig, ShipperMetrics, Source};
use farview_model::{Labels, TimeRange};
use farview_storeapi::{Component, EndpointInfo, Extent, Holding, StoreInfo, TsdbInfo};
use rand::Rng;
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
    pub(crate) cluster: &'static str,
    pub(crate) replica: String,
    /// Value of a third external label, which changes now and then.
    pub(crate) generation: u32,
    pub(crate) flags: Flags,
    /// Whether Prometheus has an `out_of_order_time_window`.
    pub(crate) accepts_late: bool,
    pub(crate) line: Line,
    /// Difference between the clock of the machine and the right time, ms.
    pub(crate) clock_error: i64,
    /// Time until which the samples of the series `pushed` are held back by their sender.
    pub(crate) delayed_until: i64,
    /// Time until which query services cannot reach the sidecar.
    pub(crate) unreachable_until: i64,
    /// The addresses that it had before its external labels changed during an outage. Query services cannot recognize it at a new address.
    pub(crate) addresses_with_old_labels: Vec<String>,
    /// All samples that Prometheus has accepted.
    pub(crate) accepted: Sums,
    /// The accepted samples, without those that were deleted before the sidecar could upload them.
    pub(crate) required: Sums,
    /// The samples that were in blocks when the shipper reported that nothing is left to upload.
    shipped: Sums,
    pub(crate) tsdb: Tsdb,
    shipper: Option<Shipper>,
    delayed: Vec<Sample>,
    next_scrape: i64,
    stopped_until: i64,
    starts: u32,
    storage: Arc<Storage>,
}

impl Server {
    /// Starts a sidecar beside a Prometheus that has run for `age` ms.
    pub(crate) fn new(
        storage: &Arc<Storage>,
        cluster: &'static str,
        replica: usize,
        age: i64,
        random: &mut StdRng,
    ) -> Self {
        let now = storage.now();
        let mut server = Self {
            cluster,
            replica: format!("r{replica}"),
            generation: 0,
            flags: Flags::choose(random),
            accepts_late: random.random_bool(0.6),
            line: Line::new(storage),
            clock_error: 0,
            delayed_until: 0,
            unreachable_until: 0,
            addresses_with_old_labels: Vec::new(),
            accepted: Sums::default(),
            required: Sums::default(),
            shipped: Sums::default(),
            tsdb: Tsdb::new(random.random()),
            shipper: None,
            delayed: Vec::new(),
            next_scrape: next_after(now - age),
            stopped_until: 0,
            starts: 0,
            storage: Arc::clone(storage),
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
        Labels::from_pairs([("cluster", self.cluster), ("generation", &generation), ("replica", &self.replica)])
    }

    /// Returns the addresses that the pod has had, the current one first. Each start changes it.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = String> {
        (0..=self.starts).rev().map(|start| format!("{}-{}-{start}:10901", self.cluster, self.replica))
    }

    pub(crate) fn address(&self) -> String {
        self.addresses().next().unwrap()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.storage.now() >= self.stopped_until
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.stopped_until == i64::MAX
    }

    pub(crate) fn is_reachable(&self) -> bool {
        self.is_running() && self.storage.now() >= self.unreachable_until
    }

    fn clock(&self) -> i64 {
        self.storage.now() + self.clock_error
    }

    /// Returns the announcement of the sidecar.
    pub(crate) fn info(&self) -> EndpointInfo {
        let oldest = self.tsdb.samples().map(|(time, _)| time).min();
        let range = TimeRange::new(oldest.unwrap_or(self.clock()), i64::MAX);
        let tsdbs = vec![TsdbInfo { labels: self.labels(), range }];
        let mut extents = Vec::from_iter(self.tsdb.blocks.iter().map(|block| Extent::raw(block.meta.range())));
        let head = extents.iter().map(|block| block.range.maxt + 1).max().unwrap_or(range.mint);
        let open_from = if self.accepts_late { range.mint - LATE_WINDOW } else { head };
        extents.push(Extent::raw(TimeRange::new(open_from, i64::MAX)));
        EndpointInfo {
            leaf: Some(vec![Holding { labels: self.labels(), extents }]),
            label_sets: vec![self.labels()],
            component: Component::SIDECAR.to_owned(),
            store: Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs }),
            instance_id: self.address(),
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
            }
        }
    }

    fn accept(&mut self, sample: Sample, append: fn(&mut Tsdb, Sample)) {
        append(&mut self.tsdb, sample);
        self.accepted.insert(sample);
        self.required.insert(sample);
    }

    /// Lets the sender repeat its samples of the last `duration` ms.
    pub(crate) fn repeat(&mut self, duration: i64) {
        let samples = (1..=duration / INTERVAL).map(|back| (self.next_scrape - back * INTERVAL, 0));
        self.delayed.extend(samples.filter(|sample| self.accepted.contains(*sample)));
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
        samples.filter(|sample| !self.shipped.contains(*sample)).for_each(|sample| self.required.remove(sample));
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
        self.starts += 1;
        self.stopped_until = self.storage.now().saturating_add(duration);
        if !self.is_removed() && self.next_scrape < self.clock() + duration {
            self.next_scrape = next_after(self.clock() + duration);
        }
    }

    pub(crate) fn lose_disk(&mut self, seed: u64) {
        let old = std::mem::replace(&mut self.tsdb, Tsdb::new(seed));
        self.lose(old.samples());
    }

    pub(crate) fn lose_state_file(&self) {
        // There is none before the first pass.
        let _ = std::fs::remove_file(self.tsdb.folder.path().join(STATE_FILE));
    }
}
