//! The Info API: announces what the receiver serves.

use crate::members::CommonLabels;
use crate::receiver::Receiver;
use farview_journal::{Journal, JournalTimeline, window_of};
use farview_model::{Labels, Slots, TimeRange};
use farview_proto::thanos::info::{InfoRequest, InfoResponse, info_server::Info};
use farview_shards::{Members, Shards};
use farview_storeapi::{EndpointInfo, SenderInfo, StoreInfo, TsdbInfo};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Request, Response, Status, async_trait};

/// The type of the component, and the source of its blocks.
pub(crate) const COMPONENT: &str = "receive";
/// Maximum time for which an announcement waits for the stored late backlogs.
const MAX_WAIT: Duration = Duration::from_millis(500);

pub(crate) struct ReceiverInfo {
    pub(crate) receiver: Arc<Receiver>,
    pub(crate) shards: Shards,
    pub(crate) labels: CommonLabels,
    pub(crate) instance_id: String,
    pub(crate) bucket_id: u64,
    /// See [`farview_member::Membership::inherited`].
    pub(crate) inherited: farview_member::Inheritance,
    pub(crate) abandoned: farview_member::AbandonedList,
}

/// Returns the time before which a new journal has no samples, in ms. The bucket may have earlier ones from the receivers of Thanos.
fn first_sample(journal: &Journal) -> i64 {
    if journal.dropped().is_some() {
        return i64::MIN;
    }
    let streams = journal.head().streams();
    let times = streams.iter().flat_map(|stream| stream.versions(TimeRange::ALL));
    times.map(|(times, _)| times.mint).min().unwrap_or(i64::MIN)
}

/// Returns the progress of the senders in the slots of this member, and the late backlogs.
fn own_senders(Receiver { deliveries, .. }: &Receiver) -> Vec<SenderInfo> {
    let mut senders = deliveries.announced(Slots::default()).unwrap_or_default();
    senders.extend(deliveries.late.announced());
    senders
}

/// Returns the announcements of all members. The slots of one member may have only targets that were removed.
pub(crate) fn all_senders(receiver: Arc<Receiver>, members: Arc<Members>) -> farview_member::Announcements {
    Box::new(move || {
        if receiver.rules.tenants.flags.expects_senders && !receiver.deliveries.late.read.initialized() {
            return None;
        }
        let mut senders = own_senders(&receiver);
        members.siblings().iter().for_each(|sibling| senders.extend_from_slice(&sibling.info.senders));
        Some(senders)
    })
}

#[async_trait]
impl Info for ReceiverInfo {
    async fn info(&self, request: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        let Receiver { journal, rules, deliveries, .. } = &*self.receiver;
        let request = request.into_inner();
        let mut has_new_backlog = false;
        for entry in request.farview_late_backlogs.into_iter().map(SenderInfo::from_proto) {
            deliveries.late.adopt(&entry, journal.now());
            has_new_backlog |= deliveries.resume_backlog(&entry);
        }
        let mut shards = self.shards.info();
        // Without the stored late backlogs, results of rules would look complete, and rulers would read them without corrections.
        if rules.tenants.flags.expects_senders
            && !shards.slots.is_empty()
            && timeout(MAX_WAIT, deliveries.late.read.wait()).await.is_err()
        {
            shards.slots = Slots::default();
        }
        // Slots that are announced without their senders would hide that one of them is silent.
        if has_new_backlog || deliveries.has_to_take_over(shards.slots) || deliveries.announced(shards.slots).is_none()
        {
            let receiver = Arc::clone(&self.receiver);
            let round = move || receiver.follow_senders();
            tokio::task::spawn_blocking(round).await.map_err(|error| Status::internal(error.to_string()))?;
        }
        // All owners of a slot have the same data.
        shards.identities = vec![1; shards.slots.len() as usize];
        shards.common_labels = Some(self.labels.own.clone());
        shards.in_blocks = journal.dropped();
        shards.newest_block = journal.newest_dropped();
        shards.inherited = self.inherited.as_ref().map(|state| state.borrow().clone());
        let lost = shards.inherited.as_ref().and_then(farview_storeapi::Inherited::problem);
        let late = deliveries.late.problems(journal.now());
        let senders = own_senders(&self.receiver);
        let problems = self.labels.problem().into_iter().chain(lost).chain(late).chain(self.receiver.unclear_name());
        // Query services use this answer for some seconds. It must therefore cover the samples that may arrive meanwhile: late ones, and
        // those of new tenants, which match the common labels.
        let oldest = window_of(journal.now().saturating_sub(rules.max_age));
        let is_open = journal.announce_if_open();
        // Without the journal, only the answers of this receiver tell that its volume may be missing.
        let inherited = shards.inherited.as_ref().filter(|_| !is_open).map(|volume| volume.times.mint);
        let oldest = [journal.oldest_window(), inherited].into_iter().flatten().fold(oldest, i64::min);
        let range = TimeRange::new(oldest, i64::MAX);
        let streams: Vec<Labels> = journal.head().streams().iter().map(|stream| stream.external().clone()).collect();
        // If a store is missing, query services rely on the receivers for this range.
        let held = TimeRange::new(journal.complete_from().max(first_sample(journal)), i64::MAX);
        let tsdbs = streams.iter().map(|labels| TsdbInfo { labels: labels.clone(), range: held }).collect();
        let info = EndpointInfo {
            label_sets: [self.labels.own.clone()].into_iter().chain(streams).collect(),
            component: COMPONENT.to_owned(),
            store: Some(StoreInfo { range, supports_sharding: true, supports_without_replica_labels: true, tsdbs }),
            metric_metadata: true,
            status: true,
            exemplars: rules.keeps_exemplars.then_some(range),
            instance_id: self.instance_id.clone(),
            bucket_id: self.bucket_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            notices: journal.problems().into_iter().chain(problems).collect(),
            data_version: if is_open { JournalTimeline::version(shards.slots) } else { 0 },
            shards: is_open.then_some(shards),
            senders,
            abandoned: self.abandoned.exchange(request.farview_abandoned, journal.now()),
            ..EndpointInfo::default()
        };
        Ok(Response::new(info.to_proto()))
    }
}
