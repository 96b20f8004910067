//! Tests stores that divide the blocks among themselves: when stores are added or removed, responses stay complete and correct.

use farview_integration::Farview;
use farview_integration::history::{self, Metric, SERVICES};
use farview_integration::process::{Answer, QUERY_PAUSE, http};
use farview_model::TimeRange;
use farview_objstore::{BucketConfig, BucketMetrics};
use farview_testkit::dns::DnsServer;
use farview_testkit::poll;
use farview_testkit::ports::{self, free};
use farview_testkit::s3::{Fault, S3Server};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

const SERVICE: &str = "stores.test";
const CLUSTERS: usize = 4;
const DAY: i64 = 86_400_000;
const START: i64 = 1_790_000_000_000;
const DAYS: i64 = 60;
/// Number of slots of all stores together, with two replicas of each.
const COPIES: f64 = 256.0;

/// The stores, some of which may be stopped.
struct Stores {
    all: Vec<Farview>,
    up: Vec<bool>,
}

impl Stores {
    /// Returns the sum of a metric over all running stores.
    async fn sum(&self, metric: &str) -> f64 {
        let mut sum = 0.0;
        for (store, _) in self.all.iter().zip(&self.up).filter(|(_, up)| **up) {
            sum += store.metric(metric, "").await.unwrap();
        }
        sum
    }

    /// Waits until each slot is held and announced by two stores.
    async fn wait_until_settled(&self) {
        let settled = poll("each slot has two stores", async || {
            let held = self.sum("farview_store_shard_slots_held").await;
            let announced = self.sum("farview_store_shard_slots_announced").await;
            if (held, announced) == (COPIES, COPIES) {
                return Ok(());
            }
            let log: String = self.all.iter().map(Farview::log).collect();
            Err(format!("held {held}, announced {announced}\n{log}"))
        });
        settled.await.unwrap();
    }
}

async fn write_history(bucket: &Path, stage: &Path) -> usize {
    let config = farview_integration::blocks::folder_bucket(bucket);
    let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
    let bucket = BucketConfig::parse(&config, "test").unwrap().create(metrics).unwrap();
    let mut blocks = 0;
    for cluster in 0..CLUSTERS {
        let name = format!("c{cluster}");
        let range = TimeRange::new(START, START + DAYS * DAY);
        blocks += history::write(&bucket, stage, &[("cluster", &name)], 0, range).await.unwrap();
    }
    blocks
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_stay_correct_while_stores_leave_and_join() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    let blocks = write_history(&bucket, &dir.path().join("stage")).await;
    let dns = DnsServer::start().await.unwrap();
    let addresses: Vec<IpAddr> = (1..=5).map(|n| IpAddr::V4(Ipv4Addr::new(127, 0, 60, n))).collect();
    let port = ports::common(&addresses).unwrap();
    dns.set_ttl(1);
    dns.set_addresses(SERVICE, addresses.clone());
    let binary = farview_integration::binary().unwrap();
    let server = format!("--farview.dns-server={}", dns.addr());
    let start = |n: usize| {
        let args = [
            format!("--objstore.config={{type: FILESYSTEM, config: {{directory: {}}}}}", bucket.display()),
            format!("--data-dir={}", dir.path().join(format!("data-{n}")).display()),
            "--store.shards=auto".to_owned(),
            "--store.shards-hold=8s".to_owned(),
            format!("--farview.store-service=dns+{SERVICE}:{port}"),
            format!("--farview.store-name=store-{n}"),
            server.clone(),
        ];
        let at = (free().unwrap(), SocketAddr::new(addresses[n], port));
        Farview::start(&binary, dir.path(), &format!("store-{n}"), "store", at, &args).unwrap()
    };
    let mut stores = Stores { all: (0..5).map(start).collect(), up: vec![true; 5] };
    for store in &mut stores.all {
        store.ready().await.unwrap();
    }
    stores.wait_until_settled().await;
    let share = stores.sum("thanos_bucket_store_blocks_loaded").await;
    assert_eq!(share, 2.0 * blocks as f64, "each block is served by two stores");

    let args = [format!("--endpoint=dns+{SERVICE}:{port}"), server.clone(), "--farview.probe-interval=1s".to_owned()];
    let mut query =
        Farview::start(&binary, dir.path(), "query", "query", (free().unwrap(), free().unwrap()), &args).unwrap();
    query.ready().await.unwrap();
    query.until("count(up)", &[], "the data of all stores", |answer| answer.is_complete()).await.unwrap();

    let params =
        [("start", seconds(START + DAY)), ("end", seconds(START + (DAYS - 1) * DAY)), ("step", "43200".into())];
    let params: Vec<(&str, &str)> = params.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let text = format!("sum({})", Metric::Connections.name());
    let params = [&params[..], &[("query", &text)]].concat();
    // A store that does not answer in time is replaced by another one, which reads the blocks again.
    poll("a query reads each block from only one store", async || {
        let read = stores.sum("thanos_bucket_store_series_blocks_queried_sum").await;
        let answer = query.get("/api/v1/query_range", &params).await.unwrap();
        assert!(answer.is_complete(), "{answer:?}");
        let read = stores.sum("thanos_bucket_store_series_blocks_queried_sum").await - read;
        let is_once = read >= blocks as f64 - 2.0 * CLUSTERS as f64 && read <= 1.1 * blocks as f64;
        if is_once { Ok(()) } else { Err(format!("{read} of {blocks} blocks")) }
    })
    .await
    .unwrap();

    let stop = Arc::new(AtomicBool::new(false));
    let asked = Arc::new(AtomicUsize::new(0));
    let asking = tokio::spawn(ask(query, Arc::clone(&stop), Arc::clone(&asked)));
    let loads = |stores: &Stores| {
        let stores = stores.all[..4].iter().map(|store| format!("{}/metrics", store.url())).collect::<Vec<_>>();
        async move {
            let mut sum = 0.0;
            for url in stores {
                let text = http().get(url).send().await.unwrap().text().await.unwrap();
                let line = text.lines().find_map(|line| line.strip_prefix("thanos_bucket_store_block_loads_total "));
                sum += line.map_or(0.0, |value| value.parse::<f64>().unwrap());
            }
            sum
        }
    };
    let before = loads(&stores).await;
    stores.all[4].kill().await.unwrap();
    stores.up[4] = false;
    stores.wait_until_settled().await;
    let taken = loads(&stores).await - before;
    stores.all[4].restart().unwrap();
    stores.all[4].ready().await.unwrap();
    stores.up[4] = true;
    stores.wait_until_settled().await;
    let given = stores.sum("thanos_bucket_store_block_loads_total").await - loads(&stores).await;
    let is_enough = async || asked.load(Ordering::Relaxed) > 50 || asking.is_finished();
    farview_testkit::until("more than 50 responses are checked", is_enough).await;
    stop.store(true, Ordering::Relaxed);
    asking.await.unwrap();
    let asked = asked.load(Ordering::Relaxed);
    println!(
        "{blocks} blocks with two replicas; from 5 to 4 stores {taken} moved, from 4 to 5 {given}; {asked} responses, all complete and correct"
    );
    // The share of one of five stores, with a margin for the random distribution.
    let most = 2.0 * blocks as f64 / 5.0 * 1.3;
    assert!(taken > 0.0 && taken <= most && given > 0.0 && given <= most, "{taken}, {given}");
}

fn seconds(millis: i64) -> String {
    (millis / 1_000).to_string()
}

/// Repeats queries for different times and compares the results with the expected values.
async fn ask(query: Farview, stop: Arc<AtomicBool>, asked: Arc<AtomicUsize>) {
    let text = format!("sum({})", Metric::Connections.name());
    let mut day = 1;
    while !stop.load(Ordering::Relaxed) {
        day = day * 7 % 59 + 1;
        let t = START + day * DAY;
        let answer = query.query(&text, &[("time", &seconds(t))]).await.unwrap();
        let scraped = t.div_euclid(history::STEP) * history::STEP;
        let expected: f64 = (0..SERVICES).map(|i| Metric::Connections.value(i, scraped)).sum::<f64>() * CLUSTERS as f64;
        assert!(answer.is_complete() && answer.warnings().is_empty(), "{answer:?}");
        assert_eq!(
            answer.vector().first().map(|(_, value)| value.as_str()),
            Some(expected.to_string().as_str()),
            "{answer:?}"
        );
        asked.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(QUERY_PAUSE).await;
    }
}

/// `FARVIEW_PREVIOUS` may name the binary of a version whose slots depend on all labels. Without it, the stores begin without replica labels.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_move_into_one_slot_without_a_gap_during_an_update() {
    let dir = tempfile::tempdir().unwrap();
    let config = farview_integration::blocks::folder_bucket(&dir.path().join("bucket"));
    let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
    let bucket = BucketConfig::parse(&config, "test").unwrap().create(metrics).unwrap();
    let range = TimeRange::new(START, START + 3_600_000);
    let mut blocks = 0;
    for (cluster, replica) in (0..16).flat_map(|n| ["a", "b"].map(|replica| (format!("c{n}"), replica))) {
        let labels = [("cluster", cluster.as_str()), ("replica", replica)];
        blocks += history::write(&bucket, &dir.path().join("stage"), &labels, 0, range).await.unwrap();
    }
    let binary = farview_integration::binary().unwrap();
    let addresses = [(); 4].map(|()| free().unwrap());
    let previous = std::env::var_os("FARVIEW_PREVIOUS").map(std::path::PathBuf::from);
    let start = |n: usize, is_updated: bool| {
        let mut args = vec![
            format!("--objstore.config={config}"),
            format!("--data-dir={}", dir.path().join(format!("data-{n}")).display()),
            "--store.shards=auto".to_owned(),
            "--store.shards-hold=8s".to_owned(),
            format!("--farview.store-name=store-{n}"),
        ];
        args.extend(addresses.map(|address| format!("--farview.store-service={address}")));
        args.extend((!is_updated && previous.is_none()).then(|| "--store.replica-label=none".to_owned()));
        let binary = previous.as_ref().filter(|_| !is_updated).unwrap_or(&binary);
        Farview::start(binary, dir.path(), &format!("store-{n}"), "store", (free().unwrap(), addresses[n]), &args)
            .unwrap()
    };
    let mut stores = Stores { all: (0..4).map(|n| start(n, false)).collect(), up: vec![true; 4] };
    for store in &mut stores.all {
        store.ready().await.unwrap();
    }
    stores.wait_until_settled().await;
    let mut args = addresses.map(|address| format!("--endpoint={address}")).to_vec();
    args.extend(["--query.replica-label=replica".to_owned(), "--farview.probe-interval=1s".to_owned()]);
    let text = format!("count({})", Metric::Connections.name());
    let time = seconds(START + 1_800_000);
    let mut queries = Vec::new();
    for (n, binary) in [&binary].into_iter().chain(&previous).enumerate() {
        let at = (free().unwrap(), free().unwrap());
        queries.push(Farview::start(binary, dir.path(), &format!("query-{n}"), "query", at, &args).unwrap());
        queries[n].ready().await.unwrap();
        queries[n].until(&text, &[("time", &time)], "all stores", Answer::is_complete).await.unwrap();
    }
    let evaluation = async || {
        let answer = queries[0].get("/api/v1/query_explain", &[("query", &text), ("time", &time)]).await.unwrap();
        answer.json["data"]["evaluation"][0].clone()
    };
    assert!(evaluation().await["reason"].as_str().unwrap().contains("have replicas of the same series"));

    // In a rollout, the query services stop using a store before it ends. This lock has the same effect.
    let stopping = tokio::sync::Mutex::new(());
    let update = async {
        for n in 0..4 {
            let guard = stopping.lock().await;
            stores.all[n].kill().await.unwrap();
            for query in &queries {
                let is_down = async || {
                    let known = query.get("/api/v1/stores", &[]).await.unwrap().json["data"]["store"].clone();
                    let mut all = known.as_array().into_iter().flatten();
                    let is_up = all.any(|one| one["name"] == addresses[n].to_string() && one["lastError"].is_null());
                    (!is_up).then_some(()).ok_or(known.to_string())
                };
                poll("the query service has noticed", is_down).await.unwrap();
            }
            drop(guard);
            stores.all[n] = start(n, true);
            stores.all[n].ready().await.unwrap();
            stores.wait_until_settled().await;
            for query in &queries {
                let is_known = async || {
                    let known = query.get("/api/v1/stores", &[]).await.unwrap().json["data"]["store"].clone();
                    let is_up =
                        |store: &serde_json::Value| store["lastError"].is_null() && store["labelSets"][0].is_object();
                    known.as_array().is_some_and(|all| all.iter().all(is_up)).then_some(()).ok_or(known.to_string())
                };
                poll("the query service knows the slots", is_known).await.unwrap();
            }
        }
        let has_ended = async || match (stores.sum("thanos_bucket_store_blocks_loaded").await, evaluation().await) {
            (loaded, plan) if loaded == 2.0 * blocks as f64 && plan["reason"].is_null() => Ok(()),
            other => Err(format!("{other:?}")),
        };
        poll("leaves have all replicas, and each block is in one slot", has_ended).await.unwrap();
    };
    let ask = async {
        for query in queries.iter().cycle() {
            let guard = stopping.lock().await;
            let answer = query.query(&text, &[("time", &time), ("dedup", "false")]).await.unwrap();
            drop(guard);
            let count = answer.vector().first().map(|(_, count)| count.clone());
            assert!(count == Some((32 * SERVICES).to_string()) && answer.warnings().is_empty(), "{answer:?}");
            tokio::time::sleep(QUERY_PAUSE).await;
        }
    };
    tokio::select! { () = update => {}, () = ask => {} }
}

/// The store has listed the bucket, but its reads of the blocks fail, so that it cannot load them.
#[tokio::test(flavor = "multi_thread")]
async fn queries_report_a_store_that_is_still_loading() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("s3/blocks")).unwrap();
    let server = S3Server::start(&dir.path().join("s3")).await.unwrap();
    let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
    let bucket = BucketConfig::parse(&server.yaml("blocks"), "test").unwrap().open(metrics).unwrap();
    let range = TimeRange::new(START, START + DAY);
    history::write(&bucket, &dir.path().join("stage"), &[("cluster", "a")], 0, range).await.unwrap();
    server.inject(|method, path| (method == "GET" && path.contains("/index")).then_some(Fault::Refuse(503, None)));

    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses(SERVICE, vec![Ipv4Addr::new(127, 0, 0, 1).into()]);
    let binary = farview_integration::binary().unwrap();
    let at = (free().unwrap(), free().unwrap());
    let dns_server = format!("--farview.dns-server={}", dns.addr());
    let args = [
        format!("--objstore.config={}", server.yaml("blocks")),
        format!("--data-dir={}", dir.path().join("data").display()),
        "--store.shards=auto".to_owned(),
        format!("--farview.store-service=dns+{SERVICE}:{}", at.1.port()),
        "--farview.store-name=store-0".to_owned(),
        dns_server.clone(),
    ];
    let mut store = Farview::start(&binary, dir.path(), "store", "store", at, &args).unwrap();
    store.ready().await.unwrap();
    let args = [format!("--endpoint={}", store.grpc), "--farview.probe-interval=1s".to_owned()];
    let mut query =
        Farview::start(&binary, dir.path(), "query", "query", (free().unwrap(), free().unwrap()), &args).unwrap();
    query.ready().await.unwrap();

    let text = format!("count({})", Metric::Connections.name());
    let time = seconds(START + DAY / 2);
    let early = query.query(&text, &[("time", &time)]).await.unwrap();
    assert!(early.vector().is_empty() && !early.is_complete() && !early.warnings().is_empty(), "{early:?}");
    server.heal();
    let wanted = |answer: &Answer| {
        assert!(!answer.vector().is_empty() || !answer.is_complete(), "silently incomplete: {answer:?}");
        answer.is_complete()
    };
    query.until(&text, &[("time", &time)], "the data of the store", wanted).await.unwrap();
}
