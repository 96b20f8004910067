//! Compares the answers of the query service with the model.

use super::model::{Fate, METRICS, Model, Sample};
use super::{Operator, START};
use crate::query::Answer;
use crate::{DAY, HOUR};
use anyhow::{Context, ensure};
use farview_model::TimeRange;
use farview_model::time::rfc3339;
use rand::RngExt;
use std::collections::BTreeMap;

fn lacks_data(answer: &Answer) -> bool {
    !answer.warnings.is_empty()
        || answer.infos.iter().any(|info| info.contains("there are only data with a resolution"))
}

/// Adds up the values of the selected samples by a key.
fn bits<K: Ord>(
    model: &Model,
    key: impl Fn(&Sample) -> Option<K>,
    is_selected: impl Fn(&Fate) -> bool,
) -> BTreeMap<K, u64> {
    let mut all = BTreeMap::new();
    for (sample, _) in model.0.iter().filter(|(_, fate)| is_selected(fate)) {
        if let Some(key) = key(sample) {
            *all.entry(key).or_default() |= sample.value();
        }
    }
    all
}

impl Operator {
    pub(super) async fn check_answers(&mut self, at: usize) -> anyhow::Result<()> {
        let days = (self.uploaded - START) / DAY;
        let first = self.random.random_range(0..days);
        let few = TimeRange::new(START + first * DAY, START + days.min(first + 3) * DAY - 1);
        let all = TimeRange::new(START, START + days * DAY - 1);
        for (range, resolution) in [(all, "auto"), (few, "0s"), (few, "5m")] {
            let metric = METRICS[self.random.random_range(0..METRICS.len())];
            let selector = if self.random.random() { format!("{{job=\"{metric}\",") } else { "{job!=\"\",".to_owned() };
            let is_selected = |sample: &Sample| !selector.contains("job=") || sample.metric == metric;
            let context = || format!("{selector}…}} from day {} at {resolution}", (range.mint - START) / DAY);
            self.check_samples(at, &selector, is_selected, range, resolution).await.with_context(context)?;
        }
        let metric = METRICS[self.random.random_range(0..2)];
        self.check_totals(at, metric, all).await.with_context(|| format!("the totals of {metric}"))
    }

    /// Checks the sum of each day and series.
    async fn check_samples(
        &mut self,
        at: usize,
        selector: &str,
        is_selected: impl Fn(&Sample) -> bool,
        range: TimeRange,
        resolution: &str,
    ) -> anyhow::Result<()> {
        let cluster = &self.clusters[at];
        let text = format!("sum_over_time({selector}cluster=\"{}\"}}[1d])", cluster.name);
        let [start, end] = [range.mint + DAY, range.maxt + 1].map(rfc3339);
        let options = format!("start={start}&end={end}&step=1d&max_source_resolution={resolution}");
        let answer = Answer::of(&self.query, &text, &options).await?;
        let key = |sample: &Sample| {
            let key = (sample.metric.to_owned(), sample.pod.to_owned(), sample.hour / 24);
            (is_selected(sample) && range.contains(sample.time())).then_some(key)
        };
        let allowed = bits(&cluster.model, key, Fate::is_allowed);
        let mut lacking = bits(&cluster.model, key, Fate::is_required);
        for (labels, points) in &answer.series {
            let [job, pod] = ["job", "pod"].map(|name| labels.get(name).unwrap_or_default().to_owned());
            for (time, sum) in points {
                let key = (job.clone(), pod.clone(), (time - START) / DAY - 1);
                let allowed = allowed.get(&key).copied().unwrap_or_default();
                ensure!(sum & !allowed == 0, "{} {key:?} has {sum:x}, and only {allowed:x} is allowed", cluster.name);
                lacking.entry(key).and_modify(|required| *required &= !sum);
            }
        }
        lacking.retain(|_, required| *required != 0);
        ensure!(lacking.is_empty() || lacks_data(&answer), "{} silently lacks {lacking:x?}", cluster.name);
        *self
            .tally
            .entry(if lacks_data(&answer) { "answers with a warning" } else { "complete answers" })
            .or_default() += 1;
        Ok(())
    }

    /// Checks the greatest value of each hour, which roll-ups keep forever.
    async fn check_totals(&mut self, at: usize, metric: &str, range: TimeRange) -> anyhow::Result<()> {
        let cluster = &self.clusters[at];
        let text = format!("max(max_over_time({metric}{{cluster=\"{}\"}}[1h]))", cluster.name);
        let [start, end] = [range.mint + HOUR, range.maxt + 1].map(rfc3339);
        let answer = Answer::of(&self.query, &text, &format!("start={start}&end={end}&step=1h")).await?;
        let key = |sample: &Sample| (sample.metric == metric && range.contains(sample.time())).then_some(sample.hour);
        let allowed = bits(&cluster.model, key, |fate| fate.is_allowed() || fate.has_expired);
        let mut lacking = bits(&cluster.model, key, |fate| fate.is_in_totals && fate.deleted_by.is_empty());
        for (time, greatest) in answer.series.iter().flat_map(|(_, points)| points) {
            let hour = (time - START) / HOUR - 1;
            let allowed = allowed.get(&hour).copied().unwrap_or_default();
            ensure!(
                greatest & !allowed == 0,
                "{} has {greatest:x} on day {:.2}, and only {allowed:x} is allowed",
                cluster.name,
                hour as f64 / 24.0
            );
            if lacking.get(&hour).is_some_and(|required| required.ilog2() <= greatest.ilog2()) {
                lacking.remove(&hour);
            }
        }
        let days = std::collections::BTreeSet::from_iter(lacking.keys().map(|hour| hour / 24));
        ensure!(
            days.is_empty() || lacks_data(&answer),
            "{} silently lacks totals on the days {days:?}; {:?}",
            cluster.name,
            answer.infos
        );
        let uses_rollups = answer.infos.iter().any(|info| info.contains("is read from roll-ups"));
        *self.tally.entry("complete answers from roll-ups").or_default() +=
            usize::from(uses_rollups && !lacks_data(&answer));
        Ok(())
    }
}
