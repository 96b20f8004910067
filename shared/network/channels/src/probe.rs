//! Probes check whether an endpoint is serving and determine its identity.

use std::time::Duration;

use farview_discovery::Address;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::status::TransportStatus;
use crate::{Channel, Failure, PeerConfig};

/// Determines the identity of an endpoint. Implemented by the caller.
///
/// # Contract
/// A connection is used only after `probe` has succeeded on it. The call is limited by [`PeerConfig::identity_timeout`].
#[async_trait::async_trait]
pub trait Probe: Send + Sync + 'static {
    /// The identity of an endpoint, for example its Info response.
    type Identity: Send + Sync + 'static;

    /// Requests the identity. An error counts as a failed probe.
    async fn probe(&self, address: &Address, channel: Channel) -> Result<Self::Identity, Status>;

    /// Returns whether two identities belong to the same endpoint. If not, the peer starts a new generation:
    /// conclusions from the previous identity must not be applied to data received from the new endpoint.
    fn is_same_party(&self, before: &Self::Identity, now: &Self::Identity) -> bool;
}

/// The reason why a probe failed.
#[derive(Debug)]
pub(crate) struct ProbeError {
    pub(crate) failure: Failure,
    pub(crate) problem: String,
}

/// Requests the identity, and concurrently the health status if `with_health` is set.
///
/// An identity may take long, for example that of a store with many blocks. The health status is therefore also
/// requested if the identity has not arrived after half of [`PeerConfig::probe_timeout`]: an endpoint that answers
/// neither in time is silent.
pub(crate) async fn probe<P: Probe>(
    probe: &P,
    address: &Address,
    channel: Channel,
    with_health: bool,
    config: &PeerConfig,
) -> Result<P::Identity, ProbeError> {
    let silent = |limit: Duration| {
        move |_| ProbeError { failure: Failure::Silent, problem: format!("no answer to the probe within {limit:?}") }
    };
    let identity = async { probe.probe(address, channel.clone()).await.map_err(|status| failed("identity", &status)) };
    let both = async {
        tokio::pin!(identity);
        let mut left = config.probe_timeout;
        if !with_health {
            left /= 2;
            if let Ok(identity) = tokio::time::timeout(left, &mut identity).await {
                return identity;
            }
        }
        let health = async {
            let answered = tokio::time::timeout(left, health(channel.clone())).await;
            answered.map_err(silent(config.probe_timeout))?
        };
        if with_health {
            return tokio::try_join!(identity, health).map(|(identity, ())| identity);
        }
        tokio::select! {
            identity = &mut identity => identity,
            health = health => match health {
                Ok(()) => identity.await,
                Err(error) => Err(error),
            },
        }
    };
    tokio::time::timeout(config.identity_timeout, both).await.map_err(silent(config.identity_timeout))?
}

/// Sends a health check over a channel.
///
/// # Errors
/// The problem, if the connection fails or the endpoint is not serving.
pub async fn check_health(channel: Channel) -> Result<(), String> {
    health(channel).await.map_err(|error| error.problem)
}

/// Performs a `grpc.health.v1` check. Servers without this service, or without a status for the whole server, count as healthy.
async fn health(channel: Channel) -> Result<(), ProbeError> {
    let request = HealthCheckRequest { service: String::new() };
    match HealthClient::new(channel).check(request).await {
        Ok(answer) => match answer.into_inner().status() {
            ServingStatus::Serving => Ok(()),
            status => {
                Err(ProbeError { failure: Failure::Answered, problem: format!("health: {}", status.as_str_name()) })
            }
        },
        Err(status) if matches!(status.code(), Code::Unimplemented | Code::NotFound) => Ok(()),
        Err(status) => Err(failed("health", &status)),
    }
}

/// Waits until a server that is not serving reports that it is, so that no repeated probes are necessary. Never returns
/// if the connection ends or the server does not support watching.
pub(crate) async fn wait_until_serving(channel: Channel) {
    let request = HealthCheckRequest { service: String::new() };
    if let Ok(answer) = HealthClient::new(channel).watch(request).await {
        let mut news = answer.into_inner();
        let mut was_not_serving = false;
        while let Ok(Some(news)) = news.message().await {
            match news.status() {
                ServingStatus::Serving if was_not_serving => return,
                // The server has reported SERVING all the time, so the probe failed for another reason.
                ServingStatus::Serving => {}
                _ => was_not_serving = true,
            }
        }
    }
    std::future::pending().await
}

fn failed(what: &str, status: &Status) -> ProbeError {
    let failure = if TransportStatus::of(status).is_transport() { Failure::Broken } else { Failure::Answered };
    let problem = match (status.code(), status.message()) {
        (Code::Unimplemented, "") => {
            "the server has no Info API; if it is a gateway, it lacks a route for the name of this endpoint".to_owned()
        }
        // These are tonic's messages for an HTTP response without a body, and for one with a body.
        (_, text) if text.contains("grpc-status header missing") || text.contains("invalid compression flag") => {
            "the server speaks HTTP instead of gRPC; is this the port of --http-address, or a gateway without a route for the name?".to_owned()
        }
        // The message is sufficient without the code.
        (Code::Unavailable, text) if !text.is_empty() => text.to_owned(),
        (code, text) => format!("{what}: {code}: {text}"),
    };
    ProbeError { failure, problem }
}
