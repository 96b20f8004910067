//! Remote write to one receiver with a folder and to three with S3, beside Prometheus and VictoriaMetrics.

use crate::answers::{Points, ROUNDING};
use crate::builds::Build;
use crate::rounds::alternate;
use crate::servers::{self, Prometheus};
use crate::subject::{Request, Subject};
use crate::table::{Column, Table};
use crate::{Run, data, questions, usage};
use farview_integration::receivers::Receivers;
use farview_integration::{Farview, remote_write};
use farview_model::TimeRange;
use farview_testkit::dns::DnsServer;
use farview_testkit::s3::S3Server;
use farview_testkit::{poll, ports};
use farview_workload::remote_write::Request as Write;
use farview_workload::{MINUTE, REQUESTS, blocks};
use futures::future::try_join_all;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};

const ROWS: [&str; 6] = [
    "CPU time per million samples",
    "memory per series and copy, KiB",
    "the same at its peak",
    "bytes between members per sample",
    "instant p99: kB from members",
    "restart after kill, s",
];

#[derive(Clone, Copy)]
enum Kind<'a> {
    One(&'a Build),
    Three(&'a Build),
    Prometheus,
    Victoria,
}

/// The samples that each system gets.
struct Load {
    range: TimeRange,
    /// The requests of each scrape interval.
    scrapes: Vec<Vec<Write>>,
    /// A query that depends on each sample of a metric, and its right answer.
    check: (Request, Points),
}

fn pids(processes: &[Farview]) -> Vec<u32> {
    processes.iter().filter_map(Farview::pid).collect()
}

impl Load {
    async fn new(run: &Run) -> anyhow::Result<Self> {
        // VictoriaMetrics hides the newest samples from queries.
        let (mesh, length) = run.size.receiver;
        let end = (data::now() / MINUTE - 1) * MINUTE;
        let range = data::before(end, length);
        let encode = |window| tokio::task::spawn_blocking(move || Vec::from_iter(mesh.remote_write(&[], 0, window)));
        let mut requests = try_join_all(blocks::windows(range, 5 * MINUTE).map(encode)).await?.concat();
        requests.sort_by_key(|request| request.time);
        let scrapes =
            requests.chunk_by(|a, b| a.time / mesh.interval == b.time / mesh.interval).map(<[_]>::to_vec).collect();
        let counters = mesh.series(0, range).filter(|series| series.labels.metric_name() == REQUESTS);
        let sum: f64 = counters.flat_map(|series| series.values).filter(|value| !value.is_nan()).sum();
        let expected = Points([(farview_model::Labels::empty(), [(end, sum)].into())].into());
        let check = (Request::instant(&format!("sum(sum_over_time({REQUESTS}[1h]))"), end), expected);
        Ok(Self { range, scrapes, check })
    }

    fn samples(&self) -> f64 {
        self.scrapes.iter().flatten().map(|request| request.samples as f64).sum()
    }

    /// Sends all samples without pauses. Returns the figures of the first three rows.
    async fn send(&self, url: &str, processes: &[Farview], copies: f64) -> anyhow::Result<[f64; 3]> {
        let pids = pids(processes);
        usage::idle(&pids).await?;
        usage::reset_peak_memory(&pids)?;
        let cpu = usage::cpu(&pids)?;
        let memory = usage::memory(&pids);
        for scrape in &self.scrapes {
            try_join_all(scrape.iter().map(|request| remote_write::post(url, &[], request.clone()))).await?;
        }
        // Members read the samples of the others once a second, and VictoriaMetrics has a buffer too.
        tokio::time::sleep(Duration::from_secs(2)).await;
        usage::idle(&pids).await?;
        let series = self.samples() / self.scrapes.len() as f64;
        let cpu = (usage::cpu(&pids)? - cpu) / self.samples() * 1e6;
        // The buffers for samples without pauses are as large as those for millions of series. Each system gets time to free them.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let growth = |now: f64| (now - memory) * 1_024.0 / series / copies;
        Ok([cpu, growth(usage::memory(&pids)), growth(usage::peak_memory(&pids))])
    }

    /// Waits until a system answers with all samples.
    async fn stored(&self, subject: &Subject) -> anyhow::Result<()> {
        let compare = async || self.check.1.compare(&subject.ask(&self.check.0).await?, ROUNDING);
        let what = format!("the column \"{}\" has all samples", subject.column.name);
        poll(&what, async || compare().await.map(drop).map_err(|error| format!("{error:#}"))).await
    }

    async fn measure_members(
        &self,
        build: &Build,
        dir: &Path,
        url: &str,
        members: &mut [Farview],
    ) -> anyhow::Result<[f64; 6]> {
        let addresses: Vec<_> = members.iter().map(|member| member.grpc).collect();
        let traffic = || usage::traffic(addresses.iter().copied()).unwrap_or(f64::NAN);
        let before = traffic();
        let copies = members.len().min(2) as f64;
        let [cpu, memory, peak] = self.send(url, members, copies).await?;
        let between = if members.len() > 1 { (traffic() - before) / self.samples() } else { f64::NAN };

        let query = servers::query(build, dir, &Vec::from_iter(&*members), &[]).await?;
        let subject = Subject::new(build.column(), [&query]);
        self.stored(&subject).await?;
        let before = traffic();
        subject.ask(&Request::instant(&questions::p99("5m"), self.range.maxt)).await?;
        let read = (traffic() - before) / 1e3;
        drop(query);

        try_join_all(members.iter_mut().map(Farview::kill)).await?;
        let began = Instant::now();
        members.iter_mut().try_for_each(Farview::restart)?;
        let loaded = async || {
            let slots = try_join_all(members.iter().map(|member| member.metric("farview_journal_slots", ""))).await;
            let slots: f64 = slots.unwrap_or_default().iter().sum();
            tokio::time::sleep(Duration::from_millis(50)).await;
            if slots >= 128.0 * copies { Ok(()) } else { Err(format!("{slots} slots")) }
        };
        poll("the members have loaded their series", loaded).await?;
        let restart = began.elapsed().as_secs_f64();
        let query = servers::query(build, dir, &Vec::from_iter(&*members), &[]).await?;
        self.stored(&Subject::new(build.column(), [&query])).await?;
        Ok([cpu, memory, peak, between, read, restart])
    }

    async fn measure_peer(&self, process: Farview, subject: Subject) -> anyhow::Result<[f64; 6]> {
        let processes = [process];
        let [cpu, memory, peak] = self.send(&servers::write_url(&processes[0]), &processes, 1.0).await?;
        self.stored(&subject).await?;
        Ok([cpu, memory, peak, f64::NAN, f64::NAN, f64::NAN])
    }

    /// Starts a new system, and returns its figures for [`ROWS`].
    async fn measure(&self, run: &Run, dir: &Path, kind: Kind<'_>) -> anyhow::Result<[f64; 6]> {
        let dir = &servers::folder(dir, "turn")?;
        match kind {
            Kind::One(build) => {
                let address = ports::free()?;
                let flags = [format!("--tsdb.path={}", dir.display()), format!("--remote-write.address={address}")];
                let mut members = [servers::service(build, dir, "receive", &flags).await?];
                self.measure_members(build, dir, &format!("http://{address}/api/v1/receive"), &mut members).await
            }
            Kind::Three(build) => {
                std::fs::create_dir(dir.join("bucket"))?;
                let s3 = S3Server::start(dir).await?;
                let dns = DnsServer::start().await?;
                s3.create_atomically();
                let mut receivers = Receivers::start(&build.binary, dir, &dns, &s3.yaml("bucket"), &[]).await?;
                receivers.settled().await?;
                self.measure_members(build, dir, &receivers.write_url(), &mut receivers.members).await
            }
            Kind::Prometheus => {
                let process = Prometheus::start(run, dir, 0, &[], json!({})).await?.process;
                let subject = Subject::new(Column::peer("Prometheus"), [&process]);
                self.measure_peer(process, subject).await
            }
            Kind::Victoria => {
                let process = servers::victoria(run, dir).await?;
                let subject = Subject::victoria(&process);
                self.measure_peer(process, subject).await
            }
        }
    }
}

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let mut systems = Vec::new();
    for build in run.builds.iter().filter(|build| !build.is_thanos()) {
        systems.extend([(build.column(), Kind::One(build)), (build.variant("three members"), Kind::Three(build))]);
    }
    systems.extend([(Column::peer("Prometheus"), Kind::Prometheus), (Column::peer("VictoriaMetrics"), Kind::Victoria)]);
    let load = Load::new(run).await?;
    let figures = alternate(run, systems.len(), async |number| load.measure(run, dir, systems[number].1).await).await?;
    let mut table = Table::new(systems.into_iter().map(|(column, _)| column));
    for (at, label) in ROWS.into_iter().enumerate() {
        table.row(label, figures.iter().map(|figures| figures[at]));
    }
    table.note = data::describe(run.size.receiver.0, load.range);
    Ok(table)
}
