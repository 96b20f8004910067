//! The information that an endpoint returns over the Info API.

use crate::abandoned::Abandoned;
pub use crate::labels::{labels_from_proto, labels_to_proto};
use crate::request::{matchers_from_proto, matchers_to_proto};
use crate::{Holding, MissingData, Notice, SelectRequest, SenderInfo};
use bytes::Bytes;
use farview_model::{Deletion, ENGINE_VERSION, Labels, OpenDeletion, Slots, TimeRange};
use farview_proto::farview::LeafInfo;
use farview_proto::thanos::info;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tonic::Status;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codegen::StdError;

/// The type of a component, with the names used by Thanos.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Component(pub String);

impl Component {
    /// A sidecar of a Prometheus server.
    pub const SIDECAR: &'static str = "sidecar";
    /// A store gateway.
    pub const STORE: &'static str = "store";
    /// A query service.
    pub const QUERY: &'static str = "query";
}

/// The kind of an endpoint. Its name stays in [`EndpointInfo::component`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A sidecar of a Prometheus server.
    Sidecar,
    /// A store gateway.
    Store,
    /// A query service.
    Query,
    /// A receiver.
    Receive,
    /// A ruler.
    Rule,
    /// Any other server of the StoreAPI.
    Other,
}

impl Role {
    /// Returns the role with this name of Thanos.
    pub fn of(component: &str) -> Self {
        match component {
            Component::SIDECAR => Self::Sidecar,
            Component::STORE => Self::Store,
            Component::QUERY => Self::Query,
            "receive" => Self::Receive,
            "rule" => Self::Rule,
            _ => Self::Other,
        }
    }

    /// Reports whether it is the origin of its samples, and does not serve those of others.
    pub fn has_own_data(self) -> bool {
        !matches!(self, Self::Store | Self::Query)
    }

    /// Reports whether it keeps its samples in a journal if it has slots. Receivers and rulers of Thanos have none.
    pub fn has_journal(self) -> bool {
        matches!(self, Self::Receive | Self::Rule)
    }
}

/// The information about an endpoint. APIs that are `None` or `false` are not supported by it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct EndpointInfo {
    /// External label sets, sorted.
    pub label_sets: Vec<Labels>,
    /// Component type: `sidecar`, `store`, `query`, `rule`, `receive`, …
    pub component: String,
    /// StoreAPI.
    pub store: Option<StoreInfo>,
    /// Rules API.
    pub rules: bool,
    /// Metadata API.
    pub metric_metadata: bool,
    /// Targets API.
    pub targets: bool,
    /// Exemplars API, with the time range of the exemplars in milliseconds.
    pub exemplars: Option<TimeRange>,
    /// Query API.
    pub query: bool,
    /// Status API.
    pub status: bool,
    /// An ID that changes whenever the process starts. Empty if the endpoint is not Farview.
    pub instance_id: String,
    /// The version of the endpoint. Empty if it is not Farview.
    pub version: String,
    /// Whether it evaluates queries by [other rules](ENGINE_VERSION) than this process.
    pub has_other_engine: bool,
    /// The time before the start of each label set in which it may have samples, in ms. It is not sent: a query service sets it for a
    /// receiver of Thanos.
    pub hidden_window: i64,
    /// An ID that is equal for endpoints with exactly the same data. Empty if unknown.
    pub data_identity: String,
    /// Notices about the endpoint's data for operators.
    pub notices: Vec<String>,
    /// The shards of this store, if several stores divide the blocks of a bucket.
    pub shards: Option<ShardsInfo>,
    /// Data that a query service expects and that no endpoint announces at present.
    pub missing: Vec<MissingData>,
    /// The data of an endpoint that evaluates aggregations as a leaf.
    pub leaf: Option<Vec<Holding>>,
    /// The version of this announcement, if the endpoint has [fingerprints](crate::fingerprints). Otherwise 0.
    pub data_version: u64,
    /// The names of all metrics that the endpoint has or writes. Empty if it may have any.
    pub metric_names: Vec<String>,
    /// The range from the first to the last time with roll-ups, in ms.
    pub rollups: Option<TimeRange>,
    /// The series that are being deleted from the bucket of a store. Query services hide them.
    pub deletions: Vec<OpenDeletion>,
    /// Set by a store with deletions or a selector: the external labels of all blocks in its bucket.
    pub bucket_streams: Vec<Labels>,
    /// A store has found all blocks that receivers uploaded before this time, in Unix ms; 0 if it is unknown.
    pub listed_until: i64,
    /// Set by a store: the instance IDs of stopped members of journals whose last blocks it has listed.
    pub flushed_members: Vec<String>,
    /// Set by a store: the samples that only the journals of its bucket have, as a member would announce them.
    /// They are leaving unless a member has run within [`Self::JOURNAL_RUNS_FOR`].
    pub journals: Vec<Self>,
    /// Set by a store whose selector divides the blocks by the hashes of their IDs.
    pub hash_shard: Option<farview_proto::thanos::info::HashShard>,
    /// Set by a store: the times of the blocks that `--min-time` and `--max-time` leave to other stores.
    pub other_times: Vec<TsdbInfo>,
    /// A hash of the location of the bucket that the endpoint serves or uploads to; 0 if it is unknown.
    pub bucket_id: u64,
    /// Set by a query service: those of its stores that announce deletions.
    pub deleting_stores: Vec<Self>,
    /// For a query service, the ID and the streams of each bucket below it.
    pub buckets: Vec<Self>,
    /// Set by a receiver: how far its senders have delivered. A query service names the endpoints that have returned too late for rules.
    pub senders: Vec<SenderInfo>,
    /// Set by receivers, rulers and query services: the data that were declared gone.
    pub abandoned: Vec<Abandoned>,
}

/// The shards of a store that divides the blocks of a bucket with other stores.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShardsInfo {
    /// An ID that is equal for stores that divide the same blocks.
    pub group: String,
    /// The name of the store within the group. It stays the same after a restart.
    pub member: String,
    /// The slots that the store serves.
    pub slots: Slots,
    /// An ID for each slot, in ascending order of slots. It is equal for stores that have the same blocks in the slot.
    pub identities: Vec<u64>,
    /// The external labels on which the slot of a block does not depend, sorted.
    pub replica_labels: Vec<String>,
    /// The zone of the member; empty if it is unknown.
    pub zone: String,
    /// Whether the member shuts down or has stepped aside. It serves its slots until the others have them.
    pub is_leaving: bool,
    /// For a receiver, the external labels that all members must have in common.
    pub common_labels: Option<Labels>,
    /// For a receiver, the times whose samples have left its memory for blocks.
    pub in_blocks: Option<TimeRange>,
    /// A time within `in_blocks` at or after which these blocks certainly have a sample, in ms.
    pub newest_block: Option<i64>,
    /// For a receiver or ruler, the blocks that Thanos has left on its volume.
    pub inherited: Option<Inherited>,
    /// For a ruler, its rules. Its label sets and metric names include those of all rulers with the same journal.
    pub rules: Option<RuleSet>,
}

/// The rules that a ruler evaluates, alone or together with the other members of its service.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RuleSet {
    /// The external labels of the results.
    pub labels: Labels,
    /// The names of the recording and alerting rules.
    pub names: BTreeSet<String>,
    /// A hash of their expressions.
    pub expressions: u64,
    /// The start of the process, in Unix ms; 0 if it is unknown.
    pub started: i64,
    /// The other external labels that members of its service have had. It continues their groups.
    pub member_labels: Vec<Labels>,
    /// The metrics that the rules read.
    pub inputs: RuleInputs,
    /// The longest `query_offset` of the groups, in ms.
    pub max_offset: i64,
}

/// For each metric that rules write and each one that they read for it, the time by which they reach into its past, in ms. The second name
/// is empty for a selector without one.
pub type RuleInputs = BTreeMap<(String, String), i64>;

/// The blocks that a member has taken over from its volume. Times are in ms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inherited {
    /// The external labels with which Thanos has served them.
    pub label_sets: Vec<Labels>,
    /// For each label set, the time of its last sample, or `i64::MIN` without any. Empty if that is unknown.
    pub last_times: Vec<i64>,
    /// For each label set, the start of its first block, or `i64::MAX` without any. Earlier versions do not announce it.
    pub first_times: Vec<i64>,
    /// The times of their samples.
    pub times: TimeRange,
    /// The times of the samples that cannot be taken over.
    pub lost: TimeRange,
    /// A listing of the bucket after this time has all of them. It is `i64::MAX` during their upload, and 0 if it is unknown.
    pub uploaded: i64,
}

impl Inherited {
    /// The beginning of the name under which the lost samples are missing. The name of the member follows.
    pub const PREFIX: &str = "volume-of-";
    /// Time after which a store of Thanos has found a block, in ms. By default, it lists the bucket every 15 minutes.
    pub const THANOS_SYNC: i64 = 16 * 60_000;

    /// Describes the samples that cannot be taken over, if there are any.
    pub fn problem(&self) -> Option<String> {
        let times = Some(self.lost).filter(|lost| !lost.is_empty())?;
        let [from, until] = [times.mint, times.maxt].map(farview_model::time::rfc3339_seconds);
        Some(format!(
            "some samples from {from} to {until} on the volume of Thanos cannot be taken over; the log of the member names the folder: \
             repair or remove it, and restart the member"
        ))
    }

    /// Returns the time of its last sample, if the stores may not have listed its blocks at the time `now`.
    pub fn unlisted_until(&self, now: i64) -> Option<i64> {
        let is_recent = self.in_bucket_since().is_none_or(|since| now.saturating_sub(since) < Self::THANOS_SYNC);
        (is_recent && !self.times.is_empty()).then_some(self.times.maxt)
    }

    /// Returns the warnings for a client that does not read this announcement, such as the query service of Thanos.
    pub fn warnings(&self, request: &SelectRequest, now: i64) -> Vec<Notice> {
        if request.takes_infos {
            return Vec::new();
        }
        let unlisted = self.unlisted_until(now).filter(|_| self.times.overlaps(request.range)).map(|until| {
            format!(
                "the samples until {} from the volume of Thanos may not be in the stores yet; wait 16 minutes, or use the query service \
                 of Farview",
                farview_model::time::rfc3339_seconds(until)
            )
        });
        let lost = self.problem().filter(|_| self.lost.overlaps(request.range));
        unlisted.into_iter().chain(lost).map(Notice::warning).collect()
    }

    /// Returns the time from which the bucket has these blocks, unless they are still being uploaded.
    pub fn in_bucket_since(&self) -> Option<i64> {
        match self.uploaded {
            i64::MAX => None,
            0 => Some(self.times.maxt),
            time => Some(time),
        }
    }
}

/// The StoreAPI capabilities and data of an endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreInfo {
    /// The time range of the samples in milliseconds, inclusive.
    pub range: TimeRange,
    /// Whether `shard_info` is supported.
    pub supports_sharding: bool,
    /// Whether `without_replica_labels` is supported.
    pub supports_without_replica_labels: bool,
    /// Time ranges of the data per label set.
    pub tsdbs: Vec<TsdbInfo>,
}

/// The part of a store's data with the same external labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TsdbInfo {
    /// The external labels.
    pub labels: Labels,
    /// The time range in milliseconds, inclusive.
    pub range: TimeRange,
}

/// The options of [`EndpointInfo::request`].
#[derive(Debug, Clone, Default)]
pub struct InfoOptions {
    /// Maximum size of the response, in bytes.
    pub max_message_bytes: Option<usize>,
    /// A store lists its bucket at once if its [`EndpointInfo::listed_until`] is before this time, in Unix ms.
    pub list_after: i64,
    /// A receiver stores these entries about late backlogs, and announces them among its [`EndpointInfo::senders`].
    pub late_backlogs: Vec<SenderInfo>,
    /// The endpoint adds these entries to its [`EndpointInfo::abandoned`].
    pub abandoned: Vec<Abandoned>,
}

impl TsdbInfo {
    /// Converts the message of the Info API.
    pub fn from_proto(tsdb: &info::TsdbInfo) -> Self {
        let labels = tsdb.labels.as_ref().map(labels_from_proto).unwrap_or_default();
        Self { labels, range: TimeRange::new(tsdb.min_time, tsdb.max_time) }
    }

    /// Returns the message for the Info API.
    pub fn to_proto(&self) -> info::TsdbInfo {
        info::TsdbInfo {
            labels: Some(labels_to_proto(&self.labels)),
            min_time: self.range.mint,
            max_time: self.range.maxt,
        }
    }
}

impl EndpointInfo {
    /// Time for which one of [`Self::journals`] counts as running after a member has said so, in ms.
    pub const JOURNAL_RUNS_FOR: i64 = 60_000;

    /// Returns the kind of the endpoint.
    pub fn role(&self) -> Role {
        Role::of(&self.component)
    }

    /// Reports whether it is a receiver or ruler of Farview. The members of a journal divide its series among each other.
    pub fn is_journal_member(&self) -> bool {
        self.role().has_journal() && self.shards.is_some()
    }

    /// Reports whether it has stepped aside, and other members serve all of its data.
    pub fn has_handed_over(&self) -> bool {
        self.shards.as_ref().is_some_and(|shards| shards.is_leaving && shards.slots.is_empty())
    }

    /// Returns the time range of its data. All times if it has not announced any.
    pub fn range(&self) -> TimeRange {
        self.store.as_ref().map_or(TimeRange::ALL, |store| store.range)
    }

    /// Converts the protobuf message.
    pub fn from_proto(response: info::InfoResponse) -> Self {
        let farview = response.farview.unwrap_or_default();
        let mut label_sets: Vec<Labels> = response.label_sets.iter().map(labels_from_proto).collect();
        // A store of Thanos adds this set for old query services. It has no data with it.
        label_sets.retain(|set| set.get("@thanos_compatibility_store_type").is_none());
        label_sets.sort_unstable();
        label_sets.dedup();
        let mut tsdbs =
            Vec::from_iter(response.store.iter().flat_map(|store| &store.tsdb_infos).map(TsdbInfo::from_proto));
        // Thanos announces whole blocks, also if --min-time or --max-time cuts them. Their ends are exclusive.
        if let Some(store) = response
            .store
            .as_ref()
            .filter(|_| farview.version.is_empty() && response.component_type == Component::STORE)
        {
            let served = TimeRange::new(store.min_time, store.max_time);
            tsdbs.iter_mut().for_each(|TsdbInfo { range, .. }| {
                *range = TimeRange::new(range.mint, range.maxt.saturating_sub(1)).intersect(served)
            });
            tsdbs.retain(|tsdb| !tsdb.range.is_empty());
        }
        let deletion = |one: &info::FarviewDeletion| {
            let matchers = matchers_from_proto(&one.matchers).ok().filter(|matchers| !matchers.is_empty())?;
            let deletion = Deletion { matchers, range: TimeRange::new(one.min_time, one.max_time) };
            Some(OpenDeletion { id: one.id.clone(), deletion })
        };
        Self {
            rollups: farview.rollups.first_chunk().map(|&[mint, maxt]| TimeRange::new(mint, maxt)),
            deletions: farview.deletions.iter().filter_map(deletion).collect(),
            bucket_streams: farview.bucket_streams.iter().map(labels_from_proto).collect(),
            listed_until: farview.listed_until,
            flushed_members: farview.flushed_members,
            other_times: farview.other_times.iter().map(TsdbInfo::from_proto).collect(),
            hash_shard: farview.hash_shard,
            journals: farview.journals.into_iter().map(Self::from_proto).collect(),
            bucket_id: farview.bucket_id,
            buckets: farview.buckets.into_iter().map(Self::from_proto).collect(),
            deleting_stores: farview.deleting_stores.into_iter().map(Self::from_proto).collect(),
            abandoned: farview.abandoned.into_iter().map(Abandoned::from_proto).collect(),
            senders: farview.senders.into_iter().map(SenderInfo::from_proto).collect(),
            label_sets,
            component: response.component_type,
            store: response.store.map(|store| StoreInfo {
                range: TimeRange::new(store.min_time, store.max_time),
                supports_sharding: store.supports_sharding,
                supports_without_replica_labels: store.supports_without_replica_labels,
                tsdbs,
            }),
            rules: response.rules.is_some(),
            metric_metadata: response.metric_metadata.is_some(),
            targets: response.targets.is_some(),
            exemplars: response.exemplars.map(|exemplars| TimeRange::new(exemplars.min_time, exemplars.max_time)),
            query: response.query.is_some(),
            status: response.status.is_some(),
            instance_id: farview.instance_id,
            hidden_window: 0,
            has_other_engine: !farview.version.is_empty() && farview.engine_version != ENGINE_VERSION,
            version: farview.version,
            data_identity: farview.data_identity,
            data_version: farview.data_version,
            notices: farview.notices,
            metric_names: farview.metric_names,
            // If the slots are invalid, the store is treated like one without shards, so that all its data are queried.
            shards: farview.shards.and_then(|shards| {
                let slots: Slots = shards.slots.parse().ok()?;
                let fit = shards.identities.len() == slots.len() as usize;
                fit.then_some(ShardsInfo {
                    group: shards.group,
                    member: shards.member,
                    slots,
                    identities: shards.identities,
                    replica_labels: shards.replica_labels,
                    zone: shards.zone,
                    is_leaving: shards.is_leaving,
                    common_labels: shards.common_labels.as_ref().map(labels_from_proto),
                    in_blocks: shards.in_blocks.first_chunk().map(|&[mint, maxt]| TimeRange::new(mint, maxt)),
                    inherited: shards.inherited.first_chunk().map(|&[mint, maxt, uploaded]| Inherited {
                        label_sets: shards.inherited_label_sets.iter().map(labels_from_proto).collect(),
                        times: TimeRange::new(mint, maxt),
                        lost: shards.inherited[3..]
                            .first_chunk()
                            .map_or(TimeRange::EMPTY, |&[mint, maxt]| TimeRange::new(mint, maxt)),
                        uploaded,
                        last_times: shards.inherited.iter().skip(5).copied().collect(),
                        first_times: shards.inherited_first_times.clone(),
                    }),
                    newest_block: shards.in_blocks.get(2).copied(),
                    rules: shards.rule_labels.map(|labels| RuleSet {
                        labels: labels_from_proto(&labels),
                        names: shards.rule_names.into_iter().collect(),
                        expressions: shards.rule_expressions,
                        started: shards.rule_started,
                        max_offset: shards.rule_max_offset,
                        member_labels: shards.rule_member_labels.iter().map(labels_from_proto).collect(),
                        inputs: shards
                            .rule_inputs
                            .into_iter()
                            .map(|one| ((one.result, one.input), one.reach))
                            .collect(),
                    }),
                })
            }),
            missing: farview.missing.into_iter().map(MissingData::from_proto).collect(),
            leaf: farview.leaf.map(|leaf| leaf.holdings.into_iter().map(Holding::from_proto).collect()),
        }
    }

    /// Requests the information from the endpoint at the other end of a gRPC channel.
    ///
    /// # Errors
    /// The status of the call.
    pub async fn request<T>(channel: T, options: InfoOptions) -> Result<Self, Status>
    where
        T: GrpcService<Body>,
        T::Error: Into<StdError>,
        T::ResponseBody: http_body::Body<Data = Bytes> + Send + 'static,
        <T::ResponseBody as http_body::Body>::Error: Into<StdError> + Send,
    {
        let mut client = info::info_client::InfoClient::new(channel);
        if let Some(max) = options.max_message_bytes {
            client = client.max_decoding_message_size(max);
        }
        let farview_late_backlogs = options.late_backlogs.iter().map(SenderInfo::to_proto).collect();
        let farview_abandoned = options.abandoned.iter().map(Abandoned::to_proto).collect();
        let request =
            info::InfoRequest { farview_list_after: options.list_after, farview_late_backlogs, farview_abandoned };
        Ok(Self::from_proto(client.info(request).await?.into_inner()))
    }

    /// Converts the information to protobuf.
    pub fn to_proto(&self) -> info::InfoResponse {
        let deletion =
            |OpenDeletion { id, deletion: Deletion { matchers, range } }: &OpenDeletion| info::FarviewDeletion {
                id: id.clone(),
                matchers: matchers_to_proto(matchers),
                min_time: range.mint,
                max_time: range.maxt,
            };
        info::InfoResponse {
            label_sets: self.label_sets.iter().map(labels_to_proto).collect(),
            component_type: self.component.clone(),
            store: self.store.as_ref().map(|store| info::StoreInfo {
                min_time: store.range.mint,
                max_time: store.range.maxt,
                supports_sharding: store.supports_sharding,
                supports_without_replica_labels: store.supports_without_replica_labels,
                tsdb_infos: store.tsdbs.iter().map(TsdbInfo::to_proto).collect(),
                supports_projections: false,
            }),
            rules: self.rules.then(info::RulesInfo::default),
            metric_metadata: self.metric_metadata.then(info::MetricMetadataInfo::default),
            targets: self.targets.then(info::TargetsInfo::default),
            exemplars: self.exemplars.map(|range| info::ExemplarsInfo { min_time: range.mint, max_time: range.maxt }),
            query: self.query.then(info::QueryApiInfo::default),
            status: self.status.then(info::StatusInfo::default),
            farview: Some(info::FarviewInfo {
                instance_id: self.instance_id.clone(),
                version: self.version.clone(),
                engine_version: if self.has_other_engine { 0 } else { ENGINE_VERSION },
                data_identity: self.data_identity.clone(),
                data_version: self.data_version,
                notices: self.notices.clone(),
                metric_names: self.metric_names.clone(),
                rollups: self.rollups.iter().flat_map(|range| [range.mint, range.maxt]).collect(),
                deletions: self.deletions.iter().map(deletion).collect(),
                bucket_streams: self.bucket_streams.iter().map(labels_to_proto).collect(),
                listed_until: self.listed_until,
                flushed_members: self.flushed_members.clone(),
                other_times: self.other_times.iter().map(TsdbInfo::to_proto).collect(),
                hash_shard: self.hash_shard.clone(),
                journals: self.journals.iter().map(Self::to_proto).collect(),
                bucket_id: self.bucket_id,
                buckets: self.buckets.iter().map(Self::to_proto).collect(),
                deleting_stores: self.deleting_stores.iter().map(Self::to_proto).collect(),
                abandoned: self.abandoned.iter().map(Abandoned::to_proto).collect(),
                senders: self.senders.iter().map(SenderInfo::to_proto).collect(),
                shards: self.shards.as_ref().map(|shards| info::FarviewShards {
                    group: shards.group.clone(),
                    member: shards.member.clone(),
                    slots: shards.slots.to_string(),
                    identities: shards.identities.clone(),
                    replica_labels: shards.replica_labels.clone(),
                    zone: shards.zone.clone(),
                    is_leaving: shards.is_leaving,
                    common_labels: shards.common_labels.as_ref().map(labels_to_proto),
                    rule_labels: shards.rules.as_ref().map(|rules| labels_to_proto(&rules.labels)),
                    rule_expressions: shards.rules.as_ref().map_or(0, |rules| rules.expressions),
                    rule_max_offset: shards.rules.as_ref().map_or(0, |rules| rules.max_offset),
                    rule_started: shards.rules.as_ref().map_or(0, |rules| rules.started),
                    rule_member_labels: shards
                        .rules
                        .iter()
                        .flat_map(|rules| &rules.member_labels)
                        .map(labels_to_proto)
                        .collect(),
                    rule_inputs: shards
                        .rules
                        .iter()
                        .flat_map(|rules| rules.inputs.clone())
                        .map(|((result, input), reach)| info::FarviewRuleInput { result, input, reach })
                        .collect(),
                    rule_names: shards.rules.iter().flat_map(|rules| &rules.names).cloned().collect(),
                    inherited: shards
                        .inherited
                        .iter()
                        .flat_map(|all| {
                            [all.times.mint, all.times.maxt, all.uploaded, all.lost.mint, all.lost.maxt]
                                .into_iter()
                                .chain(all.last_times.clone())
                        })
                        .collect(),
                    inherited_first_times: shards.inherited.iter().flat_map(|all| all.first_times.clone()).collect(),
                    inherited_label_sets: shards
                        .inherited
                        .iter()
                        .flat_map(|all| &all.label_sets)
                        .map(labels_to_proto)
                        .collect(),
                    in_blocks: shards
                        .in_blocks
                        .iter()
                        .flat_map(|range| [range.mint, range.maxt])
                        .chain(shards.newest_block)
                        .collect(),
                }),
                missing: self.missing.iter().map(MissingData::to_proto).collect(),
                leaf: self.leaf.as_ref().map(|all| LeafInfo { holdings: all.iter().map(Holding::to_proto).collect() }),
            }),
        }
    }
}

impl fmt::Display for MissingData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let component = if self.component.is_empty() { "endpoint" } else { &self.component };
        write!(f, "{component} {}", self.endpoint)?;
        if !self.labels.is_empty() {
            write!(f, " with {}", self.labels)?;
        }
        write!(f, " is unavailable: {}", self.problem)
    }
}
