//! The interface for DNS lookups, and the three kinds of answers.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use crate::Address;

/// The answer to a lookup. It is important to distinguish [`Answer::Absent`], which can remove endpoints, from
/// [`Answer::Unavailable`], which does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer<T> {
    /// There are records.
    Found {
        /// The records, at least one.
        records: T,
        /// The time for which the records are valid.
        ttl: Duration,
        /// The records that can be missing because a part of the lookup failed.
        gap: Gap,
    },
    /// There are no records: the name does not exist (NXDOMAIN) or has no records of this type.
    Absent,
    /// The lookup failed, so it is unknown whether there are records.
    Unavailable(Unavailable),
}

impl<T> Answer<T> {
    /// Converts the records.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Answer<U> {
        match self {
            Self::Found { records, ttl, gap } => Answer::Found { records: convert(records), ttl, gap },
            Self::Absent => Answer::Absent,
            Self::Unavailable(why) => Answer::Unavailable(why),
        }
    }
}

/// The addresses that can be missing from an answer. Such addresses must not be treated as removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gap {
    /// The answer is complete.
    None,
    /// The A lookup failed, so IPv4 addresses can be missing.
    V4,
    /// The AAAA lookup failed, so IPv6 addresses can be missing.
    V6,
    /// Any address can be missing.
    Any,
}

impl Gap {
    /// Returns whether `address` can exist although the answer does not include it.
    pub fn may_hide(self, address: &Address) -> bool {
        match (self, address.socket()) {
            (Self::None, _) => false,
            (Self::Any, _) | (_, None) => true,
            (Self::V4, Some(addr)) => addr.is_ipv4(),
            (Self::V6, Some(addr)) => addr.is_ipv6(),
        }
    }
}

/// The reason why a lookup failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unavailable {
    /// SERVFAIL.
    ServFail,
    /// REFUSED.
    Refused,
    /// No answer in time.
    Timeout,
    /// The UDP answer was truncated and TCP was not available. Incomplete answers are never used.
    Truncated,
    /// The answer is malformed or does not match the question.
    Garbage,
    /// Another reason.
    Other(String),
}

impl Unavailable {
    /// Returns the value of the `reason` label in metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::ServFail => "servfail",
            Self::Refused => "refused",
            Self::Timeout => "timeout",
            Self::Truncated => "truncated",
            Self::Garbage => "garbage",
            Self::Other(_) => "other",
        }
    }
}

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ServFail => f.write_str("the DNS server failed (SERVFAIL)"),
            Self::Refused => f.write_str("the DNS server refused the query (REFUSED)"),
            Self::Timeout => f.write_str("no DNS server answered in time"),
            Self::Truncated => f.write_str("the answer was truncated and TCP could not be used"),
            Self::Garbage => f.write_str("the answer of the DNS server is malformed"),
            Self::Other(text) => f.write_str(text),
        }
    }
}

/// An SRV record. Priority and weight are omitted because discovery uses all instances.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Service {
    /// The absolute name of the target host, in lower case.
    pub target: String,
    /// The port.
    pub port: u16,
}

/// DNS lookups.
///
/// # Contract
/// Every call ends within a timeout that the implementation defines. Records are sorted and have no duplicates.
#[async_trait::async_trait]
pub trait Lookup: Send + Sync + 'static {
    /// Looks up the A and AAAA records of a name. A missing AAAA answer causes only a short delay and is reported as [`Gap::V6`].
    async fn addresses(&self, name: &str) -> Answer<Vec<IpAddr>>;

    /// Looks up the SRV records of a name.
    async fn services(&self, name: &str) -> Answer<Vec<Service>>;
}

/// Merges the answers for A and AAAA records. The result is [`Answer::Absent`] only if both are.
pub(crate) fn join(v4: Answer<Vec<IpAddr>>, v6: Answer<Vec<IpAddr>>) -> Answer<Vec<IpAddr>> {
    match (v4, v6) {
        (Answer::Found { mut records, ttl, gap }, Answer::Found { records: more, ttl: other, .. }) => {
            records.extend(more);
            records.sort_unstable();
            records.dedup();
            Answer::Found { records, ttl: ttl.min(other), gap }
        }
        (Answer::Found { records, ttl, .. }, Answer::Unavailable(_)) => Answer::Found { records, ttl, gap: Gap::V6 },
        (Answer::Unavailable(_), Answer::Found { records, ttl, .. }) => Answer::Found { records, ttl, gap: Gap::V4 },
        (found @ Answer::Found { .. }, Answer::Absent) | (Answer::Absent, found @ Answer::Found { .. }) => found,
        (Answer::Unavailable(why), _) | (_, Answer::Unavailable(why)) => Answer::Unavailable(why),
        (Answer::Absent, Answer::Absent) => Answer::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(ips: &[&str]) -> Answer<Vec<IpAddr>> {
        let records = ips.iter().map(|ip| ip.parse().unwrap()).collect();
        Answer::Found { records, ttl: Duration::from_secs(5), gap: Gap::None }
    }

    #[test]
    fn the_result_is_absent_only_if_both_families_are() {
        let failed = || Answer::Unavailable(Unavailable::ServFail);
        assert_eq!(join(Answer::Absent, Answer::Absent), Answer::Absent);
        assert_eq!(join(failed(), Answer::Absent), failed());
        assert_eq!(join(Answer::Absent, failed()), failed());
        assert_eq!(join(failed(), failed()), failed());
    }

    #[test]
    fn a_failed_family_is_a_gap() {
        let failed = || Answer::Unavailable(Unavailable::Timeout);
        let Answer::Found { gap, .. } = join(found(&["10.0.0.1"]), failed()) else { panic!() };
        assert!(gap.may_hide(&Address::new("::1", 1)) && !gap.may_hide(&Address::new("10.0.0.2", 1)));
        let Answer::Found { gap, .. } = join(failed(), found(&["::1"])) else { panic!() };
        assert!(gap.may_hide(&Address::new("10.0.0.2", 1)) && !gap.may_hide(&Address::new("::2", 1)));
    }

    #[test]
    fn both_families_are_merged() {
        let Answer::Found { records, gap, .. } = join(found(&["10.0.0.1"]), found(&["::1"])) else { panic!() };
        assert_eq!((records.len(), gap), (2, Gap::None));
    }
}
