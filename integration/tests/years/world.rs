//! An installation, and the steps in which its time passes.

use crate::bucket::Line;
use crate::check::Comparison;
use crate::clock::millis;
use crate::compactors::{Compactors, choose_retention};
use crate::deletions::Mistake;
use crate::notices::{self, History, Subject};
use crate::query::{Answer, Request};
use crate::recent_faults::RecentFaults;
use crate::samples::{EPOCH, Pods};
use crate::sender::{self, Sender};
use crate::server::Server;
use crate::service::{HTTP, Service};
use crate::services::Services;
use crate::site::Site;
use crate::{DAY, HOUR, MINUTE};
use anyhow::{Context, ensure};
use farview_block::{BlockMeta, Fetched, MetaFetcher};
use farview_model::TimeRange;
use farview_model::time::rfc3339;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

/// Raw, 5m and 1h, ms.
pub(crate) const RESOLUTIONS: [i64; 3] = [0, 5 * MINUTE, HOUR];
pub(crate) const CLUSTERS: [&str; 2] = ["east", "west"];
/// Maximum duration of a fault, ms.
pub(crate) const LONGEST_FAULT: i64 = 18 * DAY;
/// Time for which the services run after each jump and each event, ms. A change reaches the global query service within two probes.
const SETTLE: i64 = 14_000;
/// Maximum number of steps in a query.
const MAX_STEPS: i64 = 11_000;

/// The numbers of checked answers.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) answers: usize,
    pub(crate) with_warnings: usize,
    pub(crate) from_cache: usize,
    pub(crate) from_leaves: usize,
    pub(crate) from_rollups: usize,
    /// Deletions that have been finished.
    pub(crate) deletions: usize,
    pub(crate) cancellations: usize,
}

pub(crate) struct World {
    pub(crate) site: Arc<Site>,
    pub(crate) random: StdRng,
    /// All servers that have ever run.
    pub(crate) servers: Vec<Server>,
    pub(crate) compactors: Compactors,
    pub(crate) services: Services,
    pub(crate) recent_faults: RecentFaults,
    /// Time before which no compactor runs.
    pub(crate) compactors_from: i64,
    /// Time at which the events end. Their faults end at most a day later.
    pub(crate) end: i64,
    pub(crate) tally: Tally,
    pub(crate) sender: Sender,
    /// Time at which series are deleted next.
    pub(crate) next_deletion: i64,
    pub(crate) mistake: Option<Mistake>,
    log: Vec<String>,
}

impl World {
    pub(crate) async fn new(seed: u64, duration: i64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let now = EPOCH + random.random_range(11 * DAY..25 * DAY);
        let site =
            Site::install(now, Pods::new(seed, random.random_range(DAY / 3..3 * DAY), now + duration + 200 * DAY));
        let server = |(number, cluster)| {
            let age = random.random_range(-10 * DAY..10 * DAY).max(0);
            Server::new(&site, cluster, number, age, &mut random)
        };
        let servers = [CLUSTERS[0], CLUSTERS[0], CLUSTERS[1]].into_iter().enumerate().map(server).collect();
        let delay = if random.random_bool(0.3) { random.random_range(0..duration.min(100 * DAY)) } else { 0 };
        Self {
            servers,
            compactors: Compactors::new(&site, choose_retention(&mut random), random.random_bool(0.25)),
            services: Services::start(&site, random.random()).await,
            recent_faults: RecentFaults::default(),
            compactors_from: now + delay,
            end: now + duration,
            tally: Tally::default(),
            sender: Sender::new(now),
            next_deletion: now + 4 * DAY,
            mistake: None,
            log: Vec::new(),
            site,
            random,
        }
    }

    pub(crate) fn now(&self) -> i64 {
        self.site.clock.now()
    }

    /// Returns a duration between `min` and `max`. All orders of magnitude are equally likely.
    pub(crate) fn duration(&mut self, min: i64, max: i64) -> i64 {
        self.random.random_range((min as f64).ln()..(max as f64).ln()).exp() as i64
    }

    /// Runs the installation with events, and then without them until it must have recovered.
    pub(crate) async fn run(&mut self) -> anyhow::Result<()> {
        self.note_faults();
        self.settle().await?;
        self.step(MINUTE).await?;
        while self.now() < self.end {
            if self.random.random_bool(0.5)
                && let Some(event) = self.event().await?
            {
                self.log.push(format!("{} {event}", rfc3339(self.now())));
                // The first request arrives before the services have noticed the event.
                self.check_some_time().await?;
                self.settle().await?;
            }
            let shortest = if self.random.random_bool(0.2) { MINUTE } else { 2 * HOUR };
            let duration = self.duration(shortest, 2 * DAY);
            self.step(duration).await?;
        }
        for _ in 0..4 {
            self.step(2 * DAY).await?;
        }
        self.check_recovery().await
    }

    /// Jumps over `duration`, in which the servers and compactors work. Then lets the services catch up, and checks their answers.
    async fn step(&mut self, duration: i64) -> anyhow::Result<()> {
        self.note_faults();
        self.delete_series().await?;
        self.site.clock.jump(duration);
        for server in &mut self.servers {
            server.run().await?;
        }
        if self.compactors.members.is_empty() && self.now() >= self.compactors_from {
            self.compactors.start(self.random.random_range(1..=2));
        }
        // Stores list the bucket every few minutes, so they do not always know the last results of the compactors.
        let stores_first = self.random.random();
        if stores_first {
            self.wake().await?;
        }
        self.compactors.run(self.random.random()).await.context("a compactor failed")?;
        if !stores_first || self.site.clock.pending() > MINUTE {
            self.wake().await?;
        }
        self.cancel_deletion().await?;
        let slow = self.slow_down();
        for resolution in 0..RESOLUTIONS.len() {
            self.check(resolution, self.all_time()).await?;
        }
        self.check_some_time().await?;
        if let Some(ip) = slow {
            self.site.network.delay(ip, 0);
            self.settle().await?;
        }
        self.check_rollups().await
    }

    /// Lets the services continue after a jump, and sends them the samples that were pushed during it.
    async fn wake(&mut self) -> anyhow::Result<()> {
        self.site.clock.wake().await;
        for server in &mut self.servers {
            server.serve().await;
        }
        self.note_faults();
        let mut receivers: Vec<&Service> = self.services.receivers.iter().filter(|it| !it.is_impaired()).collect();
        receivers.shuffle(&mut self.random);
        if let Some(refusal) = self.sender.push(&self.site, &receivers).await? {
            ensure!(
                self.recent_faults.has(&Subject::Receivers, self.site.clock.uptime()),
                "samples are refused: {refusal}"
            );
        }
        self.settle().await
    }

    /// Lets the services run until they must have noticed all changes.
    pub(crate) async fn settle(&mut self) -> anyhow::Result<()> {
        self.note_faults();
        tokio::time::sleep(millis(SETTLE)).await;
        for service in self.services.all() {
            service.check_running().await?;
        }
        Ok(())
    }

    /// Sometimes makes the line to a machine slow, and returns its address.
    fn slow_down(&mut self) -> Option<std::net::IpAddr> {
        let sidecars = self.servers.iter().filter_map(|server| Some(server.service.as_ref()?.ip));
        let all: Vec<_> = sidecars.chain(self.services.all().map(|service| service.ip)).collect();
        let ip = *all.choose(&mut self.random)?;
        let delay = self.duration(20, 4_000);
        self.random.random_bool(0.15).then(|| {
            self.log.push(format!("{} the line to {ip} has a delay of {delay} ms", rfc3339(self.now())));
            self.site.network.delay(ip, delay);
            ip
        })
    }

    /// Returns the times of all samples, including those of a fast clock, as far as a query can cover them.
    fn all_time(&self) -> TimeRange {
        let end = self.now() + 3 * DAY;
        TimeRange::new(EPOCH.max(end - (MAX_STEPS - 2) * HOUR), end)
    }

    /// Checks a random time range. A warning about other times must not be the only one for missing samples.
    async fn check_some_time(&mut self) -> anyhow::Result<()> {
        let start = self.now() - self.duration(HOUR, self.now() - EPOCH);
        let range = TimeRange::new(start, start + self.duration(HOUR, 7 * DAY));
        let resolution = self.random.random_range(0..3);
        self.check(resolution, range).await.map(drop)
    }

    /// Queries the whole hours of a time range and checks the answer. Returns its warnings.
    async fn check(&mut self, resolution: usize, range: TimeRange) -> anyhow::Result<Vec<String>> {
        let cluster = *[CLUSTERS[0], CLUSTERS[1], sender::CLUSTER].choose(&mut self.random).unwrap();
        let request = Request {
            range: TimeRange::new(range.mint / HOUR * HOUR, range.maxt / HOUR * HOUR + HOUR - 1),
            resolution: RESOLUTIONS[resolution],
            deduplicates: self.random.random::<bool>() || self.compactors.deduplicates,
            aggregates: self.random.random(),
            cluster: self.random.random_bool(0.25).then_some(cluster),
        };
        self.note_faults();
        let query = self.services.queries.choose(&mut self.random).unwrap();
        let query = if self.random.random_bool(0.3) { &self.services.global } else { query };
        let context = format!("at {}, {} answers {request}", rfc3339(self.now()), query.address());
        let answer = request.ask(query).await.with_context(|| context.clone())?;
        self.judge(&request, &answer, self.compactors.kept_from(resolution)).with_context(|| {
            format!("{context}, with the warnings {:#?} and the infos {:#?}", answer.warnings, answer.infos)
        })?;
        self.note_faults();
        self.tally.answers += 1;
        self.tally.with_warnings += usize::from(!answer.warnings.is_empty());
        self.tally.from_cache += usize::from(answer.is_cached);
        Ok(answer.warnings)
    }

    fn judge(&self, request: &Request, answer: &Answer, kept_from: i64) -> anyhow::Result<()> {
        let history = History { uploads: &self.site.storage.uploads.lock().clone(), requests: &self.sender.requests };
        let notices = notices::read(answer, &history)?;
        let records = self.servers.iter().map(|server| &server.record).chain([&self.sender.record]);
        let comparison = Comparison::new(request, answer, records, &self.site.pods, kept_from)?;
        comparison.check_losses(&notices)?;
        for warning in notices.iter().filter(|notice| notice.is_warning) {
            let is_founded = self.may_be_missing(warning, request.range) || comparison.confirms(warning);
            ensure!(is_founded, "a warning is about complete data: {}", warning.text);
        }
        Ok(())
    }

    /// Checks that the installation did not pass by warning about everything, or by keeping everything.
    async fn check_recovery(&mut self) -> anyhow::Result<()> {
        self.confirm_removals().await?;
        self.step(HOUR).await?;
        for resolution in 0..RESOLUTIONS.len() {
            let warnings = self.check(resolution, self.all_time()).await?;
            ensure!(warnings.is_empty(), "answers have warnings long after the last fault: {warnings:?}");
        }
        for store in &self.services.stores {
            let metrics = String::from_utf8(store.call(HTTP, "GET /metrics", "", &[]).await?.body)?;
            let calls = metrics.lines().filter(|line| line.starts_with("grpc_server_handled_total"));
            let calls = calls.filter(|line| line.contains("farview.Leaf") && line.contains("\"OK\""));
            self.tally.from_leaves +=
                calls.filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok()).sum::<usize>();
        }
        let fetched = self.blocks().await;
        for block in fetched.blocks.values().filter(|block| block.deletion.is_none()) {
            let meta = &block.meta;
            let age = self.now() - block.meta.max_time;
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
        MetaFetcher::new(Line::new(&self.site.storage).bucket(), None, 1).fetch().await.unwrap()
    }

    pub(crate) fn summary(&self) -> String {
        format!("{} events, {:?}", self.log.len(), self.tally)
    }

    /// Returns the events, the settings and the blocks, for the analysis of a failure.
    pub(crate) async fn report(&self) -> String {
        let mut text = self.log.join("\n");
        let hours = self.compactors.retention.map(|period| period / HOUR);
        writeln!(
            text,
            "\nretention {hours:?} h, deduplication {}, shards {}",
            self.compactors.deduplicates, self.services.has_shards
        )
        .unwrap();
        self.servers.iter().for_each(|server| {
            writeln!(text, "{} {:?}, late samples {}", server.labels(), server.flags, server.accepts_late).unwrap();
        });
        for (id, block) in &self.blocks().await.blocks {
            let meta = &block.meta;
            let from = rfc3339(meta.min_time);
            let to = rfc3339(meta.max_time);
            let sources = meta.compaction.sources.len();
            let labels = meta.external_labels();
            let minutes = meta.resolution() / MINUTE;
            let excluded = if block.objects.no_compact_mark.is_some() { ", no-compact" } else { "" };
            let marked = block.deletion.map(|time| format!(", marked {}", rfc3339(time))).unwrap_or_default();
            let labels = labels.labels();
            let created = rfc3339(id.time());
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
    let downsampled: BTreeSet<_> = coarser.flat_map(|other| &*other.meta.compaction.sources).collect();
    let sources = &meta.compaction.sources;
    (1..sources.len()).contains(&sources.iter().filter(|source| downsampled.contains(source)).count())
}
