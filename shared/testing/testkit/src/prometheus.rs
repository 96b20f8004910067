//! Prometheus servers for tests. Each runs in its own folder on a free port.
//!
//! The binary is `$FARVIEW_PROMETHEUS`, by default the one installed on the system. `$FARVIEW_PROMETHEUS3` is the
//! latest 3.x release, if available. Data come from [`ScrapeTarget`]s, whose values are functions of time, or from
//! blocks that promtool creates from OpenMetrics text ([`Builder::openmetrics`]).

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use tokio::process::{Child, Command};

use crate::{ports, signal};

mod target;

pub use target::ScrapeTarget;

/// Maximum time for a server to start, or for data to appear.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The version of Prometheus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Version {
    /// The installed version.
    #[default]
    Two,
    /// The latest 3.x release.
    Three,
}

impl Version {
    /// All versions, oldest first. A test that uses them fails if one is not installed.
    pub const ALL: [Self; 2] = [Self::Two, Self::Three];

    /// Returns the installed versions, oldest first. Tests use [`Version::ALL`], so that they never leave one out.
    pub fn available() -> Vec<Self> {
        Self::ALL.into_iter().filter(|version| version.binary("PROMETHEUS").is_ok()).collect()
    }

    /// Returns the path of the `prometheus` binary.
    ///
    /// # Errors
    /// Fails if it is not available.
    pub fn prometheus(self) -> anyhow::Result<PathBuf> {
        self.binary("PROMETHEUS")
    }

    /// Returns the path of `promtool`.
    ///
    /// # Errors
    /// Fails if it is not available.
    pub fn promtool(self) -> anyhow::Result<PathBuf> {
        self.binary("PROMTOOL")
    }

    fn binary(self, what: &str) -> anyhow::Result<PathBuf> {
        let variable = match self {
            Self::Two => format!("FARVIEW_{what}"),
            Self::Three => format!("FARVIEW_{what}3"),
        };
        let set = std::env::var_os(&variable).map(PathBuf::from);
        let machine = (self == Self::Two).then(|| PathBuf::from("/usr/bin").join(what.to_lowercase()));
        let found = set.or(machine).filter(|path| path.is_file());
        found.with_context(|| format!("{} is not installed: set {variable}", what.to_lowercase()))
    }
}

/// The settings of a server to start.
#[derive(Debug, Clone, Default)]
pub struct Builder {
    version: Version,
    external_labels: Vec<(String, String)>,
    jobs: Vec<(String, Vec<SocketAddr>)>,
    scrape_configs: String,
    remote_write: Vec<String>,
    is_agent: bool,
    interval: Option<Duration>,
    rules: Option<String>,
    rule_file: Option<PathBuf>,
    openmetrics: Option<String>,
    blocks: Vec<PathBuf>,
    args: Vec<String>,
    config: Option<String>,
    port: u16,
    process_name: Option<String>,
}

impl Builder {
    /// Selects the version.
    pub fn version(mut self, version: Version) -> Self {
        self.version = version;
        self
    }

    /// Adds an external label.
    pub fn external_label(mut self, name: &str, value: &str) -> Self {
        self.external_labels.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a job that scrapes targets at the default interval.
    pub fn job(mut self, name: &str, targets: impl IntoIterator<Item = SocketAddr>) -> Self {
        self.jobs.push((name.to_owned(), targets.into_iter().collect()));
        self
    }

    /// Adds elements of `scrape_configs`, given as YAML without indentation.
    pub fn scrape_configs(mut self, yaml: &str) -> Self {
        self.scrape_configs += yaml;
        self
    }

    /// Sends all samples to a URL without delay. `settings` are further keys of the entry in `remote_write`, separated by commas.
    pub fn remote_write(mut self, url: &str, settings: &str) -> Self {
        let queue = "queue_config: {batch_send_deadline: 500ms, max_backoff: 500ms, max_shards: 1}";
        self.remote_write.push(format!("{{url: {url:?}, {queue}, {settings}}}"));
        self
    }

    /// Runs Prometheus as an agent, which only scrapes and sends.
    pub fn agent(mut self) -> Self {
        self.is_agent = true;
        self
    }

    /// Sets the default interval of scrapes and rules. Without this, it is 200 ms.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.interval = Some(interval);
        self
    }

    /// Adds an existing rule file.
    pub fn rule_file(mut self, path: &Path) -> Self {
        self.rule_file = Some(path.to_owned());
        self
    }

    /// Adds a rule file, given as YAML.
    pub fn rules(mut self, yaml: &str) -> Self {
        self.rules = Some(yaml.to_owned());
        self
    }

    /// Creates initial blocks from OpenMetrics text. Sample times are in seconds. `# EOF` is added.
    pub fn openmetrics(mut self, text: &str) -> Self {
        self.openmetrics = Some(text.to_owned());
        self
    }

    /// Adds a copy of the block in this folder. Can be called several times.
    pub fn blocks(mut self, folder: &Path) -> Self {
        self.blocks.push(folder.to_owned());
        self
    }

    /// Adds an argument to the command line.
    pub fn arg(mut self, arg: &str) -> Self {
        self.args.push(arg.to_owned());
        self
    }

    /// Uses this configuration file instead of one generated from jobs and external labels.
    pub fn config(mut self, yaml: &str) -> Self {
        self.config = Some(yaml.to_owned());
        self
    }

    /// Sets the port on 127.0.0.1. The default is a free one.
    pub fn port(mut self, port: u16) -> Self {
        self.port = port;
        self
    }

    /// Sets the process name, with at most 15 bytes. The default is `prometheus`.
    pub fn process_name(mut self, name: &str) -> Self {
        self.process_name = Some(name.to_owned());
        self
    }

    /// Starts the server and waits until it is ready.
    ///
    /// # Errors
    /// Fails if there is no binary, or the server does not become ready. The error includes its log.
    pub async fn start(mut self) -> anyhow::Result<Prometheus> {
        if self.port == 0 {
            self.port = ports::free()?.port();
        }
        let dir = tempfile::tempdir()?;
        let data = dir.path().join("data");
        std::fs::create_dir(&data)?;
        if let Some(text) = &self.openmetrics {
            self.make_blocks(text, dir.path(), &data).await?;
        }
        for block in &self.blocks {
            let name = block.file_name().with_context(|| format!("{} has no name", block.display()))?;
            copy(block, &data.join(name)).with_context(|| format!("copy {}", block.display()))?;
        }
        if let Some(rules) = &self.rules {
            std::fs::write(dir.path().join("rules.yml"), rules)?;
        }
        std::fs::write(
            dir.path().join("prometheus.yml"),
            self.config.clone().unwrap_or_else(|| self.yaml(dir.path())),
        )?;
        let mut prometheus = Prometheus { dir, builder: self, child: None };
        prometheus.restart().await?;
        Ok(prometheus)
    }

    /// Returns the generated configuration file.
    fn yaml(&self, dir: &Path) -> String {
        let labels: Vec<String> = self.external_labels.iter().map(|(n, v)| format!("{n:?}: {v:?}")).collect();
        let interval = self.interval.unwrap_or(Duration::from_millis(200)).as_millis();
        let mut yaml = format!(
            "global:\n  scrape_interval: {interval}ms\n  scrape_timeout: {interval}ms\n  evaluation_interval: {interval}ms\n  \
             external_labels: {{{}}}\n",
            labels.join(", ")
        );
        let own = self.rules.as_ref().map(|_| dir.join("rules.yml"));
        let rule_files: Vec<_> = own.iter().chain(&self.rule_file).map(|path| format!("{path:?}")).collect();
        yaml += &format!("rule_files: [{}]\n", rule_files.join(", "));
        yaml += &format!("remote_write: [{}]\n", self.remote_write.join(", "));
        yaml += "scrape_configs:\n";
        for (job, targets) in &self.jobs {
            let targets: Vec<String> = targets.iter().map(|target| format!("{:?}", target.to_string())).collect();
            yaml += &format!("- job_name: {job:?}\n  static_configs: [{{targets: [{}]}}]\n", targets.join(", "));
        }
        yaml + &self.scrape_configs
    }

    async fn make_blocks(&self, text: &str, dir: &Path, data: &Path) -> anyhow::Result<()> {
        let input = dir.join("input.om");
        std::fs::write(&input, format!("{}\n# EOF\n", text.trim_end()))?;
        let output = Command::new(self.version.binary("PROMTOOL")?)
            .args(["tsdb", "create-blocks-from", "openmetrics"])
            .args([&input, data])
            .output()
            .await
            .context("run promtool")?;
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "promtool failed to create blocks: {said}");
        Ok(())
    }
}

/// A running server. When this is dropped, the process is killed and its folder removed.
#[derive(Debug)]
pub struct Prometheus {
    dir: tempfile::TempDir,
    builder: Builder,
    child: Option<Child>,
}

impl Prometheus {
    /// Returns a builder with default settings.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// Returns the address, which stays the same after a restart.
    pub fn addr(&self) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, self.builder.port))
    }

    /// Returns the URL of the server, without a final slash.
    pub fn url(&self) -> String {
        format!("http://{}{}", self.addr(), self.prefix())
    }

    fn prefix(&self) -> &str {
        let given = self.builder.args.iter().find_map(|arg| arg.strip_prefix("--web.route-prefix="));
        given.unwrap_or_default().trim_end_matches('/')
    }

    /// Returns the folder with `prometheus.yml`, `rules.yml`, `data/` and `log`.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of the configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.dir.path().join("prometheus.yml")
    }

    /// Returns the process ID if the server is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Replaces the external labels in the configuration file. Takes effect with the next [`Prometheus::reload`].
    pub fn set_external_labels(&mut self, labels: &[(&str, &str)]) -> anyhow::Result<()> {
        self.builder.external_labels = labels.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        Ok(std::fs::write(self.config_file(), self.builder.yaml(self.dir.path()))?)
    }

    /// Reloads the configuration file.
    pub async fn reload(&self) -> anyhow::Result<()> {
        let response = reqwest::Client::new().post(format!("{}/-/reload", self.url())).send().await?;
        ensure!(response.status().is_success(), "reload: {}", response.text().await?);
        Ok(())
    }

    /// Kills the process (SIGKILL) and waits until it has ended.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Suspends the process (SIGSTOP): it accepts connections, but does not answer.
    pub async fn freeze(&self) -> anyhow::Result<()> {
        signal::send(self.child.as_ref(), "STOP").await
    }

    /// Resumes a suspended process.
    pub async fn thaw(&self) -> anyhow::Result<()> {
        signal::send(self.child.as_ref(), "CONT").await
    }

    /// Starts or restarts the server with its existing data and port, and waits until it is ready.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.kill().await?;
        self.spawn()?;
        let start = Instant::now();
        let log = self.dir.path().join("log");
        while start.elapsed() < TIMEOUT {
            if self.get("/-/ready").await.is_ok() {
                return Ok(());
            }
            if let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().ok().flatten()) {
                bail!("Prometheus ended with {status}: {}", std::fs::read_to_string(&log).unwrap_or_default());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bail!("Prometheus is not ready: {}", std::fs::read_to_string(&log).unwrap_or_default())
    }

    /// Starts the process without waiting until it is ready.
    fn spawn(&mut self) -> anyhow::Result<()> {
        let path = |name: &str| self.dir.path().join(name);
        let log = std::fs::File::create(path("log"))?;
        let mut binary = self.builder.version.binary("PROMETHEUS")?;
        if let Some(name) = &self.builder.process_name {
            // The kernel derives the process name from the path of the executable, so it is started through a symlink.
            let link = path(name);
            if !link.exists() {
                std::os::unix::fs::symlink(&binary, &link)?;
            }
            binary = link;
        }
        let (storage, mode) = match (self.builder.is_agent, self.builder.version) {
            (false, _) => ("tsdb", "--storage.tsdb.retention.time=100y"),
            (true, Version::Two) => ("agent", "--enable-feature=agent"),
            (true, Version::Three) => ("agent", "--agent"),
        };
        let is_replaced =
            self.builder.args.iter().any(|arg| arg.split('=').next() == mode.split('=').next() && storage == "tsdb");
        let child = Command::new(binary)
            .arg(format!("--config.file={}", path("prometheus.yml").display()))
            .arg(format!("--storage.{storage}.path={}", path("data").display()))
            .arg(format!("--web.listen-address={}", self.addr()))
            .arg("--web.enable-lifecycle")
            .args((!is_replaced).then_some(mode))
            .args(&self.builder.args)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .context("start Prometheus")?;
        self.child = Some(child);
        Ok(())
    }

    async fn get(&self, path: &str) -> anyhow::Result<String> {
        let client = reqwest::Client::builder().timeout(Duration::from_secs(30)).build()?;
        let response = client.get(format!("{}{path}", self.url())).send().await?;
        let status = response.status();
        let text = response.text().await?;
        ensure!(status.is_success(), "{path} returned {status}: {text}");
        Ok(text)
    }

    /// Sends a request to an API endpoint, such as `/api/v1/labels?match[]=up`, and returns `data` from the response.
    pub async fn api(&self, path_and_query: &str) -> anyhow::Result<Value> {
        let mut answer: Value = serde_json::from_str(&self.get(path_and_query).await?)?;
        Ok(answer["data"].take())
    }

    /// Evaluates an instant query at the current time or the given time in seconds, and returns `result` from the response.
    pub async fn query(&self, query: &str, time: Option<f64>) -> anyhow::Result<Value> {
        let mut url = reqwest::Url::parse(&format!("{}/api/v1/query", self.url()))?;
        url.query_pairs_mut().append_pair("query", query);
        if let Some(time) = time {
            url.query_pairs_mut().append_pair("time", &time.to_string());
        }
        let path = url.path().trim_start_matches(self.prefix());
        let query = url.query().unwrap_or_default();
        Ok(self.api(&format!("{path}?{query}")).await?["result"].take())
    }

    /// Waits until an instant query returns at least `series` results.
    pub async fn wait_for(&self, query: &str, series: usize) -> anyhow::Result<()> {
        let start = Instant::now();
        loop {
            let result = self.query(query, None).await?;
            if result.as_array().is_some_and(|found| found.len() >= series) {
                return Ok(());
            }
            ensure!(start.elapsed() < TIMEOUT, "{query} has no {series} results after {TIMEOUT:?}: {result}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let from = entry.as_ref().map(std::fs::DirEntry::path);
        let to = entry.as_ref().map(|e| to.join(e.file_name()));
        let (Ok(from), Ok(to)) = (from, to) else { continue };
        if from.is_dir() { copy(&from, &to)? } else { _ = std::fs::copy(&from, &to)? }
    }
    Ok(())
}
