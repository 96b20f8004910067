//! Follows the guides as a reader would. A test sets up what a section presumes, and runs its blocks of code.
//!
//! - A block of `yaml` that begins with `# NAME` is written to that file.
//! - A block of `sh` is run. Its lines that begin with `# ` must occur in the output, where `…` stands for any text.
//!   It must succeed, unless it has the line `# (exit code 1)`.
//! - A block that only asks a service is repeated until it has that output. All others run once.
//! - Each port is replaced by a free one of 127.0.0.1, whatever its host. `ULID` is the last ID that began an output.
//!
//! The guides for Helm need charts and a cluster. Their tests only cover the values, and the flags and commands of Farview.

use farview_integration::kubernetes::{Manifests, repository, tool};
use farview_testkit::prometheus::Version;
use farview_testkit::{poll, ports};
use regex::{Captures, Regex};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

static ADDRESS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[a-z0-9.]+:([0-9]{4,5})").unwrap());
static ULID: LazyLock<Regex> = LazyLock::new(|| Regex::new("(?m)^[0-9A-Z]{26}").unwrap());

const FAILURE: &str = "# (exit code 1)";

/// Two empty buckets, and a file with two series for the first four days of 2026.
const FILES: &str = r##"
for name in bucket backup; do
  mkdir $name
  echo "{type: FILESYSTEM, config: {directory: $name}}" >$name.yml
done
for series in 'up{job="shop"}' 'logins{user="jane"}'; do
  seq 1767225600 60 1767571140 | sed "s/^/$series 1 /"
done >history.om
echo "# EOF" >>history.om"##;

const STORE: &str = "farview store --objstore.config-file=bucket.yml --data-dir=store$$ --sync-block-duration=1s \
    --grpc-address=store:10901 --http-address=store:10906 >store.log 2>&1 &";

const SIDECAR: &str = r#"
echo "global: {scrape_interval: 1s, external_labels: {cluster: east}}
scrape_configs: [{job_name: shop, static_configs: [{targets: ['east:9091']}]}]" >east.yml
prometheus --config.file=east.yml --storage.tsdb.path=east --web.listen-address=east:9091 >east.log 2>&1 &
farview sidecar --prometheus.url=http://east:9091 --tsdb.path=east \
  --grpc-address=sidecar:10901 --http-address=sidecar:10906 >sidecar.log 2>&1 &"#;

const QUERY: &str =
    "farview query --endpoint=source:10901 --http-address=query:10902 --grpc-address=query:10905 >global.log 2>&1 &";

const PROMETHEUS: &str = "touch prometheus.yml
    prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=prometheus:9090 \
    --storage.tsdb.retention.time=100y >prometheus.log 2>&1 &";

const HAS_HISTORY: &str = "farview promql query logins --time=1767312000 --url=http://query:10902\n# jane";

const BLOCKS: &str = "promtool tsdb create-blocks-from openmetrics --max-block-duration=24h history.om data";

const EXPIRE_RAW_DATA: &str = "farview compact --objstore.config-file=bucket.yml --data-dir=compact \
    --http-address=compact:10908 --consistency-delay=0s --delete-delay=0s --retention.resolution-raw=30d";

fn guide(page: &str) -> String {
    std::fs::read_to_string(repository().join("docs/guides").join(page)).unwrap()
}

/// Returns the blocks of code between a heading and the next one. Each begins with its language.
fn blocks(page: &str, heading: &str) -> Vec<String> {
    let text = guide(page);
    let (_, rest) = text.split_once(&format!("## {heading}\n")).unwrap_or_else(|| panic!("{page} lacks {heading}"));
    let section = rest.split("\n##").next().unwrap();
    assert!(section.contains("```sh"), "{page} has no commands under {heading}");
    section.split("```").skip(1).step_by(2).map(str::to_owned).collect()
}

fn is_question(script: &str) -> bool {
    ["curl ", "farview promql query ", "farview doctor --url"].iter().any(|command| script.starts_with(command))
}

/// The process group of a shell. Dropping it kills the programs that the shell has left running.
struct Group(u32);

impl Drop for Group {
    fn drop(&mut self) {
        let _ = Command::new("sh").args(["-c", &format!("kill -KILL -{}", self.0)]).stderr(Stdio::null()).status();
    }
}

/// A reader's terminal, in an empty folder.
struct Terminal {
    /// Declared first, so that the programs end before their folder is removed.
    groups: Vec<Group>,
    dir: tempfile::TempDir,
    path: String,
    addresses: BTreeMap<String, SocketAddr>,
    /// Texts of the guide, and what the reader types in their place.
    replacements: BTreeMap<&'static str, String>,
}

impl Terminal {
    fn new() -> Self {
        let programs = [farview_integration::binary(), Version::Three.prometheus(), Version::Three.promtool()];
        let folders = programs.map(|program| program.unwrap().parent().unwrap().display().to_string());
        Self {
            groups: Vec::new(),
            dir: tempfile::tempdir().unwrap(),
            path: format!("{}:{}", folders.join(":"), std::env::var("PATH").unwrap()),
            addresses: BTreeMap::new(),
            replacements: BTreeMap::new(),
        }
    }

    async fn after(scripts: &[&str]) -> Self {
        let mut terminal = Self::new();
        for script in scripts {
            terminal.run(script).await;
        }
        terminal
    }

    async fn with_history() -> Self {
        let mut terminal = Self::after(&[FILES]).await;
        terminal.follow("moving.md", "OpenMetrics").await;
        terminal
    }

    fn localize(&mut self, text: &str) -> String {
        let text = ADDRESS.replace_all(text, |found: &Captures<'_>| {
            self.addresses.entry(found[1].to_owned()).or_insert_with(|| ports::free().unwrap()).to_string()
        });
        self.replacements.iter().fold(text.into_owned(), |text, (old, new)| text.replace(old, new))
    }

    /// Runs a script once. Returns its output, as an error if the script expects another one.
    fn attempt(&mut self, script: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("exec 2>&1\n{}", self.localize(script))]);
        shell.current_dir(self.dir.path()).env("PATH", &self.path).process_group(0);
        let child = shell.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        let group = child.id();
        let output = child.wait_with_output().unwrap();
        // The ID of a group without processes may be given to another test.
        if script.lines().any(|line| line.ends_with('&')) {
            self.groups.push(Group(group));
        }
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let expected = script.lines().filter(|line| *line != FAILURE).filter_map(|line| line.strip_prefix("# "));
        let has_text = expected.flat_map(|line| line.split('…')).all(|text| said.contains(text));
        if has_text && output.status.code() == Some(script.contains(FAILURE).into()) {
            Ok(said)
        } else {
            Err(format!("{}: {said}", output.status))
        }
    }

    async fn run(&mut self, script: &str) -> String {
        if is_question(script) {
            return poll(script, async || self.attempt(script)).await.unwrap();
        }
        let said = self.attempt(script).unwrap_or_else(|said| panic!("{script}\n{said}"));
        if let Some(id) = ULID.find(&said) {
            self.replacements.insert("ULID", id.as_str().to_owned());
        }
        said
    }

    /// Follows a section, and returns the output of its commands. Prometheus starts when it gets a configuration.
    async fn follow(&mut self, page: &str, heading: &str) -> String {
        let mut said = String::new();
        for block in blocks(page, heading) {
            if let Some(script) = block.strip_prefix("sh\n") {
                said += &self.run(script).await;
            } else if let Some(file) = block.strip_prefix("yaml\n# ") {
                let (name, content) = file.split_once('\n').unwrap();
                std::fs::write(self.dir.path().join(name), self.localize(content)).unwrap();
                if name == "prometheus.yml" {
                    self.run(PROMETHEUS).await;
                }
            }
        }
        said
    }

    /// Replaces all running programs by a store and a query service. New ones know of deletions at once, where running
    /// ones take half a minute.
    async fn restart(&mut self) {
        self.groups.clear();
        self.addresses.clear();
        self.start().await;
    }

    async fn start(&mut self) {
        let is_complete = "curl -fsS http://query:10902/api/v1/query -d 'query=up&partial_response=false'";
        for script in [STORE, "curl -fsS http://store:10906/-/ready", QUERY, is_complete] {
            self.run(script).await;
        }
    }

    /// Starts a store and a query service, and waits until they serve the history.
    async fn serve(&mut self) {
        self.start().await;
        self.run(HAS_HISTORY).await;
    }

    async fn import(&mut self, heading: &str) {
        self.follow("moving.md", heading).await;
        self.serve().await;
        self.follow("moving.md", "Check or undo an import").await;
    }
}

#[tokio::test]
async fn the_tutorial_prints_what_it_says() {
    let mut terminal = Terminal::new();
    for heading in ["One server with a bucket", "A pair", "A second cluster", "A fault"] {
        terminal.follow("tutorial.md", heading).await;
    }
}

#[tokio::test]
async fn import_from_openmetrics_and_undo_it() {
    let mut terminal = Terminal::after(&[FILES]).await;
    terminal.import("OpenMetrics").await;
    terminal.restart().await;
    let query = "query=absent(up)&time=1767312000&partial_response=false";
    terminal.run(&format!("curl -fsS http://query:10902/api/v1/query -d '{query}'\n# \"value\"")).await;
}

#[tokio::test]
async fn import_from_a_folder() {
    let mut terminal = Terminal::after(&[FILES, BLOCKS]).await;
    terminal.replacements.insert("/var/lib/prometheus/metrics2", "data".to_owned());
    terminal.import("A folder of Prometheus").await;
}

#[tokio::test]
async fn import_by_remote_read() {
    let mut terminal = Terminal::after(&[FILES, BLOCKS, PROMETHEUS, "curl -fsS http://prometheus:9090/-/ready"]).await;
    terminal.import("A server with remote read").await;
}

#[tokio::test]
async fn import_from_victoriametrics() {
    let program = tool("victoriametrics/usr/bin/victoria-metrics").unwrap();
    let flags = "-storageDataPath=victoria -retentionPeriod=100y -httpListenAddr=victoria:8428";
    let start = format!("'{}' {flags} >victoria.log 2>&1 &", program.display());
    let fill = "curl -fsS --data-binary @history.om http://victoria:8428/api/v1/import/prometheus";
    let count = "curl -fsS http://victoria:8428/internal/force_flush
        curl -fsS http://victoria:8428/api/v1/export/csv -d 'format=__value__&match[]={__name__=~\"up|logins\"}' |
        grep -cx 1\n# 11520";
    Terminal::after(&[FILES, &start, fill, count]).await.import("VictoriaMetrics").await;
}

#[tokio::test]
async fn keep_the_volume_of_a_receiver() {
    let receiver = "mkdir volume; mv data volume/default-tenant
        farview receive --objstore.config-file=bucket.yml --tsdb.path=volume --label='receive_replica=\"a\"' \
        --grpc-address=receiver:10907 --http-address=receiver:10909 --remote-write.address=receiver:19291 \
        >receive.log 2>&1 &";
    let mut terminal = Terminal::after(&[FILES, BLOCKS, receiver, "curl -fsS http://receiver:10909/-/ready"]).await;
    terminal.serve().await;
    terminal.follow("moving.md", "Receiver").await;
}

#[tokio::test]
async fn export_downsampled_history() {
    // One series begins and ends between two steps. The other one is reset there.
    let brief = r#"printf 'up{job="reset"} %s %s\n' 1000 1767261660 1 1767261690 2 1767261720 >reset.om
        printf 'up{job="odd\t\\"\\\\\\n"} 1 1767261660\n' | tee odd.om >>reset.om
        seq 1767261660 30 1767261720 | sed 's/^/up{job="brief"} 7 /' | cat - reset.om history.om >all.om
        farview tools import --from-openmetrics=all.om --label='cluster="east"' --objstore.config-file=bucket.yml"#;
    let mut terminal = Terminal::after(&[FILES, brief]).await;
    terminal.run(EXPIRE_RAW_DATA).await;
    terminal.serve().await;
    terminal.follow("moving.md", "Downsampled history").await;
    terminal.run("grep brief up.om\n# 7 1767261900").await;
    terminal.run("grep reset up.om\n# 1000 1767261900").await;
    terminal.run(r#"grep -cF "$(grep -o 'job=.*}' odd.om)" up.om | grep -x 1"#).await;
}

#[tokio::test]
async fn restore_a_lost_bucket() {
    let mut terminal = Terminal::with_history().await;
    terminal.follow("backup.md", "Backup").await;
    terminal.run("rm -r bucket/*").await;
    terminal.start().await;
    terminal.follow("backup.md", "A lost bucket").await;
}

#[tokio::test]
async fn restore_after_a_wrong_retention_and_a_further_backup() {
    let mut terminal = Terminal::with_history().await;
    let said = terminal.follow("backup.md", "Backup").await;
    let state = said.lines().find_map(|line| line.strip_prefix("state: ")).unwrap();
    terminal.replacements.insert("TIME", state.to_owned());
    terminal.run(EXPIRE_RAW_DATA).await;
    let backup =
        "farview tools bucket backup --objstore.config-file=bucket.yml --objstore-backup.config-file=backup.yml";
    terminal.run(&format!("{backup}\n# the bucket has lost blocks …\n# (exit code 1)")).await;
    terminal.start().await;
    terminal.follow("backup.md", "A wrong retention").await;
    let raw = "query=logins&time=1767312000&max_source_resolution=0s";
    terminal.run(&format!("curl -fsS http://query:10902/api/v1/query -d '{raw}'\n# jane")).await;
}

#[tokio::test]
async fn restore_one_block() {
    let mut terminal = Terminal::with_history().await;
    terminal.follow("backup.md", "Backup").await;
    terminal.run("set -- bucket/*/chunks/000001; printf XXXX | dd of=$1 bs=1 seek=20 conv=notrunc").await;
    terminal.follow("backup.md", "One block").await;
}

#[tokio::test]
async fn backfill_a_rule() {
    let mut terminal = Terminal::with_history().await;
    terminal.serve().await;
    terminal.follow("rule-files.md", "History for a new rule").await;
}

#[tokio::test]
async fn delete_a_series_and_cancel_that() {
    let mut terminal = Terminal::with_history().await;
    let steps = blocks("rollups.md", "Deleting series");
    for script in steps.iter().filter_map(|block| block.strip_prefix("sh\n")).chain([HAS_HISTORY]) {
        if is_question(script) {
            terminal.restart().await;
        }
        terminal.run(script).await;
    }
}

#[tokio::test]
async fn protect_size_and_read_an_installation_with_a_sidecar() {
    let mut terminal = Terminal::after(&[SIDECAR, QUERY]).await;
    terminal.follow("security.md", "Users and tenants").await;
    terminal.follow("sizing.md", "An installation with sidecars").await;
    terminal.follow("clients.md", "Remote read").await;
}

#[tokio::test]
async fn federate() {
    let mut terminal = Terminal::after(&[SIDECAR, QUERY]).await;
    terminal.replacements.insert("scrape_interval: 30s", "scrape_interval: 2s".to_owned());
    terminal.follow("clients.md", "Federation").await;
}

#[tokio::test]
async fn the_doctor_checks_containers_with_the_image_of_the_values_for_helm() {
    let page = guide("kubernetes.md");
    let steps = blocks("kubernetes.md", "Charts of Thanos");
    let (_, check) = steps.iter().find_map(|block| block.split_once("| ")).unwrap();
    let mut terminal = Terminal::new();
    for (chart, key) in [("Thanos community", "/global/image"), ("Bitnami", "/image")] {
        let row = page.lines().find_map(|line| line.strip_prefix(&format!("| {chart} | `"))).unwrap();
        let values: Value = serde_saphyr::from_str(&row.trim_end_matches("` |").replace("`<br>`", "\n")).unwrap();
        let field = |name: &str| values.pointer(key).unwrap()[name].as_str().unwrap();
        assert_eq!(field("tag"), env!("CARGO_PKG_VERSION"));
        let image = format!("{}/{}:{}", field("registry"), field("repository"), field("tag"));
        // Stands in for the output of `helm template`.
        let template = |flag: &str| {
            let container = json!({"name": "query", "image": image, "args": ["query", flag]});
            let spec = json!({"template": {"spec": {"containers": [container]}}});
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "thanos-query"}, "spec": spec})
        };
        terminal.run(&format!("echo '{}' | {check}", template("--query.replica-label=replica"))).await;
        let said = terminal.attempt(&format!("echo '{}' | {check}", template("--misspelt"))).unwrap_err();
        assert!(said.contains("unknown flag --misspelt"), "{said}");
    }
}

#[test]
fn the_values_for_kube_prometheus_stack_fit_the_manifests_of_the_example() {
    let folder = repository().join("kustomize/examples/kube-prometheus-stack");
    let values: Value = serde_saphyr::from_str(&std::fs::read_to_string(folder.join("values.yaml")).unwrap()).unwrap();
    let spec = &values["prometheus"]["prometheusSpec"];
    let manifests = Manifests::render(&folder).unwrap();
    let query = manifests.pods().into_iter().find(|pod| pod.name.starts_with("query")).unwrap();
    let container = &query.containers()[0];
    assert_eq!(spec["thanos"]["image"], container["image"]);
    assert_eq!(spec["externalLabels"]["cluster"], query.environment(container, &manifests)["CLUSTER"]);
    // A query service that starts during the restart of a Prometheus must find that replica too.
    assert!(container["args"].to_string().contains("--endpoint=dns+sidecar."));
    let service = manifests.kind("Service").find(|service| service["metadata"]["name"] == "sidecar").unwrap();
    assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
}

#[test]
fn the_services_know_the_flags_of_the_move_from_thanos() {
    let is_known = |flag: &str| {
        ["query", "query-frontend", "receive", "store", "rule", "compact"].into_iter().any(|service| {
            // The last flag keeps the service from starting.
            let args = [service, &format!("{flag}=1"), "--unknown"];
            let output = Command::new(farview_integration::binary().unwrap()).args(args).output().unwrap();
            !String::from_utf8_lossy(&output.stderr).contains(&format!("unknown flag {flag}"))
        })
    };
    let page = guide("moving.md");
    let section = page.split("\n## ").find(|section| section.starts_with("From Thanos")).unwrap();
    let quoted = Regex::new("`(--[a-z.-]*[a-z])[`=]").unwrap();
    // `--time` is a flag of `promql query`.
    let flags: Vec<_> =
        quoted.captures_iter(section).map(|found| found[1].to_owned()).filter(|flag| flag != "--time").collect();
    let unknown: Vec<_> = flags.iter().filter(|flag| !is_known(flag)).collect();
    assert!(flags.len() > 30 && unknown.is_empty() && !is_known("--misspelt"), "{unknown:?}");
}

#[test]
fn the_error_of_a_query_hides_the_password() {
    let url = format!("--url=http://user:hunter2@{}", ports::free().unwrap());
    let output =
        Command::new(farview_integration::binary().unwrap()).args(["promql", "query", "up", &url]).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(said.contains("cannot query") && !said.contains("hunter2"), "{said}");
}
