//! Makes a service a member of a journal: opens the buckets, finds the other members, and starts the tasks. Receivers and rulers use it.

mod abandoned;
mod late_senders;
mod state;
mod volume;

pub use abandoned::AbandonedList;
pub use late_senders::{Announcements, WithLateSenders};
pub use state::RENEWED_WITHIN;
pub use volume::wal::{mark_read as mark_log_read, unread as unread_log};
pub use volume::way_back::leave_for_thanos;

use anyhow::Context;
use farview_block::flushed::JournalState;
use farview_bootstrap::{GrpcFlags, GrpcServerBuilder, Process, host_name};
use farview_head::Head;
use farview_journal::{
    BucketBlocks, BucketStorage, Catalog, GrpcPeers, Journal, JournalMetrics, JournalParts, JournalService,
    JournalStore, JournalTimeline, Timing,
};
use farview_leaf::{LeafLimits, LeafService};
use farview_model::{Budget, Labels, Slots, TimeRange};
use farview_objstore::{Bucket, BucketConfig, BucketMetrics, Rights};
use farview_proto::farview::journal_server::JournalServer;
use farview_shards::{Division, Member, Members, Shards};
use farview_siblings::{Kind, Need, Peers, Siblings, StepAside};
use farview_storeapi::{StoreServer, fingerprints};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The usual number of members that hold each series.
pub const OWNERS: usize = 2;
/// The minimum time between two segments in a folder, in which writes are fast and free.
pub const FOLDER_INTERVAL: Duration = Duration::from_millis(50);
/// Time in which query services learn of new slots of a member.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_secs(10);
/// Time in which the other members notice that one is leaving. It is a little more than the interval of their probes.
const LEAVE_DELAY: Duration = Duration::from_secs(7);
/// Time for which a starting member waits for its bucket before it goes on without it.
const OPEN_WAIT: Duration = Duration::from_secs(5);
/// Time between two attempts to open the journal.
const OPEN_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for writing blocks at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_mins(2);
/// A member that stops within this time after `POST /-/flush` also writes the samples since then to blocks. In ms.
pub const FLUSHED_FOR: i64 = 3_600_000;
/// Maximum time for ending the logs at shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of aggregations that a member evaluates at a time. Query services read the series of further ones.
const LEAF_CONCURRENCY: usize = 8;
/// Maximum memory of these aggregations, in bytes.
const LEAF_BYTES: u64 = 64 << 20;
/// Maximum duration of an aggregation.
const LEAF_TIMEOUT: Duration = Duration::from_mins(5);

/// Describes how a member finds and calls the others.
pub struct MemberSettings {
    /// The unique name of the member. Default: host name and gRPC port.
    pub name: Option<String>,
    /// The flag that sets `name`.
    pub name_flag: &'static str,
    /// The ID of this process.
    pub instance_id: String,
    /// Time to wait for a member that has disappeared before the others take over its series.
    pub hold: Duration,
    /// Number of members that hold each series.
    pub owners: usize,
    /// The zone of the member, or an empty string.
    pub zone: String,
    /// The other members. Without any service, the member is alone.
    pub siblings: Siblings,
}

/// Describes a journal and its blocks.
pub struct JournalSettings {
    /// The name of the journal in its bucket.
    pub name: String,
    /// The bucket of the blocks.
    pub blocks: BucketConfig,
    /// The bucket of the journal, if it is another one.
    pub journal: Option<BucketConfig>,
    /// The folder below which blocks are built, and the flag that sets it.
    pub folder: (PathBuf, &'static str),
    /// The folders in which Thanos may have left blocks, with their external labels.
    pub tsdbs: Vec<volume::Tsdb>,
    /// The external labels of all series that this member writes.
    pub labels: Labels,
    /// The `thanos.source` of the blocks.
    pub source: &'static str,
    /// Whether blocks keep start timestamps.
    pub start_timestamps: bool,
    /// Whether `meta.json` has the SHA-256 of each file.
    pub hash: bool,
    /// Maximum number of exemplars of each stream.
    pub max_exemplars: usize,
    /// The intervals and delays.
    pub timing: Timing,
    /// Whether the service starts also if the journal cannot be opened. It then joins as soon as it can.
    pub may_join_later: bool,
}

/// The current state of the blocks that Thanos has left on a volume, if there are any.
pub type Inheritance = Option<watch::Receiver<farview_storeapi::Inherited>>;

/// A member and its view of the others.
#[derive(Clone)]
pub struct Membership {
    /// The slots of this member.
    pub shards: Shards,
    /// The other members.
    pub members: Arc<Members>,
    /// Its needs, and whether it has stepped aside. The caller adds [`StepAside::service`] to its gRPC server.
    pub step_aside: StepAside,
    /// The [ID](BucketConfig::id) of the bucket of its blocks; 0 without a journal.
    pub bucket_id: u64,
    /// The folder of its journal, if it has one.
    pub folder: Option<Bucket>,
    /// The blocks that Thanos has left on the volume.
    pub inherited: Inheritance,
    /// The data that were declared gone, which it keeps for the query services.
    pub abandoned: AbandonedList,
    /// The time from the last sign of a running receiver in the bucket to the start of this one. It is set before this one has slots,
    /// unless the bucket fails at that moment.
    pub downtime: Arc<OnceLock<TimeRange>>,
}

impl Membership {
    /// Starts to look for the other members of `group`. The caller runs [`Members::run`].
    ///
    /// # Errors
    /// If the TLS files or the DNS settings are invalid.
    pub fn new(group: String, settings: MemberSettings, grpc: &GrpcFlags, process: &Process) -> anyhow::Result<Self> {
        let name = settings.name.clone().unwrap_or(format!("{}:{}", host_name()?, grpc.address.port()));
        let shards = Shards::new(Member {
            group: group.clone(),
            name,
            replicas: settings.owners,
            hold: settings.hold,
            zone: settings.zone,
        });
        let siblings = Some(settings.siblings).filter(|siblings| !siblings.services.is_empty());
        let peers = siblings.map(|siblings| siblings.follow(grpc, process)).transpose()?;
        peers.iter().for_each(|peers| peers.report_to(&process.facts));
        let step_aside = peers.as_ref().map_or_else(StepAside::default, |peers| {
            let shards = Some(shards.clone());
            StepAside::start(Peers { peers, instance_id: &settings.instance_id, group: &group, shards }, process)
        });
        let members = Members::new(peers, shards.clone(), settings.instance_id, settings.name_flag);
        Ok(Self {
            shards,
            members: Arc::new(members),
            step_aside,
            bucket_id: 0,
            folder: None,
            inherited: None,
            abandoned: AbandonedList::default(),
            downtime: Arc::default(),
        })
    }

    /// Tells the other members to take over, and returns when queries no longer need this one, at the earliest after `drain`. During that
    /// time, it may turn out that the other owner of a slot leaves too.
    pub async fn hand_over(self, drain: Duration) {
        self.shards.leave();
        let drain = if self.members.siblings().is_empty() { drain } else { drain.max(LEAVE_DELAY) };
        let mut end = Instant::now() + drain;
        let mut is_logged = false;
        loop {
            if self.shards.is_needed() {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::info!("serving until other members have loaded the series of this one");
                }
                end = end.max(Instant::now() + ANNOUNCEMENT_DELAY + Duration::from_secs(1));
            }
            if Instant::now() >= end {
                return;
            }
            tokio::time::sleep_until(end.min(Instant::now() + Duration::from_secs(1))).await;
        }
    }
}

/// The folder in which blocks are built.
const SCRATCH: &str = "farview-cuts";

/// Returns whether a member has been started with this [`JournalSettings::folder`] before.
pub fn has_used(folder: &std::path::Path) -> bool {
    folder.join(SCRATCH).exists()
}

/// Creates the clients for the buckets of the journal and of the blocks.
fn open(settings: &JournalSettings, process: &Process) -> anyhow::Result<(Arc<BucketStorage>, Bucket)> {
    let bucket_metrics = process.registry.register(BucketMetrics::register);
    let bucket = settings.blocks.create(bucket_metrics.clone())?;
    let own = settings.journal.as_ref().map(|config| config.create(bucket_metrics)).transpose()?;
    // Members delete only objects of the journal.
    bucket.report_to(&process.facts, if own.is_some() { Rights::Write } else { Rights::Delete });
    own.iter().for_each(|own| own.report_to(&process.facts, Rights::Delete));
    let storage = BucketStorage::new(own.as_ref().unwrap_or(&bucket), &settings.name);
    Ok((Arc::new(storage), bucket))
}

/// Creates the writer of blocks and its folder.
fn block_writer(settings: &JournalSettings, bucket: &Bucket, metrics: &JournalMetrics) -> anyhow::Result<BucketBlocks> {
    let (folder, flag) = &settings.folder;
    let blocks = BucketBlocks::new(bucket, folder.join(SCRATCH), settings.source, metrics.clone());
    let mut blocks = blocks.with_context(|| format!("{flag}={}", folder.display()))?;
    (blocks.start_timestamps, blocks.hash) = (settings.start_timestamps, settings.hash);
    Ok(blocks)
}

/// Joins a journal, and starts the tasks of a member.
///
/// # Errors
/// If a bucket cannot be opened, or a setting is invalid.
pub async fn join(
    settings: JournalSettings,
    member: MemberSettings,
    grpc: &GrpcFlags,
    process: &Process,
) -> anyhow::Result<(Arc<Journal>, Membership)> {
    let metrics = process.registry.register(JournalMetrics::register);
    let is_first_start = !has_used(&settings.folder.0);
    let is_takeover = is_first_start && settings.tsdbs.iter().any(|(tsdb, _)| tsdb.join("wal").exists());
    let (storage, bucket) = open(&settings, process)?;
    let state = JournalState {
        name: settings.name.clone(),
        component: if settings.source == "ruler" { "rule" } else { settings.source }.to_owned(),
        labels: settings.labels.to_map(),
        ..JournalState::default()
    };
    if is_takeover {
        state::check_owner(&state, &bucket).await?;
    }
    let blocks = block_writer(&settings, &bucket, &metrics)?;
    settings.tsdbs.iter().for_each(|(tsdb, _)| volume::way_back::remove_block(tsdb));
    let inherited = volume::take_over(&settings.tsdbs, &bucket, settings.source, is_first_start, process);
    let catalog = Catalog::new(Arc::<BucketStorage>::clone(&storage));
    let id = catalog.shared_id();
    let instance_id = member.instance_id.clone();
    let membership = Membership {
        bucket_id: settings.blocks.id(),
        folder: Some(storage.folder()),
        inherited,
        ..Membership::new(String::new(), member, grpc, process)?
    };
    let Membership { shards, members, step_aside, abandoned, downtime, .. } = membership.clone();
    let folder = storage.folder();
    let name = shards.info().member;
    volume::record_losses(membership.inherited.clone(), &settings.folder.0, (&name, &state), &bucket, process);
    let peers = Arc::new(GrpcPeers { members: Arc::clone(&members), journal: Arc::clone(&id) });
    let head = Head::new(settings.max_exemplars);
    let blocks = Arc::new(blocks);
    let timing = settings.timing;
    let journal = Arc::new(Journal::new(JournalParts { name, catalog, peers, blocks, head, timing, metrics }));
    let watched = Arc::clone(&journal);
    let probe_id = instance_id.clone();
    step_aside.add(move || {
        let storage = Arc::clone(&storage);
        let id = probe_id.clone();
        let attempt = async move { storage.probe(&id).await.map_err(|error| error.to_string()) };
        vec![Need::new(Kind::Bucket, "the bucket", watched.has_trouble(), attempt)]
    });
    if !settings.may_join_later {
        journal.open().await.context("open the journal")?;
    }

    let (joined, mut has_joined) = watch::channel(false);
    let member = Arc::clone(&journal);
    let slots = shards.clone();
    let others = Arc::clone(&members);
    let replaces_thanos = membership.inherited.is_some();
    let readiness = process.readiness.clone();
    process.tasks.spawn("journal", move |stop| async move {
        let mut state = state::StateWriter::new(&member, &bucket, state, &downtime);
        let is_last = || others.siblings().iter().all(|sibling| sibling.shards.is_leaving);
        let run = async {
            keep_opening(&member).await;
            // Query services recognise pushed series by this prefix.
            slots.set_group(format!("journal-{}", id.get().map_or("", String::as_str)));
            tracing::info!(name = slots.info().member, journal = id.get(), "joining the journal");
            state.begin(slots.info().group).await;
            joined.send_replace(true);
            tokio::select! {
                () = member.run(slots.held(), |loaded| slots.has_loaded(loaded)) => {}
                () = abandoned.keep_stored(&folder) => {}
                () = state.run(&slots, || readiness.is_ready()) => {}
            }
        };
        let last_flush = async {
            stop.cancelled().await;
            // The next process on this volume may be Thanos again, which reads only blocks.
            let may_be_last = replaces_thanos || member.was_flushed_within(FLUSHED_FOR);
            if may_be_last && is_last() {
                slots.hold_all();
                let flush = async {
                    member.flush().await?;
                    anyhow::Ok(farview_block::flushed::write(&bucket, &instance_id).await?)
                };
                let result = tokio::time::timeout(FLUSH_TIMEOUT, flush).await;
                if !matches!(result, Ok(Ok(()))) {
                    tracing::error!(
                        ?result,
                        "the newest samples may be only in the journal, which Thanos does not read"
                    );
                }
            }
        };
        tokio::select! {
        () = run => {}
        () = last_flush => {}
        }
        let _ =
            tokio::time::timeout(END_TIMEOUT, async { tokio::join!(member.end_logs(), state.finish(is_last())) }).await;
        Ok(())
    });
    let ready = process.readiness.latch("loading the recent series");
    if tokio::time::timeout(OPEN_WAIT, has_joined.wait_for(|joined| *joined)).await.is_err() {
        tracing::warn!(error = journal.opening_error(), "starting without the journal");
        ready.open();
    }
    process.tasks.spawn("members", move |stop| async move {
        stop.run_until_cancelled(has_joined.wait_for(|joined| *joined)).await;
        // A rollout has to wait until this member has its series. If the others lack series too, senders should not wait for that.
        let report = |division: Division| {
            let others = members.siblings().iter().fold(Slots::NONE, |all, sibling| all.union(sibling.slots));
            if division.announced == division.held || others != Slots::ALL {
                ready.open();
            }
        };
        members.run(stop, report).await;
        Ok(())
    });
    Ok((journal, membership))
}

/// Returns when the journal is open.
async fn keep_opening(journal: &Journal) {
    let mut is_logged = false;
    while !journal.is_open()
        && let Err(error) = journal.open().await
    {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::error!(%error, "cannot open the journal, retrying");
        }
        tokio::time::sleep(OPEN_INTERVAL).await;
    }
}

/// Adds the gRPC services by which query services and other members read the journal.
pub fn serve(grpc: GrpcServerBuilder, api: Arc<WithLateSenders>, shards: Shards) -> GrpcServerBuilder {
    let store = Arc::clone(&api.store);
    let budget = Budget::root("the memory for aggregations", LEAF_BYTES);
    let limits = LeafLimits { concurrency: LEAF_CONCURRENCY, budget, request_bytes: LEAF_BYTES, timeout: LEAF_TIMEOUT };
    grpc.add_service(JournalServer::new(JournalService(Arc::clone(store.journal()))))
        .add_service(fingerprints::server(Arc::new(JournalTimeline::new(Arc::clone(&store), shards))))
        .add_service(LeafService::server(Arc::<JournalStore>::clone(&store), limits))
        .add_service(StoreServer::new(api))
}
