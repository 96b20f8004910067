//! Tests the web pages of a store behind reverse proxies, and access from other origins.

use crate::stage::{Stage, blocks};

const HEADER: &str = "X-Forwarded-Prefix";

/// Returns the target of the page's link for a request with this header.
async fn link(stage: &Stage, header: &str) -> String {
    let request = reqwest::Client::new().get(format!("{}/blocks", stage.url())).header(HEADER, header);
    let page = request.send().await.unwrap().text().await.unwrap();
    page.split_once("<a href=\"").unwrap().1.split_once('"').unwrap().0.to_owned()
}

#[tokio::test]
async fn links_use_the_prefix_of_the_proxy() {
    let root = tempfile::tempdir().unwrap();
    blocks::write(root.path(), 0, 1, &[("cluster", "east")]);
    let bucket = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", root.path().display());
    let header = format!("--web.prefix-header={HEADER}");
    for (flags, sent, wanted) in [
        (vec![], "/theirs", "api/v1/blocks"),
        (vec!["--web.external-prefix=/mon/store/"], "/theirs", "/mon/store/api/v1/blocks"),
        (vec!["--web.external-prefix=mon", &header], "/theirs", "/mon/api/v1/blocks"),
        (vec![&header], "/theirs", "/theirs/api/v1/blocks"),
        (vec![&header], "//evil.example", "/evil.example/api/v1/blocks"),
        (vec![&header], "\"><script>", "api/v1/blocks"),
        (vec![&header], "javascript:x", "api/v1/blocks"),
    ] {
        assert_eq!(link(&Stage::start(&bucket, &flags).await, sent).await, wanted, "{flags:?} {sent}");
    }
    for flag in ["--web.external-prefix=a b", "--web.prefix-header=a b"] {
        let error = Stage::refused(&bucket, &[flag]).await;
        assert!(error.contains(flag), "{error}");
    }
}

#[tokio::test]
async fn cors_headers_are_sent_unless_disabled() {
    let root = tempfile::tempdir().unwrap();
    let bucket = format!("type: FILESYSTEM\nconfig: {{directory: {}}}\n", root.path().display());
    for (flags, allowed) in [(vec![], Some("*")), (vec!["--web.disable-cors"], None)] {
        let stage = Stage::start(&bucket, &flags).await;
        let request = reqwest::Client::new().get(format!("{}/api/v1/blocks", stage.url()));
        let response = request.header("origin", "http://grafana.example").send().await.unwrap();
        let header = response.headers().get("access-control-allow-origin");
        assert_eq!(header.map(|value| value.to_str().unwrap()), allowed);
    }
}
