//! TLS configurations that are reloaded when their files change.

use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use rustls::{ClientConfig, ServerConfig};

use super::files::{Pem, TlsClientFiles, TlsServerFiles};
use crate::Error;

/// Interval between checks of the files.
pub const POLL: Duration = Duration::from_secs(10);

/// A rustls configuration that is reloaded when its files change, until it is dropped.
pub struct Reloading<C> {
    current: ArcSwap<C>,
    state: Arc<TlsState>,
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<C, Error> + Send + Sync>,
    certificate: Option<Pem>,
    last_contents: Mutex<Vec<Option<Vec<u8>>>>,
}

/// The state of a reloading configuration, for metrics.
#[derive(Debug, Default)]
pub struct TlsState {
    not_after: AtomicI64,
    reloads: AtomicU64,
    failures: AtomicU64,
    failing: AtomicBool,
    last_success: AtomicI64,
}

impl TlsState {
    /// Returns the expiry time of the current certificate in seconds since the Unix epoch, or `None` if there is no certificate.
    pub fn not_after(&self) -> Option<i64> {
        Some(self.not_after.load(Ordering::Relaxed)).filter(|t| *t != 0)
    }

    /// Returns the number of successful reloads.
    pub fn reloads(&self) -> u64 {
        self.reloads.load(Ordering::Relaxed)
    }

    /// Returns the number of failed reloads.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Returns whether the last change of the files was loaded successfully.
    pub fn is_current(&self) -> bool {
        !self.failing.load(Ordering::Relaxed)
    }

    /// Returns the time of the last successful load, in seconds since the Unix epoch.
    pub fn last_success(&self) -> i64 {
        self.last_success.load(Ordering::Relaxed)
    }
}

impl TlsServerFiles {
    /// Loads the files and watches them. Needs a Tokio runtime.
    pub fn watch(self) -> Result<Arc<Reloading<ServerConfig>>, Error> {
        Reloading::start(self.files(), Some(self.cert.clone()), move || self.load())
    }
}

impl TlsClientFiles {
    /// Loads the files and watches them. Needs a Tokio runtime if there are files.
    pub fn watch(self) -> Result<Arc<Reloading<ClientConfig>>, Error> {
        Reloading::start(self.files(), self.cert.clone(), move || self.load())
    }
}

impl<C: Send + Sync + 'static> Reloading<C> {
    fn start(
        files: Vec<PathBuf>,
        certificate: Option<Pem>,
        load: impl Fn() -> Result<C, Error> + Send + Sync + 'static,
    ) -> Result<Arc<Self>, Error> {
        // The contents are recorded before loading, so that a change in between is detected by the next check.
        let last_contents = contents(&files);
        let this = Arc::new(Self {
            current: ArcSwap::from_pointee(load()?),
            state: Arc::default(),
            files,
            load: Box::new(load),
            certificate,
            last_contents: Mutex::new(last_contents),
        });
        this.record_load();
        if this.files.is_empty() {
            return Ok(this);
        }
        let weak = Arc::downgrade(&this);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL).await;
                let Some(this) = weak.upgrade() else { return };
                // If the check panics or the runtime shuts down, watching ends and the current configuration stays in use.
                if tokio::task::spawn_blocking(move || this.refresh()).await.is_err() {
                    return;
                }
            }
        });
        Ok(this)
    }

    /// Returns the configuration for the next handshake.
    pub fn current(&self) -> Arc<C> {
        self.current.load_full()
    }

    /// Returns the state for metrics.
    pub fn state(&self) -> Arc<TlsState> {
        Arc::clone(&self.state)
    }

    /// Checks the files immediately, as the background task does every [`POLL`]. Returns whether the configuration changed. Blocks on file I/O.
    pub fn refresh(&self) -> bool {
        let now = contents(&self.files);
        let mut last_contents = self.last_contents.lock();
        if *last_contents == now {
            return false;
        }
        *last_contents = now;
        match (self.load)() {
            Ok(config) => {
                self.current.store(Arc::new(config));
                self.record_load();
                self.state.reloads.fetch_add(1, Ordering::Relaxed);
                self.state.failing.store(false, Ordering::Relaxed);
                tracing::info!(files = ?self.files, "reloaded TLS files");
                true
            }
            Err(error) => {
                self.state.failures.fetch_add(1, Ordering::Relaxed);
                self.state.failing.store(true, Ordering::Relaxed);
                tracing::warn!(error = %error, "failed to reload TLS files, keeping the previous ones");
                false
            }
        }
    }

    fn record_load(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
        self.state.last_success.store(i64::try_from(now).unwrap_or(i64::MAX), Ordering::Relaxed);
        let not_after = self.certificate.as_ref().and_then(|certificate| {
            let chain = certificate.certificates().ok()?;
            let (_, certificate) = x509_parser::parse_x509_certificate(chain.first()?).ok()?;
            Some(certificate.validity().not_after.timestamp())
        });
        self.state.not_after.store(not_after.unwrap_or(0), Ordering::Relaxed);
    }
}

impl<C> std::fmt::Debug for Reloading<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reloading").field("files", &self.files).finish_non_exhaustive()
    }
}

type Make<T> = dyn Fn(&ClientConfig) -> Result<T, Error> + Send + Sync;

/// Clients that accept a TLS configuration only when they are created. They are created again when its files change.
pub struct Clients<T> {
    files: Arc<Reloading<ClientConfig>>,
    make: Box<Make<T>>,
    made: ArcSwap<(Arc<ClientConfig>, T)>,
}

impl<T: Clone> Clients<T> {
    /// Creates the initial clients.
    ///
    /// # Errors
    /// The error of `make`.
    pub fn new(
        files: Arc<Reloading<ClientConfig>>,
        make: impl Fn(&ClientConfig) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let config = files.current();
        let made = ArcSwap::from_pointee((Arc::clone(&config), make(&config)?));
        Ok(Self { files, make: Box::new(make), made })
    }

    /// Returns the clients for the next request.
    pub fn current(&self) -> T {
        let config = self.files.current();
        let made = self.made.load();
        if Arc::ptr_eq(&made.0, &config) {
            return made.1.clone();
        }
        match (self.make)(&config) {
            Ok(clients) => {
                self.made.store(Arc::new((config, clients.clone())));
                clients
            }
            Err(error) => {
                tracing::warn!(%error, "failed to apply new TLS files, keeping the previous clients");
                made.1.clone()
            }
        }
    }
}

impl<T> std::fmt::Debug for Clients<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Clients").field("files", &self.files).finish_non_exhaustive()
    }
}

/// Returns the contents of the files. Modification times are not sufficient: a symlink can change to an older file, and
/// some file systems have coarse timestamps.
fn contents(files: &[PathBuf]) -> Vec<Option<Vec<u8>>> {
    files.iter().map(|path| std::fs::read(path).ok()).collect()
}
