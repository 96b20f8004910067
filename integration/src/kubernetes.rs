//! Renders the kustomize overlays and runs them as processes on this machine.
//!
//! - [`Manifests`]: the objects of a rendered overlay.
//! - [`pods`]: runs the pods as processes with their own addresses, and the DNS of a cluster.
//! - [`dashboards`]: the queries of the dashboards.
//! - [`envoy`]: the proxy of a mesh, or a gateway.
//! - [`mesh`]: a service of a mesh to monitor.
//!
//! Scheduling, volumes and access control of a real cluster are not simulated.

pub mod balancer;
pub mod dashboards;
pub mod envoy;
pub mod mesh;
pub mod pods;
mod volume;

use anyhow::{Context, bail, ensure};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

static REPOSITORY: LazyLock<PathBuf> = LazyLock::new(|| {
    let here = std::env::current_dir().unwrap_or_default();
    let root = here.ancestors().find(|folder| folder.join("kustomize/overlays").is_dir());
    root.expect("the current folder is in the repository").to_owned()
});

/// Returns the root folder of the repository that contains the current folder.
///
/// # Panics
/// If the current folder is not in the repository.
pub fn repository() -> &'static Path {
    &REPOSITORY
}

/// Returns the path of a program that `integration/tools/kubernetes` installs.
///
/// # Errors
/// If the program is not installed.
pub fn tool(path: &str) -> anyhow::Result<PathBuf> {
    let path = repository().join(".tools").join(path);
    ensure!(path.is_file(), "no {}: run integration/tools/kubernetes", path.display());
    Ok(path)
}

/// Copies `kustomize/` into a folder where a test can modify it. Returns the folder of the overlays.
///
/// # Errors
/// If it cannot be copied.
pub fn copy_overlays(dir: &Path) -> anyhow::Result<PathBuf> {
    let status = Command::new("cp").arg("-r").arg(repository().join("kustomize")).arg(dir).status()?;
    ensure!(status.success(), "cp -r kustomize {}: {status}", dir.display());
    Ok(dir.join("kustomize/overlays"))
}

/// Adds a component to a copied overlay, after the existing ones.
///
/// # Errors
/// If the file cannot be read or written.
pub fn add_component(overlay: &Path, name: &str) -> anyhow::Result<()> {
    let file = overlay.join("kustomization.yaml");
    let text = std::fs::read_to_string(&file)?;
    let list = "components:\n";
    let start = text.find(list).map_or(text.len(), |at| at + list.len());
    let lines = text[start..].split_inclusive('\n').take_while(|line| line.starts_with("  "));
    let end = start + lines.map(str::len).sum::<usize>();
    let heading = if start == text.len() { list } else { "" };
    std::fs::write(&file, format!("{}{heading}  - ../../components/{name}\n{}", &text[..end], &text[end..]))?;
    Ok(())
}

/// The objects of a rendered overlay.
#[derive(Debug, Clone)]
pub struct Manifests {
    /// The rendered YAML.
    pub yaml: String,
    /// The parsed objects.
    pub objects: Vec<Value>,
}

impl Manifests {
    /// Renders a folder with a `kustomization.yaml`.
    ///
    /// # Errors
    /// If kustomize fails, with its error output.
    pub fn render(dir: &Path) -> anyhow::Result<Self> {
        let output = Command::new(tool("kustomize/usr/bin/kustomize")?).arg("build").arg(dir).output()?;
        if !output.status.success() {
            bail!("kustomize build {}: {}", dir.display(), String::from_utf8_lossy(&output.stderr));
        }
        let yaml = String::from_utf8(output.stdout)?;
        let objects = serde_saphyr::from_multiple(&yaml).with_context(|| format!("YAML of {}", dir.display()))?;
        Ok(Self { yaml, objects })
    }

    /// Returns the objects of a kind.
    pub fn kind<'a>(&'a self, kind: &'a str) -> impl Iterator<Item = &'a Value> {
        self.objects.iter().filter(move |object| object["kind"] == kind)
    }

    /// Returns the data of a ConfigMap, or an empty map if it does not exist.
    pub fn config_map(&self, name: &str) -> BTreeMap<String, String> {
        let map = self.kind("ConfigMap").find(|map| map["metadata"]["name"] == name);
        let data = map.and_then(|map| map["data"].as_object().cloned()).unwrap_or_default();
        data.into_iter().map(|(key, text)| (key, text.as_str().unwrap_or_default().to_owned())).collect()
    }

    /// Returns the pods of all workloads, one for each replica.
    pub fn pods(&self) -> Vec<Pod> {
        let mut pods = Vec::new();
        for workload in self.kind("StatefulSet").chain(self.kind("Deployment")) {
            let name = workload["metadata"]["name"].as_str().unwrap_or_default();
            let scaler =
                self.kind("HorizontalPodAutoscaler").find(|scaler| scaler["spec"]["scaleTargetRef"]["name"] == name);
            let replicas = scaler.map_or(&workload["spec"]["replicas"], |scaler| &scaler["spec"]["minReplicas"]);
            for ordinal in 0..replicas.as_u64().unwrap_or(1) {
                pods.push(Pod {
                    name: format!("{name}-{ordinal}"),
                    namespace: workload["metadata"]["namespace"].as_str().unwrap_or("default").to_owned(),
                    labels: strings(&workload["spec"]["template"]["metadata"]["labels"]),
                    spec: workload["spec"]["template"]["spec"].clone(),
                    min_ready: Duration::from_secs(workload["spec"]["minReadySeconds"].as_u64().unwrap_or_default()),
                });
            }
        }
        pods
    }
}

/// A pod of a workload.
#[derive(Debug, Clone)]
pub struct Pod {
    /// Name of the pod, including the ordinal.
    pub name: String,
    /// Namespace of the pod.
    pub namespace: String,
    /// Labels, which the selectors of Services match.
    pub labels: BTreeMap<String, String>,
    /// The pod's `spec`.
    pub spec: Value,
    /// Time that the pod must be ready before its controller continues with the next one.
    pub min_ready: Duration,
}

impl Pod {
    /// Returns the containers of the pod.
    pub fn containers(&self) -> &[Value] {
        self.spec["containers"].as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns the environment variables of a container, as set by the kubelet.
    pub fn environment(&self, container: &Value, manifests: &Manifests) -> BTreeMap<String, String> {
        let mut environment = BTreeMap::new();
        for source in container["envFrom"].as_array().into_iter().flatten() {
            environment.extend(manifests.config_map(source["configMapRef"]["name"].as_str().unwrap_or_default()));
        }
        for variable in container["env"].as_array().into_iter().flatten() {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
                Some("metadata.name") => self.name.clone(),
                Some("metadata.namespace") => self.namespace.clone(),
                _ => variable["value"].as_str().unwrap_or_default().to_owned(),
            };
            environment.insert(variable["name"].as_str().unwrap_or_default().to_owned(), value);
        }
        environment
    }

    /// Returns the arguments of a container with `$(VARIABLES)` replaced, as by the kubelet.
    pub fn arguments(&self, container: &Value, manifests: &Manifests) -> Vec<String> {
        let environment = self.environment(container, manifests);
        let given = container["args"].as_array().into_iter().flatten().filter_map(Value::as_str);
        given
            .map(|argument| {
                environment
                    .iter()
                    .fold(argument.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value))
            })
            .collect()
    }

    /// Returns whether a Service selects this pod.
    pub fn is_selected_by(&self, service: &Value) -> bool {
        let selector = strings(&service["spec"]["selector"]);
        !selector.is_empty() && selector.iter().all(|(name, value)| self.labels.get(name) == Some(value))
    }
}

/// Returns the time for which the `preStop` hook of a container sleeps.
pub fn stop_delay(container: &Value) -> Duration {
    let seconds = container["lifecycle"]["preStop"]["exec"]["command"][1].as_str();
    Duration::from_secs(seconds.and_then(|text| text.parse().ok()).unwrap_or_default())
}

/// Returns the fields of an object that are strings.
fn strings(object: &Value) -> BTreeMap<String, String> {
    let members = object.as_object().into_iter().flatten();
    members.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}
