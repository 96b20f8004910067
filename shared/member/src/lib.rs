//! Makes a service a member of a journal: opens the buckets, finds the other members, and starts the tasks. Receivers and rulers use it.

use anyhow::Context;
use farview_bootstrap::{GrpcFlags, Process, host_name};
use farview_channels::{ClientTls, ClientTlsConfig, ServicePeers};
use farview_discovery::{DnsMetrics, HickoryConfig, HickoryLookup, Target};
use farview_head::Head;
use farview_journal::{BucketBlocks, BucketStorage, Catalog, GrpcPeers, Journal, JournalMetrics, Parts, Timing};
use farview_model::Slots;
use farview_objstore::{BucketConfig, BucketMetrics, Rights};
use farview_shards::{Division, Member, Members, Shards};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Number of members that hold each series.
const OWNERS: usize = 2;
/// The minimum time between two segments in a folder, in which writes are fast and free.
pub const FOLDER_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time for ending the logs at shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// Describes how a member finds and calls the others.
pub struct MemberSettings {
    /// The unique name of the member. Default: host name and gRPC port.
    pub name: Option<String>,
    /// The flag that sets `name`.
    pub name_flag: &'static str,
    /// The ID of this process.
    pub instance_id: String,
    /// The headless services of all members. Without any, the member is alone.
    pub services: Vec<Target>,
    /// Time to wait for a member that has disappeared before the others take over its series.
    pub hold: Duration,
    /// DNS servers to use instead of those of the system.
    pub dns_servers: Vec<SocketAddr>,
    /// The prefix of the DNS metrics.
    pub dns_metrics: &'static str,
    /// Whether calls use TLS even if the gRPC server does not.
    pub secure: bool,
    /// The TLS files for calls. Those of the gRPC server replace missing ones.
    pub tls: ClientTlsConfig,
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
}

/// A member and its view of the others.
#[derive(Clone)]
pub struct Membership {
    /// The slots of this member.
    pub shards: Shards,
    /// The other members.
    pub members: Arc<Members>,
}

impl Membership {
    /// Starts to look for the other members of `group`. The caller runs [`Members::run`].
    ///
    /// # Errors
    /// If the TLS files or the DNS settings are invalid.
    pub fn new(group: String, settings: MemberSettings, grpc: &GrpcFlags, process: &Process) -> anyhow::Result<Self> {
        let name = settings.name.clone().unwrap_or(format!("{}:{}", host_name()?, grpc.address.port()));
        let shards = Shards::new(Member { group, name, replicas: OWNERS, hold: settings.hold });
        let peers = (!settings.services.is_empty()).then(|| find_peers(&settings, grpc, process)).transpose()?;
        peers.iter().for_each(|peers| peers.report_to(&process.facts));
        let members = Members::new(peers, shards.clone(), settings.instance_id, settings.name_flag);
        Ok(Self { shards, members: Arc::new(members) })
    }
}

fn find_peers(settings: &MemberSettings, grpc: &GrpcFlags, process: &Process) -> anyhow::Result<ServicePeers> {
    let own = settings.tls.clone();
    let tls = ClientTlsConfig {
        cert_file: own.cert_file.or(grpc.tls_cert.clone()),
        key_file: own.key_file.or(grpc.tls_key.clone()),
        ca_file: own.ca_file.or(grpc.tls_client_ca.clone()),
        ..own
    };
    let tls = (settings.secure || grpc.tls_cert.is_some()).then(|| ClientTls::new(tls).map(Arc::new));
    let lookup =
        HickoryLookup::new(HickoryConfig { name_servers: settings.dns_servers.clone(), ..HickoryConfig::default() });
    Ok(ServicePeers::follow(
        settings.services.clone(),
        Arc::new(lookup.context("DNS")?),
        tls.transpose().context("TLS for calls to other members")?,
        process.registry.register(|registry| DnsMetrics::register(registry, &[settings.dns_metrics])),
    ))
}

/// Opens the buckets of the journal and of the blocks.
async fn open(
    settings: &JournalSettings,
    process: &Process,
    metrics: &JournalMetrics,
) -> anyhow::Result<(Catalog, BucketBlocks)> {
    let bucket_metrics = process.registry.register(BucketMetrics::register);
    let bucket = settings.blocks.create(bucket_metrics.clone())?;
    let own = settings.journal.as_ref().map(|config| config.create(bucket_metrics)).transpose()?;
    // Members delete only objects of the journal.
    bucket.report_to(&process.facts, if own.is_some() { Rights::Write } else { Rights::Delete });
    own.iter().for_each(|own| own.report_to(&process.facts, Rights::Delete));
    let storage =
        BucketStorage::open(own.as_ref().unwrap_or(&bucket), &settings.name).await.context("open the journal")?;
    let catalog = Catalog::open(Arc::new(storage)).await.context("read the journal")?;

    let (folder, flag) = &settings.folder;
    let blocks = BucketBlocks::new(&bucket, folder.join("farview-cuts"), settings.source, metrics.clone());
    let mut blocks = blocks.with_context(|| format!("{flag}={}", folder.display()))?;
    (blocks.start_timestamps, blocks.hash) = (settings.start_timestamps, settings.hash);
    Ok((catalog, blocks))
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
    let (catalog, blocks) = open(&settings, process, &metrics).await?;
    let id = catalog.id().to_owned();
    // Query services recognise pushed series by this prefix.
    let membership = Membership::new(format!("journal-{id}"), member, grpc, process)?;
    let Membership { shards, members } = membership.clone();
    let name = shards.info().member;
    tracing::info!(name, journal = id, "joining the journal");
    let peers = Arc::new(GrpcPeers { members: Arc::clone(&members), journal: id });
    let (head, timing) = (Head::new(settings.max_exemplars), settings.timing);
    let journal =
        Arc::new(Journal::new(Parts { name, catalog, peers, blocks: Arc::new(blocks), head, timing, metrics }));

    let ready = process.readiness.latch("loading the recent series");
    process.tasks.spawn("members", move |stop| async move {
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
    let member = Arc::clone(&journal);
    process.tasks.spawn("journal", move |stop| async move {
        stop.run_until_cancelled(member.run(shards.held(), |slots| shards.has_loaded(slots))).await;
        let _ = tokio::time::timeout(END_TIMEOUT, member.end_logs()).await;
        Ok(())
    });
    Ok((journal, membership))
}
