//! Tests compactors with a real bucket, while a store is queried.

use farview_block::{BlockMeta, Fetched, MetaFetcher};
use farview_integration::process::QUERY_PAUSE;
use farview_integration::{Farview, history};
use farview_model::TimeRange;
use farview_objstore::{Bucket, BucketConfig, BucketMetrics};
use farview_testkit::ports::free;
use farview_testkit::s3::{Fault, S3Server};
use farview_testkit::seed;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const HOUR: i64 = 3_600_000;
const DAY: i64 = 24 * HOUR;
/// Start of a range of two weeks, aligned in the same way as in the compactor, ms.
const START: i64 = 1_480 * 14 * DAY;
/// Samples of the queried metric in a block of two hours: one each minute for each service.
const SAMPLES: usize = history::SERVICES * 120;

/// A bucket with everything that is needed to fill it.
struct Data {
    bucket: Bucket,
    yaml: String,
    stage: std::path::PathBuf,
}

impl Data {
    fn new(yaml: String, stage: &Path) -> Self {
        let metrics = BucketMetrics::register(&mut prometheus_client::registry::Registry::default());
        let bucket = BucketConfig::parse(&yaml, "test").unwrap().create(metrics).unwrap();
        Self { bucket, yaml, stage: stage.join("stage") }
    }

    fn folder(root: &Path) -> Self {
        Self::new(farview_integration::blocks::folder_bucket(&root.join("bucket")), root)
    }

    async fn s3(root: &Path) -> (S3Server, Self) {
        std::fs::create_dir(root.join("blocks")).unwrap();
        let server = S3Server::start(root).await.unwrap();
        server.create_atomically();
        let data = Self::new(server.yaml("blocks"), root);
        (server, data)
    }

    /// Uploads blocks of two hours, each at the time of its number.
    async fn upload(&self, labels: &[(&str, &str)], replica: usize, numbers: impl IntoIterator<Item = i64>) {
        for number in numbers {
            let start = START + number * 2 * HOUR;
            let range = TimeRange::new(start, start + 2 * HOUR - 1);
            history::write(&self.bucket, &self.stage, labels, replica, range).await.unwrap();
        }
    }

    async fn fetch(&self) -> Fetched {
        MetaFetcher::new(self.bucket.clone(), None, 8).fetch().await.unwrap()
    }

    /// Returns the length in hours and the number of sources of each live block with this resolution.
    async fn lengths(&self, resolution: i64) -> Vec<(i64, usize)> {
        let fetched = self.fetch().await;
        let live =
            fetched.blocks.values().filter(|block| block.objects.deletion_mark.is_none()).map(|block| &block.meta);
        let mut live: Vec<_> = live.filter(|meta| meta.resolution() == resolution).collect();
        live.sort_by_key(|meta| meta.min_time);
        live.iter().map(|meta| ((meta.duration() + HOUR / 2) / HOUR, meta.compaction.sources.len())).collect()
    }

    fn arguments(&self, folder: &Path, name: &str) -> Vec<String> {
        vec![format!("--objstore.config={}", self.yaml), format!("--data-dir={}", folder.join(name).display())]
    }

    fn start(&self, folder: &Path, name: &str, service: &str, flags: &[&str]) -> Farview {
        let binary = farview_integration::binary().unwrap();
        let mut args = self.arguments(folder, name);
        args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&binary, folder, name, service, addresses, &args).unwrap()
    }
}

/// Runs a compactor until it has done everything.
async fn compact(data: &Data, folder: &Path, flags: &[&str]) -> String {
    let flags = [&["--consistency-delay=0s"][..], flags].concat();
    let mut compactor = data.start(folder, "compact", "compact", &flags);
    compactor.ended().await.unwrap();
    compactor.log()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_pass_merges_and_downsamples_everything() {
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    // Two ranges of two days, one of eight hours, and the newest block.
    data.upload(&[("cluster", "a")], 0, (0..52).chain([53])).await;
    let plan = compact(&data, dir.path(), &["--dry-run"]).await;
    assert!(plan.contains("compact {cluster=\"a\"} raw") && data.fetch().await.blocks.len() == 53, "{plan}");
    let log = compact(&data, dir.path(), &[]).await;
    assert_eq!(data.lengths(0).await, [(48, 24), (48, 24), (8, 4), (2, 1)], "{log}");
    assert_eq!(data.lengths(300_000).await, [(48, 24), (48, 24)], "{log}");
    // Nothing is left to do.
    let before = data.fetch().await.blocks.len();
    compact(&data, dir.path(), &[]).await;
    assert_eq!(data.fetch().await.blocks.len(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_keeps_its_info_after_receivers_that_may_have_two_servers_were_merged() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let data = Data::folder(dir);
    // The replica 300 scrapes half an interval after the first one.
    for (tenant, second) in [("even", 300), ("uneven", 1)] {
        data.upload(&[("tenant_id", tenant), ("receive_replica", "0")], 0, (0..24).chain([25])).await;
        data.upload(&[("tenant_id", tenant), ("receive_replica", "1")], second, (0..24).chain([25])).await;
    }
    let log = compact(&data, dir, &["--deduplication.replica-label=receive_replica", "--delete-delay=0s"]).await;
    assert_eq!(data.lengths(300_000).await, [(48, 48); 2], "{log}");
    let mut store = data.start(dir, "store", "store", &[]);
    store.ready().await.unwrap();
    let args = [format!("--endpoint={}", store.grpc), "--query.replica-label=receive_replica".to_owned()];
    let binary = farview_integration::binary().unwrap();
    let mut query = Farview::start(&binary, dir, "query", "query", (free().unwrap(), free().unwrap()), &args).unwrap();
    query.ready().await.unwrap();
    let time = ((START + DAY) / 1_000).to_string();
    for resolution in ["0s", "5m"] {
        for (func, tenant, has_info) in [("count", "even", true), ("max", "even", false), ("count", "uneven", false)] {
            let text = format!("sum({func}_over_time(mesh_errors_total{{tenant_id='{tenant}'}}[6h]))");
            let params = [("time", time.as_str()), ("max_source_resolution", resolution)];
            let answer = query.until(&text, &params, "a result", |answer| answer.vector().len() == 1).await.unwrap();
            let is_reported = answer.infos().iter().any(|info| info.contains("receivers that take turns"));
            assert_eq!(is_reported, has_info, "{text} {resolution}: {answer:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_block_stops_only_its_own_range() {
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    data.upload(&[("cluster", "a")], 0, 0..5).await;
    let bad = *data.fetch().await.blocks.keys().nth(1).unwrap();
    data.upload(&[("cluster", "b")], 0, 0..5).await;
    let chunks = dir.path().join("bucket").join(bad.to_string()).join("chunks/000001");
    let mut content = std::fs::read(&chunks).unwrap();
    let middle = content.len() / 2;
    content[middle] ^= 0x40;
    std::fs::write(&chunks, content).unwrap();
    let log = compact(&data, dir.path(), &[]).await;
    assert!(log.contains(&format!("--id={bad}")), "the log has the command that excludes the block: {log}");
    // The blocks before it are merged, and so are those after it.
    assert_eq!(data.lengths(0).await, [(2, 1), (8, 4), (2, 1), (4, 2), (2, 1), (2, 1)], "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_files_stop_only_their_own_groups() {
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    let clusters: Vec<String> = (0..50).map(|number| format!("c{number:02}")).collect();
    for cluster in &clusters {
        data.upload(&[("cluster", cluster)], 0, 0..5).await;
    }
    let cluster_of = |meta: &BlockMeta| meta.external_labels().labels().get("cluster").map(str::to_owned);
    let blocks = data.fetch().await.blocks;
    let damaged = ["meta.json", "index", "chunks/000001", "index"].iter().zip(&clusters).enumerate();
    let mut bad = Vec::new();
    for (number, (file, cluster)) in damaged {
        let (id, _) = blocks.iter().find(|(_, block)| cluster_of(&block.meta).as_ref() == Some(cluster)).unwrap();
        let path = dir.path().join("bucket").join(id.to_string()).join(file);
        let mut content = std::fs::read(&path).unwrap();
        // The compactor does not read the posting lists, which are in the second half of an index.
        let place = content.len() / 8;
        match number {
            3 => content.truncate(place),
            _ => content[place] ^= 0x80,
        }
        std::fs::write(&path, content).unwrap();
        bad.push(id.to_string());
    }
    let log = compact(&data, dir.path(), &[]).await;
    for id in &bad {
        assert!(log.contains(id), "the log names {id}: {log}");
        assert!(dir.path().join("bucket").join(id).join("index").is_file(), "{id} is kept");
    }
    let fetched = data.fetch().await;
    for cluster in &clusters[bad.len()..] {
        let live = fetched.blocks.values().filter(|block| block.objects.deletion_mark.is_none());
        let own = live.filter(|block| cluster_of(&block.meta).as_ref() == Some(cluster));
        let mut sources: Vec<usize> = own.map(|block| block.meta.compaction.sources.len()).collect();
        sources.sort_unstable();
        assert_eq!(sources, [1, 4], "{cluster}: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_delays_the_work_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    data.upload(&[("cluster", "a")], 0, 0..5).await;
    let args = [&data.arguments(dir.path(), "compact")[..], &["--consistency-delay=0s".to_owned()]].concat();
    let addresses = (free().unwrap(), free().unwrap());
    // The chunks of the merged block have 28 KB.
    let mut compactor = Farview::start_with_full_disk(dir.path(), "full", "compact", addresses, &args, 40).unwrap();
    compactor.ended().await.unwrap();
    assert!(compactor.log().contains("File too large"), "{}", compactor.log());
    assert_eq!(data.lengths(0).await, [(2, 1); 5], "{}", compactor.log());
    let log = compact(&data, dir.path(), &[]).await;
    assert_eq!(data.lengths(0).await, [(8, 4), (2, 1)], "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_are_merged_in_a_slow_bucket_with_errors() {
    let dir = tempfile::tempdir().unwrap();
    let (server, data) = Data::s3(dir.path()).await;
    data.upload(&[("cluster", "a")], 0, 0..5).await;
    let requests = AtomicUsize::new(0);
    let refused = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&refused);
    server.inject(move |_, _| match requests.fetch_add(1, Ordering::SeqCst) % 5 {
        0 => {
            count.fetch_add(1, Ordering::SeqCst);
            Some(Fault::Refuse(503, None))
        }
        _ => Some(Fault::Delay(Duration::from_millis(20))),
    });
    let log = compact(&data, dir.path(), &[]).await;
    server.heal();
    assert!(refused.load(Ordering::SeqCst) >= 10, "{refused:?} requests were refused");
    assert_eq!(data.lengths(0).await, [(8, 4), (2, 1)], "{log}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ../shared/golden"]
async fn a_bucket_that_thanos_has_compacted_is_left_as_it_is() {
    let golden = farview_testkit::golden();
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    copy(&golden.join("plain/bucket"), &dir.path().join("bucket"));
    let before: Vec<_> = data.fetch().await.blocks.into_keys().collect();
    let log = compact(&data, dir.path(), &[]).await;
    assert!(log.contains("everything is done"), "{log}");
    let fetched = data.fetch().await;
    assert!(fetched.blocks.values().all(|block| block.objects.deletion_mark.is_none()), "{log}");
    assert_eq!(fetched.blocks.into_keys().collect::<Vec<_>>(), before, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_waits_for_a_bucket_that_refuses_deletions() {
    let dir = tempfile::tempdir().unwrap();
    let (server, data) = Data::s3(dir.path()).await;
    data.upload(&[("cluster", "a")], 0, 0..5).await;
    server.inject(|method, path| (method == "DELETE" || path.contains("?delete")).then_some(Fault::Refuse(403, None)));
    let mut compactor = data.start(dir.path(), "compact", "compact", &["--wait", "--consistency-delay=0s"]);
    compactor.ready().await.unwrap();
    until_logged(&compactor, "waits until it can write and delete").await;
    server.heal();
    until_logged(&compactor, "created a block").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_compactor_works_on_a_bucket_that_refuses_conditions_without_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let (server, data) = Data::s3(dir.path()).await;
    data.upload(&[("cluster", "a")], 0, 0..5).await;
    // Only the conditional writes of the probe have such a key.
    server.inject(|method, path| (method == "PUT" && path.contains("/probe-")).then_some(Fault::Refuse(400, None)));
    let log = compact(&data, dir.path(), &["--farview.claim-timeout=3s"]).await;
    assert!(log.contains("only this compactor can work"), "{log}");
    assert_eq!(data.lengths(0).await, [(8, 4), (2, 1)], "{log}");
}

async fn until_logged(process: &Farview, text: &str) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !process.log().contains(text) {
        assert!(Instant::now() < deadline, "{text:?} is missing in {}", process.log());
        tokio::time::sleep(QUERY_PAUSE).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_is_served_under_the_route_prefix() {
    let dir = tempfile::tempdir().unwrap();
    let mut compactor =
        Data::folder(dir.path()).start(dir.path(), "compact", "compact", &["--wait", "--web.route-prefix=/below"]);
    compactor.ready().await.unwrap();
    assert_eq!(compactor.get("/below/api/v1/blocks", &[]).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn too_little_memory_is_not_blamed_on_a_block() {
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    data.upload(&[("cluster", "a")], 0, 0..5).await;
    let log = compact(&data, dir.path(), &["--farview.compact-memory=1MiB"]).await;
    assert!(log.contains("--farview.compact-memory=256MiB") && !log.contains("no-compact"), "{log}");
    let log = compact(&data, dir.path(), &["--farview.compact-memory=256MiB"]).await;
    assert_eq!(data.lengths(0).await, [(8, 4), (2, 1)], "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_logged_command_resolves_a_damaged_block() {
    for (file, is_missing) in [("index", true), ("chunks/000001", true), ("chunks/000001", false)] {
        let dir = tempfile::tempdir().unwrap();
        let data = Data::folder(dir.path());
        data.upload(&[("cluster", "a")], 0, [0]).await;
        let bad = data.fetch().await.blocks.into_keys().next().unwrap();
        data.upload(&[("cluster", "a")], 0, [1, 2, 168]).await;
        let path = dir.path().join(format!("bucket/{bad}/{file}"));
        match is_missing {
            true => std::fs::remove_file(path).unwrap(),
            false => std::fs::write(&path, vec![1; std::fs::read(&path).unwrap().len()]).unwrap(),
        }
        let log = compact(&data, dir.path(), &[]).await;
        assert!(
            log.contains(&format!("block {bad} is corrupt: {file}")) && !log.contains("everything is done"),
            "{log}"
        );
        let command = log.split("command=\"farview ").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
        let mut tool = std::process::Command::new(farview_integration::binary().unwrap());
        let output = tool.args(command.split(' ')).arg(format!("--objstore.config={}", data.yaml)).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let log = compact(&data, dir.path(), &["--retention.resolution-raw=2d"]).await;
        assert!(log.contains("everything is done"), "{log}");
        assert_eq!(data.lengths(HOUR).await, [(4, 2), (2, 1)], "{log}");
        assert_eq!(data.lengths(0).await, [(2, 1)], "only the damaged block is kept: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn old_unfinished_files_of_blocks_are_deleted_from_a_folder() {
    let dir = tempfile::tempdir().unwrap();
    let data = Data::folder(dir.path());
    let id = || farview_block::BlockId::generate().to_string();
    let folders = [(id(), 49), (id(), 47), ("other".to_owned(), 49)].map(|(name, hours)| {
        let folder = dir.path().join("bucket").join(name);
        std::fs::create_dir_all(folder.join("chunks")).unwrap();
        for name in ["index#1", "chunks/000001#2"] {
            let written = std::time::SystemTime::now() - Duration::from_secs(hours * 3_600);
            std::fs::File::create(folder.join(name)).unwrap().set_modified(written).unwrap();
        }
        folder
    });
    let log = compact(&data, dir.path(), &[]).await;
    assert_eq!(folders.map(|folder| folder.exists()), [false, true, true], "{log}");
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::write(&target, std::fs::read(entry.path()).unwrap()).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_stay_complete_while_compactors_are_killed() {
    let dir = tempfile::tempdir().unwrap();
    kill_compactors(Data::folder(dir.path()), dir.path(), seed()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_stay_complete_while_compactors_are_killed_with_s3() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("blocks")).unwrap();
    let server = S3Server::start(dir.path()).await.unwrap();
    server.create_atomically();
    kill_compactors(Data::new(server.yaml("blocks"), dir.path()), dir.path(), seed()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_stay_complete_while_compactors_are_killed_without_atomic_writes() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("blocks")).unwrap();
    let server = S3Server::start(dir.path()).await.unwrap();
    kill_compactors(Data::new(server.yaml("blocks"), dir.path()), dir.path(), seed()).await;
}

/// Kills or suspends one of two compactors at random moments, while blocks are uploaded and a store is asked for the number of all samples.
async fn kill_compactors(data: Data, folder: &Path, seed: u64) {
    let rounds: i32 = std::env::var("FARVIEW_COMPACT_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(4);
    // A compactor can be interrupted before it has marked the inputs of its result. The next cleanup marks them.
    let flags = [
        "--wait",
        "--wait-interval=1s",
        "--compact.cleanup-interval=2s",
        "--consistency-delay=0s",
        "--farview.claim-timeout=3s",
    ];
    let mut compactors: Vec<Farview> =
        ["compact-0", "compact-1"].map(|name| data.start(folder, name, "compact", &flags)).into_iter().collect();
    for compactor in &mut compactors {
        compactor.ready().await.unwrap();
    }
    let mut store = data.start(folder, "store", "store", &["--sync-block-duration=1s"]);
    store.ready().await.unwrap();
    let flags = [format!("--endpoint={}", store.grpc), "--farview.probe-interval=1s".to_owned()];
    let binary = farview_integration::binary().unwrap();
    let addresses = (free().unwrap(), free().unwrap());
    let mut query = Farview::start(&binary, folder, "query", "query", addresses, &flags).unwrap();
    query.ready().await.unwrap();

    let wanted = Arc::new(AtomicUsize::new(usize::MAX));
    let asking = tokio::spawn(ask(query, Arc::clone(&wanted)));
    let mut expected = 0;
    let mut random = StdRng::seed_from_u64(seed);
    for round in 0..rounds {
        let cluster = format!("c{}", round / 6);
        let first = i64::from(round % 6) * 4;
        data.upload(&[("cluster", &cluster)], 0, first..first + 4).await;
        expected += 4;
        let pause = random.random_range(0..1_500);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let victim = &mut compactors[round as usize % 2];
        if round % 4 == 3 {
            // Its claims expire after 3 s, so the other compactor takes them over.
            victim.signal("STOP").await.unwrap();
            tokio::time::sleep(Duration::from_secs(4)).await;
            victim.signal("CONT").await.unwrap();
        } else {
            victim.kill().await.unwrap();
            victim.restart().unwrap();
        }
    }
    // In the end everything is merged, except for the newest block of each stream.
    let log = || compactors.iter().map(Farview::log).collect::<String>();
    let mut small = usize::MAX;
    let mut deadline = Instant::now();
    loop {
        let lengths = data.lengths(0).await;
        let left = lengths.iter().filter(|(hours, _)| *hours == 2).count();
        let is_merged = left <= 4 * (rounds as usize).div_ceil(6);
        if is_merged && lengths.iter().map(|(_, sources)| sources).sum::<usize>() == expected {
            break;
        }
        if left < small {
            (small, deadline) = (left, Instant::now() + Duration::from_secs(60));
        }
        assert!(Instant::now() < deadline, "{lengths:?}\n{}", log());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    wanted.store(expected * SAMPLES, Ordering::Relaxed);
    let asked = asking.await.unwrap();
    println!("{rounds} rounds, {asked} responses, all of them complete");
}

/// Queries the number of samples of each cluster until it reaches `wanted`. Returns the number of responses. Blocks are added in the meantime, so the
/// number of samples may grow by whole blocks, but never decrease.
async fn ask(query: Farview, wanted: Arc<AtomicUsize>) -> usize {
    let time = ((START + 3 * DAY) / 1_000).to_string();
    let text = format!("sum by (cluster) (count_over_time({}[4d]))", history::Metric::Requests.name());
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut deadline = None;
    for asked in 1.. {
        let wanted = wanted.load(Ordering::Relaxed);
        let answer = query.query(&text, &[("time", &time)]).await.unwrap();
        assert!(answer.status == 200 && answer.warnings().is_empty(), "{answer:?}\n{}", query.log());
        for (labels, value) in answer.vector() {
            let cluster = labels["cluster"].as_str().unwrap().to_owned();
            let value = value.parse::<usize>().unwrap();
            let before = counts.insert(cluster.clone(), value).unwrap_or(0);
            assert!(value % SAMPLES == 0 && value >= before, "{cluster} had {before} samples, and has {value} now");
        }
        if counts.values().sum::<usize>() == wanted {
            return asked;
        }
        if wanted < usize::MAX {
            let deadline = *deadline.get_or_insert(Instant::now() + Duration::from_secs(30));
            assert!(Instant::now() < deadline, "{counts:?}, expected {wanted} samples\n{}", query.log());
        }
        tokio::time::sleep(QUERY_PAUSE).await;
    }
    unreachable!("the loop has no end")
}
