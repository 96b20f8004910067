//! The commands, and their effects on the model.

use super::model::{Fate, METRICS, Model, PODS, Sample, hours};
use super::{Operator, START};
use crate::service::GRPC;
use crate::{DAY, HOUR, temporary_folder};
use anyhow::{Context, ensure};
use farview_block::{BlockId, BlockKind, BlockMeta, BlockObjects, Source, Stats, describe, list, upload};
use farview_compact::SteppedCompactor;
use farview_localblock::LocalBlockWriter;
use farview_model::time::rfc3339;
use farview_model::{Labels, Samples, TimeRange};
use farview_series::AggrChunk;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use std::collections::BTreeSet;

/// The flags of a retention, and the days for which it keeps a sample in some resolution.
type Retention = (&'static [&'static str], fn(&Sample) -> Option<i64>);

pub(super) const RETENTIONS: [Retention; 5] = [
    (&[], |_| None),
    (&["--retention.resolution-raw=10d"], |_| None),
    (&["--retention.config=[{series: short, raw: 10d, 5m: 10d, 1h: 10d}]"], |one| {
        (one.metric == "short").then_some(10)
    }),
    (&["--retention.config=[{series: '{pod=\"b\"}', raw: 5d, 5m: 25d, 1h: 25d}]"], |one| {
        (one.pod == "b").then_some(25)
    }),
    (&["--retention.resolution-raw=5d", "--retention.resolution-5m=20d", "--retention.resolution-1h=20d"], |_| {
        Some(20)
    }),
];

/// A selector, and the samples that it matches.
type Selector = (&'static str, fn(&Sample) -> bool);

const SELECTORS: [Selector; 4] = [
    ("long", |one| one.metric == "long"),
    ("{pod='b'}", |one| one.pod == "b"),
    ("long{pod='b'}", |one| one.metric == "long" && one.pod == "b"),
    ("recorded", |one| one.metric == "recorded"),
];

fn labels(metric: &str, pod: &str) -> Labels {
    Labels::from_pairs([("__name__", metric), ("job", metric), ("pod", pod)])
}

impl Operator {
    /// Uploads the samples until the last multiple of 8 hours, as a sidecar does. They are in the even hours.
    pub(super) async fn upload(&mut self) -> anyhow::Result<()> {
        let end = self.now() / (8 * HOUR) * 8 * HOUR;
        while self.uploaded < end {
            let range = TimeRange::new(self.uploaded, end.min((self.uploaded / (2 * DAY) + 1) * 2 * DAY) - 1);
            self.uploaded = range.maxt + 1;
            for at in 0..self.clusters.len() {
                self.upload_block(at, range).await?;
            }
        }
        Ok(())
    }

    async fn upload_block(&mut self, at: usize, range: TimeRange) -> anyhow::Result<()> {
        let folder = temporary_folder();
        let symbols = BTreeSet::from_iter(
            ["__name__", "job", "pod"].into_iter().chain(METRICS).chain(PODS).filter(|text| *text != "recorded"),
        );
        let mut writer = LocalBlockWriter::create(folder.path(), symbols)?;
        for (metric, pod) in METRICS[..2].iter().flat_map(|metric| PODS.map(|pod| (*metric, pod))) {
            let all = Vec::from_iter(hours(range).step_by(2).map(|hour| Sample { metric, pod, hour }));
            let mut samples = Samples::default();
            all.iter().for_each(|sample| samples.push_with_start(sample.time(), sample.value() as f64, 0));
            writer.add_series(&labels(metric, pod), &AggrChunk::pack(&samples)?)?;
            self.clusters[at].model.add(all);
        }
        let written = writer.finish()?;
        let stats = Stats {
            num_samples: written.samples,
            num_series: written.series,
            num_chunks: written.chunks,
            ..Stats::default()
        };
        let external = Labels::from_pairs([("cluster", self.clusters[at].name)]);
        // Stores do not wait for a block that is older than their consistency delay.
        let id = BlockId::from_parts(range.maxt + 1, self.random.random());
        let meta =
            BlockMeta::new(id, range, stats, &external, Source("sidecar".to_owned()), describe(folder.path(), false)?);
        upload(&self.clusters[at].line.bucket(), folder.path(), &meta, 1, &BlockObjects::default()).await?;
        Ok(())
    }

    fn bucket_flag(&self, at: usize) -> String {
        self.site.bucket_flag(&self.folder.path().join("bucket"), &self.clusters[at].line)
    }

    fn backup_flag(&self, at: usize) -> String {
        let flag = self.site.bucket_flag(&self.folder.path().join("backup"), &self.clusters[at].backup);
        flag.replace("--objstore.", "--objstore-backup.")
    }

    /// Runs a tool. Returns whether it has succeeded, and its output.
    async fn tool(&mut self, at: usize, name: &'static str, args: &[String]) -> (bool, String) {
        let mut all = [farview_tools::bucket_tools(), farview_compact::bucket_tools()].concat();
        all.extend(farview_tools::other_tools().into_iter().chain([farview_rule::backfill_tool()]));
        let call = all.into_iter().find(|tool| tool.name == name).and_then(|tool| tool.call).unwrap();
        let mut out = Vec::new();
        let result = call([args, &[self.bucket_flag(at)]].concat(), &mut out).await;
        let is_done = result.as_ref().is_ok_and(|is_done| *is_done);
        let said =
            String::from_utf8(out).unwrap() + &result.err().map(|error| format!("{error:#}")).unwrap_or_default();
        let shown = Vec::from_iter(args.iter().filter(|arg| !arg.contains('/')));
        self.note(at, &format!("{name} {shown:?} succeeds: {is_done}\n    {}", said.trim().replace('\n', "\n    ")));
        *self.tally.entry(name).or_default() += usize::from(is_done);
        (is_done, said)
    }

    /// Returns a day that has ended. Half of them are among the first ones, so that commands meet each other.
    fn some_day(&mut self) -> TimeRange {
        let days = if self.random.random() { 3 } else { (self.uploaded - START) / DAY };
        let start = START + self.random.random_range(0..days) * DAY;
        TimeRange::new(start, start + DAY - 1)
    }

    /// Runs a random command.
    pub(super) async fn command(&mut self, at: usize) -> anyhow::Result<()> {
        match self.random.random_range(0..20) {
            0..3 => self.import(at).await?,
            3..5 => self.backfill(at).await?,
            5..8 => self.delete(at).await?,
            8 => self.cancel(at).await?,
            9..11 => {
                self.clusters[at].retention = self.random.random_range(0..RETENTIONS.len());
                self.note(at, &format!("the retention is {:?}", RETENTIONS[self.clusters[at].retention].0));
            }
            11..13 => drop(self.tool(at, "verify", &["--repair".to_owned()]).await),
            13 => {
                let delay = format!("--delete-delay={}", ["0s", "48h"].choose(&mut self.random).unwrap());
                let (is_done, said) = self.tool(at, "cleanup", &[delay]).await;
                ensure!(is_done, "{said}");
            }
            14..17 => self.backup(at).await?,
            _ => self.restore(at).await?,
        }
        Ok(())
    }

    pub(super) async fn compact(&mut self, at: usize) -> anyhow::Result<()> {
        let (retention, days) = RETENTIONS[self.clusters[at].retention];
        let own = [self.bucket_flag(at), format!("--data-dir={}/compactor-{at}", self.folder.path().display())];
        let flags = own.into_iter().chain(retention.iter().map(|flag| (*flag).to_owned()));
        let bucket = self.clusters[at].line.bucket();
        let compactor = SteppedCompactor::new(&farview_config::parse(Vec::from_iter(flags))?, bucket.clone())?;
        let result = compactor.pass().await;
        self.note(at, &format!("the compactor runs: {result:?}"));
        let now = self.now();
        let cluster = &mut self.clusters[at];
        let is_expired = |sample: &Sample| days(sample).is_some_and(|days| sample.time() + days * DAY < now);
        cluster.model.change(is_expired, |fate| {
            fate.is_kept = false;
            fate.has_expired = true;
        });
        ensure!(!format!("{result:?}").contains("rounds in a row"), "the compactor repeats a job without end");
        if cluster.is_damaged {
            return Ok(());
        }
        result?;
        let before = farview_block::Inventory::read(&bucket).await?;
        compactor.pass().await?;
        let after = farview_block::Inventory::read(&bucket).await?;
        let new = Vec::from_iter(after.entries().filter(|entry| before.get(entry.id).is_none()).map(|entry| entry.id));
        ensure!(new.is_empty(), "the first run of the compactor has left {new:?} to a second one");
        Ok(())
    }

    /// Imports the odd hours of a day.
    async fn import(&mut self, at: usize) -> anyhow::Result<()> {
        let day = self.some_day();
        let pod = *PODS.choose(&mut self.random).unwrap();
        let samples =
            Vec::from_iter(hours(day).skip(1).step_by(2).map(|hour| Sample { metric: METRICS[0], pod, hour }));
        let line = |one: &Sample| format!("{} {} {}\n", labels(one.metric, pod), one.value(), one.time() / 1_000);
        let file = self.folder.path().join("import.txt");
        std::fs::write(&file, String::from_iter(samples.iter().map(line)) + "# EOF\n")?;
        let args = [
            format!("--from-openmetrics={}", file.display()),
            format!("--data-dir={}", self.folder.path().display()),
            format!("--label=cluster=\"{}\"", self.clusters[at].name),
            format!("--min-time={}", rfc3339(day.mint)),
        ];
        match self.tool(at, "import", &args).await {
            // An earlier import has these samples, unless they have expired since.
            (true, said) if said.starts_with("blocks: 0 imported") => {}
            (true, _) => self.clusters[at].model.add(samples),
            (false, said) => ensure!(said.contains("only downsampled data remain"), "{said}"),
        }
        Ok(())
    }

    async fn backfill(&mut self, at: usize) -> anyhow::Result<()> {
        let day = self.some_day();
        let name = self.clusters[at].name;
        self.settle().await;
        if self.random.random_bool(0.2) {
            // A user corrects a rule, and does not wait for the deletion of its results.
            self.delete_selected(at, day, SELECTORS[3]).await?;
        }
        // The rule reads raw data, but its result does not depend on them.
        let expr = format!("2 ^ hour() unless on () long{{cluster='{name}'}} < 0");
        let rule = serde_json::json!({"record": "recorded", "expr": expr, "labels": {"job": "recorded", "pod": "a"}});
        let file = self.folder.path().join("rules.yaml");
        std::fs::write(
            &file,
            serde_json::json!({"groups": [{"name": "hourly", "interval": "1h", "rules": [rule]}]}).to_string(),
        )?;
        let args = [
            format!("--rules={}", file.display()),
            format!("--start={}", rfc3339(day.mint)),
            format!("--end={}", rfc3339(day.maxt)),
            format!("--grpc-query-endpoint=dns+query:{GRPC}"),
            format!("--label=cluster=\"{name}\""),
        ];
        match self.tool(at, "rules-backfill", &args).await {
            (true, said) if said.contains("New samples: 0.") => {
                let model = &self.clusters[at].model;
                let is_visible = |hour| {
                    model.0.get(&Sample { metric: METRICS[2], pod: PODS[0], hour }).is_some_and(Fate::is_allowed)
                };
                ensure!(hours(day).all(is_visible), "the backfill takes deleted results for stored ones");
            }
            (true, _) => {
                self.clusters[at].model.add(hours(day).map(|hour| Sample { metric: METRICS[2], pod: PODS[0], hour }))
            }
            (false, said) => ensure!(
                self.clusters.iter().any(|one| one.is_damaged) || said.contains("rules need raw samples"),
                "{said}"
            ),
        }
        Ok(())
    }

    async fn delete(&mut self, at: usize) -> anyhow::Result<()> {
        let day = self.some_day();
        let selector = *SELECTORS.choose(&mut self.random).unwrap();
        self.delete_selected(at, day, selector).await
    }

    async fn delete_selected(
        &mut self,
        at: usize,
        day: TimeRange,
        (selector, matches): Selector,
    ) -> anyhow::Result<()> {
        let args = [
            format!("--match={selector}"),
            format!("--min-time={}", rfc3339(day.mint)),
            format!("--max-time={}", rfc3339(day.maxt)),
            format!("--grace={}", ["0s", "24h"].choose(&mut self.random).unwrap()),
        ];
        let (is_done, said) = self.tool(at, "delete-series", &args).await;
        ensure!(is_done, "{said}");
        let id: BlockId = said[..26].parse()?;
        let is_deleted = |sample: &Sample| matches(sample) && day.contains(sample.time());
        self.clusters[at].model.change(is_deleted, |fate| {
            fate.deleted_by.insert(id);
            fate.may_be_back = false;
            fate.has_expired |= said.contains("stay as they are, because they have no label pod");
        });
        Ok(())
    }

    async fn cancel(&mut self, at: usize) -> anyhow::Result<()> {
        let Some(&id) = self.open_deletions(at).await?.choose(&mut self.random) else { return Ok(()) };
        if self.tool(at, "delete-series", &[format!("--cancel={id}")]).await.0 {
            *self.tally.entry("cancellations").or_default() += 1;
            let has_restored = self.log.iter().any(|line| line.contains(": restore "));
            self.clusters[at]
                .model
                .change(|_| true, |fate| fate.may_be_back |= fate.deleted_by.remove(&id) && has_restored);
        }
        Ok(())
    }

    async fn backup(&mut self, at: usize) -> anyhow::Result<()> {
        let args = [self.backup_flag(at), "--delete".to_owned(), "--keep=14d".to_owned()];
        let (is_done, said) = self.tool(at, "backup", &args).await;
        let cluster = &mut self.clusters[at];
        ensure!(is_done || cluster.is_damaged, "{said}");
        let time = said.lines().find_map(|line| line.strip_prefix("state: ")).context("no state")?;
        cluster.states.push((time.to_owned(), cluster.model.clone(), is_done));
        Ok(())
    }

    async fn restore(&mut self, at: usize) -> anyhow::Result<()> {
        let states = &self.clusters[at].states;
        let Some((time, saved, is_complete)) = states.iter().rev().take(3).choose(&mut self.random).cloned() else {
            return Ok(());
        };
        let mut args = vec![self.backup_flag(at), format!("--state={time}")];
        let range = if self.random.random_bool(0.3) { self.some_day() } else { TimeRange::ALL };
        if range != TimeRange::ALL {
            args.extend([format!("--min-time={}", rfc3339(range.mint)), format!("--max-time={}", rfc3339(range.maxt))]);
        }
        let open = self.open_deletions(at).await?;
        let (is_done, _) = self.tool(at, "restore", &args).await;
        let saved = if is_done && is_complete { saved } else { Model::default() };
        self.clusters[at].model.restore(&saved, range, &open);
        Ok(())
    }

    /// Removes or truncates a file of a block or roll-up, in the bucket or in its backup.
    pub(super) async fn damage(&mut self, at: usize) -> anyhow::Result<()> {
        let cluster = &self.clusters[at];
        let (place, line) =
            if self.random.random_bool(0.2) { ("backup", &cluster.backup) } else { ("bucket", &cluster.line) };
        let folder = BlockKind::ALL[usize::from(self.random.random_bool(0.3))].folder(&line.bucket());
        // The order must not depend on the random parts of the IDs.
        let mut blocks = Vec::from_iter(list(&folder).await?.blocks);
        blocks.sort_by_key(|(_, objects)| objects.meta.as_ref().map(|meta| meta.modified));
        let Some((id, objects)) = blocks.choose(&mut self.random) else { return Ok(()) };
        let file = *["index", "chunks/000001", "meta.json"].choose(&mut self.random).unwrap();
        let key = format!("{id}/{file}");
        if file != "meta.json" && (self.random.random() || !objects.files.contains_key(file)) {
            folder.delete(&key).await?;
        } else {
            let bytes = folder.get(&key, 1 << 20).await?;
            folder.put(&key, bytes.slice(..bytes.len() / 2)).await?;
        }
        self.clusters[at].is_damaged = true;
        *self.tally.entry("damaged objects").or_default() += 1;
        self.note(at, &format!("{key} is damaged in the {place}"));
        Ok(())
    }
}
