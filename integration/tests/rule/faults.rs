//! Freezes rulers, and kills rulers, query services and Alertmanager in turn, while alerts keep firing and resolving.

use super::{addresses, arrival, assert_each_second, now, rule_arguments, start};
use farview_integration::alerts::{Inbox, Received, start_alertmanager};
use farview_integration::binary;
use farview_integration::blocks::folder_bucket;
use farview_integration::rulers::Rulers;
use farview_testkit::dns::DnsServer;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::{poll, until};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const GROUPS: i64 = 6;
/// In each period, each group has an alert whose condition holds at first. It fires after `FOR`, and is resolved after `HOLDS`. In s.
const PERIOD: i64 = 7;
const FOR: i64 = 2;
const HOLDS: i64 = 5;

/// Each group also has an alert that always fires, and records the time.
fn rules(groups: i64) -> String {
    let group = |n: i64| {
        let clock = format!("floor(vector(time() - {n}))");
        let episode =
            format!("count_values('period', floor({clock} / {PERIOD})) and on () {clock} % {PERIOD} < {HOLDS}");
        json!({"name": format!("group-{n}"), "labels": {"group": n.to_string()}, "rules": [
            {"alert": "Episode", "expr": episode, "for": format!("{FOR}s")},
            {"alert": "Always", "expr": "vector(1)", "for": "1s"},
            {"record": "clock", "expr": "vector(time())"},
        ]})
    };
    json!({"groups": Vec::from_iter((0..groups).map(group))}).to_string()
}

/// Returns the messages of each episode that lies between two times, by its group and its start in s.
fn episodes(inbox: &Inbox, from: i64, until: i64) -> BTreeMap<(i64, i64), Vec<Received>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for alert in inbox.named("Episode") {
        let [group, period] =
            ["group", "period"].map(|name| alert.labels[name].as_str().unwrap().parse::<i64>().unwrap());
        all.entry((group, period * PERIOD + group)).or_default().push(alert);
    }
    all.retain(|(_, start), _| from < start * 1_000 && (start + PERIOD) * 1_000 < until);
    all
}

/// Checks that each episode has fired, has the right times, and has not fired again after it was resolved.
fn assert_fired_once(episodes: &BTreeMap<(i64, i64), Vec<Received>>, rulers: &Rulers) {
    for ((_, start), all) in episodes {
        let (firing, resolved) = all.split_at(all.iter().take_while(|alert| alert.is_firing()).count());
        let is_right = !firing.is_empty()
            && all.iter().all(|alert| alert.starts_at == (start + FOR) * 1_000)
            && resolved.iter().all(|alert| alert.ends_at == (start + HOLDS) * 1_000);
        assert!(is_right, "{all:#?}\n{}", rulers.logs());
    }
}

/// Freezes the member that evaluates the first group while its alert fires, until another member has sent a whole later episode.
async fn freeze_a_member(has_journal: bool) {
    let dir = tempfile::tempdir().unwrap();
    let dns = DnsServer::start().await.unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let builder = Prometheus::builder().version(Version::Three).arg("--web.enable-remote-write-receiver");
    let prometheus = builder.start().await.unwrap();
    let mut args = rule_arguments(dir.path(), &rules(1), &inbox);
    args[3] = "--resend-delay=5s".to_owned();
    args.push(format!("--query={}", prometheus.url()));
    if !has_journal {
        args.push(format!("--remote-write.config={{remote_write: [{{url: '{}/api/v1/write'}}]}}", prometheus.url()));
    }
    let bucket = folder_bucket(&dir.path().join("bucket"));
    let rulers = Rulers::start(&binary().unwrap(), dir.path(), &dns, &bucket, &args).unwrap();
    rulers.settled().await.unwrap();
    let owner = rulers.owner_of("group-0").await.unwrap();
    let began = now();
    let is_new = |alert: &Received| alert.is_firing() && alert.starts_at > began + (FOR + 1) * 1_000;
    let first = arrival(&inbox, "Episode", began, is_new).await;

    rulers.members[owner].signal("STOP").await.unwrap();
    // The first message has expired by then, so that the member does not repeat it if it has missed the response.
    let is_whole = |alert: &Received| !alert.is_firing() && alert.ends_at > first.ends_at;
    arrival(&inbox, "Episode", began, is_whole).await;
    rulers.members[owner].signal("CONT").await.unwrap();

    rulers.settled().await.unwrap();
    assert_eq!(rulers.owner_of("group-0").await.unwrap(), owner);
    let returned = now();
    let last = arrival(&inbox, "Episode", returned, |alert| !alert.is_firing() && alert.starts_at > returned).await;
    let from = first.starts_at - FOR * 1_000;
    let until = last.starts_at + (PERIOD - FOR) * 1_000;
    let found = episodes(&inbox, from - 1, until + 1);
    assert_eq!(found.len() as i64, (until - from) / 1_000 / PERIOD, "{found:#?}\n{}", rulers.logs());
    assert_fired_once(&found, &rulers);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_frozen_does_not_repeat_old_alerts() {
    tokio::join!(freeze_a_member(true), freeze_a_member(false));
}

#[tokio::test(flavor = "multi_thread")]
async fn alerts_arrive_once_whatever_is_killed() {
    let rounds = std::env::var("FARVIEW_RULE_ROUNDS").map_or(5, |rounds| rounds.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let dns = DnsServer::start().await.unwrap();
    let mut alertmanager = start_alertmanager(dir.path()).await.unwrap();
    let inbox = Inbox::start(Some(alertmanager.http)).await.unwrap();
    let reference = Inbox::start(None).await.unwrap();
    let of_queries = [addresses(), addresses()];
    let mut args = rule_arguments(dir.path(), &rules(GROUPS), &inbox);
    // Alerts last for 20 s. The ratio to the time of a takeover is still much worse than with the default of a minute.
    args[3] = "--resend-delay=5s".to_owned();
    args.extend(of_queries.map(|(http, _)| format!("--query={http}")));
    let mut rulers =
        Rulers::start(&binary().unwrap(), dir.path(), &dns, &folder_bucket(&dir.path().join("bucket")), &args).unwrap();
    let mut queries = Vec::new();
    let args = [rulers.endpoint.clone(), format!("--farview.dns-server={}", dns.addr())];
    for (n, addresses) in of_queries.into_iter().enumerate() {
        queries.push(start(dir.path(), &format!("query-{n}"), addresses, &args).await);
    }
    let config = json!({
        "global": {"evaluation_interval": "1s"},
        "rule_files": [dir.path().join("first.rules")],
        "alerting": {"alertmanagers": [{"static_configs": [{"targets": [&reference.url["http://".len()..]]}]}]},
    });
    let _prometheus = Prometheus::builder().version(Version::Three).config(&config.to_string()).start().await.unwrap();
    rulers.settled().await.unwrap();
    let is_running = format!("count(ALERTS{{alertname='Always', alertstate='firing'}}) == {GROUPS}");
    queries[0].until(&is_running, &[], "all groups", |answer| !answer.vector().is_empty()).await.unwrap();
    let mut owners = BTreeSet::new();
    for n in 0..GROUPS {
        owners.insert(rulers.owner_of(&format!("group-{n}")).await.unwrap());
    }
    assert!(owners.len() > 1, "the groups are not divided");

    let began = now();
    let mut random = StdRng::seed_from_u64(farview_testkit::seed());
    for round in 0..rounds {
        let member = random.random_range(0..3);
        let mut victims: Vec<_> = match round % 5 {
            0 | 4 => vec![&mut rulers.members[member]],
            1 => queries.iter_mut().take(1 + round / 5 % 2).collect(),
            2 => vec![&mut alertmanager],
            _ => vec![&mut rulers.members[member], &mut queries[member % 2]],
        };
        for victim in &mut victims {
            if round % 5 == 4 {
                victim.signal("TERM").await.unwrap();
                victim.ended().await.unwrap();
            } else {
                victim.kill().await.unwrap();
            }
        }
        let back = now() + random.random_range(200..3_500);
        until("the outage is over", async || now() > back).await;
        victims.iter_mut().for_each(|victim| victim.restart().unwrap());
        for victim in victims {
            victim.ready().await.unwrap();
        }
        rulers.settled().await.unwrap();
        // Alerts that wait in the memory of a ruler are lost with it.
        let returned = now();
        until("alerts arrive", async || inbox.all().last().is_some_and(|alert| alert.arrived > returned + 2_000)).await;
    }

    let ended = now();
    let starts = |group: i64| (began / 1_000 + 1..ended / 1_000).filter(move |start| (start - group) % PERIOD == 0);
    let expected = (0..GROUPS).flat_map(|group| starts(group).map(move |start| (group, start)));
    let expected: BTreeSet<_> = expected.filter(|(_, start)| (start + PERIOD) * 1_000 < ended).collect();
    let of_prometheus: BTreeSet<_> = episodes(&reference, began, ended).into_keys().collect();
    assert!(!of_prometheus.is_empty() && of_prometheus.is_subset(&expected), "{of_prometheus:?}");
    let has_all = async || {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let found = episodes(&inbox, began, ended);
        let is_resolved =
            |key: &&(i64, i64)| found.get(*key).is_some_and(|all| all.iter().any(|alert| !alert.is_firing()));
        let lacking: Vec<_> = expected.iter().filter(|key| !is_resolved(key)).collect();
        if lacking.is_empty() { Ok(found) } else { Err(format!("{lacking:?}\n{}", rulers.logs())) }
    };
    let found = poll("all alerts have arrived", has_all).await.unwrap();
    assert!(found.keys().eq(&expected));
    assert_fired_once(&found, &rulers);
    for n in 0..GROUPS {
        let mut always = inbox.named("Always");
        let group = n.to_string();
        always.retain(|alert| alert.labels["group"] == group && alert.arrived > began);
        super::assert_uninterrupted(&always);
        assert!(always.last().unwrap().ends_at > ended);
        assert_each_second(&queries[0].url(), &format!("clock{{group='{n}'}}"), began).await;
    }
    let shown = alertmanager.get("/api/v2/alerts", &[("filter", "alertname=Always")]).await.unwrap().json;
    assert_eq!(shown.as_array().unwrap().len() as i64, GROUPS);
}
