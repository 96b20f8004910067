//! The request to a leaf, and its conversion from and to protobuf.

use farview_model::downsampled::Resolutions;
use farview_model::{ErrorKind, Labels, Matcher, Slots};
use farview_promql::divide::{Fragment, Grid};
use farview_proto::farview::EvaluateRequest;
use farview_series::DedupFunc;
use farview_storeapi::info::{labels_from_proto, labels_to_proto};
use farview_storeapi::request::{matchers_from_proto, matchers_to_proto};
use farview_storeapi::{CallOptions, Holding, StoreError, client, server};
use tonic::Request;

/// The algorithms by their numbers in a request.
const DEDUP_FUNCS: [DedupFunc; 3] = [DedupFunc::Fill, DedupFunc::Penalty, DedupFunc::Chain];

/// A request to evaluate some steps of an aggregation.
#[derive(Debug, Clone)]
pub struct LeafRequest {
    /// The aggregation and its steps.
    pub fragment: Fragment,
    /// Lookback delta of instant selectors, in ms.
    pub lookback: i64,
    /// The settings of the query.
    pub settings: Settings,
    /// The slots to read, for stores that divide the blocks.
    pub slots: Option<Slots>,
    /// Set for a store that does not own the slots: the [identities](farview_storeapi::ShardsInfo::identities) of their blocks.
    pub slot_identities: Vec<u64>,
    /// External labels of the series to evaluate, without replica labels.
    pub own: Vec<Labels>,
    /// The same for series that other leaves evaluate. A series that is neither own nor foreign is an error.
    pub foreign: Vec<Labels>,
    /// Blocks of endpoints that are not queried. It is an error if the leaf lacks their samples.
    pub required: Vec<Holding>,
}

/// The settings of a query. A leaf has none of its own, so that they cannot differ from those of the query service.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The resolutions of all selectors.
    pub resolutions: Resolutions,
    /// Empty if replicas are not deduplicated.
    pub replica_labels: Vec<String>,
    /// The algorithm for replicas.
    pub dedup: DedupFunc,
    /// The tenant.
    pub tenant: String,
    /// Matchers that are added to each selector.
    pub matchers: Vec<Matcher>,
    /// Feature flag `use-start-timestamps`.
    pub start_timestamps: bool,
    /// Feature flag `type-and-unit-labels`.
    pub type_and_unit_labels: bool,
    /// Maximum number of samples in memory.
    pub max_samples: usize,
    /// Maximum number of series of a selector; 0 for no limit.
    pub max_series: u64,
    /// Maximum memory of the evaluation, in bytes; 0 for no limit.
    pub max_bytes: u64,
    /// See [`SelectRequest::began`](farview_storeapi::SelectRequest::began).
    pub began: Option<i64>,
}

impl LeafRequest {
    pub(crate) fn from_call(call: Request<EvaluateRequest>) -> Result<Self, StoreError> {
        let tenant = server::tenant(call.metadata())?;
        let slots = server::slots(call.metadata())?;
        let message = call.into_inner();
        if message.first_replica.is_some() {
            // Earlier versions read the series after this refusal.
            return Err(StoreError::new(ErrorKind::Execution, "a leaf does not evaluate for the replicas of a pair"));
        }
        let margins = [message.margin_before, message.margin_after].map(i64::from);
        let grid = Grid {
            start: message.first_step,
            step: message.step_distance,
            count: message.step_count as usize,
            margins,
        };
        Ok(Self {
            fragment: Fragment {
                query: message.query,
                start: message.start,
                end: message.end,
                step: message.step,
                grid,
            },
            lookback: message.lookback,
            settings: Settings {
                resolutions: Resolutions {
                    preferred: message.preferred_resolution.unwrap_or(message.max_resolution),
                    max: message.max_resolution,
                },
                replica_labels: message.replica_labels,
                dedup: *DEDUP_FUNCS
                    .get(message.deduplication as usize)
                    .ok_or_else(|| StoreError::new(ErrorKind::Invalid, "unknown algorithm for replicas"))?,
                tenant,
                matchers: matchers_from_proto(&message.matchers)?,
                start_timestamps: message.start_timestamps,
                type_and_unit_labels: message.type_and_unit_labels,
                max_samples: message.max_samples as usize,
                max_series: message.max_series,
                max_bytes: message.max_bytes,
                began: message.began,
            },
            slots,
            slot_identities: message.slot_identities,
            own: message.own.iter().map(labels_from_proto).collect(),
            foreign: message.foreign.iter().map(labels_from_proto).collect(),
            required: message.required.into_iter().map(Holding::from_proto).collect(),
        })
    }

    pub(crate) fn to_call(&self, options: &CallOptions) -> Result<Request<EvaluateRequest>, StoreError> {
        let Self { fragment, settings, .. } = self;
        let message = EvaluateRequest {
            query: fragment.query.clone(),
            start: fragment.start,
            end: fragment.end,
            step: fragment.step,
            first_step: fragment.grid.start,
            step_distance: fragment.grid.step,
            step_count: fragment.grid.count as u64,
            takes_columns: true,
            margin_before: fragment.grid.margins[0] as u32,
            margin_after: fragment.grid.margins[1] as u32,
            lookback: self.lookback,
            max_resolution: settings.resolutions.max,
            preferred_resolution: Some(settings.resolutions.preferred),
            replica_labels: settings.replica_labels.clone(),
            deduplication: DEDUP_FUNCS.iter().position(|func| *func == settings.dedup).unwrap_or_default() as u32,
            start_timestamps: settings.start_timestamps,
            type_and_unit_labels: settings.type_and_unit_labels,
            matchers: matchers_to_proto(&settings.matchers),
            max_samples: settings.max_samples as u64,
            max_series: settings.max_series,
            max_bytes: settings.max_bytes,
            began: settings.began,
            own: self.own.iter().map(labels_to_proto).collect(),
            foreign: self.foreign.iter().map(labels_to_proto).collect(),
            required: self.required.iter().map(Holding::to_proto).collect(),
            slot_identities: self.slot_identities.clone(),
            first_replica: None,
        };
        client::call(message, (&settings.tenant, self.slots), options)
    }
}
