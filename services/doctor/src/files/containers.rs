//! Derives the facts that the containers in manifests are going to report.

use super::formats::Format;
use super::manifests::{Environment, Manifests, Pod, items, namespace, text};
use super::prometheus;
use crate::Services;
use farview_bootstrap::flag_facts;
use farview_config::{ByteSize, expand_env, yaml};
use farview_facts::Service;
use farview_facts::prometheus::Prometheus;
use farview_model::RelabelConfig;
use farview_model::error::with_causes;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The flags with an address to listen on.
const LISTENERS: [&str; 3] = ["http-address", "grpc-address", "remote-write.address"];
/// The kinds of objects from which another program makes the pods.
const UNRENDERED: [&str; 6] =
    ["HelmRelease", "HelmChart", "Application", "ApplicationSet", "Kustomization", "Component"];
/// The fields of `spec.thanos` from which the Prometheus Operator makes flags, each with its flag.
const OPERATED_FLAGS: [(&str, &str); 6] = [
    ("getConfigInterval", "prometheus.get_config_interval"),
    ("getConfigTimeout", "prometheus.get_config_timeout"),
    ("logFormat", "log.format"),
    ("logLevel", "log.level"),
    ("minTime", "min-time"),
    ("readyTimeout", "prometheus.ready_timeout"),
];
/// The commands that start no service, apart from `tools`.
const TOOLS: [&str; 2] = ["doctor", "promql"];
/// The probes and hooks of a container.
const HANDLERS: [&str; 5] =
    ["/startupProbe", "/readinessProbe", "/livenessProbe", "/lifecycle/postStart", "/lifecycle/preStop"];

/// A container of Farview.
pub(super) struct Container<'a> {
    pub(super) service: Service,
    /// `None` if the Prometheus Operator creates the pod.
    pub(super) pod: Option<Pod<'a>>,
    /// The text of its bucket configuration, or the object that has it.
    pub(super) bucket: Option<String>,
    /// The rules of `--selector.relabel-config`, if they are in the manifests.
    pub(super) selector: Vec<RelabelConfig>,
    /// Whether it still has the image of Thanos.
    pub(super) is_thanos: bool,
}

/// Returns the containers of all pods.
pub(super) fn all<S: Services>(manifests: &Manifests) -> Vec<Container<'_>> {
    let pods = manifests.pods().into_iter();
    let containers = pods.flat_map(|pod| pod.containers().filter_map(move |container| farview::<S>(&pod, container)));
    containers.chain(manifests.of_kind("Prometheus").flat_map(|object| operated::<S>(manifests, object))).collect()
}

/// Checks the rules of the Prometheus Operator, and names the objects whose flags are unknown. Adds the results to the first file.
pub(super) fn check_others<S: Services>(manifests: &Manifests, has_containers: bool, files: &mut [Service]) {
    let Some(file) = files.first_mut() else { return };
    let name = |object: &Value| {
        format!("{} {}/{}", text(&object["kind"]), namespace(object), text(&object["metadata"]["name"]))
    };
    for object in manifests.of_kind("PrometheusRule") {
        Format::Rules.examine::<S>(&format!("{:#}", object["spec"]), &name(object), file);
    }
    let is_unknown = |container: &Value| {
        let mut words = words(container, &Environment::default());
        let program = if items(&container["command"]).is_empty() { image(container).0 } else { words.remove(0) };
        let command = words.iter().find(|word| !word.starts_with('-')).map_or("", String::as_str);
        let is_service = S::flags(command, &[], &BTreeMap::new()).is_some();
        match is_ours(&program) {
            true if HANDLERS.iter().filter_map(|path| container.pointer(path)).any(runs_other_program) => true,
            true if command == "tools" => !S::is_tool(&words),
            true => !is_service && !TOOLS.contains(&command),
            // It may be a shell, or a copy of the image under another name.
            false => is_service || is_ours(&image(container).0),
        }
    };
    let has_unknown = |pod: &Pod<'_>| pod.containers().chain(items(&pod.spec["initContainers"])).any(is_unknown);
    let workloads = manifests.pods().into_iter().filter(has_unknown).map(|pod| pod.workload);
    let unrendered = UNRENDERED.iter().flat_map(|kind| manifests.of_kind(kind));
    let unrendered = unrendered.chain(manifests.of_thanos_operators()).map(name);
    let mut unknown = BTreeSet::from_iter(unrendered.chain(workloads).map(|object| format!("the command of {object}")));
    if unknown.is_empty() && !has_containers && manifests.of_kind("PrometheusRule").next().is_none() {
        unknown.extend(manifests.first().map(|object| format!("{}, which no container of Farview uses", name(object))));
    }
    file.unknown.extend(unknown.iter().map(|subject| format!("{subject}: {}", super::UNKNOWN_FORMAT)));
}

/// Returns whether a probe or a hook runs a program that the image does not have, such as a shell.
fn runs_other_program(handler: &Value) -> bool {
    items(&handler["exec"]["command"]).first().is_some_and(|program| !is_ours(&text(program)))
}

fn is_ours(name: &str) -> bool {
    name.contains("farview") || name.contains("thanos")
}

/// Returns the port of an address or URL.
pub(super) fn port(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.split('/').next()?.parse().ok()
}

fn words(container: &Value, environment: &Environment) -> Vec<String> {
    items(&container["command"])
        .iter()
        .chain(items(&container["args"]))
        .map(|word| environment.expand(&text(word)))
        .collect()
}

/// Returns the name of the image without its registry, and its tag.
fn image(container: &Value) -> (String, String) {
    let image = text(&container["image"]);
    let name = image.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    let (name, tag) = name.split_once(':').unwrap_or((name, ""));
    (name.to_owned(), tag.to_owned())
}

/// Parses an amount of memory. In Kubernetes, units without `i` are powers of ten.
fn quantity(value: &Value) -> Option<u64> {
    let text = text(value);
    let decimal = [("k", 1e3), ("M", 1e6), ("G", 1e9), ("T", 1e12), ("", 1.0)];
    let decimal =
        decimal.into_iter().find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor));
    decimal.map(|bytes| bytes as u64).or_else(|| text.parse().ok().map(ByteSize::get))
}

fn farview<'a, S: Services>(pod: &Pod<'a>, container: &'a Value) -> Option<Container<'a>> {
    let environment = pod.environment(container);
    let mut words = words(container, &environment);
    let has_program = !items(&container["command"]).is_empty();
    if !is_ours(&if has_program { words.remove(0) } else { image(container).0 }) {
        return None;
    }
    let component = words.remove(words.iter().position(|word| !word.starts_with('-'))?);
    // These flags name files in the container, which would be read from this machine.
    let is_incomplete = words.iter().any(|word| word.starts_with('@') || word.starts_with("--farview.config-file"))
        || environment.known.keys().any(|name| name.starts_with("FARVIEW_") && name.ends_with("FARVIEW_CONFIG_FILE"));
    let mut service = match is_incomplete {
        true => Service { unknown: vec![format!("{}: its flags are in a file", pod.workload)], ..Service::default() },
        false => S::flags(&component, &words, &environment.known)?.map_or_else(
            |error| Service { invalid: vec![error.to_string()], ..Service::default() },
            |flags| flag_facts(&flags),
        ),
    };
    let id = format!("{} {} {}", pod.workload, pod.name, text(&container["name"]));
    (service.process, service.id, service.component) = (id.clone(), id, component);
    service.host = format!("in pod {} of {}", pod.name, pod.workload);
    service.memory_limit = quantity(&container["resources"]["limits"]["memory"]);
    let listeners = LISTENERS.into_iter().filter(|flag| match *flag {
        "grpc-address" => !["compact", "query-frontend"].contains(&&*service.component),
        "remote-write.address" => service.component != "all" || service.flag("receive") == "true",
        _ => true,
    });
    service.ports = listeners
        .filter_map(|flag| Some((format!("--{flag} of the {}", service.component), port(service.flag(flag))?)))
        .collect();
    let bucket = check_files::<S>(pod, container, &words, &mut service);
    if service.component == "sidecar" && !service.flags.is_empty() {
        service.prometheus = beside(pod, container, &environment, bucket.is_some(), &mut service);
    }
    let selector = selector(pod, container, &words, &service).unwrap_or_default();
    let is_thanos = !image(container).0.contains("farview");
    Some(Container { service, pod: Some(pod.clone()), bucket, selector, is_thanos })
}

fn selector(pod: &Pod<'_>, container: &Value, words: &[String], service: &Service) -> Option<Vec<RelabelConfig>> {
    // A variable can give each pod another shard, and only the first pods are known.
    let mut written = items(&container["args"]).iter().map(text);
    if written.any(|word| word.contains("hashmod") && word.contains("$(")) {
        return None;
    }
    let mounted = || Some(pod.files(container, service.flag("selector.relabel-config-file"))?.pop()?.1);
    let text = prometheus::flags(words).remove("selector.relabel-config").or_else(mounted)?;
    yaml::from_str_verbatim(&text, "").ok()
}

/// Checks the files that the flags name or contain. Returns the configuration of the bucket, or what stands for it.
fn check_files<S: Services>(
    pod: &Pod<'_>,
    container: &Value,
    words: &[String],
    service: &mut Service,
) -> Option<String> {
    let mut bucket = None;
    let inline = prometheus::flags(words);
    for flag in service.explicit.clone() {
        let Some(format) = Format::of_flag(&flag) else { continue };
        let is_path =
            flag.ends_with("-file") || flag.ends_with("-files") || flag.ends_with("-dir") || format == Format::Web;
        let mut files =
            Vec::from_iter(inline.get(&flag).filter(|_| !is_path).map(|text| (format!("--{flag}"), text.clone())));
        // The content of a Secret that is not in the files is only its name.
        let mut reference = files.first().map(|(_, text)| text.clone());
        files.retain(|(_, text)| text.contains(':'));
        let paths = service.flag(&flag).to_owned();
        for path in paths.split(',').filter(|_| is_path) {
            let found = pod.files(container, path);
            if found.as_ref().is_some_and(Vec::is_empty) && !path.contains('*') && !flag.ends_with("-dir") {
                service.invalid.push(format!("--{flag}={path}: the mounted object does not have this file"));
            }
            let volume = pod.volume_of(container, path).map(|(name, _)| name);
            if flag == "rule-file" && found.as_ref().map_or(volume.is_none(), Vec::is_empty) {
                service.unknown.push(format!("{}: no mounted file matches --rule-file={path}", pod.workload));
            }
            let source = items(&pod.spec["volumes"]).iter().find(|one| one["name"].as_str() == volume.as_deref());
            reference = Some(
                source.map_or(path.to_owned(), |one| format!("{} {}", pod.namespace, one["secret"]["secretName"])),
            );
            files.extend(found.into_iter().flatten());
        }
        for (origin, text) in &files {
            // The reloader also watches folders with scrape jobs.
            if flag != "reloader.rule-dir" || text.lines().any(|line| line.starts_with("groups:")) {
                format.examine::<S>(text, origin, service);
            }
        }
        if flag.starts_with("objstore.config") {
            bucket = files.pop().map(|(_, text)| text).or(reference).or(Some(flag));
        }
    }
    bucket
}

/// Returns the facts about the Prometheus in the pod of a sidecar.
fn beside(
    pod: &Pod<'_>,
    sidecar: &Value,
    environment: &Environment,
    is_uploaded: bool,
    service: &mut Service,
) -> Option<Result<Prometheus, String>> {
    let container = pod.containers().find(|one| image(one).0 == "prometheus" || one["name"] == "prometheus")?;
    let own = pod.environment(container);
    let flags = prometheus::flags(&words(container, &own));
    let listens = port(&flags["web.listen-address"])?;
    let url = service.flag("prometheus.url").to_owned();
    service.ports.push(("--web.listen-address of Prometheus".to_owned(), listens));
    if ["//localhost", "//127.0.0.1"].iter().any(|host| url.contains(host)) && port(&url) != Some(listens) {
        return Some(Err(format!("it listens on port {listens}")));
    }
    let template = service.flag("reloader.config-file");
    let is_rendered = !service.flag("reloader.config-envsubst-file").is_empty();
    let files = if is_rendered { pod.files(sidecar, template) } else { pod.files(container, &flags["config.file"]) };
    let read = |(origin, text): (String, String)| {
        let text = if is_rendered { expand_env(&text, &origin, |name| environment.get(name))? } else { text };
        prometheus::configured(&text, &origin)
    };
    let mut found = match files.and_then(|mut files| files.pop()).map(read) {
        Some(Ok(found)) => found,
        failed => {
            match failed {
                Some(Err(error)) => service.invalid.push(with_causes(error.as_ref())),
                _ => service
                    .unknown
                    .push(format!("{}: the configuration of Prometheus is not in the files", pod.workload)),
            }
            Prometheus { labels: [("unknown".to_owned(), service.id.clone())].into(), ..Prometheus::default() }
        }
    };
    let version = image(container).1;
    if !version.trim_start_matches('v').starts_with("2.")
        || flags.get("enable-feature").is_some_and(|all| all.contains("expand-external-labels"))
    {
        prometheus::expand_labels(&mut found.labels, |name| own.get(name));
    }
    // The image of Prometheus starts in /prometheus.
    let data = std::path::Path::new("/prometheus").join(&flags["storage.tsdb.path"]);
    let data = pod.volume_of(container, &data.to_string_lossy());
    let is_shared = data.is_some() && data == pod.volume_of(sidecar, service.flag("tsdb.path"));
    let wrong_folder = (!is_shared).then(|| "the two containers do not have the same volume there".to_owned());
    let targets = targets(&pod.workload);
    Some(Ok(Prometheus { id: service.id.clone(), version, flags, targets, is_uploaded, wrong_folder, ..found }))
}

/// The pods of a workload scrape the same targets. Those of different workloads are assumed not to.
fn targets(workload: &str) -> Vec<u32> {
    vec![farview_model::Labels::from_pairs([("workload", workload)]).hash64() as u32]
}

/// Returns the errors of the flags that the Prometheus Operator gives to a sidecar. Those with variables are left out.
fn invalid_arguments<S: Services>(spec: &Value) -> Vec<String> {
    let thanos = &spec["thanos"];
    let word = |name: &str, value: &Value| match text(value).as_str() {
        "" => format!("--{name}"),
        value => format!("--{name}={value}"),
    };
    let additional = items(&thanos["additionalArgs"]).iter().map(|one| word(&text(&one["name"]), &one["value"]));
    let fields = OPERATED_FLAGS.iter().filter(|(key, _)| !text(&thanos[key]).is_empty());
    let fields = fields.map(|(key, flag)| (format!("thanos.{key}"), vec![word(flag, &thanos[key])]));
    let patches = items(&spec["containers"]).iter().filter(|container| container["name"] == "thanos-sidecar");
    let patched =
        patches.flat_map(|container| items(&container["args"])).map(text).skip_while(|word| word == "sidecar");
    let lists =
        [("thanos.additionalArgs", Vec::from_iter(additional)), ("the container thanos-sidecar", patched.collect())];
    let error = |(origin, mut words): (String, Vec<String>)| {
        // A file of flags is in the container.
        words.retain(|word| !word.contains("$(") && !word.starts_with("--farview.config-file"));
        Some(format!("{origin}: {}", S::flags("sidecar", &words, &BTreeMap::new())?.err()?))
    };
    fields.chain(lists.map(|(origin, words)| (origin.to_owned(), words))).filter_map(error).collect()
}

/// Checks the Secrets that the sidecar of an object of the kind `Prometheus` reads, if they are in the manifests.
fn check_secrets<S: Services>(manifests: &Manifests, object: &Value, service: &mut Service) {
    for (field, format) in [("objectStorageConfig", Format::Bucket), ("tracingConfig", Format::Tracing)] {
        let thanos = &object["spec"]["thanos"];
        // A file takes precedence over the Secret.
        let reference = if thanos[format!("{field}File")].is_null() { &thanos[field] } else { &Value::Null };
        let Some(data) = manifests.data("Secret", namespace(object), &reference["name"]) else { continue };
        let key = text(&reference["key"]);
        let origin = format!("{key} in Secret {}", text(&reference["name"]));
        match data.get(&key) {
            Some(content) => format.examine::<S>(content, &origin, service),
            None => service.invalid.push(format!("thanos.{field}: there is no {origin}")),
        }
    }
}

/// Returns the sidecars that the Prometheus Operator creates for an object of the kind `Prometheus`.
fn operated<'a, S: Services>(manifests: &Manifests, object: &Value) -> Vec<Container<'a>> {
    let spec = &object["spec"];
    let name = format!("{}/{}", namespace(object), text(&object["metadata"]["name"]));
    let is_uploaded =
        ["objectStorageConfig", "objectStorageConfigFile"].iter().any(|key| !spec["thanos"][key].is_null());
    let replicas = (0..spec["replicas"].as_u64().unwrap_or(1).min(2)).filter(|_| spec["thanos"].is_object());
    let sidecar = |number| {
        let added = [
            ("prometheusExternalLabelName", "prometheus", name.clone()),
            ("replicaExternalLabelName", "prometheus_replica", format!("{name}-{number}")),
        ];
        let added = added.map(|(key, default, value)| (spec[key].as_str().unwrap_or(default).to_owned(), value));
        let own = spec["externalLabels"]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(label, value)| (label.clone(), text(value).replace("$(POD_NAME)", &format!("{name}-{number}"))));
        let flags = [
            ("storage.tsdb.retention.time", text(&spec["retention"])),
            ("web.enable-admin-api", text(&spec["enableAdminAPI"])),
            ("web.listen-address", if spec["listenLocal"] == true { "127.0.0.1:9090" } else { ":9090" }.to_owned()),
        ];
        let id = format!("Prometheus {name} {number}");
        let prometheus = Prometheus {
            id: id.clone(),
            version: text(&spec["version"]),
            labels: added.into_iter().filter(|(label, _)| !label.is_empty()).chain(own).collect(),
            flags: BTreeMap::from(flags.map(|(flag, value)| (flag.to_owned(), value))),
            targets: targets(&name),
            is_uploaded,
            ..Prometheus::default()
        };
        let component = "sidecar".to_owned();
        let host = format!("in pod {number} of Prometheus {name}");
        let mut service = Service {
            process: id.clone(),
            id,
            component,
            host,
            prometheus: Some(Ok(prometheus)),
            invalid: invalid_arguments::<S>(spec),
            ..Service::default()
        };
        check_secrets::<S>(manifests, object, &mut service);
        Container { service, pod: None, bucket: None, selector: Vec::new(), is_thanos: false }
    };
    replicas.map(sidecar).collect()
}
