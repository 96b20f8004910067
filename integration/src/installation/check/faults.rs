//! Kills processes of the installation, and checks that answers and alerts stay right.

use super::{PODS, all_clusters, show};
use crate::installation::{Installation, TENANTS};
use crate::process::{Answer, Farview, http};
use crate::{receivers, remote_write, rulers};
use anyhow::ensure;
use farview_model::time::unix_millis;
use farview_model::{Labels, METRIC_NAME, Series};
use farview_testkit::link::Cut;
use farview_testkit::poll;
use farview_testkit::s3::Fault;
use farview_workload::remote_write::Request;
use std::collections::BTreeMap;
use std::time::SystemTime;

const ALERT: &str = "TargetDownInSeveralClusters";
const STRICT: (&str, &str) = ("partial_response", "false");

/// Kills the ruler of the global alert, and checks that the other one continues the alert.
pub(super) async fn rulers(installation: &mut Installation) -> anyhow::Result<()> {
    let Installation { clusters, inbox, .. } = installation;
    let received = async |since: i64| {
        let has_new = async || {
            Some(inbox.named(ALERT)).filter(|all| all.iter().any(|it| it.arrived > since)).ok_or(String::new())
        };
        poll("Alertmanager has accepted the global alert", has_new).await
    };
    rulers::settled(clusters.containers("global", "rule")).await?;
    let first = received(0).await?.remove(0);
    println!("Alertmanager has the global alert: {}", first.annotations["summary"]);
    let owner =
        format!("rule-{}/rule", rulers::owner_of(clusters.containers("global", "rule"), "global-alerts").await?);
    clusters.container("global", &owner)?.kill().await?;
    for pair in received(unix_millis(SystemTime::now())).await?.windows(2) {
        let is_continued =
            pair[1].is_firing() && pair[1].arrived < pair[0].ends_at && pair[1].starts_at == first.starts_at;
        ensure!(is_continued, "the alert was interrupted: {pair:#?}");
    }
    println!("without {owner}, the other ruler sends the same alert, with no gap");
    clusters.container("global", &owner)?.restart()
}

/// Restarts both rulers, and waits until they send an alert again.
async fn restart_rulers(installation: &mut Installation, alert: &str) -> anyhow::Result<()> {
    for ruler in ["rule-0/rule", "rule-1/rule"] {
        let ruler = installation.clusters.container("global", ruler)?;
        ruler.kill().await?;
        ruler.restart()?;
        ruler.ready().await?;
    }
    let restarted = unix_millis(SystemTime::now());
    let has_new = async || {
        let all = installation.inbox.named(alert);
        all.iter().any(|alert| alert.arrived > restarted).then_some(()).ok_or(String::new())
    };
    poll(&format!("a restarted ruler sends {alert}"), has_new).await
}

fn never_resolved(installation: &Installation, alert: &str, since: i64) -> anyhow::Result<()> {
    let resolved =
        installation.inbox.named(alert).into_iter().find(|alert| alert.arrived > since && !alert.is_firing());
    ensure!(resolved.is_none(), "the alert was resolved: {resolved:?}");
    Ok(())
}

/// Writes `up` of a further job of `edge` for each tenant.
async fn push_earlier_job(installation: &Installation, timestamps: Vec<i64>, value: f64) -> anyhow::Result<()> {
    let labels = Labels::from_pairs([(METRIC_NAME, "up"), ("cluster", "edge"), ("job", "earlier")]);
    let series = [Series { labels, values: vec![value; timestamps.len()], timestamps, ..Series::default() }];
    for (tenant, _) in TENANTS {
        remote_write::post(&installation.write_url, &[("THANOS-TENANT", tenant)], Request::new(&series)).await?;
    }
    Ok(())
}

/// Cuts off the agents of `edge`, restarts the rulers meanwhile, and checks that the alerts of that cluster go on.
pub(super) async fn pushing_cluster(installation: &mut Installation) -> anyhow::Result<()> {
    let began = unix_millis(SystemTime::now());
    // A sender is expected after 15 minutes, so each tenant gets such a past.
    push_earlier_job(installation, (began - 16 * farview_workload::MINUTE..began).step_by(15_000).collect(), 1.0)
        .await?;
    println!("cutting off the agents of edge for two minutes");
    installation.uplink.cut(Cut::Refusal).await;
    let is_empty = |answer: &Answer| answer.status == 200 && answer.vector().is_empty();
    for window in ["45s", "90s"] {
        let query = format!("last_over_time(up{{cluster='edge'}}[{window}])");
        installation.global().until(&query, &[], "no recent scrape of edge", is_empty).await?;
    }
    let answer = installation.global().query(PODS, &[]).await?;
    show(&answer);
    ensure!(names(&answer.warnings(), "edge"), "no warning about edge");
    installation.global().until("up{cluster='east'}", &[], "a complete answer for east", Answer::is_complete).await?;
    restart_rulers(installation, "EdgeHasPods").await?;
    installation.uplink.heal()?;
    // Receivers would wait two minutes for the rest of a series that has not ended.
    push_earlier_job(installation, vec![began - 14_000], f64::from_bits(farview_model::STALE_NAN_BITS)).await?;
    // The earlier faults have left series without stale markers. Receivers wait two minutes for those, which is longer than one attempt.
    for _ in 0..3 {
        if catch_up(installation.global()).await.is_ok() {
            break;
        }
    }
    catch_up(installation.global()).await?;
    never_resolved(installation, "EdgeHasPods", began)?;
    println!(
        "edge counted as missing until it had caught up, and its alerts went on, also after a restart of the rulers"
    );
    Ok(())
}

/// Takes all buckets away, restarts the rulers meanwhile, and checks that the global alert goes on and the pushed samples arrive later.
pub(super) async fn buckets(installation: &mut Installation) -> anyhow::Result<()> {
    let began = unix_millis(SystemTime::now());
    installation.server.inject(|_, _| Some(Fault::Refuse(503, None)));
    restart_rulers(installation, ALERT).await?;
    let has_backlog = |answer: &Answer| answer.warnings().iter().any(|text| text.contains("sender edge@"));
    installation.global().until(PODS, &[], "a warning about the senders of edge", has_backlog).await?;
    installation.server.heal();
    catch_up(installation.global()).await?;
    never_resolved(installation, ALERT, began)?;
    println!(
        "without any bucket, the rulers start and send the global alert, and edge counts as missing until it has caught up"
    );
    Ok(())
}

/// Waits until all tenants have delivered a scrape that starts after now. Returns the time until which all samples have therefore arrived.
async fn catch_up(global: &Farview) -> anyhow::Result<String> {
    let now = (unix_millis(SystemTime::now()) / 1_000).to_string();
    let later = format!("max by (tenant_id) (timestamp(up{{cluster='edge'}})) > {now} + 3");
    let has_all = |answer: &Answer| answer.is_complete() && answer.vector().len() == TENANTS.len();
    global.until(&later, &[], "new samples", has_all).await?;
    Ok(now)
}

/// Kills each receiver in turn, and checks that old samples stay visible and new ones arrive.
pub(super) async fn receivers(installation: &mut Installation) -> anyhow::Result<()> {
    let query = "sum by (tenant_id) (count_over_time(istio_request_duration_milliseconds_bucket{cluster='edge'}[1d]))";
    for member in (0..3).map(|number| format!("receive-{number}/receive")) {
        receivers::settled(installation.clusters.containers("edge", "receive")).await?;
        let time = catch_up(installation.global()).await?;
        let at = [("time", &*time), STRICT];
        let before = installation.global().until(query, &at, "a complete answer", Answer::is_complete).await?.vector();
        ensure!(before.len() == TENANTS.len(), "{query}: {before:?}");
        installation.clusters.container("edge", &member)?.kill().await?;
        // The other owners must answer at once, and not only when they have taken over the slots.
        let first = installation.global().query(query, &at).await?;
        ensure!(
            first.is_complete() && first.vector() == before,
            "without {member}: {}, instead of {before:?}",
            first.json
        );
        catch_up(installation.global()).await?;
        let after = installation.global().until(query, &at, "a complete answer", Answer::is_complete).await?.vector();
        ensure!(after == before, "without {member}, {query} is {after:?} instead of {before:?}");
        println!("without {member}, both tenants have the same old samples, and get new ones");
        installation.clusters.container("edge", &member)?.restart()?;
    }
    Ok(())
}

fn has_cluster(answer: &Answer, cluster: &str) -> bool {
    answer.vector().iter().any(|(labels, _)| labels["cluster"] == cluster)
}

fn names(texts: &[String], cluster: &str) -> bool {
    texts.iter().any(|text| text.contains(&format!("cluster=\"{cluster}\"")))
}

/// Kills one Prometheus of a pair and then a whole pair, and checks that answers report what is missing.
pub(super) async fn prometheus(installation: &mut Installation) -> anyhow::Result<()> {
    let killed =
        [("east", "prometheus-0/prometheus"), ("west", "prometheus-0/prometheus"), ("west", "prometheus-1/prometheus")];
    all_clusters(installation).await?;
    println!("killing one Prometheus of the pair in east");
    installation.clusters.container(killed[0].0, killed[0].1)?.kill().await?;
    let is_covered =
        |answer: &Answer| answer.status == 200 && answer.vector().len() == 3 && names(&answer.infos(), "east");
    show(&installation.global().until(PODS, &[STRICT], "an info about east", is_covered).await?);

    println!("killing both Prometheus servers in west");
    for (cluster, container) in &killed[1..] {
        installation.clusters.container(cluster, container)?.kill().await?;
    }
    // The head caches of the sidecars answer until their next heartbeat. The first answer without west must be an error.
    let lacks_west = |answer: &Answer| answer.status != 200 || !has_cluster(answer, "west");
    let first = installation.global().until(PODS, &[STRICT], "an answer without west", lacks_west).await?;
    ensure!(first.status != 200, "a strict query succeeded without west: {}", first.json);
    let answer = installation.global().query(PODS, &[]).await?;
    show(&answer);
    ensure!(
        has_cluster(&answer, "east") && !answer.is_complete() && names(&answer.warnings(), "west"),
        "no warning about west"
    );
    let strict = installation.global().query(PODS, &[STRICT]).await?;
    ensure!(strict.status != 200, "a strict query succeeded while a cluster is missing: {}", strict.json);
    println!("with partial_response=false: {} {}", strict.status, strict.json["error"]);

    println!("starting all three again");
    for (cluster, container) in killed {
        installation.clusters.container(cluster, container)?.restart()?;
    }
    show(&all_clusters(installation).await?);
    Ok(())
}

/// Kills each process once, one of each cluster at a time. Checks that a new alert over all clusters arrives while they are down.
pub(super) async fn each_process(installation: &mut Installation) -> anyhow::Result<()> {
    let mut rounds: BTreeMap<usize, Vec<(String, String)>> = BTreeMap::new();
    for cluster in &installation.clusters.running {
        for (round, container) in cluster.containers.keys().enumerate() {
            rounds.entry(round).or_default().push((cluster.name.clone(), container.clone()));
        }
    }
    for killed in rounds.values() {
        let name =
            Vec::from_iter(killed.iter().map(|(cluster, container)| format!("{cluster}/{container}"))).join(", ");
        for (cluster, container) in killed {
            installation.clusters.container(cluster, container)?.kill().await?;
        }
        let labels =
            Labels::from_pairs([(METRIC_NAME, "demo_stopped_process"), ("cluster", "edge"), ("process", &name)]);
        let series =
            Series { labels, timestamps: vec![unix_millis(SystemTime::now())], values: vec![1.0], ..Series::default() };
        let body = Request::new(&[series]).body;
        let push = async || {
            let request = http()
                .post(&installation.write_url)
                .header("THANOS-TENANT", TENANTS[0].0)
                .header("content-encoding", "snappy");
            request
                .body(body.clone())
                .send()
                .await
                .and_then(reqwest::Response::error_for_status)
                .map_err(|error| error.to_string())
        };
        poll(&format!("a sample is accepted without {name}"), push).await?;
        let has_arrived = async || {
            let mut alerts = installation.inbox.named("ProcessStopped").into_iter();
            alerts.find(|alert| alert.labels["process"] == name && alert.is_firing()).ok_or(String::new())
        };
        poll(&format!("a new global alert arrives without {name}"), has_arrived).await?;
        for (cluster, container) in killed {
            installation.clusters.container(cluster, container)?.restart()?;
        }
        for (cluster, container) in killed {
            installation.clusters.container(cluster, container)?.ready().await?;
        }
    }
    let count = rounds.values().map(Vec::len).sum::<usize>();
    println!("{count} processes were killed in {} rounds, and a new global alert arrived each time", rounds.len());
    Ok(())
}
