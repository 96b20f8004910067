//! The binaries with the flags of Thanos that are measured: this checkout, another commit, and Thanos.

use crate::table::{Column, FARVIEW, Relation};
use crate::{Args, FOLDER};
use anyhow::{Context, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// A binary.
pub(crate) struct Build {
    /// [`FARVIEW`], the hash of another commit, or "Thanos".
    pub(crate) name: String,
    pub(crate) binary: PathBuf,
}

impl Build {
    pub(crate) fn is_thanos(&self) -> bool {
        self.name == "Thanos"
    }

    /// Returns the column of the basic arrangement of a table.
    pub(crate) fn column(&self) -> Column {
        if self.name == FARVIEW {
            Column { name: FARVIEW.to_owned(), relation: Relation::First }
        } else {
            Column::peer(&self.name)
        }
    }

    /// Returns the column of another arrangement. That of another build is compared with the same arrangement of this checkout.
    pub(crate) fn variant(&self, name: &str) -> Column {
        if self.name == FARVIEW {
            Column { name: name.to_owned(), relation: Relation::Variant }
        } else {
            Column { name: format!("{}: {name}", self.name), relation: Relation::PeerOf(name.to_owned()) }
        }
    }
}

/// Builds what is necessary, and returns the binaries. That of this checkout is the first.
pub(crate) fn all(args: &Args) -> anyhow::Result<Vec<Build>> {
    let other = args.against.as_deref().map(hash).transpose()?;
    let own = args.farview.clone().map_or_else(|| compile(Path::new(".")), Ok)?;
    let mut all = vec![Build { name: FARVIEW.to_owned(), binary: own }];
    if let Some(hash) = other {
        all.push(Build { binary: of_commit(&hash)?, name: hash });
    }
    all.extend(args.thanos.clone().map(|binary| Build { name: "Thanos".to_owned(), binary }));
    for build in &all {
        output(Command::new(&build.binary).arg("--version"))?;
    }
    Ok(all)
}

/// Names the measured build.
pub(crate) fn describe(args: &Args) -> String {
    if let Some(binary) = &args.farview {
        return format!("Binary `{}`", binary.display());
    }
    // A run with `--write` changes the manual, which is no part of the binary.
    let changes = output(Command::new("git").args(["status", "--porcelain", "-uno", "--", ".", ":!*.md"]));
    match (hash("HEAD"), changes) {
        (Ok(hash), Ok(changes)) => format!("Commit {hash}{}", if changes.is_empty() { "" } else { " with changes" }),
        _ => "Unknown commit".to_owned(),
    }
}

/// Returns the first 7 digits of the hash of a commit.
fn hash(commit: &str) -> anyhow::Result<String> {
    let hash = output(Command::new("git").args(["rev-parse", "--verify", &format!("{commit}^{{commit}}")]));
    Ok(hash.with_context(|| format!("{commit} is not a commit"))?.chars().take(7).collect())
}

/// Returns the binary of a commit as in its packages, and builds it if it does not exist.
fn of_commit(hash: &str) -> anyhow::Result<PathBuf> {
    let folder = Path::new(FOLDER).join(hash);
    if binary_in(&folder).is_file() {
        return Ok(binary_in(&folder));
    }
    std::fs::create_dir_all(&folder)?;
    let archive = folder.join("source.tar");
    output(Command::new("git").args(["archive", hash, "--output"]).arg(&archive))?;
    output(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&folder))?;
    std::fs::remove_file(archive)?;
    compile(&folder)
}

fn binary_in(folder: &Path) -> PathBuf {
    folder.join("target/dist/farview")
}

fn compile(folder: &Path) -> anyhow::Result<PathBuf> {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // These are the arguments of `packaging/compile`, so a release needs no second build.
    cargo.args(["rustc", "--profile", "dist", "-p", "farview", "--bin", "farview", "--target-dir", "target"]);
    cargo.args(["--", "-C", "target-feature=+crt-static"]).current_dir(folder);
    ensure!(cargo.status().context("cannot run cargo")?.success(), "the build in {} failed", folder.display());
    Ok(binary_in(folder))
}

/// Runs a command, and returns its output.
pub(crate) fn output(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
