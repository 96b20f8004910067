//! Builds the snippets of the page on Kubernetes.

use farview_integration::kubernetes::{Manifests, copy_overlays, repository};
use std::path::Path;
use std::process::Command;

/// Returns the blocks of code of a page in a language.
fn snippets(page: &str, language: &str) -> Vec<String> {
    let text = std::fs::read_to_string(repository().join("docs/guides").join(page)).unwrap();
    text.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)).map(str::to_owned).collect()
}

fn append(file: &Path, text: &str) {
    let old = std::fs::read_to_string(file).unwrap_or_default();
    std::fs::create_dir_all(file.parent().unwrap()).unwrap();
    std::fs::write(file, old + text).unwrap();
}

#[test]
fn the_snippets_of_the_page_on_kubernetes_build() {
    let mut built = 0;
    for snippet in snippets("kubernetes.md", "yaml\n") {
        let dir = tempfile::tempdir().unwrap();
        let overlays = copy_overlays(dir.path()).unwrap();
        let [east, global] = ["east", "global"].map(|name| overlays.join(name));
        let add = |overlay: &Path, after: &str, line: &str| {
            let text = std::fs::read_to_string(overlay.join("kustomization.yaml")).unwrap();
            assert!(text.contains(after));
            std::fs::write(
                overlay.join("kustomization.yaml"),
                text.replacen(after, &format!("{after}  - {line}\n"), 1),
            )
            .unwrap();
        };
        let (overlay, expected) = if snippet.contains("kind: Component") {
            append(&global.join("rules/kustomization.yaml"), &snippet);
            append(&global.join("rules/rules.yaml"), "groups: [{name: from-the-page, rules: []}]");
            add(&global, "components/mesh-global\n", "rules");
            (global, "from-the-page")
        } else if snippet.starts_with("- {op") {
            append(&global.join("kustomization.yaml"), &format!("      {snippet}"));
            (global, "query.north")
        } else if snippet.starts_with("apiVersion") {
            append(&east.join("objects.yaml"), &snippet);
            add(&east, "resources:\n", "objects.yaml");
            (east, snippet.lines().nth(1).unwrap())
        } else if snippet.starts_with("type:") {
            continue;
        } else {
            append(&east.join("jobs.yaml"), "scrape_configs: [{job_name: from-the-page}]");
            append(&east.join("rules.yaml"), "groups: []");
            append(&east.join("kustomization.yaml"), &snippet);
            add(&east, "components:\n", "../../components/receive");
            (east, if snippet.contains("jobs.yaml") { "from-the-page" } else { "name: receive-write" })
        };
        assert!(Manifests::render(&overlay).unwrap().yaml.contains(expected), "{snippet}");
        built += 1;
    }
    assert!(built >= 6, "{built}");
}

#[test]
fn a_cluster_without_a_bucket_needs_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    let overlays = copy_overlays(dir.path()).unwrap();
    for step in snippets("kubernetes.md", "sh\n").iter().filter(|step| step.contains("sed -i")) {
        assert!(Command::new("sh").args(["-ec", step]).current_dir(dir.path()).status().unwrap().success(), "{step}");
    }
    let yaml = Manifests::render(&overlays.join("north")).unwrap().yaml;
    assert!(yaml.contains("CLUSTER: north") && !yaml.contains("secretName"));
}
