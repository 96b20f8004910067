//! Finds out which results of other rules an evaluation lacks.

use super::scope::Scope;
use crate::book::RuleEntry;
use crate::client::lack::{Lack, RESULTS};
use crate::status::{Health, RuleStatus};
use farview_rules::{Doubt, Pattern, Strategy};
use parking_lot::MutexGuard;

/// Time by which the results of another group may be older than its previous evaluation time, in ms.
const MAX_LAG: i64 = 15_000;

/// A rule whose results another one reads.
struct Input<'a> {
    name: &'a str,
    status: MutexGuard<'a, RuleStatus>,
    is_in_group: bool,
    /// The evaluation time up to which its results are needed, and the last one that the reader may get. In ms.
    needed: i64,
    newest: i64,
}

/// Returns the rules that the rule `reader` reads at time `t`.
fn inputs(scope: &Scope, reader: usize, t: i64, is_present: bool) -> impl Iterator<Item = Input<'_>> {
    let (board, own) = (&scope.board, scope.group());
    let entry = &board.book.rules[reader];
    entry.producers.iter().chain(&entry.followers).map(|number| *number as usize).filter_map(move |number| {
        let (producer, status) = (&board.book.rules[number], board.rules[number].as_ref()?.lock());
        let (group, is_in_group) = (&board.book.groups[producer.group], producer.group == entry.group);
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
        Some(Input { name: &producer.rule.name, status, is_in_group, needed, newest })
    })
}

impl Input<'_> {
    fn is_behind(&self) -> bool {
        self.status.visible.until < self.needed && (self.is_in_group || !self.status.visible.is_slow)
    }
}

/// Returns the results of other rules that queries lack for an evaluation of the rule `reader` at time `t`.
pub(super) fn lacks(scope: &Scope, reader: usize, t: i64, is_present: bool) -> Vec<Lack> {
    let (mut lacks, reach) = (Vec::new(), scope.board.book.rules[reader].reach);
    for input in inputs(scope, reader, t, is_present) {
        let name = input.name;
        if input.is_behind() {
            let cause = match &input.status.health {
                Health::Incomplete(cause) if input.status.cursor < Some(input.needed) => cause.lacks.first(),
                _ => None,
            };
            lacks.push(match cause {
                Some(cause) => {
                    Lack::of(cause.pattern.source.clone(), format!("the rule {name} is not evaluated: {}", cause.text))
                }
                None => {
                    Lack::of(RESULTS, format!("the query service does not have the latest results of the rule {name}"))
                }
            });
            continue;
        }
        let gaps = input.status.visible.gaps.iter();
        let gaps = gaps.filter(|gap| gap.last >= input.needed.saturating_sub(reach) && gap.first <= input.newest);
        let gaps = gaps.filter(|gap| !gap.is_skipped || input.is_in_group && !is_present);
        let doubt: Doubt = gaps.flat_map(|gap| gap.doubt.patterns()).cloned().collect();
        lacks.extend(doubt.patterns().iter().map(|pattern| Lack {
            text: format!("the rule {name} has results that wait for: {}", pattern.source),
            pattern: pattern.clone(),
            endpoint: None,
        }));
    }
    lacks
}

/// Returns whether the rule `reader` reads another group that has not reached the past time `t` yet.
pub(super) fn awaits_other_group(scope: &Scope, reader: usize, t: i64) -> bool {
    inputs(scope, reader, t, false).any(|input| !input.is_in_group && input.is_behind())
}

/// Describes the rules whose results the rule `reader` no longer waits for, because queries do not return them.
pub(super) fn unseen(scope: &Scope, reader: usize, t: i64) -> Vec<Lack> {
    let cure = "make the ruler or its remote write endpoint a source of the query service";
    let unseen = inputs(scope, reader, t, true).filter(|input| input.status.visible.is_unseen);
    unseen
        .map(|input| Lack::of(RESULTS, format!("queries do not return the results of the rule {}; {cure}", input.name)))
        .collect()
}

/// Returns the results of a rule that may be wrong without these data.
pub(super) fn doubt<'a>(entry: &RuleEntry, lacks: impl IntoIterator<Item = &'a Lack>) -> Doubt {
    let narrow = |Lack { pattern, .. }: &Lack| Pattern {
        labels: pattern.labels.only(|name| entry.kept.keeps(name)),
        ..pattern.clone()
    };
    lacks.into_iter().map(narrow).collect()
}
