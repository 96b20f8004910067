//! Buckets, their blocks and their compactors.

use super::stage::{Stage, finds, finds_one, now, prometheus};
use super::{DAY, HOUR};
use farview_block::BlockId;
use farview_integration::process::http;
use farview_integration::{binary, doctor};
use farview_testkit::clouds::Cloud;
use farview_testkit::s3::Fault;
use farview_testkit::until;
use std::time::{Duration, SystemTime};

/// Returns midnight some days ago.
fn days_ago(days: i64) -> i64 {
    (now() / DAY - days) * DAY
}

#[tokio::test]
async fn each_missing_right_is_named() {
    let stage = Stage::new();
    let server = prometheus(&[("cluster", "home")]).start().await.unwrap();
    let (s3, bucket) = stage.s3().await;
    s3.create_atomically();
    let write = format!("--remote-write.address={}", farview_testkit::ports::free().unwrap());
    let receiver = stage.start("receive", &[&bucket, &write, &format!("--tsdb.path={}", stage.path().display())]);
    let sidecar = stage.uploader(&server, &bucket);
    let store = stage.store(&bucket, &[]);
    let uploading = stage.query(&[&sidecar, &store], &[]);
    let receiving = stage.query(&[&receiver, &store], &[]);
    finds(&receiving, &[]).await;
    for (query, method, is_listing, action) in [
        (&receiving, "DELETE", false, "s3:DeleteObject"),
        (&uploading, "PUT", false, "s3:PutObject"),
        (&uploading, "GET", false, "s3:GetObject"),
        (&uploading, "GET", true, "s3:ListBucket"),
    ] {
        s3.heal();
        finds(query, &[]).await;
        s3.inject(move |used, path| {
            (used == method && path.contains("list-type") == is_listing).then_some(Fault::Refuse(403, None))
        });
        finds_one(query, "bucket-access", action).await;
    }
}

#[tokio::test]
async fn a_compactor_that_cannot_write_is_asked_directly() {
    let stage = Stage::new();
    let (s3, bucket) = stage.s3().await;
    s3.inject(|method, _| (method == "PUT").then_some(Fault::Refuse(403, None)));
    finds_one(&stage.compactor(&bucket, &[]), "bucket-access", "s3:PutObject").await;
}

#[tokio::test]
async fn a_bucket_without_conditional_writes_is_found() {
    let stage = Stage::new();
    let (s3, bucket) = stage.s3().await;
    s3.inject(|method, path| {
        (method == "PUT" && path.contains("probe") && !path.ends_with("/probe")).then_some(Fault::Refuse(501, None))
    });
    let store = stage.store(&bucket, &[]);
    let _compactor = stage.compactor(&format!("{bucket}  max_retries: 1\n"), &[]);
    finds_one(&stage.query(&[&store], &[]), "conditional-writes", "If-None-Match").await;
}

#[tokio::test]
async fn lifecycle_rules_and_versioning_are_read_from_s3() {
    let stage = Stage::new();
    let moto = Cloud::moto(None).await.unwrap();
    let put = async |path: &str, body: String| {
        let response = http().put(format!("http://{}/blocks{path}", moto.address())).body(body).send().await.unwrap();
        assert!(response.status().is_success(), "{}", response.text().await.unwrap());
    };
    let rule = async |prefix: &str, action: &str| {
        let rule = format!(
            "<Rule><ID>tidy</ID><Filter><Prefix>{prefix}</Prefix></Filter><Status>Enabled</Status>{action}</Rule>"
        );
        put("?lifecycle", format!("<LifecycleConfiguration>{rule}</LifecycleConfiguration>")).await;
    };
    put("", String::new()).await;
    let config =
        format!("{{bucket: blocks, endpoint: '{}', insecure: true, access_key: a, secret_key: b}}", moto.address());
    let store = stage.start("store", &[&format!("--objstore.config={{type: S3, prefix: metrics, config: {config}}}")]);
    let query = stage.query(&[&store], &[]);
    let expiry = "<Expiration><Days>30</Days></Expiration>";
    rule("metrics/", expiry).await;
    finds_one(&query, "lifecycle-deletes", "deletes blocks after 30 days").await;
    rule("logs/", expiry).await;
    assert_eq!(finds(&query, &[]).await, "No problems found in 2 services.\n");
    rule(
        "",
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>",
    )
    .await;
    finds_one(&query, "lifecycle-aborts-uploads", "DaysAfterInitiation").await;
    rule("logs/", expiry).await;
    put("?versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".to_owned()).await;
    finds_one(&query, "versioning", "put-bucket-versioning --bucket blocks").await;
    rule("", "<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>").await;
    finds(&query, &[]).await;
}

#[tokio::test]
async fn another_compactor_is_found() {
    let stage = Stage::new();
    let store = stage.store(&stage.bucket(), &[]);
    let compactor = stage.compactor(&stage.bucket(), &[]);
    until("the compactor has listed the bucket", async || {
        compactor.metric("thanos_compact_iterations_total", "").await.is_ok_and(|count| count > 0.0)
    })
    .await;
    // The compactor allows for clocks that differ.
    let id = stage.block(days_ago(2), 8 * HOUR, 0);
    let meta = stage.bucket_folder().join(format!("{id}/meta.json"));
    let changed =
        stage.file("meta.json", std::fs::read_to_string(&meta).unwrap().replace("bucket.upload", "compactor"));
    std::fs::File::open(&changed).unwrap().set_modified(SystemTime::now() + Duration::from_secs(600)).unwrap();
    std::fs::rename(changed, meta).unwrap();
    finds_one(&stage.query(&[&store], &[]), "other-compactor", &id.to_string()).await;
}

#[tokio::test]
async fn blocks_and_buckets_without_a_store_are_found() {
    let stage = Stage::new();
    let server = prometheus(&[("cluster", "home")]).start().await.unwrap();
    let sidecar = stage.uploader(&server, &stage.bucket());
    finds_one(&stage.query(&[&sidecar], &[]), "blocks-unserved", "Run `farview store`").await;
    stage.block(days_ago(10), DAY, 0);
    let new = stage.store(&stage.bucket(), &["--min-time=-1w"]);
    let old = stage.store(&stage.bucket(), &["--max-time=-6d"]);
    finds_one(&stage.query(&[&new], &[]), "blocks-unserved", r#"blocks of {cluster="home"}"#).await;
    finds(&stage.query(&[&new, &old], &[]), &[]).await;
}

/// Examines a bucket without a compactor. Each block has its start and length in hours, and was uploaded two days ago.
async fn with_blocks(blocks: &[(i64, i64)], check: &str, words: &str) {
    let stage = Stage::new();
    let midnight = days_ago(5);
    for (start, length) in blocks {
        stage.block(midnight + start * HOUR, length * HOUR, 2 * DAY);
    }
    let store = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[&store], &[]), check, words).await;
}

#[tokio::test]
async fn a_gap_is_found() {
    with_blocks(&[(0, 2), (4, 2)], "gaps", "T02:00:00Z to ").await;
}

#[tokio::test]
async fn an_overlap_is_found() {
    with_blocks(&[(0, 4), (2, 4)], "overlaps", "T02:00:00Z to ").await;
}

#[tokio::test]
async fn a_backlog_is_found() {
    with_blocks(&Vec::from_iter((0..12).map(|n| (2 * n, 2))), "compaction-backlog", "Run `farview compact --wait`")
        .await;
}

/// Runs the command of a finding. The `others` are found before and after that.
async fn mend(stage: &Stage, query: &farview_integration::Farview, check: &str, others: &[&str], block: BlockId) {
    let checks = [&[check], others].concat();
    let found =
        doctor::expect(&binary().unwrap(), &[&format!("--url={}", query.url()), super::stage::ONLY_PARTS], &checks)
            .await
            .unwrap();
    let command = found.findings[0]["command"].as_str().unwrap().strip_prefix("farview ").unwrap();
    assert!(command.contains(&block.to_string()), "{command}");
    let status =
        tokio::process::Command::new(binary().unwrap()).args(command.split(' ')).arg(stage.bucket()).output().await;
    assert!(status.as_ref().unwrap().status.success(), "{status:?}");
    finds(query, others).await;
}

#[tokio::test]
async fn the_command_for_a_damaged_block_mends_it() {
    let stage = Stage::new();
    let id = stage.block(days_ago(2), 2 * HOUR, DAY);
    std::fs::remove_file(stage.bucket_folder().join(format!("{id}/chunks/000001"))).unwrap();
    let store = stage.store(&stage.bucket(), &[]);
    let _compactor = stage.compactor(&stage.bucket(), &[]);
    // The mark lets the compactor go on. The store still cannot read the block.
    mend(&stage, &stage.query(&[&store], &[]), "compaction-blocked", &["notice"], id).await;
}

#[tokio::test]
async fn the_command_for_a_block_that_is_not_downsampled_mends_it() {
    let stage = Stage::new();
    let id = stage.block(days_ago(6) / (2 * DAY) * 2 * DAY, 2 * DAY, 2 * DAY);
    let mark = stage.bucket_folder().join(format!("{id}/no-downsample-mark.json"));
    std::fs::write(&mark, format!(r#"{{"id": "{id}", "version": 1, "reason": "manual", "no_downsample_time": 1}}"#))
        .unwrap();
    std::fs::File::open(mark).unwrap().set_modified(SystemTime::now() - Duration::from_hours(48)).unwrap();
    let store = stage.store(&stage.bucket(), &[]);
    let _compactor = stage.compactor(&stage.bucket(), &["--retention.resolution-raw=30d"]);
    mend(&stage, &stage.query(&[&store], &[]), "downsampling-missing", &[], id).await;
}

#[tokio::test]
async fn contradicting_flags_of_the_compactor_are_found_until_it_stops() {
    let stage = Stage::new();
    let store = stage.store(&stage.bucket(), &[]);
    let query = stage.query(&[&store], &[]);
    for (flags, check, words) in [
        ("--delete-delay=2h", "deletion-delays", "`--delete-delay=2d`"),
        (
            "--retention.resolution-raw=1y --retention.resolution-5m=30d",
            "retention-order",
            "`--retention.resolution-5m=1y`",
        ),
        (
            "--retention.resolution-raw=30d --retention.resolution-1h=5y --downsampling.disable",
            "downsampling-missing",
            "deleted after 30d",
        ),
    ] {
        let mut compactor = stage.compactor(&stage.bucket(), &Vec::from_iter(flags.split(' ')));
        finds_one(&query, check, words).await;
        compactor.signal("TERM").await.unwrap();
        compactor.ended().await.unwrap();
        finds(&query, &[]).await;
    }
}

#[tokio::test]
async fn a_store_on_the_previous_bucket_does_not_serve_a_folder() {
    let stage = Stage::new();
    let server = prometheus(&[("cluster", "home")]).start().await.unwrap();
    stage.block(days_ago(37), DAY, 36 * DAY);
    let (_s3, previous) = stage.s3().await;
    let folder = tempfile::tempdir().unwrap();
    let new = format!("--objstore.config={}", farview_integration::blocks::folder_bucket(folder.path()));
    let sidecar = stage.uploader(&server, &new);
    let store = stage.store(&previous, &[]);
    finds_one(&stage.query(&[&sidecar, &store], &[]), "blocks-unserved", "No store serves bucket").await;
}
