//! Tests the removal of series from a block.

use crate::common::{bucket, chunks, describe_result, samples, write};
use farview_block::BlockId;
use farview_compaction::{Options, Removal, examine, remove};
use farview_model::{Deletion, Labels, Matcher, Samples, TimeRange};
use farview_series::AggrChunk;
use std::sync::Arc;

#[tokio::test(flavor = "multi_thread")]
async fn only_the_selected_samples_and_their_texts_are_removed() {
    let dir = tempfile::tempdir().unwrap();
    let points =
        AggrChunk::pack(&Samples { timestamps: (0..300).collect(), values: vec![1.0; 300], ..Samples::default() })
            .unwrap();
    let series =
        ["alice", "bobby"].map(|user| (Labels::from_pairs([("__name__", "m"), ("user", user)]), points.clone()));
    let block = write(dir.path(), &series.into());
    let bucket = bucket(dir.path());
    let options = Options::default();
    for (matcher, range, left) in [
        (("user", "alice"), TimeRange::ALL, &[("bobby", 300)][..]),
        (("user", "alice"), TimeRange::new(100, 249), &[("alice", 150), ("bobby", 300)]),
        (("user", "alice"), TimeRange::new(300, 400), &[("alice", 300), ("bobby", 300)]),
        (("cluster", "c"), TimeRange::ALL, &[]),
    ] {
        let deletions = vec![Deletion { matchers: vec![Matcher::equal(matcher.0, matcher.1)], range }];
        let id = BlockId::generate();
        let removal = Removal { deletions, ..Removal::default() };
        let found = examine(&bucket, Arc::clone(&block), removal.clone(), &options).await.unwrap();
        assert_eq!(found.is_any(), range.mint < 300);
        let written =
            remove(&bucket, Arc::clone(&block), id, (removal.clone(), found), &options, Arc::default()).await.unwrap();
        let result = describe_result(dir.path(), id, 0, &written);
        let all = chunks(dir.path(), id);
        assert_eq!(
            Vec::from_iter(all.iter().map(|(labels, chunks)| (labels.get("user").unwrap(), samples(chunks).len()))),
            left
        );
        let index = std::fs::read(dir.path().join(id.to_string()).join("index")).unwrap();
        assert_eq!(index.windows(5).any(|text| text == b"alice"), left.len() == 2);
        assert!(!examine(&bucket, result, removal, &options).await.unwrap().is_any());
    }
}
