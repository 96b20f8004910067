//! Cuts one member of each service off from each thing that it needs. Queries, writes, alerts and compaction must go on.

mod new_members;
mod pairs;

use farview_integration::process::{QUERY_PAUSE, http};
use farview_integration::{Farview, binary, doctor, remote_write};
use farview_model::time::unix_millis;
use farview_model::{Labels, Series, TimeRange};
use farview_testkit::link::Cut;
use farview_testkit::poll;
use farview_workload::blocks::write_series;
use pairs::{GROUPS, Need, Pairs};
use std::collections::BTreeSet;
use std::time::SystemTime;

const HOUR: i64 = 3_600_000;
/// The start of the blocks in the bucket.
const START: i64 = 1_700_006_400_000;

/// The needs that are cut together, because different services have them, and the services whose second member must then step aside.
const ROUNDS: [(&[Need], &[&str]); 5] = [
    (&[Need::Bucket, Need::Endpoints], &["store", "receive", "rule", "query"]),
    (&[Need::Dns, Need::Prometheus], &["store", "receive", "rule", "query"]),
    (&[Need::QueryServices, Need::Disk], &["rule"]),
    // A network policy for outgoing traffic also blocks the calls to siblings.
    (&[Need::Alertmanager, Need::Siblings], &["rule"]),
    // A member without siblings does all the work itself.
    (&[Need::Siblings, Need::Callers], &[]),
];

fn now() -> i64 {
    unix_millis(SystemTime::now())
}

fn series(name: &str, round: usize, timestamps: Vec<i64>) -> Series {
    let labels = Labels::from_pairs([("__name__", name), ("round", &round.to_string())]);
    Series { labels, values: vec![1.0; timestamps.len()], timestamps, histograms: Vec::new() }
}

async fn is_ready(member: &Farview) -> bool {
    http().get(member.url() + "/-/ready").send().await.unwrap().status().is_success()
}

/// Waits until exactly the second members of these services are aside.
async fn until_aside(pairs: &Pairs, services: &[&str]) {
    let expected = BTreeSet::from_iter(services.iter().map(|service| format!("{service}-1")));
    let check = async || {
        tokio::time::sleep(10 * QUERY_PAUSE).await;
        let mut aside = BTreeSet::new();
        for member in pairs.members.values().flatten() {
            if member.metric("farview_member_stepped_aside", "").await.unwrap() == 1.0 && !is_ready(member).await {
                aside.insert(member.name().to_owned());
            }
        }
        if aside == expected { Ok(()) } else { Err(format!("{aside:?}\n{}", pairs.logs())) }
    };
    poll(&format!("{expected:?} are aside"), check).await.unwrap();
}

/// Checks that a strict query succeeds several times in a row, with this value.
async fn expect(query: &Farview, text: &str, time: i64, expected: usize) -> Result<(), String> {
    for _ in 0..3 {
        let time = format!("{:.3}", time as f64 / 1_000.0);
        let answer = query.query(text, &[("time", &time), ("partial_response", "false")]).await.unwrap();
        // Without a sidecar, the answer has an info that its replica answers for it.
        let has_succeeded = answer.status == 200 && answer.warnings().is_empty();
        if !has_succeeded || answer.vector().first().is_none_or(|(_, value)| *value != expected.to_string()) {
            return Err(format!("{}: {text} is not {expected}: {answer:?}", query.name()));
        }
    }
    Ok(())
}

/// Checks the results of the work that was added in this and all earlier rounds.
async fn check_work(pairs: &Pairs, round: usize) -> Result<(), String> {
    for query in &pairs.members["query"] {
        if is_ready(query).await {
            expect(query, "sum(scraped)", now(), 1).await?;
            expect(query, "count(last_over_time(pushed[1h]))", now(), round + 1).await?;
            expect(query, "count(last_over_time(stored[1h]))", START + HOUR, round + 1).await?;
        }
    }
    let alerts = pairs.inbox.named("Pushed");
    let alerts = alerts.iter().filter(|alert| alert.labels["round"] == *round.to_string());
    let groups = BTreeSet::from_iter(alerts.map(|alert| alert.labels["group"].to_string()));
    if groups.len() < GROUPS {
        return Err(format!("only the new alerts of the groups {groups:?} have arrived"));
    }
    let metas = std::fs::read_dir(&pairs.bucket)
        .unwrap()
        .filter_map(|block| std::fs::read(block.ok()?.path().join("meta.json")).ok());
    let metas = metas.filter_map(|text| serde_json::from_slice::<serde_json::Value>(&text).ok());
    // A compactor that takes over the work of another one may leave a second `meta.json` for the same input.
    let has_data = |meta: &serde_json::Value| meta["stats"]["numSeries"] == 1;
    let downsampled = metas.filter(|meta| meta["thanos"]["downsample"]["resolution"] == 300_000 && has_data(meta));
    let archives = BTreeSet::from_iter(downsampled.map(|meta| meta["thanos"]["labels"]["archive"].to_string()));
    if archives.len() == round + 1 { Ok(()) } else { Err(format!("only {archives:?} are downsampled")) }
}

/// Uploads a block that has to be downsampled, pushes a series that begins an alert, and waits for the results.
async fn work(pairs: &Pairs, round: usize) {
    let stage = tempfile::tempdir_in(pairs.bucket.parent().unwrap().parent().unwrap()).unwrap();
    let stored = series("stored", round, (0..48).map(|hour| START + hour * HOUR + HOUR / 2).collect());
    let range = TimeRange::new(START, START + 48 * HOUR - 1);
    let id = write_series(stage.path(), &[("archive", &round.to_string())], range, [stored]).unwrap().ulid.to_string();
    std::fs::rename(stage.path().join(&id), pairs.bucket.join(&id)).unwrap();
    let pushed = [series("pushed", round, vec![now()])];
    for (receiver, url) in pairs.members["receive"].iter().zip(&pairs.write_urls) {
        if is_ready(receiver).await {
            remote_write::send(url, &pushed).await.unwrap();
        }
    }
    let check = async || {
        tokio::time::sleep(10 * QUERY_PAUSE).await;
        check_work(pairs, round).await.map_err(|problem| format!("{problem}\n{}", pairs.logs()))
    };
    poll(&format!("the work of round {round} is done"), check).await.unwrap();
}

/// Checks that the members say why they are aside, and that a receiver without its bucket sends its senders away.
async fn check_reasons(pairs: &Pairs) {
    for service in ["store", "receive", "rule"] {
        let member = &pairs.members[service][1];
        assert!(
            member.log().lines().any(|line| line.contains("stepping aside") && line.contains("the bucket")),
            "{}",
            member.log()
        );
        assert!(member.metric("farview_member_unreachable_needs", "bucket").await.unwrap() > 0.0);
    }
    let refusal =
        remote_write::send(&pairs.write_urls[1], &[series("refused", 0, vec![now()])]).await.unwrap_err().to_string();
    assert!(refusal.contains("503") && refusal.contains("cannot reach the bucket, but another one can"), "{refusal}");
    let url = format!("--url={}", pairs.members["query"][0].url());
    let (_, text) = doctor::run(&binary().unwrap(), &[&url]).await.unwrap();
    assert!(["[stepped-aside]", "cannot reach the bucket"].iter().all(|words| text.contains(words)), "{text}");
}

async fn cut_in_turn(cut: Cut) {
    let dir = tempfile::tempdir().unwrap();
    let pairs = Pairs::start(dir.path()).await;
    work(&pairs, 0).await;
    for (round, (needs, aside)) in (1..).zip(ROUNDS) {
        for need in needs {
            pairs.cut(*need, cut).await;
        }
        until_aside(&pairs, aside).await;
        if needs.contains(&Need::Callers) {
            for ruler in &pairs.members["rule"] {
                let is_alone = async || ruler.metric("farview_rule_members", "").await.unwrap() == 1.0;
                farview_testkit::until("the ruler has lost its sibling", is_alone).await;
            }
        }
        work(&pairs, round).await;
        if needs.contains(&Need::Bucket) {
            check_reasons(&pairs).await;
        }
        pairs.heal();
        until_aside(&pairs, &[]).await;
    }
    work(&pairs, ROUNDS.len() + 1).await;
    let ended = now();
    for name in ["Always", "Pushed"] {
        let mut valid_until = std::collections::BTreeMap::new();
        for alert in pairs.inbox.named(name) {
            let before = valid_until.insert(alert.labels.to_string(), alert.ends_at);
            assert!(alert.is_firing() && before.is_none_or(|end| alert.arrived < end), "{alert:?} after {before:?}");
        }
        assert!(valid_until.len() >= GROUPS && valid_until.values().all(|end| *end > ended), "{valid_until:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_work_goes_on_while_one_member_is_refused() {
    cut_in_turn(Cut::Refusal).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_work_goes_on_while_one_member_gets_no_answers() {
    cut_in_turn(Cut::Silence).await;
}
