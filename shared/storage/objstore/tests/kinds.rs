//! The same contract for every kind of object store, against real servers: a local folder, two S3 servers, Google and Azure.

use bytes::Bytes;
use farview_model::ErrorKind;
use farview_objstore::{Bucket, BucketConfig, BucketError, BucketMetrics, Purpose};
use farview_testkit::clouds::{AZURE_ACCOUNT, AZURE_KEY, Cloud};
use farview_testkit::s3::{Fault, S3Server, SECRET_KEY};
use farview_testkit::tls::Authority;
use farview_testkit::wire::Wire;
use futures::{StreamExt, stream};
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

fn open(yaml: &str) -> Bucket {
    let metrics = BucketMetrics::register(&mut Default::default());
    BucketConfig::parse(yaml, "test").unwrap().create(metrics).unwrap()
}

async fn s3s(folder: &Path, google: bool) -> S3Server {
    std::fs::create_dir_all(folder.join("blocks")).unwrap();
    if google { S3Server::start_google(folder).await.unwrap() } else { S3Server::start(folder).await.unwrap() }
}

/// Creates the bucket `blocks` on moto and returns its YAML.
async fn moto(address: &str, client: &reqwest::Client) -> String {
    let made = client.put(format!("{address}/blocks")).send().await.unwrap();
    assert!(made.status().is_success(), "{made:?}");
    let (scheme, endpoint) = address.split_once("://").unwrap();
    let insecure = scheme == "http";
    format!(
        "type: S3\nconfig:\n  bucket: blocks\n  endpoint: {endpoint}\n  insecure: {insecure}\n  access_key: a\n  secret_key: b\n  max_retries: 1\n"
    )
}

/// Creates the container `blocks` on Azurite and returns its YAML.
async fn azurite(address: &str, client: &reqwest::Client) -> String {
    let credential = AzureCredential::AccessKey(AzureAccessKey::try_new(AZURE_KEY).unwrap());
    let request = http::Request::put(format!("{address}/{AZURE_ACCOUNT}/blocks?restype=container"));
    let mut request = request.header("content-length", "0").body(Bytes::new().into()).unwrap();
    AzureAuthorizer::new(&credential, AZURE_ACCOUNT).try_authorize(&mut request).unwrap();
    let (head, _) = request.into_parts();
    let made = client.put(head.uri.to_string()).headers(head.headers).send().await.unwrap();
    assert!(made.status().is_success(), "{}", made.text().await.unwrap());
    format!(
        "type: AZURE\nconfig:\n  storage_connection_string: DefaultEndpointsProtocol=http;AccountName={AZURE_ACCOUNT};AccountKey={AZURE_KEY};BlobEndpoint={address}/{AZURE_ACCOUNT};\n  container: blocks\n  max_retries: 1\n"
    )
}

/// Checks the operations that every bucket must support.
async fn contract(yaml: &str) {
    let scratch = tempfile::tempdir().unwrap();
    let bucket = open(yaml);
    assert_eq!(bucket.list("").await.unwrap(), []);
    bucket.put("b/meta.json", Bytes::from_static(b"{}")).await.unwrap();
    bucket.put("bb/meta.json", Bytes::from_static(b"other")).await.unwrap();
    let content: Vec<u8> = (0..70_000u32).map(|i| (i % 251) as u8).collect();
    let file = scratch.path().join("source");
    std::fs::write(&file, &content).unwrap();
    assert_eq!(bucket.upload("a/chunks/000001", &file).await.unwrap(), 70_000);

    let listed: Vec<_> = bucket.list("").await.unwrap().into_iter().map(|o| (o.key, o.size)).collect();
    let keys = [("a/chunks/000001", 70_000), ("b/meta.json", 2), ("bb/meta.json", 5)];
    assert_eq!(listed, keys.map(|(key, size)| (key.to_owned(), size)));
    assert_eq!(bucket.list("b").await.unwrap().len(), 1, "b is a folder, not the start of a name");
    assert_eq!(bucket.list("nowhere").await.unwrap(), []);
    let written = bucket.list("b").await.unwrap()[0].modified;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as i64;
    assert!((now - 60_000..=now + 1_000).contains(&written), "{written} is not the current time");

    assert_eq!(bucket.size("b/meta.json").await.unwrap(), 2);
    assert_eq!(bucket.get("a/chunks/000001", 1 << 20).await.unwrap(), content);
    assert_eq!(bucket.get_range("a/chunks/000001", 0..1).await.unwrap(), content[..1]);
    assert_eq!(bucket.get_range("a/chunks/000001", 69_000..70_000).await.unwrap(), content[69_000..]);
    assert_eq!(bucket.get_range("a/chunks/000001", 5..5).await.unwrap(), "");
    let short = bucket.get_range("a/chunks/000001", 69_000..70_001).await.unwrap_err();
    assert!(matches!(short, BucketError::Length { wanted: 1_001, got: 1_000, .. }), "{short}");
    assert!(bucket.get_range("a/chunks/000001", 80_000..80_001).await.is_err());
    let large = bucket.get("a/chunks/000001", 9).await.unwrap_err();
    assert!(matches!(large, BucketError::TooLarge { size: 70_000, .. }), "{large}");
    for missing in [
        bucket.get("nowhere", 9).await.unwrap_err(),
        bucket.get_range("b/nowhere", 0..9).await.unwrap_err(),
        bucket.size("nowhere").await.unwrap_err(),
    ] {
        assert!(missing.is_not_found(), "{missing:?}");
    }

    bucket.put("b/meta.json", Bytes::from_static(b"{\"again\": 1}")).await.unwrap();
    assert_eq!(bucket.get("b/meta.json", 99).await.unwrap(), "{\"again\": 1}");
    bucket.delete("nowhere").await.unwrap();
    for (key, _) in keys {
        bucket.delete(key).await.unwrap();
    }
    assert_eq!(bucket.list("").await.unwrap(), []);
    let (requests, bytes) = bucket.spent(Purpose::Sync);
    assert!(requests > 10 && bytes > 71_000);
}

/// Checks the contract at the root of a bucket and below a prefix, and that objects below a similar prefix are not affected.
async fn everywhere(yaml: &str) {
    contract(yaml).await;
    let neighbour = open(&format!("{yaml}prefix: tenants/ab\n"));
    neighbour.put("x", Bytes::from_static(b"theirs")).await.unwrap();
    contract(&format!("{yaml}prefix: /tenants/a/\n")).await;
    assert_eq!(neighbour.get("x", 9).await.unwrap(), "theirs");
    neighbour.delete("x").await.unwrap();
}

/// Checks files that are uploaded in parts and listings with many pages.
async fn large(yaml: &str, objects: usize) {
    let scratch = tempfile::tempdir().unwrap();
    let content: Vec<u8> = (0..17_000_000u32).map(|i| (i % 253) as u8).collect();
    std::fs::write(scratch.path().join("large"), &content).unwrap();
    let bucket = open(yaml);
    bucket.upload("large", &scratch.path().join("large")).await.unwrap();
    assert!(bucket.get("large", 1 << 30).await.unwrap() == content);
    assert_eq!(bucket.get_range("large", 16_999_999..17_000_000).await.unwrap(), content[16_999_999..]);
    let keys = (0..objects).map(|i| format!("many/{i:05}"));
    let put = stream::iter(keys.clone()).map(|key| {
        let bucket = &bucket;
        async move { bucket.put(&key, Bytes::from_static(b"1")).await.unwrap() }
    });
    put.buffer_unordered(16).collect::<Vec<()>>().await;
    let listed: Vec<String> = bucket.list("many").await.unwrap().into_iter().map(|object| object.key).collect();
    assert!(listed.iter().eq(&keys.collect::<Vec<_>>()), "{} of {objects}", listed.len());
}

/// Only one of several requests can create an object. A streaming upload creates the object when it is finished.
///
/// Not every test server checks and writes in one step, so `concurrency` limits the number of requests at the same time.
async fn writes(yaml: &str, concurrency: usize) {
    let bucket = &open(yaml);
    let contents = (0..8u8).map(|i| Bytes::from(vec![i; 100]));
    let created = stream::iter(contents)
        .map(|content| async move { (bucket.create("claims/1", content.clone()).await.unwrap(), content) });
    let created: Vec<(bool, Bytes)> = created.buffer_unordered(concurrency).collect().await;
    let winners: Vec<&Bytes> = created.iter().filter(|(won, _)| *won).map(|(_, content)| content).collect();
    assert_eq!(winners.len(), 1, "{created:?}");
    assert_eq!(bucket.get("claims/1", 100).await.unwrap(), winners[0]);
    assert!(bucket.create("claims/1", winners[0].clone()).await.unwrap(), "a repeated request changes nothing");
    assert!(!bucket.create("claims/1", Bytes::from_static(b"short")).await.unwrap());

    const PART: u64 = 5 << 20;
    for len in [0, 1_000, PART, 3 * PART + 17] {
        let content: Bytes = (0..len).map(|i| (i % 241) as u8).collect();
        let mut writer = bucket.writer("pieces", PART).unwrap();
        for piece in content.chunks(1_234_567) {
            writer.write(Bytes::copy_from_slice(piece)).await.unwrap();
        }
        assert_eq!(writer.finish().await.unwrap(), len);
        assert!(bucket.get("pieces", len).await.unwrap() == content);
    }
    let mut writer = bucket.writer("dropped", PART).unwrap();
    writer.write(vec![1; 2 * PART as usize].into()).await.unwrap();
    drop(writer);
    assert!(bucket.size("dropped").await.unwrap_err().is_not_found());
}

/// Checks that a missing bucket is reported as such, and neither as an empty bucket nor as a missing object.
async fn missing(yaml: &str) {
    let error = open(yaml).list("").await.unwrap_err();
    assert!(!error.is_not_found() && error.kind() == ErrorKind::Unavailable, "{error:?}");
    assert!(error.to_string().contains("there is no such bucket"), "{error}");
}

#[tokio::test]
async fn a_folder_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    let yaml = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", folder.path().join("b").display());
    everywhere(&yaml).await;
    large(&yaml, 10).await;
    writes(&yaml, 8).await;
}

#[tokio::test]
async fn s3_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    let server = s3s(folder.path(), false).await;
    let yaml = server.yaml("blocks");
    everywhere(&yaml).await;
    large(&yaml.replace("  insecure", "  part_size: 5242880\n  insecure"), 1_001).await;
    writes(&yaml, 1).await;
    missing(&server.yaml("nowhere")).await;
}

#[tokio::test]
async fn another_process_can_abort_an_upload() {
    let folder = tempfile::tempdir().unwrap();
    let server = s3s(folder.path(), false).await;
    let parts = || {
        let names = std::fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let is_part = |name: &str| name.starts_with(".upload_id-") && name.contains(".part-");
        names.filter(|name| is_part(&name.to_string_lossy())).count()
    };
    let mut writer = open(&server.yaml("blocks")).writer("object", 5 << 20).unwrap();
    writer.write(vec![1; 11 << 20].into()).await.unwrap();
    let upload = writer.upload_id().unwrap().to_owned();
    // The first process has died: it does not abort the upload itself.
    std::mem::forget(writer);
    farview_testkit::until("both parts are there", async || parts() == 2).await;
    open(&server.yaml("blocks")).abort_upload("object", &upload).await.unwrap();
    assert_eq!(parts(), 0);
}

#[tokio::test]
async fn google_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    let server = s3s(folder.path(), true).await;
    everywhere(&server.yaml("blocks")).await;
    large(&server.yaml("blocks"), 1_001).await;
    missing(&server.yaml("nowhere")).await;
}

#[tokio::test]
async fn another_s3_keeps_the_contract() {
    let server = Cloud::moto(None).await.unwrap();
    let yaml = moto(&format!("http://{}", server.address()), &reqwest::Client::new()).await;
    everywhere(&yaml).await;
    large(&format!("{}  part_size: 5242880\n", yaml), 10).await;
    writes(&yaml, 1).await;
    missing(&yaml.replace("bucket: blocks", "bucket: nowhere")).await;
}

#[tokio::test]
async fn azure_keeps_the_contract() {
    let server = Cloud::azurite(None).await.unwrap();
    let yaml = azurite(&format!("http://{}", server.address()), &reqwest::Client::new()).await;
    everywhere(&yaml).await;
    large(&yaml, 10).await;
    writes(&yaml, 1).await;
    missing(&yaml.replace("container: blocks", "container: nowhere")).await;
}

#[tokio::test]
async fn denied_access_names_the_bucket_and_possible_causes() {
    let folder = tempfile::tempdir().unwrap();
    let s3 = s3s(folder.path(), false).await;
    let google = s3s(folder.path(), true).await;
    // The test server for Google accepts all credentials.
    google.inject(|_, _| Some(Fault::Refuse(403, None)));
    let azure = Cloud::azurite(None).await.unwrap();
    let azure = azurite(&format!("http://{}", azure.address()), &reqwest::Client::new()).await;
    let other = azure.replace(AZURE_KEY, "bm90IHRoZSBrZXk=");
    for yaml in [s3.yaml("blocks").replace(SECRET_KEY, "wrong"), google.yaml("blocks"), other] {
        let bucket = open(&yaml);
        for (error, what) in [
            (
                bucket.list("").await.unwrap_err(),
                "bucket blocks denied access: cannot list objects: check the credentials",
            ),
            (bucket.get("x", 9).await.unwrap_err(), "bucket blocks denied access: cannot get x: check the credentials"),
        ] {
            assert!(matches!(error, BucketError::Refused { .. }) && error.to_string().contains(what), "{error:?}");
        }
    }
}

#[tokio::test]
async fn responses_with_the_wrong_length_are_read_again() {
    for google in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let server = s3s(folder.path(), google).await;
        let bucket = open(&server.yaml("blocks"));
        bucket.put("x", Bytes::from(vec![7; 1_000])).await.unwrap();
        let count = AtomicU64::new(0);
        server.inject(move |method, _| {
            (method == "GET" && count.fetch_add(1, Ordering::Relaxed) < 2).then_some(Fault::Short(1))
        });
        assert_eq!(bucket.get_range("x", 0..1_000).await.unwrap().len(), 1_000);
        server.inject(|method, _| (method == "GET").then_some(Fault::Short(1)));
        assert!(bucket.get_range("x", 0..1_000).await.is_err());
    }
}

#[tokio::test]
async fn retry_after_is_respected() {
    let folder = tempfile::tempdir().unwrap();
    let server = s3s(folder.path(), false).await;
    let bucket = open(&server.yaml("blocks"));
    bucket.put("x", Bytes::from_static(b"content")).await.unwrap();
    let count = AtomicU64::new(0);
    server.inject(move |method, _| {
        (method == "GET" && count.fetch_add(1, Ordering::Relaxed) < 1).then_some(Fault::Refuse(503, Some(1)))
    });
    let start = Instant::now();
    assert_eq!(bucket.get("x", 100).await.unwrap(), "content");
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn certificates_are_checked_against_the_authority_that_is_configured() {
    let folder = tempfile::tempdir().unwrap();
    let authority = Authority::new().unwrap();
    let identity = authority.issue("localhost").unwrap();
    let ca = folder.path().join("ca.pem");
    std::fs::write(&ca, authority.pem()).unwrap();
    let trusting = reqwest::Client::builder()
        .tls_certs_merge(reqwest::Certificate::from_pem_bundle(authority.pem().as_bytes()).unwrap())
        .build()
        .unwrap();
    let (s3, azure) = tokio::join!(Cloud::moto(Some(&identity)), Cloud::azurite(Some(&identity)));
    let s3 = s3.unwrap();
    let azure = azure.unwrap();
    for yaml in [
        moto(&format!("https://localhost:{}", s3.address().port()), &trusting).await,
        azurite(&format!("https://localhost:{}", azure.address().port()), &trusting).await,
    ] {
        let error = open(&yaml).list("").await.unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");
        let trusted = format!("{yaml}  http_config: {{tls_config: {{ca_file: {}}}}}\n", ca.display());
        assert_eq!(open(&trusted).list("").await.unwrap(), []);
        let named = trusted.replace("localhost", "127.0.0.1").replace("{ca_file", "{server_name: localhost, ca_file");
        assert_eq!(open(&named).list("").await.unwrap(), []);
        assert_eq!(open(&format!("{yaml}  http_config: {{insecure_skip_verify: true}}\n")).list("").await.unwrap(), []);
    }
}

/// Identifies the request as one of the owner of the bucket. moto does not check signatures.
const OWNER: &str = "AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0";

/// The server must report the encryption that was requested for the object.
#[tokio::test]
async fn objects_are_encrypted_as_configured() {
    let folder = tempfile::tempdir().unwrap();
    let server = Cloud::moto(None).await.unwrap();
    let address = format!("http://{}", server.address());
    let client = reqwest::Client::new();
    let yaml = moto(&address, &client).await;
    let key = folder.path().join("key");
    std::fs::write(&key, [7; 32]).unwrap();
    for (name, sse, said) in [
        ("s3", "{type: SSE-S3}".to_owned(), Some(("x-amz-server-side-encryption", "AES256"))),
        (
            "kms",
            "{type: SSE-KMS, kms_key_id: mine}".to_owned(),
            Some(("x-amz-server-side-encryption-aws-kms-key-id", "mine")),
        ),
        // moto does not report this kind of encryption.
        ("c", format!("{{type: SSE-C, encryption_key: {}}}", key.display()), None),
    ] {
        let bucket = open(&format!("{yaml}  sse_config: {sse}\n"));
        bucket.put(name, Bytes::from_static(b"secret")).await.unwrap();
        assert_eq!(bucket.get(name, 9).await.unwrap(), "secret");
        assert_eq!(bucket.get_range(name, 0..3).await.unwrap(), "sec");
        let Some((header, wanted)) = said else { continue };
        let head = client.head(format!("{address}/blocks/{name}")).header("authorization", OWNER).send().await.unwrap();
        assert_eq!(head.headers().get(header).map(|value| value.to_str().unwrap()), Some(wanted), "{name}: {head:?}");
    }
}

/// Checks transfers that take longer than the timeout, and requests on a line that stands still.
async fn over_a_slow_line(yaml: String, server: String) {
    let through = async |timeout: &str| {
        let wire = Wire::to(server.clone()).await.unwrap();
        let yaml = yaml.replace(&server, &wire.address.to_string()).replace("  max_retries: 1\n", "");
        (open(&format!("{yaml}  max_retries: 1\n  http_config: {{standstill_timeout: {timeout}}}\n")), wire)
    };
    let content: Bytes = (0..500_000).map(|i| (i % 251) as u8).collect();
    let direct = open(&yaml);
    direct.put("down", content.clone()).await.unwrap();
    let upload = async {
        through("4s").await.0.put("up", content.clone()).await.unwrap();
        assert!(direct.get("up", 1 << 20).await.unwrap() == content);
    };
    let download = async {
        assert!(through("4s").await.0.get("down", 1 << 20).await.unwrap() == content);
    };
    let ranges = async {
        let (bucket, _) = through("4s").await;
        let reads = (0..10).map(|i| bucket.get_range("down", i * 50_000..(i + 1) * 50_000));
        assert!(futures::future::try_join_all(reads).await.unwrap().concat() == content);
        assert_eq!(bucket.list("").await.unwrap()[0].key, "down");
    };
    let still = async {
        let (bucket, wire) = through("300ms").await;
        wire.stop_after(10_000);
        let started = bucket.get("down", 1 << 20).await.unwrap_err();
        // On a busy machine, that request can end before it has used these bytes.
        wire.stop_after(0);
        let (list, range, put) =
            tokio::join!(bucket.list(""), bucket.get_range("down", 0..1), bucket.put("x", content.slice(..70_000)));
        for error in [started, list.unwrap_err(), range.unwrap_err(), put.unwrap_err()] {
            assert!(error.to_string().contains("timed out"), "{error}");
        }
    };
    tokio::join!(upload, download, ranges, still);
}

#[tokio::test]
async fn requests_end_when_the_line_stands_still_and_not_when_it_is_slow() {
    let folder = tempfile::tempdir().unwrap();
    let s3 = s3s(&folder.path().join("s3"), false).await;
    let google = s3s(&folder.path().join("google"), true).await;
    let azure = Cloud::azurite(None).await.unwrap();
    let of_azure = azurite(&format!("http://{}", azure.address()), &reqwest::Client::new()).await;
    let all =
        [(s3.yaml("blocks"), s3.address()), (google.yaml("blocks"), google.address()), (of_azure, azure.address())];
    futures::future::join_all(all.map(|(yaml, server)| over_a_slow_line(yaml, server.to_string()))).await;
}
