//! Runs the pods of rendered overlays as processes. Each pod has its own address, each Service of type LoadBalancer a load balancer, and
//! each cluster a DNS server with the names of its headless Services and those that external-dns would publish.
//!
//! Arguments, environment and configuration are those of the manifests, except for what is impossible without containers: `:port` becomes
//! `address:port`, `localhost` becomes the pod's address, mounted folders are in a folder of the pod, and targets come from a file with the
//! same Services and meta labels instead of the API server. To save time, intervals are reduced to a few seconds, and delays to a tenth.

use super::balancer::Balancer;
use super::{Manifests, Pod, volume};
use crate::process::Farview;
use anyhow::{Context, ensure};
use farview_testkit::dns::DnsServer;
use farview_testkit::ports;
use farview_testkit::prometheus::Version;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// Factor by which delays are shorter than in a cluster.
const FASTER: u32 = 10;
/// The port at which the manifests expect Alertmanager.
const ALERTMANAGER_PORT: u16 = 9093;

/// Secrets by name: file names and contents.
pub type Secrets = BTreeMap<String, BTreeMap<String, String>>;

/// Objects that the overlays need but do not contain.
#[derive(Debug, Default)]
pub struct Surroundings {
    /// Secrets by overlay.
    pub secrets: BTreeMap<String, Secrets>,
    /// Targets outside of the overlays that service discovery finds, by overlay: entries of a target file with `__meta_kubernetes_*`
    /// labels.
    pub targets: BTreeMap<String, Vec<Value>>,
    /// URLs that list further targets in the same format, by overlay. These targets can change.
    pub target_urls: BTreeMap<String, String>,
    /// Interval of scrapes and rules, in seconds, instead of 2.
    pub interval: Option<u32>,
    /// The address of an Alertmanager. In each cluster, the headless Service `alertmanager` leads to it.
    pub alertmanager: Option<SocketAddr>,
}

/// A running overlay.
#[derive(Debug)]
pub struct Running {
    /// Name of the overlay's folder.
    pub name: String,
    /// The rendered objects.
    pub manifests: Manifests,
    /// The DNS server of the cluster.
    pub dns: DnsServer,
    /// The containers by `pod/container`.
    pub containers: BTreeMap<String, Farview>,
    pods: Vec<Scheduled>,
    /// Load balancers with the names of their Services.
    balancers: Vec<(String, Balancer)>,
    alertmanager: Option<Balancer>,
    /// First three bytes of the pods' addresses, and the number of addresses used.
    net: [u8; 3],
    given: u8,
    binary: PathBuf,
    overlay: PathBuf,
    dir: PathBuf,
    secrets: Secrets,
    others: Vec<Value>,
    target_url: Option<String>,
    interval: u32,
}

/// A pod with its address.
#[derive(Debug)]
struct Scheduled {
    pod: Pod,
    address: Ipv4Addr,
    state: PodState,
}

/// The state of a pod, which determines the Services that include it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PodState {
    Gone,
    Started,
    Ready,
}

/// Running overlays that can resolve each other's published names.
#[derive(Debug)]
pub struct Clusters {
    /// The overlays, in the given order.
    pub running: Vec<Running>,
}

impl Clusters {
    /// Renders and starts overlays. The logs are in `dir`.
    ///
    /// # Errors
    /// If an overlay cannot be rendered or started.
    pub async fn start(
        binary: &Path,
        dir: &Path,
        overlays: &[PathBuf],
        mut around: Surroundings,
    ) -> anyhow::Result<Self> {
        let [first, second] = ports::loopback_network()?;
        let mut running = Vec::new();
        for (cluster, overlay) in overlays.iter().enumerate() {
            let name = overlay.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let mut cluster = Running {
                manifests: Manifests::render(overlay)?,
                dns: DnsServer::start().await?,
                containers: BTreeMap::new(),
                pods: Vec::new(),
                balancers: Vec::new(),
                alertmanager: None,
                net: [first, second, 1 + cluster as u8],
                given: 0,
                binary: binary.to_owned(),
                overlay: overlay.clone(),
                dir: dir.join(&name),
                secrets: around.secrets.remove(&name).unwrap_or_default(),
                others: around.targets.remove(&name).unwrap_or_default(),
                target_url: around.target_urls.remove(&name),
                interval: around.interval.unwrap_or(2),
                name,
            };
            for pod in cluster.manifests.pods() {
                let address = cluster.address();
                cluster.pods.push(Scheduled { pod, address, state: PodState::Started });
            }
            for service in cluster.manifests.clone().kind("Service").filter(|it| it["spec"]["type"] == "LoadBalancer") {
                let address = (cluster.address(), number(&service["spec"]["ports"][0]["port"]));
                let name = service["metadata"]["name"].as_str().unwrap_or_default().to_owned();
                cluster.balancers.push((name, Balancer::start(address.into()).await?));
            }
            if let Some(server) = around.alertmanager {
                let balancer = Balancer::start((cluster.address(), ALERTMANAGER_PORT).into()).await?;
                balancer.set_pods(vec![server]);
                cluster.alertmanager = Some(balancer);
            }
            running.push(cluster);
        }
        let mut clusters = Self { running };
        clusters.publish();
        for cluster in &mut clusters.running {
            for pod in 0..cluster.pods.len() {
                cluster.start_pod(pod)?;
            }
        }
        Ok(clusters)
    }

    /// Updates the DNS records of every cluster and the pods behind the load balancers. Published names are known in all clusters.
    fn publish(&self) {
        for cluster in &self.running {
            for service in cluster.manifests.kind("Service") {
                let port = number(&service["spec"]["ports"][0]["port"]);
                for balancer in cluster.balancers_of(service) {
                    balancer.set_pods(
                        cluster.selected_addresses(service).into_iter().map(|address| (address, port).into()).collect(),
                    );
                }
            }
        }
        let published: Vec<(String, Vec<IpAddr>)> = self.running.iter().flat_map(Running::published).collect();
        for cluster in &self.running {
            for (name, addresses) in cluster.headless().into_iter().chain(published.clone()) {
                cluster.dns.set_addresses(&name, addresses);
            }
        }
    }

    /// Makes the first port of a Service reachable at `address`, like a port forward that uses all ready pods.
    ///
    /// # Errors
    /// If the overlay does not exist, or the address cannot be bound.
    pub async fn expose(&mut self, overlay: &str, service: &str, address: SocketAddr) -> anyhow::Result<()> {
        let balancer = Balancer::start(address).await?;
        self.cluster(overlay)?.balancers.push((service.to_owned(), balancer));
        self.publish();
        Ok(())
    }

    /// Returns the containers with this name in all pods of an overlay.
    pub fn containers<'a>(&'a self, overlay: &'a str, name: &'a str) -> impl Iterator<Item = &'a Farview> {
        let all = self.running.iter().filter(move |cluster| cluster.name == overlay);
        all.flat_map(|cluster| cluster.containers.values()).filter(move |container| container.name() == name)
    }

    fn cluster(&mut self, overlay: &str) -> anyhow::Result<&mut Running> {
        self.running.iter_mut().find(|cluster| cluster.name == overlay).context("no such overlay")
    }

    /// Returns a container, given the overlay and `pod/container`.
    ///
    /// # Errors
    /// If the container does not exist.
    pub fn container(&mut self, overlay: &str, container: &str) -> anyhow::Result<&mut Farview> {
        self.cluster(overlay)?.containers.get_mut(container).context("no such container")
    }

    /// Replaces the files of a Secret in all clusters and in every pod that mounts it.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub fn replace_secret(&mut self, name: &str, files: &BTreeMap<String, String>) -> anyhow::Result<()> {
        for cluster in &mut self.running {
            if let Some(secret) = cluster.secrets.get_mut(name) {
                secret.clone_from(files);
                cluster.write_volumes(|volume| volume["secret"]["secretName"] == name)?;
            }
        }
        Ok(())
    }

    /// Renders an overlay again and updates the ConfigMaps in the pods, as `kubectl apply` does if nothing else has changed.
    ///
    /// # Errors
    /// If the overlay cannot be rendered, or has changes that would restart pods.
    pub fn apply(&mut self, overlay: &str) -> anyhow::Result<()> {
        let cluster = self.cluster(overlay)?;
        let manifests = Manifests::render(&cluster.overlay)?;
        let same =
            manifests.pods().iter().map(|pod| &pod.spec).eq(cluster.manifests.pods().iter().map(|pod| &pod.spec));
        ensure!(same, "{overlay}: the specification of the pods has changed");
        cluster.manifests = manifests;
        cluster.write_volumes(|volume| volume["configMap"].is_object())
    }

    /// Waits until every container is ready.
    ///
    /// # Errors
    /// If a container does not become ready.
    pub async fn ready(&mut self) -> anyhow::Result<()> {
        for cluster in &mut self.running {
            for container in cluster.containers.values_mut() {
                container.ready().await?;
            }
            for pod in &mut cluster.pods {
                pod.state = PodState::Ready;
            }
        }
        self.publish();
        Ok(())
    }

    /// Restarts a pod as in a rolling update: its containers are terminated, and then started at another address with the same volumes.
    /// Returns when the controller would continue with the next pod.
    ///
    /// # Errors
    /// If a container does not exit in time, or does not become ready again.
    pub async fn roll(&mut self, overlay: &str, pod: &str) -> anyhow::Result<()> {
        let cluster = self.cluster(overlay)?;
        let at = cluster.pods.iter().position(|scheduled| scheduled.pod.name == pod).context("no such pod")?;
        cluster.pods[at].state = PodState::Gone;
        let names: Vec<String> =
            cluster.containers.keys().filter(|name| name.starts_with(&format!("{pod}/"))).cloned().collect();
        self.publish();
        let cluster = self.cluster(overlay)?;
        let mut containers = cluster.pods[at].pod.containers().to_vec();
        containers.sort_by_key(super::stop_delay);
        let start = tokio::time::Instant::now();
        for container in containers {
            tokio::time::sleep_until(start + super::stop_delay(&container) / FASTER).await;
            let name = format!("{pod}/{}", container["name"].as_str().unwrap_or_default());
            cluster.containers.get_mut(&name).context("no such container")?.signal("TERM").await?;
        }
        for name in &names {
            cluster.containers.get_mut(name).context("no such container")?.ended().await?;
        }
        cluster.pods[at].address = cluster.address();
        cluster.pods[at].state = PodState::Started;
        cluster.start_pod(at)?;
        cluster.discover()?;
        self.publish();
        let cluster = self.cluster(overlay)?;
        for name in &names {
            cluster.containers.get_mut(name).context("no such container")?.ready().await?;
        }
        cluster.pods[at].state = PodState::Ready;
        let min_ready = cluster.pods[at].pod.min_ready;
        self.publish();
        tokio::time::sleep(min_ready / FASTER).await;
        Ok(())
    }
}

impl Running {
    /// Returns an unused address.
    fn address(&mut self) -> Ipv4Addr {
        self.given += 1;
        let [a, b, c] = self.net;
        Ipv4Addr::new(a, b, c, self.given)
    }

    fn balancers_of<'a>(&'a self, service: &'a Value) -> impl Iterator<Item = &'a Balancer> {
        self.balancers.iter().filter(|(name, _)| service["metadata"]["name"] == *name).map(|(_, balancer)| balancer)
    }

    fn selected_addresses(&self, service: &Value) -> Vec<IpAddr> {
        let from =
            if service["spec"]["publishNotReadyAddresses"] == true { PodState::Started } else { PodState::Ready };
        let pods = self.pods.iter().filter(|scheduled| scheduled.pod.is_selected_by(service));
        pods.filter(|scheduled| scheduled.state == PodState::Ready || scheduled.state == from)
            .map(|scheduled| scheduled.address.into())
            .collect()
    }

    /// Returns the names and addresses of the headless Services.
    fn headless(&self) -> Vec<(String, Vec<IpAddr>)> {
        let domain = &self.manifests.config_map("cluster-env")["CLUSTER_DOMAIN"];
        let headless = self.manifests.kind("Service").filter(|service| service["spec"]["clusterIP"] == "None");
        let own = headless.map(|service| {
            let text = |key: &str| service["metadata"][key].as_str().unwrap_or("default").to_owned();
            (format!("{}.{}.svc.{domain}.", text("name"), text("namespace")), self.selected_addresses(service))
        });
        let alertmanager = self.alertmanager.iter().zip(&self.pods).map(|(balancer, Scheduled { pod, .. })| {
            (format!("alertmanager.{}.svc.{domain}.", pod.namespace), vec![balancer.address.ip()])
        });
        own.chain(alertmanager).collect()
    }

    /// Returns the names and addresses that external-dns would publish for the load balancers.
    fn published(&self) -> Vec<(String, Vec<IpAddr>)> {
        let hostname = |service: &Value| {
            let name = service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"].as_str()?;
            let balancer = self.balancers_of(service).next()?;
            Some((format!("{name}."), vec![balancer.address.ip()]))
        };
        self.manifests.kind("Service").filter_map(hostname).collect()
    }

    fn place(&self, scheduled: &Scheduled) -> PodEnvironment<'_> {
        PodEnvironment {
            dir: self.dir.join(&scheduled.pod.name),
            address: scheduled.address,
            dns: self.dns.addr(),
            secrets: &self.secrets,
            target_url: self.target_url.as_deref(),
            interval: self.interval,
            manifests: &self.manifests,
        }
    }

    fn start_pod(&mut self, pod: usize) -> anyhow::Result<()> {
        let scheduled = &self.pods[pod];
        let place = self.place(scheduled);
        std::fs::create_dir_all(&place.dir)?;
        std::fs::write(place.targets(), self.targets().to_string())?;
        place.write_volumes(&scheduled.pod, |_| true)?;
        let mut started = Vec::new();
        for container in scheduled.pod.containers() {
            let name = container["name"].as_str().unwrap_or_default();
            let process = place.start(&self.binary, &scheduled.pod, container)?;
            started.push((format!("{}/{name}", scheduled.pod.name), process));
        }
        self.containers.extend(started);
        Ok(())
    }

    /// Writes the current files of ConfigMaps and Secrets into the selected volumes of all pods.
    fn write_volumes(&self, which: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        self.pods.iter().try_for_each(|scheduled| self.place(scheduled).write_volumes(&scheduled.pod, &which))
    }

    /// Updates the targets of service discovery for every pod.
    fn discover(&self) -> anyhow::Result<()> {
        let targets = self.targets().to_string();
        for scheduled in &self.pods {
            // Replace the file atomically, so that no process reads an incomplete one.
            let folder = self.dir.join(&scheduled.pod.name);
            std::fs::write(folder.join("targets.new"), &targets)?;
            std::fs::rename(folder.join("targets.new"), folder.join("targets.json"))?;
        }
        Ok(())
    }

    /// Returns the targets that service discovery would find, in the format of `file_sd_configs`.
    fn targets(&self) -> Value {
        let mut targets = self.others.clone();
        let labels = json!({
            "__meta_kubernetes_service_label_app_kubernetes_io_name": "alertmanager",
            "__meta_kubernetes_endpointslice_port_name": "web",
        });
        targets
            .extend(self.alertmanager.iter().map(|it| json!({"targets": [it.address.to_string()], "labels": labels})));
        for service in self.manifests.kind("Service") {
            let gone = |scheduled: &&Scheduled| scheduled.state == PodState::Gone;
            let here = self.pods.iter().filter(|scheduled| scheduled.pod.is_selected_by(service) && !gone(scheduled));
            for Scheduled { pod, address, .. } in here {
                for port in service["spec"]["ports"].as_array().into_iter().flatten() {
                    let mut labels = json!({
                        "__meta_kubernetes_endpointslice_port_name": port["name"],
                        "__meta_kubernetes_namespace": pod.namespace,
                        "__meta_kubernetes_pod_name": pod.name,
                    });
                    for (name, value) in super::strings(&service["metadata"]["labels"]) {
                        let name = name.replace(['.', '/', '-'], "_");
                        labels[format!("__meta_kubernetes_service_label_{name}")] = value.into();
                    }
                    let target = SocketAddr::from((*address, number(&port["port"])));
                    targets.push(json!({"targets": [target.to_string()], "labels": labels}));
                }
            }
        }
        targets.into()
    }
}

fn number(port: &Value) -> u16 {
    port.as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or_default()
}

/// The environment of a pod.
struct PodEnvironment<'a> {
    dir: PathBuf,
    address: Ipv4Addr,
    dns: SocketAddr,
    secrets: &'a Secrets,
    target_url: Option<&'a str>,
    interval: u32,
    manifests: &'a Manifests,
}

impl PodEnvironment<'_> {
    /// Returns the path of the file with the targets of service discovery.
    fn targets(&self) -> PathBuf {
        self.dir.join("targets.json")
    }

    /// Adapts an argument to this machine.
    fn translate(&self, text: &str, mounts: &[(String, PathBuf)]) -> String {
        let mut text = text.replace("localhost", &self.address.to_string());
        // The time for which a pod keeps running after it was removed from DNS.
        if let Some(seconds) = text.strip_prefix("--farview.drain-delay=").and_then(|text| text.strip_suffix('s')) {
            text = format!("--farview.drain-delay={}s", seconds.parse().unwrap_or(0) / FASTER);
        }
        if let Some((flag, port)) = text.split_once("=:") {
            text = format!("{flag}={}:{port}", self.address);
        }
        replace_mounted_paths(&text, mounts)
    }

    fn start(&self, binary: &Path, pod: &Pod, container: &Value) -> anyhow::Result<Farview> {
        let mounts = self.mounts(pod);
        let environment = pod.environment(container, self.manifests);
        let mut arguments: Vec<String> =
            pod.arguments(container, self.manifests).iter().map(|argument| self.translate(argument, &mounts)).collect();
        let port = |name: &str| {
            let ports = container["ports"].as_array().into_iter().flatten();
            let port = ports.clone().find(|port| port["name"] == name).map(|port| number(&port["containerPort"]));
            SocketAddr::from((self.address, port.unwrap_or_default()))
        };
        let image = container["image"].as_str().unwrap_or_default();
        let (program, http) = if image.contains("prometheus") {
            (Version::Three.prometheus()?, port("web"))
        } else {
            arguments.push(format!("--farview.dns-server={}", self.dns));
            if arguments[0] == "query" {
                arguments.push("--store.sd-dns-interval=1s".to_owned());
            }
            if arguments[0] == "rule" {
                arguments.push(format!("--eval-interval={}s", self.interval));
                arguments.extend(["--resend-delay=6s", "--query.sd-dns-interval=1s"].map(str::to_owned));
            }
            (binary.to_owned(), port("http"))
        };
        let name = container["name"].as_str().unwrap_or_default();
        Farview::start_as(&program, &self.dir, name, (http, port("grpc")), arguments, environment)
    }

    /// Returns the folder for each path that the pod's containers mount. All containers mount a volume at the same path.
    fn mounts(&self, pod: &Pod) -> Vec<(String, PathBuf)> {
        let all =
            pod.containers().iter().flat_map(|container| container["volumeMounts"].as_array().into_iter().flatten());
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let mut mounts: Vec<_> =
            all.map(|mount| (text(&mount["mountPath"]), self.dir.join(text(&mount["name"])))).collect();
        // Sort the longest path first, because one may be the prefix of another.
        mounts.sort_by_key(|(inside, _)| std::cmp::Reverse(inside.len()));
        mounts
    }

    /// Writes the ConfigMaps and Secrets of the selected volumes, and creates folders for the others.
    fn write_volumes(&self, pod: &Pod, which: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let mounts = self.mounts(pod);
        for (_, folder) in &mounts {
            std::fs::create_dir_all(folder)?;
        }
        for volume in pod.spec["volumes"].as_array().into_iter().flatten().filter(|volume| which(volume)) {
            let folder = self.dir.join(volume["name"].as_str().unwrap_or_default());
            let mut files = BTreeMap::new();
            if let Some(secret) = volume["secret"]["secretName"].as_str() {
                files.clone_from(self.secrets.get(secret).with_context(|| format!("no Secret {secret}"))?);
            }
            if let Some(map) = volume["configMap"]["name"].as_str() {
                for (file, text) in self.manifests.config_map(map) {
                    files.insert(file, adapt_prometheus_config(&replace_mounted_paths(&text, &mounts), self)?);
                }
            }
            volume::write(&folder, &files).with_context(|| folder.display().to_string())?;
        }
        Ok(())
    }
}

/// Replaces paths that are mounted in a container with folders of this machine. Replaced text is not processed again. The longest path must
/// come first in `mounts`.
fn replace_mounted_paths(text: &str, mounts: &[(String, PathBuf)]) -> String {
    let mut done = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        // `/prometheus.yaml` does not contain the path `/prometheus`.
        let ends = |rest: &str| !rest.starts_with(|c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_'));
        // Neither does `/stats/prometheus`.
        let begins = !done.ends_with(|c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_'));
        let mount = mounts.iter().find(|(inside, _)| begins && rest.strip_prefix(inside.as_str()).is_some_and(ends));
        let taken = match mount {
            Some((inside, folder)) => {
                done += &folder.to_string_lossy();
                inside.len()
            }
            None => {
                done.push(first);
                first.len_utf8()
            }
        };
        rest = &rest[taken..];
    }
    done
}

/// Replaces Kubernetes' service discovery with a file of targets and their URL, if any, and shortens all intervals.
fn adapt_prometheus_config(yaml: &str, place: &PodEnvironment<'_>) -> anyhow::Result<String> {
    let targets = place.targets();
    let url = place.target_url;
    let mut file: Value = serde_saphyr::from_str(yaml)?;
    for list in ["/scrape_configs", "/alerting/alertmanagers"] {
        for job in file.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let job = job.as_object_mut().context("a scrape job is not an object")?;
            if job.remove("kubernetes_sd_configs").is_some() {
                job.insert("file_sd_configs".to_owned(), json!([{"files": [targets]}]));
                job.extend(
                    url.map(|url| ("http_sd_configs".to_owned(), json!([{"url": url, "refresh_interval": "5s"}]))),
                );
            }
            job.remove("scrape_interval");
        }
    }
    for group in file.get_mut("groups").and_then(Value::as_array_mut).into_iter().flatten() {
        group.as_object_mut().context("a rule group is not an object")?.remove("interval");
    }
    if let Some(global) = file.get_mut("global").and_then(Value::as_object_mut) {
        for interval in ["scrape_interval", "evaluation_interval"] {
            global.insert(interval.to_owned(), format!("{}s", place.interval).into());
        }
    }
    // JSON is valid YAML.
    Ok(file.to_string())
}
