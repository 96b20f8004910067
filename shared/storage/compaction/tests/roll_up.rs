//! Tests the limits of roll-ups. The integration tests compare their answers.

use crate::common::{Series, bucket, chunks, describe_result, input, samples, write};
use farview_block::BlockId;
use farview_block::rollups::Details;
use farview_compaction::{Options, RollUp, roll_up};
use farview_model::rollup::WINDOW;
use farview_model::{Labels, Samples, TimeRange};
use farview_series::AggrChunk;
use std::sync::Arc;

#[tokio::test(flavor = "multi_thread")]
async fn groups_that_do_not_fit_into_the_memory_have_the_same_totals() {
    let dir = tempfile::tempdir().unwrap();
    let range = TimeRange::new(0, 4_032 * WINDOW - 1);
    let timestamps: Vec<i64> = (0..4_032).map(|window| window * WINDOW).collect();
    // The pods come first in the order of the labels, so that each run has a part of many groups.
    let series = |number: usize| {
        let labels =
            [("__name__", "m".to_owned()), ("pod", (number / 40).to_string()), ("service", (number % 40).to_string())];
        let values = (0..4_032).map(|at| (at * number) as f64).collect();
        (
            Labels::from_pairs(labels),
            AggrChunk::pack(&Samples { timestamps: timestamps.clone(), values, ..Samples::default() }).unwrap(),
        )
    };
    let block = write(dir.path(), &(0..120).map(series).collect());
    let bucket = bucket(dir.path());
    let mut results: Vec<Series> = Vec::new();
    for memory in [256 << 20, 20 << 20] {
        let id = BlockId::generate();
        let options = Options { memory, part_size: 1 << 20, ..Options::default() };
        let what = RollUp {
            source: bucket.clone(),
            range,
            details: Details::default(),
            replica_labels: Vec::new(),
            previous: None,
        };
        let written = roll_up(&bucket, vec![input(&block, 0)], id, what, &options, Arc::default()).await.unwrap();
        describe_result(dir.path(), id, 0, &written);
        results.push(chunks(dir.path(), id));
    }
    assert!(results[0].len() == 40 * 5 && results[0] == results[1]);
    for (column, value) in [("growth", 123.0), ("sum", 1_230.0), ("count", 3.0), ("min", 10.0), ("max", 810.0)] {
        let labels = Labels::from_pairs([
            ("__name__", "m"),
            ("__rollup__", column),
            ("__rollup_details__", "pod"),
            ("service", "1"),
        ]);
        assert_eq!(samples(&results[1][&labels]).values[10], value, "{column}");
    }
}
