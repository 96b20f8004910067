//! Announces the recorded series and the series `ALERTS` that wait, as senders with a backlog.
//!
//! They need not have the labels of the data that are missing, so their readers in other rulers would otherwise take them for ended.

use crate::book::RuleEntry;
use crate::clock::now;
use crate::group::{Shared, refused};
use crate::status::{Board, Health};
use farview_model::{Labels, METRIC_NAME};
use farview_rules::{ALERTS, Strategy};
use farview_storeapi::SenderInfo;
use std::collections::BTreeMap;

/// Time after which results that wait cause a warning instead of an info, in ms.
const WAITING_AFTER: i64 = 20_000;
/// A gap counts as one that cannot be filled when the delay between its attempts has grown beyond this time, in ms.
const MAX_RETRY_DELAY: i64 = 60_000;

/// Returns a sender whose series are complete up to a time in ms.
fn sender((labels, writer): (Labels, Option<u32>), complete_until: i64, is_backlog_new: bool) -> SenderInfo {
    let suffix = writer.map(|writer| format!("-{writer:x}")).unwrap_or_default();
    let name = format!("ruler@{:08x}{suffix}", labels.hash64() as u32);
    SenderInfo { name, labels, backlog_after: Some(complete_until), is_backlog_new, ..SenderInfo::default() }
}

/// Returns the labels by which readers select the results of a rule.
fn series_of(entry: &RuleEntry) -> Labels {
    let name = &*entry.stored.name;
    match entry.rule.alerting {
        Some(_) => Labels::from_pairs([(METRIC_NAME, ALERTS), ("alertname", name)]),
        None => Labels::from_pairs([(METRIC_NAME, name)]),
    }
}

/// Returns the rules of a ruler with remote write that may have missed times, and do not know that yet. Unlike a ruler with a
/// journal, it cannot delay its announcement, because it reads its past from the query services.
fn rules_without_past<'a>(board: &'a Board, shared: &Shared) -> impl Iterator<Item = &'a RuleEntry> {
    let has_remote_write = shared.history.recent.is_none();
    let awaits_groups = board.own_groups().next().is_none() && now() - shared.history.earlier.started < WAITING_AFTER;
    let all = board.book.rules.iter().zip(&board.rules).filter(move |(entry, status)| {
        has_remote_write
            && board.book.groups[entry.group].strategy != Strategy::Warn
            && status.as_ref().map_or(awaits_groups, |status| status.lock().cursor.is_none())
    });
    all.map(|(entry, _)| entry)
}

/// Returns the results that wait for missing data, or for the evaluation of the times for which these have returned. Others wait
/// for their destination, or it has refused them.
pub(super) fn results(board: &Board, external: &Labels, shared: &Shared) -> Vec<SenderInfo> {
    let output = &shared.output;
    let mut all = BTreeMap::new();
    for (number, status) in board.own_groups().flat_map(|group| board.rules_of(group)) {
        let entry = &board.book.rules[number];
        let group = &board.book.groups[entry.group];
        let own = series_of(entry);
        let status = status.lock();
        let names =
            || status.other_names.iter().map(|name| Labels::from_pairs([(METRIC_NAME, name)])).chain([own.clone()]);
        // A ruler that has taken over a group knows at once that it has missed times.
        let is_starting = matches!(status.health, Health::Unknown);
        let patience = if is_starting { group.schedule.interval.min(WAITING_AFTER) } else { WAITING_AFTER };
        if let Some(first) =
            refused::unstored_from(output, entry, &status, i64::MIN).filter(|_| entry.rule.alerting.is_none())
        {
            // As an info, it lets other rulers fetch the kept results, and strict queries go on.
            for series in names() {
                let (until, _) = all.entry((series, Some(entry.writer))).or_insert((i64::MAX, true));
                *until = (first - 1).min(*until);
            }
        }
        let mut add = |labels: Labels, first: i64| {
            for series in names() {
                let (until, is_new) = all.entry((labels.with(&series), Some(entry.writer))).or_insert((i64::MAX, true));
                *until = (first - group.query_offset - 1).min(*until);
                *is_new &= now() - first < patience;
            }
        };
        if let Some(since) = output.unsent_since(&own) {
            // A rare evaluation may have ended long before.
            let earliest =
                since - WAITING_AFTER.min(group.schedule.interval) - (status.attempt.seconds * 1_000.0) as i64;
            let first = group.schedule.next(earliest);
            if status.cursor >= Some(first) {
                add(Labels::empty(), first);
            }
        }
        if group.strategy == Strategy::Warn {
            continue;
        }
        if let Some(cursor) = status.cursor.filter(|cursor| is_starting && group.schedule.next(*cursor) <= now()) {
            add(Labels::empty(), group.schedule.next(cursor));
        }
        if let Health::Incomplete(cause) = &status.health {
            let is_kept = |name: &str| cause.is_evaluated && entry.kept.keeps(name) && external.get(name).is_none();
            cause.missing_inputs.iter().for_each(|input| add(input.pattern.labels.only(is_kept), cause.since));
        }
        // A gap that cannot be filled must not keep the alerts of other rulers from ending after the outage.
        let is_complete = matches!(status.health, Health::Ok | Health::Failed(_));
        for gap in
            status.visible.gaps.iter().filter(|gap| !gap.is_skipped && (!is_complete || gap.retry.1 <= MAX_RETRY_DELAY))
        {
            // An alerting rule does not store the times that it has only missed.
            let waiting = if entry.rule.alerting.is_some() { &gap.unseen() } else { &gap.affected };
            waiting.patterns().iter().for_each(|pattern| add(pattern.labels.clone(), gap.first));
        }
    }
    for entry in rules_without_past(board, shared) {
        all.insert((series_of(entry), Some(entry.writer)), (now() - shared.catch_up, true));
    }
    let alerts = Labels::from_pairs([(METRIC_NAME, ALERTS)]);
    if let Some(since) = output.unsent_since(&alerts) {
        // Query services report the other entries for alerts only to requests that name them.
        all.insert((alerts, None), (since - board.book.max_offset(), now() - since < WAITING_AFTER));
    }
    for (metric, times) in &shared.history.unsent_log.lock().waiting {
        let (until, is_new) =
            all.entry((Labels::from_pairs([(METRIC_NAME, metric)]), None)).or_insert((i64::MAX, false));
        *until = (times.mint - 1).min(*until);
        *is_new = false;
    }
    let mut senders = Vec::from_iter(all.into_iter().map(|(key, (until, is_new))| sender(key, until, is_new)));
    // Only the first ones are announced.
    senders.sort_by_key(|sender| sender.labels.get("alertname").is_some());
    senders
}
