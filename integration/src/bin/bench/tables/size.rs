//! Runs each service at a million series within its memory limit, with 20 users and one heavy query. Any refusal or partial answer fails.

use crate::builds::Build;
use crate::data::{self, PAST, Replica};
use crate::limit::{Guard, Limit};
use crate::subject::{Request, Subject};
use crate::table::{Column, Relation, Table};
use crate::{Run, questions, servers};
use anyhow::{Context, ensure};
use farview_integration::blocks::folder_bucket;
use farview_integration::process::http;
use farview_integration::receivers::Receivers;
use farview_integration::{Farview, remote_write};
use farview_model::TimeRange;
use farview_testkit::dns::DnsServer;
use farview_testkit::{poll, ports};
use farview_workload::{DURATION, HOUR, MINUTE, Mesh, REQUESTS};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

const USERS: usize = 20;
/// The time for which Prometheus and the receivers have samples, in ms.
const RECENT: i64 = 5 * MINUTE;
/// The time and the scrape interval of the blocks, in ms. They have all series of that time, and few samples.
const STORED: (i64, i64) = (10 * HOUR, 10 * MINUTE);

struct Trial<'a> {
    run: &'a Run,
    build: &'a Build,
    dir: &'a Path,
    mesh: Mesh,
}

fn texts(flags: &[String]) -> Vec<&str> {
    flags.iter().map(String::as_str).collect()
}

impl Trial<'_> {
    async fn query(&self, name: &str, endpoints: &[&Farview]) -> anyhow::Result<(Farview, Guard)> {
        let limit = Limit::of("query/deployment")?;
        let query = servers::query(self.build, self.dir, endpoints, &texts(&limit.flags)).await?;
        let guard = limit.enforce(&format!("query over {name}"), &query)?;
        Ok((query, guard))
    }

    /// Each user loads the panels of one workload, while the p99 of the whole mesh is computed.
    async fn crowd(&self, query: &Farview, range: TimeRange, window: &str) -> anyhow::Result<()> {
        let subject = Subject::new(self.build.column(), [query]);
        let panels = (0..USERS).flat_map(|user| {
            let own = format!("{{destination_workload='{}'}}[{window}]", Mesh::name(user % self.mesh.workloads));
            [
                format!("histogram_quantile(0.99, sum by (le) (rate({DURATION}_bucket{own})))"),
                format!("sum by (source_workload) (rate({REQUESTS}{own}))"),
                format!("topk(5, sum by (pod) (rate({REQUESTS}{own})))"),
            ]
        });
        let ask = async |text: String| {
            let points = subject.ask(&Request::range(&text, range.mint, range.maxt, MINUTE)).await?;
            ensure!(!points.is_empty(), "the answer to {text} is empty");
            Ok(())
        };
        try_join_all([questions::p99(window)].into_iter().chain(panels).map(ask)).await.map(drop)
    }

    async fn pair(&self) -> anyhow::Result<Vec<Guard>> {
        let range = data::before(data::now() / MINUTE * MINUTE, RECENT);
        let limit = Limit::of("sidecar/container")?;
        let start = async |number| {
            let prometheus =
                Replica::new(self.mesh, number).prometheus(self.run, self.dir, &[], range, json!({})).await?;
            let flags = [prometheus.sidecar_flags(), limit.flags.clone()].concat();
            let sidecar = servers::service(self.build, self.dir, "sidecar", &flags).await?;
            anyhow::Ok((limit.enforce(&format!("sidecar {number}"), &sidecar)?, sidecar, prometheus))
        };
        let (first, second) = tokio::try_join!(start(0), start(1))?;
        let (query, guard) = self.query("the pair", &[&first.1, &second.1]).await?;
        self.crowd(&query, range, "5m").await?;
        Ok(vec![first.0, second.0, guard, self.ruler(&query).await?])
    }

    /// Records the request rate of each pod.
    async fn ruler(&self, query: &Farview) -> anyhow::Result<Guard> {
        let file = self.dir.join("rules.yaml");
        let rule = json!({"record": "pod:requests:rate1h", "expr": format!("sum by (pod, response_code) (rate({REQUESTS}[1h]))")});
        std::fs::write(&file, json!({"groups": [{"name": "pods", "interval": "15s", "rules": [rule]}]}).to_string())?;
        let limit = Limit::of("rule/deployment")?;
        let flags = vec![
            format!("--query={}", query.url()),
            format!("--rule-file={}", file.display()),
            format!("--data-dir={}", servers::folder(self.dir, "results")?.display()),
            "--label=ruler=\"global\"".to_owned(),
        ];
        let ruler = servers::service(self.build, self.dir, "rule", &[flags, limit.flags.clone()].concat()).await?;
        let guard = limit.enforce("ruler", &ruler)?;
        let results = servers::query(self.build, self.dir, &[&ruler], &[]).await?;
        results
            .until("count(pod:requests:rate1h)", &[], "a recorded result", |answer| !answer.vector().is_empty())
            .await?;
        Ok(guard)
    }

    async fn bucket(&self) -> anyhow::Result<Vec<Guard>> {
        let range = data::before(PAST + STORED.0, STORED.0);
        let bucket = self.dir.join("blocks");
        Replica::new(Mesh { interval: STORED.1, ..self.mesh }, 0).write_blocks(&bucket, range).await?;
        let start = |name: &str| {
            let limit = Limit::of(&format!("{name}/statefulset"))?;
            let own = vec![
                format!("--objstore.config={}", folder_bucket(&bucket)),
                format!("--data-dir={}", servers::folder(self.dir, name)?.display()),
                "--consistency-delay=0s".to_owned(),
            ];
            let flags = [own, limit.flags.clone()].concat();
            let process =
                Farview::start(&self.build.binary, self.dir, name, name, (ports::free()?, ports::free()?), &flags)?;
            anyhow::Ok((limit.enforce(name, &process)?, process))
        };
        let (mut compacting, compactor) = start("compact")?;
        compacting.ended().await;
        let log = compactor.log();
        ensure!(log.contains("created a roll-up") && !log.contains("level=error"), "the compactor has failed: {log}");
        let (serving, mut store) = start("store")?;
        store.ready().await?;
        let (query, guard) = self.query("the store", &[&store]).await?;
        self.crowd(&query, data::before(range.maxt + 1, 6 * HOUR), "40m").await?;
        Ok(vec![compacting, serving, guard])
    }

    async fn receivers(&self) -> anyhow::Result<Vec<Guard>> {
        let range = data::before(data::now() / MINUTE * MINUTE, RECENT);
        let bucket = servers::folder(self.dir, "pushed")?;
        let dns = DnsServer::start().await?;
        let limit = Limit::of("receive/deployment")?;
        let receivers =
            Receivers::start(&self.build.binary, self.dir, &dns, &folder_bucket(&bucket), &texts(&limit.flags)).await?;
        let members = Vec::from_iter(&receivers.members);
        let mut guards = members.iter().map(|one| limit.enforce(one.name(), one)).collect::<Result<Vec<_>, _>>()?;
        receivers.settled().await?;
        let url = receivers.write_url();
        // Like Prometheus, the sender repeats a refused request.
        let post = async |request: farview_workload::remote_write::Request| {
            let attempt =
                async || remote_write::post(&url, &[], request.clone()).await.map_err(|error| error.to_string());
            poll("a write is accepted", attempt).await
        };
        let requests = Vec::from_iter(self.mesh.remote_write(&[], 0, range));
        stream::iter(requests).map(post).buffer_unordered(30).try_collect::<()>().await?;
        crate::usage::idle(&Vec::from_iter(members.iter().filter_map(|one| one.pid()))).await?;
        let (query, guard) = self.query("the receivers", &members).await?;
        // A request that was held up counts as a backlog until the sender has paused for some seconds.
        query.until("count(up)", &[], "the end of the backlog", |answer| answer.warnings().is_empty()).await?;
        self.crowd(&query, range, "5m").await?;
        let flush = http().post(format!("{}/-/flush", members[0].url())).timeout(Duration::from_mins(10));
        flush.send().await?.error_for_status()?;
        let has_block = crate::rule_files::list(&bucket)?.iter().any(|folder| folder.join("meta.json").exists());
        ensure!(has_block, "the receivers have written no block");
        guards.push(guard);
        Ok(guards)
    }
}

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let trial = Trial { run, build: &run.builds[0], dir, mesh: run.size.large };
    let column = |name: &str| Column { name: name.to_owned(), relation: Relation::First };
    let mut table = Table::new(["limit, MiB", "peak, MiB", "CPU time"].map(column));
    let mut guards = trial.pair().await.context("pair")?;
    guards.extend(trial.receivers().await.context("receivers")?);
    guards.extend(trial.bucket().await.context("bucket")?);
    for guard in guards {
        let (name, figures) = guard.finish()?;
        table.plain_row(&name, figures);
    }
    table.note = format!("{}.", data::active_series(trial.mesh, PAST));
    Ok(table)
}
