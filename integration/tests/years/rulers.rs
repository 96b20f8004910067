//! Three rulers over three clusters, with outages of the clusters and the bucket, takeovers and reloads. Their alerts and series are compared with those of the complete data.
//!
//! A ruler works in every interval, so this installation runs without jumps, apart from one outage of up to a day.

use crate::agent::Agent;
use crate::bucket::Fault;
use crate::clock::millis;
use crate::rule_model::{CLUSTERS, INTERVAL, Model, OFFSET, PUSHING, RULES};
use crate::samples::{EPOCH, Pods};
use crate::service::{GRPC, HTTP, REMOTE_WRITE, Service};
use crate::services::start_query;
use crate::sidecar::Sidecar;
use crate::site::Site;
use crate::{DAY, HOUR, MINUTE, temporary_folder};
use anyhow::{Context, ensure};
use farview_model::time::rfc3339;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tempfile::TempDir;

/// Time within which the return of a cluster must have its effect on alerts, ms.
const RECOVERY: i64 = 2 * INTERVAL;
/// Time within which all services notice the return of the bucket, ms.
const BUCKET_RECOVERY: i64 = MINUTE;

pub(crate) struct Rulers {
    site: Arc<Site>,
    random: StdRng,
    model: Model,
    /// The sidecars by cluster and replica, with the time until which they are cut off.
    sidecars: Vec<(usize, Service, i64)>,
    members: Vec<Service>,
    query: Service,
    store: Service,
    receiver: Arc<Service>,
    agent: Arc<Agent>,
    /// The time at which the bucket answers again.
    bucket_returns: i64,
    files: TempDir,
    /// Time of the last event that may delay all rules.
    disturbed: i64,
    /// The alerts that fired at the last check, by name and cluster.
    firing: BTreeSet<(String, String)>,
    pub(crate) log: Vec<String>,
}

fn list(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_array().into_iter().flatten()
}

impl Rulers {
    pub(crate) async fn new(seed: u64, rounds: i64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let now = EPOCH + random.random_range(1..1_000) * HOUR + random.random_range(0..3_600) * 1_000;
        let site = Site::install(now, Pods::new(seed, DAY, now));
        let model = Model { seed };
        let mut sidecars = Vec::new();
        for (cluster, replica) in [(0, "a"), (0, "b"), (1, "a")] {
            let sidecar = Sidecar::default();
            *sidecar.0.lock() = model.view(cluster, replica, now - HOUR, now + 2 * DAY + 2 * rounds * INTERVAL);
            sidecars.push((cluster, sidecar.start(&site, CLUSTERS[cluster]).await, 0));
        }
        let store = Service::machine(&site, "store");
        let folder = store.disk.path();
        let flags = [
            site.bucket_flag(folder, &store.line),
            format!("--data-dir={}", folder.display()),
            "--sync-block-duration=1m".to_owned(),
        ];
        let store = store.start::<farview_store::App>("store", &flags).await;
        let receiver = Service::machine(&site, "receive");
        let flags = [
            site.bucket_flag(receiver.disk.path(), &receiver.line),
            format!("--tsdb.path={}", receiver.disk.path().display()),
            format!("--remote-write.address={}:{REMOTE_WRITE}", receiver.ip),
        ];
        let receiver = Arc::new(receiver.start::<farview_receive::App>("receive", &flags).await);
        let agent = Agent::start(&site, model, &receiver);
        let query = start_query(&site, "query", &[CLUSTERS[0], CLUSTERS[1], "receive", "rule", "store"], None).await;
        let (members, firing, log) = Default::default();
        let mut this = Self {
            site,
            random,
            model,
            sidecars,
            members,
            query,
            store,
            receiver,
            agent,
            bucket_returns: 0,
            files: temporary_folder(),
            disturbed: now,
            firing,
            log,
        };
        this.write_rules(0);
        for _ in 0..3 {
            this.add_member().await;
        }
        this
    }

    /// Writes the rules. Each version has one more rule, which nothing reads.
    fn write_rules(&self, version: i64) {
        let text = format!("{RULES}  - {{record: 'version:{version}', expr: vector(1)}}\n");
        std::fs::write(self.files.path().join("rules.yaml"), text).unwrap();
    }

    async fn add_member(&mut self) {
        let member = Service::machine(&self.site, "rule");
        member.line.fail(Fault::Down, self.bucket_returns - self.site.clock.now());
        let flags = [
            self.site.bucket_flag(member.disk.path(), &member.line),
            format!("--data-dir={}", member.disk.path().display()),
            format!("--rule-file={}/rules.yaml", self.files.path().display()),
            format!("--grpc-query-endpoint=dns+query:{GRPC}"),
            format!("--farview.rule-service=dns+rule:{GRPC}"),
            format!("--farview.rule-name={}", member.member),
            format!("--eval-interval={INTERVAL}ms"),
            "--label=ruler=\"global\"".to_owned(),
        ];
        self.members.push(member.start::<farview_rule::App>("rule", &flags).await);
    }

    fn cut(&mut self, at: usize, duration: i64) -> String {
        let (cluster, sidecar, until) = &mut self.sidecars[at];
        self.site.network.cut(sidecar.ip, duration);
        *until = (self.site.clock.now() + duration).max(*until);
        format!("sidecar {at} of {} is unreachable for {} s", CLUSTERS[*cluster], duration / 1_000)
    }

    fn cut_agent(&self, duration: i64) -> String {
        self.agent.cut_until.fetch_max(self.site.clock.now() + duration, Relaxed);
        format!("the agent has no network for {} s", duration / 1_000)
    }

    fn cut_bucket(&mut self, duration: i64) -> String {
        let now = self.site.clock.now();
        self.bucket_returns = self.bucket_returns.max(now + duration);
        for service in self.members.iter().chain([&self.store, &self.receiver]) {
            service.line.fail(Fault::Down, self.bucket_returns - now);
        }
        format!("the bucket fails for {} s", duration / 1_000)
    }

    /// Returns a duration between a second and a few minutes, ms.
    fn outage(&mut self) -> i64 {
        self.random.random_range(7f64..12.5).exp() as i64
    }

    async fn event(&mut self, round: i64) -> String {
        let at = self.random.random_range(0..3);
        let now = self.site.clock.now();
        match self.random.random_range(0..11) {
            0..3 => {
                let duration = self.outage();
                self.cut(at, duration)
            }
            7..9 => {
                let duration = self.outage();
                self.cut_agent(duration)
            }
            9.. => {
                let duration = self.outage();
                self.cut_bucket(duration)
            }
            3 => {
                self.write_rules(round);
                "the rules are reloaded".to_owned()
            }
            4 => {
                let delay = self.random.random_range(0..2) * 400;
                self.site.network.delay(self.sidecars[at].1.ip, delay);
                format!("the line to sidecar {at} has a delay of {delay} ms")
            }
            // Each result is in two members. If both are lost, groups wait until the others have loaded it.
            _ if now - self.disturbed < MINUTE => "the replacement of a ruler waits".to_owned(),
            _ => {
                let address = self.members.remove(at).address();
                self.add_member().await;
                self.disturbed = now;
                format!("ruler {address} is killed and replaced")
            }
        }
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let response = self.query.call(HTTP, &format!("GET /api/v1/{path}"), "", &[]).await?;
        ensure!(response.is_success(), "{path}: {}", String::from_utf8_lossy(&response.body));
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// Returns the evaluation times of the group of a rule that have passed, from `from`.
    async fn times(&self, stamp: &str, from: i64) -> anyhow::Result<Vec<i64>> {
        let first = self.samples(stamp, from).await?.into_values().next().and_then(|points| points.into_keys().next());
        Ok((first.context("no results")?..self.site.clock.now() - RECOVERY - OFFSET)
            .step_by(INTERVAL as usize)
            .collect())
    }

    /// Returns the samples of a metric since `from`, by cluster.
    async fn samples(&self, name: &str, from: i64) -> anyhow::Result<BTreeMap<String, BTreeMap<i64, f64>>> {
        let json = self.get(&format!("query?query={name}%5B{}ms%5D", self.site.clock.now() - from)).await?;
        let point = |point: &Value| {
            ((point[0].as_f64().unwrap() * 1_000.0) as i64, point[1].as_str().unwrap().parse().unwrap())
        };
        let series = |one: &Value| {
            (
                one["metric"]["cluster"].as_str().unwrap_or_default().to_owned(),
                list(&one["values"]).map(point).collect(),
            )
        };
        Ok(list(&json["data"]["result"]).map(series).collect())
    }

    /// Compares the firing alerts with those that the complete data give for the last evaluations. `first_times` has an
    /// evaluation time of each alert about the load.
    async fn check_alerts(&mut self, first_times: [i64; 3]) -> anyhow::Result<()> {
        let json = self.get("alerts").await?;
        let now = self.site.clock.now();
        if now - self.disturbed < INTERVAL {
            return Ok(());
        }
        let text = |alert: &Value, name: &str| alert["labels"][name].as_str().unwrap_or_default().to_owned();
        let firing = list(&json["data"]["alerts"]).filter(|alert| alert["state"] == "firing");
        let firing: BTreeSet<_> = firing.map(|alert| (text(alert, "alertname"), text(alert, "cluster"))).collect();
        // Receivers that cannot store may lack the samples of any cluster.
        let lacks_bucket = now < self.bucket_returns + BUCKET_RECOVERY;
        let [direct, recorded, pushed] = first_times;
        let scraped = [0, 1].map(|cluster| [("Direct", cluster, direct, 0), ("Recorded", cluster, recorded, 0)]);
        for (alert, cluster, first, offset) in
            scraped.into_iter().flatten().chain([("Pushed", PUSHING, pushed, OFFSET)])
        {
            let returns = match cluster {
                PUSHING => Some(self.agent.last_behind.load(Relaxed)),
                _ => self.sidecars.iter().filter(|(of, ..)| *of == cluster).map(|(.., until)| *until).min(),
            };
            let is_away = returns.is_some_and(|returns| now < returns + RECOVERY) || cluster == PUSHING && lacks_bucket;
            let key = (alert.to_owned(), CLUSTERS[cluster].to_owned());
            // An alert may be at most one interval later than in Prometheus.
            let last = now - offset - (now - offset - first) % INTERVAL;
            let expected = BTreeSet::from([last - INTERVAL, last].map(|time| self.model.fires(cluster, time)));
            let fires = firing.contains(&key);
            let keeps_its_state = self.firing.contains(&key) == fires;
            let is_right = expected.contains(&fires) || keeps_its_state && (is_away || fires && lacks_bucket);
            ensure!(is_right, "at {}, {key:?} should fire: {expected:?}, but the alerts are {json}", rfc3339(now));
        }
        for alert in ["Both", "Slow"] {
            ensure!(
                firing.contains(&(alert.to_owned(), String::new())),
                "at {}, {alert} has ended: {json}",
                rfc3339(now)
            );
        }
        self.firing = firing;
        Ok(())
    }

    /// Checks that each rule has the result of the complete data for each of its times since `from`.
    async fn check_series(&self, from: i64) -> anyhow::Result<()> {
        for (name, stamp, expected) in self.model.series() {
            let times = self.times(stamp, from).await?;
            let found = self.samples(name, from).await?;
            for (cluster, value) in expected {
                let of = |time: &i64| found.get(cluster).and_then(|points| points.get(time)).copied();
                let wrong: Vec<_> = times.iter().filter(|time| of(time) != Some(value(**time))).collect();
                let shown: Vec<_> = wrong
                    .iter()
                    .take(8)
                    .map(|time| format!("{}: {:?}, not {}", rfc3339(**time), of(time), value(**time)))
                    .collect();
                ensure!(
                    wrong.is_empty(),
                    "{name} {cluster} is wrong at {} of {} times: {shown:#?}",
                    wrong.len(),
                    times.len()
                );
            }
        }
        Ok(())
    }

    /// Returns the events and the state of the rules, for the analysis of a failure.
    pub(crate) async fn report(&self) -> String {
        let json = self.get("rules").await.unwrap_or_default();
        let rules = list(&json["data"]["groups"]).flat_map(|group| list(&group["rules"]));
        let rules = rules
            .map(|rule| ["name", "health", "lastEvaluation", "lastError"].map(|key| rule[key].to_string()).join(" "));
        self.log.iter().cloned().chain(rules).collect::<Vec<_>>().join("\n")
    }

    pub(crate) async fn run(&mut self, rounds: i64) -> anyhow::Result<()> {
        tokio::time::sleep(millis(5 * INTERVAL + 2 * OFFSET)).await;
        let from = self.site.clock.now() - INTERVAL;
        let long_outage = self.random.random_range(0..rounds);
        let first =
            async |stamp| self.times(stamp, from - MINUTE - OFFSET).await?.first().copied().context("no evaluation");
        let first_times = [first("direct:time").await?, first("chain:time").await?, first("pushed:time").await?];
        for round in 0..rounds {
            let now = rfc3339(self.site.clock.now());
            if round == long_outage {
                let duration = self.random.random_range(14f64..18.3).exp() as i64;
                let text = match self.random.random_range(0..3) {
                    0 => self.cut(2, duration + MINUTE),
                    1 => self.cut_agent(duration + MINUTE),
                    _ => self.cut_bucket(duration + MINUTE),
                };
                self.log.push(format!("{now} {text}, and all processes are suspended"));
                tokio::time::sleep(millis(RECOVERY)).await;
                self.site.clock.jump(duration);
                self.site.clock.wake().await;
                self.disturbed = self.site.clock.now();
            } else if self.random.random_bool(0.2) {
                let text = self.event(round).await;
                self.log.push(format!("{now} {text}"));
            }
            tokio::time::sleep(millis(self.random.random_range(INTERVAL / 2..3 * INTERVAL / 2))).await;
            self.check_alerts(first_times).await?;
        }
        let others = [self.bucket_returns, self.agent.cut_until.load(Relaxed), self.site.clock.now()];
        let last = self.sidecars.iter().map(|(.., until)| *until).chain(others).max().unwrap();
        tokio::time::sleep(millis(last - self.site.clock.now() + 5 * MINUTE)).await;
        self.check_series(from).await
    }
}
