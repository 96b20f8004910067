//! Third-party implementations of object stores: Azurite for Azure, moto as a second S3.
//!
//! `$FARVIEW_AZURITE` is the path of the program. `$FARVIEW_MOTO` is the folder with the Python packages.

use crate::tls::Identity;
use anyhow::{Context as _, bail};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

/// Maximum time for a server to start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The default account of Azurite.
pub const AZURE_ACCOUNT: &str = "devstoreaccount1";
/// The key of this account, as published in the documentation of Azurite.
pub const AZURE_KEY: &str = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// A running server, which is killed when this is dropped.
#[derive(Debug)]
pub struct Cloud {
    address: SocketAddr,
    _child: Child,
    _folder: tempfile::TempDir,
}

impl Cloud {
    /// Starts Azurite, with TLS if a certificate is given.
    ///
    /// # Errors
    /// Fails if Azurite is not installed or does not start. The error includes its output.
    pub async fn azurite(identity: Option<&Identity>) -> anyhow::Result<Self> {
        let mut command = Command::new(tool("FARVIEW_AZURITE")?);
        command.args(["--blobPort", "0", "--inMemoryPersistence", "--skipApiVersionCheck", "--disableTelemetry"]);
        Self::start(command, ["--cert", "--key"], identity).await
    }

    /// Starts moto, with TLS if a certificate is given.
    ///
    /// # Errors
    /// The same as for [`Cloud::azurite`].
    pub async fn moto(identity: Option<&Identity>) -> anyhow::Result<Self> {
        let mut command = Command::new("python3");
        command.env("PYTHONPATH", tool("FARVIEW_MOTO")?).env("PYTHONUNBUFFERED", "1");
        // Without stored bytecode, each start takes seconds.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        command.args(["-m", "moto.server", "-H", "127.0.0.1", "-p", "0"]);
        Self::start(command, ["-c", "-k"], identity).await
    }

    async fn start(mut command: Command, flags: [&str; 2], identity: Option<&Identity>) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        if let Some(identity) = identity {
            for (flag, (name, pem)) in flags.into_iter().zip([("cert", &identity.cert), ("key", &identity.key)]) {
                std::fs::write(folder.path().join(name), pem)?;
                command.arg(flag).arg(folder.path().join(name));
            }
        }
        let path = folder.path().join("log");
        let log = std::fs::File::create(&path)?;
        let mut child = command
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("start {command:?}"))?;
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT {
            let said = std::fs::read_to_string(&path).unwrap_or_default();
            if let Some(address) = listening(&said) {
                return Ok(Self { address, _child: child, _folder: folder });
            }
            if let Some(status) = child.try_wait()? {
                bail!("{command:?} ended with {status}: {said}");
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bail!("{command:?} does not listen: {}", std::fs::read_to_string(&path).unwrap_or_default())
    }

    /// Returns the address of the server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn tool(variable: &str) -> anyhow::Result<PathBuf> {
    let path = std::env::var_os(variable).map(PathBuf::from).filter(|path| path.exists());
    path.with_context(|| format!("{variable} is not set to an existing path; `./justw test` sets it"))
}

/// Finds the address in the output of a server: `Running on http://127.0.0.1:37511`. Both servers first print port 0.
fn listening(said: &str) -> Option<SocketAddr> {
    let addresses = said.split("://").skip(1).filter_map(|rest| rest.split_whitespace().next()?.parse().ok());
    addresses.into_iter().find(|address: &SocketAddr| address.port() != 0)
}
