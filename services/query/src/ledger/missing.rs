//! The description of missing data, and its text in warnings.

use farview_model::{Labels, TimeRange};
use farview_storeapi::MissingData;
use std::time::{Duration, SystemTime};

/// Data that are missing from an answer.
#[derive(Debug, Clone, PartialEq)]
pub struct Missing {
    /// Address of the endpoint that held them.
    pub address: String,
    /// Component of the endpoint: `sidecar`, `store`, …
    pub component: String,
    /// External labels of the data.
    pub labels: Labels,
    /// Time since which they are missing.
    pub since: SystemTime,
    /// Reason, if it is known.
    pub problem: String,
    /// Whether a replica answers. Only gaps in the data of that replica affect the answer. Also set for a new
    /// member of a name whose other members are known. Requests that accept no partial answers succeed in both cases.
    pub replica_answers: bool,
    /// Whether the endpoint has never announced its data.
    pub unknown: bool,
    /// Parts of the requested time range for which no endpoint has the data.
    pub gaps: Vec<TimeRange>,
}

impl Missing {
    /// Parses a text of [`Self::text`], or the warning about an endpoint that failed during a query. Query services that
    /// forwarded it may have added prefixes.
    pub fn parse(text: &str, now: SystemTime) -> Option<Self> {
        let (source, rest) = text.split_once(" with {")?;
        let (labels, rest) = rest.split_once("} ")?;
        let (state, rest) = rest.split_once(", ")?;
        let seconds = match state {
            "failed" | "is late" => 0,
            _ => state.strip_prefix("is missing for ")?.strip_suffix('s')?.parse().ok()?,
        };
        let (effect, problem) = rest.split_once(": ")?;
        let mut words = source.rsplit(' ');
        let (address, component) = (words.next()?, words.next()?);
        let labels = farview_promql::parse::parse_matchers(&format!("{{{labels}}}")).ok()?;
        Some(Self {
            address: address.to_owned(),
            component: component.to_owned(),
            labels: Labels::from_pairs(labels.iter().map(|label| (label.name(), label.value()))),
            since: now.checked_sub(Duration::from_secs(seconds))?,
            problem: problem.to_owned(),
            replica_answers: effect.contains("replica"),
            unknown: false,
            gaps: Vec::new(),
        })
    }

    /// Returns the warning for the answer. [`Self::parse`] and query services of other versions parse it.
    pub fn text(&self, now: SystemTime) -> String {
        let ago = now.duration_since(self.since).unwrap_or_default().as_secs();
        let component = if self.component.is_empty() { "endpoint" } else { &self.component };
        let address = &self.address;
        let problem = &self.problem;
        if self.unknown && self.replica_answers {
            return format!("{component} {address} is new and has not answered yet: {problem}");
        }
        if self.unknown {
            let state = if self.component == "store" { "is still starting" } else { "has not answered yet" };
            return format!("{component} {address} {state}, so its data may be missing: {problem}");
        }
        let labels = &self.labels;
        if self.replica_answers {
            return format!(
                "{component} {address} with {labels} is missing for {ago}s, its replica answers for it: {problem}"
            );
        }
        format!("{component} {address} with {labels} is missing for {ago}s, its data are not in this answer: {problem}")
    }
}

impl From<&Missing> for MissingData {
    fn from(missing: &Missing) -> Self {
        let since = missing.since.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self {
            component: missing.component.clone(),
            endpoint: missing.address.clone(),
            labels: missing.labels.clone(),
            since: since.as_millis() as i64,
            problem: missing.problem.clone(),
            replica_answers: missing.replica_answers,
        }
    }
}
