//! The facts that services report about themselves for `farview doctor`.
//!
//! A service adds its sources of facts to a [`Reporter`]. A query service also collects the [`Report`]s of its endpoints, and a store those of
//! the compactors of its bucket. Services only state facts: `farview-checks` judges them.
//!
//! Reports are sent as JSON between different versions, so every field has a default and unknown fields are ignored. Times are in ms since the
//! epoch, durations in ms and sizes in bytes. Reports contain no secrets.

pub mod bucket;
mod limits;
pub mod prometheus;
pub mod query;
mod reporter;
pub mod ruler;

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub use limits::Limits;
pub use reporter::{Inquiry, Reporter};

/// External labels by name.
pub type Labels = BTreeMap<String, String>;

/// Returns the time of this machine.
pub fn now() -> i64 {
    farview_model::time::unix_millis(std::time::SystemTime::now())
}

/// A request for a [`Report`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Request {
    /// Whether buckets are tried again, although an earlier result is known.
    pub fresh: bool,
    /// Whether the report has the recent warnings and errors of the log.
    pub with_log: bool,
    /// Time after which the report is sent with the facts that are known by then.
    pub timeout: u64,
    /// The query services that have passed this request on. They may be endpoints of each other.
    pub visited: Vec<String>,
}

impl Default for Request {
    fn default() -> Self {
        Self { fresh: false, with_log: false, timeout: 30_000, visited: Vec::new() }
    }
}

/// The facts about a service and the services behind it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// Time at which the first service received the request, by its clock.
    pub received: i64,
    /// Time at which it sent the report.
    pub sent: i64,
    /// The service that was asked, followed by the others.
    pub services: Vec<Service>,
}

impl Report {
    /// Adds services that are not in the report yet.
    pub fn extend(&mut self, services: impl IntoIterator<Item = Service>) {
        let mut known: BTreeSet<String> = self.services.iter().map(|service| service.id.clone()).collect();
        self.services.extend(services.into_iter().filter(|service| known.insert(service.id.clone())));
    }

    /// Returns the services with their clocks compared to that of the caller, who sent the request at `asked` and got the report at `answered`.
    pub fn into_services(mut self, asked: i64, answered: i64) -> Vec<Service> {
        // As in NTP, both directions are assumed to take the same time.
        let ahead = self.received.saturating_sub(asked).saturating_add(self.sent.saturating_sub(answered)) / 2;
        self.services.iter_mut().for_each(|service| service.clock_ahead = service.clock_ahead.saturating_add(ahead));
        self.services
    }
}

/// The facts about one service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Service {
    /// A unique ID, which changes with each start.
    pub id: String,
    /// The ID of its process. The services of `farview all` have the same one.
    pub process: String,
    /// `sidecar`, `store`, `query`, …
    pub component: String,
    /// The name of its machine or pod.
    pub host: String,
    /// The gRPC address at which a query service has reached it.
    pub address: String,
    /// The version of Farview.
    pub version: String,
    /// The commit from which it was built.
    pub revision: String,
    /// Time of its start, if it runs.
    pub started: Option<i64>,
    /// Difference between its clock and that of the first service of the report.
    pub clock_ahead: i64,
    /// The values of all flags. Lists are joined by commas.
    pub flags: BTreeMap<String, String>,
    /// The flags that do not have their default.
    pub explicit: BTreeSet<String>,
    /// The errors of flags and files that cannot be loaded.
    pub invalid: Vec<String>,
    /// Whether it has an access file in which no user may query a tenant.
    pub has_no_tenant_readers: bool,
    /// The ports on which it is going to listen, with the flag that sets each. Only manifests have them.
    pub ports: Vec<(String, u16)>,
    /// The notes of `/-/ready`.
    pub notes: Vec<String>,
    /// Its TLS certificates.
    pub certificates: Vec<Certificate>,
    /// The memory limit of its container.
    pub memory_limit: Option<u64>,
    /// Its use of memory, for each limit.
    pub memory: Vec<Memory>,
    /// The limits that were reached in the last hour.
    pub limits: Vec<LimitHit>,
    /// The other members of its headless service that respond.
    pub siblings: Vec<Sibling>,
    /// The members of its service that have stepped aside. It may be one of them.
    pub stepped_aside: Vec<SteppedAside>,
    /// Its buckets.
    pub buckets: Vec<bucket::Bucket>,
    /// For a sidecar, its Prometheus, or the reason why it cannot be reached.
    pub prometheus: Option<Result<prometheus::Prometheus, String>>,
    /// For a store, the content of its bucket.
    pub inventory: Option<bucket::Inventory>,
    /// For a store in manifests, the blocks that its flags leave to other stores which the manifests lack.
    pub left_to_nobody: Vec<String>,
    /// For a compactor, its state.
    pub compactor: Option<bucket::Compactor>,
    /// For a query service, its endpoints and queries.
    pub query: Option<query::Query>,
    /// For a ruler, the names and errors of rules that fail.
    pub failed_rules: Vec<(String, String)>,
    /// For a ruler, the state of each step between its rule files and Alertmanager.
    pub ruler: Option<ruler::Ruler>,
    /// For a receiver, the reason why it has refused samples in the last minutes.
    pub refused_samples: Option<Problem>,
    /// For a receiver, two senders that write the same series.
    pub twin_senders: Option<Problem>,
    /// For a receiver, the labels in which pushed replicas differ, and whether each one becomes an external label.
    pub pushed_replica_labels: BTreeMap<String, bool>,
    /// For a receiver, the targets with the smallest [hashes](prometheus::Prometheus::targets), and their labels without `instance`.
    pub pushed_targets: Vec<(u32, Labels)>,
    /// For a receiver, the longest interval of a pushed job in ms, with its name.
    pub slowest_pushed_job: Option<(i64, String)>,
    /// The free bytes on the volumes of its data, by the flags that name them.
    pub free_space: BTreeMap<String, u64>,
    /// Descriptions of the facts that it could not determine.
    pub unknown: Vec<String>,
    /// Its recent warnings and errors, if they were requested.
    pub log: Vec<String>,
}

impl Service {
    /// Returns the value of a flag, which is empty if the service does not have it.
    pub fn flag(&self, name: &str) -> &str {
        self.flags.get(name).map_or("", String::as_str)
    }
}

/// Something that fails.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Problem {
    /// Time of the first failure in a row.
    pub since: i64,
    /// The last error.
    pub error: String,
}

impl Problem {
    /// Records a failure at time `now` in `slot`, or a success if `error` is `None`.
    pub fn update(slot: &mut Option<Self>, error: Option<String>, now: i64) {
        *slot = error.map(|error| Self { since: slot.as_ref().map_or(now, |known| known.since), error });
    }
}

/// A certificate with which a service identifies itself.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Certificate {
    /// Its use, such as `grpc` or `http`.
    pub purpose: String,
    /// The end of its validity.
    pub expires: Option<i64>,
    /// Whether its files have changed and cannot be loaded.
    pub reload_failed: bool,
}

/// Memory that has a limit.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Memory {
    /// The flag that sets the limit; `None` for the limit of the container.
    pub flag: Option<String>,
    /// The memory in use.
    pub used: u64,
    /// The limit.
    pub limit: u64,
}

/// A limit because of which requests have failed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LimitHit {
    /// The flag that sets it, with its dashes.
    pub flag: String,
    /// The address of the endpoint that has the flag; empty for the service itself.
    pub endpoint: String,
    /// Number of requests.
    pub count: u64,
    /// Time of the first request.
    pub first: i64,
    /// Time of the last request.
    pub last: i64,
}

/// Another member of the same headless service.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Sibling {
    /// Its gRPC address.
    pub address: String,
    /// The instance ID in its Info response.
    pub instance: String,
}

/// A member that has left its work to its siblings, because it cannot reach something that they can.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SteppedAside {
    /// Its [`Service::id`].
    pub id: String,
    /// The name of its machine or pod.
    pub host: String,
    /// The time at which it stepped aside.
    pub since: i64,
    /// The server or bucket that the member cannot reach, followed by the error message.
    pub reason: String,
}

/// A time range without its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Range(pub i64, pub i64);

impl Range {
    /// Returns the length.
    pub fn duration(self) -> i64 {
        self.1.saturating_sub(self.0)
    }

    /// Sorts ranges, and joins those that are at most `tolerance` apart.
    pub fn joined(ranges: impl IntoIterator<Item = Self>, tolerance: i64) -> Vec<Self> {
        let mut ranges: Vec<Self> = ranges.into_iter().filter(|range| range.duration() > 0).collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, last| {
            let is_adjacent = next.0 <= last.1.saturating_add(tolerance);
            last.1 = if is_adjacent { last.1.max(next.1) } else { last.1 };
            is_adjacent
        });
        ranges
    }

    /// Returns the parts that are not in `others`, which must be sorted.
    pub fn without(self, others: &[Self]) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut start = self.0;
        for other in others.iter().chain(&[Self(self.1, self.1)]) {
            parts.extend(Some(Self(start, other.0.min(self.1))).filter(|part| part.duration() > 0));
            start = start.max(other.1);
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_joined_and_subtracted() {
        let joined = Range::joined([Range(30, 40), Range(0, 10), Range(12, 20), Range(2, 3), Range(50, 50)], 2);
        assert_eq!(joined, [Range(0, 20), Range(30, 40)]);
        assert_eq!(Range(-5, 45).without(&joined), [Range(-5, 0), Range(20, 30), Range(40, 45)]);
        assert_eq!(Range(5, 25).without(&joined), [Range(20, 25)]);
        assert_eq!(Range(31, 39).without(&joined), []);
    }

    #[test]
    fn the_time_for_a_report_does_not_count_as_a_difference_of_clocks() {
        let services = vec![Service::default(), Service { clock_ahead: -7, ..Service::default() }];
        // The clock is 60 s ahead, each direction takes 1 s, and the report 20 s.
        let report = Report { received: 61_000, sent: 81_000, services };
        let clocks: Vec<i64> = report.into_services(0, 22_000).iter().map(|service| service.clock_ahead).collect();
        assert_eq!(clocks, [60_000, 59_993]);
    }

    #[test]
    fn reports_of_other_versions_can_be_read() {
        let report: Report =
            serde_json::from_str(r#"{"new": 1, "services": [{"id": "a", "query": {"new": 2}}]}"#).unwrap();
        assert!(report.services[0].query.is_some() && report.services[0].prometheus.is_none());
    }
}
