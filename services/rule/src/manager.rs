//! Runs the groups that belong to this member, and starts them again when the rules or the members change.

pub(crate) mod expiring;
mod files;
pub(crate) mod heartbeat;
pub(crate) mod missing;
mod resend;

pub(crate) use files::RuleFiles;

use crate::book::{Book, GroupEntry};
use crate::clock::{duration, now};
use crate::group::{GroupRun, RuleRun, Scope, Shared};
use crate::plan;
use crate::results::history::written_names;
use crate::status::{Board, Files, Health};
use farview_bootstrap::CancellationToken;
use farview_host::blocking;
use farview_member::Membership;
use farview_model::{Labels, Slots};
use farview_rules::{Rule, Sample};
use farview_shards::Sibling;
use farview_storeapi::fingerprints::hash;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

/// The members and the alerts are checked this many times in the interval of the fastest group.
const CHECKS_PER_INTERVAL: i64 = 20;
/// The shortest and the longest time between two checks, in ms.
const CHECK_DELAYS: (i64, i64) = (250, 1_000);
/// Interval at which the files are read. A change is loaded when it has lasted this long, because a file may be half written.
const FILE_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum time for sending the last results and alerts at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// A request to reload the files, with the channel for its result.
pub(crate) type Reload = oneshot::Sender<Result<(), String>>;

/// A rule that is not running.
struct Stopped {
    run: RuleRun,
    group: String,
    /// If the rule does not return, its series get stale markers. These are their time, and the time at which they are written, in ms.
    stale_at: (i64, i64),
}

pub(crate) struct Manager {
    shared: Arc<Shared>,
    files: Arc<RuleFiles>,
    membership: Membership,
    files_status: watch::Sender<Files>,
    book: Arc<Book>,
    /// The fingerprint of the files at the last attempt to load them.
    loaded: u64,
    /// The names of the other members that work, and the slots of the groups of this member unless it has stepped aside.
    division: Option<(Vec<String>, Slots)>,
    board: watch::Sender<Arc<Board>>,
    tasks: JoinSet<GroupRun>,
    stop_tasks: CancellationToken,
    stopped: Vec<Stopped>,
}

/// Rules with the same identity continue each other's state, as in Prometheus, but also in another group or file.
fn identity(rule: &Rule) -> (&str, &BTreeMap<String, String>, bool) {
    (&rule.name, &rule.labels, rule.alerting.is_some())
}

/// Returns the labels of the member that has run longest, unless one does not tell. `own` are the start and the labels of this one.
///
/// Only members with these labels evaluate groups. Two members can both evaluate the time at which a group moves between them, and with
/// different labels, their results would count twice.
fn labels_in_use(own: (i64, &Labels), others: &[Sibling]) -> Option<Labels> {
    let mut oldest = own;
    for other in others {
        let rules = other.shards.rules.as_ref().filter(|rules| rules.started > 0)?;
        oldest = oldest.min((rules.started, &rules.labels));
    }
    Some(oldest.1.clone())
}

impl Manager {
    /// Loads the rules.
    pub(crate) async fn new(shared: Arc<Shared>, files: RuleFiles, membership: Membership) -> anyhow::Result<Self> {
        let mut this = Self {
            shared,
            files: Arc::new(files),
            membership,
            files_status: watch::Sender::default(),
            book: Arc::default(),
            loaded: 0,
            division: None,
            board: watch::Sender::default(),
            tasks: JoinSet::new(),
            stop_tasks: CancellationToken::new(),
            stopped: Vec::new(),
        };
        this.load().await.map_err(anyhow::Error::msg)?;
        let groups = vec![None; this.book.groups.len()];
        let rules = vec![None; this.book.rules.len()];
        this.board.send_replace(Arc::new(Board { book: Arc::clone(&this.book), groups, rules }));
        Ok(this)
    }

    pub(crate) fn board(&self) -> watch::Receiver<Arc<Board>> {
        self.board.subscribe()
    }

    pub(crate) fn files_status(&self) -> watch::Receiver<Files> {
        self.files_status.subscribe()
    }

    pub(crate) async fn run(
        mut self,
        mut reloads: mpsc::Receiver<Reload>,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let mut next_check = Instant::now();
        let mut polls = interval(FILE_INTERVAL);
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut seen = self.loaded;
        loop {
            tokio::select! {
                () = stop.cancelled() => break,
                Some(ended) = self.tasks.join_next() => drop(ended?),
                Some(reply) = reloads.recv() => drop(reply.send(self.reload().await?)),
                () = sleep_until(next_check) => {
                    self.check().await?;
                    next_check = Instant::now() + self.check_delay();
                }
                _ = polls.tick() => {
                    self.save_alerts().await;
                    let files = Arc::clone(&self.files);
                    let current = blocking(move || files.fingerprint()).await;
                    if std::mem::replace(&mut seen, current) == current && current != self.loaded {
                        drop(self.reload().await?);
                    }
                }
            }
        }
        self.end_tasks().await?.iter_mut().for_each(GroupRun::shut_down);
        self.save_alerts().await;
        let drained = async { tokio::join!(self.shared.output.drain(), self.shared.notifier.drain()) };
        if timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            tracing::warn!("some results or alerts were not sent before the shutdown");
        }
        Ok(())
    }

    async fn save_alerts(&self) {
        let shared = Arc::clone(&self.shared);
        let board = Arc::clone(&self.board.borrow());
        blocking(move || shared.checkpoint.write(&board)).await;
    }

    fn check_delay(&self) -> Duration {
        let fastest =
            self.book.groups.iter().map(|group| group.schedule.interval).min().filter(|_| self.division.is_some());
        duration((fastest.unwrap_or(0) / CHECKS_PER_INTERVAL).clamp(CHECK_DELAYS.0, CHECK_DELAYS.1))
    }

    async fn load(&mut self) -> Result<(), String> {
        let files = Arc::clone(&self.files);
        let metrics = &self.shared.metrics;
        let book = Arc::clone(&self.book);
        let (loaded, unmatched);
        (self.loaded, unmatched, loaded) =
            blocking(move || (files.fingerprint(), files.unmatched(), files.load())).await;
        self.files_status.send_replace(Files { unmatched, error: loaded.as_ref().err().cloned() });
        metrics.reload_successful.set(loaded.is_ok().into());
        let loaded = loaded?;
        metrics.reload_time.set(now() / 1_000);
        metrics.loaded_rules.clear();
        for GroupEntry { group, strategy, .. } in &loaded.groups {
            let labels = [("file", &*group.file), ("group", &group.name), ("strategy", strategy.name())];
            metrics.loaded_rules.get_or_create(&labels.map(|(n, v)| (n, v.to_owned()))).set(group.rules.len() as i64);
        }
        if !loaded.groups.iter().map(|entry| &entry.group).eq(book.groups.iter().map(|entry| &entry.group)) {
            self.book = Arc::new(loaded);
        }
        Ok(())
    }

    /// The inner error describes invalid files. The previous rules then stay in use.
    async fn reload(&mut self) -> anyhow::Result<Result<(), String>> {
        let loaded = self.load().await;
        if let Err(error) = &loaded {
            tracing::error!(error, "the rule files are invalid, keeping the previous rules");
        }
        self.check().await?;
        Ok(loaded)
    }

    async fn check(&mut self) -> anyhow::Result<()> {
        // Until the others have been contacted, this member would take all groups.
        if self.membership.shards.held().borrow().is_none() && self.shared.history.journal_error().is_none() {
            return Ok(());
        }
        let siblings = self.membership.members.siblings();
        self.shared.metrics.members.set(siblings.len() as i64 + 1);
        let Shared { history, external, .. } = &*self.shared;
        siblings
            .iter()
            .flat_map(|other| &other.shards.rules)
            .for_each(|rules| history.earlier.add_member(external, rules));
        let mut working = Vec::from_iter(siblings.into_iter().filter(|other| !other.shards.is_leaving));
        let is_aside = self.membership.step_aside.is_aside() && !working.is_empty();
        let in_use = labels_in_use((history.earlier.started, external), &working);
        let is_in_use = |labels: &Labels| in_use.as_ref().is_none_or(|in_use| in_use == labels);
        working.retain(|other| other.shards.rules.iter().all(|rules| is_in_use(&rules.labels)));
        let mut others: Vec<String> = working.into_iter().map(|other| other.name).collect();
        others.sort_unstable();
        let own = match self.division.take() {
            Some((known, slots)) if known == others => slots,
            _ => {
                let name = self.membership.shards.info().member;
                Slots::owned_by(&name, others.iter().map(String::as_str), 1)
            }
        };
        self.division = Some((others, own));
        let slots = if is_aside || !is_in_use(external) { Slots::NONE } else { own };
        if is_aside && self.board.borrow().own_groups().next().is_none() {
            self.shared.notifier.clear();
        }
        let board = Arc::clone(&self.board.borrow());
        let is_current = |(group, running): (&GroupEntry, &Option<_>)| slots.contains(group.slot) == running.is_some();
        if !Arc::ptr_eq(&board.book, &self.book) || !self.book.groups.iter().zip(&board.groups).all(is_current) {
            self.stop_groups().await?;
            self.start_groups(slots);
        }
        let now = now();
        for Stopped { run, stale_at: (t, _), .. } in self.stopped.extract_if(.., |stopped| stopped.stale_at.1 <= now) {
            self.shared
                .output
                .push(run.state.series().iter().map(|labels| Sample::stale(labels.clone(), t)).collect(), true);
        }
        let board = Arc::clone(&self.board.borrow());
        let incomplete =
            board.rules.iter().flatten().filter(|rule| matches!(rule.lock().health, Health::Incomplete(_)));
        self.shared.metrics.incomplete_rules.set(incomplete.count() as i64);
        resend::resend(&self.shared, &board, now).await;
        Ok(())
    }

    async fn end_tasks(&mut self) -> anyhow::Result<Vec<GroupRun>> {
        std::mem::take(&mut self.stop_tasks).cancel();
        let mut ended = Vec::new();
        while let Some(group) = self.tasks.join_next().await {
            ended.push(group?);
        }
        ended.sort_by_key(|group| group.scope.number);
        Ok(ended)
    }

    async fn stop_groups(&mut self) -> anyhow::Result<()> {
        for GroupRun { scope, rules, .. } in self.end_tasks().await? {
            let group = &scope.board.book.groups[scope.number];
            for run in rules {
                let next = group.schedule.next(run.cursor().unwrap_or_else(now));
                // As in Prometheus, a rule has two intervals to return under another name or in another file.
                let stale_at = (next - group.query_offset, next.saturating_add(group.schedule.interval).max(now()));
                self.stopped.push(Stopped { run, group: group.id.clone(), stale_at });
            }
        }
        Ok(())
    }

    /// Returns for each rule of the book the stopped rule that it continues.
    fn take_predecessors(&mut self) -> Vec<Option<RuleRun>> {
        let rules: Vec<Arc<Rule>> = self.stopped.iter().map(|stopped| Arc::clone(stopped.run.state.rule())).collect();
        let mut candidates: HashMap<_, Vec<usize>> = HashMap::new();
        rules.iter().enumerate().for_each(|(at, rule)| candidates.entry(identity(rule)).or_default().push(at));
        let mut stopped: Vec<Option<Stopped>> = self.stopped.drain(..).map(Some).collect();
        let mut found: Vec<Option<RuleRun>> = self.book.rules.iter().map(|_| None).collect();
        // Generated rules often differ only in their expressions, so the best matches are made first.
        for (needs_group, needs_query) in [(true, true), (false, true), (true, false), (false, false)] {
            for (entry, found) in self.book.rules.iter().zip(&mut found).filter(|(_, found)| found.is_none()) {
                let Some(candidates) = candidates.get_mut(&identity(&entry.rule)) else { continue };
                let fits = |at: &usize| {
                    let is_in_group = |old: &Stopped| old.group == self.book.groups[entry.group].id;
                    (!needs_query || rules[*at].query == entry.rule.query)
                        && (!needs_group || stopped[*at].as_ref().is_some_and(is_in_group))
                };
                let at = candidates.iter().position(fits).map(|position| candidates.remove(position));
                *found = at.and_then(|at| stopped[at].take()).map(|old| old.run);
            }
        }
        self.stopped = stopped.into_iter().flatten().collect();
        found
    }

    /// Hands the series of each remaining stopped rule to a rule with the same name, preferably a new one in the same group. An alerting
    /// rule that lacks data may also go on as a new one with the same expression.
    fn replace_namesakes(&mut self, runs: &mut [Option<RuleRun>]) {
        let book = &self.book;
        let mut by_name: HashMap<&str, Vec<usize>> = HashMap::new();
        let own = book.rules.iter().enumerate().filter(|(at, _)| !self.stopped.is_empty() && runs[*at].is_some());
        own.for_each(|(at, entry)| by_name.entry(&entry.rule.name).or_default().push(at));
        self.stopped.retain_mut(|old| {
            let namesakes = by_name.get(old.run.state.rule().name.as_str()).into_iter().flatten().copied();
            let rank = |at: &usize| {
                (
                    book.groups[book.rules[*at].group].id != old.group,
                    runs[*at].as_ref().is_some_and(|run| run.cursor().is_some()),
                )
            };
            let is_renamed = |run: &RuleRun| run.cursor().is_none() && old.run.may_be_renamed_to(run.state.rule());
            let renamed = || runs.iter().position(|run| run.as_ref().is_some_and(is_renamed));
            let successor = namesakes.min_by_key(rank).or_else(renamed);
            if let Some(run) = runs[successor.unwrap_or(0)..].iter_mut().flatten().next() {
                run.adopt_holds(&mut old.run);
            }
            successor.and_then(|at| runs[at].as_mut()).map(|run| run.replace(&old.run)).is_none()
        });
    }

    fn start_groups(&mut self, slots: Slots) {
        let book = Arc::clone(&self.book);
        // The state of a rule that another member takes over is dropped. That member reads it from the results.
        let runs = self.take_predecessors().into_iter().zip(&book.rules).enumerate().map(|(number, (old, entry))| {
            if !slots.contains(book.groups[entry.group].slot) {
                return None;
            }
            let mut run = old
                .unwrap_or_else(|| RuleRun::new(Arc::clone(&entry.rule)))
                .continue_as(&entry.rule, &self.shared.external)?;
            run.number = number;
            Some(run)
        });
        let mut runs: Vec<Option<RuleRun>> = runs.collect();
        self.replace_namesakes(&mut runs);
        let split = |(number, run): (usize, &Option<RuleRun>)| {
            (book.circle(number), book.rules[number].split.clone().filter(|_| run.is_some()))
        };
        let plans = plan::plan(&runs.iter().enumerate().map(split).collect::<Vec<_>>());
        for (run, plan) in runs.iter_mut().zip(plans) {
            if let Some(run) = run {
                run.plan = plan;
            }
        }
        let before = Arc::clone(&self.board.borrow());
        let attempts: HashMap<&str, _> =
            before.book.groups.iter().zip(&before.groups).map(|(group, attempt)| (&*group.id, attempt)).collect();
        let attempt = |id: &str| attempts.get(id).copied().cloned().flatten().unwrap_or_default();
        let board = Arc::new(Board {
            groups: book.groups.iter().map(|group| slots.contains(group.slot).then(|| attempt(&group.id))).collect(),
            rules: runs.iter().map(|run| run.as_ref().map(|run| Arc::clone(&run.status))).collect(),
            book: Arc::clone(&book),
        });
        let client = &self.shared.client;
        let rule_names = book.rules.iter().map(|entry| &*entry.stored.name);
        *client.written.lock() = written_names(&board).into_iter().chain(rule_names).map(str::to_owned).collect();
        // Query services have the previous announcement for some seconds.
        let loaded = before.book.rules.iter().chain(&book.rules);
        *client.writers.lock() = loaded.map(|entry| entry.writer).collect();
        let rules_id = book.rules.iter().map(|entry| entry.writer.into()).fold(book.expressions, u64::wrapping_add);
        client.rules_id.store(rules_id, Ordering::Relaxed);
        client.metrics.store(hash(([&client.ruler], Vec::from_iter(written_names(&board)))), Ordering::Relaxed);
        let metrics = &self.shared.metrics;
        metrics.forget(
            before.own_groups().map(|at| &before.book.groups[at]),
            board.own_groups().map(|at| &book.groups[at]),
        );
        for number in board.own_groups() {
            let group = &book.groups[number];
            let scope = Scope::new(Arc::clone(&self.shared), Arc::clone(&board), number);
            let rules = runs[group.rules.clone()].iter_mut().filter_map(Option::take).collect();
            let mut group = GroupRun::new(scope, rules);
            let stop = self.stop_tasks.clone();
            self.tasks.spawn(async move {
                stop.run_until_cancelled(group.run()).await;
                group
            });
        }
        tracing::info!(own = self.tasks.len(), all = book.groups.len(), "evaluating groups");
        self.board.send_replace(board);
    }
}
