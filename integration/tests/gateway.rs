//! Tests the global overlay over clusters that the component `gateway-api` exposes, through a real Envoy.

use farview_integration::kubernetes::envoy::{self, VirtualHost};
use farview_integration::kubernetes::pods::{Clusters, Running, Surroundings};
use farview_integration::kubernetes::{add_component, copy_overlays};
use farview_integration::process::Answer;
use farview_testkit::ports;
use farview_testkit::s3::S3Server;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

const CLUSTERS: [&str; 2] = ["east", "west"];

/// Returns what the controller of a Gateway makes of the GRPCRoute of a cluster.
fn virtual_host(cluster: &Running) -> VirtualHost {
    let route = &cluster.manifests.kind("GRPCRoute").next().unwrap()["spec"];
    let backend = &route["rules"][0]["backendRefs"][0];
    let service =
        cluster.manifests.kind("Service").find(|service| service["metadata"]["name"] == backend["name"]).unwrap();
    let pods = cluster
        .containers
        .values()
        .filter(|container| service["spec"]["selector"]["app.kubernetes.io/name"] == container.name());
    let servers = Vec::from_iter(pods.map(|container| container.grpc));
    assert!(servers.len() == 2 && backend["port"] == servers[0].port(), "{servers:?}");
    VirtualHost {
        name: cluster.name.clone(),
        domain: route["hostnames"][0].as_str().unwrap().to_owned(),
        servers,
        is_grpc: true,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_global_view_reaches_two_clusters_through_one_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let overlays = copy_overlays(dir.path()).unwrap();
    let folders = ["east", "west", "global"].map(|name| overlays.join(name));
    for cluster in CLUSTERS {
        let file = overlays.join(cluster).join("kustomization.yaml");
        let text = std::fs::read_to_string(&file).unwrap();
        let kept = text.lines().filter(|line| !line.ends_with("/loadbalancer") && !line.ends_with("/external-dns"));
        std::fs::write(&file, Vec::from_iter(kept).join("\n") + "\n").unwrap();
        add_component(&overlays.join(cluster), "gateway-api").unwrap();
    }
    let root = dir.path().join("s3");
    std::fs::create_dir(&root).unwrap();
    let buckets = S3Server::start(&root).await.unwrap();
    buckets.create_atomically();
    let mut around = Surroundings::default();
    for overlay in ["east", "west", "global"] {
        std::fs::create_dir(root.join(overlay)).unwrap();
        let bucket = BTreeMap::from([("objstore.yaml".to_owned(), buckets.yaml(overlay))]);
        around.secrets.insert(overlay.to_owned(), BTreeMap::from([("objstore".to_owned(), bucket)]));
    }
    let binary = farview_integration::binary().unwrap();
    let mut clusters = Clusters::start(&binary, dir.path(), &folders, around).await.unwrap();

    let [first, second] = ports::loopback_network().unwrap();
    let gateway = SocketAddr::from((Ipv4Addr::new(first, second, 0, 1), 10901));
    let hosts = Vec::from_iter(clusters.running[..2].iter().map(virtual_host));
    let _envoy = envoy::start(dir.path(), gateway, &hosts).await.unwrap();
    for host in &hosts {
        clusters.running[2].dns.set_addresses(&host.domain, [gateway.ip()]);
    }
    clusters.ready().await.unwrap();

    let query = "count by (cluster) (up{job='farview-query'} == 1)";
    let counts = |answer: &Answer| {
        Vec::from_iter(answer.vector().into_iter().map(|(labels, count)| format!("{} {count}", labels["cluster"])))
    };
    let global = clusters.container("global", "query-0/query").unwrap();
    let has_both = |answer: &Answer| answer.is_complete() && counts(answer) == [r#""east" 2"#, r#""west" 2"#];
    global.until(query, &[("partial_response", "false")], "both clusters", has_both).await.unwrap();

    // The gateway still answers for the other name.
    for pod in ["query-0/query", "query-1/query"] {
        clusters.container("west", pod).unwrap().kill().await.unwrap();
    }
    let global = clusters.container("global", "query-0/query").unwrap();
    let names_west = |answer: &Answer| {
        assert!(!answer.is_complete(), "{answer:?}");
        counts(answer) == [r#""east" 2"#] && answer.warnings().iter().any(|text| text.contains("west"))
    };
    global.until(query, &[], "a warning about the cluster west", names_west).await.unwrap();
}
