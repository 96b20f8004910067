//! Lets a member step aside when it cannot do its work and a sibling can.
//!
//! A member whose node has lost a route, or whose key the bucket refuses, still answers health checks. It would keep its share of the work, and
//! fail at it. It must not simply report that it is not ready: if the fault is common to all members, none would be left.
//!
//! So a member that cannot reach one of its [`Need`]s asks its siblings to try the same need. If one of them succeeds several times while the
//! member fails, the member steps aside. It hands over its slots, reports that it is not ready, and keeps trying. Members without a fault ask nothing.
//!
//! For example, ruler A cannot reach Alertmanager, and neither A nor B can reach the bucket. The bucket is a common fault and does not count. B reaches
//! Alertmanager, so A steps aside, and B evaluates all groups.
//!
//! Invariant: a member is aside only while it gets answers from a ready sibling that is at least as well off. So one member always stays.

mod decision;
mod question;

use crate::need::{Kind, Need, dns_needs};
use decision::{Decision, Fault, Reach, Reason};
use farview_bootstrap::{JsonMethod, JsonServer, Process};
use farview_channels::{Channel, FanOut, Peer, ServicePeers};
use farview_facts::SteppedAside;
use farview_model::time::unix_millis;
use farview_shards::Shards;
use farview_storeapi::EndpointInfo;
use farview_telemetry::{Latch, Readiness};
use futures::future::join_all;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use question::{Question, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;

/// Minimum time between the starts of two rounds.
const INTERVAL: Duration = Duration::from_secs(3);
/// Timeout of the attempt to reach a need.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of a question to a sibling, which includes its attempts.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(7);
/// Time after which a load balancer has removed a member that is not ready. A gRPC client that reconnects earlier may reach it again.
const BALANCER_DELAY: Duration = Duration::from_secs(20);
/// Time for which the doctor hears of a sibling that has said that it is aside.
const REPORTED_FOR: Duration = Duration::from_secs(15);

type Source = Box<dyn Fn() -> Vec<Need> + Send + Sync>;

/// The siblings of a member, and its identity among them.
pub struct Peers<'a> {
    /// The instances behind the names of the service, usually including this one.
    pub peers: &'a ServicePeers,
    /// The ID in the Info responses of this member.
    pub instance_id: &'a str,
    /// Equal for all members that can do each other's work.
    pub group: &'a str,
    /// The slots of this member, if the members divide their work.
    pub shards: Option<Shards>,
}

/// The needs of a member, and whether it has stepped aside. Cheap to clone. By default, the member has no siblings, and never steps aside.
#[derive(Clone, Default)]
pub struct StepAside(Arc<Shared>);

#[derive(Default)]
struct Shared {
    group: String,
    readiness: Readiness,
    sources: Mutex<Vec<Source>>,
    /// The faults of the last round.
    faults: Mutex<BTreeMap<String, (Kind, Fault)>>,
    own: Mutex<Option<SteppedAside>>,
    /// The siblings that are aside by their IDs, each with the time of its last question.
    siblings: Mutex<BTreeMap<String, (SteppedAside, Instant)>>,
}

impl StepAside {
    /// Starts to apply the rule. The DNS names of the siblings are the first needs. Must be called in a tokio runtime.
    pub fn start(Peers { peers, instance_id, group, shards }: Peers<'_>, process: &Process) -> Self {
        let this = Self(Arc::new(Shared {
            group: group.to_owned(),
            readiness: process.readiness.clone(),
            ..Shared::default()
        }));
        let discovery = Arc::clone(peers.discovery());
        this.add(move || dns_needs(&discovery));
        let reported = this.clone();
        process.facts.add_known(move |own| own.stepped_aside = reported.members_aside());
        let identity = process.facts.identity();
        let task = Task {
            member: this.clone(),
            peers: peers.watch(),
            instance_id: instance_id.to_owned(),
            identity: SteppedAside { id: identity.id.clone(), host: identity.host.clone(), ..SteppedAside::default() },
            http: process.readiness.http_latch("stepped aside"),
            grpc: process.readiness.latch("gRPC"),
            shards,
            metrics: process.registry.register(Metrics::register),
            decision: Decision::default(),
            aside_since: None,
        };
        task.grpc.open();
        process.tasks.spawn("needs", async move |stop| {
            stop.run_until_cancelled(task.run()).await;
            Ok(())
        });
        this
    }

    /// Adds needs. `source` is called in each round, and must not wait.
    pub fn add(&self, source: impl Fn() -> Vec<Need> + Send + Sync + 'static) {
        self.0.sources.lock().push(Box::new(source));
    }

    /// Returns the gRPC service that answers the siblings.
    pub fn service(&self) -> JsonServer<Self> {
        JsonServer(self.clone())
    }

    /// Returns whether the member has stepped aside.
    pub fn is_aside(&self) -> bool {
        self.0.own.lock().is_some()
    }

    /// Returns the error of a need of this kind, if the member is aside and cannot reach it.
    pub fn aside_without(&self, kind: Kind) -> Option<String> {
        if !self.is_aside() {
            return None;
        }
        let faults = self.0.faults.lock();
        faults.values().find(|(own, _)| *own == kind).map(|(_, fault)| fault.error.clone())
    }

    fn members_aside(&self) -> Vec<SteppedAside> {
        let mut siblings = self.0.siblings.lock();
        siblings.retain(|_, (_, asked)| asked.elapsed() < REPORTED_FOR);
        self.0.own.lock().clone().into_iter().chain(siblings.values().map(|(sibling, _)| sibling.clone())).collect()
    }

    fn needs(&self) -> Vec<Need> {
        self.0.sources.lock().iter().flat_map(|source| source()).collect()
    }

    /// Tries the needs that may fail, and records the faults.
    async fn examine(&self) -> Reach {
        let before = self.0.faults.lock().clone();
        let needs = self.needs();
        let mut reached = BTreeSet::from_iter(needs.iter().map(|need| need.name.clone()));
        let may_fail = |need: &Need| need.is_suspect || !need.kind.is_polled() && before.contains_key(&need.name);
        let faults = faults_of(needs.into_iter().filter(may_fail).collect()).await;
        reached.retain(|need| !faults.contains_key(need));
        self.0.faults.lock().clone_from(&faults);
        Reach { faults: without_kinds(faults), reached }
    }
}

/// Tries needs at the same time, and returns those that fail.
async fn faults_of(needs: Vec<Need>) -> BTreeMap<String, (Kind, Fault)> {
    let attempt = async |Need { kind, name, attempt, .. }: Need| {
        let result = timeout(ATTEMPT_TIMEOUT, attempt).await;
        let error =
            result.unwrap_or_else(|_| Err(format!("no successful response within {ATTEMPT_TIMEOUT:?}"))).err()?;
        Some((name, (kind, Fault { weight: kind.weight(), error, patience: kind.patience() })))
    };
    join_all(needs.into_iter().map(attempt)).await.into_iter().flatten().collect()
}

fn without_kinds(faults: BTreeMap<String, (Kind, Fault)>) -> BTreeMap<String, Fault> {
    faults.into_iter().map(|(need, (_, fault))| (need, fault)).collect()
}

#[async_trait::async_trait]
impl JsonMethod for StepAside {
    const SERVICE: &'static str = question::SERVICE;
    const PATH: &'static str = question::PATH;
    type Request = String;
    type Response = Reply;

    async fn call(&self, request: String) -> Result<Reply, Status> {
        let question: Question =
            serde_json::from_str(&request).map_err(|error| Status::invalid_argument(error.to_string()))?;
        if question.group != self.0.group || !self.0.readiness.is_ready() {
            return Ok(Reply { reach: None });
        }
        if let Some(sibling) = question.aside {
            let mut siblings = self.0.siblings.lock();
            siblings.retain(|_, (_, asked)| asked.elapsed() < REPORTED_FOR);
            siblings.insert(sibling.id.clone(), (sibling, Instant::now()));
        }
        // A need counts as reached only after a new attempt, because a common fault may have begun a moment ago.
        let mut faults = self.0.faults.lock().clone();
        let mut needs = self.needs();
        needs.retain(|need| question.needs.contains(&need.name) && !faults.contains_key(&need.name));
        let mut reached = BTreeSet::from_iter(needs.iter().map(|need| need.name.clone()));
        faults.extend(faults_of(needs).await);
        reached.retain(|need| !faults.contains_key(need));
        let reach = Reach { faults: without_kinds(faults), reached };
        Ok(Reply { reach: self.0.readiness.is_ready().then_some(reach) })
    }
}

#[derive(Default)]
struct Metrics {
    aside: Gauge,
    unreachable: Family<[(&'static str, &'static str); 1], Gauge>,
}

impl Metrics {
    fn register(registry: &mut prometheus_client::registry::Registry) -> Self {
        let this = Self::default();
        let help =
            "Whether this member has left its work to its siblings, because it cannot reach something that they can";
        registry.register("farview_member_stepped_aside", help, this.aside.clone());
        let help = "Number of the needs of this member that it cannot reach, by their kind";
        registry.register("farview_member_unreachable_needs", help, this.unreachable.clone());
        this.count([].into_iter());
        this
    }

    fn count(&self, faults: impl Iterator<Item = Kind>) {
        self.unreachable.clear();
        self.unreachable.get_or_create(&[("need", Kind::Dns.label())]).set(0);
        faults.for_each(|kind| _ = self.unreachable.get_or_create(&[("need", kind.label())]).inc());
    }
}

/// Runs the rounds.
struct Task {
    member: StepAside,
    peers: watch::Receiver<FanOut<EndpointInfo>>,
    instance_id: String,
    /// The ID and the host of this member.
    identity: SteppedAside,
    http: Latch,
    grpc: Latch,
    shards: Option<Shards>,
    metrics: Metrics,
    decision: Decision,
    aside_since: Option<Instant>,
}

impl Task {
    async fn run(mut self) {
        let mut began = Instant::now();
        loop {
            sleep_until(began + INTERVAL).await;
            began = Instant::now();
            let own = self.member.examine().await;
            self.metrics.count(self.member.0.faults.lock().values().map(|(kind, _)| *kind));
            let siblings =
                if own.faults.is_empty() && !self.member.is_aside() { Vec::new() } else { self.ask(&own).await };
            let reason = self.decision.update(&own, &siblings, Instant::now()).cloned();
            match reason {
                Some(reason) => self.step_aside(&reason),
                None => self.come_back(),
            }
        }
    }

    /// Returns the states of the siblings that could take over.
    async fn ask(&self, own: &Reach) -> Vec<Reach> {
        let question = Question {
            group: self.member.0.group.clone(),
            needs: own.faults.keys().cloned().collect(),
            aside: self.member.0.own.lock().clone(),
        };
        let peers = self.peers.borrow().clone();
        let others =
            peers.peers().iter().filter_map(Peer::live).filter(|live| live.identity.instance_id != self.instance_id);
        let channels = Vec::from_iter(others.map(|live| live.channel));
        let ask = async |channel: Channel| {
            timeout(QUESTION_TIMEOUT, question::ask(channel, &question)).await.ok()?.ok()?.reach
        };
        join_all(channels.into_iter().map(ask)).await.into_iter().flatten().collect()
    }

    fn step_aside(&mut self, Reason { need, fault }: &Reason) {
        let reason = format!("{need}: {}", fault.error);
        let mut own = self.member.0.own.lock();
        if own.is_none() {
            tracing::warn!(
                need,
                error = fault.error,
                "stepping aside, because a sibling can reach what this member cannot"
            );
        }
        let since = own.as_ref().map_or_else(|| unix_millis(farview_host::now()), |known| known.since);
        self.http.close(format!("a sibling can reach what this member cannot: {reason}"));
        *own = Some(SteppedAside { since, reason, ..self.identity.clone() });
        drop(own);
        self.metrics.aside.set(1);
        let began = *self.aside_since.get_or_insert_with(Instant::now);
        match &self.shards {
            // Its announcement tells gRPC clients which slots they still have to read here.
            Some(shards) => shards.set_aside(true),
            // A member that only lacks DNS still gives right answers, so its clients need not hurry.
            None if fault.weight > Kind::Dns.weight() || began.elapsed() >= BALANCER_DELAY => {
                _ = self.grpc.close("not serving")
            }
            None => {}
        }
    }

    fn come_back(&mut self) {
        if self.aside_since.take().is_none() {
            return;
        }
        tracing::info!("taking up the work again");
        *self.member.0.own.lock() = None;
        self.shards.iter().for_each(|shards| shards.set_aside(false));
        self.metrics.aside.set(0);
        self.http.open();
        self.grpc.open();
    }
}
