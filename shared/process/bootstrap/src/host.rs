//! The host on which a service runs.

use anyhow::Context;

/// Returns the name of this host.
///
/// # Errors
/// If the system does not tell it.
pub fn host_name() -> anyhow::Result<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").context("cannot read the host name")?;
    Ok(name.trim().to_owned())
}
