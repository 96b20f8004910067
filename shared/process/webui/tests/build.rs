//! Tests of the build script: without `./justw ui`, release builds create the web UI with the installed npm, or print a
//! warning with the reason.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// A fake npm that creates one file in the current folder, as vite does.
const NPM: &str =
    "#!/bin/sh\n[ \"$1\" = ci ] && exec mkdir node_modules\nmkdir dist && cp index.html dist/index.html.gz\n";
const OFFLINE: &str =
    "#!/bin/sh\necho 'npm error code ENOTFOUND' >&2\necho 'npm error request to registry failed' >&2\nexit 1\n";

/// Runs the build script in `dir` with this npm. Returns its output for cargo and the generated list of files.
fn build(dir: &Path, profile: &str, npm: Option<&str>) -> (String, String) {
    let programs = dir.join("programs");
    let out = dir.join("out");
    for folder in [&programs, &out] {
        let _ = fs::remove_dir_all(folder);
        fs::create_dir_all(folder).unwrap();
    }
    if let Some(text) = npm {
        fs::write(programs.join("npm"), text).unwrap();
        fs::set_permissions(programs.join("npm"), fs::Permissions::from_mode(0o755)).unwrap();
    }
    let path = format!("{}:/usr/bin:/bin", programs.display());
    let path = if npm.is_some() { path } else { programs.display().to_string() };
    let output = Command::new(dir.join("script"))
        .current_dir(dir.join("shared/process/webui"))
        .env("PROFILE", profile)
        .env("OUT_DIR", &out)
        .env("PATH", path)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    (String::from_utf8(output.stdout).unwrap(), fs::read_to_string(out.join("ui.rs")).unwrap())
}

#[test]
fn a_release_build_includes_the_ui_or_explains_why_not() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let compiled =
        Command::new("rustc").args(["--edition=2024", "-o"]).arg(dir.join("script")).arg("build.rs").status();
    assert!(compiled.unwrap().success());
    let ui = dir.join("services/query/ui");
    fs::create_dir_all(&ui).unwrap();
    fs::create_dir_all(dir.join("shared/process/webui")).unwrap();
    fs::write(ui.join("index.html"), "page").unwrap();

    let (output_text, files) = build(dir, "release", Some(NPM));
    assert!(
        files.contains("(\"index.html.gz\", include_bytes!(") && !output_text.contains("warning"),
        "{output_text}{files}"
    );
    assert_eq!(fs::read_dir(&ui).unwrap().count(), 1, "the sources must not change");
    let (output_text, files) = build(dir, "release", None);
    assert!(files == "&[\n]\n" && output_text.contains("no web UI: npm cannot be run"), "{output_text}{files}");
    let (output_text, files) = build(dir, "release", Some(OFFLINE));
    assert!(
        files == "&[\n]\n" && output_text.contains("`npm ci` failed: request to registry failed"),
        "{output_text}{files}"
    );
    let (output_text, files) = build(dir, "debug", Some(OFFLINE));
    assert!(files == "&[\n]\n" && !output_text.contains("warning"), "{output_text}{files}");

    fs::create_dir(ui.join("dist")).unwrap();
    fs::write(ui.join("dist/built.gz"), "").unwrap();
    let (output_text, files) = build(dir, "debug", Some(OFFLINE));
    assert!(files.contains("built.gz") && output_text.contains("services/query/ui/dist"), "{output_text}{files}");
}
