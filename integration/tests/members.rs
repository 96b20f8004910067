//! Tests that the instances of a service verify each other's certificates. All services share this code.

use farview_integration::Farview;
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::Prometheus;
use farview_testkit::tls::Authority;

#[tokio::test]
async fn an_instance_with_a_certificate_of_another_ca_is_no_member() {
    let prometheus = Prometheus::builder().external_label("cluster", "east").start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let own = Authority::new().unwrap();
    let other = Authority::new().unwrap();
    let file = |name: String, text: String| {
        std::fs::write(dir.path().join(&name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let addresses = [(); 3].map(|()| free().unwrap());
    // All of them accept the clients of the first CA, so that only the check of the server can fail.
    let sidecars = [(0, &own), (1, &own), (2, &other)].map(|(n, authority)| {
        let name = format!("sidecar-{n}");
        let identity = authority.issue("any.test").unwrap();
        let mut args = vec![
            format!("--prometheus.url={}", prometheus.url()),
            format!("--grpc-server-tls-cert={}", file(format!("{n}.crt"), identity.cert)),
            format!("--grpc-server-tls-key={}", file(format!("{n}.key"), identity.key)),
            format!("--grpc-server-tls-client-ca={}", file(format!("ca-{n}.crt"), own.pem())),
        ];
        args.extend(addresses.map(|address| format!("--farview.sidecar-service={address}")));
        let binary = farview_integration::binary().unwrap();
        Farview::start(&binary, dir.path(), &name, "sidecar", (free().unwrap(), addresses[n]), &args).unwrap()
    });
    let found = poll("one member is found, and one refused", async || {
        let log = sidecars[0].log();
        let foreign = addresses[2].to_string();
        let is_refused = log.lines().any(|line| line.contains(&foreign) && line.contains("certificate"));
        let duplicates = sidecars[0].metric("farview_sidecar_duplicated_identity", "").await.unwrap_or_default();
        if is_refused && duplicates == 1.0 { Ok(()) } else { Err(log) }
    });
    found.await.unwrap();
}

#[tokio::test]
async fn services_of_neighbouring_steps_of_adding_tls_work_together() {
    let prometheus = Prometheus::builder().external_label("cluster", "east").start().await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new().unwrap();
    let identity = authority.issue("farview").unwrap();
    let [cert, key, ca] =
        [("cert", identity.cert), ("key", identity.key), ("ca", authority.pem())].map(|(name, text)| {
            std::fs::write(dir.path().join(name), text).unwrap();
            dir.path().join(name).display().to_string()
        });
    let start = |service: &str, step: usize, mut args: Vec<String>| {
        let server =
            format!("--grpc-server-tls-cert={cert} --grpc-server-tls-key={key} --grpc-server-tls-client-ca={ca}");
        let client = format!(
            "--grpc-client-tls-secure --grpc-client-tls-cert={cert} --grpc-client-tls-key={key} --grpc-client-tls-ca={ca}"
        );
        let client = if service == "query" { client + " --grpc-client-server-name=farview" } else { String::new() };
        let rollout = ["", "--farview.tls-rollout=accept", "--farview.tls-rollout=send", ""][step];
        args.extend(format!("{server} {client} {rollout}").split_whitespace().filter(|_| step > 0).map(str::to_owned));
        let binary = farview_integration::binary().unwrap();
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&binary, dir.path(), &format!("{service}-{step}"), service, addresses, &args).unwrap()
    };
    let sidecars =
        [0, 1, 2, 3].map(|step| start("sidecar", step, vec![format!("--prometheus.url={}", prometheus.url())]));
    for step in 0..4usize {
        let neighbours = &sidecars[step.saturating_sub(1)..(step + 2).min(4)];
        let mut query =
            start("query", step, neighbours.iter().map(|sidecar| format!("--endpoint={}", sidecar.grpc)).collect());
        query.ready().await.unwrap();
        let uses_all = async || {
            let used = query.metric("farview_query_endpoints_in_use", "").await.unwrap();
            if used == neighbours.len() as f64 { Ok(()) } else { Err(query.log()) }
        };
        poll("all endpoints are in use", uses_all).await.unwrap();
    }
}

#[tokio::test]
async fn a_server_logs_why_it_refuses_the_certificate_of_a_client() {
    let dir = tempfile::tempdir().unwrap();
    let flag = |name: &str, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        format!("--grpc-{name}={}", dir.path().join(name).display())
    };
    let start = |name: &str, args: &[String]| {
        let addresses = (free().unwrap(), free().unwrap());
        Farview::start(&farview_integration::binary().unwrap(), dir.path(), name, "query", addresses, args).unwrap()
    };
    let own = Authority::new().unwrap();
    let identity = own.issue("farview").unwrap();
    let foreign = Authority::new().unwrap().issue("farview").unwrap();
    let server = start(
        "server",
        &[
            flag("server-tls-cert", identity.cert),
            flag("server-tls-key", identity.key),
            flag("server-tls-client-ca", own.pem()),
        ],
    );
    let _client = start(
        "client",
        &[
            format!("--endpoint={}", server.grpc),
            "--grpc-client-tls-secure".to_owned(),
            "--grpc-client-server-name=farview".to_owned(),
            flag("client-tls-cert", foreign.cert),
            flag("client-tls-key", foreign.key),
            flag("client-tls-ca", own.pem()),
        ],
    );
    farview_testkit::until("the refusal is logged", async || {
        server.log().contains("refused the certificate of a client")
    })
    .await;
}
