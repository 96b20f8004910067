//! Prepares the way back to Thanos, which reads results only from blocks, and the state of alerts only from its own folder.

use crate::status::Board;
use farview_bootstrap::Process;
use farview_journal::Journal;
use farview_member::{FLUSHED_FOR, leave_for_thanos};
use farview_model::{Labels, METRIC_NAME};
use farview_rules::ALERTS_FOR_STATE;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

pub(crate) struct Flusher {
    journal: Arc<Journal>,
    board: watch::Receiver<Arc<Board>>,
    /// Locked while it is written.
    folder: Mutex<PathBuf>,
}

/// Returns the last sample of `ALERTS_FOR_STATE` for each active alert.
fn alert_states(board: &Board) -> Vec<(Labels, i64, f64)> {
    let name = Labels::from_pairs([(METRIC_NAME, ALERTS_FOR_STATE)]);
    let mut samples = Vec::new();
    for group in board.own_groups() {
        for (_, status) in board.rules_of(group) {
            let status = status.lock();
            let Some(time) = status.cursor.map(|cursor| cursor - board.book.groups[group].query_offset) else {
                continue;
            };
            let active = status.alerts.iter().filter(|alert| alert.resolved_at.is_none());
            samples.extend(active.map(|alert| (alert.labels.with(&name), time, (alert.active_at / 1_000) as f64)));
        }
    }
    samples
}

impl Flusher {
    /// Starts a task that writes the state of the alerts again if the ruler stops soon after a flush.
    pub(crate) fn start(
        journal: Arc<Journal>,
        board: watch::Receiver<Arc<Board>>,
        folder: &Path,
        process: &Process,
    ) -> Arc<Self> {
        let this = Arc::new(Self { journal, board, folder: Mutex::new(folder.to_owned()) });
        let own = Arc::clone(&this);
        process.tasks.spawn("state for Thanos", move |stop| async move {
            stop.cancelled().await;
            if own.journal.was_flushed_within(FLUSHED_FOR) {
                own.write_alerts().await;
            }
            Ok(())
        });
        this
    }

    async fn write_alerts(&self) {
        let folder = self.folder.lock().await;
        let path = folder.clone();
        let samples = alert_states(&self.board.borrow());
        if let Err(error) = farview_host::blocking(move || leave_for_thanos(&path, &samples)).await {
            tracing::warn!(%error, folder = %folder.display(), "cannot leave the state of the alerts for Thanos");
        }
    }

    /// Writes the state of the alerts to the folder, and all stored results to blocks.
    pub(crate) async fn flush(&self) -> anyhow::Result<()> {
        self.write_alerts().await;
        Ok(self.journal.flush().await?)
    }
}
