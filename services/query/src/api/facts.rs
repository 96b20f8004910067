//! Reports the endpoints, names and queries of this service to the doctor, together with the reports of the endpoints.

use crate::endpoints::{Endpoint, Endpoints};
use crate::evaluate::QueryEngine;
use anyhow::Context;
use farview_bootstrap::{FactsMethod, JsonMethod};
use farview_channels::Channel;
use farview_channels::Route;
use farview_discovery::{Address, Answer, TargetStatus, Unavailable};
use farview_facts::query::{self as facts, CostlyQuery, Missing, Name, Protocol};
use farview_facts::{Inquiry, Range, Report, Reporter, Request, Service};
use farview_model::time::unix_millis;
use farview_model::{Labels, METRIC_NAME, Matcher, TimeRange};
use farview_storeapi::{CallOptions, EndpointInfo, Frame, Role, SelectRequest, StoreClient, StoreError};
use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

/// Number of endpoints and of names that are examined at the same time.
const CONCURRENCY: usize = 64;
/// Time that each query service keeps for itself when it passes a request on, in ms.
const HOP: u64 = 3_000;
/// Number of new connections that look for other processes behind an address. They miss the second of two with a probability of 1 %.
const CONNECTIONS: usize = 7;
/// A name with more addresses than this is not that of a load balancer.
const MAX_BALANCER_ADDRESSES: usize = 3;
/// Range of the request by which an endpoint is tried, in ms.
const TRIAL_RANGE: i64 = 600_000;
/// Number of reported queries.
const COSTLY_QUERIES: usize = 10;
/// Maximum size of the report of an endpoint, in bytes.
const MAX_REPORT_BYTES: usize = 64 << 20;

/// Adds the facts of a query service to its reports.
pub(crate) fn report_to(reporter: &Reporter, engine: Arc<QueryEngine>) {
    reporter.add("the endpoints", move |inquiry| {
        let engine = Arc::clone(&engine);
        async move {
            let id = inquiry.own(|own| own.id.clone());
            // The first visit reports everything.
            if !inquiry.request.visited.contains(&id) {
                own_facts(&inquiry, &engine);
                examine(&inquiry, id, &engine.fanout.endpoints).await;
            }
        }
    });
}

fn own_facts(inquiry: &Inquiry, engine: &QueryEngine) {
    let endpoints = &engine.fanout.endpoints;
    let costly = engine.running.expensive(None, COSTLY_QUERIES).into_iter().map(|one| CostlyQuery {
        query: one.query,
        asker: one.slowest.asker,
        began: one.slowest.began,
        count: one.count,
        total: (one.seconds * 1_000.0) as i64,
        memory: one.memory,
    });
    let replica_labels: Vec<String> =
        inquiry.own(|own| own.flag("query.replica-label").split_terminator(',').map(str::to_owned).collect());
    let mut missing = endpoints.own_missing(&replica_labels);
    missing.retain(|one| !one.is_journal);
    missing.extend(
        endpoints.matching(&crate::ledger::EndpointCriteria::ALL).missing.into_iter().filter(|one| one.is_journal),
    );
    let missing = missing.into_iter().map(|one| Missing {
        can_be_forgotten: endpoints.ledger().refusal(&one.address).is_none(),
        is_journal: one.is_journal,
        address: one.address,
        component: one.component,
        labels: one.labels.to_map(),
        since: unix_millis(one.since),
        problem: one.problem,
        replica_answers: one.replica_answers,
    });
    let query = facts::Query {
        missing: missing.collect(),
        lost_labels: endpoints.lost_labels(),
        costly: costly.collect(),
        ..facts::Query::default()
    };
    let files = endpoints.files().into_iter().filter_map(|(flag, status)| Some(format!("{flag}: {}", status.error?)));
    inquiry.own(|own| {
        own.query = Some(query);
        own.invalid.extend(files);
    });
}

/// Looks up all names and asks all endpoints. Each result is added at once, so that it is not lost at the timeout.
async fn examine(inquiry: &Inquiry, id: String, endpoints: &Endpoints) {
    let mut request = inquiry.request.clone();
    request.timeout = request.timeout.saturating_sub(HOP);
    request.visited.push(id);
    let deadline = Instant::now() + Duration::from_millis(request.timeout.min(u32::MAX.into()) + HOP / 2);
    let targets = endpoints.targets();
    let few: HashSet<Address> = targets
        .iter()
        .map(|target| target.addresses.clone())
        .filter(|all| all.len() <= MAX_BALANCER_ADDRESSES)
        .flatten()
        .collect();
    let request = &request;
    let few = &few;
    let names: Vec<TargetStatus> = targets.into_iter().filter(|status| status.target.is_dynamic()).collect();
    let names = stream::iter(names).for_each_concurrent(CONCURRENCY, |status| async move {
        let name = look_up(endpoints, status).await;
        inquiry.own(|own| own.query.get_or_insert_default().names.push(name));
    });
    let all = stream::iter(endpoints.all()).for_each_concurrent(CONCURRENCY, |endpoint| async move {
        let mut facts = describe(endpoints, &endpoint);
        let address = endpoint.peer.address();
        let protocol = async {
            let problem = facts.problem.as_ref()?;
            let protocol = timeout_at(deadline, endpoints.dialer.protocol(endpoint.peer.route())).await.ok()?;
            if problem.contains("speaks HTTP instead of gRPC") { Some(Protocol::Other) } else { protocol }
        };
        let balanced = async {
            let live = endpoint.live.as_ref().filter(|_| few.contains(address))?;
            timeout_at(deadline, is_balanced(endpoints, endpoint.peer.route(), &live.identity)).await.ok()
        };
        let report = async { timeout_at(deadline, ask(endpoints, &endpoint, request)).await? };
        let trial = async { timeout_at(deadline, request.fresh.then(|| try_reading(&endpoint))?).await.ok()? };
        let targets = async { timeout_at(deadline, request.fresh.then(|| targets_of_thanos(&endpoint))?).await.ok()? };
        let (protocol, balanced, report, trial, targets) = tokio::join!(protocol, balanced, report, trial, targets);
        facts.trial = trial;
        facts.targets = targets.unwrap_or_default();
        (facts.protocol, facts.is_balanced) = (protocol, balanced.unwrap_or_default());
        match report {
            Ok(services) => {
                facts.service = services.first().map(|service| service.id.clone());
                inquiry.extend(services);
            }
            Err(error) if error.downcast_ref().is_some_and(|status: &Status| status.code() == Code::Unimplemented) => {
                facts.lacks_api = true;
            }
            // The problem of the endpoint explains it.
            Err(_) if facts.problem.is_some() => {}
            Err(error) => inquiry.own(|own| own.unknown.push(format!("endpoint {address}: {error:#}"))),
        }
        inquiry.own(|own| own.query.get_or_insert_default().endpoints.push(facts));
    });
    tokio::join!(names.boxed(), all.boxed());
}

async fn look_up(endpoints: &Endpoints, status: TargetStatus) -> Name {
    let target = &status.target;
    let texts = |all: &[Address]| all.iter().map(ToString::to_string).collect();
    let answer = match farview_discovery::resolve(&*endpoints.lookup, target).await {
        Answer::Found { records, .. } => facts::Answer::Found(texts(&records)),
        Answer::Absent => facts::Answer::Absent,
        Answer::Unavailable(Unavailable::Truncated) => facts::Answer::Truncated,
        Answer::Unavailable(why) => facts::Answer::Failed(why.to_string()),
    };
    let (absolute, wasted_lookups) = endpoints.lookup.expansion(target.host()).await.unwrap_or_default();
    let text = target.to_string();
    Name {
        absolute: text.replacen(&format!("+{}", target.host()), &format!("+{absolute}"), 1),
        target: text,
        answer,
        known: texts(&status.addresses),
        last_success: status.last_success.map(unix_millis),
        wasted_lookups,
    }
}

fn describe(endpoints: &Endpoints, endpoint: &Endpoint) -> facts::Endpoint {
    let unknown = EndpointInfo::default();
    let info = endpoint.info.as_deref().unwrap_or(&unknown);
    let has_own_data = endpoint.live.is_some() && info.role().has_own_data();
    let data = info.store.iter().filter(|_| has_own_data).flat_map(|store| &store.tsdbs);
    let last_healthy = endpoint.status.last_healthy.filter(|_| endpoint.live.is_none());
    facts::Endpoint {
        address: endpoint.address.clone(),
        component: info.component.clone(),
        instance: info.instance_id.clone(),
        keeps_replica_labels: info.store.as_ref().is_some_and(|store| !store.supports_without_replica_labels),
        data: data.map(|one| (one.labels.to_map(), Range(one.range.mint, one.range.maxt))).collect(),
        notices: if endpoint.live.is_some() { info.notices.clone() } else { Vec::new() },
        problem: endpoint.live.is_none().then(|| endpoint.problem()),
        since: last_healthy.or(endpoint.live.as_ref().map(|_| endpoint.status.since)).map(unix_millis),
        uses_tls: endpoints.uses_tls(endpoint.peer.address()),
        ..facts::Endpoint::default()
    }
}

/// Reads the targets of an endpoint that is a sidecar or receiver of Thanos. It reports no facts itself.
async fn targets_of_thanos(endpoint: &Endpoint) -> Option<Vec<(u32, farview_facts::Labels)>> {
    let is_of_thanos =
        |info: &EndpointInfo| matches!(info.role(), Role::Sidecar | Role::Receive) && info.version.is_empty();
    let live = endpoint.live.as_ref().filter(|live| is_of_thanos(&live.identity))?;
    let request = farview_storeapi::inventory::targets(farview_facts::now());
    let found = read_labels(&live.channel, &request).boxed().await.ok()?;
    Some(farview_facts::prometheus::pushed_targets(found.into_iter()))
}

/// Returns the labels of the series that an endpoint has for a request.
async fn read_labels(channel: &Channel, request: &SelectRequest) -> Result<Vec<Labels>, StoreError> {
    let mut frames = StoreClient::new(channel.clone()).select(request, &CallOptions::default()).await?;
    let mut found = Vec::new();
    while let Some(decoded) = frames.next().await.transpose()? {
        if let Frame::Series(series) = decoded.frame {
            found.extend(series.into_iter().map(|one| one.labels));
        }
    }
    Ok(found)
}

/// Reads one series `up` from the newest data of an endpoint, and returns the number of series. A query service tries its own endpoints.
async fn try_reading(endpoint: &Endpoint) -> Option<Result<u64, String>> {
    let live = endpoint.live.as_ref().filter(|live| live.identity.role() != Role::Query)?;
    let end = endpoint
        .info
        .as_ref()?
        .store
        .as_ref()?
        .tsdbs
        .iter()
        .map(|tsdb| tsdb.range.maxt)
        .max()?
        .min(farview_facts::now());
    let range = TimeRange::new(end.saturating_sub(TRIAL_RANGE), end);
    let request = SelectRequest { limit: 1, ..SelectRequest::new(range, vec![Matcher::equal(METRIC_NAME, "up")]) };
    let found = read_labels(&live.channel, &request).boxed().await;
    Some(found.map(|series| series.len() as u64).map_err(|error| error.message))
}

/// Returns whether new connections reach another process than `known`, with other data. Query services behind a load balancer have the same data.
async fn is_balanced(endpoints: &Endpoints, route: &Route, known: &EndpointInfo) -> bool {
    if known.role() == Role::Query {
        return false;
    }
    let options = || farview_storeapi::InfoOptions { max_message_bytes: Some(MAX_REPORT_BYTES), ..Default::default() };
    let ask =
        |_| async { EndpointInfo::request(endpoints.dialer.open(route).await.ok()?, options()).boxed().await.ok() };
    let slots = |info: &EndpointInfo| info.shards.as_ref().map(|shards| shards.slots);
    let has_other_data = |other: &EndpointInfo| {
        let is_same_process = !known.instance_id.is_empty() && other.instance_id == known.instance_id;
        let is_farview_or_sidecar = !known.instance_id.is_empty() || known.role() == Role::Sidecar;
        // Stores of one bucket differ until each of them has found the newest blocks.
        let is_behind = |a: &EndpointInfo, b: &EndpointInfo| {
            a.bucket_id == b.bucket_id
                && a.listed_until < b.listed_until
                && a.label_sets.iter().all(|set| b.label_sets.contains(set))
        };
        let has_other_labels =
            other.label_sets != known.label_sets && !is_behind(known, other) && !is_behind(other, known);
        !is_same_process && is_farview_or_sidecar && (has_other_labels || slots(other) != slots(known))
    };
    join_all((0..CONNECTIONS).map(ask)).await.iter().flatten().any(has_other_data)
}

/// Returns the services in the report of an endpoint. One that is not ready still knows why.
async fn ask(endpoints: &Endpoints, endpoint: &Endpoint, request: &Request) -> anyhow::Result<Vec<Service>> {
    let channel: Channel = match &endpoint.live {
        Some(live) => live.channel.clone(),
        None => endpoints.dialer.open(endpoint.peer.route()).await?,
    };
    let mut client = tonic::client::Grpc::new(channel).max_decoding_message_size(MAX_REPORT_BYTES);
    let path = http::uri::PathAndQuery::from_static(FactsMethod::PATH);
    let asked = farview_facts::now();
    let request = tonic::Request::new(serde_json::to_string(request)?);
    let response = client.unary(request, path, ProstCodec::<String, String>::default()).await?;
    let answered = farview_facts::now();
    let report: Report = serde_json::from_str(response.get_ref()).context("invalid report")?;
    let mut services = report.into_services(asked, answered);
    services.iter_mut().take(1).for_each(|service| service.address.clone_from(&endpoint.address));
    Ok(services)
}
