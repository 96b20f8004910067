//! Tests the cancellation of deletions that have already changed blocks.

use super::deletion::{
    LOGINS, SECRET, delete_series, refusal_to_cancel, sightings, traces, wait_for_sightings, with_logins,
};
use super::*;
use crate::moving::tools;

const EXPIRE: [&str; 3] =
    ["--retention.resolution-raw=30d", "--retention.resolution-5m=30d", "--retention.resolution-1h=30d"];

/// Requests a deletion that is due at once. Returns its ID.
async fn delete(site: &Site, selector: &str) -> String {
    delete_series(site, &[&format!("--match={selector}"), "--grace=0s", "--max-time=-1d"]).await[..26].to_owned()
}

async fn cancel(site: &Site, id: &str) {
    delete_series(site, &[&format!("--cancel={id}")]).await;
}

/// Returns the answers of new services.
async fn answers(site: &Site, queries: &[(&str, &str)]) -> Vec<Points> {
    let [_store, query] = site.serve(&[]).await;
    let mut all = Vec::new();
    for (text, resolution) in queries {
        let answer = ask(&query, text, DAYS.maxt, resolution).await;
        assert!(answer.is_complete(), "{answer:?}");
        all.push(points(&answer));
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_is_cancelled_after_its_blocks_were_merged_downsampled_and_rolled_up() {
    let queries = [(LOGINS, "0s"), (LOGINS, "5m"), ("sum by (user) (logins)", "5m"), (TRAFFIC, "5m")];
    let [site, untouched] = [with_logins(), with_logins()];
    let merge = "--deduplication.replica-label=replica";
    // The newest blocks are not merged.
    [&site, &untouched]
        .iter()
        .for_each(|site| drop(site.upload(&MESH, 0, TimeRange::new(DAYS.maxt + 1, DAYS.maxt + HOUR))));
    untouched.compact(&[merge]).await;
    let id = delete(&site, &format!("{{user='{SECRET}'}}")).await;
    site.compact(&["--downsampling.disable", "--rollups.disable"]).await;
    site.compact(&[merge]).await;
    assert!(blocks(&site.bucket).iter().chain(&site.rollups()).all(|block| traces(block).is_empty()));
    let (_, said) = tools(&site.bucket, &["bucket", "cleanup", "--delete-delay=0s"]).await;
    assert_eq!(said.matches("kept while a deletion of series can be cancelled").count(), 4, "{said}");
    let copy = Site::new();
    let backup = ["bucket", "backup", &format!("--objstore-backup.config={}", folder_bucket(&copy.bucket))];
    assert!(tools(&site.bucket, &backup).await.0);
    assert!(refusal_to_cancel(&copy, &id).await.contains("from a backup"));
    let [_store, query] = site.serve(&[]).await;
    assert_eq!(sightings(&query).await, 0);

    cancel(&site, &id).await;
    wait_for_sightings(&query, 6).await;
    let status = delete_series(&site, &[]).await;
    assert!(status.contains(": cancelled at ") && !status.contains(SECRET), "{status}");
    site.compact(&[merge, "--delete-delay=0s"]).await;
    assert!(tools(&site.bucket, &[&backup[..], &["--delete", "--keep=0s"]].concat()).await.0);
    let expected = answers(&untouched, &queries).await;
    for site in [&site, &copy] {
        assert_eq!(answers(site, &queries).await, expected);
        let folders = std::fs::read_dir(&site.bucket)
            .unwrap()
            .filter(|entry| entry.as_ref().unwrap().path().join("index").exists());
        assert_eq!((folders.count(), site.rollups().len()), (3, untouched.rollups().len()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_are_restored_although_their_details_expire() {
    let site = with_logins();
    let totals = [("sum by (user) (logins)", "5m")];
    site.compact(&[]).await;
    let before = answers(&site, &totals).await;
    // The first deletion makes the roll-up again from the blocks. The second one rewrites it, when no block is left.
    for selector in ["{pod='login'}", "{user='bob'}"] {
        let id = delete(&site, selector).await;
        site.compact(&EXPIRE).await;
        assert_ne!(answers(&site, &totals).await, before);
        cancel(&site, &id).await;
        site.compact(&[&EXPIRE[..], &["--delete-delay=0s"]].concat()).await;
        assert_eq!((blocks(&site.bucket).len(), site.rollups().len()), (0, 1));
        assert_eq!(answers(&site, &totals).await, before);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compactor_finishes_an_interrupted_cancellation_and_keeps_a_later_deletion() {
    let site = with_logins();
    let memory = [(MEMORY, "0s"), (MEMORY, "5m")];
    site.compact(&[]).await;
    let before = answers(&site, &memory).await;
    let mistake = delete(&site, farview_workload::MEMORY).await;
    site.compact(&[]).await;
    delete(&site, &format!("{{user='{SECRET}'}}")).await;
    site.compact(&[]).await;
    std::fs::write(site.bucket.join(format!("farview/deletions/{mistake}.outcome")), "cancelled\n").unwrap();
    assert!(delete_series(&site, &[]).await.contains("cancelled, and hidden until"));
    site.compact(&["--delete-delay=0s"]).await;
    let status = delete_series(&site, &[]).await;
    assert!(status.contains(": cancelled at ") && status.contains(": finished at "), "{status}");
    assert_eq!(traces(&site.bucket), [] as [PathBuf; 0]);
    assert_eq!(answers(&site, &memory).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancellation_that_cannot_restore_the_former_state_changes_nothing() {
    let site = with_logins();
    let old = blocks(&site.bucket);
    let id = delete(&site, "logins").await;
    site.compact(&["--downsampling.disable", "--rollups.disable"]).await;
    let new = blocks(&site.bucket);
    let mark = new[0].join("deletion-mark.json");
    std::fs::write(&mark, "{}").unwrap();
    assert!(refusal_to_cancel(&site, &id).await.contains("or marked it for deletion"));
    std::fs::remove_file(mark).unwrap();
    std::fs::remove_file(old[0].join("index")).unwrap();
    assert!(refusal_to_cancel(&site, &id).await.contains("is damaged or has been deleted"));
    std::fs::write(site.bucket.join(format!("farview/deletions/{id}.outcome")), "final\n").unwrap();
    assert!(refusal_to_cancel(&site, &id).await.contains("its old blocks are being deleted"));
    assert_eq!(blocks(&site.bucket), new);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_down_does_not_keep_a_cancelled_deletion_in_effect() {
    let site = with_logins();
    let id = delete(&site, &format!("{{user='{SECRET}'}}")).await;
    let [mut replica, _] = site.serve(&[]).await;
    let [_store, query] = site.serve(&[&replica]).await;
    assert_eq!(sightings(&query).await, 0);
    replica.kill().await.unwrap();
    cancel(&site, &id).await;
    wait_for_sightings(&query, 6).await;
}
