//! Tests the fingerprints by which query services decide whether a cached answer is still valid.

use crate::stage::{Stage, blocks};
use farview_model::TimeRange;
use farview_model::time::unix_millis;
use farview_storeapi::fingerprints::{Fingerprints, FingerprintsRequest};
use farview_testkit::until;
use std::time::SystemTime;

#[tokio::test]
async fn a_fingerprint_grows_while_a_relative_time_limit_moves_through_its_block() {
    let root = tempfile::tempdir().unwrap();
    let limit = || unix_millis(SystemTime::now()) - 2 * blocks::BLOCK;
    let number = limit() / blocks::BLOCK;
    blocks::write_range(root.path(), number - 1..number + 2, 1, &[("cluster", "east")]);
    let bucket = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", root.path().display());
    let stage = Stage::start(&bucket, &["--max-time=-4h"]).await;
    let requests = [FingerprintsRequest { range: TimeRange::ALL, selectors: vec![Vec::new()], labels_only: false }];
    let end = async || {
        let mut answers = Fingerprints::request(stage.channel.clone(), &requests, 1 << 20).await.unwrap();
        answers.remove(0).unwrap().sets.into_values().flatten().map(|one| one.range.maxt).max().unwrap()
    };
    let first = end().await;
    assert!(first <= limit(), "{first}");
    until("a later end", async || end().await > first).await;
}
