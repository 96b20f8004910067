//! An instant p99 of a large mesh over a pair of Prometheus servers, beside one of these servers alone.

use crate::data::{self, Replica};
use crate::questions::Question;
use crate::subject::{Request, Subject};
use crate::table::{Column, Table};
use crate::{Run, questions, servers, usage};
use farview_workload::{DAY, MINUTE, Mesh};
use serde_json::json;
use std::path::Path;

/// The time for which Prometheus has samples, in ms.
const RECENT: i64 = 7 * MINUTE;

/// A window has only five samples, and Thanos chooses other ones.
const TOLERANCE: f64 = 0.1;

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let tenth = Mesh { workloads: (run.size.large.workloads / 10).max(2), ..run.size.large };
    let steady = |mesh| Mesh { release_interval: 100 * DAY, missed_one_in: 0, ..mesh };
    let peer = Column::peer("one Prometheus");
    let mut table = Table::new(run.builds.iter().map(crate::builds::Build::column).chain([peer.clone()]));
    for (mesh, state) in [(steady(tenth), "steady"), (tenth, "changing"), (run.size.large, "changing")] {
        let range = data::before(data::now() / MINUTE * MINUTE, RECENT);
        let start = async |number| Replica::new(mesh, number).prometheus(run, dir, &[], range, json!({})).await;
        let (first, second) = tokio::try_join!(start(0), start(1))?;
        let mut subjects = Vec::new();
        let mut running = Vec::new();
        for build in &run.builds {
            let sidecars = [servers::sidecar(build, dir, &first).await?, servers::sidecar(build, dir, &second).await?];
            let query = servers::query(build, dir, &sidecars.each_ref(), &[]).await?;
            let processes = [&query, &first.process, &second.process].into_iter().chain(&sidecars);
            let subject = Subject::new(build.column(), processes).within(TOLERANCE);
            // The sidecars begin to load their head caches after a moment.
            tokio::time::sleep(std::time::Duration::from_secs(4)).await;
            usage::idle(&subject.pids).await?;
            subjects.push(subject);
            running.push((query, sidecars));
        }
        subjects.push(Subject::new(peer.clone(), [&first.process]).within(TOLERANCE));
        let request = Request::instant(&questions::p99("5m"), range.maxt);
        // A query service learns the size of a query from its first answer. For the second one, the sidecars read the series in their logs.
        for _ in 0..2 {
            subjects[0].ask(&request).await?;
        }
        usage::idle(&subjects[0].pids).await?;
        let (figures, _) = questions::measure_one(run, &subjects, &Question::new("p99", request)).await?;
        table.row(&format!("{}, {state}", data::active_series(mesh, range.maxt)), figures.iter().map(|[cpu, ..]| *cpu));
    }
    table.note = "Each series has a sample every minute.".to_owned();
    Ok(table)
}
