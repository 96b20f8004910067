//! Reads the alerts of this ruler from the Alertmanagers.

use super::queue::Message;
use super::{MAX_ANSWER_BYTES, Notifier, Set};
use crate::clock::now;
use crate::results::holds::PostedAlert;
use farview_httpclient::small_body;
use farview_model::Labels;
use farview_rules::Rule;
use futures::future::join_all;
use reqwest::Method;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Maximum number of names in a request. It limits the length of the URL.
const MAX_NAMES: usize = 50;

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
    pub(crate) ends_at: i64,
}

impl ActiveAlert {
    fn new(Listed { labels, annotations, starts_at, ends_at, link }: Listed) -> Option<Self> {
        let time = |text: String| text.parse().ok().map(jiff::Timestamp::as_millisecond);
        Some(Self {
            posted: PostedAlert { labels, annotations, starts_at: time(starts_at)?, link },
            ends_at: time(ends_at)?,
        })
    }
}

impl Set {
    async fn list(&self, base: String, pattern: &str) -> Option<Vec<Listed>> {
        let filter = format!("alertname=~{pattern:?}");
        let request = self.servers.http.request(Method::GET, format!("{base}/api/v2/alerts"));
        let response = self.servers.http.send(request.query(&[("filter", filter)]).timeout(self.timeout)).await.ok()?;
        if response.status().is_client_error() {
            self.refusal.call_once(|| {
                tracing::warn!(alertmanager = base, status = %response.status(), "GET /api/v2/alerts is refused; allow it, so that alerts without data survive a restart");
            });
        }
        serde_json::from_slice(&small_body(response, MAX_ANSWER_BYTES).await.ok()?).ok()
    }
}

impl Notifier {
    /// Returns the labels with which all alerts of a rule are sent: its name and the labels of this ruler, unless relabelling sets them.
    fn common_labels(&self, rule: &Rule) -> Labels {
        let name = Labels::from_pairs([("alertname", &rule.name)]);
        let own = name.with(&self.0.external).without(|name| self.0.dropped_labels.iter().any(|label| label == name));
        let sent = self.labels(&name).unwrap_or_else(|| own.clone());
        own.only(|name| {
            sent.get(name) == own.get(name) && self.0.relabel.iter().all(|rule| rule.target_label() != name)
        })
    }

    /// Returns the alerts that any Alertmanager has from these rules, by the name of the rule. Those that are held are left out.
    pub(crate) async fn active_alerts(&self, rules: &[&Rule]) -> HashMap<String, HashMap<Labels, ActiveAlert>> {
        let common = Vec::from_iter(rules.iter().map(|rule| self.common_labels(rule)));
        let paths = Vec::from_iter(rules.iter().map(|rule| self.link_path(&rule.query)));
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
                || labels.get("alertname") == Some(&rules[at].name) && link.starts_with(&self.0.query_url)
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
                by_rule.entry(rules[at].name.clone()).or_default().insert(labels, alert);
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
