//! The command line, the bundle and the API.

use super::stage::{Stage, finds, prometheus};
use farview_integration::{binary, doctor};
use farview_testkit::ports;
use farview_testkit::s3::{Fault, SECRET_KEY};

async fn run(args: &[&str]) -> (i32, String) {
    doctor::run(&binary().unwrap(), args).await.unwrap()
}

#[tokio::test]
async fn all_services_in_one_process_are_healthy() {
    let stage = Stage::new();
    let server = prometheus(&[("cluster", "home")]).start().await.unwrap();
    let flags = [format!("--prometheus.url={}", server.url()), format!("--tsdb.path={}/data", server.dir().display())];
    let all = stage.start("all", &[&flags[0], &flags[1], &stage.bucket()]);
    farview_testkit::until("the compactor has reported", async || {
        finds(&all, &[]).await == "No problems found in 4 services.\n"
    })
    .await;
}

#[tokio::test]
async fn wrong_arguments_and_addresses_are_explained() {
    let nobody = format!("--url=me:hunter2@{}", ports::free().unwrap());
    for (args, code, words) in [
        (&[nobody.as_str()][..], 1, "[no-answer]"),
        (&["--url=ftp://a"], 2, "expected a URL"),
        (&["--ignore=gap"], 2, "did you mean gaps?"),
        (&["--check", "a", "--url=b"], 2, "cannot be used with --url"),
        (&["--check", "no-such-file"], 1, "cannot read no-such-file"),
    ] {
        let (exit, text) = run(args).await;
        assert!(exit == code && text.contains(words) && !text.contains("hunter2"), "{args:?}: {exit} {text}");
    }
}

#[tokio::test]
async fn a_refused_doctor_names_the_credentials_that_it_needs() {
    let stage = Stage::new();
    let users = "users: [{name: operator, token: right, query_all: true}, {name: shop, token: limited, query: [shop]}]";
    let mut query = stage.query(&[], &[&format!("--farview.access-file={}", stage.file("access.yml", users))]);
    query.ready().await.unwrap();
    let url = format!("--url={}", query.url());
    for client in ["{}", "bearer_token: wrong", "bearer_token: limited"] {
        let (code, text) = run(&[&url, &format!("--http-client={client}")]).await;
        let fix = text.split_once("Fix:").unwrap().1;
        assert!(code == 1 && fix.contains("bearer_token") && fix.contains("query_all"), "{client}: {text}");
        assert!(!fix.contains("Start the query service"), "{client}: {text}");
    }
    let (_, text) = run(&[&url, "--http-client=bearer_token: right"]).await;
    assert!(text.contains(" found in 1 service") && !text.contains("[no-answer]"), "{text}");
}

#[tokio::test]
async fn tenants_get_no_findings() {
    let stage = Stage::new();
    let mut query = stage.query(&[], &["--query.enforce-tenancy"]);
    query.ready().await.unwrap();
    for path in ["/api/v1/doctor", "/api/v1/doctor/facts"] {
        assert_eq!(query.get(path, &[]).await.unwrap().status, 400);
    }
}

#[tokio::test]
async fn the_bundle_has_findings_settings_and_errors_but_no_secrets() {
    let stage = Stage::new();
    let (s3, bucket) = stage.s3().await;
    s3.inject(|_, _| Some(Fault::Refuse(403, None)));
    let store = stage.store(&bucket, &[]);
    let query = stage.query(&[&store], &[]);
    finds(&query, &["bucket-access"]).await;
    assert_eq!(query.get("/api/v1/doctor", &[]).await.unwrap().json["data"]["findings"][0]["check"], "bucket-access");
    let url = format!("--url={}", query.url());
    let archive = stage.path().join("report.tar.gz").display().to_string();
    assert_eq!(run(&[&url, "--ignore=bucket-access"]).await.0, 0);

    let (code, listed) = run(&["bundle", &archive, &url]).await;
    assert_eq!(code, 0, "{listed}");
    for (file, words) in [
        ("findings.txt", "CRITICAL [bucket-access]"),
        ("versions.txt", "Farview 0."),
        ("settings.txt", "--objstore.config=<secret>"),
        ("errors.log", "cannot list the bucket"),
        ("facts.json", "\"isDenied\": true"),
    ] {
        let output =
            std::process::Command::new("tar").args(["-xOzf", &archive, &format!("farview-doctor/{file}")]).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(listed.contains(file) && text.contains(words) && !text.contains(SECRET_KEY), "{file}: {text}");
    }
    assert_eq!(run(&["bundle", &archive, &url]).await.0, 1, "an archive is not overwritten");
}
