//! Tests the bucket tools on the command line, with blocks written by promtool.

use farview_testkit::prometheus::Version;
use farview_testkit::s3::{ACCESS_KEY, S3Server, SECRET_KEY};
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

struct World {
    root: tempfile::TempDir,
}

impl World {
    /// Creates two blocks of two hours with promtool, and an empty bucket.
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut text = "# TYPE requests counter\n".to_owned();
        for (pod, factor) in [("a", 1), ("b", 2)] {
            for minute in 0..240 {
                let t = 1_767_225_600 + minute * 60;
                writeln!(text, "requests_total{{pod=\"{pod}\"}} {} {t}", minute * factor).unwrap();
            }
        }
        text.push_str("# EOF\n");
        let source = root.path().join("openmetrics");
        std::fs::write(&source, text).unwrap();
        let status = Command::new(Version::Three.promtool().unwrap())
            .args(["tsdb", "create-blocks-from", "openmetrics"])
            .args([&source, &root.path().join("data")])
            .output()
            .unwrap();
        assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
        std::fs::create_dir(root.path().join("bucket")).unwrap();
        Self { root }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Runs a tool and returns its exit code, standard output and standard error.
    fn run(&self, args: &[&str]) -> (i32, String, String) {
        let yaml = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", self.path("bucket").display());
        let output = Command::new(std::env::var("CARGO_BIN_EXE_farview").unwrap())
            .args(["tools", "bucket", &format!("--objstore.config={yaml}")])
            .args(args)
            .output()
            .unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
    }

    /// Uploads the blocks and returns their IDs.
    fn upload(&self) -> Vec<String> {
        self.found(&["upload-blocks", &format!("--path={}", self.path("data").display()), "--label=cluster=\"east\""]);
        self.found(&["ls"]).lines().map(str::to_owned).collect()
    }

    fn meta(&self, id: &str) -> serde_json::Value {
        serde_json::from_slice(&std::fs::read(self.path(&format!("bucket/{id}/meta.json"))).unwrap()).unwrap()
    }

    fn change_meta(&self, id: &str, change: impl FnOnce(&mut serde_json::Value)) {
        let mut meta = self.meta(id);
        change(&mut meta);
        std::fs::write(self.path(&format!("bucket/{id}/meta.json")), meta.to_string()).unwrap();
    }

    fn found(&self, args: &[&str]) -> String {
        let (code, out, said) = self.run(args);
        assert_eq!(code, 0, "{args:?}: {out}{said}");
        out
    }
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target)
        } else {
            std::fs::copy(entry.path(), target).map(drop).unwrap()
        }
    }
}

#[test]
fn blocks_are_uploaded_inspected_marked_and_deleted() {
    let world = World::new();
    let data = format!("--path={}", world.path("data").display());
    let (code, _, said) = world.run(&["upload-blocks", &data]);
    assert!(code == 2 && said.contains("--label"), "{said}");
    let out = world.found(&["upload-blocks", &data, "--label", "cluster=\"east\"", "--label=replica=\"a\""]);
    assert!(out.ends_with("2 blocks uploaded\n"), "{out}");
    let again = world.found(&["upload-blocks", &data, "--label=cluster=\"east\""]);
    assert_eq!(again, "2 blocks already in the bucket\n0 blocks uploaded\n");

    let names = world.found(&["ls"]);
    let ids: Vec<&str> = names.lines().collect();
    assert_eq!(ids.len(), 2);
    let wide = world.found(&["ls", "-o", "wide"]);
    let line = wide.lines().find(|line| line.contains("2026-01-01T00:00:00Z - ")).unwrap();
    assert!(line.contains("Compaction: 1, Downsample: 0, Source: bucket.upload"), "{line}");
    assert_eq!(
        world.found(&["ls", "--output={{.ULID}} {{.Thanos.Labels.Cluster}}"]).lines().next().unwrap(),
        format!("{} east", ids[0])
    );
    assert_eq!(world.found(&["ls", "--min-time=2026-01-01T03:00:00Z"]).lines().count(), 1);
    assert!(world.found(&["ls", "-o=json"]).contains("\"replica\": \"a\""));

    let table = world.found(&["inspect", "-l", "cluster=\"east\"", "--sort-by=UNTIL"]);
    assert_eq!(table.lines().count(), 4, "{table}");
    assert!(table.contains("| cluster=east,replica=a | 0s ") && table.contains("UNTIL-DOWN"), "{table}");
    assert_eq!(world.found(&["inspect", "-l", "cluster=\"west\""]).lines().count(), 2);
    let csv = world.found(&["inspect", "--output=csv"]);
    assert!(csv.contains(",\"cluster=east,replica=a\",0s,bucket.upload\n") && csv.contains(",2,240,"), "{csv}");

    assert_eq!(world.found(&["verify"]), "2 blocks checked, 0 faults found\n");

    // Blocks without sources must not be taken for duplicates.
    for id in &ids {
        let meta = world.path("bucket").join(id).join("meta.json");
        let mut json: serde_json::Value = serde_json::from_slice(&std::fs::read(&meta).unwrap()).unwrap();
        json["compaction"]["sources"] = serde_json::Value::Null;
        std::fs::write(&meta, json.to_string()).unwrap();
    }
    let (_, out, _) = world.run(&["verify", "--issues=duplicated_compaction"]);
    assert!(out.ends_with("0 faults found\n"), "{out}");

    let mark = ["mark", "--marker=deletion-mark.json", "--details=not needed", "--id", ids[0]];
    assert!(world.found(&[&mark[..], &["--dry-run"]].concat()).contains("marked: deletion-mark.json (dry run)"));
    assert_eq!(world.found(&["ls", "--exclude-delete"]), names);
    world.found(&mark);
    assert!(world.found(&mark).contains("is marked already"));
    assert_eq!(world.found(&["ls", "--exclude-delete"]).trim(), ids[1]);
    // The mark is too recent.
    assert_eq!(world.found(&["cleanup"]), "0 of 2 blocks deleted\n");
    let out = world.found(&["cleanup", "--delete-delay=0s", "--dry-run"]);
    assert!(out.contains("1 of 2 blocks would be deleted"), "{out}");
    assert_eq!(world.found(&["ls"]), names);
    let unfinished = world.path("bucket").join(ids[1]).join("index#1");
    std::fs::File::create(&unfinished).unwrap().set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
    world.found(&["cleanup", "--delete-delay=0s"]);
    assert!(!unfinished.exists());
    assert_eq!(world.found(&["ls"]).trim(), ids[1]);
    assert!(!world.path("bucket").join(ids[0]).exists());
    let keep = ["mark", "--marker=no-compact-mark.json", "--details=looked into", "--id", ids[1]];
    world.found(&keep);
    assert!(world.path("bucket").join(ids[1]).join("no-compact-mark.json").exists());
    world.found(&["mark", "--marker=no-compact-mark.json", "--remove", "--id", ids[1]]);
    assert!(!world.path("bucket").join(ids[1]).join("no-compact-mark.json").exists());
}

#[test]
fn a_block_that_has_lost_its_meta_json_is_kept_and_named() {
    let world = World::new();
    let ids = world.upload();
    let folders = [0, 1].map(|at| world.path("bucket").join(&ids[at]));
    std::fs::remove_file(folders[1].join("index")).unwrap();
    for folder in &folders {
        std::fs::remove_file(folder.join("meta.json")).unwrap();
        for file in std::fs::read_dir(folder).unwrap().chain(std::fs::read_dir(folder.join("chunks")).unwrap()) {
            std::fs::File::open(file.unwrap().path()).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
    }
    let out = world.found(&["cleanup", "--delete-delay=0s"]);
    assert!(out.contains(&format!("{}: kept, because it may have lost its meta.json", ids[0])), "{out}");
    assert_eq!(folders.each_ref().map(|folder| folder.exists()), [true, false], "{out}");
    let copy = format!("config={{type: FILESYSTEM, config: {{directory: {}}}}}", world.path("copy").display());
    let backup = format!("--objstore-backup.{copy}");
    let to = format!("--objstore-to.{copy}");
    for command in [&["verify"][..], &["backup", &backup], &["replicate", &to, "--single-run"]] {
        let (code, out, log) = world.run(command);
        assert!(code == 1 && format!("{out}{log}").contains(&ids[0]), "{command:?}: {out}{log}");
    }
    let (code, out, _) = world.run(&["mark", "--marker=deletion-mark.json", "--details=given up", "--id", &ids[0]]);
    assert!(code == 1 && !folders[0].join("deletion-mark.json").exists(), "{out}");
}

#[test]
fn a_block_and_its_unmarked_input_do_not_count_as_an_overlap() {
    let world = World::new();
    let ids = world.upload();
    let input = world.meta(&ids[0]);
    world.change_meta(&ids[1], |meta| {
        meta["minTime"] = input["minTime"].clone();
        meta["compaction"]["sources"] = serde_json::json!(ids);
    });
    assert!(world.found(&["verify", "--issues=overlapped_blocks"]).ends_with("0 faults found\n"));
}

#[test]
fn faults_of_blocks_are_found() {
    let world = World::new();
    let data = format!("--path={}", world.path("data").display());
    world.found(&["upload-blocks", &data, "--label=cluster=\"east\""]);
    let names = world.found(&["ls"]);
    let ids: Vec<&str> = names.lines().collect();
    // A copy of the block with another ULID has the same sources and time range.
    let other = "01KE0000000000000000000000";
    copy(&world.path("bucket").join(ids[0]), &world.path("bucket").join(other));
    let meta = world.path("bucket").join(other).join("meta.json");
    let text = std::fs::read_to_string(&meta).unwrap().replacen(ids[0], other, 1);
    std::fs::write(&meta, text).unwrap();
    let (code, out, _) = world.run(&["verify"]);
    assert!(code == 1 && out.contains("compacted from the same blocks as") && out.contains(": overlaps "), "{out}");
    let (_, out, _) = world.run(&["verify", "--repair", "--issues=duplicated_compaction"]);
    assert!(out.contains("; marked for deletion"), "{out}");
    assert_eq!(world.found(&["verify"]), "2 blocks checked, 0 faults found\n");

    // Damage a chunk, the index, meta.json, and remove a segment.
    let left = world.found(&["ls", "--exclude-delete"]);
    let id = left.lines().next().unwrap();
    let block = world.path("bucket").join(id);
    let damage = |path: &Path, change: &dyn Fn(&mut Vec<u8>), why: &str| {
        let good = std::fs::read(path).unwrap();
        let mut bad = good.clone();
        change(&mut bad);
        std::fs::write(path, bad).unwrap();
        let (code, out, _) = world.run(&["verify", "--id", id, "-i", "index_known_issues"]);
        assert!(code == 1 && out.contains(id) && out.contains(why), "{}: {out}", path.display());
        std::fs::write(path, good).unwrap();
    };
    damage(&block.join("chunks/000001"), &|bytes| bytes[40] ^= 1, "chunks/000001");
    damage(&block.join("index"), &|bytes| bytes.truncate(bytes.len() - 1), "index should have");
    damage(&block.join("meta.json"), &|bytes| bytes.truncate(10), "cannot read meta.json");
    std::fs::remove_file(block.join("chunks/000001")).unwrap();
    let (code, out, _) = world.run(&["verify", "--id", id]);
    assert!(code == 1 && out.contains("is missing"), "{out}");
}

#[test]
fn a_fault_names_the_block_and_its_file() {
    let world = World::new();
    let id = world.upload().remove(0);
    let path = world.path("bucket").join(&id).join("chunks/000001");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[40] ^= 1;
    std::fs::write(path, bytes).unwrap();
    let (_, out, _) = world.run(&["verify"]);
    assert!(out.starts_with(&format!("{id}: chunks/000001 is corrupt: ")), "{out}");
    let (_, out, _) = world.run(&["verify", "--repair"]);
    assert!(out.contains("; not repaired: chunks/000001 is corrupt: "), "{out}");
}

#[test]
fn blocks_are_repaired_after_a_backup() {
    let world = World::new();
    world.found(&["upload-blocks", &format!("--path={}", world.path("data").display()), "--label=cluster=\"east\""]);
    let names = world.found(&["ls"]);
    let id = names.lines().next().unwrap();
    // Let the block's time range end an hour before its last sample.
    let meta = world.path("bucket").join(id).join("meta.json");
    let text = std::fs::read_to_string(&meta).unwrap();
    let end: i64 =
        world.found(&["ls", "--output={{.ULID}} {{.MaxTime}}"]).lines().next().unwrap()[27..].parse().unwrap();
    std::fs::write(&meta, text.replace(&end.to_string(), &(end - 3_600_000).to_string())).unwrap();
    let (code, out, _) = world.run(&["verify"]);
    assert!(code == 1 && out.contains("outside of its time"), "{out}");
    let (_, out, _) = world.run(&["verify", "--repair", "--dry-run"]);
    assert!(out.contains("would be rewritten"), "{out}");
    assert_eq!(world.found(&["ls"]), names);

    let backup = format!(
        "--objstore-backup.config=type: FILESYSTEM\nconfig: {{directory: {}}}\n",
        world.path("backup").display()
    );
    let (code, _, said) = world.run(&["verify", "--repair", "--delete-delay=0s"]);
    assert!(code == 2 && said.contains("--objstore-backup.config"), "{said}");
    let (code, out, _) = world.run(&["verify", "--repair", &backup]);
    assert!(code == 1 && out.contains("; rewritten as "), "{out}");
    for file in ["meta.json", "index", "chunks/000001"] {
        let read = |folder: &str| std::fs::read(world.path(folder).join(id).join(file)).unwrap();
        assert!(read("bucket") == read("backup"), "{file}");
    }
    assert_eq!(world.found(&["verify"]), "2 blocks checked, 0 faults found\n");
    let left = world.found(&["ls", "--exclude-delete", "--output={{.Thanos.Source}} {{.Stats.NumSamples}}"]);
    let mut left: Vec<&str> = left.lines().collect();
    left.sort_unstable();
    assert_eq!(left, ["bucket.repair 120", "bucket.upload 240"]);
}

#[test]
fn long_blocks_are_downsampled_twice() {
    let world = World::new();
    // 300 hours in one block, as the compactor would leave it.
    let mut text = "# TYPE requests counter\n".to_owned();
    for step in 0..3_600 {
        writeln!(text, "requests_total {step} {}", 1_767_225_600 + step * 300).unwrap();
    }
    text.push_str("# EOF\n");
    std::fs::write(world.path("long"), text).unwrap();
    let status = Command::new(Version::Three.promtool().unwrap())
        .args(["tsdb", "create-blocks-from", "openmetrics", "--max-block-duration=2000h"])
        .args([&world.path("long"), &world.path("history")])
        .output()
        .unwrap();
    assert!(status.status.success(), "{}", String::from_utf8_lossy(&status.stderr));
    let path = format!("--path={}", world.path("history").display());
    world.found(&["upload-blocks", &path, "--label=cluster=\"east\"", "--shipper.upload-compacted"]);
    let blocks = world.found(&["ls"]).lines().count();
    let data = format!("--data-dir={}", world.path("spill").display());
    let downsample = ["downsample", "--wait-interval=0s", "--http-address=127.0.0.1:0", &data];
    let (code, _, said) = world.run(&downsample);
    assert_eq!((code, said.matches("created a block").count()), (0, 2), "{said}");
    let done = world.found(&["ls", "--output={{.Thanos.Downsample.Resolution}} {{.Thanos.Source}}"]);
    assert!(done.contains("300000 compactor") && done.contains("3600000 compactor"), "{done}");
    assert_eq!(world.found(&["verify"]), format!("{} blocks checked, 0 faults found\n", blocks + 2));
    let (_, _, said) = world.run(&downsample);
    assert!(!said.contains("created a block"), "everything is done: {said}");
}

#[test]
fn blocks_are_copied_and_expired_ones_marked() {
    let world = World::new();
    world.found(&["upload-blocks", &format!("--path={}", world.path("data").display()), "--label=cluster=\"east\""]);
    let names = world.found(&["ls"]);
    let ids: Vec<&str> = names.lines().collect();
    let to =
        format!("--objstore-to.config={{type: FILESYSTEM, config: {{directory: {}}}}}", world.path("copy").display());
    let replicate = |flags: &[&str]| {
        let flags = [&["replicate", "--http-address=127.0.0.1:0", &to][..], flags].concat();
        let (code, _, said) = world.run(&flags);
        assert_eq!(code, 0, "{said}");
        said.matches("copied a block").count()
    };
    assert_eq!(replicate(&["--single-run", "--matcher=cluster=~\"west|north\""]), 0);
    assert_eq!(replicate(&["--single-run", "--resolution=5m"]), 0);
    assert_eq!(replicate(&["--id", ids[1]]), 1);
    assert_eq!(replicate(&["--single-run", "--matcher=cluster=east"]), 1, "one of the blocks is there already");
    for file in ["index", "meta.json", "chunks/000001"] {
        let read = |bucket: &str| std::fs::read(world.path(bucket).join(ids[0]).join(file)).unwrap();
        assert!(read("bucket") == read("copy"), "{file}");
    }

    let retention = ["retention", "--retention.resolution-raw=30d", "--consistency-delay=0s"];
    let out = world.found(&retention);
    assert!(out.contains("is kept until it is downsampled") && out.ends_with("0 of 2 blocks marked\n"), "{out}");
    let retention = [&retention[..], &["--downsampling.disable"]].concat();
    let out = world.found(&[&retention[..], &["--dry-run"]].concat());
    assert!(out.ends_with("2 of 2 blocks would be marked\n"), "{out}");
    assert_eq!(world.found(&["ls", "--exclude-delete"]), names);
    let out = world.found(&retention);
    assert!(out.contains(&format!("{} {{cluster=\"east\"}}: marked for deletion\n", ids[0])), "{out}");
    assert_eq!(world.found(&["ls", "--exclude-delete"]), "");
    assert_eq!(world.found(&retention), "0 of 2 blocks marked\n");
}

#[test]
fn series_are_deleted_and_relabelled() {
    let world = World::new();
    world.found(&["upload-blocks", &format!("--path={}", world.path("data").display()), "--label=cluster=\"east\""]);
    let names = world.found(&["ls"]);
    let id = format!("--id={}", names.lines().next().unwrap());
    let tmp = format!("--tmp.dir={}", world.path("tmp").display());
    let delete = "--rewrite.to-delete-config=[{matchers: '{pod=\"a\"}'}]";
    let relabel = "--rewrite.to-relabel-config=[{action: labeldrop, regex: pod}]";
    let (code, _, said) = world.run(&["rewrite", &id, &tmp]);
    assert!(code == 2 && said.contains("--rewrite.to-delete-config"), "{said}");
    let out = world.found(&["rewrite", &id, &tmp, delete, relabel]);
    assert!(out.contains("Deleted {__name__=\"requests_total\", pod=\"a\"}\n"), "{out}");
    assert!(out.ends_with("2 changes; --no-dry-run makes them\n"), "{out}");
    assert_eq!(world.found(&["ls"]), names);

    let out = world.found(&["rewrite", &id, &tmp, delete, relabel, "--no-dry-run", "--delete-blocks"]);
    assert!(out.contains(": written as ") && out.ends_with(": marked for deletion\n"), "{out}");
    let left = world.found(&["ls", "--exclude-delete", "--output={{.ULID}} {{.Thanos.Source}} {{.Stats.NumSeries}}"]);
    let new = left.lines().find(|line| line.ends_with(" bucket.rewrite 1")).unwrap();
    let log = std::fs::read_to_string(world.path("bucket").join(&new[..26]).join("change.log")).unwrap();
    assert!(
        log.contains("Relabelled {__name__=\"requests_total\", pod=\"b\"} {__name__=\"requests_total\"}\n"),
        "{log}"
    );
    assert_eq!(world.found(&["verify"]), "2 blocks checked, 0 faults found\n");
}

/// Without keys in the configuration of the bucket, the credentials come from the environment or the shared file, as for AWS' tools.
#[tokio::test(flavor = "multi_thread")]
async fn credentials_come_from_the_environment_or_the_shared_file() {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join("blocks")).unwrap();
    let server = S3Server::start(root.path()).await.unwrap();
    let yaml: String =
        server.yaml("blocks").lines().filter(|l| !l.contains("_key:")).map(|l| format!("{l}\n")).collect();
    let shared = root.path().join("credentials");
    let profile = format!("[mine]\naws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET_KEY}\n");
    std::fs::write(&shared, profile).unwrap();
    let keys = |secret: &'static str| vec![("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", secret)];
    let file = vec![("AWS_SHARED_CREDENTIALS_FILE", shared.to_str().unwrap()), ("AWS_PROFILE", "mine")];
    for (environment, code) in [(keys(SECRET_KEY), 0), (keys("wrong"), 1), (file, 0)] {
        let output = Command::new(std::env::var("CARGO_BIN_EXE_farview").unwrap())
            .args(["tools", "bucket", "ls", &format!("--objstore.config={yaml}")])
            .env_clear()
            .envs(environment.clone())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{environment:?}: {said}");
    }
}

#[test]
fn invalid_arguments_are_named_in_the_error() {
    let world = World::new();
    for (args, why) in [
        (&["lss"][..], "did you mean ls?"),
        (&[], "no bucket tool given"),
        (&["ls", "--outptu=wide"], "--output"),
        (&["inspect", "--sort-by=SIZE"], "#SERIES"),
        (&["mark", "--id=x", "--marker=deletion-mark.json", "--details=x"], "--id"),
        (&["mark", "--id=01KE0000000000000000000000", "--marker=deletion-mark.json"], "--details"),
    ] {
        let (code, _, said) = world.run(args);
        assert!(code == 2 && said.contains(why), "{args:?}: {code} {said}");
    }
    let (code, out, _) =
        world.run(&["mark", "--id=01KE0000000000000000000000", "--marker=deletion-mark.json", "--details=x"]);
    assert!(code == 1 && out.contains("no such block"), "{out}");
    let help = Command::new(std::env::var("CARGO_BIN_EXE_farview").unwrap())
        .args(["tools", "bucket", "--help"])
        .output()
        .unwrap();
    assert!(help.status.success() && String::from_utf8_lossy(&help.stdout).contains("upload-blocks"));
}

#[test]
fn a_copy_has_all_blocks_or_ends_with_an_error() {
    let world = World::new();
    let ids = world.upload();
    world.change_meta(&ids[0], |meta| meta["compaction"]["level"] = 7.into());
    world.found(&["mark", "--marker=no-compact-mark.json", "--details=large", "--id", &ids[0]]);
    world.change_meta(&ids[1], |meta| meta["version"] = 9.into());
    let to =
        format!("--objstore-to.config={{type: FILESYSTEM, config: {{directory: {}}}}}", world.path("copy").display());
    let (code, _, said) = world.run(&["replicate", "--single-run", "--http-address=127.0.0.1:0", &to]);
    assert!(code == 1 && said.contains(&ids[1]), "{said}");
    for file in ["meta.json", "no-compact-mark.json"] {
        assert!(world.path("copy").join(&ids[0]).join(file).exists(), "{file}");
    }
}

#[test]
fn rewritten_blocks_keep_their_sources_and_their_other_resolutions_are_named() {
    let world = World::new();
    let raw = &world.upload()[0];
    let coarse = "01ARZ3NDEKTSV4RRFFQ69G5FAV";
    copy(&world.path("bucket").join(raw), &world.path("bucket").join(coarse));
    world.change_meta(coarse, |meta| {
        meta["ulid"] = coarse.into();
        meta["thanos"]["downsample"]["resolution"] = 300_000.into();
    });
    let tmp = format!("--tmp.dir={}", world.path("tmp").display());
    let delete = |id: &str, pod: &str| {
        let series = format!("--rewrite.to-delete-config=[{{matchers: '{{pod=\"{pod}\"}}'}}]");
        world.run(&["rewrite", "--id", id, &tmp, &series, "--no-dry-run", "--delete-blocks"])
    };
    for (old, named) in [(raw.as_str(), 1), (coarse, 0)] {
        let (code, out, said) = delete(old, "a");
        assert_eq!((code, out.matches("still has").count()), (0, named), "{out}{said}");
        assert_eq!(out.matches(&format!("--id={coarse}")).count(), named, "{out}");
        let new = &out.split_once("written as ").unwrap().1[..26];
        assert!(new < old, "readers prefer the lower ID");
        assert_eq!(world.meta(new)["compaction"]["sources"], serde_json::json!([raw]));
    }
    assert!(delete(raw, "a").1.contains("already written as"));
    assert!(delete(raw, "b").2.contains("has been replaced by"));
    assert_eq!(world.found(&["ls", "--exclude-delete"]).lines().count(), 3);
}

#[test]
fn tools_leave_tombstones_alone() {
    let world = World::new();
    let id = &world.upload()[0];
    world.change_meta(id, |meta| {
        meta["maxTime"] = meta["minTime"].clone();
        meta["compaction"]["sources"] = serde_json::json!([]);
        meta["thanos"]["extensions"] = serde_json::json!({"farview": {"aborted": "taken over"}});
    });
    assert_eq!(world.found(&["verify"]), "1 block checked, 0 faults found\n");
    world.found(&["mark", "--marker=deletion-mark.json", "--details=aborted", "--id", id]);
    assert_eq!(world.found(&["cleanup", "--delete-delay=0s"]), "0 of 2 blocks deleted\n");
}

#[test]
fn an_import_of_a_folder_says_where_the_samples_in_its_log_begin() {
    let world = World::new();
    std::fs::create_dir(world.path("data/wal")).unwrap();
    std::fs::write(world.path("data/wal/00000000"), "samples").unwrap();
    let output = Command::new(std::env::var("CARGO_BIN_EXE_farview").unwrap())
        .args(["tools", "import", "--label=cluster=\"east\""])
        .arg(format!("--from-folder={}", world.path("data").display()))
        .arg(format!(
            "--objstore.config={{type: FILESYSTEM, config: {{directory: {}}}}}",
            world.path("bucket").display()
        ))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(said.contains("--from-remote-read and --min-time=2026-01-01T03:59:00.001Z"), "{output:?}");
}

#[test]
fn a_restore_offers_earlier_states_only_if_there_are_some() {
    let world = World::new();
    world.upload();
    let backup = world.path("backup");
    std::fs::create_dir(&backup).unwrap();
    let backup = format!("--objstore-backup.config={{type: FILESYSTEM, config: {{directory: {}}}}}", backup.display());
    world.found(&["backup", &backup]);
    let said = world.found(&["restore", &backup]);
    assert!(said.contains("this restore uses the backup's state of") && !said.contains("--state"), "{said}");
}

#[test]
fn a_block_that_loses_its_meta_json_is_named_and_stays_in_the_backup() {
    let world = World::new();
    let id = world.upload().remove(0);
    let backup = world.path("backup");
    let backup = format!("--objstore-backup.config={{type: FILESYSTEM, config: {{directory: {}}}}}", backup.display());
    world.found(&["backup", &backup]);
    let meta = world.meta(&id);
    std::fs::remove_file(world.path(&format!("bucket/{id}/meta.json"))).unwrap();
    for file in ["index", "chunks/000001"] {
        let file = std::fs::File::open(world.path(&format!("bucket/{id}/{file}"))).unwrap();
        file.set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    for args in [&["verify"][..], &["backup", &backup], &["backup", &backup, "--delete", "--keep=0s"]] {
        let (code, out, _) = world.run(args);
        assert!(code == 1 && out.contains(&id), "{args:?}: {out}");
    }
    world.found(&["restore", &backup]);
    assert_eq!(world.meta(&id), meta);
}
