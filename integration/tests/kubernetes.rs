//! Tests the kustomize overlays: they are rendered, strictly validated, and run as processes on this machine.

use farview_integration::history::{self, Metric, SERVICES};
use farview_integration::kubernetes::dashboards;
use farview_integration::kubernetes::pods::{Clusters, Secrets, Surroundings};
use farview_integration::kubernetes::{Manifests, copy_overlays, repository, tool};
use farview_integration::process::{Answer, Farview};
use farview_model::TimeRange;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::prometheus::Version;
use farview_testkit::s3::S3Server;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

/// Duration of a day, in ms.
const DAY: i64 = 86_400_000;

fn overlays() -> Vec<PathBuf> {
    let folders = files(&repository().join("kustomize/overlays"));
    folders.into_iter().filter(|path| path.join("kustomization.yaml").is_file()).collect()
}

fn examples() -> Vec<PathBuf> {
    let folders = files(&repository().join("kustomize/examples"));
    folders.into_iter().filter(|path| path.join("kustomization.yaml").is_file()).collect()
}

/// Creates an overlay for each component, based on a cluster. Components that it depends on are included.
fn with_each_component(dir: &Path) -> Vec<PathBuf> {
    let mut made = Vec::new();
    for entry in std::fs::read_dir(repository().join("kustomize/components")).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let needs = match name.as_str() {
            "external-dns" => "components: [../../../kustomize/components/loadbalancer, ",
            "mesh-global" => "components: [../../../kustomize/components/rule, ",
            _ => "components: [",
        };
        let overlay = dir.join(&name);
        std::fs::create_dir_all(&overlay).unwrap();
        let text = format!(
            "apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\nnamespace: monitoring\nresources: \
             [../../../kustomize/base/cluster, cluster.yaml]\n{needs}\
             ../../../kustomize/components/{name}]\n"
        );
        std::fs::write(overlay.join("kustomization.yaml"), text).unwrap();
        let cluster = repository().join("kustomize/overlays/east/cluster.yaml");
        std::fs::copy(cluster, overlay.join("cluster.yaml")).unwrap();
        made.push(overlay);
    }
    made
}

/// Runs a program, which must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {said}");
    said
}

/// Returns a command that runs a script in `integration/kubernetes/`.
fn node(script: &str) -> Command {
    let mut command = Command::new("node");
    command.arg(repository().join("integration/kubernetes").join(script));
    command.arg(repository().join(".tools/manifests/node_modules"));
    command
}

/// Returns a command that runs a Python program of the validator's package.
fn python(program: &str) -> Command {
    let program = tool(&format!("kubernetes-validate/bin/{program}")).unwrap();
    let mut command = Command::new("python3");
    // Without stored bytecode, each start takes seconds.
    command.env_remove("PYTHONDONTWRITEBYTECODE");
    command.env("PYTHONPATH", program.ancestors().nth(2).unwrap()).args(["-W", "ignore"]).arg(&program);
    command
}

/// The oldest version of Kubernetes that `docs/guides/kubernetes.md` lists as supported, and the newest one that the validator knows.
const KUBERNETES: [&str; 2] = ["1.27", "1.37"];

/// Validates objects, each given as YAML. Kinds unknown to the validator must have a schema in `integration/kubernetes/`.
fn validate(objects: &BTreeSet<String>, dir: &Path) {
    let file = dir.join("all.yaml");
    std::fs::write(&file, objects.iter().map(String::as_str).collect::<Vec<_>>().join("\n---\n")).unwrap();
    let own = objects.iter().filter(|object| custom(&serde_saphyr::from_str(object).unwrap(), dir)).count();
    for version in KUBERNETES {
        let said = run(python("kubernetes-validate").args(["-k", version, "--strict"]).arg(&file));
        let mut unknown = 0;
        for line in said.lines().filter(|line| !line.contains(" passed for resource ")) {
            assert!(line.starts_with("WARN") && line.contains("Couldn't find schema"), "{line}");
            unknown += 1;
        }
        assert_eq!(unknown, own, "kinds without a schema:\n{said}");
        assert_eq!(said.lines().count(), objects.len(), "not every object was checked once:\n{said}");
    }
    let said = run(node("pod-security.mjs").arg(&file));
    assert_eq!(said.trim_end(), format!("{} objects, 17 rules", objects.len()), "Pod Security Standard");
}

/// Validates an object of a custom kind. Returns false for Kubernetes' own kinds.
fn custom(object: &serde_json::Value, dir: &Path) -> bool {
    let kind = object["kind"].as_str().unwrap();
    let schema = repository().join(format!("integration/kubernetes/{kind}.schema.json"));
    if !schema.is_file() {
        return false;
    }
    let file = dir.join("object.json");
    std::fs::write(&file, object.to_string()).unwrap();
    run(python("jsonschema").arg("-i").args([&file, &schema]));
    true
}

/// Creates a folder below `target/`, so that kustomize can refer to the bases by relative paths.
fn scratch(name: &str) -> PathBuf {
    let dir = repository().join("target").join(name);
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).unwrap();
    dir
}

#[test]
fn overlays_and_components_render_valid_objects() {
    let dir = scratch("kustomize-check");
    // A set, because most objects are the same in every overlay.
    let mut objects = BTreeSet::new();
    for overlay in overlays().into_iter().chain(examples()).chain(with_each_component(&dir)) {
        let manifests = Manifests::render(&overlay).unwrap();
        check_arguments(&manifests);
        check_pod_settings(&manifests);
        check_references(&manifests);
        check_prometheus_config(&manifests, &dir.join(overlay.file_name().unwrap()).join("prometheus"));
        objects.extend(manifests.yaml.trim_end().split("\n---\n").map(str::to_owned));
    }
    assert!(objects.len() > 50, "{}", objects.len());
    validate(&objects, &dir);
}

#[test]
fn dashboards_match_the_schema_of_grafana() {
    let dashboards = files(&repository().join("kustomize/components/dashboards"));
    let dashboards = dashboards.iter().filter(|file| file.extension().is_some_and(|end| end == "json"));
    assert_eq!(dashboards.clone().count(), 11);
    run(node("dashboards.mjs").args(dashboards));
}

#[test]
fn alerts_fire_only_on_their_faults() {
    let dir = tempfile::tempdir().unwrap();
    let mut alerts = Vec::new();
    for component in files(&repository().join("kustomize/components")) {
        for file in files(&component).into_iter().filter(|file| !file.ends_with("kustomization.yaml")) {
            let text = std::fs::read_to_string(&file).unwrap();
            let names = text.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
            alerts.extend(names.map(str::to_owned));
            std::fs::copy(&file, dir.path().join(file.file_name().unwrap())).unwrap();
        }
    }
    let mut tests = String::new();
    for file in files(&repository().join("integration/kubernetes/rules")) {
        tests += &std::fs::read_to_string(&file).unwrap();
        std::fs::copy(&file, dir.path().join(file.file_name().unwrap())).unwrap();
        let promtool = Version::Three.promtool().unwrap();
        run(Command::new(promtool).args(["test", "rules"]).arg(file.file_name().unwrap()).current_dir(dir.path()));
        // That file has too many evaluations for a debug build.
        if !file.ends_with("mesh.test.yaml") {
            let farview = farview_integration::binary().unwrap();
            run(Command::new(farview).args(["promql", "test"]).arg(file.file_name().unwrap()).current_dir(dir.path()));
        }
    }
    assert!(alerts.len() > 20, "{alerts:?}");
    for alert in alerts {
        assert!(tests.contains(&format!("{{alertname=\"{alert}\"")), "no test in which {alert} fires");
    }
}

/// Returns the files in a folder, sorted.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn overlays_of_clusters_are_short() {
    for overlay in overlays() {
        let files =
            std::fs::read_dir(&overlay).unwrap().map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap());
        let lines: usize = files.map(|text| text.lines().count()).sum();
        assert!(lines <= 30, "{}: {lines} lines", overlay.display());
    }
}

/// Checks that the services accept the arguments of every Farview container.
fn check_arguments(manifests: &Manifests) {
    for pod in manifests.pods() {
        for container in
            pod.containers().iter().filter(|container| !container["image"].to_string().contains("prometheus"))
        {
            run(Command::new(farview_integration::binary().unwrap())
                .args(pod.arguments(container, manifests))
                .arg("--help"));
        }
    }
}

/// Checks that every pod has probes, resource requests, a read-only root, spread constraints, and a disruption budget.
fn check_pod_settings(manifests: &Manifests) {
    for pod in manifests.pods() {
        let name = &pod.name;
        let spec = &pod.spec;
        assert!(spec["topologySpreadConstraints"].is_array(), "{name}");
        let budgets = manifests.kind("PodDisruptionBudget");
        let of_pod = |budget: &&serde_json::Value| {
            let labels = budget["spec"]["selector"]["matchLabels"].as_object().unwrap();
            labels.iter().all(|(label, value)| pod.labels.get(label).map(String::as_str) == value.as_str())
        };
        assert_eq!(budgets.filter(of_pod).count(), 1, "{name}: a disruption budget");
        for container in pod.containers() {
            assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true, "{name}");
            for probe in ["livenessProbe", "readinessProbe"] {
                assert!(container[probe]["httpGet"]["port"].is_string(), "{name}: {probe}");
            }
            for (kind, resource) in [("requests", "cpu"), ("requests", "memory"), ("limits", "memory")] {
                assert!(container["resources"][kind][resource].is_string(), "{name}: {kind} of {resource}");
            }
        }
    }
}

/// Checks that every object a pod refers to is in the manifests, or is a Secret that `docs/guides/kubernetes.md` describes.
fn check_references(manifests: &Manifests) {
    let page = std::fs::read_to_string(repository().join("docs/guides/kubernetes.md")).unwrap();
    let assert_exists = |kind: &str, name: &serde_json::Value| {
        let name = name.as_str().unwrap();
        let made = kind == "Secret" && page.contains(&format!("create secret generic {name} "));
        assert!(made || manifests.kind(kind).any(|object| object["metadata"]["name"] == name), "no {kind} {name}");
    };
    let operators = manifests.kind("Prometheus").map(|prometheus| &prometheus["spec"]);
    let pods = manifests.pods();
    for spec in pods.iter().map(|pod| &pod.spec).chain(operators) {
        let account = Some(("ServiceAccount", &spec["serviceAccountName"]));
        let volumes = spec["volumes"].as_array().into_iter().flatten();
        let volumes = volumes.flat_map(|volume| {
            [("ConfigMap", &volume["configMap"]["name"]), ("Secret", &volume["secret"]["secretName"])]
        });
        let containers = spec["containers"].as_array().into_iter().flatten();
        let sources = containers.flat_map(|container| container["envFrom"].as_array().into_iter().flatten());
        let sources = sources.map(|source| ("ConfigMap", &source["configMapRef"]["name"]));
        let bucket = Some(("Secret", &spec["thanos"]["objectStorageConfig"]["name"]));
        let all = account.into_iter().chain(volumes).chain(sources).chain(bucket);
        all.filter(|(_, name)| !name.is_null()).for_each(|(kind, name)| assert_exists(kind, name));
    }
}

/// Checks the configuration, scrape jobs and rules with promtool.
fn check_prometheus_config(manifests: &Manifests, dir: &Path) {
    let config = manifests.config_map("prometheus-config");
    if config.is_empty() {
        return;
    }
    for (map, folder) in
        [("prometheus-config", "config"), ("prometheus-scrape", "scrape"), ("prometheus-rules", "rules")]
    {
        let folder = dir.join(folder);
        std::fs::create_dir_all(&folder).unwrap();
        for (file, text) in manifests.config_map(map) {
            std::fs::write(folder.join(file), text.replace("/etc/prometheus", &dir.to_string_lossy())).unwrap();
        }
    }
    let promtool = Version::Three.promtool().unwrap();
    let lint = ["check", "config", "--lint=all", "--lint-fatal"];
    run(Command::new(promtool).args(lint).arg(dir.join("config/prometheus.yaml")));
}

/// Repeats a global query until `wanted` accepts the response.
async fn until(clusters: &mut Clusters, query: &str, what: &str, wanted: impl Fn(&Answer) -> bool) -> Answer {
    // Queries by replica need separate replicas.
    let dedup = if query.contains("prometheus_replica") { "false" } else { "true" };
    let global = clusters.container("global", "query-0/query").unwrap();
    global.until(query, &[("dedup", dedup)], what, wanted).await.unwrap()
}

fn counts(answer: &Answer) -> Vec<(String, String)> {
    let text = |labels: &serde_json::Value| labels["cluster"].as_str().unwrap_or_default().to_owned();
    let mut counts: Vec<_> = answer.vector().iter().map(|(labels, count)| (text(labels), count.clone())).collect();
    counts.sort();
    counts
}

/// Waits until a query service uses the endpoint at an address, and knows its data.
async fn wait_for_endpoint(query: &Farview, address: SocketAddr) {
    let is_used = async || {
        let answer = query.get("/api/v1/stores", &[]).await.unwrap().json;
        let all = answer["data"].as_object().unwrap().values().flat_map(|list| list.as_array().unwrap());
        let mut own = all.filter(|endpoint| endpoint["name"] == address.to_string());
        let has_data = own.any(|endpoint| endpoint["lastError"].is_null() && endpoint["labelSets"][0].is_object());
        has_data.then_some(()).ok_or_else(|| answer.to_string())
    };
    farview_testkit::poll("the query service uses the pod", is_used).await.unwrap();
}

/// Copies `kustomize/` and adds a cluster with the commands in `docs/guides/kubernetes.md`.
fn with_a_third_cluster(dir: &Path) -> Vec<PathBuf> {
    let overlays = copy_overlays(dir).unwrap();
    let page = std::fs::read_to_string(repository().join("docs/guides/kubernetes.md")).unwrap();
    let section = page.split("## ").find(|section| section.starts_with("Add a cluster\n")).unwrap();
    // The text goes on with a variant for clusters without a bucket.
    let commands = section
        .lines()
        .take_while(|line| !line.starts_with("If you have no bucket"))
        .filter(|line| line.starts_with("cp ") || line.starts_with("sed "));
    for command in commands.clone() {
        run(Command::new("sh").args(["-ec", command]).current_dir(dir));
    }
    assert_eq!(commands.count(), 2, "{section}");
    let line = page.lines().find(|line| line.starts_with("- {op: add")).unwrap();
    let global = overlays.join("global/kustomization.yaml");
    let text = std::fs::read_to_string(&global).unwrap();
    std::fs::write(&global, text + "      " + line + "\n").unwrap();
    files(&overlays)
}

/// The buckets of all clusters. That of one cluster has a day of data that no Prometheus has.
struct History {
    server: S3Server,
    /// A time in the middle of that day, in Unix seconds.
    time: i64,
    /// Expected result of `sum(mesh_requests_total)` at that time.
    sum: f64,
}

impl History {
    async fn of(cluster: &str, dir: &Path) -> Self {
        for bucket in BUCKETS {
            std::fs::create_dir_all(dir.join("s3").join(bucket)).unwrap();
        }
        let server = S3Server::start(&dir.join("s3")).await.unwrap();
        server.create_atomically();
        let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
        let bucket = BucketConfig::parse(&server.yaml(cluster), "the test").unwrap().open(metrics).unwrap();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis() as i64;
        let start = now.div_euclid(DAY) * DAY - 30 * DAY;
        for (replica, name) in ["prometheus-0", "prometheus-1"].into_iter().enumerate() {
            let labels = [("cluster", cluster), ("prometheus_replica", name)];
            let range = TimeRange::new(start, start + DAY);
            history::write(&bucket, &dir.join("stage"), &labels, replica, range).await.unwrap();
        }
        // The first replica has a sample at exactly this time.
        let time = start + DAY / 2;
        let sum = (0..SERVICES).map(|i| Metric::Requests.value(i, time)).sum();
        Self { server, time: time / 1_000, sum }
    }

    /// Returns the Secrets of each cluster.
    fn secrets(&self) -> BTreeMap<String, Secrets> {
        let secret = |cluster| BTreeMap::from([("objstore.yaml".to_owned(), self.server.yaml(cluster))]);
        BUCKETS.map(|cluster| (cluster.to_owned(), BTreeMap::from([("objstore".to_owned(), secret(cluster))]))).into()
    }

    /// Waits until the response for that time is complete, and checks every response.
    async fn wait_until_complete(&self, clusters: &mut Clusters, what: &str) {
        let global = clusters.container("global", "query-0/query").unwrap();
        let time = self.time.to_string();
        let whole = |answer: &Answer| {
            self.check_response(answer);
            answer.is_complete()
        };
        global.until(HISTORY, &[("time", &time)], what, whole).await.unwrap();
    }

    fn found(&self, answer: &Answer) -> f64 {
        answer.vector().iter().map(|(_, value)| value.parse::<f64>().unwrap()).sum()
    }

    /// Panics if an incomplete response has no warning.
    fn check_response(&self, answer: &Answer) {
        let found = self.found(answer);
        assert!(
            found == self.sum || !answer.warnings().is_empty(),
            "silently incomplete, {found} instead of {}: {answer:?}",
            self.sum
        );
    }
}

/// The number of targets in each cluster: two Prometheus servers, sidecars, stores, compactors and query services.
const COUNTS: [(&str, &str); 3] = [("east", "10"), ("north", "10"), ("west", "10")];

/// Each overlay has a bucket with its name.
const BUCKETS: [&str; 4] = ["east", "global", "north", "west"];

/// The query for [`History`].
const HISTORY: &str = "sum(mesh_requests_total)";

/// Queries the global service continuously and checks every response. Returns how many were complete, and how many reported a missing
/// replica.
async fn ask(url: String, history: Arc<History>, stop: Arc<AtomicBool>) -> (usize, usize) {
    let mut whole = 0;
    let mut flagged = 0;
    let time = history.time.to_string();
    let path = "/api/v1/query";
    let strict = ("partial_response", "false");
    let mut pace = tokio::time::interval(Duration::from_millis(100));
    while !stop.load(Ordering::Relaxed) {
        pace.tick().await;
        let now = Answer::get(&url, path, &[("query", "count by (cluster) (up)"), strict]).await.unwrap();
        assert_eq!(now.status, 200, "{now:?}");
        let counts: BTreeMap<String, String> = counts(&now).into_iter().collect();
        for (cluster, least) in COUNTS {
            // During an update, another replica has the data. A restarted pod is a new target, while the series of the old one only end
            // after the lookback period, so there may be more.
            let least: u64 = least.parse().unwrap();
            assert!(
                counts.get(cluster).is_some_and(|count| count.parse::<u64>().unwrap() >= least),
                "silently incomplete: {now:?}"
            );
        }
        let then = Answer::get(&url, path, &[("query", HISTORY), ("time", &time), strict]).await.unwrap();
        assert_eq!(history.found(&then), history.sum, "silently incomplete: {then:?}");
        for answer in [now, then] {
            // While one replica of a pair is missing, data that only this replica had may be missing as well.
            assert!(answer.is_complete() || !answer.infos().is_empty() || !answer.warnings().is_empty(), "{answer:?}");
            *(if answer.is_complete() { &mut whole } else { &mut flagged }) += 1;
        }
    }
    (whole, flagged)
}

#[tokio::test(flavor = "multi_thread")]
async fn overlays_give_a_global_view_that_reports_missing_data() {
    let dir = tempfile::tempdir().unwrap();
    let binary = farview_integration::binary().unwrap();
    let overlays = with_a_third_cluster(dir.path());
    let history = Arc::new(History::of("east", dir.path()).await);
    let around = Surroundings { secrets: history.secrets(), ..Surroundings::default() };
    let mut clusters = Clusters::start(&binary, dir.path(), &overlays, around).await.unwrap();
    clusters.ready().await.unwrap();

    // Both Prometheus servers of a cluster scrape the same targets, which must be deduplicated.
    let all = "count by (cluster) (up == 1)";
    let every = COUNTS.map(|(cluster, count)| (cluster.to_owned(), count.to_owned()));
    until(&mut clusters, all, "all clusters, deduplicated", |a| a.is_complete() && counts(a) == every).await;
    let apart = "count by (cluster, prometheus_replica) (up == 1)";
    until(&mut clusters, apart, "all targets in every replica", |a| {
        let whole = |(labels, count): &(serde_json::Value, String)| {
            every.iter().any(|(cluster, all)| labels["cluster"] == **cluster && count == all)
        };
        a.is_complete() && a.vector().len() == 6 && a.vector().iter().all(whole)
    })
    .await;
    let jobs = until(&mut clusters, "count by (job) (up)", "jobs", Answer::is_complete).await;
    let mut names: Vec<String> =
        jobs.vector().iter().map(|(labels, _)| labels["job"].as_str().unwrap().to_owned()).collect();
    names.sort();
    assert_eq!(names, ["farview-compact", "farview-query", "farview-sidecar", "farview-store", "prometheus"]);

    // Add a rule as described in the documentation. Both replicas load it without a restart.
    let north = dir.path().join("kustomize/overlays/north");
    std::fs::write(north.join("jobs.yaml"), "scrape_configs: []\n").unwrap();
    let rule = "groups: [{name: own, rules: [{record: own:up:count, expr: count(up)}]}]\n";
    std::fs::write(north.join("rules.yaml"), rule).unwrap();
    let page = std::fs::read_to_string(repository().join("docs/guides/kubernetes.md")).unwrap();
    let shown = page.split("```yaml\n").find(|block| block.starts_with("configMapGenerator:")).unwrap();
    let file = north.join("kustomization.yaml");
    let text = std::fs::read_to_string(&file).unwrap() + shown.split("```").next().unwrap();
    std::fs::write(&file, text).unwrap();
    clusters.apply("north").unwrap();
    let recorded = "own:up:count{cluster='north'}";
    until(&mut clusters, recorded, "the result of the new rule", |answer| answer.vector().len() == 1).await;

    // Data that only the bucket has: first with two stores, then with one, and then without any.
    history.wait_until_complete(&mut clusters, "the historical data from two stores").await;
    clusters.container("east", "store-0/store").unwrap().kill().await.unwrap();
    history.wait_until_complete(&mut clusters, "the historical data from the other store").await;
    clusters.container("east", "store-1/store").unwrap().kill().await.unwrap();
    let global = clusters.container("global", "query-0/query").unwrap();
    let time = history.time.to_string();
    let lost = global.query("sum(mesh_requests_total)", &[("time", &time)]).await.unwrap();
    assert!(!lost.is_complete() && !lost.warnings().is_empty(), "silently incomplete: {lost:?}");
    for container in ["store-0/store", "store-1/store"] {
        clusters.container("east", container).unwrap().restart().unwrap();
    }
    history.wait_until_complete(&mut clusters, "the historical data after the stores have restarted").await;

    // If one pod of the pair fails, the other has the same data.
    for container in ["prometheus-0/prometheus", "prometheus-0/sidecar"] {
        clusters.container("east", container).unwrap().kill().await.unwrap();
    }
    let said = |answer: &Answer, what: &str| {
        [answer.warnings(), answer.infos()].concat().iter().any(|text| text.contains(what))
    };
    until(&mut clusters, "count by (cluster) (up)", "a message about the lost replica", |answer| {
        assert_eq!(counts(answer), every, "the other replica still has the data: {answer:?}");
        said(answer, "prometheus-0")
    })
    .await;
    for container in ["prometheus-0/prometheus", "prometheus-0/sidecar"] {
        clusters.container("east", container).unwrap().restart().unwrap();
    }
    until(&mut clusters, all, "both replicas again", |a| a.is_complete() && counts(a) == every).await;

    // A rolling update of one pod after another, each with a new address, while queries are running.
    let stop = Arc::new(AtomicBool::new(false));
    let url = clusters.container("global", "query-0/query").unwrap().url();
    let asking = tokio::spawn(ask(url, Arc::clone(&history), Arc::clone(&stop)));
    let pods = ["prometheus-1", "prometheus-0", "query-0", "query-1", "store-1", "store-0"];
    // In the cluster `west`, the global query service reaches the other pod through the load balancer.
    let pods = pods.map(|pod| ("east", pod)).into_iter().chain([("west", "query-0"), ("west", "query-1")]);
    for (cluster, pod) in pods {
        clusters.roll(cluster, pod).await.unwrap();
        // `minReadySeconds` gives the query services time to find the pod. It is shortened here, so wait until they have.
        if let Some((container, _)) = pod.split_once('-').filter(|(workload, _)| *workload != "query") {
            let name = format!("{pod}/{}", if container == "store" { container } else { "sidecar" });
            let address = clusters.container(cluster, &name).unwrap().grpc;
            for query in clusters.containers(cluster, "query") {
                wait_for_endpoint(query, address).await;
            }
        }
        until(&mut clusters, "count(up)", "the updated pod", Answer::is_complete).await;
    }
    stop.store(true, Ordering::Relaxed);
    let (whole, flagged) = asking.await.unwrap();
    println!("update of eight pods: {whole} complete responses, {flagged} with a message");
    assert!(whole > 0);
    history.wait_until_complete(&mut clusters, "the historical data after the update").await;
    let own = clusters.container("east", "query-0/query").unwrap().url();
    let asking = tokio::spawn(async move {
        let mut pace = tokio::time::interval(Duration::from_millis(100));
        loop {
            pace.tick().await;
            Answer::get(&own, "/api/v1/query", &[("query", "up")]).await.unwrap();
            let range = [("query", "up"), ("start", "0"), ("end", "60"), ("step", "60")];
            Answer::get(&own, "/api/v1/query_range", &range).await.unwrap();
        }
    });
    let global = clusters.container("global", "query-0/query").unwrap();
    // These queries have no data, because nothing fails, nothing is pushed, no Prometheus scrapes the rulers, and none runs long enough to
    // finish a block.
    let quiet = [
        "code=~\"5..\"",
        "grpc_code!~",
        "operation_failures",
        "last_successful_upload_time",
        "farview-receive",
        "farview-rule",
    ];
    dashboards::check_queries(global, "farview-", &quiet).await.unwrap();
    asking.abort();

    // A whole cluster becomes unreachable, which every response must report.
    for query in ["query-0/query", "query-1/query"] {
        clusters.container("west", query).unwrap().signal("STOP").await.unwrap();
    }
    let lost = until(&mut clusters, "count by (cluster) (up)", "a warning about the lost cluster", |answer| {
        let lacks = !counts(answer).iter().any(|(cluster, _)| cluster == "west");
        assert!(!lacks || !answer.is_complete(), "silently incomplete: {answer:?}");
        lacks
    })
    .await;
    assert!(said(&lost, "west"), "{lost:?}");
    for query in ["query-0/query", "query-1/query"] {
        clusters.container("west", query).unwrap().signal("CONT").await.unwrap();
    }
    until(&mut clusters, all, "all clusters again", |a| {
        a.is_complete() && counts(a).iter().map(|(cluster, _)| cluster).eq(every.iter().map(|(cluster, _)| cluster))
    })
    .await;
}
