//! Tests that the first replica evaluates only those targets alone for which it lacks nothing.

use super::fleet::{minutes, scrape};
use super::stage::{Stage, graph, instant};
use farview_integration::scrapes::{self, RECEIVER, Scrapes};
use farview_model::Labels;
use farview_testkit::prometheus::{Prometheus, Version};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

fn labels(name: &str, instance: &str, job: &str, code: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("code", code), ("instance", instance), ("job", job)])
}

/// Returns the scrapes of a replica, with the series that Prometheus adds for each target.
fn with_targets(replica: i64) -> Scrapes {
    let mut all = Scrapes::new();
    let mut sizes: BTreeMap<(String, String), BTreeMap<i64, f64>> = BTreeMap::new();
    let mut added = sizes.clone();
    for (own, samples) in scrape(replica, 30_000).into_iter().filter(|(own, _)| own.metric_name() == "requests_total") {
        let [instance, job, code] = ["instance", "job", "code"].map(|name| own.get(name).unwrap());
        // One target has fewer series in the first replica.
        for copy in 0..if replica == 0 && instance == "10.0.0.41:80" { 4 } else { 5 } {
            all.insert(labels("requests_total", instance, job, &format!("{code}{copy}")), samples.clone());
            let sizes = sizes.entry((instance.to_owned(), job.to_owned())).or_default();
            samples.iter().for_each(|(time, value)| *sizes.entry(*time).or_default() += f64::from(!value.is_nan()));
        }
        // This target sets timestamps that are 20 minutes old. The first replica misses some of its scrapes.
        if instance == "10.0.0.4:80" {
            let earlier = samples.iter().map(|(time, value)| (time - 1_200_000, *value));
            all.insert(labels("requests_total", instance, job, code), earlier.collect());
        }
        // The timestamps of this target stand still for a while in the first replica.
        if instance == "10.0.0.45:80" {
            let fresh = samples.iter().filter(|(time, _)| replica > 0 || !minutes(64..69).contains(*time));
            all.insert(
                labels("requests_total", instance, job, code),
                fresh.map(|(time, value)| (time - 7, *value)).collect(),
            );
        }
        // One series of this target pauses in the first replica, although its scrapes keep their size.
        if instance == "10.0.0.47:80" {
            let kept = samples.iter().filter(|(time, _)| replica > 0 || !minutes(64..69).contains(*time));
            all.insert(labels("requests_total", instance, job, code), kept.copied().collect());
        }
        // This target takes turns between two pods, in another order for each replica.
        for (scrape, (time, value)) in (replica..).zip(&samples).filter(|_| instance == "10.0.0.46:80") {
            let pod = format!("{code}-pod-{}", scrape / 6 % 2);
            all.entry(labels("requests_total", instance, job, &pod)).or_default().push((*time, *value));
            *added.entry((instance.to_owned(), job.to_owned())).or_default().entry(*time).or_default() +=
                f64::from(scrape % 6 == 0);
        }
        // These targets are load balancers. The first one keeps each replica on another pod, and the second one swaps the pods.
        for (instance, swapped) in [("10.0.0.43:80", i64::MAX), ("10.0.0.44:80", minutes(0..70 + 4 * replica).maxt)] {
            for (time, value) in samples.iter().filter(|_| own.get("instance") == Some(instance)) {
                let pod = format!("{code}-pod-{}", (replica + i64::from(*time > swapped)) % 2);
                let series = all.entry(labels("requests_total", instance, job, &pod)).or_default();
                let is_new = series.is_empty();
                series.push((*time, *value));
                *added.entry((instance.to_owned(), job.to_owned())).or_default().entry(*time).or_default() +=
                    f64::from(is_new);
            }
        }
        // These series belong to no target.
        if replica == 1 && instance == "10.0.0.42:80" {
            all.extend(
                [instance, "", "batch"]
                    .map(|instance| (labels("requests_total", instance, "pushed", code), samples.clone())),
            );
        }
    }
    for ((instance, job), added) in added {
        all.insert(labels("scrape_series_added", &instance, &job, ""), added.into_iter().collect());
    }
    for ((instance, job), sizes) in sizes {
        all.insert(
            labels("up", &instance, &job, ""),
            sizes.iter().map(|(time, size)| (*time, size.min(1.0))).collect(),
        );
        all.insert(labels("scrape_samples_post_metric_relabeling", &instance, &job, ""), sizes.into_iter().collect());
    }
    all
}

/// Compares random queries, and returns the number of those that a leaf has answered. Each replica has one of `configs`.
/// With the flag [`RECEIVER`], it has the later samples in memory.
async fn compare(configs: [&str; 2], flags: &[&str], count: usize) -> usize {
    let stage = Stage::new();
    let start = async |replica: usize| {
        let all = with_targets(replica as i64);
        let in_block = if flags.contains(&RECEIVER) { 50 } else { 120 };
        let block = scrapes::block(&stage.folder(), &all, minutes(0..in_block)).unwrap();
        let config =
            format!("global: {{external_labels: {{cluster: east, replica: r{replica}}}}}\n{}", configs[replica]);
        let builder = Prometheus::builder().version(Version::Three).config(&config).blocks(&block);
        let prometheus = flags.iter().fold(builder, |builder, flag| builder.arg(flag)).start().await.unwrap();
        scrapes::push(&prometheus.url(), &all, minutes(in_block..120)).await.unwrap();
        prometheus
    };
    let (first, second) = tokio::join!(start(0), start(1));
    let sidecars = [stage.beside(&first, &[]).await, stage.beside(&second, &[]).await];
    let twins = stage.twins(&sidecars.each_ref(), &[]).await;
    twins.same(&instant("sum(count_over_time(requests_total[3m]))", 42), &[]).await;
    for minute in [50, 72, 77, 110] {
        twins.same(&instant("sum by (code) (count_over_time(requests_total[10m]))", minute), &[]).await;
    }
    let mut random = StdRng::seed_from_u64(farview_testkit::seed());
    for _ in 0..count {
        let mut pick = |all: &[&'static str]| all[random.random_range(0..all.len())];
        let selector = pick(&["requests_total", "requests_total{job='db'}", "requests_total{code!='2000'}"]);
        let inner = pick(&[
            "@",
            "rate(@[5m])",
            "count_over_time(@[3m])",
            "increase(@[10m] offset 5m)",
            "timestamp(@)",
            "@ > 900",
        ]);
        let op = pick(&["sum", "avg", "max", "count"]);
        let text = format!(
            "{op} {} ({})",
            pick(&["", "by (job)", "by (code)", "without (code)"]),
            inner.replace('@', selector)
        );
        let minute = random.random_range(20..119);
        let question = if random.random() { instant(&text, minute) } else { graph(&text, minute - 9..minute) };
        assert!(twins.same(&question, &[]).await.is_complete(), "{question}");
    }
    twins.counts().await.0
}

#[tokio::test]
async fn other_targets_missed_scrapes_and_pushed_series_are_read_from_both_replicas() {
    let answers = compare(["scrape_configs: [{job_name: other, honor_labels: true}]"; 2], &[], 60).await;
    assert!(answers > 15, "{answers}");
}

#[tokio::test]
async fn other_series_of_a_target_are_also_found_in_the_memory_of_the_replicas() {
    let answers = compare([""; 2], &[RECEIVER], 40).await;
    assert!(answers > 10, "{answers}");
}

#[tokio::test]
async fn a_replica_with_other_relabelling_does_not_answer_alone() {
    let config = "scrape_configs: [{job_name: db, metric_relabel_configs: [{action: labeldrop, regex: id}]}]";
    assert_eq!(compare([config, ""], &[], 5).await, 0);
}

#[tokio::test]
async fn a_replica_does_not_answer_alone_if_up_does_not_account_for_its_series() {
    // The first replica lacks a target of this job.
    for (settings, flags) in [
        ("honor_labels: true", &[][..]),
        ("metric_relabel_configs: [{source_labels: [host], target_label: instance}]", &[]),
        ("", &[RECEIVER]),
        ("", &["--web.enable-admin-api"]),
    ] {
        let config = format!("scrape_configs: [{{job_name: api, {settings}}}]");
        assert_eq!(compare([&config; 2], flags, 4).await, 0, "{settings} {flags:?}");
    }
}
