//! Rules in a ruler over a Prometheus with a sidecar, beside a Prometheus that evaluates them itself.
//!
//! Rules follow the clock. The systems therefore run at the same time instead of taking turns, each with its own Prometheus.

use crate::data::{self, Replica};
use crate::rule_files::{self, Recording};
use crate::subject::{Request, Subject};
use crate::table::{Column, Table};
use crate::{Run, answers, servers, usage};
use anyhow::{Context, ensure};
use farview_integration::Farview;
use farview_model::TimeRange;
use farview_workload::{DURATION, MEMORY, MINUTE, Mesh, REQUESTS};
use futures::future::try_join_all;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// Counters are read this many ms before the start of an interval.
const MARGIN: i64 = 200;
/// Maximum time for the first evaluation, and for the measured ones. The samples must last for both.
const PATIENCE: Duration = Duration::from_secs(120);

/// A system that evaluates rules.
struct System {
    subject: Subject,
    /// The first process evaluates the rules.
    processes: Vec<Farview>,
}

/// Returns a group for each service. The groups differ only in the value of a matcher, so that a ruler can share their queries.
fn per_service(mesh: Mesh) -> Vec<Value> {
    let group = |workload| {
        let name = Mesh::name(workload);
        let rate = |metric: &str, more: &str| format!("rate({metric}{{destination_workload='{name}'{more}}}[5m])");
        let all = rate(REQUESTS, "");
        let failed = rate(REQUESTS, ", response_code=~'5..'");
        let quantile =
            |q| format!("histogram_quantile({q}, sum by (le) ({}))", rate(&format!("{DURATION}_bucket"), ""));
        let rules = [
            ("requests", format!("sum({all})")),
            ("errors", format!("sum({failed})")),
            ("error_ratio", format!("sum({failed}) / sum({all})")),
            ("requests_by_code", format!("sum by (response_code) ({all})")),
            ("p50", quantile(0.5)),
            ("p90", quantile(0.9)),
            ("p99", quantile(0.99)),
            ("memory", format!("sum({MEMORY}{{app='{name}'}})")),
        ];
        let rules = rules.map(
            |(record, expr)| json!({"record": format!("service:{record}"), "expr": expr, "labels": {"service": name}}),
        );
        json!({"name": name, "rules": rules})
    };
    (0..mesh.workloads).map(group).collect()
}

/// Starts the rulers of all builds, and as the last system a Prometheus with the rules.
async fn start(run: &Run, dir: &Path, groups: &[Value]) -> anyhow::Result<Vec<System>> {
    let (mesh, interval) = run.size.rules;
    let file = servers::folder(dir, "rules")?.join("rules.yaml");
    let interval = format!("{}s", interval / 1_000);
    std::fs::write(&file, serde_json::to_string_pretty(&json!({"groups": groups}))?)?;
    // The samples are loaded in advance, so that only rules take CPU time. Prometheus accepts those of the next 10 minutes.
    let replica = Replica::new(mesh, 0);
    let head = TimeRange::new(data::now() - 6 * MINUTE, data::now() + 6 * MINUTE);
    let mut systems = Vec::new();
    for build in run.builds.iter().filter(|build| !build.is_thanos()) {
        for (column, is_sharing) in [(build.column(), true), (build.variant("without sharing"), false)] {
            let prometheus = replica.prometheus(run, dir, &[], head, json!({})).await?;
            let sidecar = servers::sidecar(build, dir, &prometheus).await?;
            let flags = [
                format!("--rule-file={}", file.display()),
                format!("--eval-interval={interval}"),
                format!("--farview.rule-sharing={is_sharing}"),
            ];
            let [query, ruler] = servers::query_and_ruler(build, dir, &[&sidecar], &[], &flags).await?;
            let subject = Subject::new(column, [&query, &ruler, &sidecar, &prometheus.process]);
            systems.push(System { subject, processes: vec![ruler, query, sidecar, prometheus.process] });
        }
    }
    let config = json!({"global": {"evaluation_interval": interval}, "rule_files": [file]});
    let process = replica.prometheus(run, dir, &[], head, config).await?.process;
    systems.push(System { subject: Subject::new(Column::peer("Prometheus"), [&process]), processes: vec![process] });
    Ok(systems)
}

/// Checks that the results of a rule are those of its expression in `reference`.
///
/// The systems evaluate rules at different times, so their stored results cannot be compared with each other.
async fn check(subject: &Subject, reference: &Subject, rule: &Recording, interval: i64) -> anyhow::Result<()> {
    let matchers: Vec<String> = rule.labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
    // The newest results may not be visible yet.
    let settled = data::now() - interval;
    let request = Request::instant(&format!("{{{}}}[5m]", matchers.join(",")), settled);
    let mut found = subject.ask(&request).await?;
    let time = found.0.values().filter_map(|points| points.keys().next_back()).max().copied().unwrap_or(settled);
    let mut expected = reference.ask(&Request::instant(&rule.expr, time)).await?;
    expected.0 = expected.0.into_iter().map(|(labels, points)| (labels.with(&rule.labels), points)).collect();
    found.0.values_mut().for_each(|points| points.retain(|t, _| *t == time));
    found.0 = found.0.into_iter().map(|(labels, points)| (labels.without(|name| name == "ruler"), points)).collect();
    expected.compare(&found, answers::ROUNDING).with_context(|| subject.describe(&request))?;
    Ok(())
}

/// Checks the recording rules that read only scraped series, and whose results no other rule can write.
async fn compare(systems: &[System], groups: &[Value], interval: i64) -> anyhow::Result<()> {
    let (reference, rulers) = systems.split_last().context("no system runs")?;
    let all = rule_files::recordings(groups);
    for rule in &all {
        let is_chained = all.iter().any(|other| rule.expr.contains(other.labels.metric_name()));
        let writers = all.iter().filter(|other| {
            rule.labels.iter().all(|(name, value)| other.labels.get(name).is_none_or(|it| it == value))
        });
        if !is_chained && writers.count() == 1 {
            for ruler in rulers {
                check(&ruler.subject, &reference.subject, rule, interval).await?;
            }
        }
    }
    Ok(())
}

/// Returns the number of rules whose expression has a result.
async fn with_data(reference: &Subject, groups: &[Value]) -> anyhow::Result<usize> {
    let mut count = 0;
    for expr in rule_files::rules(groups).filter_map(|rule| rule["expr"].as_str()) {
        count += usize::from(reference.ask(&Request::instant(expr, data::now())).await.is_ok_and(|it| !it.is_empty()));
    }
    Ok(count)
}

/// Returns the CPU time of each system for one evaluation of all rules.
async fn cost(run: &Run, systems: &[System], rules: usize) -> anyhow::Result<Vec<f64>> {
    let interval = run.size.rules.1;
    let rounds = run.args.rounds.unwrap_or(run.size.rounds);
    let counters = async || {
        let of = async |system: &System| {
            let evaluations = system.processes[0].metric("prometheus_rule_evaluations_total", "").await?;
            anyhow::Ok((usage::cpu(&system.subject.pids)?, evaluations / rules as f64))
        };
        try_join_all(systems.iter().map(of)).await
    };
    // Returns the counters once each system has made `count` evaluations since `from`. A busy machine needs more intervals for them.
    let after = async |from: &[(f64, f64)], count: f64| {
        let began = Instant::now();
        loop {
            // Groups that share queries run at the start of an interval.
            let pause = interval - (data::now() + MARGIN) % interval;
            tokio::time::sleep(Duration::from_millis(pause.unsigned_abs())).await;
            let now = counters().await?;
            let Some(late) = now.iter().zip(from).position(|(now, from)| now.1 - from.1 < count - 0.05) else {
                return Ok(now);
            };
            let name = &systems[late].subject.column.name;
            ensure!(
                began.elapsed() < PATIENCE,
                "the column \"{name}\" has not made {count} evaluations in {PATIENCE:?}"
            );
        }
    };
    // The first evaluation of each group is not measured.
    let first = after(&vec![(0.0, 0.0); systems.len()], 1.0).await?;
    let last = after(&first, f64::from(rounds)).await?;
    Ok(first.iter().zip(last).map(|(first, last)| (last.0 - first.0) / (last.1 - first.1)).collect())
}

pub(super) async fn measure(run: &Run, dir: &Path) -> anyhow::Result<Table> {
    let (mesh, interval) = run.size.rules;
    let origin = if run.args.dashboards.is_some() { "given" } else { "shipped" };
    let mut table = None;
    for (name, groups) in [(origin, rule_files::groups(run)?), ("per-service", per_service(mesh))] {
        let count = rule_files::rules(&groups).count();
        if count == 0 {
            continue;
        }
        let systems = start(run, dir, &groups).await?;
        let costs = cost(run, &systems, count).await?;
        compare(&systems, &groups, interval).await?;
        let results = with_data(&systems[systems.len() - 1].subject, &groups).await?;
        let table = table.get_or_insert_with(|| Table::new(systems.iter().map(|system| system.subject.column.clone())));
        table.row(&format!("{count} {name} rules, {results} with results"), costs);
    }
    let mut table = table.context("there are no rules")?;
    table.note = format!("{}.", data::active_series(mesh, data::now()));
    Ok(table)
}
