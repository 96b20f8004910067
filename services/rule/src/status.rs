//! The status of a group. The API, other groups and the task that keeps alerts alive read it.

pub(crate) mod corrections;
pub(crate) mod gaps;
pub(crate) mod kept;

use crate::book::Book;
use crate::client::missing_input::MissingInput;
use crate::status::corrections::Corrections;
use crate::status::gaps::Gaps;
use crate::status::kept::Kept;
use farview_facts::Problem;
use farview_model::time::rfc3339_seconds;
use farview_rules::Alert;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The beginning of the error of a rule whose data are incomplete. The web UI looks for it.
pub(crate) const INCOMPLETE: &str = "incomplete data: ";

/// Maximum number of failed rules in a report for the doctor.
const MAX_REPORTED: usize = 20;

/// A rule stands still if its last evaluation is three intervals and this time ago, in ms.
const STANDSTILL: i64 = 10_000;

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
    pub(crate) missing_inputs: Vec<MissingInput>,
    /// The first evaluation time that lacked data, in ms.
    pub(crate) since: i64,
    /// Whether some of its results go on as usual.
    pub(crate) is_evaluated: bool,
}

impl Incomplete {
    pub(crate) fn texts(&self) -> Vec<String> {
        self.missing_inputs.iter().map(|input| input.text.clone()).collect()
    }
}

/// The results of a rule that queries return, for the rules that read them.
#[derive(Debug, Default)]
pub(crate) struct Visible {
    /// The last evaluation time, in ms.
    pub(crate) until: i64,
    pub(crate) gaps: Gaps,
    /// Whether its group takes longer than its interval. Other groups then use what there is.
    pub(crate) is_slow: bool,
    /// Whether queries have not returned its stored results for a long time. Nobody waits for them any more.
    pub(crate) is_unseen: bool,
    /// Whether it may yet get a gap for an outage that has begun before it was loaded.
    pub(crate) is_new: bool,
    /// Whether it has not read its past from the journal yet. That may have gaps, or series with earlier labels.
    pub(crate) awaits_journal: bool,
    /// The first time that this process has evaluated as the present, in ms.
    pub(crate) first_time: Option<i64>,
    /// The time of the last refusal whose results have become a gap, in ms.
    pub(crate) repeated_until: i64,
}

#[derive(Debug, Default)]
pub(crate) struct RuleStatus {
    pub(crate) attempt: Attempt,
    pub(crate) health: Health,
    /// The last time that is evaluated or given up, in ms; `None` until it is known where the previous member has stopped.
    pub(crate) cursor: Option<i64>,
    pub(crate) visible: Visible,
    pub(crate) kept: Kept,
    pub(crate) corrections: Corrections,
    /// The further names that relabelling has given to its results.
    pub(crate) other_names: BTreeSet<String>,
    /// Whether it has yet to rebuild a past that is not stored, or cannot be read.
    pub(crate) is_rebuilding: bool,
    /// The pending and firing alerts.
    pub(crate) alerts: Vec<Alert>,
    /// The time at which the firing alerts are sent again unless the rule is evaluated first, in ms.
    pub(crate) resend_at: i64,
}

impl RuleStatus {
    /// Returns the reason why the rule makes no progress at time `now`, unless its query is refused.
    pub(crate) fn standstill(&self, interval: i64, now: i64) -> Option<Problem> {
        match &self.health {
            Health::Incomplete(cause) if !cause.is_evaluated => {
                Some(Problem { since: cause.since, error: format!("{INCOMPLETE}{}", cause.texts().join("; ")) })
            }
            Health::Failed(_) => None,
            _ => {
                let since = self
                    .cursor
                    .filter(|cursor| now - cursor > interval.saturating_mul(3).saturating_add(STANDSTILL))?;
                let error = format!(
                    "the last evaluation is that of {}, and the next one has not ended",
                    rfc3339_seconds(since)
                );
                Some(Problem { since, error })
            }
        }
    }
}

/// The result of the last attempt to load the rule files.
#[derive(Debug, Clone, Default)]
pub(crate) struct Files {
    /// The patterns that match no file.
    pub(crate) unmatched: Vec<String>,
    pub(crate) error: Option<String>,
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

    /// Returns whether groups have started, and know how far each of their rules is evaluated.
    pub(crate) fn knows_past(&self) -> bool {
        self.own_groups().next().is_some() && self.rules.iter().flatten().all(|rule| rule.lock().cursor.is_some())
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

    /// Returns the groups with a rule that stands still at time `now`, each with the oldest reason.
    pub(crate) fn stalled_groups(&self, now: i64) -> Vec<(String, Problem)> {
        let stalled = self.own_groups().filter_map(|number| {
            let group = &self.book.groups[number];
            let all =
                self.rules_of(number).filter_map(|(_, status)| status.lock().standstill(group.schedule.interval, now));
            Some((group.id.clone(), all.min_by_key(|problem| problem.since)?))
        });
        stalled.take(MAX_REPORTED).collect()
    }

    /// Returns the numbers and the status of the rules of a group.
    pub(crate) fn rules_of(&self, group: usize) -> impl Iterator<Item = (usize, &Mutex<RuleStatus>)> {
        self.book.groups[group].rules.clone().filter_map(|rule| Some((rule, self.rules[rule].as_deref()?)))
    }
}
