//! The built-in alerts: one for each outage that rules lack data from, and one for results that are not stored.

use crate::client::missing_input::{BUCKET, MISSED, MissingInput, QUERY_SERVICE, RESULTS};
use crate::clock::{duration, now};
use crate::group::Shared;
use crate::notifier::active::AlertOrigin;
use crate::status::{Board, Health, INCOMPLETE};
use farview_model::Labels;
use farview_proto::thanos::rules_client::RulesClient;
use farview_proto::thanos::{RulesRequest, rules_response};
use farview_rules::Notification;
use farview_shards::{Members, Sibling};
use farview_storeapi::SenderInfo;
use farview_storeapi::federated::group_from_proto;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const NAME: &str = "FarviewRuleDataMissing";
const NOT_STORED: &str = "FarviewRuleResultsNotStored";
/// The expression in the link of both alerts.
const QUERY: &str = "farview_rule_incomplete_rules";
/// The components that have the data of many label sets. All their endpoints count as one source.
const SHARED: [&str; 2] = ["receive", "store"];
/// Maximum number of groups, of rules and of descriptions in an annotation.
const MAX_NAMES: usize = 10;
/// Minimum time for which a process sees an outage itself before it sends the alert, in ms.
const MIN_WAIT: i64 = 15_000;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const SIBLING_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct MissingSources {
    pub(crate) shared: Arc<Shared>,
    pub(crate) board: watch::Receiver<Arc<Board>>,
    pub(crate) members: Arc<Members>,
    /// `--farview.missing-data-for`, in ms.
    pub(crate) missing_for: i64,
    /// `--farview.missing-data-label`
    pub(crate) labels: Labels,
}

/// The effect of one missing source.
#[derive(Default)]
struct Outage {
    /// In ms.
    since: i64,
    /// The time since which it is missing, if that was before the start of this process. In ms.
    inherited_since: Option<i64>,
    /// The time at which its alert was last sent, in ms.
    sent_at: Option<i64>,
    /// Whether its own source is missing, and not only what follows from it.
    has_cause: bool,
    /// The time up to which all of its senders have delivered, in ms.
    delivered_until: Option<i64>,
    /// The smallest delay of its senders since the end of the cause, and the time at which they had it. In ms.
    recovery: Option<(i64, i64)>,
    /// Whether late senders belong to it, because they may be sending its backlog.
    has_backlog: bool,
    groups: BTreeSet<String>,
    rules: BTreeSet<String>,
    /// One for each endpoint, by its [`MissingInput::mark`].
    texts: BTreeMap<String, String>,
}

/// A rule of another member that lacks data: its group, its name and its error.
type Lacking = (String, String, String);

fn list<'a>(names: impl ExactSizeIterator<Item = &'a String>, separator: &str) -> String {
    let more = names.len().saturating_sub(MAX_NAMES);
    let text = names.take(MAX_NAMES).map(String::as_str).collect::<Vec<_>>().join(separator);
    if more > 0 { format!("{text} and {more} more") } else { text }
}

async fn lacking_rules(sibling: Sibling) -> Result<Vec<Lacking>, tonic::Status> {
    let mut client = RulesClient::new(sibling.channel).max_decoding_message_size(usize::MAX);
    let mut stream = client.rules(RulesRequest::default()).await?.into_inner();
    let mut found = Vec::new();
    while let Some(message) = stream.message().await? {
        let Some(rules_response::Result::Group(group)) = message.result else { continue };
        let group = group_from_proto(group);
        let rules = group.rules.into_iter().filter(|rule| rule.last_error.starts_with(INCOMPLETE));
        found.extend(rules.map(|rule| (group.name.clone(), rule.name, rule.last_error)));
    }
    Ok(found)
}

/// Returns the sources that are still missing. A gap keeps all its sources until the last one has returned, so they count only if there are no others.
fn current_sources<'a>(missing_inputs: impl Iterator<Item = &'a MissingInput> + Clone) -> BTreeSet<&'a str> {
    let has_only_gaps = missing_inputs.clone().all(|input| input.is_from_gap || &*input.pattern.source == RESULTS);
    missing_inputs.filter(|input| has_only_gaps || !input.is_from_gap).map(|input| &*input.pattern.source).collect()
}

/// Returns the outage to which a source belongs, of those in `all`. `known` had an alert or a waiting time of their own before.
fn outage_of<'a>(source: &'a str, all: &BTreeSet<&'a str>, known: &BTreeMap<Arc<str>, Outage>) -> &'a str {
    let component = |source: &'a str| source.split(' ').next().unwrap_or(source);
    let cause = [BUCKET, SHARED[0]].into_iter().find(|cause| all.iter().any(|other| component(other) == *cause));
    let own = component(source);
    if SHARED.contains(&own) {
        return cause.filter(|cause| *cause == BUCKET).unwrap_or(own);
    }
    // A store that starts without its bucket has never answered, so its component is unknown.
    if own == "endpoint" && cause == Some(BUCKET) && known.get(source).is_none_or(|own| own.sent_at.is_none()) {
        return BUCKET;
    }
    // Without the bucket or the receivers, no sender can deliver and no result is stored.
    let is_new_sender = |source: &str| source.starts_with(SenderInfo::COMPONENT) && !known.contains_key(source);
    let follows = is_new_sender(source) || [RESULTS, MISSED].contains(&source);
    let ended =
        [BUCKET, SHARED[0]].into_iter().find(|cause| known.get(*cause).is_some_and(|outage| outage.has_backlog));
    let ended = ended.filter(|_| follows && all.iter().any(|other| is_new_sender(other)));
    // The results of another ruler wait for the same sender.
    let sender = all.iter().copied().find(|other| other.starts_with(SenderInfo::COMPONENT));
    let sender = sender.filter(|_| source == RESULTS && known.get(source).is_none_or(|own| own.sent_at.is_none()));
    cause.or(ended).or(sender).filter(|_| follows).unwrap_or(source)
}

/// Gives the sources of one sender one name. It has a further source for each job whose series have their own label `cluster`.
fn sender_names<'a>(missing_inputs: impl Iterator<Item = &'a MissingInput>) -> BTreeMap<&'a str, &'a str> {
    let mut missing_inputs = Vec::from_iter(missing_inputs.filter(|input| input.delivered_until().is_some()));
    missing_inputs
        .sort_by_key(|input| (input.mark(), input.pattern.labels.get("job").is_some(), &input.pattern.source));
    let by_sender = missing_inputs.chunk_by(|a, b| a.mark() == b.mark());
    by_sender.flat_map(|all| all.iter().map(|input| (&*input.pattern.source, &*all[0].pattern.source))).collect()
}

/// Returns whether one of the `current` outages hides whether a source has returned.
fn is_hidden(source: &str, current: &BTreeMap<Arc<str>, Outage>) -> bool {
    current.contains_key(QUERY_SERVICE) || source.starts_with(SenderInfo::COMPONENT) && current.contains_key(SHARED[0])
}

/// Lets an outage of the receivers continue one of the bucket that has just `ended`, and the other way round. Receivers cannot start without
/// their bucket. A pause between the two alerts would let those through that they inhibit.
fn hand_over(ended: &BTreeMap<Arc<str>, Outage>, current: &mut BTreeMap<Arc<str>, Outage>) {
    for [from, to] in [[BUCKET, SHARED[0]], [SHARED[0], BUCKET]] {
        if let Some((before, outage)) = ended.get(from).zip(current.get_mut(to)) {
            outage.since = outage.since.min(before.since);
        }
    }
}

/// Lets the waiting time of an outage go on across a restart of the query service. That hides the source, and then knows only its address.
fn continue_waiting(ended: &BTreeMap<Arc<str>, Outage>, current: &mut BTreeMap<Arc<str>, Outage>) {
    let is_unidentified = |source: &str| source == QUERY_SERVICE || source.starts_with("endpoint ");
    for (from, before) in ended.iter().filter(|(_, before)| before.sent_at.is_none()) {
        for (to, outage) in current.iter_mut().filter(|(to, _)| ![RESULTS, MISSED].contains(&&***to)) {
            if is_unidentified(from) || is_unidentified(to) {
                outage.since = outage.since.min(before.since);
            }
        }
    }
}

impl Outage {
    /// Continues the state of the last check. Its alert inhibits others, so it ends if the senders do not catch up for the time `patience`.
    /// Times are in ms.
    fn continue_from(&mut self, before: &Self, now: i64, patience: i64) {
        self.since = before.since;
        self.sent_at = before.sent_at;
        let current = self.delivered_until.filter(|_| !self.has_cause).map(|time| (now.saturating_sub(time), now));
        self.recovery = current.map(|current| before.recovery.map_or(current, |best| best.min(current)));
        self.has_backlog = self.sent_at.is_some() && self.recovery.is_none_or(|(_, time)| now - time < patience);
    }

    /// Adds the rules of other members that lack the same source. Returns whether there are any.
    fn add_others(&mut self, others: &[Lacking]) -> bool {
        let same: Vec<_> =
            others.iter().filter(|(.., error)| self.texts.keys().any(|mark| error.contains(mark))).collect();
        self.groups.extend(same.iter().map(|(group, ..)| group.clone()));
        self.rules.extend(same.iter().map(|(_, rule, _)| rule.clone()));
        !same.is_empty()
    }
}

impl MissingSources {
    /// Does not return, unless the alert is disabled.
    pub(crate) async fn run(self) {
        if self.missing_for == 0 {
            return;
        }
        let has_pending_outage = AtomicBool::new(false);
        tokio::join!(
            self.watch_sources(&has_pending_outage),
            self.watch_destinations(),
            self.keep_previous(NAME, || has_pending_outage.load(Ordering::Relaxed)),
            self.keep_previous(NOT_STORED, || {
                let since = self.shared.output.problems().iter().map(|(_, problem)| problem.since).min();
                since.is_some_and(|since| now() - since < self.missing_for)
            }),
        );
    }

    /// Keeps the alerts of a previous process from [expiring](super::expiring) while this one waits to send its own.
    async fn keep_previous(&self, name: &str, is_pending: impl Fn() -> bool) {
        let period = self.shared.resend_delay.max(1_000);
        let notifier = &self.shared.notifier;
        let origin = [AlertOrigin { name: self.labels.get("alertname").unwrap_or(name), query: QUERY }];
        loop {
            sleep(CHECK_INTERVAL).await;
            if is_pending() {
                let active = notifier.active_alerts(&origin).await.into_values().flatten();
                notifier.extend(active.map(|(_, alert)| alert).filter(|alert| alert.is_expiring(period)), period);
                sleep(duration(period / 3)).await;
            }
        }
    }

    async fn watch_destinations(&self) {
        let period = self.shared.resend_delay.max(1_000);
        let mut sent: Option<(i64, Notification)> = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let now = now();
            let problems = self.shared.output.problems();
            let oldest = problems.iter().min_by_key(|(_, problem)| problem.since);
            let Some((destination, problem)) = oldest.filter(|(_, problem)| now - problem.since >= self.missing_for)
            else {
                if let Some((_, alert)) = sent.take() {
                    self.send(Notification { ends_at: now, resolved: true, ..alert }, period);
                }
                continue;
            };
            if sent.as_ref().is_none_or(|(time, _)| now - time >= period) {
                let description =
                    format!("The results of rules wait in memory. Destination {destination}: {}", problem.error);
                let annotations =
                    [("summary", "The results of rules are not stored".to_owned()), ("description", description)];
                let alert = Notification {
                    labels: Labels::from_pairs([("alertname", NOT_STORED), ("severity", "warning")]).with(&self.labels),
                    annotations: annotations.into_iter().map(|(name, text)| (name.to_owned(), text)).collect(),
                    starts_at: sent.map_or(now, |(_, before)| before.starts_at),
                    ends_at: 0,
                    resolved: false,
                };
                self.send(alert.clone(), period);
                sent = Some((now, alert));
            }
        }
    }

    async fn watch_sources(&self, has_pending_outage: &AtomicBool) {
        let period = self.shared.resend_delay.max(1_000);
        let mut known = BTreeMap::<Arc<str>, Outage>::new();
        loop {
            sleep(CHECK_INTERVAL).await;
            let now = now();
            let mut current = self.outages(&known);
            for (source, outage) in &mut current {
                outage.since =
                    outage.inherited_since.map_or(now, |since| since.max(now + MIN_WAIT - self.missing_for).min(now));
                if let Some(before) = known.remove(source) {
                    outage.continue_from(&before, now, self.missing_for);
                }
            }
            hand_over(&known, &mut current);
            continue_waiting(&known, &mut current);
            known.retain(|_, ended| ended.sent_at.is_some());
            let hidden = Vec::from_iter(known.extract_if(.., |source, _| is_hidden(source, &current)));
            current.extend(hidden);
            let is_due = |outage: &Outage| {
                outage.sent_at.map_or(now - outage.since >= self.missing_for, |sent| now - sent >= period)
            };
            let others =
                if known.is_empty() && !current.values().any(is_due) { Vec::new() } else { self.others().await };
            for (source, outage) in current.iter_mut().filter(|(_, outage)| is_due(outage)) {
                outage.add_others(&others);
                let alert = self.alert(source, outage);
                if outage.sent_at.replace(now).is_none() {
                    tracing::warn!("{}", alert.annotations["description"]);
                }
                self.send(alert, period);
            }
            has_pending_outage.store(current.values().any(|outage| outage.sent_at.is_none()), Ordering::Relaxed);
            // The last member that lacks the source resolves its alert.
            for (source, mut ended) in std::mem::replace(&mut known, current) {
                if !ended.add_others(&others) {
                    self.send(Notification { ends_at: now, resolved: true, ..self.alert(&source, &ended) }, period);
                }
            }
        }
    }

    fn send(&self, alert: Notification, period: i64) {
        self.shared.notifier.push(vec![alert], QUERY, period);
    }

    fn outages(&self, known: &BTreeMap<Arc<str>, Outage>) -> BTreeMap<Arc<str>, Outage> {
        let board = Arc::clone(&self.board.borrow());
        let lacking = board.book.rules.iter().zip(&board.rules).filter_map(|(entry, status)| {
            let Health::Incomplete(cause) = status.as_ref()?.lock().health.clone() else { return None };
            Some((entry, cause))
        });
        let lacking = Vec::from_iter(lacking);
        let sources = current_sources(lacking.iter().flat_map(|(_, cause)| &cause.missing_inputs));
        let senders = sender_names(lacking.iter().flat_map(|(_, cause)| &cause.missing_inputs));
        let mut outages = BTreeMap::<_, Outage>::new();
        for (entry, cause) in &lacking {
            for input @ MissingInput { pattern, text, .. } in
                cause.missing_inputs.iter().filter(|input| sources.contains(&*input.pattern.source))
            {
                let source = senders.get(&*pattern.source).copied().unwrap_or(&pattern.source);
                let outage = outages.entry(outage_of(source, &sources, known).into()).or_default();
                let is_sender = source.starts_with(SenderInfo::COMPONENT);
                outage.has_cause |= !is_sender && ![RESULTS, MISSED].contains(&source);
                outage.delivered_until =
                    input.delivered_until().filter(|_| is_sender).into_iter().chain(outage.delivered_until).min();
                outage.groups.insert(board.book.groups[entry.group].group.name.clone());
                let history = &self.shared.history;
                let is_of_rules = history.is_own(input) || input.waiting_metric().is_some();
                let since = input.endpoint.as_ref().map(|data| data.since).filter(|_| !is_of_rules);
                outage.inherited_since =
                    outage.inherited_since.or(since.filter(|since| *since < history.earlier.started));
                outage.rules.insert(entry.rule.name.clone());
                outage.texts.entry(input.mark().to_owned()).or_insert_with(|| text.clone());
            }
        }
        outages
    }

    async fn others(&self) -> Vec<Lacking> {
        let asked = self.members.siblings().into_iter().map(|sibling| timeout(SIBLING_TIMEOUT, lacking_rules(sibling)));
        join_all(asked).await.into_iter().flatten().flatten().flatten().collect()
    }

    fn alert(&self, source: &str, outage: &Outage) -> Notification {
        let groups = list(outage.groups.iter(), ", ");
        let missing = list(outage.texts.values(), "; ");
        let annotations = [
            ("summary", format!("Rules lack data from: {source}")),
            ("description", format!("Rules of these groups lack data: {groups}. Missing: {missing}")),
            ("groups", groups),
            ("rules", list(outage.rules.iter(), ", ")),
            ("missing", missing),
        ];
        Notification {
            labels: Labels::from_pairs([("alertname", NAME), ("severity", "warning"), ("source", source)])
                .with(&self.labels),
            annotations: annotations.into_iter().map(|(name, text)| (name.to_owned(), text)).collect(),
            starts_at: outage.since.saturating_add(self.missing_for),
            ends_at: 0,
            resolved: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sources_that_one_fault_takes_away_are_one_outage() {
        let known = BTreeMap::from([("sender {cluster=\"old\"}".into(), Outage::default())]);
        let outages = |sources: &[&'static str]| {
            let all = sources.iter().copied().collect();
            BTreeSet::from_iter(sources.iter().map(|source| outage_of(source, &all, &known)))
        };
        let receivers = ["receive a:1", "receive {tenant_id=\"a\"}", "sender {cluster=\"west\"}", RESULTS];
        assert_eq!(outages(&receivers), ["receive"].into());
        assert_eq!(outages(&[&receivers[..], &[BUCKET, "store a:2"]].concat()), [BUCKET].into());
        let others = [BUCKET, "sender {cluster=\"old\"}", "sidecar {cluster=\"east\"}"];
        assert_eq!(outages(&others), others.into());
        assert_eq!(outages(&[BUCKET, "endpoint a:3"]), [BUCKET].into());
    }

    #[test]
    fn a_source_that_has_returned_is_no_outage_while_its_gap_waits_for_another_one() {
        let gap = MissingInput { is_from_gap: true, ..MissingInput::of("receive", "") };
        let missing_inputs = [gap, MissingInput::of("sender", "")];
        assert_eq!(current_sources(missing_inputs.iter()), ["sender"].into());
        assert_eq!(current_sources(missing_inputs[..1].iter()), ["receive"].into());
    }

    #[test]
    fn an_outage_goes_on_while_another_one_hides_its_source() {
        let hidden = |cause: &str| {
            let current = BTreeMap::from([(cause.into(), Outage::default())]);
            ["sender {cluster=\"west\"}", "sidecar {cluster=\"east\"}"].map(|source| is_hidden(source, &current))
        };
        assert_eq!([QUERY_SERVICE, "receive", BUCKET].map(hidden), [[true, true], [true, false], [false, false]]);
    }

    #[test]
    fn the_waiting_time_goes_on_across_a_restart_of_the_query_service() {
        let since = |from: &str, to: &str| {
            let ended = BTreeMap::from([(from.into(), Outage { since: 1, ..Outage::default() })]);
            let mut current = BTreeMap::from([(to.into(), Outage { since: 2, ..Outage::default() })]);
            continue_waiting(&ended, &mut current);
            current[to].since
        };
        for (from, to) in [("receive", QUERY_SERVICE), (QUERY_SERVICE, "receive"), ("receive", "endpoint a:1")] {
            assert_eq!(since(from, to), 1, "{from} to {to}");
        }
        assert_eq!([since("receive", "store"), since(QUERY_SERVICE, RESULTS)], [2, 2]);
    }

    #[test]
    fn an_outage_goes_on_while_its_senders_catch_up() {
        let sender = "sender {cluster=\"west\"}";
        let mut known = BTreeMap::from([(BUCKET.into(), Outage { sent_at: Some(0), ..Outage::default() })]);
        for (now, delivered, expected) in [(600, 0, BUCKET), (700, 200, BUCKET), (800, 200, BUCKET), (900, 250, sender)]
        {
            let mut outage = Outage { delivered_until: Some(delivered), ..Outage::default() };
            outage.continue_from(&known[BUCKET], now, 120);
            known.insert(BUCKET.into(), outage);
            assert_eq!(outage_of(sender, &[sender].into(), &known), expected, "{now}");
            assert_eq!(outage_of(RESULTS, &[RESULTS].into(), &known), RESULTS);
        }
    }

    #[test]
    fn receivers_that_stop_without_their_bucket_continue_its_outage() {
        let since = |source: &str, since| (source.into(), Outage { since, ..Outage::default() });
        let mut current = BTreeMap::from([since("receive", 500), since("store", 500)]);
        hand_over(&BTreeMap::from([since(BUCKET, 100)]), &mut current);
        assert_eq!([current["receive"].since, current["store"].since], [100, 500]);
    }
}
