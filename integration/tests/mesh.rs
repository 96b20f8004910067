//! Tests the overlays with the mesh components and mTLS: they monitor a service mesh in two clusters.

use anyhow::Context;
use farview_integration::kubernetes::dashboards;
use farview_integration::kubernetes::mesh::Service;
use farview_integration::kubernetes::pods::{Clusters, Surroundings};
use farview_integration::kubernetes::{add_component, copy_overlays};
use farview_integration::process::{Answer, Farview, http};
use farview_testkit::poll;
use farview_testkit::s3::S3Server;
use farview_testkit::tls::{Authority, Identity};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// For each cluster, one in this many requests fails.
const FAILURE_INTERVALS: [(&str, u64); 2] = [("east", 4), ("west", 10)];

/// Sends requests to the service of each cluster until it is stopped.
struct Load {
    services: BTreeMap<&'static str, Arc<Service>>,
    stop: Arc<AtomicBool>,
    clients: Vec<tokio::task::JoinHandle<()>>,
}

impl Load {
    fn on(services: &BTreeMap<&'static str, Arc<Service>>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let clients = FAILURE_INTERVALS.map(|(cluster, every)| {
            let service = Arc::clone(&services[cluster]);
            let stop = Arc::clone(&stop);
            tokio::spawn(async move {
                let mut pace = tokio::time::interval(Duration::from_millis(20));
                let mut sent = 0;
                while !stop.load(Ordering::Relaxed) {
                    pace.tick().await;
                    sent += 1;
                    service.request(sent % every == 0).await.unwrap();
                }
            })
        });
        Self { services: services.clone(), stop, clients: clients.into() }
    }

    /// Stops the load. Returns the number of responses by cluster and status class.
    async fn end(self) -> BTreeMap<(String, String), u64> {
        self.stop.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.unwrap();
        }
        let by_class = |(cluster, service): (&&str, &Arc<Service>)| {
            let (succeeded, failed) = service.answered();
            [("2", succeeded), ("5", failed)].map(|(class, count)| (((*cluster).to_owned(), class.to_owned()), count))
        };
        self.services.iter().flat_map(by_class).collect()
    }
}

fn numbers(answer: &Answer, labels: [&str; 2]) -> BTreeMap<(String, String), f64> {
    let text = |metric: &serde_json::Value, label: &str| metric[label].as_str().unwrap_or_default().to_owned();
    let vector = answer.vector().into_iter();
    vector
        .map(|(metric, value)| ((text(&metric, labels[0]), text(&metric, labels[1])), value.parse().unwrap()))
        .collect()
}

/// Waits until `wanted` accepts a complete response.
async fn until(global: &Farview, query: &str, what: &str, wanted: impl Fn(&Answer) -> bool) -> Answer {
    global.until(query, &[], what, |answer| answer.is_complete() && wanted(answer)).await.unwrap()
}

/// The Secret that the component `mtls` needs.
const SECRET: &str = "farview-tls";

fn tls(identity: &Identity, authorities: &str) -> BTreeMap<String, String> {
    let files = [("tls.crt", identity.cert.as_str()), ("tls.key", &identity.key), ("ca.crt", authorities)];
    files.map(|(name, text)| (name.to_owned(), text.to_owned())).into()
}

/// Replaces the certificate authority with the steps in `docs/guides/kubernetes.md`.
async fn rotate(clusters: &mut Clusters, old: &Authority, identity: &Identity) {
    let new = Authority::new().unwrap();
    let next = new.issue("farview").unwrap();
    let both = old.pem() + &new.pem();
    for (step, files) in [(1, tls(identity, &both)), (2, tls(&next, &both)), (3, tls(&next, &new.pem()))] {
        clusters.replace_secret(SECRET, &files).unwrap();
        for cluster in &clusters.running {
            // Compactors use no gRPC, and so no certificates.
            let has_certificates = |name: &str| !name.ends_with("/prometheus") && !name.ends_with("/compact");
            let ours = cluster.containers.iter().filter(|(name, _)| has_certificates(name));
            for (name, container) in ours.filter(|(_, container)| container.pid().is_some()) {
                wait_for_reload(container, step).await.unwrap_or_else(|error| panic!("{name}, step {step}: {error}"));
            }
        }
    }
}

/// Waits until all users of certificates in a container have loaded this many changes successfully.
async fn wait_for_reload(container: &Farview, changes: u32) -> anyhow::Result<()> {
    let reloaded = poll("the changed certificates are loaded", async || {
        let text = async { http().get(format!("{}/metrics", container.url())).send().await?.text().await };
        let text = text.await.map_err(|error| error.to_string())?;
        let values = |name: &str| -> Vec<f64> {
            let lines = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{')?.split_once("} "));
            lines.map(|(_, value)| value.parse().unwrap()).collect()
        };
        let expiry = values("farview_tls_certificate_expiry_timestamp_seconds");
        let reloads = values("farview_tls_reloads_total");
        let current = values("farview_tls_last_reload_successful");
        let done = reloads.iter().all(|count| *count >= f64::from(changes)) && current.iter().all(|ok| *ok == 1.0);
        if done && !reloads.is_empty() && !expiry.is_empty() {
            return Ok(());
        }
        Err(format!("changes loaded: {reloads:?}, successfully: {current:?}"))
    });
    reloaded.await
}

fn folder(path: &Path) -> PathBuf {
    std::fs::create_dir_all(path).unwrap();
    path.to_owned()
}

/// A real Alertmanager that receives the alerts of all clusters.
struct Alertmanager {
    process: Farview,
}

impl Alertmanager {
    async fn start(dir: &Path) -> anyhow::Result<Self> {
        Ok(Self { process: farview_integration::alerts::start_alertmanager(dir).await? })
    }

    /// Waits for at least `least` alerts with this name, and returns the cluster or ruler, and the mesh of each.
    async fn wait_for_alerts(&self, name: &str, least: usize) -> anyhow::Result<Vec<String>> {
        let filter = format!("alertname=\"{name}\"");
        let alerts = poll("the alerts are received", async || {
            let answer = self.process.get("/api/v2/alerts", &[("filter", &filter)]).await;
            let answer = answer.map_err(|error| error.to_string())?.json;
            let alerts = answer.as_array().cloned().unwrap_or_default();
            if alerts.len() >= least { Ok(alerts) } else { Err(format!("received only {answer}")) }
        });
        let text = |alert: &serde_json::Value, label: &str| alert["labels"][label].as_str().map(str::to_owned);
        let both = |alert| {
            Some(format!("{} {}", text(alert, "cluster").or_else(|| text(alert, "ruler"))?, text(alert, "mesh")?))
        };
        alerts.await?.iter().map(both).collect::<Option<_>>().context("an alert lacks the label mesh or cluster")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn golden_signals_of_a_mesh_are_visible_across_clusters() {
    let dir = tempfile::tempdir().unwrap();
    let overlays = copy_overlays(dir.path()).unwrap();
    let authority = Authority::new().unwrap();
    let identity = authority.issue("farview").unwrap();
    let secret = (SECRET.to_owned(), tls(&identity, &authority.pem()));
    let mut around = Surroundings::default();
    let buckets = S3Server::start(&folder(&dir.path().join("s3"))).await.unwrap();
    buckets.create_atomically();
    for overlay in ["east", "west", "global"] {
        folder(&dir.path().join("s3").join(overlay));
        let bucket = BTreeMap::from([("objstore.yaml".to_owned(), buckets.yaml(overlay))]);
        around.secrets.insert(overlay.to_owned(), BTreeMap::from([secret.clone(), ("objstore".to_owned(), bucket)]));
    }
    let alertmanager = Alertmanager::start(dir.path()).await.unwrap();
    around.alertmanager = Some(alertmanager.process.http);
    let mut services = BTreeMap::new();
    for (cluster, _) in FAILURE_INTERVALS {
        for component in ["mesh-istio", "mesh-linkerd"] {
            add_component(&overlays.join(cluster), component).unwrap();
        }
        let service = Service::start(&dir.path().join(format!("{cluster}-mesh"))).await.unwrap();
        around.targets.insert(cluster.to_owned(), service.targets());
        services.insert(cluster, Arc::new(service));
    }
    let folders = ["east", "west", "global"].map(|name| overlays.join(name));
    for folder in &folders {
        add_component(folder, "mtls").unwrap();
    }
    let binary = farview_integration::binary().unwrap();
    let mut clusters = Clusters::start(&binary, dir.path(), &folders, around).await.unwrap();
    clusters.ready().await.unwrap();
    let load = Load::on(&services);
    let global = clusters.container("global", "query-0/query").unwrap();

    let scraped = "count by (cluster, job) (up{job=~'envoy-stats|istiod|linkerd-proxy'} == 1)";
    until(global, scraped, "all targets of the mesh", |answer| answer.vector().len() == 6).await;
    dashboards::check_queries(global, "mesh-", &[]).await.unwrap();

    // Traffic, errors and latency must match the requests that the clients have sent.
    let rates = "sum by (cluster, mesh) (service:mesh_requests:rate5m)";
    until(global, rates, "request rates", |answer| {
        let rates = numbers(answer, ["cluster", "mesh"]);
        rates.len() == 4 && rates.values().all(|rate| *rate > 0.0)
    })
    .await;
    until(global, "slo:sli_error:ratio_rate5m", "the expected error ratios", |answer| {
        let ratios = numbers(answer, ["cluster", "mesh"]);
        let near = |(cluster, every): (&str, u64)| {
            ["istio", "linkerd"].iter().all(|mesh| {
                let ratio = ratios.get(&(cluster.to_owned(), (*mesh).to_owned()));
                ratio.is_some_and(|ratio| (ratio * every as f64 - 1.0).abs() < 0.1)
            })
        };
        FAILURE_INTERVALS.into_iter().all(near)
    })
    .await;
    until(global, "service:mesh_latency_p99_seconds:rate5m", "plausible latencies", |answer| {
        let seconds = numbers(answer, ["cluster", "mesh"]);
        for ((cluster, mesh), seconds) in &seconds {
            let most = services[cluster.as_str()].slowest();
            assert!(*seconds > 0.0 && *seconds <= most, "{cluster}, {mesh}: {seconds} s, but no request took {most} s");
        }
        seconds.len() == 4
    })
    .await;
    let firing = "ALERTS{alertname='MeshServiceBurnsBudgetFast', alertstate='firing'}";
    until(global, firing, "alerts for all services", |answer| numbers(answer, ["cluster", "mesh"]).len() == 4).await;
    let of_one = r#"{__name__=~"(workload|service|cluster|slo):.+", pod!=""} or {__name__=~"(workload|service|cluster|slo):.+", instance!=""}"#;
    until(global, of_one, "no recorded series for a single pod", |answer| answer.vector().is_empty()).await;
    let sent = "count by (cluster, pod) (prometheus_notifications_sent_total > 0)";
    until(global, sent, "notifications from both replicas of each cluster", |answer| answer.vector().len() == 4).await;
    let mut alerts = alertmanager.wait_for_alerts("MeshServiceBurnsBudgetFast", 4).await.unwrap();
    alerts.sort();
    let wanted = ["east istio", "east linkerd", "west istio", "west linkerd"];
    assert_eq!(alerts, wanted, "alerts of replicas must be deduplicated");

    // Both clusters get the same number of requests, so the global error ratio is their mean.
    let mean = FAILURE_INTERVALS.iter().map(|(_, every)| 0.5 / *every as f64).sum::<f64>();
    // The global rules are a minute behind, because of their `query_offset`. That is longer than one wait may take.
    let recorded = "slo:sli_error:ratio_rate5m{ruler='global'}";
    let earlier = "service:mesh_latency_p99_seconds:rate5m offset 45s";
    until(global, earlier, "data for the global rules", |answer| !answer.vector().is_empty()).await;
    until(global, recorded, "the first global error ratios", |answer| !answer.vector().is_empty()).await;
    until(global, recorded, "the global error ratios", |answer| {
        let ratios = numbers(answer, ["cluster", "mesh"]);
        ratios.len() == 2 && ratios.values().all(|ratio| (ratio / mean - 1.0).abs() < 0.2)
    })
    .await;
    let mut alerts = alertmanager.wait_for_alerts("MeshGlobalBurnsBudgetFast", 2).await.unwrap();
    alerts.sort();
    assert_eq!(alerts, ["global istio", "global linkerd"]);

    // One replica fails under load. The other one must have the exact number of requests.
    for container in ["prometheus-0/prometheus", "prometheus-0/sidecar"] {
        clusters.container("east", container).unwrap().kill().await.unwrap();
    }
    let global = clusters.container("global", "query-0/query").unwrap();
    let counts =
        "sum by (cluster, envoy_response_code_class) (envoy_cluster_upstream_rq_xx{envoy_cluster_name='checkout'})";
    let flagged =
        |answer: &Answer| [answer.infos(), answer.warnings()].concat().iter().any(|t| t.contains("prometheus-0"));
    global.until(counts, &[], "a message about the lost replica", flagged).await.unwrap();
    // A strict query also succeeds, because the other replica has all data.
    let strict = global.query(counts, &[("partial_response", "false")]).await.unwrap();
    assert!(strict.status == 200 && strict.warnings().is_empty() && !strict.infos().is_empty(), "{strict:?}");
    let sent: BTreeMap<_, _> = load.end().await.into_iter().map(|(key, count)| (key, count as f64)).collect();
    assert!(sent.values().all(|count| *count > 10.0), "{sent:?}");
    let exact = |answer: &Answer| numbers(answer, ["cluster", "envoy_response_code_class"]) == sent;
    global.until(counts, &[], &format!("{sent:?}"), exact).await.unwrap();
    // The restarted processes must be able to connect to all others with the new certificates.
    rotate(&mut clusters, &authority, &identity).await;
    for container in ["prometheus-0/prometheus", "prometheus-0/sidecar"] {
        clusters.container("east", container).unwrap().restart().unwrap();
    }
    let global = clusters.container("global", "query-0/query").unwrap();
    until(global, counts, "both replicas again", exact).await;
    println!("requests by cluster and status class: {sent:?}");
}
