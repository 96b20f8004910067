//! Describes the machine and the peers, and detects other work on the machine.

use crate::{Args, usage};
use anyhow::Context;
use regex::Regex;
use std::path::Path;
use std::process::Command;

/// The machine is busy if other work takes more than this share of its CPU time.
const BUSY: f64 = 0.05;

/// Returns sentences about the CPU, the memory and the versions of the peers.
pub(crate) fn describe(args: &Args) -> anyhow::Result<String> {
    let field = |file: &str, name: &str| {
        let text = std::fs::read_to_string(file).ok()?;
        Some(text.lines().find(|line| line.starts_with(name))?.split_once(':')?.1.trim().to_owned())
    };
    let model = field("/proc/cpuinfo", "model name").unwrap_or_else(|| std::env::consts::ARCH.to_owned());
    let memory = field("/proc/meminfo", "MemTotal").context("the benchmarks need Linux with /proc")?;
    let memory = memory.trim_end_matches(" kB").parse::<f64>()? / f64::from(1 << 20);
    let mut peers = vec![("Prometheus", &args.prometheus), ("VictoriaMetrics", &args.victoriametrics)];
    peers.extend(args.thanos.iter().map(|binary| ("Thanos", binary)));
    let peers = peers.into_iter().map(|(name, binary)| Ok(format!("{name} {}", version(binary)?)));
    let peers = peers.collect::<anyhow::Result<Vec<_>>>()?.join(", ");
    Ok(format!("Machine: {} cores of {model}, {memory:.0} GiB. Peers: {peers}.", std::thread::available_parallelism()?))
}

fn version(binary: &Path) -> anyhow::Result<String> {
    // Debian's VictoriaMetrics prints no version, so `integration/tools/victoriametrics` writes it to a file.
    let noted = std::fs::read_to_string(binary.with_extension("version")).unwrap_or_default();
    let printed = Command::new(binary).arg("--version").output();
    let printed = printed.with_context(|| format!("cannot run {}", binary.display()))?;
    // Some versions of Thanos print it to standard error.
    let text =
        [String::from_utf8_lossy(&printed.stdout), String::from_utf8_lossy(&printed.stderr), noted.into()].join(" ");
    Ok(Regex::new(r"\d+\.\d+\.\d+")?.find(&text).map_or("of an unknown version", |found| found.as_str()).to_owned())
}

/// CPU times in seconds since the start of the machine.
pub(crate) struct Load {
    /// The time of all cores, whether they were used or not.
    all: f64,
    /// The time of other processes and of the kernel, and the time that the hypervisor gave to other machines.
    foreign: f64,
}

impl Load {
    pub(crate) fn start() -> anyhow::Result<Self> {
        let stat = std::fs::read_to_string("/proc/stat")?;
        // The fields are user, nice, system, idle, iowait, irq, softirq and steal.
        let ticks = stat.split_whitespace().skip(1).take(8).map(str::parse).collect::<Result<Vec<f64>, _>>()?;
        let all = ticks.iter().sum::<f64>() * usage::TICK;
        let idle = (ticks[3] + ticks[4]) * usage::TICK;
        Ok(Self { all, foreign: all - idle - usage::cpu_with_children()? })
    }

    /// Returns the share of the machine that other work has taken since the start, if it counts as busy.
    pub(crate) fn foreign_share(&self) -> anyhow::Result<Option<f64>> {
        let now = Self::start()?;
        Ok(Some((now.foreign - self.foreign) / (now.all - self.all)).filter(|share| *share > BUSY))
    }
}
