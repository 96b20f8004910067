//! Compares the answers from roll-ups with those from raw data.

use crate::query::Answer;
use crate::samples::EPOCH;
use crate::world::World;
use crate::{HOUR, MINUTE};
use anyhow::ensure;
use farview_model::time::rfc3339;
use std::collections::BTreeSet;

/// Seven windows, so that the steps see each sample of an hour in turn.
const STEP: i64 = 35 * MINUTE;

fn uses_rollups(answer: &Answer) -> bool {
    answer.infos.iter().any(|info| info.contains("is read from roll-ups"))
}

fn lacks_data(answer: &Answer) -> bool {
    !answer.warnings.is_empty() || answer.infos.iter().any(|info| !info.starts_with("PromQL"))
}

impl World {
    /// Checks that the cached totals of the last hours change no answer. A request for statistics does not use them.
    pub(crate) async fn check_refresh(&mut self) -> anyhow::Result<()> {
        let (text, service) = ("round(sum by (cluster) (increase(scraped[2h])))", &self.services.queries[0]);
        for end in [1, 0].map(|steps| (self.now() / STEP - steps) * STEP) {
            let options =
                format!("start={}&end={}&step=35m&max_source_resolution=5m", rfc3339(end - 200 * STEP), rfc3339(end));
            // With the same text, steps could be cached from a time when they had no roll-up.
            let cached = Answer::of(service, &format!("{text} # {end} {}", self.now()), &options).await?;
            let plain = Answer::of(service, text, &format!("{options}&stats=all")).await?;
            if lacks_data(&cached) || lacks_data(&plain) || !uses_rollups(&cached) || !uses_rollups(&plain) {
                return Ok(());
            }
            let [cached, plain] =
                [cached, plain].map(|answer| Vec::from_iter(answer.series.into_iter().flat_map(|(_, points)| points)));
            let differing = cached.iter().zip(&plain).find(|(a, b)| a.0 != b.0 || a.1.abs_diff(b.1) > 1);
            ensure!(
                cached.len() == plain.len() && differing.is_none(),
                "until {}, the cache changes {text}: {differing:?}",
                rfc3339(end)
            );
        }
        self.tally.refreshes += 1;
        Ok(())
    }

    /// Checks the times that still have raw data. Answers that lack an endpoint are not compared.
    pub(crate) async fn check_rollups(&mut self) -> anyhow::Result<()> {
        let start = EPOCH.max(self.compactors.kept_from(0) + 2 * HOUR).max(self.now() - 10_000 * STEP) / STEP * STEP;
        let end = rfc3339(self.now());
        let options =
            |resolution| format!("start={}&end={end}&step=35m&max_source_resolution={resolution}", rfc3339(start));
        for text in
            ["sum by (cluster, generation) (scraped)", "max by (cluster, generation) (max_over_time(scraped[35m]))"]
        {
            let service = &self.services.queries[0];
            let (rolled, raw) =
                (Answer::of(service, text, &options("5m")).await?, Answer::of(service, text, &options("0s")).await?);
            if lacks_data(&rolled) || lacks_data(&raw) || !uses_rollups(&rolled) {
                continue;
            }
            let points = |answer: &Answer| -> BTreeSet<_> {
                answer
                    .series
                    .iter()
                    .flat_map(|(labels, all)| {
                        all.iter().map(move |(t, value)| format!("{labels} {} {value:x}", rfc3339(*t)))
                    })
                    .collect()
            };
            let (rolled, raw) = (points(&rolled), points(&raw));
            let [invented, lacking] =
                [rolled.difference(&raw), raw.difference(&rolled)].map(|all| all.take(10).collect::<Vec<_>>());
            ensure!(
                rolled == raw,
                "at {}, {text} from roll-ups has {invented:#?} instead of {lacking:#?}",
                rfc3339(self.now())
            );
            self.tally.from_rollups += 1;
        }
        Ok(())
    }
}
