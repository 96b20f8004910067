//! Runs the commands of the tutorial, and builds the snippets of the page on Kubernetes.

use farview_integration::kubernetes::{Manifests, copy_overlays, repository};
use farview_testkit::prometheus::Version;
use farview_testkit::{poll, ports};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Returns the blocks of code of a page in a language.
fn snippets(page: &str, language: &str) -> Vec<String> {
    let text = std::fs::read_to_string(repository().join("docs/guides").join(page)).unwrap();
    text.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)).map(str::to_owned).collect()
}

/// The process group of a shell. Dropping it kills the programs that the shell has left running.
struct Group(u32);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = Command::new("sh").args(["-c", &format!("kill -KILL -{}", self.0)]).stderr(Stdio::null()).status();
    }
}

#[tokio::test]
async fn the_commands_of_the_tutorial_print_what_it_says() {
    let (dir, mut groups) = (tempfile::tempdir().unwrap(), Vec::new());
    let programs = [farview_integration::binary().unwrap(), Version::Three.prometheus().unwrap()];
    let folders = programs.map(|program| program.parent().unwrap().display().to_string());
    let path = format!("{}:{}", folders.join(":"), std::env::var("PATH").unwrap());
    let ports: Vec<_> = (9101..=9111).map(|port| (format!(":{port}"), ports::free().unwrap().port())).collect();
    let (steps, mut checks) = (snippets("tutorial.md", "sh\n"), 0);
    for step in &steps[..steps.len() - 1] {
        let mut parts = step.split(':');
        let mut script = parts.next().unwrap().to_owned();
        for part in parts.map(|part| format!(":{part}")) {
            let own = ports.iter().find_map(|(old, new)| Some(format!(":{new}{}", part.strip_prefix(old)?)));
            script += &own.unwrap_or(part);
        }
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]).current_dir(dir.path()).env("PATH", &path).process_group(0);
        let expected: Vec<&str> = step.lines().filter_map(|line| line.strip_prefix("# ")).collect();
        if expected.is_empty() {
            let mut child = shell.spawn().unwrap();
            groups.push(Group(child.id()));
            assert!(child.wait().unwrap().success(), "{step}");
            continue;
        }
        let shell = std::cell::RefCell::new(shell);
        let has_output = async || {
            tokio::time::sleep(std::time::Duration::from_millis(300)).await;
            let output = shell.borrow_mut().output().unwrap();
            let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            if expected.iter().flat_map(|line| line.split('…')).all(|text| said.contains(text)) {
                Ok(())
            } else {
                Err(said)
            }
        };
        poll(step, has_output).await.unwrap();
        checks += 1;
    }
    assert!(checks >= 4);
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
