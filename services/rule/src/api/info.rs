//! The Info API: announces the rules and their results.

use super::waiting;
use crate::group::Shared;
use crate::results::history::{DROPPED_PROGRESS, written_names};
use crate::results::volume::Volume;
use crate::status::Board;
use farview_journal::{Journal, JournalTimeline, window_of};
use farview_model::{Labels, Slots, TimeRange};
use farview_proto::thanos::info::{InfoRequest, InfoResponse, info_server::Info};
use farview_shards::Shards;
use farview_storeapi::{EndpointInfo, RuleSet, StoreInfo, TsdbInfo};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep};
use tonic::{Request, Response, Status, async_trait};

/// Maximum number of waiting results that are announced.
const MAX_WAITING: usize = 2_000;
/// Maximum time for which the first announcement of results waits for the groups, and the interval at which it checks them.
const PAST_WAIT: Duration = Duration::from_secs(2);
const PAST_CHECK_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) struct RulerInfo {
    /// `None` with remote write.
    pub(crate) journal: Option<Arc<Journal>>,
    pub(crate) shards: Shards,
    pub(crate) external: Labels,
    pub(crate) shared: Arc<Shared>,
    pub(crate) instance_id: String,
    pub(crate) bucket_id: u64,
    /// `None` unless Thanos has left results in `--data-dir`.
    pub(crate) volume: Option<Volume>,
    /// `--farview.rule-catch-up`, in ms.
    pub(crate) catch_up: i64,
    pub(crate) board: watch::Receiver<Arc<Board>>,
    /// Set when the groups have read their past, or have taken too long for that.
    pub(crate) has_started: OnceCell<()>,
}

/// Returns the announcements about the results that wait.
pub(crate) fn waiting_results(
    shared: Arc<Shared>,
    board: watch::Receiver<Arc<Board>>,
) -> farview_member::Announcements {
    Box::new(move || Some(waiting::results(&board.borrow(), &shared.external, &shared)))
}

impl RulerInfo {
    /// Waits until a restarted ruler knows which times it has missed. Without that backlog, its old results would look current.
    async fn wait_for_past(&self, slots: Slots) {
        let Some(journal) = self.journal.as_ref().filter(|_| !slots.is_empty()) else { return };
        let wait = async || {
            let deadline = Instant::now() + PAST_WAIT;
            let has_results = journal.head().streams().iter().any(|stream| *stream.external() == self.external);
            while has_results && !self.board.borrow().knows_past() && Instant::now() < deadline {
                sleep(PAST_CHECK_INTERVAL).await;
            }
        };
        self.has_started.get_or_init(wait).await;
    }

    /// Returns the names of all metrics that the rules write or that are in memory or on the volume, so that a query for others does not miss
    /// this ruler.
    async fn metric_names(&self, journal: &Journal, board: &Board) -> Vec<String> {
        let mut inherited = None;
        if let Some(volume) = &self.volume {
            let Some(names) = volume.metric_names().await else { return Vec::new() };
            inherited = Some(names);
        }
        let inherited = inherited.into_iter().flatten().map(String::as_str);
        Vec::from_iter(journal.metric_names(written_names(board).into_iter().chain(inherited)))
    }
}

#[async_trait]
impl Info for RulerInfo {
    async fn info(&self, request: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        self.shared.asked_at.store(crate::clock::now(), Ordering::Relaxed);
        let mut shards = self.shards.info();
        self.wait_for_past(shards.slots).await;
        // All owners of a slot have the same data.
        shards.identities = vec![1; shards.slots.len() as usize];
        shards.inherited = self.volume.as_ref().map(Volume::state);
        let book = Arc::clone(&self.board.borrow().book);
        let names = book.rules.iter().map(|entry| entry.rule.name.clone()).collect();
        shards.rules = Some(RuleSet {
            labels: self.external.clone(),
            names,
            expressions: book.expressions,
            started: self.shared.history.earlier.started,
            member_labels: self.shared.history.earlier.of_members.lock().clone(),
            inputs: book.inputs.clone(),
            max_offset: book.max_offset(),
        });
        let data_version = JournalTimeline::version(shards.slots);
        let mut info = EndpointInfo {
            label_sets: vec![self.external.clone()],
            component: "rule".to_owned(),
            rules: true,
            abandoned: self.shared.abandoned.exchange(request.into_inner().farview_abandoned, crate::clock::now()),
            senders: waiting::results(&self.board.borrow(), &self.external, &self.shared),
            notices: Vec::from_iter((!self.shared.history.stores_progress).then(|| DROPPED_PROGRESS.to_owned())),
            instance_id: self.instance_id.clone(),
            bucket_id: self.bucket_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            shards: Some(shards),
            ..EndpointInfo::default()
        };
        if let Some(journal) = &self.journal {
            // The journal also has the results of other rulers with the same bucket.
            let streams = journal.head().streams();
            info.label_sets
                .extend(streams.iter().map(|stream| stream.external().clone()).filter(|l| *l != self.external));
            let board = Arc::clone(&self.board.borrow());
            info.metric_names = self.metric_names(journal, &board).await;
            let oldest = window_of(journal.now().saturating_sub(self.catch_up).saturating_sub(board.book.max_offset()));
            let is_open = journal.announce_if_open();
            // Without the journal, only the answers of this ruler tell that its volume may be missing.
            let inherited = self.volume.as_ref().filter(|_| !is_open).map(|volume| volume.state().times.mint);
            let oldest = [journal.oldest_window(), inherited].into_iter().flatten().fold(oldest, i64::min);
            let range = TimeRange::new(oldest, i64::MAX);
            let held = TimeRange::new(journal.complete_from(), i64::MAX);
            let tsdbs = info.label_sets.iter().map(|labels| TsdbInfo { labels: labels.clone(), range: held }).collect();
            info.store =
                Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs });
            info.notices = journal.problems();
            info.notices.extend(self.volume.as_ref().and_then(|volume| volume.state().problem()));
            match is_open {
                true => info.data_version = data_version,
                false => info.shards = None,
            }
        }
        info.notices.extend(self.shared.history.notices.lock().iter().cloned());
        info.notices.extend(self.shared.client.expiry_notice());
        info.senders.truncate(MAX_WAITING);
        Ok(Response::new(info.to_proto()))
    }
}
