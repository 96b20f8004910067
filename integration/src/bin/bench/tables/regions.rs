//! Round trips and bytes between a global query service and that of a distant cluster with a pair.

use crate::builds::Build;
use crate::data::{self, Replica};
use crate::servers::Prometheus;
use crate::subject::{Request, Subject};
use crate::table::Table;
use crate::{Run, questions, servers, usage};
use anyhow::{Context, ensure};
use farview_integration::Farview;
use farview_model::TimeRange;
use farview_testkit::link::Link;
use farview_workload::{HOUR, MINUTE, REQUESTS};
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

/// It is so long that variations of the time for the evaluation do not change the count.
const ROUND_TRIP: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(30);
const MONTH: Duration = Duration::from_hours(30 * 24);
/// Time in which both query services notice that a sidecar has stopped.
const NOTICE: Duration = Duration::from_secs(12);

const ROWS: [&str; 5] = [
    "range query: round trips",
    "four sums: round trips",
    "p99: MB",
    "p99 while a replica is down: MB",
    "idle pair: GB in a month",
];

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let (mesh, length) = run.size.sidecar;
    let end = data::now() / MINUTE * MINUTE;
    let range = data::before(end, length);
    let start = async |number| {
        let replica = Replica::new(mesh, number);
        let blocks = replica.write_blocks(&dir.join("blocks"), data::before(end - HOUR, length - HOUR)).await?;
        replica.prometheus(run, dir, &blocks, data::before(end, HOUR), json!({})).await
    };
    let pair = tokio::try_join!(start(0), start(1))?.into();
    let mut figures = Vec::new();
    for build in &run.builds {
        figures.push(of_build(build, dir, &pair, range).await?);
    }
    let mut table = Table::new(run.builds.iter().map(Build::column));
    for (at, label) in ROWS.into_iter().enumerate() {
        table.row(label, figures.iter().map(|all| all[at]));
    }
    table.note = data::describe(mesh, range);
    Ok(table)
}

fn traffic<const N: usize>(servers: [&Farview; N]) -> anyhow::Result<f64> {
    usage::traffic(servers.map(|server| server.grpc)).context("the program ss is missing")
}

async fn of_build(build: &Build, dir: &Path, pair: &[Prometheus; 2], range: TimeRange) -> anyhow::Result<[f64; 5]> {
    let mut first = servers::sidecar(build, dir, &pair[0]).await?;
    let second = servers::sidecar(build, dir, &pair[1]).await?;
    let regional = servers::query(build, dir, &[&first, &second], &[]).await?;
    let link = Link::distant(regional.grpc, ROUND_TRIP)?;
    let endpoint = format!("--endpoint={}", link.address);
    let global = if build.is_thanos() {
        vec![
            servers::query(build, dir, &[], &[&endpoint, "--query.mode=distributed", "--query.promql-engine=thanos"])
                .await?,
        ]
    } else {
        servers::query_and_ruler(build, dir, &[], &[&endpoint], &[]).await?.into()
    };
    let mut subject = Subject::new(build.column(), &global);
    subject.lacks_replica = true;
    let ask = async |request: &Request| {
        let began = Instant::now();
        let before = traffic([&regional])?;
        ensure!(!subject.ask(request).await?.is_empty(), "{}: the answer is empty", subject.describe(request));
        Ok((began.elapsed(), (traffic([&regional])? - before) / 1e6))
    };
    let mut nearby = Subject::new(build.column(), [&regional]);
    nearby.lacks_replica = true;
    let round_trips = async |request: &Request| {
        // For the first queries, the sidecars read the series in their logs.
        let mut evaluation = Duration::MAX;
        for _ in 0..3 {
            let began = Instant::now();
            nearby.ask(request).await?;
            evaluation = evaluation.min(began.elapsed());
        }
        let (took, _) = ask(request).await?;
        anyhow::Ok((took.saturating_sub(evaluation) + ROUND_TRIP / 4).div_duration_f64(ROUND_TRIP).floor())
    };
    let graph = |text: &str| Request::range(text, range.mint, range.maxt, MINUTE);
    let sums = [2, 3, 4, 5].map(|minutes| format!("sum(rate({REQUESTS}[{minutes}m]))"));
    let for_range = round_trips(&graph(&sums[0])).await?;
    let for_sums = round_trips(&Request::instant(&sums.join(" + "), range.maxt)).await?;
    let (_, healthy) = ask(&graph(&questions::p99("5m"))).await?;
    tokio::time::sleep(NOTICE).await;
    let before = traffic([&first, &second])?;
    tokio::time::sleep(IDLE).await;
    let idle = (traffic([&first, &second])? - before) / 1e9 * MONTH.div_duration_f64(IDLE);
    first.kill().await?;
    tokio::time::sleep(NOTICE).await;
    let (_, in_outage) = ask(&graph(&questions::p99("4m"))).await?;
    Ok([for_range, for_sums, healthy, in_outage, idle])
}
