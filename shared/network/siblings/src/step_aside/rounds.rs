//! Compares a member with its siblings at regular times, and carries out the decision.

use super::decision::{Decision, Reach, Reason};
use super::question::{self, Question};
use super::{CALL_COUNTS_FOR, StepAside};
use crate::need::Kind;
use farview_bootstrap::Process;
use farview_channels::{FanOut, Peer, ServicePeers};
use farview_facts::SteppedAside;
use farview_model::time::unix_millis;
use farview_shards::Shards;
use farview_storeapi::EndpointInfo;
use farview_telemetry::Latch;
use futures::future::join_all;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// Minimum time between the starts of two rounds.
const INTERVAL: Duration = Duration::from_secs(3);
/// Timeout of a question to a sibling, which includes its attempts.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(7);
/// Time after which a load balancer has removed a member that is not ready. A gRPC client that reconnects earlier may reach it again.
const BALANCER_DELAY: Duration = Duration::from_secs(20);
/// Replaces [`CALL_COUNTS_FOR`] in a member without slots. It leaves its DNS name when it is not ready, so its siblings stop calling it.
const UNLISTED_FOR: Duration = Duration::from_secs(300);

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

pub(super) struct Rounds {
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
    /// The needs that siblings could not reach in the last round.
    faults_of_siblings: BTreeSet<String>,
    /// The times of the last replies, by instance ID.
    replied: BTreeMap<String, Instant>,
}

impl Rounds {
    pub(super) fn new(
        member: StepAside,
        peers: &ServicePeers,
        instance_id: &str,
        shards: Option<Shards>,
        process: &Process,
    ) -> Self {
        let identity = process.facts.identity();
        let this = Self {
            member,
            peers: peers.watch(),
            instance_id: instance_id.to_owned(),
            identity: SteppedAside { id: identity.id.clone(), host: identity.host.clone(), ..SteppedAside::default() },
            http: process.readiness.http_latch("siblings"),
            grpc: process.readiness.latch("gRPC"),
            shards,
            metrics: process.registry.register(Metrics::register),
            decision: Decision::default(),
            aside_since: None,
            faults_of_siblings: BTreeSet::new(),
            replied: BTreeMap::new(),
        };
        this.http.close("this member has not compared itself with them yet");
        this.grpc.open();
        this
    }

    pub(super) async fn run(mut self, mut is_listening: watch::Receiver<bool>) {
        // The service adds its needs while it starts.
        let _ = is_listening.wait_for(|is_listening| *is_listening).await;
        let mut serving = self.member.0.readiness.subscribe_serving();
        let mut is_new = true;
        let mut has_waited = false;
        loop {
            let next = Instant::now() + INTERVAL;
            let has_started = *serving.borrow_and_update();
            let knows_siblings = self.peers.borrow().is_tried();
            self.round(is_new && has_started).await;
            // A refused connection can fail before the first probe of a sibling has ended. The wait is limited, because DNS may never answer.
            let waits = has_started && !knows_siblings && !has_waited && !self.member.0.faults.lock().is_empty();
            has_waited |= waits;
            // A new member that is cut off must never be ready, or a rollout would replace the members that work.
            if is_new && has_started && !waits && !self.decision.is_worse() && self.aside_since.is_none() {
                is_new = false;
                self.http.open();
            }
            tokio::select! {
                () = sleep_until(next) => {}
                _ = serving.changed(), if is_new && !has_started => {}
            }
        }
    }

    async fn round(&mut self, is_new: bool) {
        let (own, offer) =
            tokio::join!(self.member.examine(is_new), self.member.try_for_sibling(&self.faults_of_siblings));
        self.metrics.count(self.member.0.faults.lock().values().map(|(kind, _)| *kind));
        let mut siblings = self.ask(&own, offer).await;
        siblings.extend(self.only_heard());
        match self.decision.update(&own, &siblings, Instant::now()).cloned() {
            Some(reason) => self.step_aside(&reason),
            None => self.come_back(),
        }
    }

    /// Returns the states of the siblings that reply and could take over.
    async fn ask(&mut self, own: &Reach, offer: Option<Reach>) -> Vec<Reach> {
        let question = Question {
            group: self.member.group(),
            from: self.instance_id.clone(),
            needs: own.faults.keys().cloned().collect(),
            reach: offer,
            aside: self.member.0.own.lock().clone(),
        };
        let peers = self.peers.borrow().clone();
        let live = peers.peers().iter().filter_map(Peer::live);
        let mut others = BTreeMap::from_iter(live.map(|live| (live.identity.instance_id.clone(), live.channel)));
        others.remove(&self.instance_id);
        let question = &question;
        let replies = others.into_iter().map(|(id, channel)| async move {
            Some((id, timeout(QUESTION_TIMEOUT, question::ask(channel, question)).await.ok()?.ok()?))
        });
        let replies = join_all(replies).await;
        self.faults_of_siblings.clear();
        let mut siblings = Vec::new();
        for (id, reply) in replies.into_iter().flatten() {
            self.replied.insert(id, Instant::now());
            self.faults_of_siblings.extend(reply.needs);
            siblings.extend(reply.reach);
        }
        siblings
    }

    /// Returns the states of the siblings that call this member, and cannot be called by it.
    fn only_heard(&mut self) -> Vec<Reach> {
        let counts_for = if self.shards.is_some() { CALL_COUNTS_FOR } else { UNLISTED_FOR };
        self.replied.retain(|_, time| time.elapsed() < QUESTION_TIMEOUT + INTERVAL);
        let mut heard = self.member.0.heard.lock();
        heard.retain(|id, (_, time)| time.elapsed() < counts_for && !self.replied.contains_key(id));
        heard.values().filter_map(|(reach, _)| reach.clone()).collect()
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
