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
            let rolled = Answer::of(service, text, &options("5m")).await?;
            let raw = Answer::of(service, text, &options("0s")).await?;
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
            let rolled = points(&rolled);
            let raw = points(&raw);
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
