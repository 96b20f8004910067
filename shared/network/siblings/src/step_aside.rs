//! Lets a member step aside when it cannot do its work and a sibling can.
//!
//! A member whose node has lost a route, or whose key the bucket refuses, still answers health checks. It would keep its share of the work, and
//! fail at it. It must not simply report that it is not ready: if the fault is common to all members, none would be left.
//!
//! So a member that cannot reach one of its [`Need`]s asks its siblings to try the same need. If one of them succeeds several times while the
//! member fails, the member steps aside. It hands over its slots, reports that it is not ready, and keeps trying.
//!
//! A member may be unable to call its siblings, too. So all members call each other regularly, and a call includes the caller's own results.
//!
//! For example, ruler A cannot reach Alertmanager, and neither A nor B can reach the bucket. The bucket is a common fault and does not count. B reaches
//! Alertmanager, so A steps aside, and B evaluates all groups.
//!
//! Invariant: a member is aside only while it hears from a ready sibling that is at least as well off. So one member always stays.

mod decision;
mod question;
mod rounds;

use crate::need::{Kind, Need, dns_needs};
use decision::{Fault, Reach};
use farview_bootstrap::{JsonMethod, JsonServer, Process};
use farview_channels::ServicePeers;
use farview_facts::SteppedAside;
use farview_shards::Shards;
use farview_telemetry::Readiness;
use futures::future::join_all;
use parking_lot::Mutex;
use question::{Question, Reply};
use rounds::Rounds;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;

/// Timeout of the attempt to reach a need.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which the call of a sibling counts. It is longer than its slowest round.
const CALL_COUNTS_FOR: Duration = Duration::from_secs(15);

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
    shards: Option<Shards>,
    readiness: Readiness,
    sources: Mutex<Vec<Source>>,
    /// The faults of the last round.
    faults: Mutex<BTreeMap<String, (Kind, Fault)>>,
    own: Mutex<Option<SteppedAside>>,
    /// The siblings that are aside by their IDs, each with the time of its last question.
    siblings: Mutex<BTreeMap<String, (SteppedAside, Instant)>>,
    /// The results that siblings have sent with their last question, by their instance IDs. `None` for one that cannot take over.
    heard: Mutex<BTreeMap<String, (Option<Reach>, Instant)>>,
}

impl StepAside {
    /// Starts to apply the rule. The DNS names of the siblings are the first needs. Must be called in a tokio runtime.
    pub fn start(Peers { peers, instance_id, group, shards }: Peers<'_>, process: &Process) -> Self {
        let this = Self(Arc::new(Shared {
            group: group.to_owned(),
            shards: shards.clone(),
            readiness: process.readiness.clone(),
            ..Shared::default()
        }));
        let discovery = Arc::clone(peers.discovery());
        this.add(move || dns_needs(&discovery));
        let reported = this.clone();
        process.facts.add_known(move |own| own.stepped_aside = reported.members_aside());
        let rounds = Rounds::new(this.clone(), peers, instance_id, shards, process);
        let is_listening = process.is_listening.subscribe();
        process.tasks.spawn("needs", async move |stop| {
            stop.run_until_cancelled(rounds.run(is_listening)).await;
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

    /// Returns the group of the member. A member of a journal learns it only when it joins.
    fn group(&self) -> String {
        let joined = self.0.shards.as_ref().filter(|_| self.0.group.is_empty());
        joined.map_or_else(|| self.0.group.clone(), |shards| shards.info().group)
    }

    fn members_aside(&self) -> Vec<SteppedAside> {
        let mut siblings = self.0.siblings.lock();
        siblings.retain(|_, (_, asked)| asked.elapsed() < CALL_COUNTS_FOR);
        self.0.own.lock().clone().into_iter().chain(siblings.values().map(|(sibling, _)| sibling.clone())).collect()
    }

    fn needs(&self) -> Vec<Need> {
        self.0.sources.lock().iter().flat_map(|source| source()).collect()
    }

    /// Tries the needs that may fail, and records the faults. A new member has not used its needs yet, so any of them may fail.
    async fn examine(&self, is_new: bool) -> Reach {
        let before = self.0.faults.lock().clone();
        let needs = self.needs();
        let mut reached = BTreeSet::from_iter(needs.iter().map(|need| need.name.clone()));
        let may_fail =
            |need: &Need| need.is_suspect || !need.kind.is_polled() && (is_new || before.contains_key(&need.name));
        let faults = faults_of(needs.into_iter().filter(may_fail).collect()).await;
        reached.retain(|need| !faults.contains_key(need));
        self.0.faults.lock().clone_from(&faults);
        Reach { faults: without_kinds(faults), reached }
    }

    /// Tries the needs that a sibling cannot reach. Returns `None` if this member is not ready, and so cannot take over.
    async fn try_for_sibling(&self, names: &BTreeSet<String>) -> Option<Reach> {
        if !self.0.readiness.is_ready() {
            return None;
        }
        // A need counts as reached only after a new attempt, because a common fault may have begun a moment ago.
        let mut faults = self.0.faults.lock().clone();
        let mut needs = if names.is_empty() { Vec::new() } else { self.needs() };
        needs.retain(|need| names.contains(&need.name) && !faults.contains_key(&need.name));
        let mut reached = BTreeSet::from_iter(needs.iter().map(|need| need.name.clone()));
        faults.extend(faults_of(needs).await);
        reached.retain(|need| !faults.contains_key(need));
        self.0.readiness.is_ready().then(|| Reach { faults: without_kinds(faults), reached })
    }
}

/// Tries needs at the same time, and returns those that fail.
async fn faults_of(needs: Vec<Need>) -> BTreeMap<String, (Kind, Fault)> {
    let attempt = |Need { kind, name, attempt, .. }: Need| async move {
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
        if question.group != self.group() {
            return Ok(Reply::default());
        }
        self.0.heard.lock().insert(question.from, (question.reach, Instant::now()));
        if let Some(sibling) = question.aside {
            let mut siblings = self.0.siblings.lock();
            siblings.retain(|_, (_, asked)| asked.elapsed() < CALL_COUNTS_FOR);
            siblings.insert(sibling.id.clone(), (sibling, Instant::now()));
        }
        let reach = self.try_for_sibling(&question.needs).await;
        Ok(Reply { reach, needs: self.0.faults.lock().keys().cloned().collect() })
    }
}
