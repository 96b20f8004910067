//! Tells clients other than Farview's query service of the samples that senders have not delivered.
//!
//! Farview's query service learns of these from the announcements. That of Thanos only passes on the warnings in an answer. A ruler that asks
//! it would otherwise end the alerts of a silent cluster. So the member [judges](farview_storeapi::lateness) the announcements itself.
//!
//! Requests that accept no partial response get no warning. They would fail, and a ruler of Thanos would stop the rules of all clusters.

use crate::AbandonedList;
use async_trait::async_trait;
use farview_facts::ruler::PROBE_METRIC;
use farview_journal::JournalStore;
use farview_model::{METRIC_NAME, TimeRange, metric_of};
use farview_storeapi::lateness::{Lateness, Senders, may_select};
use farview_storeapi::{
    Frame, LabelsAnswer, LabelsRequest, Notice, PartialResponse, SelectRequest, SelectStream, SenderInfo, Store,
    StoreError, notice,
};
use futures::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Time between two looks at the announcements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The warning while the [`Announcements`] are unknown.
const UNREAD: &str =
    "a receiver has not read from the bucket yet which samples have arrived too late for rules; repeat the query";

/// Returns the current announcements about senders, or `None` until the stored ones have been read.
pub type Announcements = Box<dyn Fn() -> Option<Vec<SenderInfo>> + Send + Sync>;

#[derive(Default)]
struct State {
    senders: Senders,
    /// The senders whose backlogs came too late for rules, and the entries of early results.
    late_backlogs: Vec<SenderInfo>,
}

/// The StoreAPI of a member, with warnings about late senders.
pub struct WithLateSenders {
    pub(crate) store: Arc<JournalStore>,
    announcements: Announcements,
    abandoned: AbandonedList,
    /// `None` until a client has needed it.
    state: Mutex<Option<State>>,
}

impl WithLateSenders {
    /// Adds the warnings to a store, and follows the senders in a task of the process.
    pub fn start(
        store: Arc<JournalStore>,
        announcements: Announcements,
        abandoned: AbandonedList,
        process: &farview_bootstrap::Process,
    ) -> Arc<Self> {
        let this = Arc::new(Self { store, announcements, abandoned, state: Mutex::default() });
        let own = Arc::clone(&this);
        process.tasks.spawn("late senders", move |stop| async move {
            while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
                if let Some(state) = own.state.lock().as_mut() {
                    own.observe(state, (own.announcements)().unwrap_or_default());
                }
            }
            Ok(())
        });
        this
    }

    fn observe(&self, state: &mut State, announced: Vec<SenderInfo>) {
        let (late, current): (Vec<_>, Vec<_>) = announced.into_iter().partition(|info| !info.late_backlogs.is_empty());
        let names = BTreeSet::from_iter(current.iter().map(|info| &info.name));
        state.senders.observe(&current, &names, &mut [], self.store.journal().now());
        state.late_backlogs = late;
        state.late_backlogs.retain(|info| info.labels.get(METRIC_NAME).is_none());
        state.late_backlogs.extend(self.abandoned.early_results());
    }

    fn notices(&self, request: &SelectRequest) -> Vec<Notice> {
        let now = self.store.journal().now();
        let mut state = self.state.lock();
        if state.is_none()
            && let Some(announced) = (self.announcements)()
        {
            self.observe(state.insert(State::default()), announced);
        }
        let Some(state) = state.as_mut() else { return vec![Notice::warning(UNREAD)] };
        let gone_at = |name: &str| self.abandoned.declared_at(name);
        let mut all = Vec::new();
        for lateness in [Lateness::Behind, Lateness::Delayed, Lateness::SilentAgent, Lateness::AwaitedGap] {
            for (data, _) in state.senders.outstanding(lateness, (&request.matchers, request.range), gone_at, now) {
                // Only this text has the time up to which the sender has delivered.
                let text = notice::missing(&data, true, now);
                all.push(Notice::about(data, text));
            }
        }
        let metric = metric_of(&request.matchers).unwrap_or_default();
        if metric == PROBE_METRIC && state.senders.has_steady() {
            all.push(Notice::info(notice::STEADY_SENDERS));
        }
        let is_result = metric.contains(':') || metric == "ALERTS";
        for sender in state.late_backlogs.iter().filter(|info| is_result && may_select(&request.matchers, &info.labels))
        {
            let times = sender.late_backlogs.iter().copied().filter(|times| times.overlaps(request.range));
            all.extend(
                times.reduce(TimeRange::union).map(|times| notice::late_backlog(&sender.name, times, times.maxt)),
            );
        }
        all
    }
}

#[async_trait]
impl Store for WithLateSenders {
    async fn select(&self, request: SelectRequest) -> Result<SelectStream, StoreError> {
        if request.takes_infos || request.partial_response == PartialResponse::Abort {
            return self.store.select(request).await;
        }
        let warnings = self.notices(&request).into_iter().map(|notice| Ok(Frame::Warning(notice)));
        Ok(Box::pin(futures::stream::iter(warnings).chain(self.store.select(request).await?)))
    }

    async fn label_names(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.store.label_names(request).await
    }

    async fn label_values(&self, request: LabelsRequest) -> Result<LabelsAnswer, StoreError> {
        self.store.label_values(request).await
    }
}
