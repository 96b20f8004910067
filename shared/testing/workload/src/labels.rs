//! The labels of Istio's standard metrics.

use crate::Mesh;
use farview_model::Labels;

/// Returns the labels of the requests from the workload `caller` to a pod of `workload`, as its proxy reports them.
pub(crate) fn of_requests(caller: usize, workload: usize, code: &str) -> Labels {
    let mut pairs = Vec::new();
    for (side, workload) in [("source", caller), ("destination", workload)] {
        let name = Mesh::name(workload);
        let namespace = Mesh::namespace(workload);
        let own = [
            ("principal", format!("spiffe://cluster.local/ns/{namespace}/sa/{name}")),
            ("workload", name.clone()),
            ("workload_namespace", namespace),
            ("app", name.clone()),
            ("version", "v1".to_owned()),
            ("canonical_service", name),
            ("canonical_revision", "v1".to_owned()),
            ("cluster", "Kubernetes".to_owned()),
        ];
        pairs.extend(own.map(|(label, value)| (format!("{side}_{label}"), value)));
    }
    let name = Mesh::name(workload);
    let namespace = Mesh::namespace(workload);
    let common = [
        ("destination_service", &format!("{name}.{namespace}.svc.cluster.local")[..]),
        ("destination_service_name", &name),
        ("destination_service_namespace", &namespace),
        ("reporter", "destination"),
        ("request_protocol", "http"),
        ("response_code", code),
        ("response_flags", "-"),
        ("connection_security_policy", "mutual_tls"),
    ]
    .map(|(label, value)| (label.to_owned(), value.to_owned()));
    Labels::from_pairs(pairs.into_iter().chain(common))
}
