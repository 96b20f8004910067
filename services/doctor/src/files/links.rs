//! Derives which containers in manifests work together: the endpoints of query services, and the compactors of stores.

use super::containers::{Container, port};
use super::manifests::{Manifests, items, namespace, text};
use farview_config::PromDuration;
use farview_discovery::Target;
use farview_facts::bucket::Inventory;
use farview_facts::query::{Answer, Endpoint, Name, Protocol, Query};
use serde_json::Value;

/// The flags with endpoints.
const FLAGS: [&str; 4] = ["endpoint", "endpoint-strict", "endpoint-group", "endpoint-group-strict"];

/// Adds the facts about endpoints and compactors.
pub(super) fn connect(manifests: &Manifests, containers: &mut [Container<'_>]) {
    for at in 0..containers.len() {
        let own = &containers[at];
        match own.service.component.as_str() {
            "query" => {
                let query = query(manifests, own, containers);
                let too_short = short_window(own, &query, containers);
                containers[at].service.invalid.extend(too_short);
                containers[at].service.query = Some(query);
            }
            "store" => {
                let compactors =
                    containers.iter().filter(|one| one.service.component == "compact" && one.bucket == own.bucket);
                let compactors = compactors.map(|one| one.service.id.clone()).collect();
                containers[at].service.inventory = Some(Inventory { streams: Vec::new(), compactors });
            }
            _ => {}
        }
    }
}

fn query(manifests: &Manifests, own: &Container<'_>, all: &[Container<'_>]) -> Query {
    let mut query = Query::default();
    let Some(pod) = &own.pod else { return query };
    let targets = FLAGS
        .iter()
        .flat_map(|flag| own.service.flag(flag).split_terminator(',').map(move |text| (text, flag.contains("group"))));
    for (text, is_group) in targets {
        let Ok(target) = text.parse::<Target>() else { continue };
        let mut parts = target.host().split('.').filter(|part| !part.starts_with('_'));
        let name = parts.next().unwrap_or_default();
        let within = parts.next().filter(|part| !part.is_empty()).unwrap_or(pod.namespace);
        let service =
            manifests.of_kind("Service").find(|one| one["metadata"]["name"] == name && namespace(one) == within);
        // The name may belong to another cluster.
        let Some(service) =
            service.filter(|one| one["spec"]["selector"].is_object() && parts.next().is_none_or(|part| part == "svc"))
        else {
            query.endpoints.push(Endpoint { address: text.to_owned(), ..Endpoint::default() });
            continue;
        };
        let is_operated = text_of_selector(service).contains("prometheus") && all.iter().any(|one| one.pod.is_none());
        let selected = all.iter().filter(|one| {
            one.pod.as_ref().map_or(is_operated, |pod| pod.namespace == within && selects(service, pod.labels))
        });
        let selected: Vec<&Container<'_>> = selected.collect();
        if selected.is_empty() && !manifests.pods().iter().any(|pod| selects(service, pod.labels)) {
            query.names.push(Name { target: text.to_owned(), answer: Answer::Absent, ..Name::default() });
        }
        let is_headless = service["spec"]["clusterIP"] == "None";
        let is_single = !is_headless || !(target.is_dynamic() || is_group);
        query.endpoints.extend(selected.iter().map(|other| {
            let grpc = port(other.service.flag("grpc-address"));
            let wanted = if is_headless { target.port() } else { target_port(service, target.port()) };
            let has_tls = !other.service.flag("grpc-server-tls-cert").is_empty();
            let protocol = match wanted.zip(grpc) {
                Some((wanted, grpc)) if wanted != grpc => Some(Protocol::Other),
                _ => grpc.map(|_| if has_tls { Protocol::Tls } else { Protocol::Plain }),
            };
            let differs = other.service.component == "sidecar"
                || other.service.flag("store.shards") == "auto"
                || ["receive", "rule"].contains(&&*other.service.component);
            Endpoint {
                address: text.to_owned(),
                service: Some(other.service.id.clone()),
                uses_tls: own.service.flag("grpc-client-tls-secure") == "true",
                protocol,
                is_balanced: is_single && differs && selected.len() > 1,
                ..Endpoint::default()
            }
        }));
    }
    // Endpoints in files are not followed, so nothing is known about their data.
    if ["endpoint.sd-config", "endpoint.sd-config-file", "store.sd-files"]
        .iter()
        .any(|flag| own.service.explicit.contains(*flag))
    {
        query
            .endpoints
            .iter_mut()
            .for_each(|endpoint| endpoint.protocol = endpoint.protocol.filter(|one| *one == Protocol::Other));
    }
    query
}

/// Returns an error if a query service would miss the out-of-order samples of a receiver of Thanos among its endpoints.
fn short_window(own: &Container<'_>, query: &Query, all: &[Container<'_>]) -> Option<String> {
    const OWN_FLAG: &str = "farview.thanos-out-of-order-window";
    const FLAG: &str = "tsdb.out-of-order.time-window";
    let window = |one: &Container<'_>, flag| Some(one.service.flag(flag).parse::<PromDuration>().ok()?.as_millis());
    let may_be_read = |one: &&Container<'_>| {
        query.endpoints.iter().any(|endpoint| endpoint.service.as_ref().is_none_or(|id| *id == one.service.id))
    };
    let receivers = all.iter().filter(|one| one.is_thanos && one.service.explicit.contains(FLAG)).filter(may_be_read);
    let longest = receivers.max_by_key(|one| window(one, FLAG))?;
    (window(longest, FLAG)? > window(own, OWN_FLAG)?).then(|| {
        let value = longest.service.flag(FLAG);
        format!(
            "a receiver of Thanos has --{FLAG}={value}, and queries can lack its oldest samples; set the variable \
             FARVIEW_THANOS_OUT_OF_ORDER_WINDOW={value} or --{OWN_FLAG}"
        )
    })
}

fn text_of_selector(service: &Value) -> String {
    text(&service["spec"]["selector"])
}

fn selects(service: &Value, labels: &Value) -> bool {
    service["spec"]["selector"].as_object().into_iter().flatten().all(|(name, value)| labels[name] == *value)
}

/// Returns the port of the pods to which a Service forwards `port`, unless it has a name.
fn target_port(service: &Value, port: Option<u16>) -> Option<u16> {
    let Some(entry) =
        items(&service["spec"]["ports"]).iter().find(|entry| entry["port"].as_u64() == port.map(u64::from))
    else {
        // The Service does not have the port.
        return port.map(|_| 0);
    };
    if entry["targetPort"].is_null() { port } else { text(&entry["targetPort"]).parse().ok() }
}
