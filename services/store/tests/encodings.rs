//! Tests that chunks with an unknown encoding are missing from a response with a warning, while all other data are returned.

use crate::renumbered::renumber;
use crate::stage::{Stage, blocks};
use farview_model::{Matcher, TimeRange};
use farview_storeapi::{PartialResponse, SelectRequest};

#[tokio::test]
async fn chunks_with_an_unknown_encoding_are_left_out_with_a_warning() {
    let dir = tempfile::tempdir().unwrap();
    let id = blocks::write(dir.path(), 0, 3, &[("cluster", "east")]);
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", "requests_total")]);
    let objects = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", dir.path().display());
    let whole = Stage::start(&objects, &[]).await.select(&request).await.unwrap();
    renumber(&dir.path().join(id.to_string()).join("chunks/000001"), 7);
    let stage = Stage::start(&objects, &[]).await;
    // The block is not at fault, so it must not be quarantined after repeated requests.
    for _ in 0..5 {
        let answer = stage.select(&request).await.unwrap();
        let [warning] = &answer.warnings[..] else { panic!("{:?}", answer.warnings) };
        assert!(warning.contains(&id.to_string()) && warning.contains("encoding 7"), "{warning}");
        assert!(warning.contains("; missing until "), "{warning}");
        assert_eq!(answer.series.len(), 3);
        assert_eq!(answer.series[0].chunks, whole.series[0].chunks[1..]);
        assert_eq!(answer.series[1..], whole.series[1..]);
    }
    let strict = SelectRequest { partial_response: PartialResponse::Abort, ..request };
    let error = stage.select(&strict).await.err().unwrap();
    assert!(error.message.contains("encoding 7"), "{error}");
}
