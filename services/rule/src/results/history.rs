//! Reads what any member has written about a group before: how far it was evaluated, and the state of its alerts.
//!
//! A ruler has no disk, so this state is stored as series beside the results. The files in `history/` find these series after a change of the
//! labels, the group or the program.
//!
//! For example, the progress of a group is 12:00, and `ALERTS_FOR_STATE` has an alert that is pending since 11:58. A ruler that starts at 12:03
//! evaluates the three missed minutes, and the alert keeps its start.
//!
//! The invariant: the progress is written behind the results of its time, so a ruler that continues from it leaves out no time.

mod added;
mod moved;
mod namesakes;
mod recorded;
mod relabelled;
mod remote;
mod replicas;
mod thanos;

pub(crate) use relabelled::EarlierLabels;

use crate::book::{Book, GroupEntry, MAX_IN_ORDER, RuleEntry};
use crate::client::missing_input::MissingInput;
use crate::client::{Answer, Client, Failure, Query, selector_text};
use crate::clock::{duration, now};
use crate::results::earlier::EarlierResults;
use crate::results::holds::{self, Hold};
use crate::results::old_series::OldSeries;
use crate::results::recent::Recent;
use crate::results::unsent::UnsentLog;
use crate::results::volume::Volume;
use crate::status::Board;
use farview_model::{Labels, METRIC_NAME, MatchOp, Matcher, TimeRange, is_stale_nan};
use farview_rules::{
    ALERT_FIRED, ALERT_KEPT, ALERT_OWNER, ALERT_VALUE, ALERTS, ALERTS_FOR_STATE, Pattern, Rule, Sample, Saved,
};
use farview_storeapi::corrections::{FORMER_LABEL, OFFSET_LABEL};
use farview_storeapi::notice::take_labels;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// The series whose value is the last evaluation time of a group in seconds. Rules that are behind their group, or have gaps, have further ones with
/// the label `rule`.
pub(crate) const EVALUATED: &str = "farview_rule_evaluated_timestamp_seconds";
/// The label `rule` of [`EVALUATED`] for the progress of a group that has not read its past from the journal yet, or waits
/// after a change of its `query_offset`. Nobody continues there.
pub(crate) const WITHOUT_PAST: &str = "(without the journal)";
/// The label `rule` of [`EVALUATED`] for the last evaluation of a replica that reached no Alertmanager.
pub(crate) const WITHOUT_ALERTMANAGER: &str = "(without Alertmanager)";
/// The series that gets a sample before a group stores results or alerts for past times.
pub(crate) const CATCHING_UP: &str = "farview_rule_catching_up";
/// The message of a ruler that cannot store [`EVALUATED`].
pub(crate) const DROPPED_PROGRESS: &str = "write_relabel_configs drops the series farview_rule_*, so a restart leaves a gap in the results; \
    keep these series and ALERTS_FOR_STATE";
/// The labels of [`EVALUATED`] for a gap.
const GAP_LABELS: [&str; 2] = ["missing_source", "missing_labels"];
/// The label of a gap with the [ID](Rule::id) of its rule, if others have the same name.
const EXPRESSION_LABEL: &str = "expression";
/// The beginning of the name under which the state of an alert has a label of `--restore-ignored-label`.
const SAVED_PREFIX: &str = "farview_alert_";
/// The metrics that each alerting rule writes.
const ALERT_METRICS: [&str; 6] = [ALERTS, ALERTS_FOR_STATE, ALERT_FIRED, ALERT_KEPT, ALERT_OWNER, ALERT_VALUE];

/// Time by which a series of [`EVALUATED`] may be stored later than the others of its group, in ms.
const MAX_MARK_DELAY: i64 = 60_000;
/// Time after which queries have the last request that the previous process has sent by remote write, in ms.
const VISIBLE_AFTER: i64 = 3_000;

/// Returns the names of all metrics that the rules write.
pub(crate) fn written_names(board: &Board) -> BTreeSet<&str> {
    let recorded = board.book.rules.iter().filter(|entry| entry.rule.alerting.is_none()).map(|entry| &*entry.rule.name);
    recorded.chain(ALERT_METRICS).chain([EVALUATED, CATCHING_UP, namesakes::BY_RULES]).collect()
}

/// Returns the labels of [`EVALUATED`] for a group, and for one of its rules unless `rule` is empty.
pub(crate) fn progress_labels(group: &str, rule: &str) -> Labels {
    Labels::from_pairs([(METRIC_NAME, EVALUATED), ("rule", rule), ("rule_group", group)])
}

/// Returns the labels of [`EVALUATED`] for the results of a rule that wait for a source.
pub(crate) fn gap_labels(group: &str, entry: &RuleEntry, pattern: &Pattern) -> Labels {
    let values = [pattern.source.to_string(), pattern.labels.to_string()];
    let expression = (entry.namesakes.len() > 1).then(|| (EXPRESSION_LABEL, entry.rule.id().to_string()));
    progress_labels(group, &entry.rule.name)
        .with(&Labels::from_pairs(GAP_LABELS.into_iter().zip(values).chain(expression)))
}

/// Returns the labels of [`EVALUATED`] which tell that a rule has alerts with its former name. Its own name stands for alerts of a silent agent.
pub(crate) fn former_labels(group: &str, rule: &str, former: &str) -> Labels {
    progress_labels(group, rule).with(&Labels::from_pairs([(FORMER_LABEL, former)]))
}

/// The beginning of a gap.
#[derive(Debug)]
pub(crate) struct StoredGap {
    pub(crate) rule: String,
    /// See [`EXPRESSION_LABEL`].
    pub(crate) rule_id: Option<i64>,
    /// The results that it lacks.
    pub(crate) pattern: Pattern,
    /// The last time before it, in ms.
    pub(crate) before: i64,
}

/// Returns the name of the rule that a series of [`EVALUATED`] describes.
pub(crate) fn rule_of(mark: &Labels) -> Option<&str> {
    mark.get("rule").map(|rule| rule.strip_suffix(holds::RULE_SUFFIX).unwrap_or(rule))
}

fn progress_matchers(group: &GroupEntry) -> [Matcher; 2] {
    [Matcher::equal(METRIC_NAME, EVALUATED), Matcher::equal("rule_group", &group.id)]
}

pub(crate) struct History {
    /// `None` with remote write.
    pub(crate) recent: Option<Arc<Recent>>,
    /// `None` unless Thanos has left results in `--data-dir`.
    pub(crate) volume: Option<Volume>,
    /// The same for a ruler with remote write.
    pub(crate) unsent_log: Mutex<UnsentLog>,
    pub(crate) client: Arc<Client>,
    /// The labels that the stored series of this ruler get.
    pub(crate) external: Labels,
    pub(crate) earlier: Arc<EarlierLabels>,
    /// `--data-dir`
    pub(crate) folder: std::path::PathBuf,
    /// The problems with the stored results, for the doctor.
    pub(crate) notices: Arc<Mutex<BTreeSet<String>>>,
    /// Whether relabelling keeps [`EVALUATED`].
    pub(crate) stores_progress: bool,
    /// A hash of the tenants to which remote write sends the results, or 0.
    pub(crate) tenants: u64,
    /// The result of [`Self::added_labels`].
    pub(crate) added: OnceLock<Labels>,
    /// Its result in the previous process, or what the results of Thanos show.
    pub(crate) saved_added: OnceLock<Labels>,
    /// The result of [`Self::removed_labels`].
    pub(crate) removed: OnceLock<Vec<String>>,
    /// See [`Self::with_added`].
    pub(crate) tenant_label: Mutex<added::TenantLabel>,
    /// Whether a query service has reached the journal of this process.
    pub(crate) is_reached: AtomicBool,
    /// `--restore-ignored-label`
    pub(crate) ignored: Vec<String>,
    /// The names of the labels in which it differs from its replicas.
    pub(crate) replica_labels: Vec<String>,
    /// Whether the ruler is one of several members.
    pub(crate) is_divided: bool,
    /// `--for-outage-tolerance`, in ms.
    pub(crate) outage_tolerance: i64,
    /// Maximum age of the progress that is read, in ms.
    pub(crate) max_age: i64,
}

/// The state in which a group was left. Times are in ms.
#[derive(Debug, Default)]
pub(crate) struct Past {
    /// The last evaluation time, if it is known.
    pub(crate) evaluated: Option<i64>,
    /// The time at which that was stored.
    stored_at: i64,
    /// The offset of that evaluation, if it is known.
    pub(crate) query_offset: Option<i64>,
    /// The last evaluation times of the rules that were behind, by name.
    pub(crate) behind: HashMap<String, i64>,
    pub(crate) gaps: Vec<StoredGap>,
    /// The rules that have alerts with another name, each with that name.
    pub(crate) former_names: Vec<(String, String)>,
    /// The last evaluation time of any group, if this one has none. It may have had another name.
    pub(crate) of_other_groups: Option<i64>,
    /// The last time, an hour ago or earlier, at which the ruler has run without this group. Nobody expects its alerts of these times.
    pub(crate) unloaded_until: Option<i64>,
    /// See [`WITHOUT_ALERTMANAGER`].
    pub(crate) unsent_until: Option<i64>,
    pub(crate) held: Vec<Hold>,
    /// The series that have these times.
    pub(crate) marks: Vec<Labels>,
    pub(crate) alerts: Saved,
    /// Whether a receiver has refused some results, or the state of some alerts.
    pub(crate) lacks_refused: bool,
    /// The recorded series at the last evaluation and before the gaps, as far as they are known.
    pub(crate) series: Vec<Labels>,
    pub(crate) earlier: EarlierResults,
    /// Whether the progress is that of a replica.
    is_of_replica: bool,
    /// Set if the ruler had other labels.
    pub(crate) old_series: Option<OldSeries>,
}

impl Past {
    /// Returns the last evaluation time of a rule, if it is known.
    pub(crate) fn cursor(&self, rule: &str) -> Option<i64> {
        self.behind.get(rule).copied().or(self.evaluated)
    }

    /// Returns whether the alerts of a rule have been sent for an evaluation time.
    pub(crate) fn has_sent(&self, rule: &str, time: i64) -> bool {
        self.cursor(rule) >= Some(time) && self.unsent_until < Some(time)
    }

    /// Returns the last evaluation time up to which all results are stored, if it is known.
    fn complete_until(&self) -> Option<i64> {
        let lacking = self.gaps.iter().map(|gap| gap.before).chain(self.behind.values().copied());
        Some(lacking.fold(self.evaluated?, i64::min))
    }

    /// Returns the names that a rule of a group may have had while data were missing. A rule that has lacked data itself is not new.
    pub(crate) fn former_names(&self, group: &GroupEntry, rule: &str) -> Vec<&str> {
        let holding = || self.former_names.iter().filter(|(name, former)| name == former).map(|(name, _)| name);
        let lacking = || self.gaps.iter().map(|gap| &gap.rule).chain(self.behind.keys()).chain(holding());
        let may_be_new = lacking().all(|name| name != rule);
        let known = self.former_names.iter().filter(|(name, former)| name == rule && former != rule);
        let known = known.map(|(_, former)| former);
        lacking().filter(|name| may_be_new && !group.has_rule(name)).chain(known).map(String::as_str).collect()
    }
}

/// The last samples of [`EVALUATED`] for a group, and where they were found.
struct Marks<'a> {
    journal: Option<&'a Recent>,
    range: TimeRange,
    own: Vec<Sample>,
    /// Those that [other groups](moved) have left.
    moved: Vec<Sample>,
}

/// The reason why the past of a group is unknown.
#[derive(Debug)]
pub(crate) enum Unreadable {
    /// No query service answers.
    Unavailable(String),
    /// The members do not have the whole journal in memory.
    Loading(String),
    /// A ruler with other labels may still evaluate the group.
    Predecessor(String),
    /// This member cannot use the bucket of the journal.
    NoJournal(String),
    /// A source that may have it is missing.
    Incomplete(String),
    /// The query is refused.
    Refused(String),
}

impl std::fmt::Display for Unreadable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Unavailable(text)
        | Self::Loading(text)
        | Self::Predecessor(text)
        | Self::NoJournal(text)
        | Self::Refused(text)
        | Self::Incomplete(text)) = self;
        f.write_str(text)
    }
}

impl From<Failure> for Unreadable {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable(text) => Self::Unavailable(text),
            Failure::Rejected(text) => Self::Refused(text),
        }
    }
}

fn loading(error: anyhow::Error) -> Unreadable {
    Unreadable::Loading(error.to_string())
}

/// Returns a matcher for a label that has the name of some rules of a group, unless there are none.
fn names_of(group: &GroupEntry, label: &str, is_wanted: impl Fn(&Rule) -> bool) -> Option<Matcher> {
    any_of(label, group.group.rules.iter().filter(|rule| is_wanted(rule)).map(|rule| &*rule.name))
}

fn alternatives<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(BTreeSet::from_iter(names).into_iter().map(regex::escape)).join("|")
}

fn any_of<'a>(label: &str, names: impl Iterator<Item = &'a str>) -> Option<Matcher> {
    let names = alternatives(names);
    Matcher::new(MatchOp::Regex, label, &names).ok().filter(|_| !names.is_empty())
}

impl History {
    /// Reads the past of a group up to the time `until`. This member has had the group `since` a time.
    pub(crate) async fn read(
        &self,
        book: &Book,
        group: &GroupEntry,
        since: i64,
        until: i64,
    ) -> Result<Past, Unreadable> {
        if let Some(error) = self.journal_error() {
            return Err(Unreadable::NoJournal(error));
        }
        // The past ends with the present until the first evaluation.
        let has_begun = now() - until > VISIBLE_AFTER;
        if self.recent.is_none() {
            tokio::time::sleep(duration((self.earlier.started + VISIBLE_AFTER - now()).min(VISIBLE_AFTER))).await;
        }
        let mut past = self.read_open(book, group, until).await.map_err(|error| match error {
            Unreadable::Loading(text) if self.lacks_journal() => Unreadable::NoJournal(text),
            other => other,
        })?;
        if past.evaluated.is_none() && past.of_other_groups.is_none() {
            past.of_other_groups = self.last_evaluation(since).await?;
        }
        if past.evaluated.is_none() && past.old_series.is_none() {
            Box::pin(self.read_first_results((book, group), &mut past, until)).await?;
        }
        let of_replicas = past.is_of_replica.then(|| self.of_replicas());
        if Box::pin(of_replicas.as_ref().unwrap_or(self).has_thanos_gone_on(group, &past, until, has_begun)).await? {
            tracing::info!(
                group = group.id,
                "Thanos has evaluated the group since its last progress, so it does not catch up"
            );
            let none = Marks { journal: None, range: TimeRange::EMPTY, own: Vec::new(), moved: Vec::new() };
            past = Past { marks: past.marks, ..Box::pin(self.read_after(book, group, none, until)).await? };
        }
        if past.evaluated.is_none() && past.of_other_groups.is_none() {
            // A process before this one may have evaluated these times too, and stopped before its destination took any result.
            let last = self.unsent_log.lock().last.map(|last| last + group.query_offset + group.schedule.interval / 2);
            past.of_other_groups = last.filter(|last| (until.saturating_sub(self.max_age)..until).contains(last));
        }
        // Since then, other members may have started before this one.
        let before_start = since - MAX_IN_ORDER;
        if past.evaluated.is_some_and(|time| time < before_start) {
            let last = self.last_evaluation(before_start).await.ok().flatten();
            past.unloaded_until =
                last.filter(|last| Some(last - MAX_MARK_DELAY - group.schedule.interval) > past.evaluated);
        }
        Ok(past)
    }

    /// Returns the alerts that a group had when the bucket failed, as far as the members have them in memory.
    pub(crate) async fn last_known_alerts(&self, group: &GroupEntry) -> Option<Saved> {
        let recent = self.recent.as_deref().filter(|recent| recent.journal.is_open())?.last_known();
        let names = names_of(group, "alertname", |rule| rule.alerting.is_some())?;
        let now = now();
        let marks =
            self.latest(Some(&recent), self.own(&progress_matchers(group)), TimeRange::new(0, now)).await.ok()?;
        let evaluated = self.past_of(marks, now).evaluated.unwrap_or(now);
        let oldest = (evaluated - group.query_offset - group.schedule.interval).saturating_sub(self.outage_tolerance);
        self.alerts(Some(&recent), &names, TimeRange::new(oldest, now - group.query_offset)).await.ok()
    }

    /// Returns whether the ruler has remote write, and relabelling keeps the series `farview_rule_*`.
    pub(crate) fn writes_own_series(&self) -> bool {
        self.recent.is_none() && self.stores_progress
    }

    /// Returns whether the bucket of the journal fails.
    pub(crate) fn lacks_journal(&self) -> bool {
        self.recent.as_ref().is_some_and(|recent| recent.journal.is_unavailable())
    }

    async fn read_open(&self, book: &Book, group: &GroupEntry, until: i64) -> Result<Past, Unreadable> {
        if let Some(past) = Box::pin(self.past_with_other_labels(book, group, until)).await? {
            return Ok(past);
        }
        let past = self.read_from(book, group, until, true).await;
        if past.as_ref().is_ok_and(|past| past.evaluated.is_some() || !past.alerts.states.is_empty()) {
            return Ok(Box::pin(self.with_alerts_of_replicas(past?, (book, group), until)).await);
        }
        // A renamed group has no progress in the journal, but its alerts are there. They must not wait for a cluster that is away.
        if self.recent.is_some()
            && let Ok(recent) = self.read_from(book, group, until, false).await
            && recent.evaluated.is_none()
            && !recent.alerts.states.is_empty()
        {
            return Ok(recent);
        }
        if matches!(past, Ok(_) | Err(Unreadable::Incomplete(_) | Unreadable::Refused(_)))
            && let Some(of_replicas) = Box::pin(self.past_of_replicas(book, group, until)).await
        {
            return Ok(of_replicas);
        }
        past
    }

    async fn read_from(
        &self,
        book: &Book,
        group: &GroupEntry,
        until: i64,
        may_query: bool,
    ) -> Result<Past, Unreadable> {
        let range = TimeRange::new(until.saturating_sub(self.max_age).saturating_sub(group.schedule.interval), until);
        // The journal does not depend on what a query service has discovered. Queries add what is older, or was written by Thanos.
        let mut journal = self.recent.as_deref();
        loop {
            let own = self.marks(journal, &progress_matchers(group), range).await;
            if let Err(error @ (Unreadable::Unavailable(_) | Unreadable::Loading(_))) = own {
                return Err(error);
            }
            let newest = own.iter().flatten().map(|mark| mark.t).max();
            let moved = Box::pin(self.moved_marks(journal, (book, group), range, newest)).await?;
            if let Some(last) = moved.iter().max_by_key(|mark| mark.t).filter(|_| newest.is_none()) {
                let id = last.labels.get("rule_group").unwrap_or_default().to_owned();
                let former = GroupEntry { id, ..group.clone() };
                // The former group may have gone on with its other rules.
                let range = TimeRange::new(range.mint, last.t);
                let own = self.marks(journal, &progress_matchers(&former), range).await?;
                return self.read_after(book, &former, Marks { journal, range, own, moved }, until).await;
            }
            let own = own?;
            if !own.is_empty() || !may_query || journal.take().is_none() {
                return self.read_after(book, group, Marks { journal, range, own, moved }, until).await;
            }
        }
    }

    /// Returns the last samples of the series about progress that this ruler has written.
    async fn marks(
        &self,
        journal: Option<&Recent>,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> Result<Vec<Sample>, Unreadable> {
        let mut marks = self.latest(journal, self.own(matchers), range).await?;
        marks.retain(|mark| self.is_own_mark(mark));
        Ok(marks)
    }

    /// Reads the rest of the past after its marks have been found.
    async fn read_after(
        &self,
        book: &Book,
        group: &GroupEntry,
        found: Marks<'_>,
        until: i64,
    ) -> Result<Past, Unreadable> {
        let Marks { journal, range, own: mut marks, moved } = found;
        let interval = group.schedule.interval;
        let sets = if marks.is_empty() { Default::default() } else { self.rule_sets(journal, group, range).await? };
        let edited_at = sets.1.iter().map(|set| set.t).max();
        let mut last_set = sets.1.iter().chain(&sets.0).max_by_key(|set| set.t).cloned();
        if let Some(own) = Box::pin(self.progress_behind_namesake(journal, group, sets)).await? {
            last_set = Some(own.clone());
            marks = self.marks(journal, &progress_matchers(group), TimeRange::new(range.mint, own.t)).await?;
            marks.retain(|mark| mark.labels.get("rule").is_some());
            marks.push(own);
        }
        // A process whose successor has other labels has not ended its marks.
        let newest = marks.iter().map(|mark| mark.t).max().unwrap_or(0);
        marks.retain(|mark| newest - mark.t <= interval.saturating_mul(2).max(MAX_MARK_DELAY));
        let is_of_group = |labels: &Labels| labels.get("rule_group") == Some(&group.id);
        marks.extend(moved.into_iter().filter(|mark| !is_of_group(&mark.labels)));
        let mut past = self.past_of(marks, until);
        past.stored_at = newest;
        // The others are not ended, because they could be those of another ruler.
        past.marks.retain(is_of_group);
        if past.marks.iter().any(|mark| rule_of(mark).is_some()) {
            // With a label that the destination adds, a stale marker would end another series.
            let added = Box::pin(self.added_labels(group)).await.unwrap_or_default();
            past.marks.iter_mut().for_each(|mark| *mark = mark.without(|name| added.get(name).is_some()));
        }
        past.query_offset = last_set.filter(|set| newest - set.t <= interval).map(|set| namesakes::query_offset(&set));
        let offset = past.query_offset.unwrap_or(group.query_offset);
        if let Some(recent) = self.recent.as_deref() {
            Box::pin(self.read_recorded(recent, (book, group), &mut past, until)).await?;
        } else if edited_at >= past.complete_until() {
            Box::pin(self.query_recorded((book, group), &mut past, until)).await?;
        }
        if self.recent.is_none() {
            past.lacks_refused =
                Box::pin(self.has_refused((book, group), past.evaluated.unwrap_or(until) - offset)).await?;
        }
        let own = group.group.rules.iter().filter(|rule| rule.alerting.is_some());
        let names = own.flat_map(|rule| past.former_names(group, &rule.name).into_iter().chain([&*rule.name]));
        let Some(names) = any_of("alertname", names) else { return Ok(past) };
        let newest = past.evaluated.unwrap_or(until) - offset;
        let oldest = past.behind.values().copied().chain(past.evaluated).min().unwrap_or(until) - offset;
        let range = TimeRange::new(oldest.saturating_sub(self.outage_tolerance).saturating_sub(interval), newest);
        let journal = journal.filter(|recent| oldest >= recent.journal.complete_from());
        past.alerts = self.alerts(journal, &names, range).await?;
        if !past.alerts.states.is_empty() {
            let added = Box::pin(self.added_labels(group)).await.unwrap_or_default();
            past.alerts.unstored.extend(added.iter().map(|(name, _)| name.to_owned()));
        }
        // The alerts are restored with the present offset.
        past.alerts.current_from = past.evaluated.map_or(0, |_| oldest + offset - group.query_offset - interval);
        let Saved { states, foreign_states, values, fired, kept, .. } = &mut past.alerts;
        for sample in [states, foreign_states, values, fired, kept].into_iter().flatten() {
            sample.t += offset - group.query_offset;
        }
        if past.evaluated.is_none() {
            let is_wanted = |state: &&Sample| {
                range.contains(state.t) && names.matches(state.labels.get("alertname").unwrap_or_default())
            };
            let log = self.unsent_log.lock();
            past.alerts
                .states
                .extend(log.alerts.values().filter(is_wanted).map(|state| self.without_own_labels(state.clone())));
        }
        if let Some(volume) = self.volume.as_ref().filter(|_| past.evaluated.is_none()) {
            let states = volume.latest(vec![Matcher::equal(METRIC_NAME, ALERTS_FOR_STATE), names], range).await;
            let states =
                states.ok_or_else(|| Unreadable::Loading("the write-ahead log of Thanos is being read".to_owned()))?;
            past.alerts.states.extend(states.into_iter().map(|state| self.without_own_labels(state)));
        }
        Ok(past)
    }

    /// Returns the reason why this member has not joined its journal.
    pub(crate) fn journal_error(&self) -> Option<String> {
        self.recent.as_ref()?.journal.opening_error()
    }

    /// Returns whether a warning is about the results in the journal.
    pub(crate) fn is_own(&self, input: &MissingInput) -> bool {
        input.is_of_journal(&self.external, self.client.address.get())
    }

    /// Returns the warning of a query service that has not reached this process yet. Queries for the results may not get it, because the
    /// query service does not know the names of rules that the previous process has loaded in its last seconds.
    pub(crate) async fn unreached(&self) -> Option<MissingInput> {
        if self.recent.is_none() || self.is_reached.load(Ordering::Relaxed) {
            return None;
        }
        let text = format!("count({})", selector_text(&self.own(&[Matcher::equal(METRIC_NAME, EVALUATED)])));
        let answer = self.client.query(Query::instant("probe", &text, now())).await.ok()?;
        let input = answer.missing.into_iter().find(|input| input.endpoint.is_some() && self.is_own(input));
        self.is_reached.fetch_or(input.is_none(), Ordering::Relaxed);
        input
    }

    /// Returns whether it is certain that this ruler had no series of a metric at a time in ms.
    pub(crate) async fn lacked_metric(&self, name: &str, time: i64) -> bool {
        let text = format!("count({})", selector_text(&self.own(&[Matcher::equal(METRIC_NAME, name)])));
        let answer = self.client.query(Query::instant("restore", &text, time)).await;
        answer.is_ok_and(|answer| answer.samples.is_empty() && !answer.missing.iter().any(|input| self.is_own(input)))
    }

    /// Reads the furthest progress of a group that any member has written in the range, without the alerts.
    pub(crate) async fn furthest(&self, group: &GroupEntry, range: TimeRange) -> Result<Past, Unreadable> {
        let all = self.own(&progress_matchers(group));
        // The last sample may be from a member that is behind.
        let of_group = [&all[..], &[Matcher::equal("rule", "")]].concat();
        let mut marks = match &self.recent {
            Some(recent) => recent.largest(of_group, range).await.map_err(loading)?,
            None => {
                let text = format!("max_over_time({}[{}ms])", selector_text(&of_group), range.maxt - range.mint);
                self.client.query(Query::instant("restore", &text, range.maxt)).await?.samples
            }
        };
        marks.extend(self.latest(self.recent.as_deref(), all, range).await?);
        marks.retain(|mark| self.is_own_mark(mark));
        let (own, namesakes) = self.rule_sets(self.recent.as_deref(), group, range).await?;
        if namesakes.iter().any(|other| own.as_ref().is_none_or(|own| other.t > own.t)) {
            marks.retain(|mark| mark.labels.get("rule").is_some());
            marks.extend(own);
        }
        Ok(self.past_of(marks, range.maxt))
    }

    /// Returns false for the progress of another ruler that has the labels of this one, and more. An endpoint of remote write may add any labels.
    fn is_own_mark(&self, mark: &Sample) -> bool {
        let is_expected = |name: &str| {
            [METRIC_NAME, "rule", "rule_group", OFFSET_LABEL, EXPRESSION_LABEL, FORMER_LABEL]
                .iter()
                .chain(&GAP_LABELS)
                .any(|label| *label == name)
                || name.starts_with(holds::ID_LABEL)
                || self.external.get(name).is_some()
                || self.earlier.replica_labels.iter().any(|label| label == name)
        };
        self.recent.is_none() || mark.labels.iter().all(|(name, _)| is_expected(name))
    }

    /// Interprets samples of [`EVALUATED`].
    fn past_of(&self, marks: Vec<Sample>, until: i64) -> Past {
        let mut past = Past::default();
        for Sample { labels, value, .. } in marks.into_iter().map(|mark| self.without_own_labels(mark)) {
            let stored = (value * 1_000.0).round() as i64;
            let time = stored.clamp(0, until);
            let held = Hold::parse(&labels, stored);
            match (labels.get("rule"), GAP_LABELS.map(|name| labels.get(name))) {
                _ if held.is_some() => past.held.extend(held),
                (None, _) => past.evaluated = past.evaluated.max(Some(time)),
                (Some(WITHOUT_ALERTMANAGER), _) => past.unsent_until = past.unsent_until.max(Some(time)),
                (Some(rule), [Some(source), lacking]) => {
                    let rule_id = labels.get(EXPRESSION_LABEL).and_then(|id| id.parse().ok());
                    let labels = lacking.and_then(take_labels).unwrap_or_default().0;
                    let pattern = Pattern { labels, is_exact: false, source: source.into() };
                    past.gaps.push(StoredGap { rule: rule.to_owned(), rule_id, pattern, before: time });
                }
                (Some(rule), _) => match labels.get(FORMER_LABEL) {
                    Some(former) => past.former_names.push((rule.to_owned(), former.to_owned())),
                    None => drop(past.behind.insert(rule.to_owned(), time)),
                },
            }
            past.marks.push(labels);
        }
        past
    }

    async fn alerts(&self, journal: Option<&Recent>, names: &Matcher, range: TimeRange) -> Result<Saved, Unreadable> {
        let read = async |metric| self.read_alerts(journal, metric, names, range).await.map(|all| all.concat());
        let [states, foreign] = self.read_alerts(journal, ALERTS_FOR_STATE, names, range).await?;
        let details = match states.is_empty() && foreign.is_empty() {
            true => Default::default(),
            false => tokio::try_join!(read(ALERT_VALUE), read(ALERT_FIRED), read(ALERT_KEPT), read(ALERT_OWNER))?,
        };
        let plain = |all: Vec<Sample>| all.into_iter().map(|one| self.without_own_labels(one)).collect();
        let [values, fired, kept, owners] = <[_; 4]>::from(details).map(plain);
        let unstored = self.unstored_labels();
        Ok(Saved {
            states: plain(states),
            foreign_states: plain(foreign),
            values,
            fired,
            kept,
            owners,
            unstored,
            current_from: 0,
        })
    }

    /// Returns whether a receiver has refused new series of the metrics of a group at a time in ms, or in the past that its rules need then.
    async fn has_refused(&self, (book, group): (&Book, &GroupEntry), time: i64) -> Result<bool, Unreadable> {
        let rules = group.group.rules.iter();
        let metrics = rules.map(|rule| if rule.alerting.is_some() { ALERTS_FOR_STATE } else { &*rule.name });
        let Some(metrics) = any_of(METRIC_NAME, metrics) else { return Ok(false) };
        // Only the notices are needed.
        let text = selector_text(&[metrics, Matcher::equal("farview_probe", "none")]);
        let needed = book.rules[group.rules.clone()].iter().map(|entry| entry.needed_past).max().unwrap_or(0);
        let lookback = needed.min(crate::book::MAX_NEEDED_PAST) + crate::book::LOOKBACK;
        let answer = self.client.query(Query { lookback, ..Query::instant("restore", &text, time) }).await?;
        Ok(answer.notes.iter().any(|note| farview_storeapi::notice::quotes_refused(note)))
    }

    /// Returns the names of the labels whose values a result may lose when it is stored.
    fn unstored_labels(&self) -> Vec<String> {
        self.external.iter().map(|(name, _)| name.to_owned()).chain(self.ignored.iter().cloned()).collect()
    }

    /// Returns the samples of a metric about alerts: those with the labels of this ruler, and others that it may have written.
    async fn read_alerts(
        &self,
        journal: Option<&Recent>,
        metric: &str,
        names: &Matcher,
        range: TimeRange,
    ) -> Result<[Vec<Sample>; 2], Unreadable> {
        let matchers = vec![Matcher::equal(METRIC_NAME, metric), names.clone()];
        // Only matchers tell whose a series is, because a query service removes the replica labels from its answer.
        let own = self.latest(journal, self.own(&matchers), range).await?;
        let mut others = Vec::new();
        // In remote write, the labels of an alert take precedence over those of the ruler.
        if self.recent.is_none() && !self.own(&[]).is_empty() {
            others = self.latest(None, matchers, range).await?;
            others.retain(|sample| own.binary_search_by(|one| one.labels.cmp(&sample.labels)).is_err());
        }
        Ok([own, others])
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| ignored == name)
    }

    /// Adds the matchers for the series of this ruler.
    fn own(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        let external = self.external.iter().filter(|(name, _)| !self.is_ignored(name));
        matchers.iter().cloned().chain(external.map(|(name, value)| Matcher::equal(name, value))).collect()
    }

    fn without_own_labels(&self, sample: Sample) -> Sample {
        let labels =
            sample.labels.without(|name| self.is_ignored(name) || self.external.get(name) == sample.labels.get(name));
        let is_saved = |name: &str| name.strip_prefix(SAVED_PREFIX).is_some_and(|name| self.is_ignored(name));
        let saved = labels.iter().filter(|(name, _)| is_saved(name));
        let saved = Labels::from_pairs(saved.map(|(name, value)| (&name[SAVED_PREFIX.len()..], value)));
        Sample { labels: labels.without(is_saved).with(&saved), ..sample }
    }

    /// Copies the labels of an alert that the destination may replace, such as `tenant_id`. Without them, the restored alert would be another one.
    pub(crate) fn save_ignored_labels(&self, sample: &mut Sample) {
        if !self.ignored.is_empty() && sample.labels.metric_name() != ALERTS {
            let ignored = sample.labels.iter().filter(|(name, _)| self.is_ignored(name));
            let saved = Labels::from_pairs(ignored.map(|(name, value)| (format!("{SAVED_PREFIX}{name}"), value)));
            sample.labels = sample.labels.with(&saved);
        }
    }

    /// Returns the last sample of each series in the range, unless it is a stale marker, sorted by labels. Without a journal, a query service is asked.
    async fn latest(
        &self,
        journal: Option<&Recent>,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<Vec<Sample>, Unreadable> {
        let mut samples = match journal {
            Some(recent) => recent.latest(matchers, range).await.map_err(loading)?,
            None => self.query(matchers, range).await?,
        };
        // Replicas may have written the same series. The newest sample counts.
        samples.iter_mut().for_each(|sample| sample.labels = sample.labels.without(|name| self.is_ignored(name)));
        samples.sort_by(|a, b| (&a.labels, b.t).cmp(&(&b.labels, a.t)));
        samples.dedup_by(|later, first| later.labels == first.labels);
        samples.retain(|sample| !is_stale_nan(sample.value) && sample.labels.get("rule") != Some(WITHOUT_PAST));
        Ok(samples)
    }

    async fn query(&self, matchers: Vec<Matcher>, range: TimeRange) -> Result<Vec<Sample>, Unreadable> {
        let mut answer = self.last_samples(&matchers, range).await?;
        // One source has all series of a group, so the missing ones matter only if nothing was found. Most groups have no alerts.
        let is_first = self.recent.is_none() && self.stores_progress && matchers[0].value() == EVALUATED;
        match answer.missing.pop().filter(|_| is_first && answer.samples.is_empty()) {
            Some(input) => Err(Unreadable::Incomplete(input.text)),
            None => Ok(answer.samples),
        }
    }

    /// Asks a query service for the last sample of each series in the range, with its own time.
    async fn last_samples(&self, matchers: &[Matcher], range: TimeRange) -> Result<Answer, Failure> {
        let selector = selector_text(matchers);
        let t = range.maxt;
        let lookback = range.maxt - range.mint;
        // Unlike a range, an instant selector respects stale markers.
        let ask = async |text: &str| self.client.query(Query { lookback, ..Query::instant("restore", text, t) }).await;
        let mut answer = ask(&selector).await?;
        if answer.samples.is_empty() {
            return Ok(answer);
        }
        let times = ask(&format!("timestamp({selector})")).await?.samples.into_iter();
        let unnamed = |labels: &Labels| labels.without(|name| name == METRIC_NAME);
        let times: HashMap<Labels, f64> = times.map(|time| (unnamed(&time.labels), time.value)).collect();
        for sample in &mut answer.samples {
            sample.t = times.get(&unnamed(&sample.labels)).map_or(t, |seconds| (seconds * 1_000.0).round() as i64);
        }
        Ok(answer)
    }
}
