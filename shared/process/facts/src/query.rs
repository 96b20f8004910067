//! Facts about the endpoints and the queries of a query service.

use crate::{Labels, Range};
use serde::{Deserialize, Serialize};

/// The state of a query service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Query {
    /// The DNS names of its endpoints.
    pub names: Vec<Name>,
    /// Its endpoints.
    pub endpoints: Vec<Endpoint>,
    /// The data that it expects and that no endpoint announces.
    pub missing: Vec<Missing>,
    /// The labels that the series of its endpoints had with Thanos, and have lost at the takeover.
    pub lost_labels: Vec<String>,
    /// The queries that took most time in the last hour.
    pub costly: Vec<CostlyQuery>,
    /// The largest metrics. Only the query service that the doctor asks directly reports them.
    pub metrics: Option<Metrics>,
    /// The names of the rulers that do not find their results in it. Only the query service that the doctor asks directly reports them.
    pub unseen_rulers: Vec<String>,
    /// The same for the rulers that find their results.
    pub rulers: Vec<String>,
}

/// A DNS name with the result of a lookup for this report.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Name {
    /// The name as it is configured, such as `dns+store:10901`.
    pub target: String,
    /// The result of the lookup.
    pub answer: Answer,
    /// The addresses that the service uses for it. They include those that DNS has listed earlier and that still respond.
    pub known: Vec<String>,
    /// Time of the last lookup that succeeded.
    pub last_success: Option<i64>,
    /// The target with the absolute name that has the records.
    pub absolute: String,
    /// Number of other names that the search domains make of it and that are looked up first.
    pub wasted_lookups: usize,
}

/// The result of a DNS lookup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// The addresses.
    Found(Vec<String>),
    /// The name has no addresses.
    #[default]
    Absent,
    /// The answer does not fit into a UDP packet, and TCP does not work.
    Truncated,
    /// The lookup has failed for another reason.
    Failed(String),
}

/// An endpoint of a query service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Endpoint {
    /// Its address.
    pub address: String,
    /// Its component, if it has ever answered.
    pub component: String,
    /// The instance ID in its Info response; empty if it is not Farview.
    pub instance: String,
    /// The ID of its [`crate::Service`] in the report, if it has sent facts.
    pub service: Option<String>,
    /// Whether it responds but does not have the API for facts.
    pub lacks_api: bool,
    /// Whether it serves series and cannot remove replica labels from them.
    pub keeps_replica_labels: bool,
    /// The external labels and the time ranges of its data. They are left out for stores and query services.
    pub data: Vec<(Labels, Range)>,
    /// Its notices for operators.
    pub notices: Vec<String>,
    /// The reason why it is not in use.
    pub problem: Option<String>,
    /// Time since which it is not in use, or since which it is.
    pub since: Option<i64>,
    /// Whether the query service uses TLS for it.
    pub uses_tls: bool,
    /// The protocol of the server at the address, if the endpoint is not in use.
    pub protocol: Option<Protocol>,
    /// Whether new connections to the address reach processes with other data.
    pub is_balanced: bool,
    /// The result of a request for the series `up` of its newest data: their number, or the error.
    pub trial: Option<Result<u64, String>>,
    /// For a sidecar or receiver of Thanos, its targets in the form of [`Service::pushed_targets`](crate::Service::pushed_targets).
    pub targets: Vec<(u32, Labels)>,
}

/// The protocol of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Protocol {
    /// Anything in TLS.
    Tls,
    /// HTTP/2 without TLS.
    Plain,
    /// Not gRPC.
    Other,
}

/// Data that are missing from answers.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Missing {
    /// The address of the endpoint that had them, or the DNS name that has no addresses.
    pub address: String,
    /// The component of the endpoint.
    pub component: String,
    /// Their external labels.
    pub labels: Labels,
    /// Time since which they are missing.
    pub since: i64,
    /// The reason.
    pub problem: String,
    /// Whether a replica has the same data.
    pub replica_answers: bool,
    /// Whether an operator can declare the endpoint gone for good.
    pub can_be_forgotten: bool,
    /// Whether these are the samples of a journal without members.
    pub is_journal: bool,
}

/// The finished queries with the same text.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CostlyQuery {
    /// The expression.
    pub query: String,
    /// The origin of the longest one, such as a dashboard.
    pub asker: String,
    /// The start time of the longest one.
    pub began: i64,
    /// Number of queries.
    pub count: u64,
    /// Duration of all of them.
    pub total: i64,
    /// The most memory that one of them has reserved.
    pub memory: u64,
}

/// The metrics with the most series.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metrics {
    /// Number of recent series of all metrics, including those of replicas.
    pub series: u64,
    /// The metrics.
    pub largest: Vec<Metric>,
    /// Whether there are series, and none has the label by which the query service separates tenants.
    pub lack_tenant_label: bool,
}

/// A metric and its numbers of series.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Metric {
    /// Its name.
    pub name: String,
    /// Number of recent series, including those of replicas.
    pub series: u64,
    /// Number of series a day ago, if there are data of that time.
    pub day_before: Option<u64>,
    /// Whether it is known that no query and no rule has used it for 30 days.
    pub is_unused: bool,
}
