use super::*;
use axum::http::StatusCode;
use axum::routing::{any, post};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Starts a server that issues tokens and keys, and returns the headers of all other requests.
async fn server() -> String {
    let issued = Arc::new(AtomicUsize::new(0));
    let token =
        async move |form: String| match form.contains("client_secret=a%26b") && form.contains("scope=read+write") {
            true => {
                Ok(format!(r#"{{"access_token": "t{}", "expires_in": "600"}}"#, issued.fetch_add(1, Ordering::Relaxed)))
            }
            false => Err(StatusCode::UNAUTHORIZED),
        };
    let role = async |headers: HeaderMap, form: String| {
        assert!(
            headers["authorization"].to_str().unwrap().contains("/eu-west-1/sts/") && form.contains("RoleArn=writer")
        );
        "<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
         <SessionToken>session</SessionToken></Credentials></AssumeRoleResult></AssumeRoleResponse>"
    };
    let echo = async |headers: HeaderMap| {
        String::from_iter(headers.iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())))
    };
    let routes = axum::Router::new().route("/token", post(token)).route("/sts", post(role));
    let routes = routes.route("/refuse", any(StatusCode::UNAUTHORIZED)).fallback(echo);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, routes).into_future());
    url
}

fn client(yaml: &str) -> HttpClient {
    HttpClient::new(farview_config::yaml::from_str(yaml, "test").unwrap()).unwrap()
}

async fn sent(client: &HttpClient, url: &str) -> String {
    client.send(client.request(Method::POST, url).body("x")).await.unwrap().text().await.unwrap()
}

#[tokio::test]
async fn credentials_and_headers_are_sent_and_blank_ones_are_ignored() {
    let url = server().await;
    let mut file = tempfile::NamedTempFile::new().unwrap();
    std::io::Write::write_all(&mut file, b"secret\n").unwrap();
    for (yaml, expected) in [
        ("basic_auth: {username: alice, password: '', password_file: FILE}", "authorization: Basic YWxpY2U6c2VjcmV0\n"),
        ("basic_auth: {username_file: FILE}", "authorization: Basic c2VjcmV0Og==\n"),
        ("{bearer_token: '', bearer_token_file: FILE}", "authorization: Bearer secret\n"),
        ("{basic_auth: {username: '', password: ''}, bearer_token: \"tok\\n\"}", "authorization: Bearer tok\n"),
        ("{oauth2: {client_id: ''}, authorization: {type: ApiKey, credentials: 1.0}}", "authorization: ApiKey 1.0\n"),
        (
            "http_headers: {X-Team: {values: [a], secrets: [b], files: [FILE]}}",
            "x-team: a\nx-team: b\nx-team: secret\n",
        ),
        ("{proxy_url: '', tls_config: {ca_file: '', min_version: TLS12, max_version: TLS13}, enable_http2: true}", ""),
        ("{transport_config: {idle_conn_timeout: 90000000000}, follow_redirects: false}", ""),
    ] {
        let headers = sent(&client(&yaml.replace("FILE", &file.path().to_string_lossy())), &url).await;
        let own = headers.split_inclusive('\n').filter(|line| line.starts_with("auth") || line.starts_with("x-"));
        assert_eq!(String::from_iter(own), expected, "{yaml}");
    }
}

#[tokio::test]
async fn requests_go_through_the_proxy_unless_their_host_is_excepted() {
    let proxy = server().await.replace("//", "//user:word@");
    let url = server().await;
    for (excepted, is_proxied) in [("other.test", true), ("127.0.0.1", false)] {
        let headers = sent(&client(&format!("{{proxy_url: '{proxy}', no_proxy: {excepted}}}")), &url).await;
        assert_eq!(headers.contains("proxy-authorization"), is_proxied, "{headers}");
    }
}

#[tokio::test]
async fn a_token_is_used_until_it_is_refused() {
    let url = server().await;
    let client = client(&format!(
        "oauth2: {{client_id: a, client_secret: a&b, scopes: [read, write], token_url: '{url}/token', tls_config: {{}}}}"
    ));
    for _ in 0..2 {
        assert!(sent(&client, &url).await.contains("Bearer t0"));
    }
    sent(&client, &format!("{url}/refuse")).await;
    assert!(sent(&client, &url).await.contains("Bearer t1"));
}

#[tokio::test]
async fn requests_are_signed_with_the_keys_or_the_role() {
    let url = server().await;
    let keys = "region: eu-west-1, access_key: OWN, secret_key: s";
    let headers = sent(&client(&format!("sigv4: {{{keys}}}")), &url).await;
    assert!(headers.contains("AWS4-HMAC-SHA256 Credential=OWN/") && headers.contains("/eu-west-1/aps/"), "{headers}");
    // The SHA-256 of the body.
    assert!(headers.contains("x-amz-content-sha256: 2d711642b726b044"), "{headers}");
    let headers = sent(&client(&format!("sigv4: {{{keys}, role_arn: writer, sts_endpoint: '{url}/sts'}}")), &url).await;
    assert!(headers.contains("Credential=ROLE/") && headers.contains("x-amz-security-token: session"), "{headers}");
}
