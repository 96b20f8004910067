//! Tests how Farview is built and packaged. The Debian package is built from the static binary by the script of `./justw package`, unpacked into
//! an empty folder, and used as described in the README.

use farview_integration::Farview;
use farview_integration::kubernetes::repository;
use farview_integration::process::Answer;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

/// Runs a program, which must succeed, and returns its output.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(output.status.success(), "{command:?}: {}{}", text(&output.stdout), text(&output.stderr));
    text(&output.stdout)
}

/// Builds the package. Returns the folder into which it is unpacked, and the tarball.
fn install(dir: &Path) -> (PathBuf, PathBuf) {
    let binary = farview_integration::binary().unwrap().with_file_name("farview-static");
    assert!(binary.is_file(), "no {}: run `./justw static`", binary.display());
    let mut build = Command::new(repository().join("packaging/build"));
    let packed = run(build.args([&binary, &dir.join("packages")]).arg("1"));
    let [tarball, package] = packed.lines().collect::<Vec<_>>()[..] else { panic!("{packed}") };
    let root = dir.join("root");
    run(Command::new("dpkg-deb").arg("-x").arg(package).arg(&root));
    (root, tarball.into())
}

/// Returns the first command of the README that starts with `beginning`, split into words without quotes.
fn in_readme(beginning: &str) -> Vec<String> {
    let readme = std::fs::read_to_string(repository().join("README.md")).unwrap();
    let line = readme.lines().find(|line| line.starts_with(beginning));
    let line = line.unwrap_or_else(|| panic!("README.md has no command `{beginning}…`"));
    line.split('#').next().unwrap().split_whitespace().map(|word| word.trim_matches('\'').to_owned()).collect()
}

/// Returns the values of all lines `key=value` in a file, including commented ones.
fn settings(file: &Path, key: &str) -> Vec<String> {
    let text = std::fs::read_to_string(file).unwrap();
    let lines = text.lines().map(|line| line.trim_start_matches('#'));
    lines.filter_map(|line| Some(line.strip_prefix(key)?.strip_prefix('=')?.to_owned())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn installed_package_runs_the_first_query_of_the_readme() {
    let dir = tempfile::tempdir().unwrap();
    let (root, tarball) = install(dir.path());
    let target = ScrapeTarget::start(3).await.unwrap();
    let prometheus = Prometheus::builder().job("job", [target.addr()]).start().await.unwrap();
    prometheus.wait_for("up", 1).await.unwrap();

    // The README uses the default addresses, which may be in use on this machine.
    let command = in_readme("farview all ").into_iter().skip(1);
    let command = command.map(|word| word.replace("http://localhost:9090", &prometheus.url())).collect::<Vec<_>>();
    assert!(command.contains(&format!("--prometheus.url={}", prometheus.url())), "{command:?}");
    let http = free().unwrap();
    let grpc = free().unwrap();
    let addresses = [format!("--http-address={http}"), format!("--grpc-address={grpc}")];
    let arguments = command.into_iter().chain(addresses).collect();
    let binary = root.join("usr/bin/farview");
    let mut farview = Farview::start_as(&binary, dir.path(), "all", (http, grpc), arguments, BTreeMap::new()).unwrap();
    farview.ready().await.unwrap();
    let query =
        in_readme("curl ").into_iter().find_map(|word| word.strip_prefix("http://localhost:10902").map(str::to_owned));
    let query = query.expect("the first query of the README goes to the port of `farview all`");
    let answer = Answer::get(&farview.url(), &query, &[]).await.unwrap();
    assert!(answer.is_complete() && !answer.vector().is_empty(), "{answer:?}");
    farview.signal("TERM").await.unwrap();
    farview.ended().await.unwrap();

    // Start the service as systemd does, with the variables in the sample file.
    let unit = root.join("lib/systemd/system/farview.service");
    let start = settings(&unit, "ExecStart").concat();
    let arguments = start.strip_prefix("/usr/bin/farview ").unwrap().split(' ').map(str::to_owned).collect();
    let sample = root.join("etc/default/farview");
    assert_eq!(settings(&unit, "EnvironmentFile"), ["-/etc/default/farview"]);
    assert_eq!(settings(&sample, "FARVIEW_ALL_PROMETHEUS_URL"), ["http://localhost:9090"]);
    let environment = [
        ("FARVIEW_ALL_PROMETHEUS_URL", prometheus.url()),
        ("FARVIEW_ALL_HTTP_ADDRESS", http.to_string()),
        ("FARVIEW_ALL_GRPC_ADDRESS", grpc.to_string()),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value)).into();
    let mut unit = Farview::start_as(&binary, dir.path(), "unit", (http, grpc), arguments, environment).unwrap();
    unit.ready().await.unwrap();

    let files = run(Command::new("tar").arg("-tf").arg(tarball));
    for file in ["farview", "LICENSE", "farview.env", "systemd/farview.service", "man/farview-all.1"] {
        let path = format!("farview-{}/{file}", env!("CARGO_PKG_VERSION"));
        assert!(files.lines().any(|line| line == path), "{path} is not in\n{files}");
    }
}

#[test]
fn systemd_units_and_sample_settings_refer_to_existing_flags() {
    let repository: &Path = repository();
    let flags = std::fs::read_to_string(repository.join("docs/reference/flags.md")).unwrap();
    let binary = farview_integration::binary().unwrap();
    let mut units = vec![repository.join("packaging/farview.env")];
    let manual = tempfile::tempdir().unwrap();
    run(Command::new(&binary).args(["docs", "man"]).arg(manual.path()));
    for service in ["all", "sidecar", "store", "compact", "query", "receive", "rule"] {
        let name = if service == "all" { "farview.service".to_owned() } else { format!("farview-{service}.service") };
        let unit = repository.join("packaging/systemd").join(name);
        assert_eq!(settings(&unit, "ExecStart"), [format!("/usr/bin/farview {service}")]);
        assert_eq!(settings(&unit, "Documentation"), [format!("man:farview-{service}(1)")]);
        assert_eq!([settings(&unit, "StartLimitIntervalSec"), settings(&unit, "RestartSec")], [["0"], ["5s"]]);
        assert_eq!(settings(&unit, "User") == ["prometheus"], service != "query", "one user reads bucket.yml");
        let page = std::fs::read_to_string(manual.path().join(format!("farview-{service}.1"))).unwrap();
        assert!(page.contains("http\\-address"), "{page}");
        units.push(unit);
    }
    for file in units {
        let text = std::fs::read_to_string(&file).unwrap();
        let words = text.split(|c: char| !c.is_ascii_uppercase() && c != '_');
        for variable in words.filter(|word| word.starts_with("FARVIEW_")) {
            assert!(flags.contains(&format!("`{variable}`")), "{}: no flag for {variable}", file.display());
        }
    }
}

#[test]
fn failing_services_do_not_break_the_scripts_of_the_package() {
    // Both programs print their arguments and fail.
    let programs =
        "fail() { echo \"$@\"; return 1; }\nalias systemctl='fail systemctl' deb-systemd-invoke='fail invoke'\n";
    for (script, action, expected) in [("postinst", "configure", "try-restart"), ("prerm", "remove", "stop")] {
        let text = std::fs::read_to_string(repository().join("packaging/debian").join(script)).unwrap();
        let text = programs.to_owned() + &text.replace("/run/systemd/system", "/");
        let said = run(Command::new("/bin/sh").env("PATH", "/nonexistent").args(["-c", &text, script, action]));
        assert!(said.contains(&format!("invoke {expected} farview.service")), "{said}");
    }
}

/// Returns the folder of a compiled crate in a checkout. `unit` is its name and its hash.
fn unit_folder(unit: &str) -> PathBuf {
    Path::new("target/debug/build").join(unit.replace('-', "/"))
}

/// Returns the library of a compiled crate in a checkout.
fn library(unit: &str) -> PathBuf {
    unit_folder(unit).join(format!("out/lib{unit}.rmeta"))
}

/// Creates a checkout with the given compiled crates. Their libraries have different contents, as after separate builds.
fn checkout(dir: &Path, name: &str, crates: &[&str]) -> PathBuf {
    let root = dir.join(name);
    std::fs::create_dir_all(root.join("integration/tools")).unwrap();
    std::fs::copy(repository().join("integration/tools/crates"), root.join("integration/tools/crates")).unwrap();
    for unit in crates {
        let fingerprint = root.join(unit_folder(unit)).join("fingerprint");
        std::fs::create_dir_all(&fingerprint).unwrap();
        std::fs::create_dir_all(root.join(unit_folder(unit)).join("out")).unwrap();
        std::fs::write(fingerprint.join("lib"), "").unwrap();
        std::fs::write(fingerprint.join("lib.json"), "").unwrap();
        std::fs::write(root.join(library(unit)), name).unwrap();
    }
    root
}

/// Saves or restores the compiled crates of a checkout.
fn crates(root: &Path, verb: &str) {
    let cache = root.with_file_name("cache");
    run(Command::new(root.join("integration/tools/crates")).arg(verb).env("FARVIEW_CACHE", cache));
}

#[test]
fn cached_crates_fit_together() {
    let dir = tempfile::tempdir().unwrap();
    let [url, http, store] = ["url-0123456789abcdef", "http-1123456789abcdef", "store-2123456789abcdef"];
    crates(&checkout(dir.path(), "first", &[url, http]), "save");
    crates(&checkout(dir.path(), "second", &[url, store]), "save");
    let third = checkout(dir.path(), "third", &[]);
    crates(&third, "restore");
    let contents =
        [url, http, store].map(|unit| std::fs::read_to_string(third.join(library(unit))).unwrap_or_default());
    assert_eq!(contents, ["second", "", "second"], "`store` only works with the `url` of the same build");
}

#[test]
fn crates_of_the_workspace_are_compiled_again_after_changes() {
    let dir = tempfile::tempdir().unwrap();
    let unit = "farview-0123456789abcdef";
    let first = checkout(dir.path(), "first", &[unit]);
    let second = checkout(dir.path(), "the-second", &[]);
    let year = 365 * 86_400;
    let created = SystemTime::now() - Duration::from_secs(year);
    for (root, changed) in [(&first, "old"), (&second, "new")] {
        for (file, text) in [("same.rs", "same"), ("changed.rs", changed)] {
            std::fs::write(root.join(file), text).unwrap();
            File::options().write(true).open(root.join(file)).unwrap().set_modified(created).unwrap();
        }
    }
    // Cargo's format: the length of the path, then the path.
    let dependency = |root: &Path| {
        let path = root.join("clippy.toml").display().to_string();
        [&(path.len() as u32).to_le_bytes(), path.as_bytes()].concat()
    };
    let list = unit_folder(unit).join("fingerprint/dep-lib");
    std::fs::write(first.join(&list), dependency(&first)).unwrap();
    crates(&first, "save-all");
    crates(&second, "restore");

    assert!(second.join(library(unit)).exists());
    let age = |file: &str| second.join(file).metadata().unwrap().modified().unwrap().elapsed().unwrap().as_secs();
    assert!(age("same.rs") >= year && age("changed.rs") < year / 2, "cargo compares the times");
    assert_eq!(std::fs::read(second.join(list)).unwrap(), dependency(&second));
}
