//! The configuration reloader: renders Prometheus' configuration, and triggers a reload whenever a watched file has changed, until the
//! reload succeeds.
//!
//! Changes are detected by a hash of the names and contents of all watched files. File events and the watch interval only trigger the
//! check. Directories are watched instead of files, because Kubernetes updates a mounted ConfigMap by replacing a symlink next to the
//! files.

mod render;

use crate::config::{ReloadMethod, ReloaderFlags};
use crate::metrics::ReloaderMetrics;
use anyhow::{Context, bail};
use farview_bootstrap::CancellationToken;
use farview_model::error::with_causes;
use farview_prometheus::Prometheus;
use jiff::{SignedDuration, Timestamp};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use notify::{RecommendedWatcher, RecursiveMode, Watcher};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::mpsc;

/// Time to wait after a file event, because several files usually change together.
const SETTLE: Duration = Duration::from_secs(1);

/// Timeout for a reload. Prometheus responds when the reload is complete.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(60);
const SECOND: SignedDuration = SignedDuration::from_secs(1);

/// Watches and renders the configuration, and triggers reloads.
pub(crate) struct Reloader {
    pub(crate) prometheus: Prometheus,
    pub(crate) metrics: ReloaderMetrics,
    config_file: Option<PathBuf>,
    output_file: Option<PathBuf>,
    /// `None` derives the mode from that of the configuration file.
    output_mode: Option<u32>,
    rule_dirs: Vec<PathBuf>,
    watch_interval: Duration,
    retry_interval: Duration,
    method: ReloadMethod,
    process_name: String,
    /// Hash of the files at the last successful reload.
    applied: Option<[u8; 32]>,
}

impl Reloader {
    /// Creates the reloader. Returns `None` if there is nothing to watch.
    pub(crate) fn new(flags: &ReloaderFlags, prometheus: Prometheus, metrics: ReloaderMetrics) -> Option<Self> {
        let path = |text: &str| (!text.is_empty()).then(|| PathBuf::from(text));
        let this = Self {
            prometheus,
            metrics,
            config_file: path(&flags.config_file),
            output_file: path(&flags.envsubst_file),
            output_mode: flags.envsubst_mode.map(|mode| mode.0),
            rule_dirs: flags.rule_dirs.clone(),
            watch_interval: flags.watch_interval.into(),
            retry_interval: flags.retry_interval.into(),
            method: flags.method,
            process_name: flags.process_name.clone(),
            applied: None,
        };
        (this.config_file.is_some() || !this.rule_dirs.is_empty()).then_some(this)
    }

    /// Runs until `stop` is cancelled. Failures are logged, counted and retried.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> anyhow::Result<()> {
        let (events, mut changed) = mpsc::channel(1);
        let _watcher = self.watch(events);
        loop {
            let wait = match self.apply().await {
                Ok(()) if self.watch_interval.is_zero() => return Ok(()),
                Ok(()) => self.watch_interval,
                Err(error) => {
                    tracing::error!(error = with_causes(error.as_ref()), "cannot apply the configuration, retrying");
                    self.retry_interval
                }
            };
            tokio::select! {
                () = stop.cancelled() => return Ok(()),
                () = tokio::time::sleep(wait) => {}
                Some(()) = changed.recv() => {
                    self.metrics.watch_events.inc();
                    tokio::time::sleep(SETTLE).await;
                    while changed.try_recv().is_ok() {}
                }
            }
        }
    }

    fn watch(&self, events: mpsc::Sender<()>) -> Option<RecommendedWatcher> {
        if self.watch_interval.is_zero() {
            return None;
        }
        let errors = self.metrics.watch_errors.clone();
        let on_event = move |event: notify::Result<notify::Event>| match event {
            Ok(event) if event.kind.is_access() => {}
            // If the channel is full, a check is already pending.
            Ok(_) => drop(events.try_send(())),
            Err(error) => {
                errors.inc();
                tracing::warn!(%error, "error while watching files");
            }
        };
        let mut watcher = match notify::recommended_watcher(on_event) {
            Ok(watcher) => watcher,
            Err(error) => {
                self.metrics.watch_errors.inc();
                tracing::warn!(%error, "files cannot be watched, checking them every {:?} instead", self.watch_interval);
                return None;
            }
        };
        let parent = self.config_file.as_deref().and_then(Path::parent).map(Path::to_path_buf);
        // Rule files may be in subdirectories.
        let mut dirs: BTreeMap<PathBuf, RecursiveMode> = BTreeMap::new();
        dirs.extend(parent.map(|dir| (dir, RecursiveMode::NonRecursive)));
        dirs.extend(self.rule_dirs.iter().map(|dir| (dir.clone(), RecursiveMode::Recursive)));
        for (dir, depth) in dirs {
            let dir = if dir.as_os_str().is_empty() { PathBuf::from(".") } else { dir };
            match watcher.watch(&dir, depth) {
                Ok(()) => drop(self.metrics.watches.inc()),
                Err(error) => {
                    self.metrics.watch_errors.inc();
                    tracing::warn!(%error, dir = %dir.display(), "cannot watch a directory");
                }
            }
        }
        Some(watcher)
    }

    /// Renders the configuration, and triggers a reload if a watched file has changed since the last successful one.
    async fn apply(&mut self) -> anyhow::Result<()> {
        self.metrics.applies.inc();
        let hash = self.render().inspect_err(|_| {
            self.metrics.apply_failures.inc();
        })?;
        if self.applied == Some(hash) {
            return Ok(());
        }
        self.metrics.reloads.inc();
        match self.reload().await {
            Ok(()) => {
                self.applied = Some(hash);
                self.metrics.reloaded(true);
                tracing::info!(hash = hex::encode(&hash[..8]), "Prometheus has reloaded its configuration");
                Ok(())
            }
            Err(error) => {
                // A return to the previous files needs a reload too. Prometheus reports the failure until then.
                self.applied = None;
                self.metrics.reload_failures.inc();
                self.metrics.reloaded(false);
                Err(error.context("reload"))
            }
        }
    }

    /// Writes the rendered configuration, if an output file is set, and returns the hash of all watched files.
    fn render(&self) -> anyhow::Result<[u8; 32]> {
        let mut hash = Sha256::new();
        let mut add = |name: &str, content: &[u8]| {
            hash.update((name.len() as u64).to_be_bytes());
            hash.update(name);
            hash.update((content.len() as u64).to_be_bytes());
            hash.update(content);
        };
        if let Some(path) = &self.config_file {
            let raw = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
            let content = match &self.output_file {
                None => raw,
                Some(output) => {
                    let origin = path.display().to_string();
                    let plain = render::text(raw).with_context(|| origin.clone())?;
                    let lookup = |name: &str| std::env::var(name).ok();
                    let rendered = farview_config::expand_env(&plain, &origin, lookup).inspect_err(|_| {
                        self.metrics.expansion_errors.inc();
                    })?;
                    let mode = self.output_mode.map_or_else(|| render::default_mode(path), Ok)?;
                    farview_mapped::replace_synced(output, rendered.as_bytes(), mode)
                        .with_context(|| format!("write {}", output.display()))?;
                    rendered.into_bytes()
                }
            };
            add(&path.to_string_lossy(), &content);
        }
        for dir in &self.rule_dirs {
            for path in render::files_below(dir)? {
                let content = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
                add(&path.to_string_lossy(), &content);
            }
        }
        Ok(hash.finalize().into())
    }

    async fn reload(&self) -> anyhow::Result<()> {
        match self.method {
            ReloadMethod::Http => Ok(self.prometheus.reload(None, RELOAD_TIMEOUT).await?),
            ReloadMethod::Signal => self.reload_by_signal().await,
        }
    }

    /// Sends SIGHUP and waits until Prometheus reports a new reload.
    async fn reload_by_signal(&self) -> anyhow::Result<()> {
        let before = self.prometheus.runtime_info(RELOAD_TIMEOUT).await?.last_config_time;
        // Prometheus reports the time of the last reload in whole seconds. Wait until that second is over, so that the new time differs.
        if let Ok(second) = before.parse::<Timestamp>() {
            let age = Timestamp::now().duration_since(second);
            tokio::time::sleep((SECOND - age).clamp(SignedDuration::ZERO, SECOND).unsigned_abs()).await;
        }
        let pid = render::find_process(&self.process_name).with_context(|| {
            format!(
                "no process with the name {:?}; in Kubernetes, the pod needs shareProcessNamespace",
                self.process_name
            )
        })?;
        kill(Pid::from_raw(pid), Signal::SIGHUP).with_context(|| format!("cannot send SIGHUP to process {pid}"))?;
        let deadline = tokio::time::Instant::now() + RELOAD_TIMEOUT;
        loop {
            let info = self.prometheus.runtime_info(RELOAD_TIMEOUT).await?;
            if info.last_config_time != before && info.reload_config_success {
                return Ok(());
            }
            if !info.reload_config_success {
                bail!("Prometheus rejected the configuration; see its log for the reason");
            }
            if tokio::time::Instant::now() > deadline {
                bail!("Prometheus has not reloaded its configuration within {RELOAD_TIMEOUT:?} after SIGHUP");
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
