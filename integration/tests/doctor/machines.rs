//! Clocks, TLS and versions.

use super::stage::{Stage, finds, finds_one, now, prometheus};
use axum::extract::Request;
use farview_integration::process::http;
use farview_proto::thanos::info::info_server::{Info, InfoServer};
use farview_proto::thanos::info::{InfoRequest, InfoResponse, StoreInfo};
use farview_testkit::s3::Fault;
use farview_testkit::tls::Authority;
use jiff::ToSpan;
use std::time::Duration;
use tokio::net::TcpListener;
use tonic::transport::server::TcpIncoming;

#[tokio::test]
async fn the_clock_of_a_bucket_is_compared() {
    let stage = Stage::new();
    let (s3, bucket) = stage.s3().await;
    s3.inject(|_, _| Some(Fault::Ahead(Duration::from_secs(600))));
    let store = stage.store(&bucket, &[]);
    finds_one(&stage.query(&[&store], &[]), "clocks", "The clock of bucket blocks is about 10m ahead").await;
}

#[tokio::test]
async fn the_clock_of_prometheus_is_compared() {
    let stage = Stage::new();
    let server = prometheus(&[("cluster", "home")]).start().await.unwrap();
    // A proxy makes the present of Prometheus an hour earlier.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = server.url();
    let flag = format!("--prometheus.url=http://{}", listener.local_addr().unwrap());
    let forward = async move |request: Request| {
        let earlier = [("time", now() / 1_000 - 3_600)].into_iter().filter(|_| request.uri().path() == "/api/v1/query");
        http()
            .get(format!("{url}{}", request.uri()))
            .query(&Vec::from_iter(earlier))
            .send()
            .await
            .unwrap()
            .bytes()
            .await
            .unwrap()
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(forward)).into_future());
    let sidecar = stage.start("sidecar", &[&flag]);
    finds_one(&stage.query(&[&sidecar], &[]), "clocks", "The clock of Prometheus is about 1h behind").await;
}

#[tokio::test]
async fn tls_on_one_side_and_a_certificate_that_expires_are_found() {
    let stage = Stage::new();
    let authority = Authority::new().unwrap();
    let day = jiff::ZonedDateTime::now().date() + 3.days();
    let identity = authority.issue_until("store.test", day).unwrap();
    let server = [
        format!("--grpc-server-tls-cert={}", stage.file("cert", identity.cert)),
        format!("--grpc-server-tls-key={}", stage.file("key", identity.key)),
    ];
    let ca = format!("--grpc-client-tls-ca={}", stage.file("ca", authority.pem()));
    let client = ["--grpc-client-tls-secure", "--grpc-client-server-name=store.test", &ca];
    let secure = stage.store(&stage.bucket(), &[&server[0], &server[1]]);
    let plain = stage.store(&stage.bucket(), &[]);
    finds_one(&stage.query(&[&secure], &[]), "tls-on-one-side", "--grpc-client-tls-secure").await;
    finds_one(&stage.query(&[&plain], &client), "tls-on-one-side", "--grpc-server-tls-cert").await;
    finds_one(&stage.query(&[&secure], &client), "certificates", &format!("expires at {day}")).await;
}

/// The Info API of a store of Thanos.
struct Thanos {
    removes_replica_labels: bool,
}

#[tonic::async_trait]
impl Info for Thanos {
    async fn info(&self, _: tonic::Request<InfoRequest>) -> tonic::Result<tonic::Response<InfoResponse>> {
        let store = StoreInfo { supports_without_replica_labels: self.removes_replica_labels, ..StoreInfo::default() };
        Ok(InfoResponse { component_type: "store".to_owned(), store: Some(store), ..InfoResponse::default() }.into())
    }
}

#[tokio::test]
async fn thanos_is_named_as_not_examined_and_an_old_version_is_found() {
    let stage = Stage::new();
    for (removes_replica_labels, checks) in [(true, &[][..]), (false, &["versions"])] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let query = stage.query(&[], &[&format!("--endpoint={}", listener.local_addr().unwrap())]);
        let service = InfoServer::new(Thanos { removes_replica_labels });
        tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, TcpIncoming::from(listener)));
        assert!(finds(&query, checks).await.ends_with("1 thing could not be examined: see --verbose.\n"));
    }
}
