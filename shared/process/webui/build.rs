//! Embeds the web UI in the crate. If `./justw ui` has not built it, a release build does so with the locally installed
//! npm, so that `cargo install` produces a binary with the UI. Debug builds omit the UI in that case, to stay fast.

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The sources of the UI. Its folder `dist` has the result.
const UI: &str = "../../../services/query/ui";

/// Folders that npm and vite create. They are not copied with the sources.
const GENERATED: [&str; 2] = ["node_modules", "dist"];

fn main() -> Result<(), Box<dyn Error>> {
    let source = fs::canonicalize(UI)?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let built = source.join("dist");
    let is_built = built.exists();
    // Cargo treats a missing path as changed and would rerun this script in every build.
    println!("cargo::rerun-if-changed={UI}{}", if is_built { "/dist" } else { "" });
    println!("cargo::rerun-if-changed=build.rs");
    let folder = if is_built {
        let copied = out.join("dist");
        if copied.exists() {
            fs::remove_dir_all(&copied)?;
        }
        copy(&built, &copied)?;
        Some(copied)
    } else if std::env::var("PROFILE")? == "release" {
        build(&source, &out.join("ui"))
            .inspect_err(|error| {
                println!(
                    "cargo::warning=this binary will have no web UI: {error}. \
                     Install Node.js 26 or newer with npm to include it."
                );
            })
            .ok()
    } else {
        None
    };
    let mut list = String::from("&[\n");
    for path in folder.iter().map(|folder| files(folder)).collect::<Result<Vec<_>, _>>()?.concat() {
        let name = path.strip_prefix(folder.as_deref().unwrap_or(&path))?;
        // A path relative to the list stays valid when the compiled crates are moved to another checkout.
        let path = path.strip_prefix(&out)?;
        writeln!(list, "({:?}, include_bytes!({:?}) as &[u8]),", name.display().to_string(), path)?;
    }
    fs::write(out.join("ui.rs"), list + "]\n")?;
    Ok(())
}

/// Returns all files in a folder and its subfolders, sorted by path.
fn files(folder: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() { found.extend(files(&path)?) } else { found.push(path) }
    }
    found.sort();
    Ok(found)
}

/// Builds the UI in the folder `work`, because the source folder may be read-only. Returns the folder with the result.
fn build(source: &Path, work: &Path) -> Result<PathBuf, Box<dyn Error>> {
    if work.exists() {
        fs::remove_dir_all(work)?;
    }
    copy(source, work)?;
    npm(work, &["ci"])?;
    npm(work, &["exec", "--", "vite", "build"])?;
    fs::remove_dir_all(work.join("node_modules"))?;
    Ok(work.join("dist"))
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let (name, path) = entry.map(|entry| (entry.file_name(), entry.path()))?;
        if GENERATED.iter().any(|generated| name == *generated) {
            continue;
        }
        if path.is_dir() {
            copy(&path, &to.join(name))?;
        } else {
            // `fs::copy` would also copy the permissions, and these may be read-only.
            fs::write(to.join(name), fs::read(&path)?)?;
        }
    }
    Ok(())
}

/// Runs npm. The error contains the first line of its output that describes the problem.
fn npm(folder: &Path, arguments: &[&str]) -> Result<(), Box<dyn Error>> {
    let output =
        Command::new("npm").args(arguments).current_dir(folder).env("npm_config_engine_strict", "true").output();
    let output = output.map_err(|error| format!("npm cannot be run: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let lines =
        || text.lines().map(|line| line.trim_start_matches("npm error ").trim()).filter(|line| !line.is_empty());
    let reason = lines().find(|line| !line.starts_with("code ")).unwrap_or("no error message");
    Err(format!("`npm {}` failed: {reason}", arguments.join(" ")).into())
}
