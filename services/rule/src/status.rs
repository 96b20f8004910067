//! The status of a group. The API, other groups and the task that keeps alerts alive read it.

use crate::book::Book;
use farview_rules::Alert;
use parking_lot::Mutex;
use std::sync::Arc;

/// The beginning of the error of a rule whose data are incomplete. The web UI looks for it.
pub(crate) const INCOMPLETE: &str = "incomplete data: ";

/// Maximum number of failed rules in a report for the doctor.
const MAX_REPORTED: usize = 20;

/// The time and duration of the last attempt to evaluate a rule or group.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Attempt {
    /// In ms; `None` before the first one.
    pub(crate) began: Option<i64>,
    pub(crate) seconds: f64,
}

/// The result of the last attempt to evaluate a rule.
#[derive(Debug, Clone, Default)]
pub(crate) enum Health {
    #[default]
    Unknown,
    Ok,
    /// The query or its result was refused.
    Failed(Arc<str>),
    Incomplete(Arc<Incomplete>),
}

#[derive(Debug)]
pub(crate) struct Incomplete {
    /// Descriptions of the missing data.
    pub(crate) missing: Vec<String>,
    /// The first evaluation time that lacked data, in ms.
    pub(crate) since: i64,
    /// Whether the rule was evaluated with the data that it got.
    pub(crate) is_evaluated: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RuleStatus {
    pub(crate) attempt: Attempt,
    pub(crate) health: Health,
    /// The last time that is evaluated or given up, in ms; `None` until it is known where the previous member has stopped.
    pub(crate) cursor: Option<i64>,
    /// If queries may lack results of the rule, the time up to which they have them, in ms.
    pub(crate) visible_until: Option<i64>,
    /// The pending and firing alerts.
    pub(crate) alerts: Vec<Alert>,
    /// The time at which the firing alerts are sent again unless the rule is evaluated first, in ms.
    pub(crate) resend_at: i64,
}

/// The groups that this member evaluates.
#[derive(Debug, Default)]
pub(crate) struct Board {
    pub(crate) book: Arc<Book>,
    /// For each group of the book, `None` if another member evaluates it.
    pub(crate) groups: Vec<Option<Arc<Mutex<Attempt>>>>,
    /// The same for each rule.
    pub(crate) rules: Vec<Option<Arc<Mutex<RuleStatus>>>>,
}

impl Board {
    /// Returns the numbers of the groups that this member evaluates.
    pub(crate) fn own_groups(&self) -> impl Iterator<Item = usize> {
        (0..self.groups.len()).filter(|group| self.groups[*group].is_some())
    }

    /// Returns the names and errors of the rules whose query or result is refused.
    pub(crate) fn failed_rules(&self) -> Vec<(String, String)> {
        let rules = self.own_groups().flat_map(|group| self.rules_of(group));
        let failed = rules.filter_map(|(rule, status)| match &status.lock().health {
            Health::Failed(error) => Some((self.book.rules[rule].rule.name.clone(), error.to_string())),
            _ => None,
        });
        failed.take(MAX_REPORTED).collect()
    }

    /// Returns the numbers and the status of the rules of a group.
    pub(crate) fn rules_of(&self, group: usize) -> impl Iterator<Item = (usize, &Mutex<RuleStatus>)> {
        self.book.groups[group].rules.clone().filter_map(|rule| Some((rule, self.rules[rule].as_deref()?)))
    }
}
