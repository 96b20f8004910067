//! Data that an evaluation lacks, and the source that should have them.

use farview_model::Labels;
use farview_rules::Pattern;
use farview_storeapi::{Cause, MissingData, Notice, Role, SenderInfo, notice};
use std::sync::Arc;

/// The source of a rule's data if no query service answers.
pub(crate) const QUERY_SERVICE: &str = "query service";
/// The source of the series that rules read from other rules.
pub(crate) const RESULTS: &str = "results of rules";
/// The source of the samples that receivers and rulers cannot read or write.
pub(crate) const BUCKET: &str = "bucket";
/// The source of results whose times were not evaluated.
pub(crate) const MISSED: &str = "missed evaluations";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MissingInput {
    /// The name of the source, and the labels that all of its series have. The name stays the same during an outage, and for its replicas.
    pub(crate) pattern: Pattern,
    /// The description.
    pub(crate) text: String,
    /// The endpoint that is missing, if the description names one.
    pub(crate) endpoint: Option<Box<MissingData>>,
    /// The time up to which the source has delivered its samples, if those can still be read. In ms.
    pub(crate) complete_until: Option<i64>,
    /// Whether it is known only from the gap of another rule. The source may have returned since.
    pub(crate) is_from_gap: bool,
}

impl MissingInput {
    /// Creates a lack of data that may have any labels.
    pub(crate) fn of(source: impl Into<Arc<str>>, text: impl Into<String>) -> Self {
        Self {
            pattern: Pattern { labels: Labels::empty(), is_exact: true, source: source.into() },
            text: text.into(),
            endpoint: None,
            complete_until: None,
            is_from_gap: false,
        }
    }

    /// Interprets the warning of a query service. `replica_labels` is `None` if it has not named them.
    pub(crate) fn new(notice: Notice, replica_labels: Option<&str>) -> Self {
        let endpoint = if let Cause::Missing(data) = &notice.cause { Some(data.clone()) } else { None };
        let is_replica = |name: &str| replica_labels.is_some_and(|all| all.split(',').any(|label| label == name));
        let labels = endpoint.as_ref().map_or(&notice.labels, |data| &data.labels);
        let labels =
            labels.without(|name| is_replica(name) || [farview_model::METRIC_NAME, "alertname"].contains(&name));
        let source = match (&endpoint, notice.origin()) {
            _ if notice::quotes_journal_behind(&notice.text) => BUCKET.to_owned(),
            (Some(data), _) if data.labels.get(farview_model::METRIC_NAME).is_some() => RESULTS.to_owned(),
            (None, Some(address)) => format!("endpoint {address}"),
            (None, None) => QUERY_SERVICE.to_owned(),
            (Some(data), _) if data.component.is_empty() && labels.is_empty() => format!("endpoint {}", data.endpoint),
            (Some(data), _) if labels.is_empty() => format!("{} {}", data.component, data.endpoint),
            (Some(data), _) => format!("{} {labels}", data.component),
        };
        let pattern = Pattern { labels, is_exact: replica_labels.is_some(), source: source.into() };
        let complete_until = match &notice.cause {
            Cause::JournalBehind(since) => *since,
            Cause::Missing(data) if data.component == SenderInfo::COMPONENT => Some(data.since),
            _ => None,
        };
        Self { pattern, text: notice.text, endpoint, complete_until, is_from_gap: false }
    }

    /// Returns whether it is about the stored results of the ruler with the labels `own`. That of `farview all` may have none, and is
    /// recognised by its `address`.
    pub(crate) fn is_of_journal(&self, own: &Labels, address: Option<&String>) -> bool {
        let labels = self.endpoint.as_ref().map_or(&self.pattern.labels, |data| &data.labels);
        let is_ruler = self.endpoint.as_ref().is_some_and(|data| Role::of(&data.component) == Role::Rule);
        let is_from_address = address.is_some_and(|address| self.text.starts_with(&format!("{address}: ")));
        let is_behind = &*self.pattern.source == BUCKET && (!labels.is_empty() || is_from_address);
        (is_ruler || is_behind) && own.with(labels) == *own
    }

    /// Returns the metric, if it is about results that a ruler has not written yet.
    pub(crate) fn waiting_metric(&self) -> Option<&str> {
        self.endpoint.as_ref()?.labels.get(farview_model::METRIC_NAME)
    }

    /// Returns the name of the alert or else of the metric, if it is about such results.
    pub(crate) fn waiting_rule(&self) -> Option<&str> {
        let metric = self.waiting_metric()?;
        Some(self.endpoint.as_ref()?.labels.get("alertname").unwrap_or(metric))
    }

    /// Returns the [writer](crate::book::RuleEntry::writer) of such results, if the name of their sender has it.
    pub(crate) fn writer(&self) -> Option<u32> {
        u32::from_str_radix(self.endpoint.as_ref()?.endpoint.rsplit_once('-')?.1, 16).ok()
    }

    /// Returns the time up to which a sender has delivered, in ms.
    pub(crate) fn delivered_until(&self) -> Option<i64> {
        self.endpoint.as_ref().filter(|data| data.component == SenderInfo::COMPONENT).map(|data| data.since)
    }

    /// Returns the time after which the source has no samples, in ms. For a silent sender, that is its last scrape.
    pub(crate) fn ends_at(&self) -> Option<i64> {
        self.endpoint.as_ref().and_then(|data| data.last_scrape).or(self.complete_until)
    }

    /// Returns whether the source is a sender of scrapes that is silent. It has no results of rules.
    pub(crate) fn is_silent_scraper(&self) -> bool {
        self.endpoint.as_ref().is_some_and(|data| data.last_scrape.is_some()) && self.waiting_metric().is_none()
    }

    /// Returns whether the source is a ruler that differs from the one with the labels `own` only in replica labels. It has the same results.
    pub(crate) fn is_of_replica(&self, own: &Labels) -> bool {
        self.endpoint.as_deref().is_some_and(|MissingData { component, labels, .. }| {
            let is_replica_label = |name: &str| labels.get(name).is_some() && self.pattern.labels.get(name).is_none();
            Role::of(component) == Role::Rule
                && self.waiting_metric().is_none()
                && !labels.is_empty()
                && labels != own
                && own.without(is_replica_label) == self.pattern.labels
        })
    }

    /// Returns the address of the endpoint, or else the description. Other members have it in their texts about the same source.
    pub(crate) fn mark(&self) -> &str {
        self.endpoint.as_ref().map_or(&self.text, |data| &data.endpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: String, replica_labels: Option<&str>) -> MissingInput {
        MissingInput::new(Notice::parse(&text, 0), replica_labels)
    }

    #[test]
    fn only_a_ruler_with_another_replica_label_is_a_replica() {
        let own = Labels::from_pairs([("replica", "a"), ("ruler", "global")]);
        let is_replica = |component: &str, replica: &str, ruler: &str, replica_labels| {
            let text =
                format!(r#"{component} r:1 with {{replica="{replica}", ruler="{ruler}"}} is missing for 3s, its data"#);
            parse(text, replica_labels).is_of_replica(&own)
        };
        assert!(is_replica("rule", "b", "global", Some("replica")));
        assert!(
            !is_replica("rule", "a", "global", Some("replica")) && !is_replica("rule", "b", "other", Some("replica"))
        );
        assert!(!is_replica("store", "b", "global", Some("replica")) && !is_replica("rule", "b", "global", None));
    }

    #[test]
    fn only_a_sender_of_scrapes_without_a_backlog_is_a_silent_scraper() {
        let is_scraper = |label: &str, last_scrape| {
            let text = format!(r#"sender s with {{{label}="a"}} is missing for 3s, its data are not in this answer"#);
            let mut input = parse(text, None);
            input.endpoint.as_mut().unwrap().last_scrape = last_scrape;
            input.is_silent_scraper()
        };
        assert!(is_scraper("cluster", Some(0)));
        assert!(!is_scraper("cluster", None) && !is_scraper("__name__", Some(0)));
    }

    #[test]
    fn warnings_name_their_source_without_replica_labels() {
        let edge = r#"sidecar 10.0.0.1:10901 with {cluster="edge", replica="a"}"#;
        for (text, source, labels) in [
            (format!("{edge} is missing for 3s, its data are not in this answer: x"), r#"sidecar {cluster="edge"}"#, 1),
            (format!("q:1: r:2: {edge} failed, its data are missing or incomplete"), r#"sidecar {cluster="edge"}"#, 1),
            ("endpoint a:1 has not answered yet, so its data may be missing".to_owned(), "endpoint a:1", 0),
            (r#"store a:1 with {a="1"}, {a="2"} is late, its data are missing"#.to_owned(), "store a:1", 0),
            (format!("q:1: s:2: block 7 cannot be read: {edge} failed, "), "endpoint s:2", 0),
            ("no endpoint is known yet".to_owned(), QUERY_SERVICE, 0),
        ] {
            let pattern = parse(text.clone(), Some("rule_replica,replica")).pattern;
            assert_eq!((&*pattern.source, pattern.labels.len(), pattern.is_exact), (source, labels, true), "{text}");
        }
        let pattern = parse(format!("{edge} is late, its data are missing"), None).pattern;
        assert_eq!((pattern.labels.len(), pattern.is_exact), (2, false));
    }
}
