//! Finds out which results of other rules an evaluation lacks, and which [kept](crate::status::kept) ones it sends along with its query.

use super::refused;
use super::scope::{Scope, Shared};
use crate::book::{LOOKBACK, RuleEntry};
use crate::client::missing_input::{BUCKET, MissingInput, RESULTS};
use crate::client::{Answer, Failure, Query};
use crate::results::output::Refusal;
use crate::status::kept::as_series;
use crate::status::{Health, RuleStatus, Visible};
use farview_model::{Labels, Matcher};
use farview_rules::{AffectedResults, Pattern, Sample, Strategy};
use farview_storeapi::attached;
use farview_storeapi::lateness::may_select;
use parking_lot::{Mutex, MutexGuard};

/// Time by which the results of another group may be older than its previous evaluation time, in ms.
const MAX_LAG: i64 = 15_000;

/// The results of other rules for one query.
#[derive(Default)]
pub(super) struct Inputs {
    /// The results that the query lacks.
    pub(super) missing_inputs: Vec<MissingInput>,
    /// The results that the query service does not have.
    samples: Vec<Sample>,
    /// A recent result of each rule that it reads. These show which labels the destination replaces.
    examples: Vec<Sample>,
    /// The [corrections](super::corrections) of the stored results.
    corrections: Vec<Sample>,
    /// Whether some of `samples` are not provisional, and wait for their destination.
    has_unstored: bool,
    /// Whether they include all results that the journal may lack.
    replace_unstored: bool,
    /// Whether they include all results that the query needs.
    replace_stored: bool,
    /// Whether the query reads any results.
    reads_results: bool,
    /// Whether it reads results from the volume of Thanos that the stores may not serve yet. Only Farview's query service warns of that.
    pub(super) reads_unlisted: bool,
}

/// The series to send along with a query, and the warning to add to its answer.
pub(super) struct Prepared {
    /// The value of [`Query::attached`](crate::client::Query::attached).
    attached: Option<String>,
    /// The value of [`Query::corrections`](crate::client::Query::corrections).
    corrections: Option<String>,
    /// The value of [`Query::replica_labels`](crate::client::Query::replica_labels).
    replica_labels: Vec<String>,
    /// See [`History::unreached`](crate::results::history::History::unreached).
    unreached: Option<MissingInput>,
}

impl Prepared {
    /// Returns a query with these series.
    pub(super) fn add_to<'a>(&'a self, query: Query<'a>) -> Query<'a> {
        Query {
            attached: self.attached.as_deref(),
            corrections: self.corrections.as_deref(),
            replica_labels: &self.replica_labels,
            ..query
        }
    }

    /// Returns whether it changes neither the query nor its answer.
    pub(super) fn is_empty(&self) -> bool {
        self.attached.is_none() && self.corrections.is_none() && self.unreached.is_none()
    }
}

impl Inputs {
    pub(super) async fn prepare(&self, scope: &Scope) -> Result<Prepared, Failure> {
        let mut unreached = None;
        let mut replica_labels = Vec::new();
        if self.reads_results {
            unreached = Box::pin(scope.shared.history.unreached()).await;
            // They cannot be read when they are needed, because the destination fails then.
            replica_labels = Box::pin(scope.shared.history.removed_labels(scope.group())).await;
            if let Ok(added) = Box::pin(scope.shared.history.added_labels(scope.group())).await {
                for (results, is_needed) in [(&self.examples, false), (&self.samples, true)] {
                    Box::pin(scope.shared.history.find_tenant_label(results, is_needed, &scope.shared.output, &added))
                        .await;
                }
            }
        }
        let corrections = as_series(&self.corrections, |labels| Some(labels.clone()));
        let corrections = (!corrections.is_empty()).then(|| attached::encode(&corrections));
        Ok(Prepared { attached: self.attached(scope).await?, corrections, replica_labels, unreached })
    }

    async fn attached(&self, scope: &Scope) -> Result<Option<String>, Failure> {
        let Some(sent) = self.samples.iter().find_map(|sample| scope.shared.output.stored_labels(&sample.labels))
        else {
            return Ok(None);
        };
        let added = Box::pin(scope.shared.history.labels_added_to(scope.group(), &sent)).await?;
        let all =
            as_series(&self.samples, |labels| scope.shared.history.with_added(labels, &scope.shared.output, &added));
        Ok((!all.is_empty()).then(|| attached::encode(&all)))
    }

    /// Corrects the missing data of an answer, in view of the attached results.
    pub(super) fn correct(&self, answer: &mut Answer, prepared: &Prepared, scope: &Scope) {
        let is_own = |input: &MissingInput| scope.shared.history.is_own(input);
        if !answer.missing.iter().any(is_own) {
            answer.missing.extend(prepared.unreached.clone());
        }
        if self.reads_unlisted && !answer.is_from_farview {
            let text =
                "the results from the volume of Thanos may not be in the stores yet, and the query service cannot tell";
            answer.missing.push(MissingInput::of(RESULTS, text));
        }
        if self.has_unstored && !answer.has_used_attached {
            let text = "results that the rule reads are not stored, and the query service takes no attached series";
            answer.missing.push(MissingInput::of(RESULTS, text));
        } else if self.replace_unstored {
            // A member that is behind still has the earlier results.
            let has_earlier = |input: &MissingInput| {
                &*input.pattern.source == BUCKET
                    && input.endpoint.is_none()
                    && scope.shared.history.journal_error().is_none()
            };
            answer.missing.retain(|input| !(is_own(input) && (self.replace_stored || has_earlier(input))));
        }
    }
}

/// A rule whose results another one reads.
struct Input<'a> {
    entry: &'a RuleEntry,
    status: MutexGuard<'a, RuleStatus>,
    is_in_group: bool,
    /// In ms.
    interval: i64,
    /// The evaluation time up to which its results are needed, and the last one that the reader may get. In ms.
    needed: i64,
    newest: i64,
}

/// Returns the rules that the rule `reader` reads at time `t`.
fn inputs(scope: &Scope, reader: usize, t: i64, is_present: bool) -> impl Iterator<Item = Input<'_>> {
    let board = &scope.board;
    let own = scope.group();
    let entry = &board.book.rules[reader];
    entry.producers.iter().chain(&entry.followers).map(|number| *number as usize).filter_map(move |number| {
        let producer = &board.book.rules[number];
        let status = board.rules[number].as_ref()?.lock();
        let group = &board.book.groups[producer.group];
        let is_in_group = producer.group == entry.group;
        let (needed, newest) = if !is_in_group {
            let newest = group.schedule.latest(t.min(t - own.query_offset + group.query_offset));
            // The other group may be evaluating the same time.
            let previous = group.schedule.previous(newest);
            // As in Prometheus, a healthy group that is a little late does not hold up the present.
            let is_only_late = matches!(status.health, Health::Ok) && previous - status.visible.until <= MAX_LAG;
            let needed = if is_only_late { previous.min(status.visible.until) } else { previous };
            (if is_present { needed } else { newest }, newest)
        } else if number < reader {
            (t, t)
        } else {
            // With `abort`, a later rule that is behind may in turn wait for this one. A slow group never has the previous time.
            let takes_older =
                is_present && (own.strategy != Strategy::Auto || number == reader || status.visible.is_slow);
            let previous = own.schedule.previous(t);
            (status.cursor.filter(|_| takes_older).map_or(previous, |cursor| cursor.min(previous)), previous)
        };
        Some(Input { entry: producer, status, is_in_group, interval: group.schedule.interval, needed, newest })
    })
}

impl Input<'_> {
    fn is_behind(&self) -> bool {
        self.status.visible.until < self.needed && (self.is_in_group || !self.status.visible.is_slow)
    }
}

/// Returns the results of other rules that queries lack for an evaluation of the rule `reader` at time `t`.
pub(super) fn missing_inputs(scope: &Scope, reader: usize, t: i64, is_present: bool) -> Vec<MissingInput> {
    examine(scope, reader, t, is_present, None).missing_inputs
}

/// Returns the inputs of the rule `reader` for the present time `t`.
pub(super) fn of_present(scope: &Scope, reader: usize, t: i64) -> Inputs {
    examine(scope, reader, t, true, Some(t))
}

/// Returns the inputs of the rule `reader` for the past times from `first` to `last`. Their missing data are those of the last time.
pub(super) fn of_past(scope: &Scope, reader: usize, first: i64, last: i64) -> Inputs {
    examine(scope, reader, last, false, Some(first))
}

/// Collects the missing data for the time `t`, and the samples for the times from `first` on.
fn examine(scope: &Scope, reader: usize, t: i64, is_present: bool, first: Option<i64>) -> Inputs {
    let entry = &scope.board.book.rules[reader];
    let reach = entry.reach;
    // An alert may have begun at the times that this process evaluates first. A fill repeats times, and waits for their data.
    let is_first_evaluation = scope.board.rules[reader].as_ref().is_some_and(|status| {
        let status = status.lock();
        status.is_rebuilding || status.cursor.is_some_and(|cursor| first > Some(cursor))
    });
    // The other strategies would store what they derive from provisional results, or never use it.
    let takes_provisional = (is_present || is_first_evaluation) && scope.group().strategy == Strategy::Auto;
    let is_read = !entry.producers.is_empty() || !entry.followers.is_empty();
    let is_output_behind = is_read && scope.shared.output.is_behind();
    let is_complete = is_output_behind && !entry.reads_unknown_rules;
    let mut found = Inputs { replace_unstored: is_complete, replace_stored: is_complete, ..Inputs::default() };
    found.reads_results = is_read;
    let unlisted_until =
        scope.shared.history.volume.as_ref().and_then(|volume| volume.unlisted_until(crate::clock::now()));
    let Inputs { missing_inputs, samples, examples, corrections, has_unstored, replace_stored, reads_unlisted, .. } =
        &mut found;
    for input in inputs(scope, reader, t, is_present) {
        let name = &*input.entry.rule.name;
        let kept = &input.status.kept;
        // The first evaluation time of the input that the query needs, and the first one that it may see.
        let needed_from = input.needed.saturating_sub(t - first.unwrap_or(t)).saturating_sub(reach);
        let seen_from = first.map(|_| needed_from.saturating_sub(LOOKBACK));
        // A selector with an offset finds the last result within the lookback.
        let earliest = needed_from.saturating_sub(if reach > 0 { LOOKBACK } else { 0 });
        *reads_unlisted |= unlisted_until >= Some(earliest.saturating_sub(scope.group().query_offset));
        if reach > 0
            && scope.shared.history.unsent_log.lock().waiting.get(name).is_some_and(|times| times.maxt >= earliest)
        {
            let text = format!("the last results of Thanos for the rule {name} are not stored yet");
            missing_inputs.push(MissingInput::of(RESULTS, text));
        }
        if let Some(first) = seen_from {
            corrections.extend(input.status.corrections.between(first, input.newest).cloned());
        }
        let query_offset = scope.board.book.groups[input.entry.group].query_offset;
        let is_needed = |one: &Refusal| one.times.maxt + query_offset >= needed_from.saturating_sub(LOOKBACK);
        let unstored = refused::unstored_from(
            &scope.shared.output,
            input.entry,
            &input.status,
            needed_from.saturating_sub(query_offset),
        );
        if unstored.is_some_and(|first| kept.removed_until >= Some(first + query_offset)) {
            let text = format!(
                "a receiver has refused results of the rule {name} at a limit, and the memory does not have them"
            );
            missing_inputs.push(MissingInput::of(RESULTS, text));
        }
        if is_output_behind {
            let count = samples.len();
            samples.extend(seen_from.into_iter().flat_map(|first| kept.written(first)).cloned());
            *has_unstored |= samples.len() > count;
            *replace_stored &= kept.first().is_some_and(|first| first <= needed_from);
            if kept.lost_until >= Some(needed_from) {
                missing_inputs
                    .push(MissingInput::of(RESULTS, format!("earlier results of the rule {name} are not stored yet")));
            }
        } else if refused::in_memory(&scope.shared.output, input.entry, &input.status)
            .is_some_and(|one| is_needed(&one))
        {
            samples.extend(seen_from.into_iter().flat_map(|first| kept.written(first)).cloned());
            let is_selected = |labels| entry.selectors.iter().any(|one| may_select(&one.matchers, labels));
            *has_unstored |=
                seen_from.filter(|_| unstored.is_some()).is_some_and(|first| kept.new_series(first).any(is_selected));
            if input.status.is_rebuilding && (reach > 0 || !input.is_in_group) {
                let text = format!("the refused results of the rule {name} are being evaluated again");
                missing_inputs.push(MissingInput::of(RESULTS, text));
            }
        }
        if first.is_some() && scope.shared.history.recent.is_none() {
            examples.extend(kept.written(i64::MIN).next().cloned());
        }
        if input.status.visible.awaits_journal && !scope.shared.history.lacks_journal() {
            missing_inputs
                .push(MissingInput::of(RESULTS, format!("the earlier results of the rule {name} are being read")));
        }
        let Visible { awaits_journal, first_time, .. } = input.status.visible;
        if awaits_journal && reach > 0 && first_time.is_none_or(|first| needed_from < first) {
            // The rule may be younger than its rebuilt results, or Thanos may have evaluated it at other times.
            let text =
                format!("the earlier results of the rule {name} are only rebuilt, because the journal cannot be read");
            missing_inputs.push(MissingInput::of(BUCKET, text));
        }
        if input.is_behind() {
            let cause = match &input.status.health {
                Health::Incomplete(cause) if input.status.cursor < Some(input.needed) => cause.missing_inputs.first(),
                _ => None,
            };
            missing_inputs.push(match cause {
                Some(cause) => MissingInput {
                    is_from_gap: cause.is_from_gap,
                    ..MissingInput::of(
                        cause.pattern.source.clone(),
                        format!("the rule {name} is not evaluated: {}", cause.text),
                    )
                },
                None => MissingInput::of(
                    RESULTS,
                    format!("the query service does not have the latest results of the rule {name}"),
                ),
            });
            continue;
        }
        let gaps = input.status.visible.gaps.iter();
        // Instead of a time that a slow group has skipped, the query finds the result before it.
        let evaluated =
            input.status.visible.gaps.last_evaluated(input.needed.min(input.status.visible.until), input.interval);
        let oldest = input.needed.saturating_sub(reach).min(evaluated);
        let gaps = gaps.filter(|gap| gap.last >= oldest && gap.first <= input.newest);
        let gaps = gaps.filter(|gap| !gap.is_skipped || input.is_in_group && !is_present);
        if let Some(first) = seen_from.filter(|_| takes_provisional) {
            samples.extend(gaps.clone().flat_map(|gap| kept.provisional(first, gap)).cloned());
        }
        let affected: AffectedResults = gaps.flat_map(|gap| gap.affected.patterns()).cloned().collect();
        let stored =
            |one: &Pattern| Pattern { labels: scope.shared.as_stored(input.entry, &one.labels), ..one.clone() };
        let waiting = affected.patterns().iter().map(stored).filter(|one| may_read(entry, input.entry, &one.labels));
        missing_inputs.extend(waiting.map(|pattern| MissingInput {
            text: format!("the rule {name} has results that wait for: {}", pattern.source),
            pattern,
            endpoint: None,
            complete_until: None,
            is_from_gap: true,
        }));
    }
    found
}

/// Returns whether a rule may select those results of another one that have these labels, or that lack them.
fn may_read(reader: &RuleEntry, input: &RuleEntry, labels: &Labels) -> bool {
    let has_known_name = input.rule.alerting.is_none() && !input.may_be_renamed;
    let excludes = |matcher: &Matcher| {
        labels.get(matcher.name()).is_some_and(|value| !matcher.matches(value) && !matcher.matches(""))
    };
    reader.selectors.iter().any(|selector| {
        let is_of_other = has_known_name && selector.metric.as_ref().is_some_and(|name| *name != input.stored.name);
        !is_of_other && !selector.matchers.iter().any(excludes)
    })
}

/// Returns whether the rule `reader` reads another group that has not reached the past time `t` yet.
pub(super) fn awaits_other_group(scope: &Scope, reader: usize, t: i64) -> bool {
    inputs(scope, reader, t, false).any(|input| !input.is_in_group && input.is_behind())
}

/// Returns whether the rule `reader` reads a rule that has not [rebuilt](super::rebuild) its past up to the time `t` yet.
pub(super) fn awaits_rebuild(scope: &Scope, reader: usize, t: i64) -> bool {
    producers(scope, reader).any(|status| status.lock().is_rebuilding) || awaits_other_group(scope, reader, t)
}

/// Returns whether the rule `reader` reads a rule that is [new](crate::status::Visible::is_new).
pub(super) fn reads_new_rule(scope: &Scope, reader: usize) -> bool {
    producers(scope, reader).any(|status| status.lock().visible.is_new)
}

/// Returns the first time for which a rule that the rule `reader` reads waits for a source, in ms.
pub(super) fn first_waiting(scope: &Scope, reader: usize) -> Option<i64> {
    let first = |status: &Mutex<RuleStatus>| {
        status.lock().visible.gaps.iter().find(|gap| !gap.unseen().is_empty()).map(|gap| gap.first)
    };
    producers(scope, reader).filter_map(first).min()
}

fn producers(scope: &Scope, reader: usize) -> impl Iterator<Item = &Mutex<RuleStatus>> {
    scope.board.book.rules[reader].producers.iter().filter_map(|number| scope.board.rules[*number as usize].as_deref())
}

/// Describes the rules whose results the rule `reader` no longer waits for, because queries do not return them.
pub(super) fn unseen(scope: &Scope, reader: usize, t: i64) -> Vec<MissingInput> {
    let cure = "make the ruler or its remote write endpoint a source of the query service";
    let unseen = inputs(scope, reader, t, true).filter(|input| input.status.visible.is_unseen);
    unseen
        .map(|input| {
            MissingInput::of(
                RESULTS,
                format!("queries do not return the results of the rule {}; {cure}", input.entry.rule.name),
            )
        })
        .collect()
}

/// Returns the results of a rule that may be wrong without these data.
pub(crate) fn affected<'a>(
    shared: &Shared,
    entry: &RuleEntry,
    missing_inputs: impl IntoIterator<Item = &'a MissingInput>,
) -> AffectedResults {
    let narrow = |MissingInput { pattern, .. }: &MissingInput| {
        let kept = pattern.labels.only(|name| entry.kept.keeps(name));
        let labels = if entry.rule.alerting.is_some() { kept } else { shared.as_stored(entry, &kept) };
        Pattern { labels, ..pattern.clone() }
    };
    missing_inputs.into_iter().map(narrow).collect()
}
