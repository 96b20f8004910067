//! Queries over one Prometheus with a sidecar and over a pair, beside the same Prometheus alone.

use crate::data::{self, Replica};
use crate::subject::Subject;
use crate::table::{Column, Table};
use crate::{Run, answers, questions, servers};
use farview_workload::{HOUR, MINUTE};
use serde_json::json;
use std::path::Path;

/// The time in ms that Prometheus has in memory. A real one has between one and three hours.
pub(super) const HEAD: i64 = 2 * HOUR;

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let (mesh, length) = run.size.sidecar;
    let end = data::now() / MINUTE * MINUTE;
    let start = async |number| {
        let replica = Replica::new(mesh, number);
        let blocks = replica.write_blocks(&dir.join("blocks"), data::before(end - HEAD, length - HEAD)).await?;
        replica.prometheus(run, dir, &blocks, data::before(end, HEAD), json!({})).await
    };
    let (first, second) = tokio::try_join!(start(0), start(1))?;

    let mut subjects = Vec::new();
    let mut running = Vec::new();
    for build in &run.builds {
        let sidecars = [servers::sidecar(build, dir, &first).await?, servers::sidecar(build, dir, &second).await?];
        let single = servers::query(build, dir, &[&sidecars[0]], &[]).await?;
        let pair = servers::query(build, dir, &sidecars.each_ref(), &[]).await?;
        subjects.push(Subject::new(build.column(), [&single, &sidecars[0], &first.process]));
        let processes = [&pair, &first.process, &second.process].into_iter().chain(&sidecars);
        subjects.push(Subject::new(build.variant("pair"), processes).within(answers::for_replicas(build)));
        running.extend([single, pair].into_iter().chain(sidecars));
    }
    subjects.push(Subject::new(Column::peer("Prometheus"), [&first.process]));
    let range = data::before(end, length);
    let (mut table, _) = questions::measure(run, &subjects, &questions::over_hours(mesh, range)).await?;
    table.note = data::describe(mesh, range);
    Ok(table)
}
