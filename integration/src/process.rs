//! Runs a `farview` process.

use anyhow::{Context, bail};
use farview_testkit::signal;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::process::{Child, Command};

/// Maximum time for a process to become ready or to end.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum time to wait for the expected response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between the queries that a test sends continuously. It leaves CPU time for the services.
pub const QUERY_PAUSE: Duration = Duration::from_millis(50);

/// Returns the `farview` binary: `$FARVIEW_BINARY`, or the one built next to the running test.
///
/// # Errors
/// If there is none.
pub fn binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("FARVIEW_BINARY") {
        return Ok(path.into());
    }
    let exe = std::env::current_exe()?;
    let beside = exe.ancestors().skip(1).map(|dir| dir.join("farview")).find(|path| path.is_file());
    beside.context("no farview binary found; build it with `cargo build -p farview`")
}

/// Returns the arguments that start a service.
fn arguments(service: &str, (http, grpc): (SocketAddr, SocketAddr), args: &[String]) -> Vec<String> {
    let mut all = vec![service.to_owned(), format!("--http-address={http}"), format!("--grpc-address={grpc}")];
    all.extend_from_slice(args);
    all
}

/// A running `farview` process. Dropping it kills the process.
#[derive(Debug)]
pub struct Farview {
    name: String,
    child: Option<Child>,
    binary: PathBuf,
    args: Vec<String>,
    environment: BTreeMap<String, String>,
    log: PathBuf,
    /// Address of the HTTP server.
    pub http: SocketAddr,
    /// Address of the gRPC server.
    pub grpc: SocketAddr,
}

impl Farview {
    /// Starts a service with the given addresses. Its output goes to `<name>.log` in `dir`.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start(
        binary: &Path,
        dir: &Path,
        name: &str,
        service: &str,
        (http, grpc): (SocketAddr, SocketAddr),
        args: &[String],
    ) -> anyhow::Result<Self> {
        Self::start_as(binary, dir, name, (http, grpc), arguments(service, (http, grpc), args), BTreeMap::new())
    }

    /// Starts a service that cannot write files of more than `blocks` blocks of 512 bytes, which simulates a full disk. This includes its log.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_with_full_disk(
        dir: &Path,
        name: &str,
        service: &str,
        addresses: (SocketAddr, SocketAddr),
        args: &[String],
        blocks: u32,
    ) -> anyhow::Result<Self> {
        let limited = format!("trap '' XFSZ; ulimit -f {blocks}; exec \"$0\" \"$@\"");
        let mut all = vec!["-c".to_owned(), limited, binary()?.display().to_string()];
        all.extend(arguments(service, addresses, args));
        Self::start_as(Path::new("/bin/sh"), dir, name, addresses, all, BTreeMap::new())
    }

    /// Starts any program that serves at these addresses, with all of its arguments and additional environment variables.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_as(
        binary: &Path,
        dir: &Path,
        name: &str,
        (http, grpc): (SocketAddr, SocketAddr),
        args: Vec<String>,
        environment: BTreeMap<String, String>,
    ) -> anyhow::Result<Self> {
        let log = dir.join(format!("{name}.log"));
        let name = name.to_owned();
        let binary = binary.to_owned();
        let mut this = Self { name, child: None, binary, args, environment, log, http, grpc };
        this.restart()?;
        Ok(this)
    }

    /// Starts the process again with the same arguments.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn restart(&mut self) -> anyhow::Result<()> {
        let log = std::fs::File::options().create(true).append(true).open(&self.log)?;
        // Tests must not share the default `--data-dir`. The demo and the benchmarks use relative paths.
        let own_folder = self.log.parent().filter(|dir| dir.is_absolute() && self.binary.is_absolute());
        let child = Command::new(&self.binary)
            .current_dir(own_folder.unwrap_or(Path::new(".")))
            .args(&self.args)
            // Tests and benchmarks repeat queries to examine their evaluation. Those of the cache set the flag.
            .envs(["FARVIEW_QUERY_QUERY_CACHE_SIZE", "FARVIEW_ALL_QUERY_CACHE_SIZE"].map(|name| (name, "0")))
            .envs(&self.environment)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        self.child = Some(child);
        Ok(())
    }

    /// Returns the name of the process, which is also the name of its log file.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the process ID, if the process is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Returns the base URL of the HTTP API.
    pub fn url(&self) -> String {
        format!("http://{}", self.http)
    }

    /// Returns the log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Kills the process.
    ///
    /// # Errors
    /// If the process is not running.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        let mut child = self.child.take().with_context(|| format!("{} is not running", self.name))?;
        child.kill().await?;
        Ok(())
    }

    /// Waits until the process exits. The timeout does not apply to a compactor while it creates blocks.
    ///
    /// # Errors
    /// If the process is not running, or does not exit in time. The error includes the log.
    pub async fn ended(&mut self) -> anyhow::Result<()> {
        let mut child = self.child.take().with_context(|| format!("{} is not running", self.name))?;
        let mut created = 0;
        loop {
            if let Ok(status) = tokio::time::timeout(TIMEOUT, child.wait()).await {
                return Ok(status.map(drop)?);
            }
            let log = self.log();
            let before = std::mem::replace(&mut created, log.matches("msg=\"created a ").count());
            anyhow::ensure!(created > before, "{} is still running after {TIMEOUT:?}:\n{log}", self.name);
        }
    }

    /// Sends a signal: `STOP`, `CONT` or `TERM`.
    ///
    /// # Errors
    /// If the process is not running.
    pub async fn signal(&self, signal: &str) -> anyhow::Result<()> {
        signal::send(self.child.as_ref(), signal).await.with_context(|| self.name.clone())
    }

    /// Waits until the process reports that it is ready.
    ///
    /// # Errors
    /// If it exits before, or does not become ready in time. The error includes the log.
    pub async fn ready(&mut self) -> anyhow::Result<()> {
        let url = format!("{}/-/ready", self.url());
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            if let Some(child) = &mut self.child
                && let Some(status) = child.try_wait()?
            {
                bail!("{} exited with {status}:\n{}", self.name, self.log());
            }
            let answer = http().get(&url).send().await;
            if answer.is_ok_and(|answer| answer.status().is_success()) {
                return Ok(());
            }
            if tokio::time::Instant::now() > deadline {
                bail!("{} is not ready after {TIMEOUT:?}:\n{}", self.name, self.log());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Sends a GET request to the HTTP API.
    ///
    /// # Errors
    /// If there is no response, or its body is not valid JSON.
    pub async fn get(&self, path: &str, params: &[(&str, &str)]) -> anyhow::Result<Answer> {
        Answer::get(&self.url(), path, params).await
    }

    /// Returns the value of a metric, summed over the label sets that contain the text `label`.
    ///
    /// # Errors
    /// If there is no response.
    pub async fn metric(&self, name: &str, label: &str) -> anyhow::Result<f64> {
        let text = http().get(format!("{}/metrics", self.url())).send().await?.text().await?;
        let values = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name) && line.contains(label));
        Ok(values.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum())
    }

    /// Evaluates an instant query.
    ///
    /// # Errors
    /// As [`Farview::get`].
    pub async fn query(&self, query: &str, params: &[(&str, &str)]) -> anyhow::Result<Answer> {
        let mut all = vec![("query", query)];
        all.extend_from_slice(params);
        self.get("/api/v1/query", &all).await
    }

    /// Repeats an instant query until `wanted` accepts the response. `what` describes the expected response. `wanted` may panic if a
    /// response must never occur.
    ///
    /// # Errors
    /// As [`Farview::get`], or if there is no expected response within a minute. The error includes the last response and the log.
    pub async fn until(
        &self,
        query: &str,
        params: &[(&str, &str)],
        what: &str,
        wanted: impl Fn(&Answer) -> bool,
    ) -> anyhow::Result<Answer> {
        let deadline = tokio::time::Instant::now() + RESPONSE_TIMEOUT;
        loop {
            let answer = self.query(query, params).await?;
            if wanted(&answer) {
                return Ok(answer);
            }
            if tokio::time::Instant::now() > deadline {
                bail!(
                    "timed out after {RESPONSE_TIMEOUT:?} waiting for {what}; last response: {answer:?}\n{}",
                    self.log()
                );
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Returns a client for requests without TLS. Each request has its own connection.
///
/// Loading the root certificates for a new client takes long in a debug build.
pub fn http() -> &'static reqwest::Client {
    static CLIENT: LazyLock<reqwest::Client> = LazyLock::new(|| {
        let client = reqwest::Client::builder().tls_certs_only([]).pool_max_idle_per_host(0).build();
        client.expect("the settings are valid")
    });
    &CLIENT
}

/// A response of the HTTP API.
#[derive(Debug, Clone)]
pub struct Answer {
    /// The status code.
    pub status: u16,
    /// The body.
    pub json: Value,
    /// The header `X-Farview-Complete`.
    pub complete: Option<String>,
}

impl Answer {
    /// Sends a GET request to an HTTP API.
    ///
    /// # Errors
    /// As [`Farview::get`].
    pub async fn get(url: &str, path: &str, params: &[(&str, &str)]) -> anyhow::Result<Self> {
        let response = http().get(format!("{url}{path}")).query(params).send().await?;
        let status = response.status().as_u16();
        let complete =
            response.headers().get("x-farview-complete").and_then(|value| value.to_str().ok()).map(str::to_owned);
        let text = response.text().await?;
        let json = serde_json::from_str(&text).with_context(|| format!("{path} answered {status}: {text}"))?;
        Ok(Self { status, json, complete })
    }

    /// Returns the labels and the value of each series in an instant vector, sorted by the labels. The order in the answer depends on the
    /// endpoints that have evaluated it.
    pub fn vector(&self) -> Vec<(Value, String)> {
        let result = self.json["data"]["result"].as_array().cloned().unwrap_or_default();
        let value = |series: &Value| series["value"][1].as_str().unwrap_or_default().to_owned();
        let mut vector: Vec<_> = result.iter().map(|series| (series["metric"].clone(), value(series))).collect();
        vector.sort_by_cached_key(|(labels, _)| labels.to_string());
        vector
    }

    /// Returns the warnings.
    pub fn warnings(&self) -> Vec<String> {
        let list = self.json["warnings"].as_array().cloned().unwrap_or_default();
        list.iter().filter_map(|text| text.as_str().map(str::to_owned)).collect()
    }

    /// Returns the infos.
    pub fn infos(&self) -> Vec<String> {
        let list = self.json["infos"].as_array().cloned().unwrap_or_default();
        list.iter().filter_map(|text| text.as_str().map(str::to_owned)).collect()
    }

    /// Returns whether the response is marked as complete.
    pub fn is_complete(&self) -> bool {
        self.complete.as_deref() == Some("true")
    }
}
