//! Findings, and the wording that they have in common.

use farview_config::{ByteSize, PromDuration};
use farview_facts::{Labels, Range, Service};
use farview_model::time::rfc3339_seconds;
use serde::Serialize;
use std::collections::HashMap;

/// The harm that a problem does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Data are being lost, or answers are wrong or incomplete.
    Critical,
    /// That may happen, or work is not being done.
    Warning,
    /// The installation costs more than necessary.
    Advice,
}

/// Something that is wrong.
#[derive(Debug, Clone, Serialize)]
pub struct Finding {
    /// The ID of its check.
    pub check: &'static str,
    /// Its severity.
    pub severity: Severity,
    /// The problem, in one sentence.
    pub summary: String,
    /// The services or addresses that have it.
    pub places: Vec<Place>,
    /// The time since which it is known to exist, in ms since the epoch.
    pub since: Option<i64>,
    /// Its consequences.
    pub consequence: String,
    /// The change that mends it.
    pub remedy: String,
    /// A shell command for that change.
    pub command: Option<String>,
}

/// A service, an address or a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Place {
    /// Its description.
    pub name: String,
    /// The address by which warnings name it; empty if there is none.
    pub address: String,
}

impl Place {
    /// Returns the place of an address at which no service has sent facts.
    pub(crate) fn address(kind: &str, address: &str) -> Self {
        Self {
            name: format!("{} {address}", if kind.is_empty() { "endpoint" } else { kind }),
            address: address.to_owned(),
        }
    }
}

impl From<&Service> for Place {
    fn from(service: &Service) -> Self {
        let Service { component, host, address, .. } = service;
        let mut name = [component, host, address].map(String::as_str).join(" ").trim().to_owned();
        if let Some(Ok(prometheus)) =
            service.prometheus.as_ref().filter(|one| one.as_ref().is_ok_and(|one| !one.labels.is_empty()))
        {
            name = format!("{name} {}", labels(&prometheus.labels));
        }
        Self { name, address: address.clone() }
    }
}

impl Finding {
    /// Creates a finding. The texts are complete sentences.
    pub fn new(
        severity: Severity,
        summary: impl Into<String>,
        consequence: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let summary = summary.into();
        let consequence = consequence.into();
        let remedy = remedy.into();
        Self { check: "", severity, summary, places: Vec::new(), since: None, consequence, remedy, command: None }
    }

    pub(crate) fn at(mut self, place: impl Into<Place>) -> Self {
        self.places.push(place.into());
        self
    }

    pub(crate) fn since(self, since: impl Into<Option<i64>>) -> Self {
        Self { since: since.into(), ..self }
    }

    /// Sets the place and the time of a problem with the flags of a service, which it has had since its start.
    pub(crate) fn in_flags_of(self, service: &Service) -> Self {
        self.at(service).since(service.started)
    }

    pub(crate) fn command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}

/// Joins findings that differ only in their places and times.
pub(crate) fn merged(findings: Vec<Finding>) -> Vec<Finding> {
    let mut merged = Vec::<Finding>::new();
    let mut positions = HashMap::new();
    for finding in findings {
        let key = (
            finding.check,
            finding.severity as u8,
            finding.summary.clone(),
            finding.remedy.clone(),
            finding.command.clone(),
        );
        let position = *positions.entry(key).or_insert(merged.len());
        match merged.get_mut(position) {
            Some(known) => {
                known.since = known.since.into_iter().chain(finding.since).min();
                known.places.extend(finding.places);
            }
            None => merged.push(finding),
        }
    }
    for finding in &mut merged {
        finding.places.sort();
        finding.places.dedup();
    }
    merged
}

pub(crate) fn labels(labels: &Labels) -> String {
    farview_model::Labels::from_pairs(labels).to_string()
}

pub(crate) fn range(range: Range) -> String {
    format!("from {} to {}", rfc3339_seconds(range.0), rfc3339_seconds(range.1))
}

/// Formats a duration in ms as in flags, in whole seconds.
pub(crate) fn duration(millis: i64) -> PromDuration {
    PromDuration::from_secs(millis.unsigned_abs() / 1_000)
}

/// Formats a size in bytes as in flags, in whole MiB unless it is small.
pub(crate) fn size(bytes: u64) -> ByteSize {
    if bytes < 10 << 20 { ByteSize::new(bytes) } else { ByteSize::mib(bytes >> 20) }
}

/// Quotes an argument for a shell.
pub(crate) fn quoted(text: &str) -> String {
    shlex::try_quote(&text.replace('\0', "")).unwrap_or_default().into_owned()
}
