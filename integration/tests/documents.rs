//! Tests that the documentation refers to existing pages, flags and crates.

use crate::layers::library_folders;
use farview_integration::kubernetes::repository;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// Adds the names of all functions in the Rust files below a folder.
fn functions(folder: &Path, names: &mut BTreeSet<String>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            functions(&path, names);
        } else if path.extension().is_some_and(|end| end == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let name = |line: &str| line.split_once("fn ")?.1.split(['(', '<']).next().map(str::to_owned);
            names.extend(text.lines().filter_map(name));
        }
    }
}

/// Returns the paths within `docs` and the texts of the pages of the manual.
fn pages() -> BTreeMap<String, String> {
    let mut pages = BTreeMap::new();
    for section in ["guides", "reference", "internals"] {
        for entry in std::fs::read_dir(repository().join("docs").join(section)).unwrap() {
            let path = format!("{section}/{}", entry.unwrap().file_name().display());
            let text = read(&format!("docs/{path}"));
            pages.insert(path, text);
        }
    }
    pages
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository().join(path)).unwrap()
}

fn anchors(page: &str) -> Vec<String> {
    let headings =
        page.lines().filter_map(|line| line.strip_prefix('#')).map(|line| line.trim_start_matches(['#', ' ']));
    headings
        .map(|text| text.to_lowercase().replace(' ', "-").replace(|c: char| !c.is_alphanumeric() && c != '-', ""))
        .collect()
}

#[test]
fn the_manual_names_no_tests() {
    let mut names = BTreeSet::new();
    ["services", "shared", "integration"].iter().for_each(|folder| functions(&repository().join(folder), &mut names));
    let text: String = pages().into_values().collect();
    let tests: Vec<_> =
        text.split('`').filter(|quoted| quoted.matches('_').count() > 4 && names.contains(*quoted)).collect();
    assert!(tests.is_empty() && !text.contains("cargo test"), "{tests:?}");
}

#[test]
fn links_of_the_manual_lead_to_pages_and_headings() {
    let mut all = pages();
    let index = read("docs/README.md");
    let unlisted: Vec<_> = all.keys().filter(|path| !index.contains(&format!("({path})"))).collect();
    assert!(unlisted.is_empty(), "docs/README.md lacks {unlisted:?}");
    let of_crates = library_folders().into_iter().map(|folder| format!("{folder}/README.md"));
    let others = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "docs/README.md"].map(str::to_owned);
    let outside = of_crates.filter(|path| repository().join(path).exists()).chain(others);
    all.extend(outside.map(|path| (format!("../{path}"), read(&path))));
    let mut broken = Vec::new();
    for (name, text) in &all {
        let own = repository().join("docs").join(name);
        for link in
            text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).filter(|link| !link.contains(':'))
        {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { own.clone() } else { own.with_file_name(file) };
            let has_anchor = || anchors(&std::fs::read_to_string(&target).unwrap()).iter().any(|known| known == anchor);
            if !target.exists() || !anchor.is_empty() && !has_anchor() {
                broken.push(format!("{name}: {link}"));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn each_shipped_alert_links_to_its_runbook() {
    let entries = anchors(&read("docs/guides/runbooks.md"));
    for file in ["farview-alerts", "farview-receive-alerts", "farview-rule-alerts"] {
        for alert in read(&format!("kustomize/components/alerts/{file}.yaml")).split("- alert: ").skip(1) {
            let name = alert.lines().next().unwrap().to_lowercase();
            assert!(entries.contains(&name) && alert.contains(&format!("docs/guides/runbooks.md#{name}\n")), "{name}");
        }
    }
}

#[test]
fn flags_in_the_page_on_limits_exist() {
    let page = read("docs/reference/limits.md");
    let flags = read("docs/reference/flags.md");
    let named: Vec<&str> = page.split('`').filter(|quoted| quoted.starts_with("--")).collect();
    let wrong: Vec<_> = named.iter().filter(|flag| !flags.contains(&format!("`{flag}="))).collect();
    assert!(named.len() > 30 && wrong.is_empty(), "{wrong:?}");
}

#[test]
fn help_has_the_common_flags_on_two_screens() {
    let help = |service: &str, flag: &str| {
        let output = std::process::Command::new(farview_integration::binary().unwrap()).args([service, flag]).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };
    for service in ["all", "sidecar", "store", "query", "query-frontend", "compact", "receive", "rule"] {
        let short = help(service, "--help");
        let long = help(service, "--help-long");
        assert!(
            short.lines().count() < 80 && short.contains("--http-address") && short.contains("--help-long"),
            "{short}"
        );
        assert!(long.contains("--log.format"), "{long}");
    }
}

/// Returns the crates of the workspace that the sections `[dependencies]` of a manifest name, without their prefix.
fn dependencies(manifest: &str) -> BTreeSet<&str> {
    let section = manifest.split("\n[").find_map(|section| section.strip_prefix("dependencies]")).unwrap_or_default();
    section.lines().filter_map(|line| line.strip_prefix("farview-")?.split_once('.')).map(|(name, _)| name).collect()
}

#[test]
fn dependencies_between_crates_are_those_of_the_architecture_page() {
    let root = repository();
    let page = std::fs::read_to_string(root.join("ARCHITECTURE.md")).unwrap();
    let mut rows: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for line in page.lines().filter(|line| line.starts_with("| `")) {
        let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
        if let [folder, _, may_use] = cells[..] {
            rows.insert(folder.trim_matches('`'), may_use.split(", ").collect());
        }
    }
    let mut folders = vec!["proto".to_owned(), "integration".to_owned()];
    folders.extend(library_folders());
    assert!(folders.len() > 15, "{folders:?}");
    let is_shared = |name: &str| {
        folders.iter().any(|folder| folder.starts_with("shared/") && folder.ends_with(&format!("/{name}")))
    };
    for folder in &folders {
        let manifest = std::fs::read_to_string(root.join(folder).join("Cargo.toml")).unwrap();
        let used = dependencies(&manifest);
        let listed = rows.get(folder.as_str()).unwrap_or_else(|| panic!("ARCHITECTURE.md has no row for {folder}"));
        let is_listed = |name: &str| {
            listed.contains(&name)
                || listed.contains(&"shared/*") && is_shared(name)
                || listed.contains(&"services") && root.join("services").join(name).is_dir()
        };
        let unlisted: Vec<_> = used.iter().filter(|name| !is_listed(name)).collect();
        assert!(unlisted.is_empty(), "{folder} uses {unlisted:?}, which its row in ARCHITECTURE.md does not list");
        let unused = |name: &&&str| !matches!(**name, "–" | "shared/*" | "services") && !used.contains(**name);
        let unused: Vec<_> = listed.iter().filter(unused).collect();
        assert!(unused.is_empty(), "{folder} does not use {unused:?}, which its row in ARCHITECTURE.md lists");
    }
}
