//! Reads what any member has written about a group before: how far it was evaluated, and the state of its alerts.

use crate::client::{Client, Query};
use farview_journal::{Journal, JournalStore};
use farview_model::{Labels, METRIC_NAME, MatchOp, Matcher, Samples, Slots, TimeRange, is_stale_nan};
use farview_rules::{ALERT_FIRED, ALERTS_FOR_STATE, Sample};
use farview_series::{DedupFunc, SeriesReader};
use farview_shards::Members;
use farview_storeapi::{CallOptions, Frame, PartialResponse, SelectRequest, Store, StoreClient};
use futures::TryStreamExt;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The series whose value is the last evaluation time of a group in seconds. Rules that are behind their group have one with the label
/// `rule`.
pub(crate) const EVALUATED: &str = "farview_rule_evaluated_timestamp_seconds";
const SIBLING_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the labels of [`EVALUATED`] for a group, and for one of its rules unless `rule` is empty.
pub(crate) fn progress_labels(group: &str, rule: &str) -> Labels {
    Labels::from_pairs([(METRIC_NAME, EVALUATED), ("rule", rule), ("rule_group", group)])
}

/// The journal with the results.
pub(crate) struct Recent {
    pub(crate) journal: Arc<Journal>,
    pub(crate) store: Arc<JournalStore>,
    pub(crate) members: Arc<Members>,
}

pub(crate) struct History {
    /// `None` with remote write.
    pub(crate) recent: Option<Recent>,
    pub(crate) client: Arc<Client>,
    pub(crate) external: Labels,
    /// `--restore-ignored-label`
    pub(crate) ignored: Vec<String>,
    /// Maximum age of the series that are read, in ms.
    pub(crate) max_age: i64,
}

/// The state in which a group was left.
#[derive(Debug, Default)]
pub(crate) struct Past {
    /// The last evaluation time in ms, if it is known.
    pub(crate) evaluated: Option<i64>,
    /// The same for the rules that were behind, by name.
    pub(crate) behind: HashMap<String, i64>,
    /// The last samples of `ALERTS_FOR_STATE` and of the series with the starts of alerts.
    pub(crate) alerts: Vec<Sample>,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Journal(&'a Recent),
    Query { accepts_partial: bool },
}

impl History {
    /// Reads the past of a group with these alerts. The error says why it may be incomplete.
    pub(crate) async fn read(&self, group: &str, alerts: &[&str], interval: i64, offset: i64) -> Result<Past, String> {
        let (now, max_age) = (crate::now(), self.max_age.saturating_add(interval));
        let progress = [Matcher::equal(METRIC_NAME, EVALUATED), Matcher::equal("rule_group", group)];
        // The journal does not depend on what a query service has discovered. Queries add what is older, or was written by Thanos.
        let query = Source::Query { accepts_partial: self.recent.is_some() };
        let mut source = self.recent.as_ref().map_or(query, Source::Journal);
        let mut marks = self.latest(source, &progress, now, max_age).await?;
        if marks.is_empty() && self.recent.is_some() {
            source = query;
            marks = self.latest(source, &progress, now, max_age).await?;
        }
        let mut past = Past::default();
        for mark in marks {
            let time = ((mark.value * 1_000.0).round() as i64).clamp(0, now);
            match mark.labels.get("rule") {
                Some(rule) => drop(past.behind.insert(rule.to_owned(), time)),
                None => past.evaluated = past.evaluated.max(Some(time)),
            }
        }
        if alerts.is_empty() {
            return Ok(past);
        }
        let t = past.evaluated.unwrap_or(now) - offset;
        let oldest = past.behind.values().copied().chain(past.evaluated).min().unwrap_or(now) - offset;
        if self.recent.as_ref().is_some_and(|recent| oldest < recent.journal.complete_from()) {
            source = query;
        }
        let names = alerts.iter().map(|name| regex::escape(name)).collect::<Vec<_>>().join("|");
        let names = Matcher::new(MatchOp::Regex, "alertname", names).ok();
        for metric in [ALERTS_FOR_STATE, ALERT_FIRED] {
            let matchers: Vec<Matcher> =
                [Matcher::equal(METRIC_NAME, metric)].into_iter().chain(names.clone()).collect();
            past.alerts.extend(self.latest(source, &matchers, t, max_age).await?);
            if past.alerts.is_empty() {
                break;
            }
        }
        Ok(past)
    }

    /// Returns the last sample up to `t` of each of this ruler's series, unless it is a stale marker. External labels are removed.
    async fn latest(&self, source: Source<'_>, own: &[Matcher], t: i64, max_age: i64) -> Result<Vec<Sample>, String> {
        let is_ignored = |name: &str| self.ignored.iter().any(|ignored| ignored == name);
        let external = self.external.iter().filter(|(name, _)| !is_ignored(name));
        let matchers = own.iter().cloned().chain(external.map(|(name, value)| Matcher::equal(name, value))).collect();
        let mut samples = match source {
            Source::Journal(recent) => {
                let range = TimeRange::new(t.saturating_sub(max_age), t);
                recent.latest(matchers, range).await.map_err(|error| error.to_string())?
            }
            Source::Query { accepts_partial } => self.query(matchers, t, max_age, accepts_partial).await?,
        };
        for sample in &mut samples {
            sample.labels = sample.labels.without(|name| is_ignored(name) || self.external.get(name).is_some());
        }
        // Replicas may have written the same series. The newest sample counts.
        samples.sort_by(|a, b| (&a.labels, b.t).cmp(&(&b.labels, a.t)));
        samples.dedup_by(|later, first| later.labels == first.labels);
        samples.retain(|sample| !is_stale_nan(sample.value));
        Ok(samples)
    }

    async fn query(&self, matchers: Vec<Matcher>, t: i64, lookback: i64, partial: bool) -> Result<Vec<Sample>, String> {
        let selector = format!("{{{}}}", matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","));
        // Unlike a range, an instant selector respects stale markers.
        let ask = async |text: &str| {
            let answer = self.client.query(Query { lookback, ..Query::instant("restore", text, t) }).await;
            let answer = answer.map_err(|failure| failure.to_string())?;
            // One source has all series of a group, so the missing ones matter only if nothing was found.
            if answer.samples.is_empty() && !answer.missing.is_empty() && !partial {
                return Err(answer.missing.join("; "));
            }
            Ok(answer.samples)
        };
        let mut samples = ask(&selector).await?;
        if !samples.is_empty() {
            let times = ask(&format!("timestamp({selector})")).await?;
            let times: HashMap<Labels, f64> = times.into_iter().map(|time| (time.labels, time.value)).collect();
            for sample in &mut samples {
                let time = times.get(&sample.labels.without(|name| name == METRIC_NAME));
                sample.t = time.map_or(t, |seconds| (seconds * 1_000.0).round() as i64);
            }
        }
        Ok(samples)
    }
}

impl Recent {
    /// Returns the last sample of each series, from this member and from the owners of the other slots.
    async fn latest(&self, matchers: Vec<Matcher>, range: TimeRange) -> anyhow::Result<Vec<Sample>> {
        // For an open range, a member reads the journal again before it answers. Otherwise the progress of a group and the state of its
        // alerts could be from different evaluations, because different members have them.
        let open = TimeRange::new(range.mint, i64::MAX);
        let request = |slots| SelectRequest {
            slots: Some(slots),
            partial_response: PartialResponse::Abort,
            ..SelectRequest::new(open, matchers.clone())
        };
        let (own, mut frames) = (self.journal.slots(), Vec::new());
        if !own.is_empty() {
            frames = self.store.select(request(own)).await?.try_collect().await?;
        }
        let mut left = Slots::ALL.difference(own);
        for sibling in self.members.siblings() {
            let slots = sibling.slots.intersection(left);
            if slots.is_empty() {
                continue;
            }
            let read = async {
                let options = CallOptions { timeout: Some(SIBLING_TIMEOUT), max_message_bytes: None };
                let stream = StoreClient::new(sibling.channel).select(&request(slots), &options).await?;
                stream.map_ok(|decoded| decoded.frame).try_collect::<Vec<Frame>>().await
            };
            // After an error, the other owner of the slots is asked.
            if let Ok(Ok(theirs)) = tokio::time::timeout(SIBLING_TIMEOUT, read).await {
                frames.extend(theirs);
                left = left.difference(slots);
            }
        }
        anyhow::ensure!(left.is_empty(), "{} of {} parts of the journal are not loaded", left.len(), Slots::COUNT);
        let (reader, mut latest) = (SeriesReader::new("", DedupFunc::default()), Vec::new());
        for frame in frames {
            let Frame::Series(all) = frame else { continue };
            for series in all {
                let mut samples = Samples::default();
                reader.read(&series.chunks, range, &mut samples)?;
                let last = samples.timestamps.last().zip(samples.values.last());
                latest.extend(last.map(|(t, value)| Sample::float(series.labels, *t, *value)));
            }
        }
        Ok(latest)
    }
}
