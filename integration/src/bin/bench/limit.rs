//! Enforces the memory limits of the manifests, without the rights that a cgroup needs.
//!
//! A service learns its limit from `--farview.memory-limit`, and is killed when its anonymous memory passes it. Mapped files do not count,
//! because the kernel would drop their pages first.

use crate::usage;
use anyhow::{Context, ensure};
use farview_integration::Farview;
use std::time::Duration;
use tokio::sync::watch;

/// A service with the memory limit and the flags for memory that it has in `kustomize/base`.
pub(crate) struct Limit {
    mib: f64,
    pub(crate) flags: Vec<String>,
}

/// Watches a process until it is dropped.
pub(crate) struct Guard {
    name: String,
    limit: f64,
    /// The peak memory in MiB, and the CPU time in seconds.
    used: watch::Receiver<[f64; 2]>,
}

impl Limit {
    /// Reads a manifest below `kustomize/base`.
    pub(crate) fn of(manifest: &str) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(format!("kustomize/base/{manifest}.yaml"))?;
        let limit = text.split_once("limits: {memory: ").and_then(|(_, rest)| rest.split_once('}'));
        let limit = limit.with_context(|| format!("{manifest} has no memory limit"))?.0;
        let mib = limit.trim_end_matches(char::is_alphabetic).parse::<f64>()?
            * if limit.ends_with("Gi") { 1_024.0 } else { 1.0 };
        let sizes = text.split_whitespace().filter(|word| word.starts_with("--") && word.ends_with("iB"));
        Ok(Self { mib, flags: sizes.map(str::to_owned).chain([format!("--farview.memory-limit={limit}B")]).collect() })
    }

    pub(crate) fn enforce(&self, name: &str, process: &Farview) -> anyhow::Result<Guard> {
        let pid = process.pid().context("the process has ended")?;
        let limit = self.mib;
        let (report, used) = watch::channel([0.0; 2]);
        std::thread::spawn(move || {
            let mut peak = 0.0_f64;
            while let Some((memory, cpu)) = usage::anonymous_memory(pid).zip(usage::cpu(&[pid]).ok()) {
                peak = peak.max(memory);
                if report.send([peak, cpu]).is_err() {
                    return;
                }
                if peak > limit {
                    eprintln!("process {pid} is killed at {peak:.0} MiB");
                    return drop(std::process::Command::new("kill").args(["-KILL", &pid.to_string()]).status());
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        Ok(Guard { name: name.to_owned(), limit, used })
    }
}

impl Guard {
    /// Waits until the process has ended.
    pub(crate) async fn ended(&mut self) {
        while self.used.changed().await.is_ok() {}
    }

    /// Returns the name, and the limit, the peak memory and the CPU time. Fails if the process was killed.
    pub(crate) fn finish(self) -> anyhow::Result<(String, [f64; 3])> {
        let [peak, cpu] = *self.used.borrow();
        ensure!(peak <= self.limit, "{} has passed its limit of {} MiB", self.name, self.limit);
        Ok((self.name, [self.limit, peak, cpu]))
    }
}
