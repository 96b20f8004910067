//! Lets query services notice when a ruler with remote write stops, although it is not their endpoint.
//!
//! Receivers announce its [heartbeat](HEARTBEAT) like the scrapes of a steady sender. An endpoint ends that series, because the query services
//! know better which ruler has replaced it.

use crate::clock::{duration, now};
use crate::group::Shared;
use crate::status::Board;
use farview_model::{Labels, METRIC_NAME};
use farview_rules::Sample;
use farview_storeapi::corrections::{HEARTBEAT, HEARTBEAT_INTERVAL, WRITER_LABEL};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::watch;
use tokio::time::sleep;

/// A ruler is no endpoint if no query service has asked it for this time, in ms.
const ASKED_WITHIN: i64 = 60_000;
/// Maximum time for which the first heartbeat waits for rules that are behind, in ms. Their own progress tells of them by then.
const MAX_WAIT: i64 = 2 * 60_000;

/// Returns whether all rules of this member have got past the time `started`.
fn has_caught_up(board: &Board, started: i64) -> bool {
    board.knows_past()
        && board.own_groups().all(|group| {
            let schedule = board.book.groups[group].schedule;
            board
                .rules_of(group)
                .all(|(_, status)| status.lock().cursor.is_some_and(|time| schedule.next(time) > started))
        })
}

/// Writes the heartbeat. Does not return if the ruler has remote write.
pub(crate) async fn run(shared: &Shared, board: watch::Receiver<Arc<Board>>) {
    let started = now();
    let mut is_running = false;
    let labels_of =
        |board: &Board| Labels::from_pairs([(METRIC_NAME, HEARTBEAT), (WRITER_LABEL, &shared.writer(&board.book))]);
    // The series that has no stale marker. The previous process may have left one.
    let mut open = Some(labels_of(&board.borrow()));
    while shared.history.writes_own_series() {
        sleep(duration(HEARTBEAT_INTERVAL)).await;
        let board = Arc::clone(&board.borrow());
        // Until then, readers have to wait for the results that the previous process has left out.
        is_running |= has_caught_up(&board, started) || board.knows_past() && now() - started > MAX_WAIT;
        let is_endpoint = now() - shared.asked_at.load(Ordering::Relaxed) < ASKED_WITHIN;
        if !shared.client.late_backlogs.has_farview() || !is_endpoint && !is_running {
            continue;
        }
        let current = (!is_endpoint).then(|| labels_of(&board));
        let ended = std::mem::replace(&mut open, current.clone()).filter(|previous| current.as_ref() != Some(previous));
        let offset = board.book.max_offset() as f64 / 1_000.0;
        let samples = current.map(|labels| Sample::float(labels, now(), offset)).into_iter();
        shared.output.push(samples.chain(ended.map(|labels| Sample::stale(labels, now()))).collect(), false);
    }
}
