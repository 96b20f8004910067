//! Tests properties of the rendered overlays that only matter in a real cluster: scheduling, access control and rollouts.

use farview_integration::binary;
use farview_integration::blocks::folder_bucket;
use farview_integration::kubernetes::{Manifests, Pod, copy_overlays, stop_delay};
use farview_model::TimeRange;
use farview_workload::{HOUR, Mesh};
use std::process::Command;

/// Renders an overlay after replacing texts in its files.
fn render(overlay: &str, changes: &[(&str, &str)]) -> Manifests {
    let dir = tempfile::tempdir().unwrap();
    let overlay = copy_overlays(dir.path()).unwrap().join(overlay);
    for file in ["kustomization.yaml", "cluster.yaml"].map(|name| overlay.join(name)) {
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, changes.iter().fold(text, |text, (old, new)| text.replace(old, new))).unwrap();
    }
    Manifests::render(&overlay).unwrap()
}

fn pod(manifests: &Manifests, name: &str) -> Pod {
    manifests.pods().into_iter().find(|pod| pod.name == name).unwrap()
}

#[test]
fn prometheus_does_not_merge_blocks_that_are_uploaded() {
    let pod = pod(&render("east", &[]), "prometheus-0");
    assert!(pod.containers()[1]["args"].to_string().contains("--no-storage.tsdb.allow-overlapping-compaction"));
}

#[test]
fn prometheus_outlasts_its_sidecar_and_scrapes_for_minutes_before_its_replica_stops() {
    let manifests = render("east", &[]);
    let pod = pod(&manifests, "prometheus-0");
    let arguments = pod.arguments(&pod.containers()[0], &manifests);
    let drain = arguments.iter().find_map(|flag| flag.strip_prefix("--farview.drain-delay=")?.strip_suffix('s'));
    assert!(stop_delay(&pod.containers()[1]).as_secs() > drain.unwrap().parse().unwrap());
    assert!(pod.min_ready.as_secs() >= 120);
}

#[test]
fn pods_fit_on_two_nodes_with_two_cpus() {
    // An update adds a query service before it removes one.
    let mut pods = render("east", &[]).pods();
    pods.retain(|pod| pod.name.ends_with("-0") || pod.name == "query-1");
    let requests = pods.iter().flat_map(Pod::containers).map(|container| &container["resources"]["requests"]["cpu"]);
    let total: u32 = requests.map(|cpu| cpu.as_str().unwrap().strip_suffix('m').unwrap().parse::<u32>().unwrap()).sum();
    assert!(total <= 1_500, "{total}m");
}

#[test]
fn each_namespace_has_its_own_access_rights() {
    for overlay in ["east", "west", "../examples/prometheus-operator"] {
        let manifests = render(overlay, &[("namespace: monitoring", "namespace: team-a")]);
        let [role, binding] = ["ClusterRole", "ClusterRoleBinding"].map(|kind| manifests.kind(kind).next().unwrap());
        assert_eq!(binding["subjects"][0]["namespace"], "team-a");
        for object in [&role["metadata"], &binding["metadata"], &binding["roleRef"]] {
            assert_eq!(object["name"], "farview-prometheus-team-a");
        }
    }
}

#[test]
fn each_setting_of_a_cluster_rolls_out_to_all_pods() {
    for overlay in ["east", "global"] {
        let before = render(overlay, &[]);
        for (name, value) in before.config_map("cluster-env") {
            let after = render(overlay, &[(&format!("{name}: {value}"), &format!("{name}: other"))]);
            let workloads = before.objects.iter().zip(&after.objects).filter(|(old, _)| old["apiVersion"] == "apps/v1");
            let changed: Vec<bool> =
                workloads.map(|(old, new)| old["spec"]["template"] != new["spec"]["template"]).collect();
            assert!(!changed.is_empty() && !changed.contains(&false), "{overlay}, {name}: {changed:?}");
        }
    }
}

#[test]
fn all_pods_that_use_the_bucket_get_tokens_of_azure() {
    let azure = [("objstore-s3", "objstore-azure")];
    let label = "azure.workload.identity/use";
    for pod in render("east", &azure).pods() {
        assert_eq!(pod.labels.contains_key(label), pod.spec.to_string().contains("--objstore."), "{}", pod.name);
    }
    let operator = render("../examples/prometheus-operator", &azure);
    assert_eq!(operator.kind("Prometheus").next().unwrap()["spec"]["podMetadata"]["labels"][label], "true");
}

#[test]
fn the_retention_component_gives_the_compactor_its_file() {
    let manifests = render("east", &[("components:\n", "components:\n  - ../../components/retention\n")]);
    let compactor = manifests.pods().into_iter().find(|pod| pod.name.contains("compact")).unwrap().spec.to_string();
    let has_file = |map: &&serde_json::Value| map["data"]["retention.yaml"].is_string();
    let map = manifests.kind("ConfigMap").find(has_file).unwrap();
    assert!(compactor.contains("--retention.config-file=/etc/farview/retention/retention.yaml"), "{compactor}");
    assert!(compactor.contains(&map["metadata"]["name"].to_string()), "{compactor}");
}

#[test]
fn the_nightly_backup_runs_with_its_shipped_flags() {
    let changes = [("objstore-s3", "objstore-azure"), ("components:\n", "components:\n  - ../../components/backup\n")];
    let manifests = render("east", &changes);
    let template = &manifests.kind("CronJob").next().unwrap()["spec"]["jobTemplate"]["spec"]["template"];
    assert_eq!(template["metadata"]["labels"]["azure.workload.identity/use"], "true");
    let container = &template["spec"]["containers"][0];
    assert!(container["image"].as_str().unwrap().starts_with("registry.example.com/farview:"));

    let dir = tempfile::tempdir().unwrap();
    for mount in container["volumeMounts"].as_array().unwrap() {
        let folder = dir.path().join(&mount["mountPath"].as_str().unwrap()[1..]);
        std::fs::create_dir_all(&folder).unwrap();
        let bucket = folder_bucket(&dir.path().join(mount["name"].as_str().unwrap()));
        std::fs::write(folder.join("objstore.yaml"), bucket).unwrap();
    }
    let hour = TimeRange::new(0, HOUR - 1);
    Mesh::SMALL.write_blocks(&dir.path().join("objstore"), &[("cluster", "east")], 0, hour, HOUR).unwrap();
    let args = container["args"].as_array().unwrap().iter().map(|arg| arg.as_str().unwrap().replace("=/etc", "=etc"));
    let output = Command::new(binary().unwrap()).args(args).current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(crate::receive::blocks(&dir.path().join("objstore-backup")).len(), 1);
}
