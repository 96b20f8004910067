//! Blocks of known samples, merged and read again.

use crate::common;
use crate::common::{Series, chunks, describe_result, input, samples};
use farview_block::{BlockId, BlockMeta, ThanosMeta};
use farview_compaction::{CompactionError, Input, Options, Overlap, merge};
use farview_model::{ErrorKind, FloatHistogram, Labels, Samples, Span, TimeRange};
use farview_series::AggrChunk;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_tsdb::Tombstones;
use farview_tsdb::index::{INDEX_HEAD_LEN, SeriesRef};
use proptest::prelude::*;
use std::path::Path;
use std::sync::Arc;

const STEP: i64 = 15_000;
/// 2026-01-01, at the beginning of a range of two hours.
const START: i64 = 1_767_225_600_000;

fn labels(series: usize) -> Labels {
    Labels::from_pairs([("__name__", "m".to_owned()), ("pod", format!("pod-{series:05}"))])
}

/// The true samples of a series: floats or histograms by its number.
fn truth(series: usize, steps: impl Iterator<Item = i64>) -> Samples {
    let mut samples = Samples::default();
    for step in steps {
        let t = START + step * STEP;
        match series % 3 {
            0 => samples.push(t, (step * series as i64) as f64),
            1 => samples.push_with_start(t, step as f64 / 7.0, 5),
            _ => samples.push_histogram(
                t,
                Arc::new(FloatHistogram {
                    count: step as f64,
                    sum: t as f64,
                    positive_spans: vec![Span { offset: 1, length: 1 }],
                    positive_buckets: vec![step as f64],
                    ..FloatHistogram::default()
                }),
            ),
        }
    }
    samples
}

async fn merged(folder: &Path, inputs: Vec<Input>, options: &Options) -> Result<Series, CompactionError> {
    let id = BlockId::generate();
    let written = merge(&common::bucket(folder), inputs, id, options, Arc::default()).await?;
    describe_result(folder, id, 0, &written);
    Ok(chunks(folder, id))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn parts_that_are_merged_give_all_samples_once(
        // For each block: which series it has, from which step on, and how many.
        blocks in prop::collection::vec(prop::collection::btree_map(0usize..6, (0i64..400, 1i64..300), 0..6), 1..6),
        overlap in prop_oneof![Just(Overlap::Merge), Just(Overlap::Fill), Just(Overlap::Penalty)],
    ) {
        let folder = tempfile::tempdir().unwrap();
        let mut expected = std::collections::BTreeMap::<usize, std::collections::BTreeSet<i64>>::new();
        let mut inputs = Vec::new();
        for parts in &blocks {
            let mut series = Series::new();
            for (number, (from, count)) in parts {
                let steps = *from..from + count;
                expected.entry(*number).or_default().extend(steps.clone());
                series.insert(labels(*number), AggrChunk::pack(&truth(*number, steps)).unwrap());
            }
            inputs.push(input(&common::write(folder.path(), &series), 0));
        }
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let options = Options { overlap, ..Options::default() };
        let found = runtime.block_on(merged(folder.path(), inputs, &options)).unwrap();
        prop_assert_eq!(found.len(), expected.len());
        for (number, steps) in expected {
            prop_assert_eq!(samples(&found[&labels(number)]), truth(number, steps.into_iter()));
        }
    }
}

/// Two blocks of some series that follow each other.
fn two_blocks(folder: &Path, count: usize) -> [Arc<BlockMeta>; 2] {
    [0..480, 480..960].map(|steps| {
        let series = (0..count).map(|i| (labels(i), AggrChunk::pack(&truth(i, steps.clone())).unwrap()));
        common::write(folder, &series.collect())
    })
}

#[tokio::test]
async fn a_damaged_input_is_named_or_was_not_needed() {
    let folder = tempfile::tempdir().unwrap();
    let metas = two_blocks(folder.path(), 60);
    let inputs = || metas.iter().map(|meta| input(meta, 0)).collect::<Vec<_>>();
    let whole = merged(folder.path(), inputs(), &Options::default()).await.unwrap();
    let block = folder.path().join(metas[1].ulid.to_string());
    let mut random = 0x9E37_79B9_7F4A_7C15u64;
    let mut refused = 0;
    for name in ["index", "chunks/000001"] {
        let bytes = std::fs::read(block.join(name)).unwrap();
        for round in 0..120 {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            let at = (random >> 8) as usize % bytes.len();
            let mut damaged = bytes.clone();
            match round % 5 {
                0 => damaged.truncate(at),
                _ => damaged[at] ^= 1 << (random % 8),
            }
            std::fs::write(block.join(name), &damaged).unwrap();
            match merged(folder.path(), inputs(), &Options::default()).await {
                // Posting lists are made anew, and padding is skipped.
                Ok(found) => assert!(found == whole, "{name}: byte {at}, round {round}"),
                Err(error) => {
                    assert_eq!((error.kind(), error.block()), (ErrorKind::Corrupt, Some(metas[1].ulid)), "{error}");
                    refused += 1;
                }
            }
        }
        std::fs::write(block.join(name), &bytes).unwrap();
    }
    assert!(refused > 150, "{refused}");
}

#[tokio::test]
async fn an_input_that_was_deleted_or_is_too_old_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let metas = two_blocks(folder.path(), 3);
    let inputs = || metas.iter().map(|meta| input(meta, 0)).collect::<Vec<_>>();
    let index = folder.path().join(metas[0].ulid.to_string()).join("index");
    let mut bytes = std::fs::read(&index).unwrap();
    bytes[INDEX_HEAD_LEN - 1] = 1;
    std::fs::write(&index, &bytes).unwrap();
    let error = merged(folder.path(), inputs(), &Options::default()).await.unwrap_err();
    assert!(matches!(error, CompactionError::Unsupported { block, .. } if block == metas[0].ulid), "{error}");
    std::fs::remove_file(&index).unwrap();
    let error = merged(folder.path(), inputs(), &Options::default()).await.unwrap_err();
    assert_eq!((error.kind(), error.block()), (ErrorKind::NotFound, Some(metas[0].ulid)), "{error}");
}

#[tokio::test]
async fn deleted_samples_are_left_out_and_files_need_not_be_listed() {
    let folder = tempfile::tempdir().unwrap();
    let [meta, _] = two_blocks(folder.path(), 2);
    let block = folder.path().join(meta.ulid.to_string());
    let local = farview_localblock::LocalBlock::open(&block).unwrap();
    let references: Vec<SeriesRef> =
        local.series(&[], TimeRange::ALL, 9).unwrap().iter().map(|series| series.reference).collect();
    let mut stones = Tombstones::default();
    stones.add(references[0], TimeRange::new(START + 100 * STEP, START + 199 * STEP));
    stones.add(references[1], TimeRange::ALL);
    std::fs::write(block.join("tombstones"), stones.encode()).unwrap();
    let thanos = ThanosMeta { files: vec![], ..meta.thanos.clone().unwrap() };
    let meta = Arc::new(BlockMeta { thanos: Some(thanos), ..BlockMeta::clone(&meta) });
    let found = merged(folder.path(), vec![input(&meta, 0)], &Options::default()).await.unwrap();
    assert_eq!(found.len(), 1);
    assert_eq!(samples(&found[&labels(0)]), truth(0, (0..100).chain(200..480)));
}

#[tokio::test]
async fn posting_lists_beyond_the_memory_go_to_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let meta = common::write(
        folder.path(),
        &(0..40_000).map(|i| (labels(i), AggrChunk::pack(&truth(0, 0..2)).unwrap())).collect(),
    );
    let small =
        Options { memory: 40 << 20, part_size: 1 << 20, spill: folder.path().join("spill"), ..Options::default() };
    let mut indexes = Vec::new();
    for options in [Options::default(), small.clone()] {
        let id = BlockId::generate();
        let bucket = common::bucket(folder.path());
        let written = merge(&bucket, vec![input(&meta, 0)], id, &options, Arc::default()).await.unwrap();
        describe_result(folder.path(), id, 0, &written);
        indexes.push(std::fs::read(folder.path().join(id.to_string()).join("index")).unwrap());
    }
    assert!(indexes[0] == indexes[1]);
    assert_eq!(std::fs::read_dir(&small.spill).unwrap().count(), 0, "nothing is left behind");
    let options = Options { memory: 10 << 20, ..small };
    let error = merged(folder.path(), vec![input(&meta, 0)], &options).await.unwrap_err();
    assert!(matches!(error, CompactionError::Memory { limit: 10_485_760, .. }), "{error}");
}

#[tokio::test]
async fn symbols_that_exceed_the_memory_limit_are_merged() {
    let folder = tempfile::tempdir().unwrap();
    let one =
        |i: usize| (Labels::from_pairs([("id", format!("{i:x<2000}"))]), AggrChunk::pack(&truth(0, 0..2)).unwrap());
    let metas = [0..5_000, 3_000..8_000].map(|range| common::write(folder.path(), &range.map(one).collect()));
    let options =
        Options { memory: 14 << 20, part_size: 256 << 10, spill: folder.path().join("spill"), ..Options::default() };
    let id = BlockId::generate();
    let inputs = metas.iter().map(|meta| input(meta, 0)).collect();
    merge(&common::bucket(folder.path()), inputs, id, &options, Arc::default()).await.unwrap();
    let whole = common::write(folder.path(), &(0..8_000).map(one).collect());
    let index = |id: BlockId| std::fs::read(folder.path().join(format!("{id}/index"))).unwrap();
    assert!(index(id) == index(whole.ulid));
}

#[tokio::test]
async fn every_damaged_byte_of_the_symbols_is_found() {
    let folder = tempfile::tempdir().unwrap();
    let metas = two_blocks(folder.path(), 3);
    let path = folder.path().join(format!("{}/index", metas[1].ulid));
    let index = std::fs::read(&path).unwrap();
    for at in 0..farview_tsdb::index::Toc::decode(&index).unwrap().series as usize {
        for bit in [1, 0x80] {
            let mut damaged = index.clone();
            damaged[at] ^= bit;
            std::fs::write(&path, damaged).unwrap();
            let error = merged(folder.path(), metas.iter().map(|meta| input(meta, 0)).collect(), &Options::default())
                .await
                .unwrap_err();
            assert!(matches!(error, CompactionError::Corrupt { block, .. } if block == metas[1].ulid), "{at}: {error}");
        }
    }
}

#[tokio::test]
async fn a_merge_that_is_dropped_leaves_no_index() {
    let folder = tempfile::tempdir().unwrap();
    let metas = two_blocks(folder.path(), 300);
    let bucket = common::bucket(folder.path());
    let id = BlockId::generate();
    let options = Options { part_size: 4 << 10, ..Options::default() };
    let block = folder.path().join(id.to_string());
    let files = || -> Vec<String> {
        let all = [block.clone(), block.join("chunks")].into_iter().filter_map(|folder| std::fs::read_dir(folder).ok());
        all.flatten()
            .map(|entry| entry.unwrap())
            .filter(|entry| entry.file_type().unwrap().is_file())
            .map(|entry| entry.path().display().to_string())
            .collect()
    };
    let work = merge(&bucket, metas.iter().map(|meta| input(meta, 0)).collect(), id, &options, Arc::default());
    let has_begun = async {
        while files().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        () = has_begun => {}
        done = work => { done.unwrap(); }
    }
    for _ in 0..1_000 {
        if !files().iter().any(|file| file.contains('#')) {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    assert!(!files().iter().any(|file| file.contains('#')), "unfinished uploads are left: {:?}", files());
}

#[tokio::test]
async fn prometheus_reads_a_merged_block() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let metas = two_blocks(folder.path(), 300);
    let id = BlockId::generate();
    let inputs = metas.iter().map(|meta| input(meta, 0)).collect();
    let written = merge(&common::bucket(folder.path()), inputs, id, &Options::default(), Arc::default()).await?;
    describe_result(folder.path(), id, 0, &written);
    for version in Version::ALL {
        let mut prometheus = Prometheus::builder().version(version).start().await?;
        prometheus.kill().await?;
        let data = prometheus.dir().join("data").join(id.to_string());
        std::fs::create_dir_all(data.join("chunks"))?;
        for file in ["index", "meta.json", "chunks/000001"] {
            std::fs::copy(folder.path().join(id.to_string()).join(file), data.join(file))?;
        }
        let mut command = tokio::process::Command::new(version.promtool()?);
        let output =
            command.args(["tsdb", "analyze"]).arg(prometheus.dir().join("data")).arg(id.to_string()).output().await?;
        let out = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && out.contains("Series: 300"),
            "{out}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        prometheus.restart().await?;
        let at = Some(((START + 959 * STEP) / 1_000) as f64);
        let result = prometheus.query("m{pod=\"pod-00003\"}", at).await?;
        assert_eq!(result[0]["value"][1], (959 * 3).to_string(), "{version:?}: {result}");
        let result = prometheus.query("count_over_time(m{pod=\"pod-00003\"}[5h])", at).await?;
        assert_eq!(result[0]["value"][1], "960", "{version:?}: {result}");
    }
    Ok(())
}

#[tokio::test]
async fn all_samples_of_receivers_are_kept_but_not_those_of_two_servers() {
    for (label, values, expected) in [
        ("receive_replica", ["0", "1"], 200),
        ("prometheus_replica", ["0", "1"], 100),
        ("replica", ["r-0", ""], 200),
        ("replica", ["r-0", "r-1"], 100),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let inputs = [0, 1].map(|replica| {
            let mut all = Samples::default();
            (0..100).for_each(|step| all.push(START + step * STEP + step + STEP / 2 * replica, 1.0));
            let series = [(labels(0), AggrChunk::pack(&all).unwrap())].into();
            let mut meta = BlockMeta::clone(&common::write(folder.path(), &series));
            let external = [(label, values[replica as usize]), ("receive", "true"), ("tenant_id", "t")];
            let external = external.into_iter().filter(|(_, value)| !value.is_empty());
            let external = external.map(|(name, value)| (name.to_owned(), value.to_owned()));
            meta.thanos = Some(ThanosMeta { labels: external.collect(), ..meta.thanos.unwrap_or_default() });
            input(&Arc::new(meta), replica as usize)
        });
        for overlap in [Overlap::Fill, Overlap::Penalty] {
            let options = Options { overlap, ..Options::default() };
            let found = merged(folder.path(), inputs.to_vec(), &options).await.unwrap();
            assert_eq!(samples(&found[&labels(0)]).len(), expected, "{label} {overlap:?}");
        }
    }
}

/// Returns the times of a series that was merged from two blocks with these values of an external label. All times are in ms since [`START`].
async fn merged_times(label: &str, block: std::ops::Range<i64>, replicas: [Vec<i64>; 2]) -> Vec<i64> {
    let folder = tempfile::tempdir().unwrap();
    let inputs = [0, 1].map(|replica| {
        let mut all = Samples::default();
        replicas[replica].iter().for_each(|time| all.push(START + time, 1.0));
        let series = [(labels(0), AggrChunk::pack(&all).unwrap())].into();
        let mut meta = BlockMeta::clone(&common::write(folder.path(), &series));
        meta.min_time = START + block.start;
        meta.max_time = START + block.end;
        let external = [(label.to_owned(), replica.to_string())];
        meta.thanos = Some(ThanosMeta { labels: external.into_iter().collect(), ..meta.thanos.unwrap_or_default() });
        input(&Arc::new(meta), replica)
    });
    let options = Options { overlap: Overlap::Fill, ..Options::default() };
    let found = merged(folder.path(), inputs.to_vec(), &options).await.unwrap();
    samples(&found[&labels(0)]).timestamps.iter().map(|time| time - START).collect()
}

#[tokio::test]
async fn the_second_replica_adds_no_sample_at_the_ends_of_a_block() {
    let scrapes = |offset: i64| Vec::from_iter((0..480).map(|step| step * STEP + offset));
    for (first, second) in [(1_000, 14_000), (14_000, 1_000)] {
        let found = merged_times("prometheus_replica", 0..480 * STEP, [scrapes(first), scrapes(second)]).await;
        assert_eq!(found, scrapes(first));
    }
}

#[tokio::test]
async fn single_samples_are_all_kept_if_they_are_of_rulers() {
    for (label, expected) in [("rule_replica", &[60_000, 70_000][..]), ("prometheus_replica", &[60_000])] {
        assert_eq!(merged_times(label, 0..480 * STEP, [vec![60_000], vec![70_000]]).await, expected, "{label}");
    }
}
