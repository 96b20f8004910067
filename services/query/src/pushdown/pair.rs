//! Finds the series of a pair of Prometheus servers that the first replica can evaluate alone.
//!
//! Deduplication takes the samples of the first replica, and uses the second one only for gaps. Reading all series of both to find the gaps
//! costs ten times as much as one server needs for the whole query. But series have their gaps together with their target, and `up` shows them.
//!
//! For example, the first replica has missed one scrape of `10.0.0.7:80`. Its sidecar then evaluates the aggregation for
//! `instance!~"|10.0.0.7:80"`. The query service reads the series of that target, and those without any, from both replicas.
//!
//! The invariant: a target is left to the first replica only if that has all its [scrapes](scrapes), and the same digest of its series. So only
//! a series that begins or ends between the scrapes of the two replicas can lack a sample.

mod scrapes;

use crate::call::{Kind, Target};
use crate::endpoints::Endpoint;
use crate::request::QueryRun;
use crate::select::Fanout;
use farview_leaf::Settings;
use farview_model::{ErrorKind, METRIC_NAME, MatchOp, Matcher, TimeRange, metric_of};
use farview_promql::divide::Divisible;
use farview_series::DedupFunc;
use farview_storeapi::inventory::{self, TargetDigest};
use farview_storeapi::{Frame, SelectRequest, StoreClient, StoreError};
use futures::TryStreamExt;
use futures::future::try_join_all;
use scrapes::Scrapes;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;
use std::sync::Arc;

/// The label by which the series are divided.
pub(super) const INSTANCE: &str = "instance";
/// Maximum number of instances in a matcher.
const MAX_INSTANCES: usize = 5_000;
/// Maximum age of a sample with its own timestamp that Prometheus accepts in a scrape, in ms.
const MAX_SAMPLE_AGE: i64 = 3_600_000;
/// Minimum number of series for each target from which the comparison costs less than it saves.
const MIN_SERIES: f64 = 8.0;

/// Reports whether all selectors may be for scraped metrics. The results of rules have gaps of their own.
pub(super) fn may_suit(divisible: &Divisible, settings: &Settings) -> bool {
    let is_scraped = |name: &str| !name.contains(':') && !name.starts_with("ALERTS") && !scrapes::is_about_scrape(name);
    settings.dedup == DedupFunc::Fill
        && !settings.replica_labels.iter().any(|name| [INSTANCE, "job"].contains(&name.as_str()))
        && divisible.aggregation.selects.iter().all(|select| metric_of(&select.matchers).is_some_and(is_scraped))
}

/// The replicas of a group, and the samples that some steps read from them.
pub(super) struct Pair {
    /// The preferred one is the first.
    replicas: Vec<Endpoint>,
    selectors: Vec<Vec<Matcher>>,
    range: TimeRange,
}

/// The way in which a Prometheus turns scrapes into series. The module `scraping` of the sidecar describes the fields.
#[derive(serde::Deserialize)]
struct Scraping {
    digest: u64,
    proxy_jobs: BTreeSet<String>,
    targets: HashSet<TargetDigest>,
}

/// The settings, scrapes and series of one replica.
#[derive(Default)]
struct Replica {
    /// `None` if the replica cannot be compared.
    digest: Option<u64>,
    /// The jobs whose series may have the labels of other targets.
    proxy_jobs: BTreeSet<String>,
    scrapes: Scrapes,
    /// The targets that have series of the metrics.
    targets: HashSet<TargetDigest>,
}

fn any_of<'a>(name: &str, values: impl IntoIterator<Item = &'a str>) -> Result<Matcher, StoreError> {
    let pattern = Vec::from_iter(values.into_iter().map(regex::escape)).join("|");
    Matcher::new(MatchOp::Regex, name, pattern)
        .map_err(|error| StoreError::new(ErrorKind::LimitExceeded, error.to_string()))
}

impl Pair {
    /// Returns `None` without replicas. `margins` are those before and after the steps, in ms.
    pub(super) fn new(
        replicas: Vec<Endpoint>,
        divisible: &Divisible,
        steps: &Range<usize>,
        margins: [i64; 2],
    ) -> Option<Self> {
        replicas.first()?;
        let windows = divisible.reaches.iter().map(|reach| {
            let at = |time: i64, step: usize| time.saturating_add(reach.stride.saturating_mul(step as i64));
            let mint = at(reach.first.mint, steps.start).saturating_sub(margins[0]);
            TimeRange::new(mint, at(reach.first.maxt, steps.end - 1).saturating_add(margins[1]))
        });
        let mut selectors = Vec::from_iter(divisible.aggregation.selects.iter().map(|select| select.matchers.clone()));
        selectors.dedup();
        Some(Self { replicas, selectors, range: windows.reduce(TimeRange::union)? })
    }

    /// Returns a matcher for the series that have to be read from all replicas, or `None` if that is better for all series.
    pub(super) async fn needs_both(
        &self,
        fanout: &Fanout,
        run: &Arc<QueryRun>,
        group: &[Matcher],
    ) -> Result<Option<Matcher>, StoreError> {
        let is_for_targets = |matcher: &&Matcher| {
            [INSTANCE, "job"].contains(&matcher.name()) && self.selectors.iter().all(|all| all.contains(matcher))
        };
        let targets = Vec::from_iter(self.selectors[0].iter().filter(is_for_targets).chain(group).cloned());
        if !fanout.sizes.may_exceed(&self.selectors, &targets, MIN_SERIES) {
            return Ok(None);
        }
        let kind = Kind::Optional(fanout.calls.timing.patience(run.remaining()), "an eighth of the timeouts");
        let targets = &targets;
        let reads = self.replicas.chunks(1).map(|endpoint| async move {
            let mut call = fanout.calls.to(endpoint, run, kind);
            call.send(|to| self.read(to, run, targets, group)).await.map(|(replica, _)| replica)
        });
        let replicas = try_join_all(Vec::from_iter(reads)).await?;
        fanout.sizes.record(targets, self.range, replicas.iter().map(|one| one.scrapes.chunks).sum(), false);
        let [first, others @ ..] = &replicas[..] else { return Ok(None) };
        if first.digest.is_none() || others.iter().any(|other| other.digest != first.digest) {
            return Ok(None);
        }
        let range = TimeRange::new(self.range.mint, self.range.maxt.min(run.began));
        let mut of_both = BTreeSet::from([""]);
        for other in others {
            // Nothing tells which series such a target has.
            if other
                .scrapes
                .scraped_instances(&other.proxy_jobs, TimeRange::new(range.mint, i64::MAX))
                .any(|instance| !first.scrapes.has_all_of(&other.scrapes, instance, range))
            {
                return Ok(None);
            }
            let scraped_jobs = other.scrapes.jobs();
            // The series of a job without targets, such as those of a Pushgateway, have gaps of their own.
            let lacks = |target @ (job, instance, digest): &&TargetDigest| {
                digest.is_none()
                    || !first.targets.contains(*target)
                    || !scraped_jobs.contains(job.as_str())
                    || !first.scrapes.has_all_of(&other.scrapes, instance, range)
            };
            of_both.extend(other.targets.iter().filter(lacks).map(|(_, instance, _)| instance.as_str()));
        }
        let saves_something = first.targets.iter().any(|(_, instance, _)| !of_both.contains(instance.as_str()));
        (saves_something && of_both.len() <= MAX_INSTANCES).then(|| any_of(INSTANCE, of_both)).transpose()
    }

    async fn read(
        &self,
        to: Target<'_>,
        run: &QueryRun,
        targets: &[Matcher],
        group: &[Matcher],
    ) -> Result<Replica, StoreError> {
        let metrics = Vec::from_iter(self.selectors.iter().filter_map(|matchers| metric_of(matchers)));
        let request = serde_json::json!((metrics, self.range.mint, self.range.maxt)).to_string();
        let scraping = farview_bootstrap::call_json(to.channel.clone(), inventory::SCRAPING_PATH, request).await?;
        let Some(Scraping { digest, proxy_jobs, targets: mut digests }) = scraping else {
            return Ok(Replica::default());
        };
        let matches = |name: &str, value: &str| targets.iter().all(|one| one.name() != name || one.matches(value));
        digests.retain(|(job, instance, _)| matches("job", job) && matches(INSTANCE, instance));
        let targets = if proxy_jobs.is_empty() { targets } else { group };
        let mut replica = Replica { digest: Some(digest), proxy_jobs, targets: digests, scrapes: Scrapes::default() };
        let client = StoreClient::new(to.channel);
        let incomplete = || StoreError::new(ErrorKind::Unavailable, "a replica has a warning");
        let mut held = run.budget.reserve(0)?;
        let scraped = TimeRange::new(self.range.mint, self.range.maxt.saturating_add(MAX_SAMPLE_AGE));
        for metric in scrapes::METRICS {
            let all = SelectRequest::new(scraped, [targets, &[Matcher::equal(METRIC_NAME, metric)]].concat());
            let request =
                SelectRequest { without_replica_labels: run.replica_labels.clone(), takes_infos: true, ..all };
            let mut frames = std::pin::pin!(client.select(&request, &to.options).await?);
            while let Some(frame) = frames.try_next().await? {
                held.grow(frame.bytes as u64)?;
                match frame.frame {
                    Frame::Series(all) => all.into_iter().for_each(|series| replica.scrapes.add(series)),
                    Frame::Warning(_) => return Err(incomplete()),
                    Frame::Hints(_) => {}
                }
            }
        }
        Ok(replica)
    }
}
