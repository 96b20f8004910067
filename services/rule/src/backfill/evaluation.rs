//! Evaluates one recording rule window by window, and leaves out the results that are already stored.

use crate::book::{Book, GroupEntry, RuleEntry};
use crate::client::{Answer, Client, Failure, Query};
use anyhow::{Context as _, bail};
use farview_model::time::rfc3339_seconds;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange, is_stale_nan};
use farview_rules::{Context, RuleState, Sample};
use farview_storeapi::Notice;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Number of attempts of a query while no query service answers. The pause between them starts at 250 ms and doubles.
const ATTEMPTS: u32 = 7;
/// Interval of the queries for uploaded results.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Evaluation<'a> {
    entry: &'a RuleEntry,
    group: &'a GroupEntry,
    client: &'a Client,
    external: &'a Labels,
    state: RuleState,
    /// The series whose last sample is new. Only they get a stale marker.
    open: HashSet<Labels>,
    /// One new sample of the current block, and one of each uploaded block.
    witness: Option<Sample>,
    witnesses: Vec<Sample>,
    /// Number of results that were already stored.
    pub(super) present: u64,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(book: &'a Book, rule: usize, client: &'a Client, external: &'a Labels) -> Self {
        let entry = &book.rules[rule];
        let group = &book.groups[entry.group];
        let state = RuleState::new(Arc::clone(&entry.rule));
        Self {
            entry,
            group,
            client,
            external,
            state,
            open: HashSet::new(),
            witness: None,
            witnesses: Vec::new(),
            present: 0,
        }
    }

    /// Returns the complete answer for each of `count` steps.
    async fn query(&self, text: &str, start: i64, count: usize) -> anyhow::Result<Vec<Answer>> {
        let place = || format!("rule {} at {}", self.entry.rule.name, rfc3339_seconds(start));
        let mut attempt = 1;
        let answers = loop {
            match self.client.query_steps(Query::steps(text, start, count, self.group.schedule.interval)).await {
                Ok(answers) => break answers,
                Err(Failure::Unavailable(_)) if attempt < ATTEMPTS => {
                    sleep(Duration::from_millis(125 << attempt)).await
                }
                Err(failure) => bail!("{}: {failure}", place()),
            }
            attempt += 1;
        };
        let mut notes = answers.iter().flat_map(|answer| &answer.notes).map(|note| Notice::parse(note, 0));
        if let Some(notice) = notes.find(Notice::lacks_raw_data) {
            let times = notice.text.split(';').next().unwrap_or_default();
            bail!("{}: rules need raw samples, but {times}; leave these times out with --start and --end", place());
        }
        match answers.iter().find_map(|answer| answer.missing.first()) {
            Some(input) => bail!("{}: data are missing: {}", place(), input.text),
            None => Ok(answers),
        }
    }

    /// Returns the labels that are stored in a block: all but the external ones.
    fn own_labels(&self, labels: &Labels) -> Labels {
        let own = labels.iter().filter(|(name, _)| self.external.get(name).is_none() && *name != METRIC_NAME);
        Labels::from_pairs(own.chain([(METRIC_NAME, self.entry.rule.name.as_str())]))
    }

    /// Returns for each step the series of this rule that have a sample since the step before.
    async fn stored(&self, start: i64, count: usize) -> anyhow::Result<Vec<HashSet<Labels>>> {
        let pairs = self.external.iter().chain([(METRIC_NAME, self.entry.rule.name.as_str())]);
        let matchers: Vec<String> = pairs.map(|(name, value)| Matcher::equal(name, value).to_string()).collect();
        let text = format!("count_over_time({{{}}}[{}ms])", matchers.join(","), self.group.schedule.interval);
        let series = |answer: &Answer| answer.samples.iter().map(|sample| self.own_labels(&sample.labels)).collect();
        Ok(self.query(&text, start, count).await?.iter().map(series).collect())
    }

    /// Returns the results in a window that are not stored yet. Windows must follow each other.
    pub(super) async fn new_samples(&mut self, window: TimeRange) -> anyhow::Result<Vec<Sample>> {
        let GroupEntry { schedule, query_offset, group, .. } = self.group;
        let rule = &self.entry.rule;
        let times: Vec<i64> = schedule.times(window.mint + query_offset, window.maxt + query_offset).collect();
        let Some(first) = times.first().map(|time| time - query_offset) else { return Ok(Vec::new()) };
        let mut answers = Vec::new();
        let mut new = Vec::new();
        for part in times.chunks(if self.entry.needs_instant_queries { 1 } else { times.len() }) {
            answers.extend(
                self.query(self.entry.earlier.as_ref().unwrap_or(&rule.expr), part[0] - query_offset, part.len())
                    .await?,
            );
        }
        let stored = self.stored(first, times.len()).await?;
        for ((t, answer), stored) in times.into_iter().zip(answers).zip(stored) {
            let cx = Context {
                t,
                interval: schedule.interval,
                query_offset: *query_offset,
                limit: group.limit,
                resend_delay: 0,
                external_labels: self.external,
                external_url: "",
            };
            let output = self.state.evaluate(&cx, answer.samples, &mut |_| Ok(Vec::new()));
            let output = output.with_context(|| format!("rule {} at {}", rule.name, rfc3339_seconds(t)))?;
            let was_open = std::mem::take(&mut self.open);
            for sample in output.samples {
                let sample = Sample { labels: self.own_labels(&sample.labels), ..sample };
                let is_stored = stored.contains(&sample.labels);
                if is_stale_nan(sample.value) {
                    new.extend((!is_stored && was_open.contains(&sample.labels)).then_some(sample));
                } else if is_stored {
                    self.present += 1;
                } else {
                    let is_first = self.open.insert(sample.labels.clone());
                    anyhow::ensure!(
                        is_first,
                        "rule {}: two results differ only in a label of --label: {}",
                        rule.name,
                        sample.labels
                    );
                    self.witness.get_or_insert_with(|| sample.clone());
                    new.push(sample);
                }
            }
        }
        Ok(new)
    }

    /// Records that the samples so far are uploaded.
    pub(super) fn end_block(&mut self) {
        self.witnesses.extend(self.witness.take());
    }

    /// Waits until queries return the uploaded results.
    pub(super) async fn wait_until_visible(&self) -> anyhow::Result<()> {
        for witness in &self.witnesses {
            while !self.stored(witness.t, 1).await?.iter().any(|series| series.contains(&witness.labels)) {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
