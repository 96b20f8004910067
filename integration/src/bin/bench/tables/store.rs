//! Queries over hours of data in a store, beside Prometheus with the same blocks and VictoriaMetrics with the same samples.

use crate::data::{self, PAST, Replica};
use crate::servers::{self, Prometheus};
use crate::subject::Subject;
use crate::table::{Column, Table};
use crate::{Run, answers, questions};
use farview_integration::blocks::link;
use serde_json::json;
use std::path::Path;

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let (mesh, length) = run.size.store;
    let range = data::before(PAST + length, length);
    let one = dir.join("one");
    let two = dir.join("two");
    let blocks = Replica::new(mesh, 0).write_blocks(&one, range).await?;
    Replica::new(mesh, 1).write_blocks(&two, range).await?;
    blocks.iter().try_for_each(|block| link(block, &two))?;
    let victoria = Replica::new(mesh, 0).victoria(run, dir, range).await?;
    let prometheus = Prometheus::start(run, dir, 0, &blocks, json!({})).await?;

    let mut subjects = Vec::new();
    let mut running = Vec::new();
    for build in &run.builds {
        let buckets = [
            (&one, build.column(), answers::ROUNDING),
            (&two, build.variant("two replicas"), answers::for_replicas(build)),
        ];
        for (bucket, column, tolerance) in buckets {
            let store = servers::store(build, dir, bucket).await?;
            let query = servers::query(build, dir, &[&store], &[]).await?;
            subjects.push(Subject::new(column, [&query, &store]).within(tolerance));
            running.extend([query, store]);
        }
    }
    subjects.extend([Subject::new(Column::peer("Prometheus"), [&prometheus.process]), Subject::victoria(&victoria)]);
    questions::same_samples(&subjects[0], &Subject::victoria(&victoria), range).await?;
    let (mut table, _) = questions::measure(run, &subjects, &questions::over_hours(mesh, range)).await?;
    table.note = data::describe(mesh, range);
    Ok(table)
}
