use super::*;
use crate::merge::without_labels;
use crate::{AggrChunk, ChunkData, ChunkSeries};
use farview_model::Labels;
use farview_tsdb::Chunk;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use std::sync::Arc;

/// Returns a series whose only chunk shows its input.
fn series(labels: Labels, input: usize) -> ChunkSeries {
    let t = input as i64;
    let chunk = AggrChunk { mint: t, maxt: t, data: ChunkData::Raw(Chunk::encode_xor(&[t], &[1.0])), source: None };
    ChunkSeries { labels, chunks: vec![chunk] }
}

/// Returns the merged series, and the inputs that were out of order.
fn merged(inputs: &[Vec<ChunkSeries>], size: usize, kept: Option<&[&str]>) -> (Vec<ChunkSeries>, Vec<usize>) {
    let kept = kept.map(|names| names.iter().map(|name| (*name).to_owned()).collect::<Arc<[String]>>());
    let mut merge = NumberedMerge::new(inputs.len(), kept);
    let mut all = Vec::new();
    let mut batches: Vec<_> = inputs.iter().map(|input| input.chunks(size)).collect();
    while !merge.is_done() {
        match merge.needs() {
            Some(input) => merge.feed(batches[input].next().map(|some| Batch::of(some.to_vec()))),
            None => all.extend(merge.pop()),
        }
    }
    (all, std::iter::from_fn(|| merge.take_error()).map(|error| error.input).collect())
}

proptest! {
    #[test]
    fn the_result_is_that_of_sorting_texts(
        inputs in vec((btree_set(btree_map("[aceg]", "[ab]{1,2}", 0..4).prop_map(Labels::from_pairs), 0..30), btree_map("[bdz]", "[ab]", 0..2)), 0..5),
        size in 1..9usize,
    ) {
        let inputs: Vec<Vec<ChunkSeries>> = inputs.into_iter().enumerate().map(|(input, (sets, added))| {
            sets.into_iter().map(|own| series(own.with(&Labels::from_pairs(&added)), input)).collect()
        }).collect();
        let mut expected = without_labels(inputs.concat(), &[]);
        prop_assert_eq!(&merged(&inputs, size, None), &(expected.clone(), Vec::new()));
        // Series that differ only in other labels stay apart, and keep their order.
        expected.iter_mut().for_each(|one| one.labels = one.labels.only(|name| ["c", "z"].contains(&name)));
        prop_assert_eq!(merged(&inputs, size, Some(&["c", "z"])).0, expected);
        for input in inputs {
            prop_assert_eq!(Batch::of(input.clone()).into_series(), input);
        }
    }
}

#[test]
fn an_unsorted_input_is_reported_and_the_others_go_on() {
    let input =
        |values: &[&str], input| values.iter().map(|value| series(Labels::from_pairs([("a", value)]), input)).collect();
    let (all, failed) = merged(&[input(&["1", "9"], 0), input(&["3", "4", "2", "5"], 1)], 1, None);
    let values: Vec<_> = all.iter().filter_map(|one| one.labels.get("a")).collect();
    assert_eq!((values, failed), (vec!["1", "3", "9"], vec![1]));
}

#[test]
fn labels_are_not_reduced_after_a_series_with_metadata() {
    let sets = [&[("__type__", "counter"), ("a", "1")][..], &[("a", "1"), ("b", "1")]];
    let inputs = [sets.map(|pairs| series(Labels::from_pairs(pairs.iter().copied()), 0)).to_vec()];
    assert_eq!(merged(&inputs, 2, Some(&["a"])).0, inputs[0]);
}
