//! Memcached and Redis servers on free ports. The binaries are `$FARVIEW_MEMCACHED` and `$FARVIEW_REDIS`, by default those installed on the system.

use crate::{ports, signal};
use anyhow::{Context as _, bail, ensure};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// Maximum time for a server to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct CacheServer {
    program: PathBuf,
    args: Vec<String>,
    address: SocketAddr,
    child: Option<Child>,
}

fn program(variable: &str, name: &str) -> anyhow::Result<PathBuf> {
    let machine = Path::new("/usr/bin").join(name);
    let found = std::env::var_os(variable).map_or(machine, PathBuf::from);
    ensure!(found.is_file(), "{name} is not installed: set {variable}");
    Ok(found)
}

impl CacheServer {
    /// Starts memcached with 64 MB of memory.
    ///
    /// # Errors
    /// Fails if memcached is not installed or does not start.
    pub async fn memcached() -> anyhow::Result<Self> {
        let args = ["-u", "nobody", "-l", "127.0.0.1", "-p"];
        Self::start(program("FARVIEW_MEMCACHED", "memcached")?, &args).await
    }

    /// Starts Redis without persistence and with additional arguments.
    ///
    /// # Errors
    /// Fails if Redis is not installed or does not start.
    pub async fn redis(args: &[&str]) -> anyhow::Result<Self> {
        let own = ["--bind", "127.0.0.1", "--save", "", "--appendonly", "no"];
        let port =
            if args.contains(&"--tls-cert-file") { ["--port", "0", "--tls-port"].as_slice() } else { &["--port"] };
        let args: Vec<&str> = own.iter().chain(args).chain(port).copied().collect();
        Self::start(program("FARVIEW_REDIS", "redis-server")?, &args).await
    }

    /// Starts a Redis cluster. Each server writes its cluster configuration to a file in `folder`.
    ///
    /// # Errors
    /// Fails if Redis is not installed or the servers do not form a cluster.
    pub async fn redis_cluster(servers: u16, folder: &Path) -> anyhow::Result<Vec<Self>> {
        const SLOTS: u16 = 16_384;
        let mut all: Vec<Self> = Vec::new();
        for number in 0..servers {
            let file = folder.join(number.to_string()).display().to_string();
            let bus = ports::free()?.port();
            let server =
                ["--cluster-enabled", "yes", "--cluster-config-file", &file, "--cluster-port", &bus.to_string()];
            let server = Self::redis(&server).await?;
            let first = SLOTS / servers * number;
            let end = if number + 1 == servers { SLOTS } else { SLOTS / servers * (number + 1) };
            server.send_command(&format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1)).await?;
            if let Some(other) = all.first() {
                other.send_command(&format!("CLUSTER MEET 127.0.0.1 {} {bus}", server.address.port())).await?;
            }
            all.push(server);
        }
        for server in &all {
            let start = Instant::now();
            while !server.send_command("CLUSTER INFO").await?.contains("cluster_state:ok") {
                ensure!(start.elapsed() < START_TIMEOUT, "the Redis servers do not form a cluster");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }
        Ok(all)
    }

    /// Sends a command to Redis and returns the beginning of the response.
    async fn send_command(&self, line: &str) -> anyhow::Result<String> {
        let mut socket = TcpStream::connect(self.address).await?;
        socket.write_all(format!("{line}\r\n").as_bytes()).await?;
        let mut answer = vec![0; 4096];
        let len = socket.read(&mut answer).await?;
        let answer = String::from_utf8_lossy(&answer[..len]).into_owned();
        ensure!(!answer.starts_with('-'), "{line}: {answer}");
        Ok(answer)
    }

    /// Starts a Redis Sentinel with a configuration file, which it modifies.
    ///
    /// # Errors
    /// Fails if Redis is not installed or does not start.
    pub async fn sentinel(config: &Path) -> anyhow::Result<Self> {
        let config = config.display().to_string();
        let args = [&config, "--sentinel", "--bind", "127.0.0.1", "--port"];
        Self::start(program("FARVIEW_REDIS", "redis-server")?, &args).await
    }

    /// Starts a program with a free port as its last argument.
    async fn start(program: PathBuf, args: &[&str]) -> anyhow::Result<Self> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        let mut server = Self { program, args, address: ports::free()?, child: None };
        server.restart().await?;
        Ok(server)
    }

    /// Returns the address, which stays the same after a restart.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Kills the process and waits until it has ended.
    pub async fn kill(&mut self) -> anyhow::Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Suspends the process: it accepts connections, but does not answer.
    pub async fn freeze(&self) -> anyhow::Result<()> {
        signal::send(self.child.as_ref(), "STOP").await
    }

    /// Resumes a suspended process.
    pub async fn thaw(&self) -> anyhow::Result<()> {
        signal::send(self.child.as_ref(), "CONT").await
    }

    /// Starts or restarts the server, without data.
    ///
    /// # Errors
    /// Fails if the server does not accept connections in time.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.kill().await?;
        // If the program was unpacked instead of installed, its libraries are in a folder next to it.
        let libraries = self.program.parent().map(|bin| bin.join("../lib")).unwrap_or_default();
        let child = Command::new(&self.program)
            .args(&self.args)
            .arg(self.address.port().to_string())
            .env("LD_LIBRARY_PATH", libraries)
            .current_dir(std::env::temp_dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("start {}", self.program.display()))?;
        let child = self.child.insert(child);
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            if let Some(status) = child.try_wait()? {
                bail!("{} ended with {status}", self.program.display());
            }
            if TcpStream::connect(self.address).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        bail!("{} does not listen at {}", self.program.display(), self.address)
    }
}
