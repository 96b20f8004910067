//! `farview tools rules-backfill`: evaluates recording rules for the past, and uploads their results as blocks.
//!
//! The tool keeps no state. It evaluates rules at the same times as a ruler, and leaves out the samples that queries already return. A block that
//! is uploaded twice, because no store has loaded the first one yet, has the same source, so readers use only one of the two.

mod block;
mod evaluation;

use crate::app::connect::connect;
use crate::book::{Book, Defaults};
use crate::client::Client;
use crate::config::{QueryFlags, label};
use crate::metrics::Metrics;
use anyhow::{Context, bail};
use block::Draft;
use clap::Args;
use evaluation::Evaluation;
use farview_block::Backfiller;
use farview_bootstrap::{GrpcClientFlags, TaskGroup, Tool, ToolCommand, progress};
use farview_config::{Error, Flags, PathOrContent, PromDuration, TimeOrDuration};
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup, Lookup};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, TimeRange};
use farview_objstore::{BucketConfig, BucketFlag, BucketMetrics, Purpose};
use farview_promql::engine::{Engine, EngineOptions};
use farview_promql::parse::Options;
use farview_rules::{Strategy, find_files, read_file_leniently};
use farview_telemetry::logs::LogFlags;
use futures::future::try_join_all;
use prometheus_client::registry::Registry;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::time::timeout;

/// Range of one query, in ms.
const WINDOW: i64 = 2 * 3_600_000;
/// Maximum range of a block, in ms.
const DAY: i64 = 12 * WINDOW;
/// A block ends before the end of its day if its samples need more memory than this, in bytes.
const MAX_DRAFT_BYTES: usize = 128 << 20;
/// Number of rules that are evaluated at a time.
const CONCURRENCY: usize = 4;

/// Returns the tool that evaluates recording rules for the past.
pub fn backfill_tool() -> ToolCommand {
    ToolCommand::tool::<Backfill>("rules-backfill")
}

/// Flags of `rules-backfill`.
#[derive(Debug, Args)]
struct Backfill {
    /// Rule files, as a path or a pattern such as 'rules/*.yaml'. Repeatable. Alerting rules are left out.
    #[arg(long = "rules", value_name = "PATTERN")]
    rules: Vec<String>,
    /// Start of the range, as an RFC 3339 time or a duration from now, such as -90d.
    #[arg(long = "start", value_name = "TIME", allow_hyphen_values = true)]
    start: Option<TimeOrDuration>,
    /// End of the range, in the same format.
    #[arg(long = "end", value_name = "TIME", default_value = "-5m", allow_hyphen_values = true)]
    end: TimeOrDuration,
    /// Interval of groups that do not set one. Use that of the ruler.
    #[arg(long = "eval-interval", default_value = "1m")]
    interval: PromDuration,
    /// Time by which queries are moved into the past, for groups that do not set query_offset. Use that of the ruler.
    #[arg(long = "rule-query-offset", default_value = "0s")]
    query_offset: PromDuration,
    /// External label of the blocks. Repeatable. Use those of the ruler.
    #[arg(long = "label", value_name = "NAME=\"VALUE\"", value_parser = label)]
    labels: Vec<(String, String)>,
    /// Folder in which blocks are built. Default: the folder for temporary files.
    #[arg(long = "data-dir")]
    data_dir: Option<PathBuf>,
    /// Maximum time to wait until queries return the uploaded results that other rules read.
    #[arg(long = "store-timeout", default_value = "20m")]
    store_timeout: PromDuration,
    #[command(flatten)]
    objstore: PathOrContent<BucketFlag>,
    #[command(flatten)]
    query: QueryFlags,
    #[command(flatten)]
    grpc_client: GrpcClientFlags,
    #[command(flatten)]
    log: LogFlags,
}

impl Flags for Backfill {
    const SERVICE: &'static str = "tools-rules-backfill";
    const ABOUT: &'static str = "Evaluates recording rules for the past, and uploads their results as blocks.";

    fn validate(&self) -> Result<(), Error> {
        let problem = if self.rules.is_empty() {
            "--rules is not set, for example --rules='rules/*.yaml'"
        } else if self.start.is_none() {
            "--start is not set, for example --start=-90d"
        } else if self.range().mint > self.range().maxt {
            "--start is after --end; a time in the past needs a minus sign, as in --start=-90d"
        } else if self.labels.is_empty() {
            "--label is not set; use the external labels of the ruler"
        } else if self.interval.is_zero() {
            "--eval-interval must be longer than 0"
        } else if let Some(problem) = self.query.problem() {
            problem
        } else {
            return self.objstore.require("object store");
        };
        Err(Error::Usage(problem.to_owned()))
    }
}

impl AsRef<LogFlags> for Backfill {
    fn as_ref(&self) -> &LogFlags {
        &self.log
    }
}

/// Returns the rules whose results a rule reads.
fn inputs(book: &Book, rule: usize) -> impl Iterator<Item = usize> {
    book.rules[rule].producers.iter().chain(&book.rules[rule].followers).map(|other| *other as usize)
}

/// Sorts the recording rules into levels. A rule reads only results of earlier levels. Also returns the rules that depend on their own results.
fn levels(book: &Book) -> (Vec<Vec<usize>>, Vec<usize>) {
    let mut left: Vec<usize> = (0..book.rules.len()).filter(|at| book.rules[*at].rule.alerting.is_none()).collect();
    let mut levels = Vec::new();
    loop {
        let is_ready = |at: &usize| inputs(book, *at).all(|other| !left.contains(&other));
        let (ready, rest): (Vec<usize>, _) = left.iter().copied().partition(is_ready);
        if ready.is_empty() {
            return (levels, left);
        }
        left = rest;
        levels.push(ready);
    }
}

/// Splits a range at the multiples of [`WINDOW`].
fn windows(range: TimeRange) -> impl Iterator<Item = TimeRange> {
    let starts = (range.mint.div_euclid(WINDOW)..=range.maxt.div_euclid(WINDOW)).map(|number| number * WINDOW);
    starts.map(move |start| TimeRange::new(start.max(range.mint), (start + WINDOW - 1).min(range.maxt)))
}

impl Backfill {
    /// Returns the range. It does not reach into the future, where queries would repeat the last samples.
    fn range(&self) -> TimeRange {
        let now = crate::clock::now();
        TimeRange { mint: self.start.map_or(now, |start| start.millis(now)), maxt: self.end.millis(now).min(now) }
    }

    fn book(&self) -> anyhow::Result<Book> {
        let defaults = Defaults {
            interval: self.interval.as_millis(),
            query_offset: self.query_offset.as_millis(),
            // The evaluation times must be those of a ruler.
            sharing: true,
            // The query service decides which experimental features are enabled.
            parse: Options::all(),
            strategy: Strategy::Abort,
            label_names: Vec::new(),
            relabelling: Vec::new(),
            common_labels: Default::default(),
        };
        let mut groups = Vec::new();
        for pattern in &self.rules {
            let paths = find_files(pattern)?;
            anyhow::ensure!(!paths.is_empty(), "--rules={pattern}: no file matches");
            for path in paths {
                match read_file_leniently(&path, &defaults.parse) {
                    Ok(found) => groups.extend(found),
                    Err(errors) => bail!("{}", errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
                }
            }
        }
        Ok(Book::new(groups, &defaults))
    }

    fn client(&self, tasks: &TaskGroup) -> anyhow::Result<Client> {
        let lookup: Arc<dyn Lookup> = Arc::new(HickoryLookup::new(HickoryConfig::default()).context("DNS")?);
        let dns = |prefix| DnsMetrics::register(&mut Registry::default(), &[prefix]);
        connect(
            (&self.query, &self.grpc_client),
            &lookup,
            Engine::new(EngineOptions { workers: 1, ..EngineOptions::default() }).context("start the engine")?,
            &Metrics::register(&mut Registry::default()),
            dns,
            (tasks, None),
        )
    }
}

impl Tool for Backfill {
    async fn run(self, out: &mut dyn Write) -> anyhow::Result<bool> {
        let book = self.book()?;
        let range = self.range();
        let (tasks, _failures) = TaskGroup::new();
        let client = self.client(&tasks)?;
        let external = Labels::from_pairs(self.labels.iter().cloned());
        let bucket =
            BucketConfig::read_required(&self.objstore)?.create(BucketMetrics::register(&mut Registry::default()))?;
        let bucket = Backfiller::start(bucket.purpose(Purpose::Upload), external.clone(), "ruler").await?;
        // The deleted results would otherwise count as stored, and deleted series would enter the new ones.
        let pause = bucket.time_until_hidden(range);
        if !pause.is_zero() {
            tracing::info!(?pause, "waiting until queries hide the series of a new deletion");
            tokio::time::sleep(pause).await;
        }
        let folder = self.data_dir.clone().unwrap_or_else(std::env::temp_dir);
        let (levels, circular) = levels(&book);
        let bar = progress::bar(levels.len() * windows(range).count(), "Evaluating");
        let mut blocks = 0;
        let mut samples = 0;
        let mut present = 0;
        for level in &levels {
            let mut rules: Vec<_> =
                level.iter().map(|rule| Evaluation::new(&book, *rule, &client, &external)).collect();
            let mut draft = Draft::default();
            for window in windows(range) {
                bar.set_message(rfc3339_seconds(window.mint));
                for some in rules.chunks_mut(CONCURRENCY) {
                    let results = try_join_all(some.iter_mut().map(|rule| rule.new_samples(window))).await;
                    draft.add(
                        results
                            .context("the uploaded blocks are kept; run the same command again to continue")?
                            .concat(),
                    );
                }
                if (window.maxt + 1) % DAY == 0 || window.maxt == range.maxt || draft.bytes() > MAX_DRAFT_BYTES {
                    let written = std::mem::take(&mut draft).upload(&bucket, &folder, &external).await?;
                    (blocks, samples) = (blocks + u64::from(written > 0), samples + written);
                    rules.iter_mut().for_each(Evaluation::end_block);
                }
                bar.inc(1);
            }
            present += rules.iter().map(|rule| rule.present).sum::<u64>();
            bar.set_message("waiting for a store to load the blocks");
            let is_read =
                |rule: &usize| levels.iter().flatten().any(|reader| inputs(&book, *reader).any(|input| input == *rule));
            let read = level.iter().zip(&rules).filter(|(rule, _)| is_read(rule));
            let loaded = try_join_all(read.map(|(_, rule)| rule.wait_until_visible()));
            timeout(self.store_timeout.get(), loaded).await.ok().context(
                "queries do not return the uploaded results, which other rules read (--store-timeout); check that a store serves this bucket, \
                 and run the same command again",
            )??;
        }
        bar.finish_and_clear();
        writeln!(
            out,
            "Uploaded blocks: {blocks}. New samples: {samples}. Samples that were already stored: {present}."
        )?;
        for rule in &circular {
            writeln!(
                out,
                "{}: left out, because it depends on a rule that reads its own results",
                book.rules[*rule].rule.name
            )?;
        }
        Ok(circular.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_follow_the_rules_that_they_read() {
        let book = crate::book::tests::book(
            "groups:
             - {name: a, rules: [{record: top, expr: middle + base}, {alert: A, expr: top}, {record: base, expr: x}]}
             - {name: b, rules: [{record: middle, expr: base}, {record: sum, expr: sum + x}]}",
        );
        assert_eq!(levels(&book), (vec![vec![2], vec![3], vec![0]], vec![4]));
    }

    #[test]
    fn windows_cover_the_range_once() {
        let found: Vec<_> = windows(TimeRange::new(5, 2 * WINDOW)).map(|one| (one.mint, one.maxt)).collect();
        assert_eq!(found, [(5, WINDOW - 1), (WINDOW, 2 * WINDOW - 1), (2 * WINDOW, 2 * WINDOW)]);
    }
}
