//! Signals to running processes.

use crate::until;
use anyhow::{Context, ensure};
use tokio::process::{Child, Command};

/// Sends a signal, such as `TERM`. After `STOP`, the process accepts connections, but does not answer until it receives `CONT`.
///
/// # Errors
/// If the process is not running.
pub async fn send(child: Option<&Child>, signal: &str) -> anyhow::Result<()> {
    let pid = child.and_then(Child::id).context("the process is not running")?;
    let status = Command::new("kill").args([&format!("-{signal}"), &pid.to_string()]).status().await?;
    ensure!(status.success(), "kill -{signal} {pid}: {status}");
    if signal == "STOP" {
        // On a busy machine, a thread can answer one more request before the signal takes effect.
        until("all threads are suspended", async || is_suspended(pid)).await;
    }
    Ok(())
}

fn is_suspended(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.all(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        stat.rsplit(") ").next().is_none_or(|rest| rest.starts_with('T'))
    })
}
