//! Lists the blocks of a bucket that also contains other objects.

use farview_block::{BlockId, list};
use farview_objstore::{Bucket, BucketConfig, BucketError, BucketMetrics};
use farview_testkit::clouds::Cloud;
use farview_testkit::s3::S3Server;

fn open(yaml: &str) -> Bucket {
    BucketConfig::parse(yaml, "test").unwrap().open(BucketMetrics::register(&mut Default::default())).unwrap()
}

/// Returns a server and its bucket with the given keys and contents.
async fn bucket_with(objects: &[(String, &str)]) -> (Cloud, Bucket) {
    let server = Cloud::moto(None).await.unwrap();
    let client = reqwest::Client::new();
    let address = server.address();
    client.put(format!("http://{address}/blocks")).send().await.unwrap().error_for_status().unwrap();
    for (key, body) in objects {
        let put = client.put(format!("http://{address}/blocks/{key}")).header("content-length", body.len());
        put.body((*body).to_owned()).send().await.unwrap().error_for_status().unwrap();
    }
    let config = format!("{{bucket: blocks, endpoint: '{address}', insecure: true, access_key: a, secret_key: b}}");
    (server, open(&format!("type: S3\nconfig: {config}\n")))
}

#[tokio::test]
async fn folders_that_are_objects_are_ignored_and_deleted_with_their_block() {
    let id = BlockId::generate();
    let gone = BlockId::generate();
    let files = ["meta.json", "index", "chunks/000001"].map(|path| (format!("{id}/{path}"), "x"));
    let folders = [id, gone].map(|id| [(format!("{id}/"), ""), (format!("{id}/chunks/"), "")]).concat();
    let (_server, bucket) = bucket_with(&[&files[..], &folders].concat()).await;
    let listing = list(&bucket).await.unwrap();
    assert_eq!(listing.blocks.keys().collect::<Vec<_>>(), [&id]);
    assert_eq!(listing.blocks[&id].files.keys().collect::<Vec<_>>(), ["chunks/000001", "index"]);
    assert_eq!(bucket.list(&format!("{id}/chunks")).await.unwrap().len(), 1);
    crate::delete(&bucket, id).await;
    assert_eq!(bucket.folders().await.unwrap(), [gone.to_string()]);
}

#[tokio::test]
async fn invalid_keys_do_not_hide_the_blocks() {
    let id = BlockId::generate();
    let objects = [(format!("{id}/meta.json"), "{}"), (format!("{id}/index"), "x"), ("logs//x".to_owned(), "x")];
    let (_server, bucket) = bucket_with(&objects).await;
    let error = bucket.list("").await.unwrap_err();
    assert!(matches!(error, BucketError::ForeignKey { .. }) && error.to_string().contains("logs//x"), "{error}");
    let listing = list(&bucket).await.unwrap();
    assert_eq!(listing.blocks.keys().collect::<Vec<_>>(), [&id]);
    assert!(listing.blocks[&id].meta.is_some() && listing.blocks[&id].files.contains_key("index"));
}

#[tokio::test]
async fn other_folders_are_not_listed_to_their_end() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("blocks");
    let fill = |name: &str, count: usize| {
        std::fs::create_dir_all(folder.join(name)).unwrap();
        (0..count).for_each(|file| std::fs::write(folder.join(format!("{name}/{file:06}")), "x").unwrap());
    };
    (0..5).for_each(|_| fill(&format!("{}/chunks", BlockId::generate()), 2));
    fill("farview/journal", 3_100);
    let server = S3Server::start(root.path()).await.unwrap();
    let local = open(&format!("type: FILESYSTEM\nconfig: {{directory: '{}'}}", folder.display()));
    let remote = open(&server.yaml("blocks"));
    let check = async || {
        for bucket in [&local, &remote] {
            let blocks = list(bucket).await.unwrap().blocks;
            assert_eq!(blocks.values().map(|block| block.files.len()).collect::<Vec<_>>(), [2; 5]);
        }
    };
    check().await;
    assert_eq!(server.requests(), 2);
    // This name comes before those of the blocks.
    std::fs::rename(folder.join("farview"), folder.join("00")).unwrap();
    check().await;
}

#[tokio::test]
async fn an_upload_that_has_finished_since_the_listing_is_not_deleted() {
    use farview_block::inventory::garbage::Policy;
    let dir = tempfile::tempdir().unwrap();
    let bucket = open(&format!("type: FILESYSTEM\nconfig: {{directory: {}}}", dir.path().display()));
    let id = farview_block::BlockId::generate();
    bucket.put(&format!("{id}/chunks/000001"), "x".into()).await.unwrap();
    let policy =
        Policy { now: bucket.now() + 100 * 3_600_000, delete_delay: 0, consistency_delay: 0, is_expired: &|_| false };
    let plan = farview_block::Inventory::read(&bucket).await.unwrap().garbage(farview_block::BlockKind::Series, policy);
    bucket.put(&format!("{id}/meta.json"), "{}".into()).await.unwrap();
    assert!(!farview_block::change::delete(&bucket, &plan.garbage[0]).await.unwrap());
    assert_eq!(bucket.list(&id.to_string()).await.unwrap().len(), 2);
}
