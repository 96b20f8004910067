//! The domain types of Farview.
//!
//! All crates that handle Prometheus data use these types: [`Labels`] and [`Matcher`], [`TimeRange`], samples as columns ([`Samples`]),
//! native histograms ([`FloatHistogram`]), kinds of errors ([`ErrorKind`]), and the warnings of a response ([`Warnings`]).
//!
//! The crate does no I/O and reads no clock. It does not depend on a runtime, a wire format or protobuf types.

#![warn(clippy::disallowed_methods)]

mod backoff;
pub mod budget;
pub mod classic;
pub mod counter;
pub mod deletion;
pub mod deltas;
pub mod downsampled;
pub mod error;
pub mod escape;
pub mod external;
pub mod histogram;
pub mod labels;
pub mod matcher;
pub mod metadata;
pub mod number;
pub mod pattern;
pub mod quote;
pub mod relabel;
pub mod resolution;
pub mod rollup;
pub mod rules;
pub mod sample;
pub mod shard;
mod slots;
pub mod sum;
pub mod targets;
pub mod time;
mod time_set;
pub mod varint;
mod vectorized;
pub mod warnings;

pub use backoff::backoff;
pub use budget::{Budget, BudgetExceeded, Reservation};
pub use deletion::{Deletion, OpenDeletion};
pub use error::ErrorKind;
pub use external::{ExternalLabels, is_of_receiver, operator_shard};
pub use histogram::{CounterResetHint, FloatHistogram, HistogramError, HistogramMean, HistogramSum, Span};
pub use labels::{Labels, LabelsBuilder, LabelsPacker};
pub use matcher::{MatchOp, Matcher, MatcherError, metric_of};
pub use relabel::{
    HashSelection, RelabelAction, RelabelConfig, RelabelError, hash_shard, hashed_labels, only_choose, relabel,
    rules_beside_hashes,
};
pub use resolution::{Aggregate, Resolution};
pub use sample::{STALE_NAN_BITS, Samples, Series, Spare, is_stale_nan};
pub use shard::ShardInfo;
pub use slots::{Slots, SlotsError};
pub use sum::{Mean, Sum, almost_equal};
pub use time::TimeRange;
pub use time_set::TimeSet;
pub use vectorized::vectorized;
pub use warnings::Warnings;

/// The label that contains the metric name of a series.
pub const METRIC_NAME: &str = "__name__";
/// The label to which receivers write the tenant by default.
pub const TENANT_LABEL: &str = "tenant_id";

/// The version of the rules by which queries are evaluated. Increase it when a query gets another result for the same samples. Results of
/// leaves and cached parts are used only if they have the same version.
pub const ENGINE_VERSION: u32 = 5;
