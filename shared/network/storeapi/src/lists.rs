//! The lists of Prometheus' HTTP API for which Thanos has no gRPC API, and those of rulers. Their entries travel as JSON.

use farview_proto::thanos::LabelMatcher;

/// The name of the gRPC service.
pub const SERVICE: &str = "farview.Lists";
/// Its method. The response is a JSON array with the entries and the warnings.
pub const PATH: &str = "/farview.Lists/Get";

/// The list of the URLs to which alerts are sent.
pub const ALERTMANAGERS: &str = "alertmanagers";
/// The list of the names of all scrape pools. Earlier versions answer with the metadata of [`ListRequest::metric`].
pub const SCRAPE_POOLS: &str = "scrape_pools";
/// The list of the metadata of each target.
pub const TARGET_METADATA: &str = "targets/metadata";
/// The results of recording rules that are provisional or wait for their destination. Each entry is a text with [series](crate::attached).
pub const UNSTORED_RESULTS: &str = "unstored results";
/// The samples that replace stored results of recording rules, in the same format. An entry is `null` while a ruler is computing them.
pub const CORRECTED_RESULTS: &str = "corrected results";

/// A request for a list.
#[derive(Clone, prost::Message)]
pub struct ListRequest {
    /// The name of the list.
    #[prost(string, tag = 1)]
    pub list: String,
    /// The tenant.
    #[prost(string, tag = 2)]
    pub tenant: String,
    /// The matchers for targets or results.
    #[prost(message, repeated, tag = 3)]
    pub targets: Vec<LabelMatcher>,
    /// The name of a metric, or empty for all.
    #[prost(string, tag = 4)]
    pub metric: String,
    /// Maximum number of entries.
    #[prost(uint32, tag = 5)]
    pub limit: u32,
    /// The first time of [`CORRECTED_RESULTS`], in Unix ms.
    #[prost(int64, tag = 6)]
    pub start: i64,
    /// Their last time.
    #[prost(int64, tag = 7)]
    pub end: i64,
    /// The value of [`CORRECTED_FOR`](crate::attached::CORRECTED_FOR).
    #[prost(uint64, tag = 8)]
    pub asker: u64,
}
