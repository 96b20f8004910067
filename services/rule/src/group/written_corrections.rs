//! Sends the [corrections](super::corrections) of a ruler with remote write to its destination, for the rules of other rulers.
//!
//! Such a ruler may be no endpoint, so nobody asks it for them. It therefore computes them for all of its recording rules.
//! [`farview_storeapi::corrections`] describes the series.
//!
//! The invariant: the progress of a metric is written behind the corrections of its rules.

use super::corrections::{correct_for_others, unchecked_times};
use super::scope::{Scope, Shared};
use crate::book::{Book, RuleEntry};
use crate::clock::now;
use crate::status::Board;
use farview_model::{Labels, METRIC_NAME};
use farview_rules::{ALERTS, Sample};
use farview_storeapi::corrections::{
    DERIVED_LABEL, EARLY_LABELS, EARLY_RESULTS, METRIC_LABEL, PROGRESS, RENAMED_RESULTS, RULER_LABEL, WRITER_LABEL,
};
use farview_storeapi::{Abandoned, SenderInfo};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time between two samples of a progress, in ms.
const PROGRESS_INTERVAL: i64 = 60_000;

/// Sends the corrections of the rule `number` that are computed, and have changed since the last call.
pub(super) async fn write_changes(scope: &Scope, number: usize) {
    let shared = &scope.shared;
    let Some(status) = scope.board.rules[number].as_ref().filter(|_| shared.history.writes_own_series()) else {
        return;
    };
    let Ok(added) = shared.history.added_labels(scope.group()).await else { return };
    // The versions of the next process are higher.
    let first_version = shared.history.earlier.started.unsigned_abs() / 1_000;
    let mut status = status.lock();
    let corrections = &mut status.corrections;
    let mut changes = corrections.take_changes(first_version);
    corrections.unwritten.take_if(|times| corrections.unchecked.is_none_or(|unchecked| !unchecked.overlaps(*times)));
    for sample in &mut changes {
        sample.labels = shared.history.without_added(&sample.labels, &added);
    }
    shared.output.push(changes, true);
}

/// Sends an entry of early or renamed results. The receivers store and announce it.
pub(super) fn write_wrong_times(shared: &Shared, entry: &Abandoned) {
    if shared.history.writes_own_series() {
        let sender = Labels::from_pairs(&entry.labels);
        let values = [sender.to_string(), entry.since.to_string(), entry.declaration.to_string()];
        let metric = if entry.address == SenderInfo::RENAMED_RESULTS { RENAMED_RESULTS } else { EARLY_RESULTS };
        let pairs = EARLY_LABELS.into_iter().zip(values).chain([(METRIC_NAME, metric.to_owned())]);
        shared.output.push(vec![Sample::float(Labels::from_pairs(pairs), now(), 1.0)], false);
    }
}

/// Computes and sends the corrections of a rule. Returns false if all of its results may lack some.
async fn write_corrections(shared: &Arc<Shared>, board: &Arc<Board>, number: usize) -> bool {
    let scope = Scope::new(Arc::clone(shared), Arc::clone(board), board.book.rules[number].group);
    // This call adds the times of new backlogs.
    unchecked_times(&scope, number, 0);
    let Some(times) = board.rules[number].as_ref().and_then(|status| status.lock().corrections.unwritten) else {
        return true;
    };
    shared.output.wait_for_room().await;
    let is_corrected = correct_for_others(&scope, number, times.maxt).await;
    write_changes(&scope, number).await;
    is_corrected
}

/// Returns the labels of the progress of some rules, which have one name in one group.
fn progress_labels(shared: &Shared, book: &Book, writer: &str, numbers: &[usize]) -> Labels {
    let client = &shared.client;
    let first = &book.rules[numbers[0]];
    let is_alert = first.rule.alerting.is_some();
    let is_derived = numbers.iter().flat_map(|number| &book.rules[*number].selectors).any(|selector| {
        selector.recorded.is_some()
            || selector.metric.as_ref().is_none_or(|name| client.late_backlogs.is_recorded(name))
    });
    Labels::from_pairs([
        (METRIC_NAME, PROGRESS),
        (METRIC_LABEL, if is_alert { ALERTS } else { &first.stored.name }),
        ("alertname", if is_alert { &first.rule.name } else { "" }),
        (RULER_LABEL, &client.rules_id.load(Ordering::Relaxed).to_string()),
        (DERIVED_LABEL, if is_derived { "true" } else { "" }),
        (WRITER_LABEL, writer),
        ("rule_group", &book.groups[first.group].id),
    ])
}

/// Like [`progress_labels`], with a further series for each [other name](super::renamed). The rules of this ruler wait for these too.
fn all_progress_labels(shared: &Shared, board: &Board, writer: &str, numbers: &[usize]) -> BTreeSet<Labels> {
    let own = progress_labels(shared, &board.book, writer, numbers);
    let all = numbers.iter().filter_map(|number| board.rules[*number].as_ref());
    let names = all.flat_map(|status| status.lock().other_names.clone());
    let of_any_ruler = own.without(|name| name == RULER_LABEL);
    names.map(|name| of_any_ruler.with(&Labels::from_pairs([(METRIC_LABEL, name)]))).chain([own]).collect()
}

/// Returns the numbers of the rules of this member, with one list for each group and name.
fn namesakes(board: &Board) -> Vec<Vec<usize>> {
    let mut all: BTreeMap<(usize, &str, bool), Vec<usize>> = BTreeMap::new();
    for number in board.own_groups().flat_map(|group| board.book.groups[group].rules.clone()) {
        let RuleEntry { group, rule, .. } = &board.book.rules[number];
        all.entry((*group, &rule.name, rule.alerting.is_some())).or_default().push(number);
    }
    all.into_values().collect()
}

/// Sends the corrections of each late backlog, and the progress of each rule. Does not return if the ruler has remote write.
pub(crate) async fn write_all_corrections(shared: &Arc<Shared>, boards: watch::Receiver<Arc<Board>>) {
    let backlogs = &shared.client.late_backlogs;
    // For each progress, the time of its last sample and its value, in ms.
    let mut written: HashMap<Labels, (i64, i64)> = HashMap::new();
    while shared.history.writes_own_series() {
        sleep(CHECK_INTERVAL).await;
        let last_arrival = backlogs.last_arrival();
        // Other query services do not read these series.
        if !backlogs.has_farview() {
            continue;
        }
        let board = Arc::clone(&boards.borrow());
        let counted = backlogs.counted_until();
        let previous = std::mem::take(&mut written);
        let writer = shared.writer(&board.book);
        for numbers in namesakes(&board) {
            let mut corrected = counted;
            for number in numbers.iter().filter(|number| board.book.rules[**number].rule.alerting.is_none()) {
                let is_current = counted.is_some() && Arc::ptr_eq(&board, &boards.borrow());
                let is_corrected = is_current && write_corrections(shared, &board, *number).await;
                corrected = corrected.filter(|_| is_corrected);
            }
            for labels in all_progress_labels(shared, &board, &writer, &numbers) {
                let mut last = previous.get(&labels).copied().unwrap_or_default();
                let (time, value) = last;
                let corrected = corrected.unwrap_or(value);
                if now() - time >= PROGRESS_INTERVAL || value < last_arrival.min(corrected) {
                    last = (now(), corrected);
                    shared.output.push(vec![Sample::float(labels.clone(), last.0, corrected as f64 / 1_000.0)], false);
                }
                written.insert(labels, last);
            }
        }
    }
}
