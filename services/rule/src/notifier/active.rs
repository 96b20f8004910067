//! Reads the alerts of this ruler from the Alertmanagers.

use super::queue::Message;
use super::{MAX_ANSWER_BYTES, Notifier, Set};
use crate::clock::now;
use crate::results::holds::PostedAlert;
use farview_httpclient::small_body;
use farview_model::Labels;
use futures::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::timeout;

/// Maximum number of names in a request. It limits the length of the URL.
const MAX_NAMES: usize = 50;
/// Time for a long list on a slow line, once its answer has begun.
const MAX_DOWNLOAD_TIME: Duration = Duration::from_mins(1);

/// Identifies the alerts of a rule, or a built-in alert.
pub(crate) struct AlertOrigin<'a> {
    pub(crate) name: &'a str,
    /// The expression in their link.
    pub(crate) query: &'a str,
}

/// An entry in the answer of `GET /api/v2/alerts`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Listed {
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    starts_at: String,
    ends_at: String,
    #[serde(rename = "generatorURL")]
    link: String,
}

/// An alert that fires in an Alertmanager.
pub(crate) struct ActiveAlert {
    posted: PostedAlert,
    /// In ms.
    ends_at: i64,
}

impl ActiveAlert {
    /// Returns whether nobody repeats it with this period in ms. It would otherwise have at least two periods left.
    pub(crate) fn is_expiring(&self, period: i64) -> bool {
        self.ends_at < now().saturating_add(period.saturating_mul(3) / 2)
    }

    fn new(Listed { labels, annotations, starts_at, ends_at, link }: Listed) -> Option<Self> {
        let time = |text: String| text.parse().ok().map(jiff::Timestamp::as_millisecond);
        Some(Self {
            posted: PostedAlert { labels, annotations, starts_at: time(starts_at)?, link },
            ends_at: time(ends_at)?,
        })
    }
}

impl Set {
    async fn try_list(&self, base: &str, pattern: &str) -> Result<Vec<Listed>, String> {
        let filter = format!("alertname=~{pattern:?}");
        let request = self.servers.http.request(Method::GET, format!("{base}/api/v2/alerts"));
        let request = request.query(&[("filter", filter)]).timeout(self.timeout.max(MAX_DOWNLOAD_TIME));
        let response = timeout(self.timeout, self.servers.http.send(request)).await;
        let response = response.map_err(|_| format!("no answer within {:?}", self.timeout))??;
        serde_json::from_slice(&small_body(response, MAX_ANSWER_BYTES).await?).map_err(|error| error.to_string())
    }

    async fn list(&self, base: String, pattern: &str) -> Option<Vec<Listed>> {
        let listed = self.try_list(&base, pattern).await;
        match &listed {
            Ok(_) => drop(self.unlisted.lock().remove(&base)),
            Err(error) if self.unlisted.lock().insert(base.clone()) => tracing::warn!(
                alertmanager = base,
                error,
                "GET /api/v2/alerts has failed; without it, the alerts of a previous process can expire while their data are missing"
            ),
            Err(_) => {}
        }
        listed.ok()
    }
}

impl Notifier {
    /// Returns the labels with which all alerts of a rule are sent: its name and the labels of this ruler, unless relabelling sets them.
    fn common_labels(&self, rule: &AlertOrigin<'_>) -> Labels {
        self.unchanged_labels(&Labels::from_pairs([("alertname", rule.name)]).with(&self.0.external))
    }

    /// Returns those labels of an alert that it still has when it is sent.
    pub(crate) fn unchanged_labels(&self, labels: &Labels) -> Labels {
        let own = labels.without(|name| self.0.dropped_labels.iter().any(|label| label == name));
        let sent = self.labels(labels).unwrap_or_else(|| own.clone());
        own.only(|name| {
            sent.get(name) == own.get(name) && self.0.relabel.iter().all(|rule| rule.target_label() != name)
        })
    }

    /// Returns the alerts that any Alertmanager has from these rules, by the name of the rule. Those that are held are left out.
    pub(crate) async fn active_alerts(
        &self,
        rules: &[AlertOrigin<'_>],
    ) -> HashMap<String, HashMap<Labels, ActiveAlert>> {
        let common = Vec::from_iter(rules.iter().map(|rule| self.common_labels(rule)));
        let paths = Vec::from_iter(rules.iter().map(|rule| self.link_path(rule.query)));
        let names = common.iter().map(|labels| labels.get("alertname").map_or_else(|| ".*".to_owned(), regex::escape));
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        let patterns = Vec::from_iter(names.chunks(MAX_NAMES).map(|names| names.join("|")));
        let mut asked = Vec::new();
        for set in &self.0.sets {
            for pattern in &patterns {
                asked.extend(set.servers.urls().into_iter().map(|url| set.list(url, pattern)));
            }
        }
        // A Prometheus can have a rule with the same name. A restart can change the expression or the host in the link.
        let has_link = |at: usize, PostedAlert { labels, link, .. }: &PostedAlert| {
            link.ends_with(&paths[at])
                || labels.get("alertname").is_some_and(|name| name == rules[at].name)
                    && link.starts_with(&self.0.query_url)
        };
        let listed = join_all(asked).await.into_iter().flatten().flatten();
        let mut listed = Vec::from_iter(listed.filter_map(ActiveAlert::new));
        listed.sort_by_key(|alert| alert.ends_at);
        let mut by_rule: HashMap<String, HashMap<_, _>> = HashMap::new();
        for alert in listed {
            let labels = Labels::from_pairs(&alert.posted.labels);
            if let Some(at) = (0..rules.len()).find(|at| labels.includes(&common[*at]) && has_link(*at, &alert.posted))
                && self.held_until(labels.hash64()).is_none()
            {
                by_rule.entry(rules[at].name.to_owned()).or_default().insert(labels, alert);
            }
        }
        by_rule
    }

    /// Sends alerts with a later end. `period` is the time in ms after which firing ones are sent again.
    pub(crate) fn extend(&self, alerts: impl Iterator<Item = ActiveAlert>, period: i64) {
        let now = now();
        let ends_at = now.saturating_add(period.saturating_mul(4));
        self.enqueue(alerts.map(|alert| Message::new(&alert.posted, false, ends_at, false, now)).collect());
    }
}
