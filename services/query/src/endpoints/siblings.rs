//! Asks the other query services of `--farview.query-service` for their expectations.
//!
//! A service that starts cannot know the members that left a name earlier, so it asks each sibling once for its records.
//! Afterwards it only polls for endpoints that were declared gone for good. The call changes nothing in the sibling.

use crate::config::Config;
use crate::endpoints::Endpoints;
use crate::ledger::Expectations;
use farview_bootstrap::{CancellationToken, JsonMethod, Process};
use farview_channels::{Channel, Peer, ServicePeers};
use farview_siblings::{Peers, StepAside};
use farview_telemetry::Latch;
use futures::future::join_all;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

/// Maximum interval between requests to a sibling.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of a request to a sibling.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a starting service looks for siblings before it reports ready. The first one of a name has none.
const SEARCH_TIME: Duration = Duration::from_secs(3);

/// The client for the siblings.
pub(crate) struct Siblings {
    peers: ServicePeers,
    endpoints: Arc<Endpoints>,
    instance_id: String,
    max_message_bytes: usize,
    latch: Latch,
}

impl Siblings {
    /// Starts to ask the siblings, if there is a name for them. `instance_id` identifies this service among them. Returns the rule by
    /// which this service steps aside for them.
    ///
    /// # Errors
    /// If a flag is invalid.
    pub(crate) fn start(
        config: &Config,
        process: &Process,
        endpoints: Arc<Endpoints>,
        instance_id: String,
    ) -> anyhow::Result<StepAside> {
        let flags = &config.endpoint;
        let services = farview_siblings::parse_services(&flags.query_services, "--farview.query-service")?;
        if services.is_empty() {
            return Ok(StepAside::default());
        }
        let siblings = farview_siblings::Siblings {
            services,
            dns_servers: flags.dns_servers.clone(),
            dns_metrics: "farview_query_siblings",
            tls: config.client.secure.then(|| farview_siblings::client_tls(&config.client)),
            secure: false,
        };
        let peers = siblings.follow(&config.as_ref().grpc, process)?;
        let step_aside =
            StepAside::start(Peers { peers: &peers, instance_id: &instance_id, group: "query", shards: None }, process);
        let needed = Arc::clone(&endpoints);
        let replica_labels = config.query.replica_labels.clone();
        step_aside.add(move || needed.needs(&replica_labels));
        let latch = process.readiness.latch("expectations of the other query services");
        let max_message_bytes = config.limits.max_message_bytes.as_usize();
        let this = Self { peers, endpoints, instance_id, max_message_bytes, latch };
        process.tasks.spawn("siblings", async move |stop: CancellationToken| {
            stop.run_until_cancelled(this.run()).await;
            Ok(())
        });
        Ok(step_aside)
    }

    async fn run(self) {
        let began = Instant::now();
        let mut changes = self.peers.changes();
        // The instances whose records are known.
        let mut known: HashSet<String> = HashSet::new();
        loop {
            // Records are only conclusive if this service has resolved its own names.
            let is_late = began.elapsed() >= SEARCH_TIME;
            let peers = self.peers.peers();
            let is_tried = peers.is_tried();
            if is_late || self.endpoints.is_tried() {
                let others = peers.peers().iter().filter_map(Peer::live);
                let calls = others.filter(|live| live.identity.instance_id != self.instance_id).map(|live| {
                    let this = &self;
                    let id = live.identity.instance_id.clone();
                    let is_known = known.contains(&id);
                    async move { (this.learn(live.channel, !is_known).await || is_known).then_some(id) }
                });
                known = join_all(calls).await.into_iter().flatten().collect();
                if is_late || is_tried {
                    self.latch.open();
                }
            }
            let pause = if is_late { POLL_INTERVAL } else { SEARCH_TIME / 10 };
            if let Ok(Err(_)) = tokio::time::timeout(pause, changes.changed()).await {
                return;
            }
        }
    }

    /// Adds the expectations of a sibling to the ledger. Returns whether it has answered.
    async fn learn(&self, channel: Channel, with_records: bool) -> bool {
        let sibling = channel.address().clone();
        match self.ask(channel, with_records).await {
            Ok(expectations) => self.endpoints.learn(&expectations),
            Err(error) => {
                tracing::warn!(%sibling, %error, "cannot get the expectations of another query service");
                return false;
            }
        }
        true
    }

    async fn ask(&self, channel: Channel, with_records: bool) -> anyhow::Result<Expectations> {
        let mut client = tonic::client::Grpc::new(channel).max_decoding_message_size(self.max_message_bytes);
        let path = http::uri::PathAndQuery::from_static(LedgerMethod::PATH);
        let call = client.unary(Request::new(with_records), path, ProstCodec::<bool, String>::default());
        match tokio::time::timeout(TIMEOUT, call).await? {
            // Thanos has no ledger.
            Err(status) if status.code() == Code::Unimplemented => Ok(Expectations::default()),
            answer => Ok(serde_json::from_str(answer?.get_ref())?),
        }
    }
}

/// The gRPC method that answers siblings. Its request is a `google.protobuf.BoolValue` that asks for the records.
#[derive(Clone)]
pub(crate) struct LedgerMethod(pub(crate) Arc<Endpoints>);

#[async_trait::async_trait]
impl JsonMethod for LedgerMethod {
    const SERVICE: &'static str = "farview.Ledger";
    const PATH: &'static str = "/farview.Ledger/Expectations";
    type Request = bool;
    type Response = Expectations;

    async fn call(&self, with_records: bool) -> Result<Expectations, Status> {
        Ok(self.0.ledger().share(with_records, farview_host::now()))
    }
}
