//! Checks what requests to a bucket contain: the region of the signature, and the headers.

use bytes::Bytes;
use farview_objstore::{Bucket, BucketConfig, BucketMetrics};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const EMPTY: &str = "<ListBucketResult><Name>b</Name><IsTruncated>false</IsTruncated></ListBucketResult>";

/// Reads a request and returns it with its headers in lower case.
async fn request(stream: &mut TcpStream) -> Option<String> {
    let mut text = Vec::new();
    loop {
        let all = String::from_utf8_lossy(&text).into_owned();
        if let Some((head, body)) = all.split_once("\r\n\r\n") {
            let head = head.to_lowercase();
            let len = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0);
            if body.len() >= len {
                return Some(format!("{head}\n\n{body}"));
            }
        }
        if stream.read_buf(&mut text).await.ok()? == 0 {
            return None;
        }
    }
}

/// Starts a server that answers every request with `answer` and records all requests. Answers that mention 1999 are dated to that year.
async fn server(
    answer: impl Fn(&str) -> (u16, String) + Send + Sync + 'static,
) -> (SocketAddr, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let answer = Arc::new(answer);
    let kept = Arc::clone(&seen);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let answer = Arc::clone(&answer);
            let kept = Arc::clone(&kept);
            tokio::spawn(async move {
                while let Some(request) = request(&mut stream).await {
                    let (status, body) = answer(&request);
                    kept.lock().push(request);
                    let date = if body.contains("1999") { "date: Fri, 01 Jan 1999 00:00:00 GMT\r\n" } else { "" };
                    let head =
                        format!("HTTP/1.1 {status} X\r\n{date}etag: \"1\"\r\ncontent-length: {}\r\n\r\n", body.len());
                    stream.write_all(format!("{head}{body}").as_bytes()).await.unwrap();
                }
            });
        }
    });
    (address, seen)
}

fn open(yaml: &str) -> Bucket {
    BucketConfig::parse(yaml, "test").unwrap().open(BucketMetrics::register(&mut Default::default())).unwrap()
}

#[tokio::test]
async fn requests_are_signed_for_the_region_that_the_bucket_names() {
    let (address, seen) = server(|request| match request {
        text if text.starts_with("get /b?location") => {
            (200, "<LocationConstraint>mars-north-1</LocationConstraint>".to_owned())
        }
        text if text.contains("/mars-north-1/s3/aws4_request") => (200, EMPTY.to_owned()),
        _ => (403, "<Error><Code>AuthorizationHeaderMalformed</Code></Error>".to_owned()),
    })
    .await;
    let yaml = |more: &str| {
        format!(
            "type: S3\nconfig: {{bucket: b, endpoint: '{address}', insecure: true, access_key: \"a\\n\", secret_key: s{more}}}\n"
        )
    };
    let bucket = open(&yaml(""));
    for _ in 0..2 {
        assert_eq!(bucket.list("").await.unwrap(), []);
    }
    assert_eq!(seen.lock().len(), 3, "the region is requested only once");
    let error = open(&yaml(", region: here")).list("").await.unwrap_err().to_string();
    assert!(error.contains("denied access"), "{error}");
}

#[tokio::test]
async fn the_region_is_found_if_requests_for_the_location_fail() {
    for status in [403, 501] {
        let (address, _) = server(move |request| match request {
            text if text.starts_with("get /b?location") => {
                (status, "<Error><Code>AccessDenied</Code></Error>".to_owned())
            }
            text if text.contains("/mars-north-1/s3/aws4_request") => (200, EMPTY.to_owned()),
            _ => (
                400,
                "<Error><Code>AuthorizationHeaderMalformed</Code><Region>mars-north-1</Region></Error>".to_owned(),
            ),
        })
        .await;
        let yaml = format!(
            "{{type: S3, config: {{bucket: b, endpoint: '{address}', insecure: true, access_key: a, secret_key: s}}}}"
        );
        assert_eq!(open(&yaml).list("").await.unwrap(), [], "{status}");
    }
}

#[tokio::test]
async fn configured_headers_are_sent_with_new_objects() {
    let (address, seen) = server(|_| (200, String::new())).await;
    let more = "put_user_metadata: {X-Amz-Acl: bucket-owner-full-control, Team: 1}, sse_config: {type: SSE-KMS, kms_key_id: k, kms_encryption_context: {a: b}}";
    let bucket = open(&format!(
        "type: S3\nconfig: {{bucket: b, endpoint: '{address}', region: x, insecure: true, access_key: a, secret_key: s, {more}}}\n"
    ));
    bucket.put("key", Bytes::from_static(b"abc")).await.unwrap();
    let request = seen.lock().pop().unwrap();
    for line in [
        "content-md5: kafqmdzst7dw",
        "x-amz-acl: bucket-owner-full-control",
        "x-amz-meta-team: 1",
        "x-amz-server-side-encryption-context: eyjhijoiyij9",
        "x-amz-content-sha256: ba7816bf",
    ] {
        assert!(request.contains(line), "{line}: {request}");
    }
    let signed = request.lines().find(|line| line.starts_with("authorization: ")).unwrap();
    assert!(signed.contains("content-md5;") && signed.contains("x-amz-acl;"), "{signed}");
    // Objects are deleted one by one, because some servers cannot delete several with one request.
    bucket.delete("key").await.unwrap();
    assert!(seen.lock().pop().unwrap().starts_with("delete /b/key "));
}

#[tokio::test]
async fn credentials_with_line_ends_are_rejected() {
    let (address, _) = server(|_| (200, EMPTY.to_owned())).await;
    for keys in [r#"access_key: "a\nb", secret_key: s"#, r#"access_key: a, secret_key: s, session_token: "t\nu""#] {
        let yaml = format!(
            "type: S3\nconfig: {{bucket: b, endpoint: '{address}', region: x, insecure: true, max_retries: 1, {keys}}}\n"
        );
        let error = open(&yaml).list("").await.unwrap_err().to_string();
        assert!(error.contains("cannot be sent"), "{error}");
    }
}

#[tokio::test]
async fn credentials_of_google_are_exchanged_for_a_token() {
    let (address, seen) = server(|request| match request {
        text if text.starts_with("post /sts") => (200, r#"{"access_token": "first", "expires_in": 3600}"#.to_owned()),
        text if text.starts_with("post /impersonate") => {
            (200, r#"{"accessToken": "second", "expireTime": "2099-01-01T00:00:00Z"}"#.to_owned())
        }
        text if text.contains("authorization: bearer second") => (200, EMPTY.to_owned()),
        _ => (401, String::new()),
    })
    .await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "{\"id\": \"subject\"}\n").unwrap();
    let account = format!(
        r#"{{"type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": "http://{address}/sts",
          "service_account_impersonation_url": "http://{address}/impersonate",
          "credential_source": {{"file": "{}", "format": {{"type": "json", "subject_token_field_name": "id"}}}}}}"#,
        token.path().display()
    );
    let account = account.replace('\n', " ");
    let bucket = open(&format!(
        "type: GCS\nconfig: {{bucket: b, endpoint: 'http://{address}', service_account: '{account}'}}\n"
    ));
    for _ in 0..2 {
        assert_eq!(bucket.list("").await.unwrap(), []);
    }
    let seen = seen.lock();
    assert!(seen[0].contains("subject_token=subject") && seen[0].contains("audience=pool"), "{}", seen[0]);
    assert_eq!(seen.len(), 4, "the token is cached: {seen:#?}");
}

#[tokio::test]
async fn google_credentials_in_the_environment_are_used() {
    const SERVER: &str = "FARVIEW_TEST_SERVER";
    // Only a new process can have other environment variables, so the test runs itself with them.
    if let Ok(address) = std::env::var(SERVER) {
        let bucket = open(&format!("type: GCS\nconfig: {{bucket: b, endpoint: 'http://{address}'}}\n"));
        assert_eq!(bucket.list("").await.unwrap(), []);
        return;
    }
    let (address, _) = server(|request| match request {
        text if text.starts_with("post /token") => (200, r#"{"access_token": "mine"}"#.to_owned()),
        text if text.contains("authorization: bearer mine") => (200, EMPTY.to_owned()),
        _ => (401, String::new()),
    })
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let account = format!(
        r#"{{"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r", "token_uri": "http://{address}/token"}}"#
    );
    std::fs::write(file.path(), account).unwrap();
    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    again.args(["--exact", "requests::google_credentials_in_the_environment_are_used"]);
    again.env(SERVER, address.to_string()).env("GOOGLE_APPLICATION_CREDENTIALS", file.path());
    let output = tokio::task::spawn_blocking(move || again.output().unwrap()).await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn the_reason_for_an_unreadable_file_is_given_once() {
    let yaml = "type: S3\nconfig: {bucket: b, endpoint: h, region: x, access_key: a, secret_key: s, sse_config: {type: SSE-C, encryption_key: /nonexistent}}\n";
    let config = BucketConfig::parse(yaml, "test").unwrap();
    let error = config.open(BucketMetrics::register(&mut Default::default())).map(|_| ()).unwrap_err();
    // Callers append the sources of an error to its message.
    assert!(error.to_string().contains("No such file") && std::error::Error::source(&error).is_none(), "{error}");
}

/// Opens a bucket of Google whose tokens come from the server at `tokens`.
fn with_tokens_from(tokens: SocketAddr, bucket: SocketAddr, more: &str) -> Bucket {
    let account = format!(
        r#"{{"type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": "r", "token_uri": "http://{tokens}/token"}}"#
    );
    open(&format!(
        "type: GCS\nconfig: {{bucket: b, endpoint: 'http://{bucket}', service_account: '{account}'{more}}}\n"
    ))
}

#[tokio::test]
async fn requests_for_tokens_end_if_the_server_does_not_answer() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    let bucket = with_tokens_from(address, address, ", http_config: {standstill_timeout: 100ms}");
    let error = bucket.list("").await.unwrap_err().to_string();
    assert!(error.contains("no data moved"), "{error}");
}

#[tokio::test]
async fn only_the_bucket_sets_the_clock() {
    let (address, _) = server(|request| match request {
        text if text.starts_with("post /token") => (200, r#"{"access_token": "1999"}"#.to_owned()),
        text if text.contains("prefix=dated") => (200, EMPTY.replace(">b<", ">1999<")),
        _ => (200, EMPTY.to_owned()),
    })
    .await;
    let bucket = with_tokens_from(address, address, "");
    let year_2000 = 946_684_800_000;
    bucket.list("").await.unwrap();
    assert!(bucket.now() > year_2000);
    bucket.list("dated").await.unwrap();
    assert!(bucket.now() < year_2000);
}

#[tokio::test]
async fn streams_are_uploaded_in_one_request_if_parts_are_disabled() {
    let (address, seen) = server(|_| (200, String::new())).await;
    let bucket = open(&format!(
        "type: S3\nconfig: {{bucket: b, endpoint: 'http://{address}', region: x, access_key: a, secret_key: s, disable_multipart: true}}\n"
    ));
    let mut writer = bucket.writer("key", 2).unwrap();
    writer.write(Bytes::from_static(b"abcde")).await.unwrap();
    writer.finish().await.unwrap();
    std::assert_matches!(&seen.lock()[..], [only] if only.starts_with("put /b/key ") && only.ends_with("abcde"));
}
