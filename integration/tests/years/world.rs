//! An installation, and the steps in which its time passes.

use crate::bucket::{Line, Storage};
use crate::compactors::{Compactors, choose_retention};
use crate::query::{Query, Request};
use crate::samples::EPOCH;
use crate::server::Server;
use crate::store::Store;
use crate::{DAY, HOUR, MINUTE, check};
use anyhow::{Context, ensure};
use farview_block::{BlockMeta, Fetched, MetaFetcher};
use farview_model::TimeRange;
use farview_model::time::rfc3339;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

/// Raw, 5m and 1h, ms.
pub(crate) const RESOLUTIONS: [i64; 3] = [0, 5 * MINUTE, HOUR];
pub(crate) const CLUSTERS: [&str; 2] = ["east", "west"];
/// Maximum duration of a fault, ms.
pub(crate) const LONGEST_FAULT: i64 = 18 * DAY;

pub(crate) struct World {
    pub(crate) storage: Arc<Storage>,
    pub(crate) random: StdRng,
    /// All servers that have ever run.
    pub(crate) servers: Vec<Server>,
    pub(crate) compactors: Compactors,
    pub(crate) stores: Vec<Store>,
    /// Addresses of the stores that stopped while another one had other blocks. Query services cannot know that both had the same bucket.
    pub(crate) differing_stores: Vec<String>,
    pub(crate) queries: Vec<Query>,
    /// Time before which no compactor runs.
    pub(crate) compactors_from: i64,
    /// Time at which the events end.
    end: i64,
    log: Vec<String>,
    answers: usize,
    complete_answers: usize,
}

impl World {
    pub(crate) fn new(seed: u64, duration: i64) -> Self {
        let (storage, mut random) = (Arc::new(Storage::default()), StdRng::seed_from_u64(seed));
        storage.advance(EPOCH + random.random_range(11 * DAY..25 * DAY));
        let server = |(number, cluster)| {
            let age = random.random_range(-10 * DAY..10 * DAY).max(0);
            Server::new(&storage, cluster, number, age, &mut random)
        };
        let servers = [CLUSTERS[0], CLUSTERS[0], CLUSTERS[1]].into_iter().enumerate().map(server).collect();
        let delay = if random.random_bool(0.3) { random.random_range(0..duration.min(100 * DAY)) } else { 0 };
        Self {
            servers,
            compactors: Compactors::new(&storage, choose_retention(&mut random), random.random_bool(0.25)),
            stores: vec![Store::start(&storage, None)],
            differing_stores: Vec::new(),
            queries: vec![Query::start(None, storage.time())],
            compactors_from: storage.now() + delay,
            end: storage.now() + duration,
            log: Vec::new(),
            answers: 0,
            complete_answers: 0,
            storage,
            random,
        }
    }

    pub(crate) fn now(&self) -> i64 {
        self.storage.now()
    }

    /// Returns a duration between `min` and `max`. All orders of magnitude are equally likely.
    pub(crate) fn duration(&mut self, min: i64, max: i64) -> i64 {
        self.random.random_range((min as f64).ln()..(max as f64).ln()).exp() as i64
    }

    /// Runs the installation with events, and then without them until it must have recovered.
    pub(crate) async fn run(&mut self) -> anyhow::Result<()> {
        self.step(0).await?;
        while self.now() < self.end {
            if self.random.random_bool(0.4)
                && let Some(event) = self.event().await?
            {
                self.log.push(format!("{} {event}", rfc3339(self.now())));
                // Services notice a change within seconds, however long the next step is.
                self.sync_stores().await;
                self.observe().await;
            }
            let shortest = if self.random.random_bool(0.2) { 1_000 } else { 2 * HOUR };
            let duration = self.duration(shortest, 2 * DAY);
            self.step(duration).await?;
        }
        while self.now() < self.end + LONGEST_FAULT + 6 * DAY {
            self.step(2 * DAY).await?;
        }
        self.check_recovery().await
    }

    async fn step(&mut self, duration: i64) -> anyhow::Result<()> {
        self.storage.advance(duration);
        tokio::time::advance(std::time::Duration::from_millis(duration as u64)).await;
        for server in &mut self.servers {
            server.run().await?;
        }
        if self.compactors.members.is_empty() && self.now() >= self.compactors_from {
            self.compactors.start(self.random.random_range(1..=2));
        }
        // Stores list the bucket every few minutes, so they do not always know the last results of the compactors.
        let stores_first = self.random.random();
        if stores_first {
            self.sync_stores().await;
        }
        self.compactors.run(self.random.random()).await.context("a compactor failed")?;
        if !stores_first {
            self.sync_stores().await;
        }
        self.observe().await;
        for resolution in 0..RESOLUTIONS.len() {
            self.check(resolution, TimeRange::new(EPOCH, self.now() + LONGEST_FAULT)).await?;
        }
        // A warning about other times must not be the only one for missing samples.
        let start = self.now() - self.duration(HOUR, self.now() - EPOCH);
        let (range, resolution) =
            (TimeRange::new(start, start + self.duration(HOUR, 7 * DAY)), self.random.random_range(0..3));
        self.check(resolution, range).await.map(drop)
    }

    async fn observe(&mut self) {
        for query in &mut self.queries {
            query.observe(&self.servers, &self.stores, &self.storage).await;
        }
    }

    async fn sync_stores(&mut self) {
        for store in &mut self.stores {
            store.process.sync().await;
        }
    }

    /// Queries the whole hours of a time range and checks the answer. Returns its warnings.
    async fn check(&mut self, resolution: usize, range: TimeRange) -> anyhow::Result<Vec<String>> {
        let request = Request {
            range: TimeRange::new(range.mint / HOUR * HOUR, range.maxt / HOUR * HOUR + HOUR - 1),
            resolution: RESOLUTIONS[resolution],
            deduplicates: self.compactors.deduplicates || self.random.random(),
        };
        let query = &self.queries[self.random.random_range(0..self.queries.len())];
        let answer = query.ask(&request, &self.servers, &self.stores, &self.storage).await?;
        self.answers += 1;
        self.complete_answers += usize::from(answer.missing.is_empty());
        check::compare(&request, &answer, &self.servers, self.compactors.kept_from(resolution))
            .with_context(|| format!("at {}, {request}", rfc3339(self.now())))?;
        Ok(answer.missing.into_iter().map(|(_, text)| text).collect())
    }

    /// Checks that the installation did not pass by warning about everything, or by keeping everything.
    async fn check_recovery(&mut self) -> anyhow::Result<()> {
        self.confirm_removals();
        for resolution in 0..RESOLUTIONS.len() {
            let warnings = self.check(resolution, TimeRange::new(EPOCH, self.now())).await?;
            ensure!(warnings.is_empty(), "answers have warnings long after the last fault: {warnings:?}");
        }
        let fetched = self.blocks().await;
        for block in fetched.blocks.values().filter(|block| block.deletion.is_none()) {
            let (meta, age) = (&block.meta, self.now() - block.meta.max_time);
            let retention = self.compactors.retention[RESOLUTIONS.binary_search(&meta.resolution()).unwrap()];
            let is_overdue = retention > 0 && age > retention + 20 * DAY && meta.stats.num_series > 0;
            ensure!(
                !is_overdue || is_partly_downsampled(meta, &fetched),
                "block {} is kept for {} days",
                meta.ulid,
                age / DAY
            );
        }
        Ok(())
    }

    pub(crate) async fn blocks(&self) -> Fetched {
        MetaFetcher::new(Line::new(&self.storage).bucket(), None, 1).fetch().await.unwrap()
    }

    pub(crate) fn summary(&self) -> String {
        format!("{} events, {} answers, {} of them complete", self.log.len(), self.answers, self.complete_answers)
    }

    /// Returns the events, the settings and the blocks, for the analysis of a failure.
    pub(crate) async fn report(&self) -> String {
        let mut text = self.log.join("\n");
        let hours = self.compactors.retention.map(|period| period / HOUR);
        writeln!(text, "\nretention {hours:?} h, deduplication {}", self.compactors.deduplicates).unwrap();
        self.servers.iter().for_each(|server| {
            writeln!(text, "{} {:?}, late samples {}", server.labels(), server.flags, server.accepts_late).unwrap();
        });
        for (id, block) in &self.blocks().await.blocks {
            let meta = &block.meta;
            let (from, to, sources) = (rfc3339(meta.min_time), rfc3339(meta.max_time), meta.compaction.sources.len());
            let (labels, minutes) = (meta.external_labels(), meta.resolution() / MINUTE);
            let excluded = if block.objects.no_compact_mark.is_some() { ", no-compact" } else { "" };
            let marked = block.deletion.map(|time| format!(", marked {}", rfc3339(time))).unwrap_or_default();
            let (labels, created) = (labels.labels(), rfc3339(id.time()));
            writeln!(
                text,
                "{id} {labels} {minutes}m {from} {to}, {sources} sources, created {created}{excluded}{marked}"
            )
            .unwrap();
        }
        text
    }
}

/// Returns whether coarser blocks have some, but not all sources of a block. The compactor keeps such a block, because downsampling it would
/// count samples twice.
fn is_partly_downsampled(meta: &BlockMeta, bucket: &Fetched) -> bool {
    let coarser = bucket.blocks.values().filter(|other| other.meta.resolution() > meta.resolution());
    let downsampled: BTreeSet<_> = coarser.flat_map(|other| &other.meta.compaction.sources).collect();
    let sources = &meta.compaction.sources;
    (1..sources.len()).contains(&sources.iter().filter(|source| downsampled.contains(source)).count())
}
