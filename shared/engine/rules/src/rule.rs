//! Groups and rules as a file defines them.

use crate::Template;
use farview_model::Labels;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Rules that are evaluated one after the other, for the same time.
#[derive(Debug, Clone, PartialEq)]
pub struct Group {
    /// The name, which is unique in its file.
    pub name: String,
    /// The rule file.
    pub file: String,
    /// The evaluation interval; `None` for the default.
    pub interval: Option<i64>,
    /// The time by which queries are shifted into the past; `None` for the default.
    pub query_offset: Option<i64>,
    /// Maximum number of series or alerts of each rule; 0 for no limit.
    pub limit: usize,
    /// The behaviour if data are missing; `None` for the default.
    pub strategy: Option<Strategy>,
    /// The rules.
    pub rules: Vec<Arc<Rule>>,
}

/// The behaviour of a group while data are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Strategy {
    /// Results that cannot depend on the missing data are used. Other alerts may begin, but do not end. Other series are recorded later.
    Auto,
    /// An incomplete result is not used.
    Abort,
    /// An incomplete result is used.
    Warn,
}

impl Strategy {
    /// Returns the name in metrics and APIs. Thanos has no `auto`, and calls its default `abort`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto | Self::Abort => "abort",
            Self::Warn => "warn",
        }
    }
}

impl std::str::FromStr for Strategy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "auto" => Ok(Self::Auto),
            "abort" => Ok(Self::Abort),
            "warn" => Ok(Self::Warn),
            _ => Err(format!("unknown value {text:?}, valid are auto, abort and warn")),
        }
    }
}

/// A recording or alerting rule.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    /// The name of the recorded series or of the alert.
    pub name: String,
    /// The expression, printed on one line.
    pub query: String,
    /// The expression as it is written. Only this text is evaluated, because printing sorts the matchers, which changes the labels of `absent`.
    pub expr: String,
    /// The labels of the group and of the rule. An empty value removes a label from the result.
    pub labels: BTreeMap<String, String>,
    /// The fields of an alerting rule.
    pub alerting: Option<Alerting>,
}

/// The fields that only alerting rules have.
#[derive(Debug, Clone, PartialEq)]
pub struct Alerting {
    /// The value of `for`.
    pub hold: i64,
    /// The value of `keep_firing_for`.
    pub keep_firing_for: i64,
    /// The annotations, with their templates.
    pub annotations: BTreeMap<String, String>,
    /// The parsed labels and annotations that have actions, by their text.
    pub(crate) templates: BTreeMap<String, Template>,
}

impl Rule {
    /// Returns whether a label or an annotation uses the function `query`.
    pub fn has_template_queries(&self) -> bool {
        self.alerting.iter().flat_map(|alerting| alerting.templates.values()).any(Template::has_queries)
    }

    /// Returns whether a label uses the function `query`.
    pub fn has_label_queries(&self) -> bool {
        let template = |text: &String| self.alerting.as_ref()?.templates.get(text);
        self.labels.values().filter_map(template).any(Template::has_queries)
    }

    /// Returns a number above 0 that tells rules with one name apart by their expressions. It is stored, and fits into a float.
    pub fn id(&self) -> i64 {
        (Labels::from_pairs([("expr", &self.query)]).hash64() >> 16) as i64 + 1
    }

    /// Returns whether an alert of this rule can have these labels. The names in `ignored` are not compared.
    pub(crate) fn may_have_alert(&self, labels: &Labels, ignored: &[String]) -> bool {
        let Some(alerting) = &self.alerting else { return false };
        let agrees = |(name, value): (&String, &String)| {
            name == crate::alert::ALERT_NAME
                || ignored.contains(name)
                || alerting.templates.contains_key(value)
                || labels.get(name).unwrap_or_default() == value
        };
        labels.get(crate::alert::ALERT_NAME) == Some(&self.name) && self.labels.iter().all(agrees)
    }
}
