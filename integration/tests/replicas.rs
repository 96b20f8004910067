//! Tests deduplication through all services: two replicas of a hundred counters, partly in a bucket and partly in two Prometheus servers.
//! The result must equal that of deduplicating the samples directly.

#[path = "../../shared/data/series/tests/replicas/world.rs"]
#[allow(dead_code, reason = "its own tests use the rest")]
mod world;

use farview_block::BlockId;
use farview_integration::process::Answer;
use farview_integration::{Farview, binary, blocks};
use farview_model::{Labels, Samples, TimeRange};
use farview_series::{AggrChunk, DedupFunc, SeriesReader};
use farview_testkit::ports::free;
use farview_testkit::prometheus::Prometheus;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use world::{Random, Replica, World, is_stale_marker};

const CASES: usize = 100;
const HOUR: i64 = 3_600_000;
/// Prometheus has the samples after the first time, and the bucket those before the second. Between these times, both have them.
const CUTS: (i64, i64) = (2 * HOUR, 4 * HOUR);

fn case(number: usize) -> String {
    format!("{number:03}")
}

/// Writes one replica of all cases as a block.
fn write(folder: &Path, worlds: &[World], replica: usize, base: i64, range: TimeRange) {
    let name = format!("r{replica}");
    let mut symbols = BTreeSet::from(["__name__".to_owned(), "case".to_owned(), "c_total".to_owned()]);
    symbols.extend((0..worlds.len()).map(case));
    let series = worlds.iter().enumerate().filter_map(|(number, world)| {
        let Replica { interval, samples } = &world.replicas[replica];
        let samples = samples.iter().filter(|(t, _)| range.contains(*t)).map(|(t, value)| (t + base, *value));
        let chunks = Replica { interval: *interval, samples: samples.collect() }.chunks(50, None);
        (!chunks.is_empty())
            .then(|| (Labels::from_pairs([("__name__", "c_total".to_owned()), ("case", case(number))]), chunks))
    });
    let range = TimeRange::new(range.mint + base, range.maxt + base);
    let id = BlockId::generate();
    let labels = [("cluster", "x"), ("replica", name.as_str())];
    blocks::write(&folder.join(id.to_string()), id, &labels, range, symbols, series).unwrap();
}

/// Returns the samples of each case, with times in ms since `base`.
fn matrix(answer: &Answer, base: i64) -> BTreeMap<String, Vec<(i64, f64)>> {
    let series = answer.json["data"]["result"].as_array().unwrap().iter().map(|series| {
        let values = series["values"].as_array().unwrap().iter();
        let values = values.map(|pair| {
            let t = (pair[0].as_f64().unwrap() * 1_000.0).round() as i64 - base;
            (t, pair[1].as_str().unwrap().parse().unwrap())
        });
        (series["metric"]["case"].as_str().unwrap().to_owned(), values.collect())
    });
    series.collect()
}

/// Returns the deduplicated samples of a case.
fn expected(world: &World, range: TimeRange) -> Vec<(i64, f64)> {
    let replicas = world.replicas.iter().enumerate();
    let mut chunks: Vec<AggrChunk> =
        replicas.flat_map(|(number, replica)| replica.chunks(50, Some(&World::source(number, "")))).collect();
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    let mut out = Samples::default();
    SeriesReader::new("", DedupFunc::Fill).read(&chunks, range, &mut out).unwrap();
    out.timestamps.into_iter().zip(out.values).filter(|(_, value)| !is_stale_marker(*value)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_in_buckets_and_prometheus_are_deduplicated_by_every_service() {
    let binary = binary().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
    let base = (now / HOUR - 12) / 2 * 2 * HOUR;
    let worlds = (0..CASES as u64).map(|case| {
        let mut world = World::new(&mut Random(case + (1 << 42)), false);
        world.replicas.truncate(2);
        world
    });
    let worlds: Vec<World> = worlds.collect();
    let last = worlds.iter().map(|world| world.end).max().unwrap();
    let start = |name: &str, service: &str, args: &[String]| {
        Farview::start(&binary, dir.path(), name, service, (free().unwrap(), free().unwrap()), args).unwrap()
    };
    let bucket = dir.path().join("bucket");
    let mut services = Vec::new();
    let mut servers = Vec::new();
    for replica in 0..2 {
        write(&bucket, &worlds, replica, base, TimeRange::new(0, CUTS.1));
        let data = dir.path().join(format!("blocks-{replica}"));
        write(&data, &worlds, replica, base, TimeRange::new(CUTS.0, last));
        let block = std::fs::read_dir(&data).unwrap().next().unwrap().unwrap().path();
        let name = format!("r{replica}");
        let server = Prometheus::builder().external_label("cluster", "x").external_label("replica", &name);
        let server = server.blocks(&block).start().await.unwrap();
        services.push(start(&name, "sidecar", &[format!("--prometheus.url={}", server.url())]));
        servers.push(server);
    }
    let config = format!("--objstore.config=type: FILESYSTEM\nconfig: {{directory: {}}}\n", bucket.display());
    services.push(start("store", "store", &[config, format!("--data-dir={}", dir.path().join("store").display())]));
    for service in &mut services {
        service.ready().await.unwrap();
    }
    let mut args: Vec<String> = services.iter().map(|service| format!("--endpoint={}", service.grpc)).collect();
    args.push("--query.replica-label=replica".to_owned());
    let mut query = start("query", "query", &args);
    query.ready().await.unwrap();
    let mut above =
        start("above", "query", &[format!("--endpoint={}", query.grpc), "--query.replica-label=replica".to_owned()]);
    above.ready().await.unwrap();
    let end = ((base + last) / 1_000).to_string();
    let window = last / 1_000;
    for query in [&query, &above] {
        let text = format!("c_total[{window}s]");
        let all = |answer: &Answer| answer.is_complete() && matrix(answer, base).len() >= CASES - 2;
        let answer = query.until(&text, &[("time", &end)], "all cases", all).await.unwrap();
        let got = matrix(&answer, base);
        let range = TimeRange::new(last % 1_000 + 1, last);
        let mut differ = Vec::new();
        let mut samples = 0;
        for (number, world) in worlds.iter().enumerate() {
            let wanted = expected(world, range);
            let got = got.get(&case(number)).cloned().unwrap_or_default();
            samples += wanted.len();
            if got != wanted {
                let count = got.iter().filter(|one| !wanted.contains(one)).count();
                differ.push((number, count, got.len(), wanted.len()));
            }
        }
        println!("{samples} samples compared, cases that differ: {differ:?}");
        assert!(samples > CASES * 100, "{samples}");
        // At the boundary between the bucket and Prometheus, a stale marker or a first sample may be lost.
        assert!(differ.len() <= 3 && differ.iter().all(|(_, count, ..)| *count <= 2), "{differ:?}");
    }
}
