//! Blocks of Prometheus 3.14 with start timestamps, and chunks with unknown encodings.

use crate::listed;
use crate::renumbered;
use farview_localblock::LocalBlock;
use farview_localquery::{LocalBlocks, LocalBlocksConfig};
use farview_model::{Labels, Samples, TimeRange};
use farview_promql::engine::{Engine, EngineOptions, QueryContext, Value};
use farview_series::ChunkData;
use farview_tsdb::Tombstones;
use std::collections::BTreeMap;
use std::path::Path;

/// Copies the files of a block. The originals may be read-only.
fn copy(from: &Path, into: &Path) {
    std::fs::create_dir_all(into.join("chunks")).unwrap();
    for file in ["meta.json", "index", "chunks/000001"] {
        std::fs::write(into.join(file), std::fs::read(from.join(file)).unwrap()).unwrap();
    }
}

/// Returns the samples of each series of a block.
fn samples(folder: &Path) -> BTreeMap<Labels, Samples> {
    let block = LocalBlock::open(folder).unwrap();
    let series = block.series(&[], TimeRange::ALL, usize::MAX).unwrap();
    let read = series.into_iter().map(|series| {
        let mut samples = Samples::default();
        for chunk in block.chunks(&series).unwrap() {
            let ChunkData::Raw(raw) = &chunk.data else { panic!("the blocks are raw") };
            raw.decode(chunk.range(), &mut samples).unwrap();
        }
        (series.labels, samples)
    });
    read.collect()
}

#[test]
#[ignore = "needs ../shared/golden"]
fn deleted_samples_are_left_out_and_the_others_keep_their_start_timestamps() {
    let folder = listed::folder();
    let dir = tempfile::tempdir().unwrap();
    for entry in std::fs::read_dir(folder.join("blocks")).unwrap() {
        let from = entry.unwrap().path();
        let copy_of = dir.path().join(from.file_name().unwrap());
        copy(&from, &copy_of);
        let block = LocalBlock::open(&copy_of).unwrap();
        let before = samples(&copy_of);
        let mut tombstones = Tombstones::default();
        let mut deleted = BTreeMap::new();
        for series in block.series(&[], TimeRange::ALL, usize::MAX).unwrap() {
            let first = &series.chunks[0];
            let last = series.chunks[series.chunks.len() - 1];
            let third = (last.maxt - first.mint) / 3;
            let range = TimeRange::new(first.mint + third, last.maxt - third);
            tombstones.add(series.reference, range);
            deleted.insert(series.labels, range);
        }
        std::fs::write(copy_of.join("tombstones"), tombstones.encode()).unwrap();
        for (labels, after) in samples(&copy_of) {
            let range = deleted[&labels];
            let all = &before[&labels];
            let mut wanted = Samples::default();
            for (i, t) in all.timestamps.iter().enumerate().filter(|(_, t)| !range.contains(**t)) {
                wanted.push_with_start(*t, all.values[i], all.start_timestamp(i));
            }
            for (i, t) in all.histogram_timestamps.iter().enumerate().filter(|(_, t)| !range.contains(**t)) {
                wanted.push_histogram_with_start(*t, all.histograms[i].clone(), all.histogram_start_timestamp(i));
            }
            assert!(wanted.len() < all.len() || all.len() < 4, "{labels}");
            assert_eq!(
                format!("{after:?}").replace("Unknown", "NotReset"),
                format!("{wanted:?}").replace("Unknown", "NotReset"),
                "{labels}"
            );
        }
    }
}

#[test]
#[ignore = "needs ../shared/golden"]
fn an_unknown_encoding_affects_only_its_series_and_causes_a_warning() {
    let folder = listed::folder();
    let dir = tempfile::tempdir().unwrap();
    let name = "01MA8YN7G9JR52H9KDYRVW4WBF";
    let block = dir.path().join(name);
    copy(&folder.join("blocks").join(name), &block);
    renumbered::renumber(&block.join("chunks/000001"), 9);
    let blocks = LocalBlocks::new(vec![LocalBlock::open(&block).unwrap()], LocalBlocksConfig::default()).unwrap();
    let engine = Engine::new(EngineOptions::default()).unwrap();
    let end = blocks.range().maxt;
    let answer = engine.instant(&QueryContext::default(), &blocks, "{__name__=~\"demo_.+\"}[2h]", end).unwrap();
    let Value::Matrix(series) = answer.value else { panic!("a matrix") };
    assert_eq!(series.len(), 4);
    let warnings: Vec<String> = blocks.warnings().iter().map(str::to_owned).collect();
    let [warning] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(warning.contains(name) && warning.contains("encoding 9"), "{warning}");
}
