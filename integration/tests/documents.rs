//! Tests that the documentation refers to existing tests and flags.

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

#[test]
fn tests_named_in_the_page_on_promql_exist() {
    let mut names = BTreeSet::new();
    ["services", "shared"].iter().for_each(|folder| functions(&repository().join(folder), &mut names));
    let page = std::fs::read_to_string(repository().join("docs/promql.md")).unwrap();
    let differences = page.split("Not equal to Prometheus").nth(1).unwrap();
    let points: Vec<&str> = differences.split("\n- ").skip(1).collect();
    // Either a function, or a script in Prometheus' test language.
    let is_test = |name: &str| names.contains(name) || name.ends_with(".test") && repository().join(name).is_file();
    for point in &points {
        let tests: Vec<_> = point.split('`').skip(1).step_by(2).filter(|name| is_test(name)).collect();
        assert!(!tests.is_empty(), "no test for: {point}");
    }
    assert!(points.len() >= 4, "{points:?}");
}

#[test]
fn flags_and_tests_named_in_the_page_on_limits_exist() {
    let mut names = BTreeSet::new();
    ["services", "shared", "integration"].iter().for_each(|folder| functions(&repository().join(folder), &mut names));
    let read = |page: &str| std::fs::read_to_string(repository().join("docs").join(page)).unwrap();
    let (page, flags) = (read("limits.md"), read("flags.md"));
    let quoted: BTreeSet<&str> = page.split('`').skip(1).step_by(2).collect();
    let known = |quoted: &str| match quoted.strip_prefix("--") {
        Some(flag) => flags.contains(&format!("`--{flag}=")),
        // Other names with underscores are those of tests, unless they are metrics.
        None => {
            !quoted.contains('_')
                || quoted.starts_with("farview_")
                || quoted.contains("_total")
                || names.contains(quoted)
        }
    };
    let wrong: Vec<_> = quoted.iter().filter(|quoted| !known(quoted)).collect();
    assert!(quoted.len() > 30 && wrong.is_empty(), "{wrong:?}");
    let rows = page.lines().filter(|line| line.starts_with("| `--"));
    for row in rows {
        assert_eq!(row.matches(" | ").count(), 3, "{row}");
        assert!(row.split(" | ").last().unwrap().contains('`'), "{row}");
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
    for parent in ["shared", "services"] {
        let entries = std::fs::read_dir(root.join(parent)).unwrap().map(|entry| entry.unwrap().file_name());
        folders.extend(entries.map(|name| format!("{parent}/{}", name.to_str().unwrap())));
    }
    folders.retain(|folder| root.join(folder).join("Cargo.toml").is_file());
    assert!(folders.len() > 15, "{folders:?}");
    for folder in &folders {
        let manifest = std::fs::read_to_string(root.join(folder).join("Cargo.toml")).unwrap();
        let used = dependencies(&manifest);
        let listed = rows.get(folder.as_str()).unwrap_or_else(|| panic!("ARCHITECTURE.md has no row for {folder}"));
        let is_listed = |name: &str| {
            listed.contains(&name)
                || listed.contains(&"shared/*") && root.join("shared").join(name).is_dir()
                || listed.contains(&"services") && root.join("services").join(name).is_dir()
        };
        let unlisted: Vec<_> = used.iter().filter(|name| !is_listed(name)).collect();
        assert!(unlisted.is_empty(), "{folder} uses {unlisted:?}, which its row in ARCHITECTURE.md does not list");
        let unused = |name: &&&str| !matches!(**name, "–" | "shared/*" | "services") && !used.contains(**name);
        let unused: Vec<_> = listed.iter().filter(unused).collect();
        assert!(unused.is_empty(), "{folder} does not use {unused:?}, which its row in ARCHITECTURE.md lists");
    }
}
