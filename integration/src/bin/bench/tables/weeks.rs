//! Queries over weeks of raw data, downsampled data and roll-ups in a store, beside VictoriaMetrics. They end in the memory of a pair of
//! Prometheus servers.

use super::compactor;
use super::sidecar::HEAD;
use crate::data::{self, Replica};
use crate::questions::{self, Question};
use crate::subject::{Request, Subject};
use crate::table::Table;
use crate::{Run, answers, rule_files, servers};
use farview_block::rollups::FOLDER;
use farview_integration::blocks::link;
use farview_model::TimeRange;
use farview_workload::{DAY, HOUR, MEMORY, MINUTE, REQUESTS};
use serde_json::json;
use std::path::Path;

/// The time in ms that only the pair has. In an installation, the newest roll-up ends between 3 and 11 hours ago.
const RECENT: i64 = 6 * HOUR;

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let mesh = run.size.weeks.0;
    let range = compactor::range(run);
    let end = range.maxt + 1 + RECENT;
    let victoria = Replica::new(mesh, 0).victoria(run, dir, TimeRange::new(range.mint, end - 1)).await?;
    let start = async |number| {
        let replica = Replica::new(mesh, number);
        let blocks = replica.write_blocks(&dir.join("blocks"), data::before(end - HEAD, RECENT - HEAD)).await?;
        replica.prometheus(run, dir, &blocks, data::before(end, HEAD), json!({})).await
    };
    let (first, second) = tokio::try_join!(start(0), start(1))?;
    let mut subjects = Vec::new();
    let mut running = Vec::new();
    for build in &run.builds {
        let bucket = compactor::compacted(run, dir, build).await?;
        let sidecars = [servers::sidecar(build, dir, &first).await?, servers::sidecar(build, dir, &second).await?];
        let plain = servers::folder(dir, "plain")?;
        rule_files::list(&bucket)?
            .iter()
            .filter(|block| block.join("meta.json").exists())
            .try_for_each(|block| link(block, &plain))?;
        let has_rollups = bucket.join(FOLDER).exists();
        let rollups = has_rollups.then(|| ("5m", build.variant("roll-ups"), answers::DOWNSAMPLED, &bucket));
        // Each resolution has its own store and query service, so that their memory can be compared.
        let columns = [
            ("0s", build.column(), answers::for_replicas(build), &plain),
            ("5m", build.variant("5m"), answers::DOWNSAMPLED, &plain),
            ("1h", build.variant("1h"), answers::DOWNSAMPLED, &plain),
        ];
        for (resolution, column, tolerance, bucket) in columns.into_iter().chain(rollups) {
            let store = servers::store(build, dir, bucket).await?;
            let query = servers::query(build, dir, &[&store, &sidecars[0], &sidecars[1]], &[]).await?;
            let processes = [&query, &store, &first.process, &second.process].into_iter().chain(&sidecars);
            let mut subject = Subject::new(column, processes).within(tolerance);
            subject.params.push(("max_source_resolution", resolution));
            subjects.push(subject);
            running.extend([query, store]);
        }
        running.extend(sidecars);
    }
    questions::same_samples(&subjects[0], &Subject::victoria(&victoria), range).await?;
    subjects.push(Subject::victoria(&victoria));

    let days = (run.size.weeks.1 / (14 * DAY) * 14 - 2).min(40);
    let start = end - 5 * MINUTE - days * DAY;
    let end = end - 5 * MINUTE;
    let whole = |query: &str| Request::range(query, start, end, 6 * HOUR);
    let increase = |matchers: &str| format!("sum(increase({REQUESTS}{matchers}[{days}d]))");
    let ratio = format!("{} / {}", increase("{response_code='503'}"), increase(""));
    // VictoriaMetrics' `rate` divides by the life of a pod instead of the window, which gives much higher sums. Its `increase` is comparable.
    let over_steps = |query: String| whole(&query.replace("(rate(", "(increase("));
    let all = [
        Question::new("traffic", over_steps(questions::traffic("6h"))),
        Question::new("container memory", whole(&format!("sum by (namespace) ({MEMORY})"))),
        Question::new("error ratio, instant", Request::instant(&ratio, end)),
        Question::new("p99", over_steps(questions::p99("6h"))),
    ];
    let (mut table, differences) = questions::measure(run, &subjects, &all).await?;
    table.plain_row("traffic: difference, %", differences[0].iter().copied());
    table.plain_row("container memory: difference, %", differences[1].iter().copied());
    table.note = data::describe(mesh, data::before(end, days * DAY));
    Ok(table)
}
