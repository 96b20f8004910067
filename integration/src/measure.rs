//! Reads the resource usage of a process from `/proc`, and measures queries.

use anyhow::Context;
use std::time::{Duration, Instant};

/// A query and the processes that answer it.
#[derive(Debug)]
pub struct Asked<'a> {
    /// URL of the query, without the parameters.
    pub url: String,
    /// The parameters.
    pub params: &'a [(&'a str, String)],
    /// IDs of the processes.
    pub pids: Vec<u32>,
}

impl Asked<'_> {
    /// Sends the query `times` times, bypassing the result cache. Returns the last response, and the mean CPU time and duration in seconds.
    ///
    /// # Errors
    /// If the query fails, its answer is incomplete, or a process has ended.
    pub async fn measure(&self, times: u32) -> anyhow::Result<(Vec<u8>, [f64; 2])> {
        let client = reqwest::Client::builder().timeout(Duration::from_secs(600)).build()?;
        let used = || self.pids.iter().map(|pid| cpu(*pid)).sum::<anyhow::Result<f64>>();
        let (mut body, before, began) = (Vec::new(), used()?, Instant::now());
        for _ in 0..times {
            let response = client.get(&self.url).header("Cache-Control", "no-store").query(self.params).send().await?;
            let is_complete = response.headers().get("x-farview-complete").is_none_or(|value| value == "true");
            let status = response.status();
            body = response.bytes().await?.into();
            let text = String::from_utf8_lossy(&body[body.len().saturating_sub(500)..]);
            anyhow::ensure!(status.is_success() && is_complete, "{status}: {text}");
        }
        let took = began.elapsed().as_secs_f64();
        Ok((body, [used()? - before, took].map(|all| all / f64::from(times))))
    }

    /// Returns the peak memory of each process since the last call, in MiB.
    ///
    /// # Errors
    /// If a process has ended.
    pub fn take_peaks(&self) -> anyhow::Result<Vec<f64>> {
        let peaks = self.pids.iter().map(|pid| peak_rss(*pid)).collect();
        self.pids.iter().try_for_each(|pid| reset_peak_memory(*pid))?;
        Ok(peaks)
    }
}

/// Returns the CPU time of a process in seconds, with a precision of 10 ms.
///
/// # Errors
/// If the process does not exist.
pub fn cpu(pid: u32) -> anyhow::Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields: Vec<&str> = stat.rsplit_once(')').context("unexpected format of stat")?.1.split_whitespace().collect();
    let ticks: f64 = fields[11].parse::<f64>()? + fields[12].parse::<f64>()?;
    Ok(ticks / 100.0)
}

/// Returns the peak memory of a process, in MiB.
pub fn peak_rss(pid: u32) -> f64 {
    status(pid, "VmHWM:")
}

/// Resets the peak memory of a process.
///
/// # Errors
/// If the process does not exist or belongs to another user.
pub fn reset_peak_memory(pid: u32) -> anyhow::Result<()> {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")
        .with_context(|| format!("cannot reset the peak memory of process {pid}"))
}

/// Returns the current memory of a process, in MiB.
pub fn rss(pid: u32) -> f64 {
    status(pid, "VmRSS:")
}

fn status(pid: u32, name: &str) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("0 kB");
    line.split_whitespace().next().and_then(|kb| kb.parse::<f64>().ok()).unwrap_or(0.0) / 1_024.0
}

/// Returns the median of `values`, which must not be empty.
pub fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
