//! Grafana dashboards over a pair of Prometheus servers and a store, beside one Prometheus with all data.

use super::sidecar::HEAD;
use crate::answers::{self, Points};
use crate::builds::Build;
use crate::data::{self, Replica};
use crate::grafana::Dashboard;
use crate::rounds::alternate;
use crate::servers::{self, Prometheus};
use crate::subject::{Request, Subject};
use crate::table::{Column, Table};
use crate::{Run, recorded, rule_files, usage};
use anyhow::{Context, bail, ensure};
use farview_integration::Farview;
use farview_model::TimeRange;
use farview_workload::{HOUR, MINUTE};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Time between two refreshes in ms, and their number in a turn.
const REFRESH: i64 = 30_000;
const REFRESHES: i64 = 2;
/// Number of requests that a browser sends at a time.
const CONCURRENCY: usize = 4;
/// Number of blocks that the servers of the pair keep after their upload.
const KEPT_BLOCKS: usize = 3;
/// The default size of the cache, which [`Farview`] sets to 0.
const CACHE: &str = "--query.cache-size=128MiB";
/// Name of the column without leaves, pairs and cache. Its answers are the reference.
const PLAIN: &str = "plain";

/// The servers with the data.
struct Sources {
    pair: Vec<Prometheus>,
    bucket: PathBuf,
    /// A server with all data of the first replica.
    single: Prometheus,
}

async fn sources(run: &Run, dir: &Path) -> anyhow::Result<Sources> {
    let (mesh, length) = run.size.dashboards;
    let now = data::now() / MINUTE * MINUTE;
    // The samples of the next minutes are loaded in advance. Prometheus accepts those of the next 10 minutes.
    let old = data::before(now - HEAD, length - HEAD + HOUR);
    let head = TimeRange::new(now - HEAD, now + 9 * MINUTE);
    let recorded: Arc<[_]> = recorded::series(run, dir, mesh, old.union(head)).await?.into();
    let bucket = dir.join("bucket");
    let mut pair = Vec::new();
    let mut single = None;
    for number in 0..2 {
        let replica = Replica::new(mesh, number).with_recorded(Arc::clone(&recorded));
        let blocks = replica.write_blocks(&bucket, old).await?;
        let kept = &blocks[blocks.len().saturating_sub(KEPT_BLOCKS)..];
        pair.push(replica.prometheus(run, dir, kept, head, json!({})).await?);
        if number == 0 {
            single = Some(replica.prometheus(run, dir, &blocks, head, json!({})).await?);
        }
    }
    Ok(Sources { pair, bucket, single: single.context("no replica")? })
}

/// Starts the services of a build. Returns the arrangements to measure, and all processes.
async fn arrangements(build: &Build, dir: &Path, sources: &Sources) -> anyhow::Result<(Vec<Subject>, Vec<Farview>)> {
    let mut below = vec![servers::store(build, dir, &sources.bucket).await?];
    for prometheus in &sources.pair {
        below.push(servers::sidecar(build, dir, prometheus).await?);
    }
    let endpoints: Vec<&Farview> = below.iter().collect();
    let subject = |column, own: &[&Farview]| {
        let processes = own.iter().chain(&endpoints).copied().chain(sources.pair.iter().map(|it| &it.process));
        Subject::new(column, processes).within(answers::REPLICAS)
    };
    if build.is_thanos() {
        let query = servers::query(build, dir, &endpoints, &[]).await?;
        let subjects = vec![subject(build.column(), &[&query])];
        return Ok((subjects, below.into_iter().chain([query]).collect()));
    }
    let rules = dir.join("rules.yaml");
    std::fs::write(&rules, "groups: [{name: global, rules: [{record: 'global:up', expr: sum(up)}]}]")?;
    let rules = [format!("--rule-file={}", rules.display())];
    let usual = servers::query(build, dir, &endpoints, &[CACHE]).await?;
    let [beside, ruler] = servers::query_and_ruler(build, dir, &endpoints, &[CACHE], &rules).await?;
    let global = servers::query(build, dir, &[&usual], &[CACHE]).await?;
    let plain = servers::query(build, dir, &endpoints, &["--query.leaves=false"]).await?;
    let subjects = vec![
        subject(build.column(), &[&usual]),
        subject(build.variant("ruler"), &[&beside, &ruler]),
        subject(build.variant("global"), &[&global, &usual]),
        subject(build.variant(PLAIN), &[&plain]),
    ];
    Ok((subjects, below.into_iter().chain([usual, beside, ruler, global, plain]).collect()))
}

async fn load(subject: &Subject, requests: &[Request]) -> anyhow::Result<Vec<Vec<u8>>> {
    stream::iter(requests).map(|request| subject.send(request)).buffered(CONCURRENCY).try_collect().await
}

fn panels(dashboards: &[Dashboard], end: i64) -> Vec<Request> {
    dashboards.iter().flat_map(|dashboard| dashboard.requests(end)).collect()
}

/// Returns the subject with a new tenant, for which the cache is empty.
fn with_empty_cache(subject: &Subject) -> Subject {
    let mut subject = subject.clone();
    subject.tenant = Some(format!("user-{}", rand::random::<u64>()));
    subject
}

/// Compares the answers of a first load and a refresh. Adds the number of answers that differ by more than rounding to `differing`, and
/// returns the number of panel queries with data.
async fn compare(subjects: &[Subject], dashboards: &[Dashboard], differing: &mut [f64]) -> anyhow::Result<usize> {
    let subjects: Vec<Subject> = subjects.iter().map(with_empty_cache).collect();
    let reference = subjects.iter().find(|subject| subject.column.name == PLAIN).context("no reference")?;
    let now = data::now();
    let mut with_data = 0;
    for requests in [panels(dashboards, now - REFRESH), panels(dashboards, now)] {
        let bodies = load(reference, &requests).await?;
        let expected: Vec<_> = bodies.iter().map(|body| Points::parse(body)).collect();
        with_data = expected.iter().flatten().filter(|points| !points.is_empty()).count();
        for (subject, differing) in subjects.iter().zip(&mut *differing).filter(|(it, _)| it.column.name != PLAIN) {
            for (at, body) in
                load(subject, &requests).await?.iter().enumerate().filter(|(at, body)| **body != bodies[*at])
            {
                let context = || subject.describe(&requests[at]);
                match (&expected[at], Points::parse(body)) {
                    (Ok(expected), Ok(found)) => {
                        let difference = expected.compare(&found, subject.tolerance).with_context(context)?;
                        *differing += f64::from(difference > answers::ROUNDING);
                    }
                    // A dashboard may have a query that no system accepts.
                    (Err(_), Err(_)) => {}
                    (Ok(_), Err(error)) => return Err(error.context(context())),
                    (Err(error), Ok(_)) => bail!("{}: {error:#}", reference.describe(&requests[at])),
                }
            }
        }
    }
    Ok(with_data)
}

/// Returns the CPU time of a first load, and of a refresh.
async fn cost(subject: &Subject, dashboards: &[Dashboard]) -> anyhow::Result<[f64; 2]> {
    let subject = with_empty_cache(subject);
    let start = data::now() - REFRESHES * REFRESH;
    let listings = dashboards.iter().flat_map(|dashboard| dashboard.listings.iter().cloned());
    let first: Vec<_> = listings.chain(panels(dashboards, start)).collect();
    let refreshes: Vec<_> = (1..=REFRESHES).map(|number| panels(dashboards, start + number * REFRESH)).collect();
    let before = usage::cpu(&subject.pids)?;
    load(&subject, &first).await?;
    let loaded = usage::cpu(&subject.pids)?;
    for requests in &refreshes {
        load(&subject, requests).await?;
    }
    Ok([loaded - before, (usage::cpu(&subject.pids)? - loaded) / REFRESHES as f64])
}

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let folder = run.args.dashboards.as_deref().unwrap_or(Path::new("kustomize/components/dashboards"));
    let mut files = rule_files::list(folder)?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    if run.args.dashboards.is_none() {
        // The other shipped dashboards show the metrics of Farview, which the workload lacks.
        let prefix = if run.args.small { "mesh-workload" } else { "mesh-" };
        files.retain(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)));
    }
    ensure!(!files.is_empty(), "{} has no dashboard with the extension .json", folder.display());

    let sources = sources(run, dir).await?;
    let (mesh, length) = run.size.dashboards;
    let mut subjects = Vec::new();
    let mut running = Vec::new();
    for build in &run.builds {
        let (own, processes) = arrangements(build, dir, &sources).await?;
        subjects.extend(own);
        running.extend(processes);
    }
    let prometheus = Subject::new(Column::peer("Prometheus"), [&sources.single.process]).within(answers::REPLICAS);
    subjects.push(prometheus.clone());
    usage::idle(&subjects[0].pids).await?;

    let mut table = Table::new(subjects.iter().map(|subject| subject.column.clone()));
    let mut differing = vec![0.0; subjects.len()];
    for range in [HOUR, length] {
        let mut dashboards = Vec::new();
        for file in &files {
            let dashboard = Dashboard::open(file, &prometheus, data::now(), range, mesh.interval).await;
            dashboards.push(dashboard.with_context(|| format!("cannot load {}", file.display()))?);
        }
        let with_data = compare(&subjects, &dashboards, &mut differing).await?;
        let figures = alternate(run, subjects.len(), async |number| cost(&subjects[number], &dashboards).await).await?;
        table.row(&format!("{}h, first load", range / HOUR), figures.iter().map(|[first, _]| *first));
        table.row(&format!("{}h, refresh", range / HOUR), figures.iter().map(|[_, refresh]| *refresh));
        let queries = panels(&dashboards, data::now()).len();
        let amount = data::describe(mesh, data::before(data::now(), length));
        table.note = format!("{with_data} of {queries} queries had data. {amount}");
    }
    table.plain_row("answers unlike plain", differing);
    Ok(table)
}
