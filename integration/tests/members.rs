//! Tests that the instances of a service verify each other's certificates. All services share this code.

use farview_integration::Farview;
use farview_testkit::poll;
use farview_testkit::ports::free;
use farview_testkit::prometheus::Prometheus;
use farview_testkit::tls::Authority;

#[tokio::test]
async fn an_instance_with_a_certificate_of_another_ca_is_no_member() {
    let prometheus = Prometheus::builder().external_label("cluster", "east").start().await.unwrap();
    let (dir, own, other) = (tempfile::tempdir().unwrap(), Authority::new().unwrap(), Authority::new().unwrap());
    let file = |name: String, text: String| {
        std::fs::write(dir.path().join(&name), text).unwrap();
        dir.path().join(name).display().to_string()
    };
    let addresses = [(); 3].map(|()| free().unwrap());
    // All of them accept the clients of the first CA, so that only the check of the server can fail.
    let sidecars = [(0, &own), (1, &own), (2, &other)].map(|(n, authority)| {
        let (name, identity) = (format!("sidecar-{n}"), authority.issue("any.test").unwrap());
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
        let (log, foreign) = (sidecars[0].log(), addresses[2].to_string());
        let is_refused = log.lines().any(|line| line.contains(&foreign) && line.contains("certificate"));
        let duplicates = sidecars[0].metric("farview_sidecar_duplicated_identity", "").await.unwrap_or_default();
        if is_refused && duplicates == 1.0 { Ok(()) } else { Err(log) }
    });
    found.await.unwrap();
}
