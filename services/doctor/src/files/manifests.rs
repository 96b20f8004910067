//! Kubernetes objects: the pods that they describe, with their environment and their mounted files.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Number of pods that are derived from a workload with several replicas.
const REPLICAS: u64 = 2;

/// All objects of all files.
#[derive(Default)]
pub(super) struct Manifests(Vec<Value>);

/// A pod of a workload.
#[derive(Clone)]
pub(super) struct Pod<'a> {
    /// The kind and the name of the workload.
    pub(super) workload: String,
    pub(super) name: String,
    pub(super) namespace: &'a str,
    pub(super) labels: &'a Value,
    pub(super) spec: &'a Value,
    manifests: &'a Manifests,
}

/// The variables of a container.
#[derive(Default)]
pub(super) struct Environment {
    pub(super) known: BTreeMap<String, String>,
    /// Whether further variables come from objects that are not in the files.
    pub(super) is_partial: bool,
}

/// Returns a scalar as text.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Returns the items of a list, or none.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn namespace(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or("default")
}

impl Manifests {
    pub(super) fn add(&mut self, mut object: Value) {
        // A template of OpenShift is a list too.
        let key = if object["kind"] == "Template" { "objects" } else { "items" };
        match object.get_mut(key).map(Value::take) {
            Some(Value::Array(objects)) => objects.into_iter().for_each(|object| self.add(object)),
            _ => self.0.push(object),
        }
    }

    pub(super) fn first(&self) -> Option<&Value> {
        self.0.first()
    }

    pub(super) fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |object| object["kind"] == kind)
    }

    /// Returns the objects of the operators for Thanos.
    pub(super) fn of_thanos_operators(&self) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(|object| {
            text(&object["kind"]).starts_with("Thanos")
                || ["monitoring.thanos.io/", "monitoring.banzaicloud.io/"]
                    .iter()
                    .any(|group| text(&object["apiVersion"]).starts_with(group))
        })
    }

    /// Returns the first pods of each workload.
    pub(super) fn pods(&self) -> Vec<Pod<'_>> {
        let pods = self.0.iter().flat_map(|object| {
            let template = match object["kind"].as_str() {
                Some("Pod") => object,
                Some("CronJob") => &object["spec"]["jobTemplate"]["spec"]["template"],
                _ => &object["spec"]["template"],
            };
            let kind = text(&object["kind"]);
            let name = text(&object["metadata"]["name"]);
            let replicas =
                if kind == "DaemonSet" { REPLICAS } else { object["spec"]["replicas"].as_u64().unwrap_or(1) };
            (0..replicas.min(REPLICAS)).filter(|_| template["spec"]["containers"].is_array()).map(move |number| Pod {
                workload: format!("{kind} {}/{name}", namespace(object)),
                name: format!("{name}-{number}"),
                namespace: namespace(object),
                labels: &template["metadata"]["labels"],
                spec: &template["spec"],
                manifests: self,
            })
        });
        pods.collect()
    }

    /// Returns the content of a ConfigMap or Secret by key.
    pub(super) fn data(&self, kind: &str, within: &str, name: &Value) -> Option<BTreeMap<String, String>> {
        let named = || self.of_kind(kind).filter(|object| object["metadata"]["name"] == *name);
        // An object without a namespace gets that of the command which applies it.
        let may_be_beside = |object: &&Value| [namespace(object), within].contains(&"default");
        let object = named().find(|object| namespace(object) == within).or_else(|| named().find(may_be_beside))?;
        let entries = |key: &str, is_encoded: bool| {
            object[key].as_object().into_iter().flatten().filter_map(move |(name, value)| {
                let decode =
                    || super::text(STANDARD.decode(text(value).replace(char::is_whitespace, "")).ok()?.as_slice()).ok();
                Some((name.clone(), if is_encoded { decode()? } else { text(value) }))
            })
        };
        Some(
            entries("data", kind == "Secret")
                .chain(entries("binaryData", true))
                .chain(entries("stringData", false))
                .collect(),
        )
    }
}

impl Environment {
    /// Returns the value of a variable. One that may come from an unknown object gets its name as its value.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.known.get(name).cloned().or_else(|| self.is_partial.then(|| name.to_owned()))
    }

    /// Replaces `$(NAME)` as Kubernetes does: unknown references stay, and `$$` is a dollar sign.
    pub(super) fn expand(&self, text: &str) -> String {
        let expand =
            |part: &str| farview_config::expand_env(part, "", |name| self.get(name).or(Some(format!("$({name})"))));
        text.split("$$").map(|part| expand(part).unwrap_or_default()).collect::<Vec<_>>().join("$")
    }
}

impl<'a> Pod<'a> {
    /// Returns the containers that run at the same time.
    pub(super) fn containers(&self) -> impl Iterator<Item = &'a Value> + use<'a> {
        let sidecars =
            items(&self.spec["initContainers"]).iter().filter(|container| container["restartPolicy"] == "Always");
        items(&self.spec["containers"]).iter().chain(sidecars)
    }

    pub(super) fn environment(&self, container: &Value) -> Environment {
        let mut environment =
            Environment { known: [("HOSTNAME".to_owned(), self.name.clone())].into(), is_partial: false };
        let data = |kind, name| self.manifests.data(kind, self.namespace, name);
        for source in items(&container["envFrom"]) {
            let found = data("ConfigMap", &source["configMapRef"]["name"])
                .or_else(|| data("Secret", &source["secretRef"]["name"]));
            environment.is_partial |= found.is_none();
            environment
                .known
                .extend(found.into_iter().flatten().map(|(name, value)| (text(&source["prefix"]) + &name, value)));
        }
        for variable in items(&container["env"]) {
            let name = text(&variable["name"]);
            let from = &variable["valueFrom"];
            let key = |kind, reference: &'static str| {
                data(kind, &from[reference]["name"])?.remove(from[reference]["key"].as_str()?)
            };
            let value = match from["fieldRef"]["fieldPath"].as_str() {
                _ if from.is_null() => environment.expand(&text(&variable["value"])),
                Some("metadata.namespace") => self.namespace.to_owned(),
                Some("status.podIP") => format!("10.0.0.{}", self.name.rsplit('-').next().unwrap_or_default()),
                // Other fields may differ between pods.
                Some(_) => self.name.clone(),
                None => key("ConfigMap", "configMapKeyRef")
                    .or_else(|| key("Secret", "secretKeyRef"))
                    .unwrap_or_else(|| name.clone()),
            };
            environment.known.insert(name, value);
        }
        environment
    }

    /// Returns the volume of a path in a container, and the path within that volume.
    pub(super) fn volume_of(&self, container: &Value, path: &str) -> Option<(String, PathBuf)> {
        let mounts = items(&container["volumeMounts"]).iter().filter_map(|mount| {
            let rest = Path::new(path).strip_prefix(text(&mount["mountPath"])).ok()?;
            Some((
                rest.components().count(),
                text(&mount["name"]),
                Path::new(&text(&mount["subPath"])).join(rest).components().collect(),
            ))
        });
        mounts.min().map(|(_, volume, path)| (volume, path))
    }

    /// Returns the names and contents of the files at a path, in a folder or for a pattern. `None` if their object is not in the manifests.
    pub(super) fn files(&self, container: &Value, path: &str) -> Option<Vec<(String, String)>> {
        let path = Path::new(path);
        let mounts =
            items(&container["volumeMounts"]).iter().map(|mount| (PathBuf::from(text(&mount["mountPath"])), mount));
        let mut mounts = Vec::from_iter(mounts.filter(|(place, _)| begin_alike(path, place)));
        // A mount hides what those above it have there.
        let innermost = mounts.iter().map(|(place, _)| place).filter(|place| path.starts_with(place)).max().cloned();
        mounts.retain(|(place, _)| innermost.as_ref().is_none_or(|innermost| place.starts_with(innermost)));
        let mut is_known = !mounts.is_empty();
        let mut found = Vec::new();
        for (place, mount) in mounts {
            let volume = items(&self.spec["volumes"]).iter().find(|volume| volume["name"] == mount["name"])?;
            let projected = items(&volume["projected"]["sources"]);
            for source in if projected.is_empty() { std::slice::from_ref(volume) } else { projected } {
                let files = self.files_of(source);
                is_known &= files.is_some();
                let is_wanted = |(within, _): &(PathBuf, _)| {
                    let file = within.strip_prefix(text(&mount["subPath"])).map(|rest| place.join(rest));
                    file.is_ok_and(|file| begin_alike(path, &file) && file.iter().count() >= path.iter().count())
                };
                found.extend(files.into_iter().flatten().filter(is_wanted).map(|(_, file)| file));
            }
        }
        (is_known || !found.is_empty()).then_some(found)
    }

    /// Returns the files of a volume, or of a source of a projected one: each with its path in the volume, its name and its content.
    fn files_of(&self, source: &Value) -> Option<Vec<(PathBuf, (String, String))>> {
        let (kind, source) = match &source["configMap"] {
            Value::Null => ("Secret", &source["secret"]),
            source => ("ConfigMap", source),
        };
        let name = source.get("secretName").or(source.get("name"))?;
        let placed = |(key, content): (String, String)| {
            let path = match items(&source["items"]) {
                [] => key.clone(),
                renamed => text(&renamed.iter().find(|item| item["key"] == *key)?["path"]),
            };
            Some((PathBuf::from(path), (format!("{key} in {kind} {}", text(name)), content)))
        };
        Some(self.manifests.data(kind, self.namespace, name)?.into_iter().filter_map(placed).collect())
    }
}

/// Returns whether a pattern matches a path, as far as both go. Each name in the pattern may have one `*`.
fn begin_alike(pattern: &Path, path: &Path) -> bool {
    pattern.iter().zip(path).all(|(wanted, name)| {
        let name = name.to_string_lossy();
        match wanted.to_string_lossy().split_once('*') {
            Some((start, end)) => name.starts_with(start) && name.ends_with(end),
            None => wanted == &*name,
        }
    })
}
