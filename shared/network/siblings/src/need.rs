//! The things that a member has to reach for its work.

use farview_discovery::{Answer, Discovery, resolve};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// The kind of a [`Need`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The lookups of a DNS name.
    Dns,
    /// A bucket.
    Bucket,
    /// A destination of a ruler's results.
    RemoteWrite,
    /// An endpoint of a query service.
    Endpoint,
    /// The query services of a ruler.
    QueryService,
    /// The Alertmanagers of a ruler.
    Alertmanager,
}

impl Kind {
    /// Returns the value of the label `need` in metrics.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Dns => "dns",
            Self::Bucket => "bucket",
            Self::RemoteWrite => "remote_write",
            Self::Endpoint => "endpoint",
            Self::QueryService => "query",
            Self::Alertmanager => "alertmanager",
        }
    }

    /// Returns the harm of a fault, from 0 to 2. Without DNS, a member works with its last addresses. Without storage, a ruler still sends alerts.
    pub(crate) fn weight(self) -> u8 {
        match self {
            Self::Dns => 0,
            Self::Bucket | Self::RemoteWrite => 1,
            Self::Endpoint | Self::QueryService | Self::Alertmanager => 2,
        }
    }

    /// Returns whether a task of its own keeps trying the need. Its state is then known without an attempt.
    pub(crate) fn is_polled(self) -> bool {
        matches!(self, Self::Dns | Self::Endpoint)
    }

    /// Returns the time for which a sibling has to do better before a member steps aside. Members notice the end of a common fault of a
    /// polled need at different times.
    pub(crate) fn patience(self) -> Duration {
        Duration::from_secs(if self.is_polled() { 15 } else { 5 })
    }
}

/// Something that a member has to reach.
pub struct Need {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    pub(crate) is_suspect: bool,
    pub(crate) attempt: BoxFuture<'static, Result<(), String>>,
}

impl Need {
    /// Describes a need. `name` completes the words "cannot reach", and is the same in all members. `is_suspect` tells that the member's work
    /// gives a reason for an attempt. Otherwise, `attempt` runs only after a failure, or for a sibling that has one.
    pub fn new(
        kind: Kind,
        name: impl Into<String>,
        is_suspect: bool,
        attempt: impl Future<Output = Result<(), String>> + Send + 'static,
    ) -> Self {
        Self { kind, name: name.into(), is_suspect, attempt: attempt.boxed() }
    }
}

/// Returns a need for each DNS name of a discovery. A name without addresses is no fault of DNS.
pub fn dns_needs(discovery: &Discovery) -> Vec<Need> {
    let names = discovery.targets().into_iter().filter(|status| status.target.is_dynamic());
    let needs = names.map(|status| {
        let lookup = Arc::clone(discovery.lookup());
        Need::new(Kind::Dns, format!("DNS for {}", status.target), status.is_failing, async move {
            if status.is_failing {
                return Err(status.last_answer);
            }
            match resolve(&*lookup, &status.target).await {
                Answer::Unavailable(why) => Err(why.to_string()),
                Answer::Found { .. } | Answer::Absent => Ok(()),
            }
        })
    });
    needs.collect()
}
