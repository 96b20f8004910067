//! Tests that no output of a process contains its secrets, no matter how they were configured.

use farview_integration::Farview;
use farview_testkit::poll;
use farview_testkit::ports::free;
use std::collections::BTreeMap;
use std::path::Path;

/// Pages with information about a process.
const PAGES: [&str; 10] = [
    "/metrics",
    "/-/ready",
    "/api/v1/status/flags",
    "/api/v1/status/config",
    "/api/v1/status/runtimeinfo",
    "/api/v1/endpoints",
    "/api/v1/stores",
    "/api/v1/notifications",
    "/api/v1/query?query=up",
    "/api/v1/blocks",
];

/// Creates secrets and counts them.
#[derive(Default)]
struct Secrets(usize);

impl Secrets {
    fn create(&mut self) -> String {
        self.0 += 1;
        format!("canary{}", self.0)
    }
}

/// Runs a service with verbose logging, requests all pages, and returns the complete output.
async fn said(dir: &Path, service: &str, args: Vec<String>, environment: &[(&str, String)]) -> String {
    let http = free().unwrap();
    let grpc = free().unwrap();
    let own = [service.to_owned(), format!("--http-address={http}"), format!("--grpc-address={grpc}")];
    let everything = "--request.logging-config={options: {level: DEBUG, decision: {log_start: true, log_end: true}}}";
    let all = own.into_iter().chain(args).chain(["--log.level=debug".to_owned(), everything.to_owned()]).collect();
    let environment: BTreeMap<String, String> =
        environment.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    let binary = farview_integration::binary().unwrap();
    let mut process = Farview::start_as(&binary, dir, service, (http, grpc), all, environment).unwrap();
    let client = reqwest::Client::new();
    let mut text = String::new();
    let healthy = poll("the service responds", async || {
        let answer = client.get(format!("{}/-/healthy", process.url())).send().await;
        answer.map(drop).map_err(|_| process.log())
    });
    healthy.await.unwrap();
    for page in PAGES {
        let request =
            client.get(format!("{}{page}", process.url())).header("authorization", "Bearer canary-of-a-client");
        text += &request.send().await.unwrap().text().await.unwrap();
    }
    process.signal("TERM").await.unwrap();
    process.ended().await.unwrap();
    text + &process.log()
}

fn assert_no_secret(what: &str, text: &str) {
    assert!(text.len() > 500, "{what} has almost no output: {text}");
    if let Some(at) = text.find("canary") {
        let from = text[..at].rfind('\n').map_or(0, |line| line + 1);
        panic!("{what} reveals a secret: {}", text[from..].lines().next().unwrap_or_default());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_output_contains_a_secret() {
    let dir = tempfile::tempdir().unwrap();
    let mut secrets = Secrets::default();
    let closed = free().unwrap();
    let data = dir.path().display();
    let mut bucket = || {
        let access = secrets.create();
        let secret = secrets.create();
        format!(
            "{{type: S3, config: {{bucket: b, endpoint: '{closed}', insecure: true, access_key: {access}, secret_key: {secret}}}}}"
        )
    };
    let of_sidecar = bucket();
    let of_store = bucket();
    let tracing = |secret: String| {
        format!(
            "--tracing.config={{type: OTLP, config: {{client_type: grpc, insecure: true, endpoint: '{closed}', headers: {{authorization: {secret}}}}}}}"
        )
    };

    let args = vec![
        format!("--prometheus.url=http://user:{}@{closed}", secrets.create()),
        tracing(secrets.create()),
        format!("--tsdb.path={data}"),
    ];
    let text = said(dir.path(), "sidecar", args, &[("FARVIEW_SIDECAR_OBJSTORE_CONFIG", of_sidecar)]).await;
    assert_no_secret("the sidecar", &text);

    let file = dir.path().join("prometheus.yml");
    std::fs::write(&file, "global: {external_labels: {a: '$(TOKEN)'}}").unwrap();
    let args = vec![
        format!("--prometheus.url=http://{closed}"),
        format!("--prometheus.http-client={{basic_auth: {{username: u, password: {}}}}}", secrets.create()),
        format!("--reloader.config-file={}", file.display()),
        format!("--reloader.config-envsubst-file={data}/out.yml"),
        format!("--tsdb.path={data}"),
    ];
    let text = said(dir.path(), "sidecar", args, &[("TOKEN", secrets.create())]).await;
    assert_no_secret("the reloader", &text);

    let args = vec![format!("--objstore.config={of_store}"), format!("--data-dir={data}/store")];
    assert_no_secret("the store", &said(dir.path(), "store", args, &[]).await);

    let users = dir.path().join("web.yml");
    std::fs::write(&users, "basic_auth_users: {}").unwrap();
    let args = vec![
        format!("--endpoint={closed}"),
        tracing(secrets.create()),
        format!("--http.config={}", users.display()),
        "--query.log-longer-than=1ms".to_owned(),
    ];
    assert_no_secret("the query", &said(dir.path(), "query", args, &[]).await);

    // Errors name the invalid field without its value.
    let wrong = [
        format!("--objstore.config={{type: S3, config: {{bucket: b, secret_kei: {}}}}}", secrets.create()),
        format!("--objstore.config={{type: S3, config: {{bucket: b, secret_key: [{}]}}}}", secrets.create()),
        format!("--prometheus.http-client={{bearer_token: {}, bearer: x}}", secrets.create()),
        format!("--tracing.config={{type: OTLP, config: {{client_type: grpc, headers: {}}}}}", secrets.create()),
        format!("--prometheus.url=http://user:{}@[", secrets.create()),
    ];
    for argument in wrong {
        let binary = farview_integration::binary().unwrap();
        let output = std::process::Command::new(binary)
            .args(["sidecar", "--http-address=127.0.0.1:0"])
            .args(["--grpc-address=127.0.0.1:0", &argument])
            .output();
        let output = output.unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        let flag = argument.split('=').next().unwrap();
        assert!(!output.status.success() && text.contains(flag) && !text.contains("canary"), "{argument}: {text}");
    }
    assert!(secrets.0 >= 12, "{} secrets", secrets.0);
}
