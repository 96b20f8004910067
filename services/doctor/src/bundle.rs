//! Writes the archive for a bug report. Services have removed the secrets from their facts.

use crate::output::{self, printable};
use anyhow::Context;
use farview_checks::{Diagnosis, Place};
use farview_facts::{Report, Service};
use farview_model::time::rfc3339_seconds;
use flate2::Compression;
use flate2::write::GzEncoder;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Returns a name with the current time.
pub(crate) fn default_name() -> OsString {
    format!("farview-doctor-{}.tar.gz", rfc3339_seconds(farview_facts::now()).replace(':', "")).into()
}

/// Returns the lines of each process below its name.
fn sections(report: &Report, lines: impl Fn(&Service) -> Vec<String>) -> String {
    let mut seen = BTreeSet::new();
    let processes = report.services.iter().filter(|service| seen.insert(&service.process));
    let section = |service| {
        let lines = [format!("# {}", Place::from(service).name)].into_iter().chain(lines(service));
        lines.map(|line| printable(&line) + "\n").collect::<String>() + "\n"
    };
    processes.map(section).collect()
}

fn versions(service: &Service) -> Vec<String> {
    let started = service.started.map(rfc3339_seconds).unwrap_or_default();
    let prometheus = service.prometheus.iter().flatten().map(|prometheus| format!("Prometheus {}", prometheus.version));
    [format!("Farview {}, revision {}, started {started}", service.version, service.revision)]
        .into_iter()
        .chain(prometheus)
        .collect()
}

fn settings(service: &Service) -> Vec<String> {
    service.explicit.iter().map(|flag| format!("--{flag}={}", service.flag(flag))).collect()
}

/// Writes the archive to `path`, which must not exist, and lists its content.
pub(crate) fn write(path: &Path, report: &Report, diagnosis: &Diagnosis, out: &mut dyn Write) -> anyhow::Result<()> {
    let files = [
        ("findings.txt", "the findings", output::text(diagnosis, report.sent, true)),
        ("versions.txt", "the versions of Farview and Prometheus", sections(report, versions)),
        ("settings.txt", "the flags that are set, without secrets", sections(report, settings)),
        ("errors.log", "the last warnings and errors of each process", sections(report, |service| service.log.clone())),
        ("facts.json", "all facts that the services have reported", serde_json::to_string_pretty(report)?),
    ];
    let archive = || -> std::io::Result<()> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        for (name, _, text) in &files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_mtime(farview_facts::now().unsigned_abs() / 1_000);
            archive.append_data(&mut header, format!("farview-doctor/{name}"), text.as_bytes())?;
        }
        archive.into_inner()?.finish().map(drop)
    };
    archive().with_context(|| format!("cannot write {}", path.display()))?;
    writeln!(out, "Wrote {}:", path.display())?;
    for (name, content, text) in &files {
        writeln!(out, "  {name:<13}{:>9} bytes  {content}", text.len())?;
    }
    write!(out, "{}", files[0].2.lines().last().map(|summary| format!("{summary}\n")).unwrap_or_default())?;
    writeln!(
        out,
        "The archive has no samples and no credentials. It has host names, addresses, external labels and the text of costly queries."
    )?;
    Ok(())
}
