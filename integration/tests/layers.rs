//! Tests that files do not import each other in a cycle, and that the query service and the ruler have layers.

use farview_integration::kubernetes::repository;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The path of a module within its crate, or of a file of the UI.
type Module = Vec<String>;
type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// Returns the folders of the crates in `shared` and `services`, relative to the repository.
pub(crate) fn library_folders() -> Vec<String> {
    let subfolders = |parent: String| {
        let entries = std::fs::read_dir(repository().join(&parent)).unwrap().map(|entry| entry.unwrap().path());
        let folders = entries.filter(|path| path.is_dir());
        folders.map(move |path| format!("{parent}/{}", path.file_name().unwrap().display()))
    };
    let groups = subfolders("shared".to_owned());
    groups.chain(["services".to_owned()]).flat_map(subfolders).collect()
}

/// Returns the source files below a folder, without tests.
fn modules(root: &Path, extensions: &[&str]) -> BTreeMap<Module, PathBuf> {
    let mut all = BTreeMap::new();
    let mut left = vec![root.to_owned()];
    while let Some(path) = left.pop() {
        if path.is_dir() {
            left.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|own| extensions.iter().any(|end| own == *end)) {
            let name = path.strip_prefix(root).unwrap().with_extension("");
            let mut module: Module = name.iter().map(|part| part.to_str().unwrap().to_owned()).collect();
            module.pop_if(|last| ["lib", "main", "mod"].contains(&last.as_str()) && extensions == ["rs"]);
            if !module.last().is_some_and(|last| last == "tests" || last.ends_with(".test")) {
                all.insert(module, path);
            }
        }
    }
    all
}

/// Expands the braces of a `use` declaration.
fn paths(tree: &str) -> Vec<String> {
    let mut all = Vec::new();
    let mut prefixes = vec![String::new()];
    let mut path = String::new();
    for letter in tree.chars() {
        match letter {
            '{' => prefixes.push(path.clone()),
            ',' | '}' => {
                all.push(path);
                prefixes.pop_if(|_| letter == '}');
                path = prefixes.last().unwrap().clone();
            }
            _ if letter.is_whitespace() && (path.is_empty() || path.ends_with(':')) => {}
            _ => path.push(letter),
        }
    }
    all.push(path);
    all
}

/// Returns the modules that each module of a crate uses. A module and its submodules may use each other.
fn rust_imports(root: &Path) -> Imports {
    let all = modules(root, &["rs"]);
    let used = Regex::new(r"(?m)//.*|^ *(?:pub\S* )?use ([^;]*);|\b((?:crate|super)(?:::\w+)+)").unwrap();
    let resolve = |own: &Module, path: &str| {
        let mut module = own.clone();
        for name in path.split("::").map(|name| name.split_whitespace().next().unwrap_or_default()) {
            match name {
                "crate" => module.clear(),
                "super" => _ = module.pop(),
                "self" => {}
                _ if all.contains_key(&[&module[..], &[name.to_owned()]].concat()) => module.push(name.to_owned()),
                _ => break,
            }
        }
        Some(module).filter(|other| !other.starts_with(own) && !own.starts_with(other))
    };
    let imports = |(own, file): (&Module, &PathBuf)| {
        let text = std::fs::read_to_string(file).unwrap();
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let trees = used.captures_iter(code).filter_map(|found| found.get(1).or(found.get(2)));
        (own.clone(), trees.flat_map(|tree| paths(tree.as_str())).filter_map(|path| resolve(own, &path)).collect())
    };
    all.iter().map(imports).collect()
}

fn ui_imports(root: &Path) -> Imports {
    let import = Regex::new(r#"from ["'](\.[^"']*?)(?:\.tsx?)?["']"#).unwrap();
    let imports = |(own, file): (Module, PathBuf)| {
        let resolve = |found: regex::Captures<'_>| {
            let mut module = own[..own.len() - 1].to_vec();
            for name in found[1].split('/').filter(|name| *name != ".") {
                if name == ".." { _ = module.pop() } else { module.push(name.to_owned()) }
            }
            module
        };
        let used = import.captures_iter(&std::fs::read_to_string(file).unwrap()).map(resolve).collect();
        (own, used)
    };
    modules(root, &["ts", "tsx"]).into_iter().map(imports).collect()
}

/// Returns the modules that are on a cycle, or between cycles.
fn cycles(mut imports: Imports) -> Vec<String> {
    loop {
        let before = imports.clone();
        imports.retain(|own, used| {
            used.iter().any(|other| before.contains_key(other)) && before.values().any(|used| used.contains(own))
        });
        if imports.len() == before.len() {
            return imports.keys().map(|module| module.join("/")).collect();
        }
    }
}

#[test]
fn cycles_are_found() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("b")).unwrap();
    for (name, text) in [
        ("lib.rs", "pub use a::A;"),
        ("a.rs", "use crate::{b::{\n    B,\n    c::C as D,\n}, Root};"),
        ("b.rs", "use c::C; // use crate::a::A;"),
        ("b/c.rs", "use super::B; fn f() { crate::a::f() }"),
        ("x.ts", "import { y } from './b/y';"),
        ("b/y.tsx", "import type { X } from \"../x.ts\";"),
    ] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    assert_eq!(cycles(rust_imports(dir.path())), ["a", "b/c"]);
    assert_eq!(cycles(ui_imports(dir.path())), ["b/y", "x"]);
}

#[test]
fn no_files_import_each_other_in_a_cycle() {
    let root = repository();
    let crates = library_folders().into_iter().map(|folder| root.join(folder).join("src"));
    let others = ["integration/src", "integration/src/bin/bench"].map(|folder| root.join(folder));
    let sources: Vec<_> = crates.chain(others).collect();
    let mut found: BTreeMap<_, _> = sources.iter().map(|folder| (folder, cycles(rust_imports(folder)))).collect();
    let ui = root.join("services/query/ui/src");
    found.insert(&ui, cycles(ui_imports(&ui)));
    assert!(found.len() > 30 && ui_imports(&ui).values().flatten().count() > 100);
    found.retain(|_, modules| !modules.is_empty());
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn each_layer_of_the_query_service_uses_only_those_below_it() {
    check_layers("services/query/src");
}

#[test]
fn each_layer_of_the_ruler_uses_only_those_below_it() {
    check_layers("services/rule/src");
}

/// Compares the imports of a crate with the table of layers in its `lib.rs`.
fn check_layers(folder: &str) {
    let folder = repository().join(folder);
    let table = std::fs::read_to_string(folder.join("lib.rs")).unwrap();
    let layers: Vec<&str> =
        table.lines().filter_map(|line| Some(line.strip_prefix("//! | `")?.split_once('`')?.0)).collect();
    let depth = |module: &Module| layers.iter().position(|layer| *layer == module[0]).expect("lib.rs lists all layers");
    let imports = rust_imports(&folder);
    let edges: Vec<_> = imports.iter().flat_map(|(own, used)| used.iter().map(move |other| (own, other))).collect();
    let upwards: Vec<_> = edges.iter().filter(|(own, other)| depth(other) < depth(own)).collect();
    assert!(edges.len() > 50 && upwards.is_empty(), "{upwards:?}");
}
