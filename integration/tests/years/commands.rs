//! Runs the real commands for buckets in random order, and damages objects in between. Two buckets are behind one query service.
//!
//! Two rules hold after each step:
//!
//! - No command removes the last readable copy of a sample, unless it was told to ([`copies`]).
//! - Each answer has the samples of the [`model`], or says what it lacks ([`answers`]).

mod answers;
mod copies;
mod model;
mod steps;

use crate::bucket::{Line, Storage};
use crate::clock::millis;
use crate::samples::Pods;
use crate::service::Service;
use crate::services::start_query;
use crate::site::Site;
use crate::{DAY, HOUR, temporary_folder};
use anyhow::{Context, ensure};
use farview_block::{BlockId, Inventory};
use farview_model::time::rfc3339_seconds;
use model::Model;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use tempfile::TempDir;

/// The start of a window of 14 days.
const START: i64 = 1_406 * 14 * DAY;
/// Time in which the stores and the query service learn of a change, ms.
const SETTLING: i64 = 25_000;

/// A bucket with one stream.
struct Cluster {
    name: &'static str,
    line: Line,
    backup: Line,
    model: Model,
    /// The model at the time of each backup, and whether that was complete.
    states: Vec<(String, Model, bool)>,
    /// The index of its retention in [`steps::RETENTIONS`].
    retention: usize,
    is_damaged: bool,
    _store: Service,
}

pub(crate) struct Operator {
    site: Arc<Site>,
    random: StdRng,
    clusters: Vec<Cluster>,
    query: Service,
    folder: TempDir,
    /// The end of the uploaded samples, ms.
    uploaded: i64,
    contents: copies::Contents,
    pub(crate) log: Vec<String>,
    /// The number of times that each command has succeeded, and that an answer was complete.
    pub(crate) tally: BTreeMap<&'static str, usize>,
}

impl Operator {
    pub(crate) async fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let site = Site::install(START, Pods::new(seed, DAY, crate::samples::EPOCH + DAY));
        let mut clusters = Vec::new();
        for name in ["dev", "prod"] {
            let [line, backup] = [(); 2].map(|()| Line::new(&Arc::new(Storage::new(&site.clock))));
            let store = Service::machine(&site, "store");
            let data = format!("--data-dir={}", store.disk.path().display());
            let flags = [site.bucket_flag(store.disk.path(), &line), data];
            let flags =
                [&flags[..], &["--sync-block-duration=15s", "--store.deletions-interval=0s"].map(str::to_owned)]
                    .concat();
            let _store = store.start::<farview_store::App>("store", &flags).await;
            let model = Model::default();
            clusters.push(Cluster {
                name,
                line,
                backup,
                model,
                states: Vec::new(),
                retention: 0,
                is_damaged: false,
                _store,
            });
        }
        let query = start_query(&site, "query", &["store"], Some("--query.auto-downsampling".to_owned())).await;
        let folder = temporary_folder();
        let contents = copies::Contents::default();
        Self {
            site,
            random,
            clusters,
            query,
            folder,
            uploaded: START,
            contents,
            log: Vec::new(),
            tally: BTreeMap::new(),
        }
    }

    fn now(&self) -> i64 {
        self.site.clock.now()
    }

    fn note(&mut self, at: usize, text: &str) {
        self.log.push(format!("{} {}: {text}", rfc3339_seconds(self.now()), self.clusters[at].name));
    }

    async fn settle(&self) {
        self.site.clock.wake().await;
        tokio::time::sleep(millis(SETTLING)).await;
    }

    /// Runs this number of commands.
    pub(crate) async fn run(&mut self, steps: u64) -> anyhow::Result<()> {
        for step in 0..steps {
            let pause = if step == 0 {
                16 * DAY
            } else {
                [0, 0, 8 * HOUR, DAY, 3 * DAY, 6 * DAY][self.random.random_range(0..6)]
            };
            self.site.clock.jump(pause);
            self.upload().await?;
            // One bucket gets most commands, so that they meet each other.
            let at = usize::from(self.random.random_bool(0.15));
            self.guarded(at, async |this| this.command(at).await).await?;
            if self.random.random_bool(0.6) {
                self.guarded(at, async |this| this.compact(at).await).await?;
            }
            if self.random.random_bool(0.07) {
                self.damage(at).await?;
            }
            self.settle().await;
            self.check_answers(at).await?;
            if self.random.random_bool(0.3) {
                self.check_answers(1 - at).await?;
            }
        }
        Ok(())
    }

    /// Runs a command, and checks that each sample that had a readable copy still has one, unless the model has given it up.
    async fn guarded(
        &mut self,
        at: usize,
        command: impl AsyncFnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let bucket = self.clusters[at].line.bucket();
        let before = self.contents.readable(&bucket).await?;
        command(self).await?;
        let after = self.contents.readable(&bucket).await?;
        let model = &self.clusters[at].model;
        let lost =
            Vec::from_iter(before.lasting.difference(&after.all).filter(|sample| model.is_required(sample)).take(5));
        ensure!(lost.is_empty(), "the command has removed the last copy of {lost:?}");
        Ok(())
    }

    /// Returns the open deletions of a cluster.
    async fn open_deletions(&self, at: usize) -> anyhow::Result<Vec<BlockId>> {
        let inventory = Inventory::read(&self.clusters[at].line.bucket()).await.context("list the bucket")?;
        Ok(inventory.deletions.requests.iter().map(|request| request.id).collect())
    }

    /// Describes the events and the buckets.
    pub(crate) async fn report(&self) -> String {
        let mut lines = self.log.clone();
        for cluster in &self.clusters {
            let inventory = Inventory::read(&cluster.line.bucket()).await.unwrap();
            for entry in inventory.entries() {
                let details = entry.block.as_ref().map(|block| {
                    let meta = &block.meta;
                    let days = [meta.min_time, meta.max_time].map(|time| (time - START) as f64 / DAY as f64);
                    let provenance = farview_block::Provenance {
                        rollup: None,
                        regular: None,
                        ..farview_block::Provenance::of(meta)
                    };
                    let provenance = serde_json::json!(provenance);
                    format!(
                        "days {days:.2?}, {} min, {} sources, {provenance}",
                        meta.resolution() / 60_000,
                        meta.compaction.sources.len()
                    )
                });
                lines.push(format!(
                    "{} {} {} {:?} {}",
                    cluster.name,
                    entry.kind.noun(),
                    entry.id,
                    entry.state,
                    details.unwrap_or_default()
                ));
            }
        }
        lines.join("\n")
    }
}
