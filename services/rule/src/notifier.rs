//! Sends alerts to all Alertmanagers, and repeats what one of them has not accepted.

pub(crate) mod active;
pub(crate) mod late;
mod queue;

use crate::clock::now;
use crate::config::AlertFlags;
use crate::metrics::Metrics;
use crate::results::holds::PostedAlert;
use crate::servers::{Finder, Servers, ServersConfig};
use anyhow::{Context, bail};
use farview_bootstrap::Process;
use farview_facts::Problem;
use farview_httpclient::{describe, small_body};
use farview_model::{Labels, RelabelConfig, relabel};
use farview_rules::{Notification, Template, query_escape};
use farview_siblings::{Kind, Need};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use late::{AlertId, LateAlerts};
use parking_lot::Mutex;
use queue::{Message, Queue};
use reqwest::Method;
use serde::Deserialize;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

/// Maximum number of alerts in a request.
const MAX_BATCH: usize = 256;
/// Maximum size of an answer of Alertmanager, which has its whole configuration or many alerts.
const MAX_ANSWER_BYTES: usize = 32 << 20;
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Interval at which the addresses of the Alertmanagers are compared with those in use.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the routes of an Alertmanager are read.
const ROUTES_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AlertmanagersFile {
    alertmanagers: Vec<ServersConfig>,
}

/// Alertmanagers with the same settings.
struct Set {
    /// Its position in the configuration.
    number: usize,
    servers: Servers,
    path: String,
    timeout: Duration,
    /// The URLs whose last list of alerts has failed.
    unlisted: Mutex<HashSet<String>>,
}

struct Inner {
    sets: Vec<Arc<Set>>,
    queue: Mutex<Queue>,
    late: Mutex<LateAlerts>,
    pushed: watch::Sender<()>,
    capacity: usize,
    external: Labels,
    dropped_labels: Vec<String>,
    relabel: Vec<RelabelConfig>,
    query_url: String,
    query_template: Template,
    metrics: Metrics,
    /// The reason why the last alerts were not accepted, by the [key](Set::key) of the Alertmanager.
    problems: Mutex<HashMap<String, Option<Problem>>>,
}

impl Set {
    /// Identifies one of its Alertmanagers. Another set may have the same URL with other credentials.
    fn key(&self, url: &str) -> String {
        format!("{} {url}", self.number)
    }

    /// Sends an empty list of alerts to all Alertmanagers, until one accepts it.
    async fn try_any(self: Arc<Self>) -> Result<(), String> {
        let urls = self.servers.urls();
        let mut attempts = FuturesUnordered::new();
        for url in &urls {
            attempts.push(self.send(url, "[]".to_owned()));
        }
        let mut problem = "none was found".to_owned();
        while let Some(result) = attempts.next().await {
            let Err((_, error)) = result else { return Ok(()) };
            problem = error;
        }
        self.servers.refresh();
        Err(problem)
    }

    /// Returns the [`late::longest_delay`] of an Alertmanager, if it shows its configuration.
    async fn delay(&self, base: &str) -> Option<i64> {
        let request = self.servers.http.request(Method::GET, format!("{base}/api/v2/status")).timeout(self.timeout);
        let response = self.servers.http.send(request).await.ok()?;
        late::longest_delay(&small_body(response, MAX_ANSWER_BYTES).await.ok()?)
    }

    /// Sends a JSON list of alerts. The error tells whether they were refused for their content.
    async fn send(&self, base: &str, body: String) -> Result<(), (bool, String)> {
        let request = self.servers.http.request(Method::POST, format!("{base}{}", self.path));
        let request = request.header("content-type", "application/json").timeout(self.timeout).body(body);
        match self.servers.http.send(request).await.map_err(|error| (false, error))? {
            response if response.status().is_success() => Ok(()),
            response => Err((matches!(response.status().as_u16(), 400 | 413 | 422), describe(response).await)),
        }
    }
}

pub(crate) struct Notifier(Arc<Inner>);

fn sets(flags: &AlertFlags, finder: &Finder, process: &Process) -> anyhow::Result<Vec<Arc<Set>>> {
    let mut configs = flags.alertmanagers.parse::<AlertmanagersFile>()?.unwrap_or_default().alertmanagers;
    for url in flags.urls.iter().filter(|url| !url.trim().is_empty()) {
        configs.push(ServersConfig::from_flag(url, 9093).context("--alertmanagers.url")?);
    }
    let start = |(number, config): (usize, ServersConfig)| {
        let path = match config.api_version.as_deref().unwrap_or("v2") {
            version @ ("v1" | "v2") => format!("/api/{version}/alerts"),
            other => bail!("api_version: {other:?} is neither v1 nor v2"),
        };
        let timeout = config.timeout.filter(|time| !time.is_zero()).unwrap_or(flags.send_timeout).get();
        Ok(Arc::new(Set {
            number,
            servers: Servers::start(config, finder, &process.tasks)?,
            path,
            timeout,
            unlisted: Mutex::default(),
        }))
    };
    configs.into_iter().enumerate().map(start).collect::<Result<_, _>>().context("--alertmanagers.config")
}

impl Notifier {
    /// Returns the URLs to which alerts are sent.
    pub(crate) fn urls(&self) -> impl Iterator<Item = String> {
        self.0.sets.iter().flat_map(|set| set.servers.urls().into_iter().map(|base| base + &set.path))
    }

    pub(crate) fn start(
        flags: &AlertFlags,
        (external, query_url): (Labels, &str),
        (finder, metrics): (&Finder, Metrics),
        process: &Process,
    ) -> anyhow::Result<Self> {
        let query_template = Template::parse("url", &flags.query_template).context("--alert.query-template")?;
        query_template.expand_fields(&[("Expr", "up")]).context("--alert.query-template")?;
        metrics.alerts.capacity.set(flags.queue.get() as i64);
        let inner = Arc::new(Inner {
            sets: sets(flags, finder, process)?,
            queue: Mutex::default(),
            late: Mutex::default(),
            pushed: watch::Sender::new(()),
            capacity: flags.queue.get(),
            external,
            dropped_labels: flags.dropped_labels.clone(),
            relabel: flags.relabel.parse()?.unwrap_or_default(),
            query_url: query_url.to_owned(),
            query_template,
            metrics,
            problems: Mutex::default(),
        });
        if inner.sets.is_empty() {
            tracing::warn!("no Alertmanager is configured, so alerts are not sent; set --alertmanagers.url");
        }
        let own = Arc::clone(&inner);
        process.tasks.spawn("alerts", move |stop| async move {
            stop.run_until_cancelled(own.run()).await;
            Ok(())
        });
        Ok(Self(inner))
    }

    /// Returns the end of the link in the alerts of a rule with this expression.
    fn link_path(&self, query: &str) -> String {
        self.0.query_template.expand_fields(&[("Expr", &query_escape(query))]).unwrap_or_default()
    }

    /// Queues the alerts of a rule with the expression `query`. `period` is the time in ms after which firing ones are sent again.
    /// Returns those that are [held](late).
    pub(crate) fn push(&self, alerts: Vec<Notification>, query: &str, period: i64) -> Vec<(AlertId, PostedAlert)> {
        let this = &self.0;
        let mut held = Vec::new();
        if alerts.is_empty() || this.sets.is_empty() {
            return held;
        }
        let link = format!("{}{}", this.query_url, self.link_path(query));
        let now = now();
        let mut late = this.late.lock();
        late.trim(now);
        let message = |alert: Notification| {
            let labels = self.labels(&alert.labels)?;
            let id = labels.hash64();
            late.observe(id, &alert, period, now);
            let is_current = alert.resolved || alert.ends_at >= now.saturating_add(period.saturating_mul(3));
            // An alert of an evaluation that is late must last until the next one too.
            let ends_at = if is_current { alert.ends_at } else { now.saturating_add(period.saturating_mul(4)) };
            let posted = PostedAlert {
                labels: labels.to_map(),
                annotations: alert.annotations,
                starts_at: alert.starts_at,
                link: link.clone(),
            };
            let until = late.until(id).inspect(|_| held.push((id, posted.clone()))).filter(|until| *until >= ends_at);
            Some(Message::new(&posted, alert.resolved, until.unwrap_or(ends_at), until.is_some(), now))
        };
        let messages: Vec<Message> = alerts.into_iter().filter_map(message).collect();
        drop(late);
        self.enqueue(messages);
        held
    }

    /// Sends an alert of another process until the end of its hold, and at least for two periods in ms. It may still be firing, and must not
    /// expire before its rule or a replica sends it again.
    pub(crate) fn repeat(&self, id: AlertId, alert: &PostedAlert, period: i64) {
        if let Some(until) = self.held_until(id).filter(|_| !self.0.sets.is_empty()) {
            let until = until.max(now().saturating_add(period.saturating_mul(2)));
            self.enqueue(vec![Message::new(alert, true, until, true, now())]);
        }
    }

    fn enqueue(&self, messages: Vec<Message>) {
        let this = &self.0;
        this.metrics.alerts.pushed.inc_by(messages.len() as u64);
        let mut queue = this.queue.lock();
        messages.into_iter().for_each(|message| queue.push(message));
        while queue.len() > this.capacity {
            this.metrics.alerts.overflowed.inc_by(queue.pop().into());
        }
        this.pushed.send_replace(());
    }

    /// Extends the hold of an alert that has still been firing at a past evaluation. Returns whether it has to be sent again for that.
    pub(crate) fn extend_hold(&self, alert: &Notification, period: i64) -> bool {
        let Some(id) = self.labels(&alert.labels).map(|labels| labels.hash64()) else { return false };
        let mut late = self.0.late.lock();
        late.until(id).is_some() && late.observe(id, alert, period, now())
    }

    /// Keeps an alert from being resolved before a time in ms, because another process has sent it late.
    pub(crate) fn hold(&self, id: AlertId, until: i64) {
        self.0.late.lock().hold(id, until);
    }

    /// Returns the time until which an alert is held, unless that is over. In ms.
    pub(crate) fn held_until(&self, id: AlertId) -> Option<i64> {
        self.0.late.lock().until(id).filter(|until| *until > now())
    }

    /// Returns the time for which a late alert fires whose incident had this duration. All are in ms.
    pub(crate) fn hold_time(&self, duration: i64, period: i64) -> i64 {
        self.0.late.lock().hold_time(duration, period)
    }

    /// Returns the labels with which an alert is sent, unless it is dropped.
    pub(crate) fn labels(&self, labels: &Labels) -> Option<Labels> {
        let this = &self.0;
        relabel(
            &labels.with(&this.external).without(|name| this.dropped_labels.iter().any(|l| l == name)),
            &this.relabel,
        )
    }

    /// Sends an empty list of alerts to each Alertmanager. Returns their URLs, each with the error of this request or of the last alerts.
    pub(crate) async fn try_all(&self) -> Vec<(String, Option<Problem>)> {
        let mut asked = Vec::new();
        for set in &self.0.sets {
            for url in set.servers.urls() {
                asked.push(async move {
                    let error =
                        set.send(&url, "[]".to_owned()).await.err().map(|(_, error)| Problem { since: now(), error });
                    let problem = self.0.problems.lock().get(&set.key(&url)).cloned().flatten().or(error);
                    (url, problem)
                });
            }
        }
        futures::future::join_all(asked).await
    }

    fn fails(&self, set: &Set) -> bool {
        let problems = self.0.problems.lock();
        set.servers.urls().iter().all(|url| problems.get(&set.key(url)).is_some_and(Option::is_some))
    }

    /// Returns whether some set of Alertmanagers has not accepted the last alerts.
    pub(crate) fn is_failing(&self) -> bool {
        self.0.sets.iter().any(|set| self.fails(set))
    }

    /// Returns a need for each set of Alertmanagers. One that works is enough, because those of a set pass alerts on to each other.
    pub(crate) fn needs(&self) -> Vec<Need> {
        let sets = &self.0.sets;
        let need = |(position, set): (usize, &Arc<Set>)| {
            let name = match sets.len() {
                1 => "Alertmanager".to_owned(),
                count => format!("Alertmanager (entry {} of {count})", position + 1),
            };
            Need::new(Kind::Alertmanager, name, self.fails(set), Arc::clone(set).try_any())
        };
        sets.iter().enumerate().map(need).collect()
    }

    /// Drops the alerts that wait. Sent after those of the member that has taken over, they would undo its changes.
    pub(crate) fn clear(&self) {
        let mut queue = self.0.queue.lock();
        while queue.len() > 0 {
            queue.pop();
            self.0.metrics.alerts.popped.inc();
        }
    }

    /// Waits until some Alertmanager has all alerts.
    pub(crate) async fn drain(&self) {
        while !self.0.queue.lock().is_sent() {
            sleep(RETRY_DELAYS.0).await;
        }
    }
}

impl Inner {
    /// Runs a task for each Alertmanager.
    async fn run(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut running = HashMap::<String, (String, AbortHandle)>::new();
        loop {
            let all = self.sets.iter().flat_map(|set| set.servers.urls().into_iter().map(move |url| (url, set)));
            let current: HashMap<String, (String, &Arc<Set>)> =
                all.map(|(url, set)| (set.key(&url), (url, set))).collect();
            for (key, (url, task)) in running.extract_if(|key, _| !current.contains_key(key)) {
                task.abort();
                self.problems.lock().remove(&key);
                self.late.lock().delays.remove(&key);
                if current.values().all(|(other, _)| *other != url) {
                    let labels = [("alertmanager", url)];
                    self.metrics.alerts.sent.remove(&labels);
                    self.metrics.alerts.errors.remove(&labels);
                    self.metrics.alerts.latency.remove(&labels);
                }
            }
            self.tidy(&current.keys().cloned().collect::<Vec<_>>());
            for (key, (url, set)) in current {
                let start = || (url.clone(), tasks.spawn(Arc::clone(&self).serve(Arc::clone(set), url.clone())));
                running.entry(key).or_insert_with(start);
            }
            while tasks.try_join_next().is_some() {}
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn tidy(&self, keys: &[String]) {
        let mut queue = self.queue.lock();
        let metrics = &self.metrics.alerts;
        queue.set_readers(keys);
        let repeated = queue.repeat_held(now());
        // A hold begins when an Alertmanager takes the alert, also for the next process.
        queue.holds().for_each(|(labels, until)| self.late.lock().hold(labels.hash64(), until));
        if repeated > 0 {
            metrics.pushed.inc_by(repeated);
            self.pushed.send_replace(());
        }
        let (removed, unsent) = queue.trim(now());
        metrics.popped.inc_by(removed);
        metrics.dropped.inc_by(unsent);
        metrics.length.set(queue.len() as i64);
    }

    async fn serve(self: Arc<Self>, set: Arc<Set>, base: String) {
        tokio::join!(self.send_alerts(&set, &base), self.read_routes(&set, &base));
    }

    async fn read_routes(&self, set: &Set, base: &str) {
        loop {
            if let Some(delay) = set.delay(base).await
                && self.late.lock().delays.insert(set.key(base), delay) != Some(delay)
            {
                tracing::info!(
                    alertmanager = base,
                    longest_wait_seconds = delay / 1_000,
                    "read the routes of Alertmanager"
                );
            }
            sleep(ROUTES_INTERVAL).await;
        }
    }

    async fn send_alerts(&self, set: &Set, base: &str) {
        let metrics = &self.metrics.alerts;
        let labels = [("alertmanager", base.to_owned())];
        let sent = metrics.sent.get_or_create_owned(&labels);
        let errors = metrics.errors.get_or_create_owned(&labels);
        let key = set.key(base);
        let mut pushed = self.pushed.subscribe();
        let mut delay = RETRY_DELAYS.0;
        loop {
            pushed.mark_unchanged();
            let (batch, until) = self.queue.lock().read(&key, MAX_BATCH, now());
            if batch.is_empty() {
                // The alerts that it has failed to take have expired.
                if delay > RETRY_DELAYS.0 {
                    self.problems.lock().remove(&key);
                }
                let _ = pushed.changed().await;
                continue;
            }
            let first_delivery = (!self.queue.lock().is_sent()).then(now);
            let body =
                format!("[{}]", Vec::from_iter(batch.iter().map(|message| message.text(first_delivery))).join(","));
            let began = Instant::now();
            let failure = set.send(base, body).await.err();
            let error = failure.as_ref().map(|(_, error)| error.clone());
            Problem::update(self.problems.lock().entry(key.clone()).or_default(), error, now());
            metrics.latency.get_or_create(&labels).observe(began.elapsed().as_secs_f64());
            errors.inc_by(failure.is_some().into());
            match failure {
                None => _ = sent.inc_by(batch.len() as u64),
                Some((true, error)) => {
                    tracing::error!(alertmanager = base, error, "Alertmanager has refused alerts");
                    metrics.dropped.inc_by(batch.len() as u64);
                }
                Some((false, error)) => {
                    if delay == RETRY_DELAYS.0 {
                        tracing::warn!(alertmanager = base, error, "cannot send alerts, retrying");
                    }
                    set.servers.refresh();
                    sleep(delay).await;
                    delay = farview_model::backoff(delay, 1, RETRY_DELAYS.1);
                    continue;
                }
            }
            self.queue.lock().mark_read(&key, until);
            delay = RETRY_DELAYS.0;
        }
    }
}
