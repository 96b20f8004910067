//! Reads the CPU time and the memory of processes from `/proc`.

use anyhow::Context;
use std::time::{Duration, Instant};

/// The unit of CPU times in `/proc`, in seconds. `schedstat` is more precise, but lacks the time of threads that have ended.
pub(crate) const TICK: f64 = 0.01;

/// Fields of `/proc/PID/stat`. The times are in seconds.
struct Stat {
    parent: u32,
    own: f64,
    of_ended_children: f64,
}

fn stat(pid: u32) -> anyhow::Result<Stat> {
    let text =
        std::fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid} has ended"))?;
    let fields: Vec<&str> = text.rsplit_once(')').context("unexpected format of stat")?.1.split_whitespace().collect();
    let time = |user: usize| anyhow::Ok((fields[user].parse::<f64>()? + fields[user + 1].parse::<f64>()?) * TICK);
    Ok(Stat { parent: fields[1].parse()?, own: time(11)?, of_ended_children: time(13)? })
}

fn children() -> impl Iterator<Item = Stat> {
    let pids =
        std::fs::read_dir("/proc").into_iter().flatten().filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    pids.filter_map(|pid| stat(pid).ok()).filter(|stat| stat.parent == std::process::id())
}

/// Returns the CPU time of processes, in seconds.
pub(crate) fn cpu(pids: &[u32]) -> anyhow::Result<f64> {
    pids.iter().map(|pid| Ok(stat(*pid)?.own)).sum()
}

/// Returns the CPU time of the children of this process that have ended, in seconds.
pub(crate) fn cpu_of_ended_children() -> anyhow::Result<f64> {
    Ok(stat(std::process::id())?.of_ended_children)
}

/// Returns the CPU time of this process and of all its children, in seconds.
pub(crate) fn cpu_with_children() -> anyhow::Result<f64> {
    // A child that ends meanwhile would be counted twice or not at all.
    loop {
        let own = stat(std::process::id())?;
        let running = children().map(|child| child.own).sum::<f64>();
        if own.of_ended_children == cpu_of_ended_children()? {
            return Ok(own.own + own.of_ended_children + running);
        }
    }
}

/// Waits for up to 10 s until the killed children of this process are gone.
pub(crate) async fn children_ended() {
    let began = Instant::now();
    while children().next().is_some() && began.elapsed() < Duration::from_secs(10) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits for up to a minute until processes have finished their background work, such as merging what they have received.
pub(crate) async fn idle(pids: &[u32]) -> anyhow::Result<()> {
    for _ in 0..120 {
        let before = cpu(pids)?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        if cpu(pids)? - before < TICK * (2 + pids.len()) as f64 {
            break;
        }
    }
    Ok(())
}

/// Returns the resident memory of processes, in MiB.
pub(crate) fn memory(pids: &[u32]) -> f64 {
    pids.iter().filter_map(|pid| status(*pid, "VmRSS:")).sum()
}

/// Returns the memory of a running process without mapped files, in MiB.
pub(crate) fn anonymous_memory(pid: u32) -> Option<f64> {
    status(pid, "RssAnon:")
}

/// Returns the sum of the peaks of the resident memory of processes, in MiB.
pub(crate) fn peak_memory(pids: &[u32]) -> f64 {
    pids.iter().filter_map(|pid| status(*pid, "VmHWM:")).sum()
}

pub(crate) fn reset_peak_memory(pids: &[u32]) -> anyhow::Result<()> {
    let reset = |pid| std::fs::write(format!("/proc/{pid}/clear_refs"), "5");
    pids.iter().try_for_each(reset).context("cannot reset the peak memory")
}

fn status(pid: u32, name: &str) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
    Some(kib.parse::<f64>().ok()? / 1_024.0)
}

/// Returns the bytes that the open TCP connections of the servers at `addresses` have sent and received. It needs the program `ss`.
pub(crate) fn traffic(addresses: impl IntoIterator<Item = std::net::SocketAddr>) -> Option<f64> {
    let of_server = |address: std::net::SocketAddr| {
        let text = crate::builds::output(std::process::Command::new("ss").args(["-tinH", "src", &address.to_string()]))
            .ok()?;
        let counters = text.split_whitespace().filter_map(|field| field.split_once(':'));
        let bytes = counters.filter(|(name, _)| ["bytes_acked", "bytes_received"].contains(name));
        bytes.map(|(_, value)| value.parse::<f64>().ok()).sum::<Option<f64>>()
    };
    addresses.into_iter().map(of_server).sum()
}
