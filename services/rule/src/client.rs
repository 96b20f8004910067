//! Sends queries to one of several query services, and finds out whether an answer is complete.

mod grpc;
mod histogram;
mod json;
mod late_backlogs;
mod local;
pub(crate) mod missing_input;
mod number;
mod overlay;
mod silent_agents;

pub(crate) use local::Local;

use crate::client::missing_input::{MissingInput, RESULTS};
use crate::config::QueryFlags;
use crate::servers::Servers;
use farview_channels::{Channel, ServicePeers};
use farview_facts::ruler::{METRICS_HEADER, READY_HEADER};
use farview_host::hedge::hedged;
use farview_httpclient::{describe, root_cause};
use farview_model::number::push_time;
use farview_model::{Labels, Matcher, TimeRange};
use farview_promql::engine::Engine;
use farview_rules::Sample;
use farview_siblings::{Kind, Need};
use farview_storeapi::{Cause, Notice, SenderInfo, attached, notice};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use late_backlogs::LateBacklogs;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use reqwest::header::HeaderValue;
use reqwest::{Method, RequestBuilder, Response, StatusCode};
use silent_agents::SilentAgents;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

/// The numbers of queries by their purpose.
pub(crate) type QueryCounts = Family<[(&'static str, String); 1], Counter>;

/// Time after which a second query service gets a query that the first one has not answered.
const HEDGE_AFTER: Duration = Duration::from_secs(5);
/// Time for which a query service that has failed is tried last.
const AVOID_FOR: Duration = Duration::from_secs(15);
/// Maximum age of the results for which other rulers are asked for corrections, in ms. By default, rulers make up no older times.
const MAX_CORRECTED_AGE: i64 = 36 * 3_600_000;

/// A query. All times are in ms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    pub(crate) text: &'a str,
    /// The purpose, for the metrics.
    pub(crate) kind: &'static str,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// 0 for an instant query.
    pub(crate) step: i64,
    /// 0 for the default of the query service.
    pub(crate) lookback: i64,
    /// The coarsest resolution; `None` for that of an ordinary instant query.
    pub(crate) resolution: Option<i64>,
    /// Maximum size of the answer in bytes, in addition to `--farview.rule-max-answer`.
    pub(crate) max_bytes: usize,
    /// A header, and the name of this ruler as its value. The query service tells the doctor.
    pub(crate) ruler: Option<(&'static str, &'a str)>,
    /// The value of [`attached::PARAMETER`].
    pub(crate) attached: Option<&'a str>,
    /// The value of [`attached::CORRECTIONS`].
    pub(crate) corrections: Option<&'a str>,
    /// The labels of these series that the query service leaves out of its answers. Only the [`overlay`] needs them.
    pub(crate) replica_labels: &'a [String],
    /// The values of [`attached::OF_RULERS`].
    pub(crate) unstored: &'a [String],
    /// The value of [`attached::CORRECTED_FOR`].
    pub(crate) corrected_for: Option<u64>,
    /// Whether the answer has to have the stored results, also if they are known to be wrong.
    pub(crate) is_uncorrected: bool,
    /// Whether the text is a range selector, whose answer has the stored samples.
    pub(crate) is_raw: bool,
}

impl<'a> Query<'a> {
    pub(crate) fn instant(kind: &'static str, text: &'a str, t: i64) -> Self {
        Self {
            text,
            kind,
            start: t,
            end: t,
            step: 0,
            lookback: 0,
            resolution: None,
            max_bytes: usize::MAX,
            ruler: None,
            attached: None,
            corrections: None,
            replica_labels: &[],
            unstored: &[],
            corrected_for: None,
            is_uncorrected: matches!(kind, "probe" | "restore"),
            is_raw: false,
        }
    }

    /// Returns a range query over raw data.
    pub(crate) fn steps(text: &'a str, start: i64, count: usize, step: i64) -> Self {
        Self {
            end: start + (count as i64 - 1) * step,
            step,
            resolution: Some(0),
            ..Self::instant("catch_up", text, start)
        }
    }
}

/// The answer to a query.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) samples: Vec<Sample>,
    /// The missing data. A source for which a replica answers is not missing.
    pub(crate) missing: Vec<MissingInput>,
    /// The senders with a silent agent. Each has the last time that it affects, in ms. The client moves them to
    /// [`Client::silent_agents`].
    pub(crate) silent_agents: Vec<(MissingInput, i64)>,
    /// The times from the last scrape before a late backlog until its arrival, in ms.
    pub(crate) late_backlog: Option<TimeRange>,
    /// The times of [early results](SenderInfo::EARLY_RESULTS), in ms.
    pub(crate) early_results: Option<TimeRange>,
    /// The other warnings and infos.
    pub(crate) notes: Vec<String>,
    pub(crate) is_from_farview: bool,
    /// Whether the query service has said that it is not ready.
    pub(crate) is_from_unready: bool,
    /// Whether the samples were computed with the [attached](Query::attached) series.
    pub(crate) has_used_attached: bool,
    /// Whether histograms were rebuilt from JSON, which lacks some of their fields.
    pub(crate) has_rebuilt_histograms: bool,
    /// Describes a histogram that could not be rebuilt.
    pub(crate) lost_histogram: Option<String>,
}

impl Answer {
    /// Adds a warning. Thanos marks only those of PromQL, so all others may mean missing data. Over gRPC, infos arrive as warnings too.
    ///
    /// `meaning` is set if a query service of Farview has sent the cause of the warning. Otherwise that is read from the text.
    fn add_warning(&mut self, text: String, meaning: Option<&str>, replica_labels: Option<&str>) {
        let mut notice = Notice::parse(&text, crate::clock::now());
        meaning.inspect(|meaning| notice.decode_meaning(meaning));
        // Refused and expired series never arrive, so waiting for them would only stop the rules.
        let is_note = notice.is_info && !notice.is_about_delay()
            || text.starts_with("PromQL ")
            || matches!(notice.cause, Cause::NothingMatched | Cause::Refused)
            || !matches!(notice.cause, Cause::Missing(_)) && farview_model::rollup::is_about_expiry(&text)
            || text.ends_with(" annotations omitted");
        self.add(text, notice, is_note, replica_labels);
    }

    /// Adds an info. Only that about a late sender means missing data.
    fn add_info(&mut self, text: String, meaning: Option<&str>, replica_labels: Option<&str>) {
        let mut notice = Notice::info(&text);
        meaning.inspect(|meaning| notice.decode_meaning(meaning));
        let is_note = !notice.is_about_delay();
        self.add(text, notice, is_note, replica_labels);
    }

    fn add(&mut self, text: String, notice: Notice, is_note: bool, replica_labels: Option<&str>) {
        if !is_note {
            return self.missing.push(MissingInput::new(notice, replica_labels));
        }
        if let Cause::LateBacklog(arrived) = notice.cause {
            let times = TimeRange::new(notice.times.mint, arrived);
            let known =
                if notice::quotes_early_results(&text) { &mut self.early_results } else { &mut self.late_backlog };
            *known = Some(known.map_or(times, |known| known.union(times)));
        }
        self.notes.push(text);
        if matches!(&notice.cause, Cause::Missing(data) if data.component == SenderInfo::COMPONENT) {
            let until = notice.times.maxt;
            self.silent_agents.push((MissingInput::new(notice, replica_labels), until));
        }
    }

    /// Returns the info that the answer may have only a part of a write request.
    pub(crate) fn parts_of_writes(&self) -> Option<&String> {
        self.notes.iter().find(|note| notice::quotes_parts_of_writes(note))
    }

    /// Returns the warning that some of the requested series have expired.
    fn expiry(&self) -> Option<&String> {
        self.notes.iter().find(|note| farview_model::rollup::is_about_expiry(note) && !note.starts_with("PromQL info"))
    }

    pub(crate) fn has_promql_warnings(&self) -> bool {
        self.notes.iter().any(|note| note.starts_with("PromQL warning"))
    }
}

/// The reason why a query has no answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// No query service could answer. A later attempt may succeed.
    Unavailable(String),
    /// The query is invalid for the data, or exceeds a limit.
    Rejected(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Unavailable(text) | Self::Rejected(text)) = self;
        f.write_str(text)
    }
}

fn too_large(limit: usize) -> Failure {
    Failure::Rejected(format!("the answer is larger than {limit} bytes (--farview.rule-max-answer)"))
}

enum Route<'a> {
    Http(&'a Servers),
    Local(&'a Local),
    Grpc { channel: Channel, is_farview: bool },
}

/// A client for all query services.
pub(crate) struct Client {
    http: Vec<Servers>,
    grpc: Option<ServicePeers>,
    pub(crate) local: Option<Local>,
    /// Evaluates the parts of rules that no query service evaluates.
    pub(crate) engine: Arc<Engine>,
    /// The external labels of this ruler. The results of its replicas never count as missing.
    pub(crate) ruler: Labels,
    /// Its gRPC address, if the query service is in the same process.
    pub(crate) address: OnceLock<String>,
    /// The value of [`METRICS_HEADER`]; 0 before the rules are loaded.
    pub(crate) metrics: AtomicU64,
    /// The metrics and alerts that its rules write. It knows itself which of their results wait.
    pub(crate) written: Mutex<BTreeSet<String>>,
    /// The [writers](crate::book::RuleEntry::writer) of its rules.
    pub(crate) writers: Mutex<BTreeSet<u32>>,
    /// A hash of its rules and labels that it shares with its replicas and the other members.
    pub(crate) rules_id: AtomicU64,
    pub(crate) silent_agents: SilentAgents,
    pub(crate) late_backlogs: LateBacklogs,
    method: Method,
    only_prometheus_params: bool,
    timeout: Duration,
    max_bytes: usize,
    turns: Semaphore,
    next: AtomicUsize,
    /// The time of the last failure, by address.
    failed: Mutex<HashMap<String, Instant>>,
    /// Whether a query has failed or was slow since a query service last passed a check.
    has_failed: AtomicBool,
    /// Whether a query service of Farview has given the last answer.
    is_from_farview: AtomicBool,
    /// The last warning that a rule reads expired series, and its time.
    expiry: Mutex<Option<(Instant, String)>>,
    queries: QueryCounts,
}

impl Client {
    pub(crate) fn new(
        http: Vec<Servers>,
        grpc: Option<ServicePeers>,
        engine: Engine,
        flags: &QueryFlags,
        queries: QueryCounts,
    ) -> Self {
        Self {
            http,
            grpc,
            local: None,
            engine: Arc::new(engine),
            ruler: Labels::empty(),
            address: OnceLock::new(),
            metrics: AtomicU64::new(0),
            written: Mutex::default(),
            writers: Mutex::default(),
            rules_id: AtomicU64::new(0),
            silent_agents: SilentAgents::default(),
            late_backlogs: LateBacklogs::default(),
            method: if flags.method == "GET" { Method::GET } else { Method::POST },
            only_prometheus_params: flags.only_prometheus_params,
            timeout: flags.timeout.get(),
            max_bytes: flags.max_answer.as_usize(),
            turns: Semaphore::new(flags.max_queries.get().min(Semaphore::MAX_PERMITS)),
            next: AtomicUsize::new(0),
            failed: Mutex::default(),
            has_failed: AtomicBool::new(false),
            is_from_farview: AtomicBool::new(false),
            expiry: Mutex::default(),
            queries,
        }
    }

    /// Evaluates a query. Partial answers are always requested, because their warnings name what is missing.
    pub(crate) async fn query(&self, query: Query<'_>) -> Result<Answer, Failure> {
        let query = Query { max_bytes: query.max_bytes.min(self.max_bytes), ..query };
        let _turn = self.turns.acquire().await;
        self.queries.get_or_create(&[("kind", query.kind.to_owned())]).inc();
        let limit = self.timeout;
        let answer = timeout(limit, async {
            let answer = self.first_answer(self.routes(true), query).await?;
            let answer = self.with_corrections_of_others(answer, query).await?;
            let answer = self.with_exact_histograms(answer, query).await?;
            Box::pin(self.with_attached(answer, query)).await
        });
        let late = || Failure::Unavailable(format!("no answer within {limit:?} (--farview.rule-query-timeout)"));
        // The future is large, and each group would have room for several.
        let mut answer = Box::pin(answer).await.map_err(|_| late())??;
        let is_own = |input: &MissingInput| {
            input.waiting_rule().is_some_and(|name| self.written.lock().contains(name))
                && input.writer().is_none_or(|writer| self.writers.lock().contains(&writer))
        };
        answer.missing.retain(|input| !input.is_of_replica(&self.ruler) && !is_own(input));
        self.is_from_farview.store(answer.is_from_farview, Ordering::Relaxed);
        self.silent_agents.add(std::mem::take(&mut answer.silent_agents));
        answer.late_backlog.into_iter().for_each(|times| self.late_backlogs.add(times, crate::clock::now()));
        answer.early_results.into_iter().for_each(|times| self.late_backlogs.add_early(times));
        self.late_backlogs.has_answer.notify_one();
        if let Some(text) = answer.expiry().filter(|_| query.kind != "restore") {
            if self.expiry_notice().is_none() {
                tracing::warn!(warning = text, "a rule reads further back than the retention");
            }
            *self.expiry.lock() = Some((Instant::now(), text.clone()));
        }
        Ok(answer)
    }

    /// Repeats a query over gRPC if its answer has histograms from JSON.
    async fn with_exact_histograms(&self, answer: Answer, query: Query<'_>) -> Result<Answer, Failure> {
        let has_grpc = self.grpc.is_some() && (answer.is_from_farview || !query.is_raw);
        if answer.has_rebuilt_histograms && has_grpc && !answer.has_used_attached {
            return self.first_answer(self.routes(false), query).await;
        }
        answer.lost_histogram.clone().map_or(Ok(answer), |text| Err(Failure::Rejected(text)))
    }

    /// Evaluates a query as an [`overlay`] if the query service has ignored its attached series.
    async fn with_attached(&self, mut answer: Answer, query: Query<'_>) -> Result<Answer, Failure> {
        let can_read_ranges = answer.is_from_farview || self.has_http_api();
        let is_needed = query.attached.or(query.corrections).is_some() && query.unstored.is_empty();
        if answer.has_used_attached || !is_needed || !can_read_ranges {
            return Ok(answer);
        }
        let all = [query.attached, query.corrections].into_iter().flatten().map(attached::decode);
        let all = all.collect::<Result<Vec<_>, _>>().map_err(Failure::Rejected)?.concat();
        let missing = Mutex::new(std::mem::take(&mut answer.missing));
        let missing_ref = &missing;
        let read = |overlay::Read { text, start, end, step, is_raw }| async move {
            let plain = Query::instant(query.kind, &text, start);
            let part = Query { end, step, is_raw, resolution: Some(0), max_bytes: query.max_bytes, ..plain };
            self.queries.get_or_create(&[("kind", query.kind.to_owned())]).inc();
            let answer = self.first_answer(self.routes(true), part).await?;
            let answer = self.with_exact_histograms(answer, part).await?;
            let mut known = missing_ref.lock();
            let new = Vec::from_iter(answer.missing.into_iter().filter(|input| !known.contains(input)));
            known.extend(new);
            Ok(answer.samples)
        };
        let result = overlay::evaluate(&self.engine, query, &all, read).await;
        answer.missing = missing.into_inner();
        match result {
            Ok(samples) => {
                answer.samples = samples.unwrap_or(answer.samples);
                answer.has_used_attached = true;
            }
            Err(Failure::Rejected(reason)) => answer.missing.push(MissingInput::of(
                RESULTS,
                format!("the rule reads results that are not stored, and cannot be evaluated with them: {reason}"),
            )),
            Err(unavailable) => return Err(unavailable),
        }
        Ok(answer)
    }

    /// Returns whether answers have the [corrections](Query::corrections) of this ruler. Thanos returns no ranges over gRPC.
    pub(crate) fn can_use_own_corrections(&self) -> bool {
        self.is_from_farview.load(Ordering::Relaxed) || self.has_http_api()
    }

    /// Returns whether the query services take attached series, and add the corrections of other rulers.
    pub(crate) fn takes_attached(&self) -> bool {
        self.is_from_farview.load(Ordering::Relaxed) && self.has_http_api() && !self.only_prometheus_params
    }

    /// Returns whether a query service can be asked in another way than by gRPC.
    fn has_http_api(&self) -> bool {
        !self.http.is_empty() || self.local.is_some()
    }

    /// Repeats a query if other rulers may have corrections of the recorded series in its answer.
    async fn with_corrections_of_others(&self, mut answer: Answer, query: Query<'_>) -> Result<Answer, Failure> {
        let mut wrong = answer.late_backlog.iter().chain(&answer.early_results);
        let is_recent = wrong.any(|times| crate::clock::now() - times.maxt < MAX_CORRECTED_AGE);
        if !is_recent || query.is_uncorrected || !answer.is_from_farview || !self.has_http_api() {
            return Ok(answer);
        }
        let query = Query { corrected_for: Some(self.rules_id.load(Ordering::Relaxed)), ..query };
        let corrected = self.first_answer(self.routes(true), query).await?;
        if corrected.has_used_attached {
            return Ok(corrected);
        }
        answer.missing.extend(corrected.missing);
        Ok(answer)
    }

    /// Returns a message for the doctor if a rule has recently read expired series. The middle of a long range is read once per hour.
    pub(crate) fn expiry_notice(&self) -> Option<String> {
        let (_, text) = self.expiry.lock().clone().filter(|(time, _)| time.elapsed() < Duration::from_mins(70))?;
        Some(format!("a rule reads further back than the retention; shorten its range, or raise the retention: {text}"))
    }

    /// Evaluates a range query, and returns an answer for each step.
    pub(crate) async fn query_steps(&self, query: Query<'_>) -> Result<Vec<Answer>, Failure> {
        let Answer { samples, missing, notes, has_used_attached, is_from_farview, .. } = self.query(query).await?;
        let count = (query.end - query.start) / query.step + 1;
        let mut steps: Vec<_> = (0..count)
            .map(|_| Answer { missing: missing.clone(), has_used_attached, is_from_farview, ..Answer::default() })
            .collect();
        steps.first_mut().into_iter().for_each(|first| first.notes.clone_from(&notes));
        for sample in samples {
            let distance = sample.t.checked_sub(query.start).filter(|distance| distance % query.step == 0);
            let step = distance.and_then(|distance| steps.get_mut(usize::try_from(distance / query.step).ok()?));
            let moved = || Failure::Rejected("the query service has moved the steps of a range query".to_owned());
            step.ok_or_else(moved)?.samples.push(sample);
        }
        Ok(steps)
    }

    /// Sends a trivial query to each query service. Returns their addresses with their errors.
    pub(crate) async fn try_all(&self) -> Vec<(String, Option<String>)> {
        let query = Query::instant("doctor", "vector(1)", crate::clock::now() / 1_000 * 1_000);
        let ask = async |(address, route): (String, Route<'_>)| {
            let answer = timeout(HEDGE_AFTER, self.ask(&address, &route, query)).await;
            let error = answer
                .map_or(Some(format!("no answer within {HEDGE_AFTER:?}")), |answer| Some(answer.err()?.to_string()));
            (address, error)
        };
        let mut asked = Vec::new();
        for route in self.routes(true) {
            asked.push(ask(route));
        }
        join_all(asked).await
    }

    /// Returns the need for a query service. One that works is enough.
    pub(crate) fn need(self: &Arc<Self>) -> Need {
        let is_suspect = self.has_failed.load(Ordering::Relaxed);
        let this = Arc::clone(self);
        Need::new(Kind::QueryService, "a query service", is_suspect, async move {
            let query = Query::instant("doctor", "vector(1)", crate::clock::now() / 1_000 * 1_000);
            let routes = this.routes(true);
            let mut attempts = FuturesUnordered::new();
            for (address, route) in &routes {
                attempts.push(this.ask(address, route, query));
            }
            let mut problem = "none was found".to_owned();
            while let Some(result) = attempts.next().await {
                let Err(Failure::Unavailable(error)) = result else {
                    this.has_failed.store(false, Ordering::Relaxed);
                    return Ok(());
                };
                problem = error;
            }
            this.http.iter().for_each(Servers::refresh);
            Err(problem)
        })
    }

    /// Returns the query services in the order in which they are tried.
    fn routes(&self, with_http: bool) -> Vec<(String, Route<'_>)> {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        let sets = self.http.iter().filter(|_| with_http);
        let mut routes: Vec<_> =
            sets.flat_map(|set| set.urls().into_iter().map(move |url| (url, Route::Http(set)))).collect();
        let peers = self.grpc.as_ref().map(ServicePeers::peers);
        let grpc = peers.iter().flat_map(|peers| peers.peers().iter()).filter_map(|peer| {
            let live = peer.live()?;
            let route = Route::Grpc { channel: live.channel.clone(), is_farview: !live.identity.version.is_empty() };
            Some((peer.address().to_string(), route))
        });
        let mut grpc: Vec<_> = grpc.collect();
        for list in [&mut routes, &mut grpc] {
            let first = turn.checked_rem(list.len()).unwrap_or(0);
            list.rotate_left(first);
        }
        routes.append(&mut grpc);
        routes.extend(self.local.iter().map(|local| ("in this process".to_owned(), Route::Local(local))));
        let mut failed = self.failed.lock();
        failed.retain(|_, time| time.elapsed() < AVOID_FOR);
        routes.sort_by_key(|(address, _)| failed.get(address).copied());
        routes
    }

    /// Asks one query service after the other until one answers. If that is slow, a second attempt goes on with the next ones.
    async fn first_answer(&self, routes: Vec<(String, Route<'_>)>, query: Query<'_>) -> Result<Answer, Failure> {
        let started = AtomicUsize::new(0);
        let problem = Mutex::new("no query service was found".to_owned());
        let incomplete = Mutex::new(None);
        let avoid = |address: &str| _ = self.failed.lock().insert(address.to_owned(), Instant::now());
        let attempt = || async {
            while let Some((address, route)) = routes.get(started.fetch_add(1, Ordering::Relaxed)) {
                match self.ask(address, route, query).await {
                    Err(Failure::Unavailable(text)) => {
                        *problem.lock() = format!("the query service {address} failed: {text}");
                        self.http.iter().for_each(Servers::refresh);
                    }
                    // A query service that has stepped aside knows of a sibling with more data.
                    Ok(answer) if answer.is_from_unready && !answer.missing.is_empty() => {
                        *incomplete.lock() = Some(answer)
                    }
                    answer => return Ok(answer),
                }
                avoid(address);
            }
            Err(())
        };
        let stuck = async {
            sleep(HEDGE_AFTER).await;
            self.has_failed.store(true, Ordering::Relaxed);
            if let Some((slow, _)) = routes.iter().take(started.load(Ordering::Relaxed)).next_back() {
                avoid(slow);
            }
        };
        hedged(attempt, stuck).await.unwrap_or_else(|()| {
            self.has_failed.store(true, Ordering::Relaxed);
            incomplete.into_inner().ok_or_else(|| Failure::Unavailable(problem.into_inner()))
        })
    }

    async fn ask(&self, address: &str, route: &Route<'_>, query: Query<'_>) -> Result<Answer, Failure> {
        match route {
            Route::Http(servers) => {
                let request = self.request(servers.http.request(self.method(query), Self::url(address, query)), query);
                read(servers.http.send(request).await, query).await
            }
            Route::Local(local) => {
                let request = self.request(local.request(self.method(query), &Self::url("", query)), query);
                read(local.send(request).await, query).await
            }
            Route::Grpc { is_farview: false, .. } if query.is_raw => {
                Err(Failure::Unavailable("the gRPC API of Thanos returns no ranges".to_owned()))
            }
            Route::Grpc { channel, is_farview } => {
                let answer = grpc::ask(channel.clone(), query, self.timeout).await?;
                Ok(Answer { is_from_farview: *is_farview, ..answer })
            }
        }
    }

    fn method(&self, query: Query<'_>) -> Method {
        if query.attached.or(query.corrections).is_some() && !self.only_prometheus_params {
            Method::POST
        } else {
            self.method.clone()
        }
    }

    fn parameters(&self, query: Query<'_>) -> Vec<(&'static str, String)> {
        let mut times = match query.step {
            0 => vec![("time", query.start)],
            step => vec![("start", query.start), ("end", query.end), ("step", step)],
        };
        times.extend((query.lookback > 0).then_some(("lookback_delta", query.lookback)));
        let mut parameters = vec![("query", query.text.to_owned())];
        if !self.only_prometheus_params {
            parameters.extend([("dedup", "true".to_owned()), ("partial_response", "true".to_owned())]);
            parameters.extend(query.attached.map(|series| (attached::PARAMETER, series.to_owned())));
            parameters.extend(query.corrections.map(|series| (attached::CORRECTIONS, series.to_owned())));
            parameters.extend(query.unstored.iter().map(|selector| (attached::OF_RULERS, selector.clone())));
            parameters.extend(query.corrected_for.map(|id| (attached::CORRECTED_FOR, id.to_string())));
            // VictoriaMetrics would answer for a time 30 seconds earlier, and takes the step of an instant query for its lookback.
            parameters.push(("nocache", "1".to_owned()));
            times.extend((query.step == 0 && query.lookback > 0).then_some(("step", query.lookback)));
            times.extend(query.resolution.map(|resolution| ("max_source_resolution", resolution)));
        }
        parameters.extend(times.into_iter().map(|(name, millis)| (name, seconds(millis))));
        parameters
    }

    fn url(base: &str, query: Query<'_>) -> String {
        format!("{base}/api/v1/{}", if query.step == 0 { "query" } else { "query_range" })
    }

    fn request(&self, request: RequestBuilder, query: Query<'_>) -> RequestBuilder {
        // A query frontend may have older steps. For an instant query, only Farview has a cache, and it validates its entries.
        let caching = if query.step == 0 { "no-cache" } else { "no-store" };
        // Compression would cost more CPU time than the query.
        let request = request.header("accept-encoding", "identity").header("cache-control", caching);
        let request = request.header(METRICS_HEADER, self.metrics.load(Ordering::Relaxed));
        let name = query.ruler.and_then(|(header, name)| Some((header, HeaderValue::from_str(name).ok()?)));
        let request = name.into_iter().fold(request, |request, (header, name)| request.header(header, name));
        let parameters = self.parameters(query);
        if self.method(query) == Method::GET { request.query(&parameters) } else { request.form(&parameters) }
    }
}

/// Reads the response of the HTTP API.
async fn read(sent: Result<Response, String>, query: Query<'_>) -> Result<Answer, Failure> {
    let mut response = sent.map_err(Failure::Unavailable)?;
    let is_rejected = matches!(response.status().as_u16(), 400 | 413 | 414 | 422);
    if response.status() != StatusCode::OK && !is_rejected {
        return Err(Failure::Unavailable(describe(response).await));
    }
    let header = |name| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
    let is_complete = header("x-farview-complete").map(|value| value == "true");
    let replica_labels = header("x-farview-replica-labels");
    let is_from_unready = header(READY_HEADER).is_some();
    let has_used_attached = header(attached::HEADER).is_some();
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| Failure::Unavailable(root_cause(&error)))? {
        if body.len() + chunk.len() > query.max_bytes {
            return Err(too_large(query.max_bytes));
        }
        body.extend_from_slice(&chunk);
    }
    if is_rejected {
        return Err(json::rejection(response.status(), &body));
    }
    let is_large = body.len() > 64 << 10;
    let is_range = query.step > 0 || query.is_raw;
    let parse = move || json::answer(&body, (is_complete, replica_labels.as_deref()), is_range);
    let answer = if is_large { farview_host::blocking(parse).await } else { parse() }?;
    Ok(Answer { is_from_unready, has_used_attached, ..answer })
}

/// Formats ms as seconds, without rounding.
pub(crate) fn seconds(millis: i64) -> String {
    let mut text = String::new();
    push_time(&mut text, millis);
    text
}

/// Returns a selector in PromQL.
pub(crate) fn selector_text(matchers: &[Matcher]) -> String {
    format!("{{{}}}", matchers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
}
