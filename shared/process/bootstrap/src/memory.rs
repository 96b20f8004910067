//! Divides the memory of the process. Its limit is `--farview.memory-limit`, or that of its cgroups (versions 1 and 2).

use std::path::Path;
use std::sync::OnceLock;

static CONFIGURED: OnceLock<u64> = OnceLock::new();

/// Values above this mean that there is no limit.
const NO_LIMIT: u64 = 1 << 60;

/// Sets the limit in bytes, unless it is 0.
pub(crate) fn set_limit(bytes: u64) {
    if bytes > 0 {
        CONFIGURED.get_or_init(|| bytes);
    }
}

/// Returns `percent` of the memory limit in bytes, or 0 without a limit. It is for a use that has no flag of its own.
pub fn memory_share(percent: u64) -> u64 {
    memory_limit().map_or(0, |limit| limit / 100 * percent)
}

/// Returns the memory limit of this process in bytes, or `None` if there is no limit.
pub(crate) fn memory_limit() -> Option<u64> {
    if let Some(bytes) = CONFIGURED.get() {
        return Some(*bytes);
    }
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    limit_of(&groups, Path::new("/sys/fs/cgroup"))
}

/// Returns the resident memory of this process in bytes, without mapped files, which the kernel can drop.
pub(crate) fn anonymous() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.trim().strip_suffix("kB")?;
    Some(kib.trim().parse::<u64>().ok()? << 10)
}

/// Limits a configured size in bytes to `percent` of the memory limit of this process. Logs a warning if the size is reduced.
pub fn fit_memory(flag: &str, wanted: u64, percent: u64) -> u64 {
    let Some(limit) = memory_limit() else { return wanted };
    let share = (u128::from(limit) * u128::from(percent) / 100) as u64;
    if wanted <= share {
        return wanted;
    }
    tracing::warn!(
        "{flag}={wanted} bytes exceeds {percent} % of the memory limit of {limit} bytes, using {share} bytes"
    );
    share
}

fn limit_of(groups: &str, root: &Path) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next()?;
        let path = fields.next()?;
        match controllers {
            "" => lowest_limit(root, path, "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                lowest_limit(&root.join("memory"), path, "memory.limit_in_bytes")
            }
            _ => None,
        }
    });
    limits.min()
}

/// Returns the lowest limit of a cgroup and its parents. Within a container, the cgroup can be the root of the mounted hierarchy.
fn lowest_limit(root: &Path, group: &str, file: &str) -> Option<u64> {
    let group = root.join(group.trim_start_matches('/'));
    let above = group.ancestors().take_while(|path| path.starts_with(root));
    let limits = above.filter_map(|path| std::fs::read_to_string(path.join(file)).ok()?.trim().parse::<u64>().ok());
    limits.filter(|limit| *limit < NO_LIMIT).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        assert_eq!(limit_of("0::/a/b\n", root.path()), None);
        write("a/b/memory.max", "max\n");
        assert_eq!(limit_of("0::/a/b\n", root.path()), None);
        write("a/memory.max", "1000\n");
        assert_eq!(limit_of("0::/a/b\n", root.path()), Some(1_000));
        write("memory/memory.limit_in_bytes", "9223372036854771712\n");
        write("memory/x/memory.limit_in_bytes", "500\n");
        assert_eq!(limit_of("4:memory:/x\n1:cpu:/\n0::/a\n", root.path()), Some(500));
        assert_eq!(limit_of("4:memory:/y\nnonsense\n", root.path()), None);
    }
}
