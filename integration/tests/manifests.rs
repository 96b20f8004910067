//! Tests properties of the rendered overlays that only matter in a real cluster: scheduling, access control and rollouts.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use farview_integration::kubernetes::{Manifests, Pod, copy_overlays};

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
