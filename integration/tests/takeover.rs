//! Tests Farview in the roles and on the volumes of Thanos, and the rights of users.

use crate::receive::{COUNT, blocks, now, push, start, start_all, wait_for_pushes};
use farview_integration::alerts::Inbox;
use farview_integration::blocks::folder_bucket;
use farview_integration::process::{Answer, http};
use farview_integration::receivers::Receivers;
use farview_integration::scrapes::{self, RECEIVER, Scrapes};
use farview_integration::{Farview, binary};
use farview_model::{Labels, Matcher, Series, TimeRange};
use farview_proto::thanos::info::info_server::{Info, InfoServer};
use farview_proto::thanos::info::{InfoRequest, InfoResponse};
use farview_storeapi::{
    CallOptions, EndpointInfo, Frame, InfoOptions, PartialResponse, SelectRequest, StoreClient, StoreError,
};
use farview_testkit::dns::DnsServer;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, Version};
use farview_testkit::s3::Fault;
use farview_testkit::{poll, until};
use farview_workload::remote_write::Request;
use farview_workload::{HOUR, Mesh, REQUESTS};
use futures::TryStreamExt;
use serde_json::json;
use tonic::transport::Channel;
use tonic::transport::server::TcpIncoming;

#[tokio::test(flavor = "multi_thread")]
async fn a_router_passes_requests_on_and_acknowledges_nothing_itself() {
    let dir = tempfile::tempdir().unwrap();
    let flags =
        [format!("--tsdb.path={}/data", dir.path().display()), format!("--remote-write.address={}", free().unwrap())];
    let mut receiver = start(dir.path(), "receive", &flags).await;
    let address = free().unwrap();
    let flags = [
        format!("--receive.hashrings={}", json!([{"endpoints": [receiver.grpc, free().unwrap()]}])),
        format!("--remote-write.address={address}"),
        "--receive.hashrings-algorithm=ketama".to_owned(),
        "--receive.replication-factor=2".to_owned(),
        "--label=receive_router_replica=\"router-0\"".to_owned(),
    ];
    let _router = start(dir.path(), "receive", &flags).await;
    push(&format!("http://{address}"), now()).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", receiver.grpc)]).await;
    wait_for_pushes(&query, 1).await;
    assert!(query.query("{receive_router_replica!=''}", &[]).await.unwrap().vector().is_empty());
    let send_invalid =
        async || http().post(format!("http://{address}/api/v1/receive")).body("text").send().await.unwrap().status();
    assert_eq!(send_invalid().await, 400);
    receiver.kill().await.unwrap();
    assert_eq!(send_invalid().await, 503);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_passes_the_tenants_of_another_hashring_on() {
    let dir = tempfile::tempdir().unwrap();
    let flags = |name: &str, address| {
        vec![format!("--tsdb.path={}/{name}", dir.path().display()), format!("--remote-write.address={address}")]
    };
    let mut owner = start(dir.path(), "receive", &flags("owner", free().unwrap())).await;
    let address = free().unwrap();
    let own = free().unwrap();
    let hashrings = json!([{"tenants": ["default-tenant"], "endpoints": [owner.grpc]}, {"endpoints": [own]}]);
    let mut flags = flags("other", address);
    flags.extend([format!("--receive.hashrings={hashrings}"), format!("--receive.local-endpoint={own}")]);
    let other = start(dir.path(), "receive", &flags).await;
    let url = format!("http://{address}");
    let status_of = async |tenant: &str| {
        let request = http().post(format!("{url}/api/v1/receive")).header("THANOS-TENANT", tenant);
        request.body("text").send().await.unwrap().status()
    };
    until("the owner answers", async || status_of("").await == 400).await;
    push(&url, now()).await;
    wait_for_pushes(&start(dir.path(), "query", &[format!("--endpoint={}", owner.grpc)]).await, 1).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", other.grpc)]).await;
    assert!(query.query("pushed", &[]).await.unwrap().vector().is_empty());
    owner.kill().await.unwrap();
    assert_eq!([status_of("").await, status_of("own").await], [503, 400]);
}

/// The Info API of a receiver of Thanos with the default tenant.
struct ThanosReceiver;

#[tonic::async_trait]
impl Info for ThanosReceiver {
    async fn info(&self, _: tonic::Request<InfoRequest>) -> tonic::Result<tonic::Response<InfoResponse>> {
        let label_sets = vec![Labels::from_pairs([("tenant_id", "default-tenant")])];
        Ok(EndpointInfo { component: "receive".to_owned(), label_sets, ..EndpointInfo::default() }.to_proto().into())
    }
}

/// Selects a metric without Farview's user agent and without sources, as the query service of Thanos does.
async fn select_as_thanos(
    service: &Farview,
    metric: &str,
    partial_response: PartialResponse,
) -> Result<Vec<Frame>, StoreError> {
    let channel = Channel::from_shared(format!("http://{}", service.grpc)).unwrap().connect_lazy();
    let request = SelectRequest::new(TimeRange::ALL, vec![Matcher::equal("__name__", metric)]);
    let request =
        SelectRequest { partial_response, without_replica_labels: vec!["receive_replica".to_owned()], ..request };
    StoreClient::new(channel)
        .select(&request, &CallOptions::default())
        .await?
        .map_ok(|one| one.frame)
        .try_collect()
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_service_of_thanos_is_warned_if_senders_reach_receivers_of_both_kinds() {
    let dir = tempfile::tempdir().unwrap();
    let listener = tokio::net::TcpListener::bind(free().unwrap()).await.unwrap();
    let address = free().unwrap();
    let flags = [
        format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket"))),
        format!("--tsdb.path={}/data", dir.path().display()),
        format!("--remote-write.address={address}"),
        format!("--farview.receive-service={}", listener.local_addr().unwrap()),
    ];
    let server = tonic::transport::Server::builder();
    tokio::spawn(server.serve_with_incoming(InfoServer::new(ThanosReceiver), TcpIncoming::from(listener)));
    let mut receiver = start(dir.path(), "receive", &flags).await;
    push(&format!("http://{address}"), now()).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", receiver.grpc)]).await;
    wait_for_pushes(&query, 1).await;
    assert!(query.query("pushed", &[]).await.unwrap().is_complete());
    let frames = select_as_thanos(&receiver, "pushed", PartialResponse::Warn).await.unwrap();
    assert!(
        matches!(&frames[..], [Frame::Warning(one), Frame::Series(_)] if one.text.contains("have divided")),
        "{frames:?}"
    );
    assert!(select_as_thanos(&receiver, "pushed", PartialResponse::Abort).await.is_err());
    assert!(select_as_thanos(&receiver, "other", PartialResponse::Abort).await.unwrap().is_empty());

    let object = dir.path().join("bucket/farview/journal/receive/divided-times.json");
    until("the times are stored", async || object.exists()).await;
    receiver.kill().await.unwrap();
    receiver.restart().unwrap();
    let is_warned = async || {
        let frames = select_as_thanos(&receiver, "pushed", PartialResponse::Warn).await.unwrap_or_default();
        frames.iter().any(|frame| matches!(frame, Frame::Warning(one) if one.text.contains("have divided")))
    };
    until("the next process warns too", is_warned).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn query_services_and_stores_combine_the_shares_of_both_kinds_of_receivers_for_thanos() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = dir.path().join("bucket");
    let first = now() / 60_000 - 60;
    let all = Vec::from_iter((first..first + 20).map(|minute| minute * 60_000));
    let range = TimeRange::new(all[0], all[19]);
    let (of_farview, of_thanos): (Vec<_>, Vec<_>) = all.iter().partition(|time| *time % 180_000 == 0);
    let labels = Labels::from_pairs([("__name__", "divided")]);
    let share = Series {
        labels: labels.clone(),
        values: vec![1.0; of_thanos.len()],
        timestamps: of_thanos,
        ..Series::default()
    };
    let external = [("receive_replica", "receive-0"), ("tenant_id", "default-tenant")];
    farview_workload::blocks::write_series(&bucket, &external, range, [share]).unwrap();
    let config = format!("--objstore.config={}", folder_bucket(&bucket));
    let address = free().unwrap();
    let flags = [
        config.clone(),
        format!("--tsdb.path={}/data", dir.path().display()),
        format!("--remote-write.address={address}"),
    ];
    let receiver = start(dir.path(), "receive", &flags).await;
    let share = Scrapes::from([(labels, Vec::from_iter(of_farview.into_iter().map(|time| (time, 1.0))))]);
    scrapes::push(&format!("http://{address}"), &share, range).await.unwrap();
    let has_one_sequence = async |service: &Farview| {
        let frames = select_as_thanos(service, "divided", PartialResponse::Warn).await.unwrap_or_default();
        let series =
            frames.into_iter().flat_map(|frame| if let Frame::Series(series) = frame { series } else { Vec::new() });
        let mut samples = farview_model::Samples::default();
        series.flat_map(|one| one.chunks).for_each(|chunk| chunk.raw().unwrap().decode(range, &mut samples).unwrap());
        if samples.timestamps == all { Ok(()) } else { Err(format!("{:?}", samples.timestamps)) }
    };
    let flags = [config, format!("--data-dir={}/store", dir.path().display()), "--sync-block-duration=1s".to_owned()];
    let store = start(dir.path(), "store", &flags).await;
    let query = start(dir.path(), "query", &[receiver.grpc, store.grpc].map(|one| format!("--endpoint={one}"))).await;
    poll("the query service combines the shares", async || has_one_sequence(&query).await).await.unwrap();
    assert_eq!(http().post(format!("{}/-/flush", receiver.url())).send().await.unwrap().status(), 200);
    poll("the store combines the shares", async || has_one_sequence(&store).await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn hashrings_with_equal_labels_do_not_share_a_journal_unnoticed() {
    let dir = tempfile::tempdir().unwrap();
    let pod = |ring: &str| format!("{ring}-0.{ring}.test.svc.cluster.local:10901");
    let hashrings = json!([{"tenants": ["default-tenant"], "endpoints": [pod("a")]}, {"endpoints": [pod("b")]}]);
    let dns = DnsServer::start().await.unwrap();
    let mut receivers = Vec::new();
    for ring in ["a", "b"] {
        let address = free().unwrap();
        let flags = [
            format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket"))),
            format!("--tsdb.path={}/{ring}", dir.path().display()),
            format!("--remote-write.address={address}"),
            format!("--receive.hashrings={hashrings}"),
            format!("--receive.local-endpoint={}", pod(ring)),
            format!("--farview.dns-server={}", dns.addr()),
        ];
        receivers.push((start(dir.path(), "receive", &flags).await, address));
    }
    push(&format!("http://{}", receivers[0].1), now()).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", receivers[1].0.grpc)]).await;
    let names_journal = |answer: &Answer| answer.infos().concat().contains("--farview.journal-name");
    query.until("pushed", &[], "an info", names_journal).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn receivers_without_hashrings_report_another_stateful_set_on_their_journal() {
    let dir = tempfile::tempdir().unwrap();
    let mut receivers = Vec::new();
    for pod in ["team-a-0", "team-a-1", "team-b-0"] {
        let address = free().unwrap();
        let flags = [
            format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket"))),
            format!("--tsdb.path={}/{pod}", dir.path().display()),
            format!("--remote-write.address={address}"),
            format!("--farview.receive-name={pod}:10901"),
        ];
        receivers.push((start(dir.path(), "receive", &flags).await, address));
    }
    push(&format!("http://{}", receivers[0].1), now()).await;
    for (at, is_reported) in [(1, false), (2, true)] {
        let query = start(dir.path(), "query", &[format!("--endpoint={}", receivers[at].0.grpc)]).await;
        let answer = query.until("pushed", &[], "the series", |answer| !answer.vector().is_empty()).await.unwrap();
        assert_eq!(answer.infos().concat().contains("team-a-0:10901 of another"), is_reported, "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_that_thanos_has_uploaded_to_another_bucket_are_uploaded_only_at_the_first_start() {
    let dir = tempfile::tempdir().unwrap();
    let tsdb = dir.path().join("volume/shop");
    let bucket = dir.path().join("bucket");
    let end = (now() / HOUR - 8) * HOUR;
    Mesh::SMALL.write_blocks(&tsdb, &[], 0, TimeRange::new(end - HOUR, end - 1), HOUR).unwrap();
    let id = std::fs::read_dir(&tsdb).unwrap().next().unwrap().unwrap().file_name().into_string().unwrap();
    std::fs::write(tsdb.join("thanos.shipper.json"), json!({"version": 1, "uploaded": [id]}).to_string()).unwrap();
    let flags = [
        format!("--objstore.config={}", folder_bucket(&bucket)),
        format!("--tsdb.path={}/volume", dir.path().display()),
        format!("--remote-write.address={}", free().unwrap()),
    ];
    let mut receiver = start(dir.path(), "receive", &flags).await;
    assert_eq!(blocks(&bucket).len(), 1);
    receiver.kill().await.unwrap();
    std::fs::remove_dir_all(bucket.join(id)).unwrap();
    receiver.restart().unwrap();
    receiver.ready().await.unwrap();
    assert!(blocks(&bucket).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_service_reads_the_header_that_the_frontend_of_thanos_sends() {
    let dir = tempfile::tempdir().unwrap();
    let flags = [format!("--tsdb.path={}/data", dir.path().display()), "--receive.default-tenant-id=bank".to_owned()];
    let address = free().unwrap();
    let receiver =
        start(dir.path(), "receive", &[&flags[..], &[format!("--remote-write.address={address}")]].concat()).await;
    push(&format!("http://{address}"), now()).await;
    let flags = [&format!("--endpoint={}", receiver.grpc), "--query.enforce-tenancy", "--query.tenant-header=X-Org"];
    let query = start(dir.path(), "query", &flags.map(str::to_owned)).await;
    until("the tenant sees its series", async || sees_bank(&query, "", "bank").await).await;
    assert!(!sees_bank(&query, "shop", "bank").await);
}

/// Returns whether a query with the headers `X-Org` and `THANOS-TENANT` gets series of the tenant `bank`.
async fn sees_bank(service: &Farview, own: &str, usual: &str) -> bool {
    let request = http().get(format!("{}/api/v1/query?query=pushed", service.url()));
    let response = request.header("X-Org", own).header("THANOS-TENANT", usual).send().await.unwrap();
    response.text().await.unwrap().contains("bank")
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_on_the_volume_of_a_receiver_are_missed_until_a_store_has_listed_them_on_request() {
    let dir = tempfile::tempdir().unwrap();
    let volume = dir.path().join("volume");
    let bucket = format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket")));
    let end = (now() / HOUR - 8) * HOUR;
    Mesh::SMALL.write_blocks(&volume.join("shop"), &[], 0, TimeRange::new(end - HOUR, end - 1), HOUR).unwrap();
    let flags = [
        bucket.clone(),
        format!("--tsdb.path={}", volume.display()),
        format!("--remote-write.address={}", free().unwrap()),
        "--label=replica=\"receive-0\"".to_owned(),
    ];
    std::fs::create_dir(dir.path().join("bucket")).unwrap();
    let data_dir = format!("--data-dir={}/store", dir.path().display());
    let store = start(dir.path(), "store", &[bucket, data_dir, "--sync-block-duration=1h".to_owned()]).await;
    let receiver = start(dir.path(), "receive", &flags).await;
    let endpoints = [&receiver, &store].map(|one| format!("--endpoint={}", one.grpc));
    let text = format!("{REQUESTS}{{tenant_id='shop'}} @ {}", end / 1_000);
    let query = start(dir.path(), "query", &endpoints[..1]).await;
    let answer = query.query(&text, &[]).await.unwrap();
    assert!(answer.vector().is_empty() && !answer.warnings().is_empty(), "{answer:?}");
    let error = select_as_thanos(&receiver, REQUESTS, PartialResponse::Abort).await.unwrap_err();
    assert!(error.message.contains("may not be in the stores yet"), "{error}");
    let query = start(dir.path(), "query", &endpoints).await;
    let answer = query.until(&text, &[], "the end of the warning", Answer::is_complete).await.unwrap();
    assert!(!answer.vector().is_empty(), "{answer:?}");
    assert_eq!(store.metric("thanos_blocks_meta_syncs_total", "").await.unwrap(), 2.0);
    assert_eq!(blocks(&volume.join("shop")).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_configured_header_of_a_frontend_names_the_tenant() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) = start_all(dir.path(), &["--query.enforce-tenancy", "--receive.default-tenant-id=bank"]).await;
    push(&url, now()).await;
    let flags =
        [format!("--query-frontend.downstream-url={}", all.url()), "--query-frontend.tenant-header=X-Org".to_owned()];
    let frontend = start(dir.path(), "query-frontend", &flags).await;
    until("the tenant sees its series", async || sees_bank(&frontend, "bank", "shop").await).await;
    assert!(!sees_bank(&frontend, "shop", "bank").await && !sees_bank(&frontend, "", "bank").await);
    let request = http().get(format!("{}/api/v1/query?query=pushed", frontend.url()));
    let refusal = request.header("THANOS-TENANT", "shop").send().await.unwrap();
    assert_eq!(refusal.status(), 400);
    assert!(refusal.text().await.unwrap().contains("use the header x-org"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frontend_passes_the_tenant_header_of_its_query_service_on_only_if_it_is_told_to() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--query.enforce-tenancy", "--query.tenant-header=X-Org", "--receive.default-tenant-id=bank"];
    let (all, url) = start_all(dir.path(), &flags).await;
    push(&url, now()).await;
    let downstream = format!("--query-frontend.downstream-url={}", all.url());
    let frontend = start(dir.path(), "query-frontend", std::slice::from_ref(&downstream)).await;
    until("the tenant sees its series", async || sees_bank(&frontend, "shop", "bank").await).await;
    assert!(!sees_bank(&frontend, "bank", "shop").await);
    let flags = [downstream, "--query-frontend.forward-header=X-Org".to_owned()];
    assert!(sees_bank(&start(dir.path(), "query-frontend", &flags).await, "bank", "shop").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_everything_and_administering_are_separate_rights() {
    let dir = tempfile::tempdir().unwrap();
    let users = "users: [{name: tenant, token: tenant, query: [default-tenant]}, {name: any, token: any, query: ['*']},
        {name: reader, token: reader, query_all: true}, {name: admin, token: admin, admin: true},
        {name: two, password_hash: '$2b$04$QXb9xZYdy2U3Ha1PdMq0xuGsg6gxfJGTflAOhUjhnA0aTwAshV.rm', write: [b]}]";
    std::fs::write(dir.path().join("access.yml"), users).unwrap();
    let rules = json!({"groups": [{"name": "a", "interval": "1s", "rules": [{"record": "total", "expr": COUNT}]}]});
    std::fs::write(dir.path().join("rules.yml"), rules.to_string()).unwrap();
    let [access, rules] = [("farview.access", "access"), ("rule", "rules")]
        .map(|(flag, name)| format!("--{flag}-file={}/{name}.yml", dir.path().display()));
    let (all, url) = start_all(dir.path(), &[&access, &rules, "--web.enable-admin-api"]).await;
    push(&url.replace("://", "://two:2@"), now()).await;
    let upper = start(dir.path(), "query", &[access.clone(), format!("--endpoint={}", all.grpc)]).await;
    let answer =
        http().get(format!("{}/api/v1/query?query=pushed", upper.url())).bearer_auth("reader").send().await.unwrap();
    assert!(answer.text().await.unwrap().contains("one tenant at a time"));
    let send = async |user: &str, route: &str| {
        let (method, path) = route.split_once(' ').unwrap();
        http().request(method.parse().unwrap(), format!("{}{path}", all.url())).bearer_auth(user).send().await.unwrap()
    };
    let total = async |user| send(user, "GET /api/v1/query?query=total").await.text().await.unwrap();
    until("the ruler has read the series of a tenant", async || total("reader").await.contains("__name__")).await;
    assert!(!total("tenant").await.contains("__name__") && !total("any").await.contains("__name__"));
    assert!(total("any").await.contains("query_all"));
    assert_eq!(send("reader", "GET /api/v1/query?query=1").await.headers()["cache-control"], "no-store");
    for (route, expected) in [
        ("GET /api/v1/labels", [200, 200, 200, 403]),
        ("GET /api/v1/doctor", [400, 400, 200, 403]),
        ("GET /rule/api/v1/rules", [403, 200, 200, 403]),
        ("POST /api/v1/endpoints/gone?address=unknown:1", [403, 403, 403, 404]),
        ("POST /compact/api/v1/blocks/mark", [403, 403, 403, 400]),
        ("POST /rule/-/reload", [403, 403, 403, 200]),
        ("POST /rule/-/flush", [403, 403, 403, 200]),
        ("POST /receive/-/flush", [403, 403, 403, 200]),
        ("POST /api/v1/admin/tsdb/delete_series?match[]=other", [403, 403, 403, 204]),
        ("PUT /compact/api/v1/admin/tsdb/delete_series?match[]=other", [403, 403, 403, 204]),
    ] {
        for (user, status) in ["tenant", "any", "reader", "admin"].into_iter().zip(expected).chain([("stranger", 401)])
        {
            assert_eq!(send(user, route).await.status(), status, "{user}: {route}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_file_of_a_receiver_applies_behind_a_router() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("access.yml");
    std::fs::write(&users, "users: [{name: agent, token: agent, write: [shop]}]").unwrap();
    let [own, address] = [free().unwrap(), free().unwrap()];
    let flags = [
        format!("--tsdb.path={}/data", dir.path().display()),
        format!("--remote-write.address={own}"),
        format!("--farview.access-file={}", users.display()),
    ];
    let receiver = start(dir.path(), "receive", &flags).await;
    let flags = [
        format!("--receive.hashrings={}", json!([{"endpoints": [receiver.grpc]}])),
        format!("--remote-write.address={address}"),
    ];
    let _router = start(dir.path(), "receive", &flags).await;
    for (token, tenant, status) in
        [("agent", "", 200), ("agent", "shop", 200), ("agent", "bank", 403), ("stranger", "shop", 401)]
    {
        let request =
            http().post(format!("http://{address}/api/v1/otlp")).bearer_auth(token).header("THANOS-TENANT", tenant);
        assert_eq!(request.json(&json!({})).send().await.unwrap().status(), status, "{token} {tenant}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_file_of_a_receiver_protects_its_statistics_and_flushes() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("access.yml");
    let entries = "{name: a, token: agent, write: [shop], query: [shop]}, {name: b, token: reader, query_all: true}, \
                   {name: c, token: admin, admin: true}";
    std::fs::write(&users, format!("users: [{entries}]")).unwrap();
    let flags = [
        format!("--tsdb.path={}/data", dir.path().display()),
        format!("--remote-write.address={}", free().unwrap()),
        format!("--farview.access-file={}", users.display()),
    ];
    let receiver = start(dir.path(), "receive", &flags).await;
    for (token, expected) in
        [("none", [401, 401]), ("agent", [403, 403]), ("reader", [200, 403]), ("admin", [403, 200])]
    {
        let statistics = http().get(format!("{}/api/v1/status/tsdb?all_tenants=true", receiver.url()));
        let flush = http().post(format!("{}/-/flush", receiver.url()));
        for (request, status) in [statistics, flush].into_iter().zip(expected) {
            assert_eq!(request.bearer_auth(token).send().await.unwrap().status(), status, "{token}");
        }
    }
}

/// Returns a volume whose log has 300 samples of `logged` before a time. Thanos writes its log with the code of Prometheus.
pub(crate) async fn volume_with_log(dir: &std::path::Path, time: i64) -> std::path::PathBuf {
    let logged = Scrapes::from([(
        Labels::from_pairs([("__name__", "logged")]),
        (0..300).map(|n| (time - 300 + n, 1.0)).collect(),
    )]);
    volume_with(dir, &logged, TimeRange::new(time - 300, time)).await
}

/// Returns a volume whose log has the samples of these times.
async fn volume_with(dir: &std::path::Path, logged: &Scrapes, times: TimeRange) -> std::path::PathBuf {
    let mut thanos = Prometheus::builder().version(Version::Three).arg(RECEIVER).start().await.unwrap();
    scrapes::push(&thanos.url(), logged, times).await.unwrap();
    thanos.kill().await.unwrap();
    let volume = dir.join("volume");
    std::fs::create_dir_all(&volume).unwrap();
    std::fs::rename(thanos.dir().join("data"), volume.join("default-tenant")).unwrap();
    volume
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_was_steady_at_thanos_is_missed_right_after_the_move() {
    const MINUTE: i64 = 60_000;
    let dir = tempfile::tempdir().unwrap();
    let moved = now() - 4 * MINUTE;
    let scraped = |times: TimeRange, cluster: &str| {
        let labels = Labels::from_pairs([("__name__", "up"), ("cluster", cluster), ("job", "node")]);
        (labels, (times.mint..times.maxt).step_by(15_000).map(|time| (time, 1.0)).collect())
    };
    let before = |minutes: i64| TimeRange::new(moved - minutes * MINUTE, moved);
    let at_thanos = Scrapes::from([scraped(before(20), "west"), scraped(before(2), "batch")]);
    let volume = volume_with(dir.path(), &at_thanos, before(20)).await;
    let address = free().unwrap();
    let flags = [
        format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket"))),
        format!("--tsdb.path={}", volume.display()),
        format!("--remote-write.address={address}"),
        "--label=replica=\"receive-0\"".to_owned(),
    ];
    let receiver = start(dir.path(), "receive", &flags).await;
    let after = Vec::from_iter((moved..moved + MINUTE).step_by(15_000));
    crate::rule::push_zeros(&format!("http://{address}"), &[("up", "west"), ("up", "batch")], after).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", receiver.grpc)]).await;
    let misses_west = |answer: &Answer| answer.warnings().concat().contains("sender west@");
    let answer = query.until("up", &[], "a warning about the sender", misses_west).await.unwrap();
    assert!(!answer.warnings().concat().contains("sender batch@"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_damage_in_a_log_gives_a_warning_until_the_log_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let volume = volume_with_log(dir, now() - 10_000).await;
    let bucket = format!("--objstore.config={}", folder_bucket(&dir.join("bucket")));
    let flags = [
        bucket.clone(),
        format!("--tsdb.path={}", volume.display()),
        format!("--remote-write.address={}", free().unwrap()),
    ];
    let mut receiver = start(dir, "receive", &flags).await;
    let mut store = start(dir, "store", &[bucket, format!("--data-dir={}/store", dir.display())]).await;
    let endpoints = [receiver.grpc, store.grpc].map(|address| format!("--endpoint={address}"));
    let log = volume.join("default-tenant/wal");
    let intact = std::fs::read(log.join("00000000")).unwrap();
    let wrong_checksum = [&intact[..], &[1, 0, 1, 0, 0, 0, 0, 7]].concat();
    let wrong_length = [&[1, 0x70, 0][..], &intact].concat();
    let zeroed = [&[0; 512][..], &intact, &vec![0; (32 << 10) - 512 - intact.len()]].concat();
    let names_loss = |answer: &Answer| answer.warnings().concat().contains("cannot be taken over");
    let mut query = None;
    for (segment, bytes) in [(0, wrong_checksum), (0, wrong_length), (0, zeroed), (2, intact.clone())] {
        receiver.kill().await.unwrap();
        std::fs::write(log.join("00000000"), &intact).unwrap();
        std::fs::write(log.join(format!("{segment:08}")), bytes).unwrap();
        receiver.restart().unwrap();
        receiver.ready().await.unwrap();
        let query = query.insert(start(dir, "query", &endpoints).await);
        query.until("sum(logged)", &[], "a warning about the log", names_loss).await.unwrap();
    }
    let query = query.unwrap();
    query.until("sum(logged offset 1d)", &[], "no warning for other times", Answer::is_complete).await.unwrap();
    let findings = query.get("/api/v1/doctor", &[("max_age", "0s")]).await.unwrap().json.to_string();
    assert!(findings.contains("cannot be taken over"), "{findings}");

    let has_stored_loss = || {
        let files = std::fs::read_dir(dir.join("bucket/farview/flushed")).unwrap().flatten();
        let mut states = files.filter_map(|file| serde_json::from_slice(&std::fs::read(file.path()).ok()?).ok());
        states.any(|state: serde_json::Value| state["is_volume"] == true && state["times"].is_array())
    };
    until("the bucket tells of the damage", async || has_stored_loss()).await;
    receiver.kill().await.unwrap();
    store.kill().await.unwrap();
    store.restart().unwrap();
    let without_member = start(dir, "query", &endpoints[1..]).await;
    without_member.until("sum(logged)", &[], "a warning without the member", names_loss).await.unwrap();

    std::fs::rename(&volume, dir.join("detached")).unwrap();
    receiver.restart().unwrap();
    receiver.ready().await.unwrap();
    let without_volume = start(dir, "query", &endpoints).await;
    without_volume.until("sum(logged)", &[], "a warning with an empty volume", names_loss).await.unwrap();
    receiver.kill().await.unwrap();
    assert!(has_stored_loss());
    std::fs::remove_dir_all(&volume).unwrap();
    std::fs::rename(dir.join("detached"), &volume).unwrap();

    std::fs::remove_dir_all(log).unwrap();
    receiver.restart().unwrap();
    query.until("sum(logged)", &[], "the end of the warning", Answer::is_complete).await.unwrap();
    until("the bucket no longer tells of damage", async || !has_stored_loss()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_on_a_volume_is_taken_over_and_all_samples_are_in_blocks_for_the_way_back() {
    let dir = tempfile::tempdir().unwrap();
    let time = now() - 10_000;
    let volume = volume_with_log(dir.path(), time).await;
    let bucket = format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket")));
    let address = free().unwrap();
    let flags = [
        bucket.clone(),
        format!("--tsdb.path={}", volume.display()),
        format!("--remote-write.address={address}"),
        "--label=replica=\"receive-0\"".to_owned(),
    ];
    let mut receiver = start(dir.path(), "receive", &flags).await;
    push(&format!("http://{address}"), now()).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", receiver.grpc)]).await;
    query
        .until("pushed[1h]", &[], "the lost label", |answer| {
            answer.warnings().concat().contains("--query.replica-label=replica")
        })
        .await
        .unwrap();
    let findings = query.get("/api/v1/doctor", &[("max_age", "0s")]).await.unwrap().json.to_string();
    assert!(findings.contains("Series have lost their label replica"), "{findings}");
    let with_label = [format!("--endpoint={}", receiver.grpc), "--query.replica-label=replica".to_owned()];
    let lower = start(dir.path(), "query", &with_label).await;
    let global = start(dir.path(), "query", &[format!("--endpoint={}", lower.grpc)]).await;
    let answer = global.query("sum(last_over_time(pushed[1h]))", &[]).await.unwrap();
    assert!(answer.warnings().concat().contains("--query.replica-label=replica"), "{answer:?}");
    for (service, lacks_label) in [(&lower, false), (&global, true)] {
        let findings = service.get("/api/v1/doctor", &[("max_age", "0s")]).await.unwrap().json.to_string();
        assert_eq!(findings.contains("Series have lost their label"), lacks_label, "{findings}");
    }

    receiver.signal("TERM").await.unwrap();
    receiver.ended().await.unwrap();
    let store = start(dir.path(), "store", &[bucket, format!("--data-dir={}/store", dir.path().display())]).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", store.grpc)]).await;
    wait_for_pushes(&query, 1).await;
    assert_eq!(query.query("sum_over_time(logged[1h])", &[]).await.unwrap().vector()[0].1, "300");
    let channel = tonic::transport::Endpoint::new(format!("http://{}", store.grpc)).unwrap().connect_lazy();
    let knows_of_flush = async || {
        let options = InfoOptions { list_after: now(), ..InfoOptions::default() };
        EndpointInfo::request(channel.clone(), options).await.unwrap().flushed_members.len() == 1
    };
    until("the store announces that it has the last blocks of the process", knows_of_flush).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_tells_of_the_samples_of_a_killed_receiver_until_they_are_flushed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let bucket = format!("--objstore.config={}", folder_bucket(&dir.join("bucket")));
    let address = free().unwrap();
    let flags =
        [bucket.clone(), format!("--tsdb.path={}/data", dir.display()), format!("--remote-write.address={address}")];
    let mut receiver = start(dir, "receive", &flags).await;
    let mut store = start(dir, "store", &[bucket, format!("--data-dir={}/store", dir.display())]).await;
    let channel = tonic::transport::Endpoint::new(format!("http://{}", store.grpc)).unwrap().connect_lazy();
    let journals = async || {
        let options = InfoOptions { list_after: now(), ..InfoOptions::default() };
        EndpointInfo::request(channel.clone(), options).await.unwrap().journals
    };
    let time = now();
    until("the store knows of the journal before its first sample", async || !journals().await.is_empty()).await;
    push(&format!("http://{address}"), time).await;
    let ahead = time + 600_000;
    let series = Series {
        labels: Labels::from_pairs([("__name__", "ahead")]),
        timestamps: vec![ahead],
        values: vec![1.0],
        ..Series::default()
    };
    let request = http().post(format!("http://{address}/api/v1/receive")).header("Content-Encoding", "snappy");
    request.body(Request::new(&[series]).body).send().await.unwrap().error_for_status().unwrap();
    let path = dir.join(format!("bucket/farview/flushed/{}.json", journals().await.remove(0).shards.unwrap().group));
    let state = || serde_json::from_slice::<serde_json::Value>(&std::fs::read(&path).unwrap()).unwrap();
    until("the state covers a sample in the future", async || state()["times"][1].as_i64() >= Some(ahead)).await;
    receiver.kill().await.unwrap();
    store.kill().await.unwrap();
    store.restart().unwrap();
    store.ready().await.unwrap();
    // The first request finds the journal, although the store can no longer read its state.
    std::fs::remove_file(&path).unwrap();
    let first = async || {
        EndpointInfo::request(channel.clone(), InfoOptions::default()).await.map_err(|error| error.to_string())
    };
    let journal = farview_testkit::poll("the store answers", first).await.unwrap().journals.remove(0);
    assert!(journal.is_journal_member() && journal.range().contains(time), "{journal:?}");
    std::fs::write(&path, "unreadable").unwrap();
    until("it may be the journal of receivers or of rulers", async || journals().await.len() == 2).await;

    receiver.restart().unwrap();
    receiver.ready().await.unwrap();
    http().post(format!("{}/-/flush", receiver.url())).send().await.unwrap().error_for_status().unwrap();
    push(&format!("http://{address}"), now()).await;
    receiver.signal("TERM").await.unwrap();
    receiver.ended().await.unwrap();
    until("the store has the last blocks", async || journals().await.is_empty()).await;
    wait_for_pushes(&start(dir, "query", &[format!("--endpoint={}", store.grpc)]).await, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn receivers_on_volumes_of_thanos_write_all_samples_to_blocks_if_they_stop_together() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let time = now() - 600_000;
    let earlier = Scrapes::from([(Labels::from_pairs([("__name__", "earlier")]), vec![(time, 1.0)])]);
    for member in 0..3 {
        scrapes::block(&dir.join(format!("receive-{member}/default-tenant")), &earlier, TimeRange::new(time, time))
            .unwrap();
    }
    let dns = farview_testkit::dns::DnsServer::start().await.unwrap();
    let bucket = folder_bucket(&dir.join("bucket"));
    let binary = farview_integration::binary().unwrap();
    let mut receivers = Receivers::start(&binary, dir, &dns, &bucket, &[]).await.unwrap();
    receivers.settled().await.unwrap();
    push(&receivers.url, now()).await;
    let stop = receivers.members.iter_mut().map(async |member| {
        member.signal("TERM").await?;
        member.ended().await
    });
    futures::future::try_join_all(stop).await.unwrap();
    let flags = [format!("--objstore.config={bucket}"), format!("--data-dir={}/store", dir.display())];
    let store = start(dir, "store", &flags).await;
    wait_for_pushes(&start(dir, "query", &[format!("--endpoint={}", store.grpc)]).await, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_flags_of_the_charts_have_the_effect_that_they_have_in_thanos() {
    let dir = tempfile::tempdir().unwrap();
    let (all, url) =
        start_all(dir.path(), &["--web.external-prefix=http://ruler:10902/path", "--receive.tenant-header=X-Org"])
            .await;
    let write = http().post(format!("{url}/api/v1/otlp")).header("THANOS-TENANT", "not/valid").json(&json!({}));
    assert_eq!(write.send().await.unwrap().status(), 400);
    let flags = [
        format!("--query-frontend.downstream-url={}/path", all.url()),
        "--query-range.max-query-length=1h".to_owned(),
        "--web.disable-cors".to_owned(),
    ];
    let frontend = start(dir.path(), "query-frontend", &flags).await;
    for (end, status) in [(3_000, 200), (4_000, 400)] {
        let request = http().get(format!("{}/api/v1/query_range?query=1&start=0&end={end}&step=60", frontend.url()));
        let answer = request.header("Origin", "http://other.test").send().await.unwrap();
        assert_eq!(answer.status(), status);
        assert!(!answer.headers().contains_key("access-control-allow-origin"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_of_targets_and_the_alertmanagers_of_prometheus_are_listed() {
    let dir = tempfile::tempdir().unwrap();
    let target = farview_testkit::prometheus::ScrapeTarget::saying("# HELP level The level.\nlevel 1\n").await.unwrap();
    let targets = json!([{"targets": [target.addr()]}]);
    let config = json!({
    "global": {"external_labels": {"cluster": "east"}, "scrape_interval": "1s"},
    "scrape_configs": [{"job_name": "tank", "static_configs": targets}, {"job_name": "idle"}],
    "alerting": {"alertmanagers": [{"static_configs": targets}]},
    });
    let prometheus = Prometheus::builder().config(&config.to_string()).start().await.unwrap();
    let sidecar = start(dir.path(), "sidecar", &[format!("--prometheus.url={}", prometheus.url())]).await;
    let query = start(dir.path(), "query", &[format!("--endpoint={}", sidecar.grpc)]).await;
    for (path, text) in [
        ("targets/metadata", "The level."),
        ("alertmanagers", "/api/v2/alerts"),
        ("scrape_pools", r#"["idle","tank"]"#),
    ] {
        until(path, async || {
            query.get(&format!("/api/v1/{path}"), &[("match_target", "{job!='other'}")]).await.unwrap().json["data"]
                .to_string()
                .contains(text)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ruler_continues_the_alerts_on_its_volume_without_a_store_and_leaves_them_there() {
    let dir = tempfile::tempdir().unwrap();
    let time = now() - 10_000;
    let active_at = (time - 2 * HOUR) / 1_000;
    let mut thanos = Prometheus::builder().version(Version::Three).arg(RECEIVER).start().await.unwrap();
    let state = |name| Labels::from_pairs([("__name__", "ALERTS_FOR_STATE"), ("alertname", name)]);
    let logged = Scrapes::from([
        (state("Old"), [(time, active_at as f64)].into()),
        (Labels::from_pairs([("__name__", "former:rule")]), [(time, 1.0)].into()),
    ]);
    scrapes::push(&thanos.url(), &logged, TimeRange::new(time, time)).await.unwrap();
    thanos.kill().await.unwrap();
    let inbox = Inbox::start(None).await.unwrap();
    let rules = dir.path().join("rules");
    let text = "groups: [{name: a, interval: 1s, rules: [{alert: Old, expr: vector(1), for: 1h}]},
        {name: b, interval: 1s, rules: [{record: 'kept:rule', expr: vector(1)}, {alert: Few, expr: 'count_over_time(kept:rule[1h]) < 9'}]}]";
    std::fs::write(&rules, text).unwrap();
    let source = Prometheus::builder().start().await.unwrap();
    let flags = [
        format!("--data-dir={}", thanos.dir().join("data").display()),
        format!("--objstore.config={}", folder_bucket(&dir.path().join("bucket"))),
        format!("--rule-file={}", rules.display()),
        format!("--query={}", source.url()),
        format!("--alertmanagers.url={}", inbox.url),
        "--label=ruler=\"global\"".to_owned(),
    ];
    let mut ruler = start(dir.path(), "rule", &flags).await;
    until("the alert is sent", async || !inbox.named("Old").is_empty()).await;
    assert_eq!(inbox.named("Old")[0].starts_at / 1_000, active_at + HOUR / 1_000);

    // Like the query service of Thanos, Prometheus does not say that it lacks the results on the volume.
    let waits = async || {
        let rules = ruler.get("/api/v1/rules", &[]).await.unwrap();
        rules.json.to_string().contains("may not be in the stores yet")
    };
    until("a rule waits for the results on the volume", waits).await;

    // Only the metrics on the volume are missing.
    let query = start(dir.path(), "query", &[format!("--endpoint={}", ruler.grpc)]).await;
    let is_missed = |answer: &Answer| answer.warnings().concat().contains("only in the bucket");
    query.until("former:rule", &[], "a warning", is_missed).await.unwrap();
    query.until("up", &[], "a complete answer", Answer::is_complete).await.unwrap();
    assert!(select_as_thanos(&ruler, "former:rule", PartialResponse::Abort).await.is_err());
    assert!(select_as_thanos(&ruler, "up", PartialResponse::Abort).await.is_ok());

    // Thanos reads its volume with the code of Prometheus.
    let volume = thanos.dir().join("data");
    let inherited = blocks(&volume).len();
    assert!(http().post(format!("{}/-/flush", ruler.url())).send().await.unwrap().status().is_success());
    ruler.signal("TERM").await.unwrap();
    ruler.ended().await.unwrap();
    let left = std::fs::read_to_string(volume.join("farview-block-for-thanos")).unwrap();
    assert!(std::fs::read_to_string(volume.join("thanos.shipper.json")).unwrap().contains(&left));
    assert_eq!(blocks(&volume).len(), inherited + 1);
    thanos.restart().await.unwrap();
    let later = format!("ALERTS_FOR_STATE == {active_at} and timestamp(ALERTS_FOR_STATE) > {}", time / 1_000 + 5);
    thanos.wait_for(&later, 1).await.unwrap();
    thanos.kill().await.unwrap();
    ruler.restart().unwrap();
    ruler.ready().await.unwrap();
    assert!(!volume.join(&left).exists() && !dir.path().join("bucket").join(&left).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_does_not_add_labels_that_thanos_has_ignored() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("volume/eu-shop/wal")).unwrap();
    let flags = |tenant: &str| {
        let ring = json!({"tenants": [tenant], "tenant_matcher_type": "glob", "external_labels": {"region": "eu"}});
        [
            format!("--tsdb.path={}/volume", dir.path().display()),
            format!("--remote-write.address={}", free().unwrap()),
            format!("--receive.hashrings={}", json!([ring])),
        ]
    };
    let addresses = (free().unwrap(), free().unwrap());
    let mut refused =
        Farview::start(&binary().unwrap(), dir.path(), "refused", "receive", addresses, &flags("eu-*")).unwrap();
    refused.ended().await.unwrap();
    assert!(refused.log().contains("lists by name"), "{}", refused.log());
    start(dir.path(), "receive", &flags("eu-shop")).await.kill().await.unwrap();
    // Once Farview has used the volume, a change of the labels is intended.
    start(dir.path(), "receive", &flags("eu-*")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_user_can_be_removed_and_the_doctor_reports_an_empty_access_file() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users.yml");
    std::fs::write(&users, "users: [{name: root, token: secret, query_all: true}]").unwrap();
    let query = start(dir.path(), "query", &[format!("--farview.access-file={}", users.display())]).await;
    let ask = async || {
        http().get(format!("{}/api/v1/doctor?max_age=0s", query.url())).bearer_auth("secret").send().await.unwrap()
    };
    std::fs::write(&users, "").unwrap();
    until("the doctor reports the file", async || ask().await.text().await.unwrap().contains("the file is empty"))
        .await;
    std::fs::write(&users, "users:\n").unwrap();
    until("the token is refused", async || ask().await.status() == 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_doctor_reports_a_tenant_label_that_no_series_has() {
    let tenant = "{name: shop, token: other, query: [shop]}";
    for (label, user, is_reported) in [("team", tenant, true), ("tenant_id", tenant, false), ("team", "", false)] {
        let dir = tempfile::tempdir().unwrap();
        let users = dir.path().join("users.yml");
        std::fs::write(&users, format!("users: [{{name: root, token: secret, query_all: true}}, {user}]")).unwrap();
        let (all, url) = start_all(dir.path(), &[]).await;
        push(&url, now()).await;
        let flags = [
            format!("--farview.access-file={}", users.display()),
            format!("--query.tenant-label-name={label}"),
            format!("--endpoint={}", all.grpc),
        ];
        let query = start(dir.path(), "query", &flags).await;
        let ask = async |path: &str| {
            let request = http().get(format!("{}/api/v1/{path}", query.url())).bearer_auth("secret");
            request.send().await.unwrap().text().await.unwrap()
        };
        until("the series has arrived", async || ask("query?query=pushed").await.contains("tenant_id")).await;
        let report = ask("doctor?max_age=0s").await;
        assert_eq!(report.contains("but no series has it"), is_reported, "{report}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clusters_do_not_share_a_journal_unnoticed() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let address = free().unwrap();
    let flags = |cluster: &str, folder: &str, address| {
        vec![
            format!("--objstore.config={}", folder_bucket(&dir.join("bucket"))),
            format!("--tsdb.path={}/{folder}", dir.display()),
            format!("--remote-write.address={address}"),
            format!("--label=cluster=\"{cluster}\""),
        ]
    };
    let _east = start(dir, "receive", &flags("east", "east", address)).await;
    std::fs::create_dir_all(dir.join("thanos/default-tenant/wal")).unwrap();
    let mut on_volume = flags("west", "thanos", free().unwrap());
    for _ in 0..2 {
        let mut command = tokio::process::Command::new(farview_integration::binary().unwrap());
        command.args(["receive", "--http-address=127.0.0.1:0", "--grpc-address=127.0.0.1:0"]).args(&on_volume);
        let output = command.kill_on_drop(true).output().await.unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("its own --farview.journal-name"), "{output:?}");
    }
    on_volume.push("--farview.journal-name=west".to_owned());
    start(dir, "receive", &on_volume).await;

    let without_volume = start(dir, "receive", &flags("west", "empty", free().unwrap())).await;
    let query = start(dir, "query", &[format!("--endpoint={}", without_volume.grpc)]).await;
    push(&format!("http://{address}"), now()).await;
    query
        .until("up", &[], "an info", |answer| answer.json["infos"].to_string().contains("same journal"))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_block_without_an_index_and_a_selector_on_the_lost_label_give_warnings() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let time = now() - 60_000;
    let tsdb = dir.join("volume/default-tenant");
    let earlier = Scrapes::from([(Labels::from_pairs([("__name__", "earlier")]), vec![(time, 1.0)])]);
    scrapes::block(&tsdb, &earlier, TimeRange::new(time, time)).unwrap();
    std::fs::read_dir(tsdb)
        .unwrap()
        .for_each(|block| std::fs::remove_file(block.unwrap().path().join("index")).unwrap());
    let address = free().unwrap();
    let flags = [
        format!("--tsdb.path={}/volume", dir.display()),
        format!("--remote-write.address={address}"),
        "--label=receive_replica=\"receive-0\"".to_owned(),
    ];
    let receiver = start(dir, "receive", &flags).await;
    push(&format!("http://{address}"), now()).await;
    let selector = "--selector.relabel-config=[{action: keep, source_labels: [receive_replica], regex: 'receive-.*'}]";
    let query = start(dir, "query", &[format!("--endpoint={}", receiver.grpc), selector.to_owned()]).await;
    for text in ["cannot be taken over", "select by another label"] {
        query.until("up", &[], text, |answer| answer.warnings().concat().contains(text)).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_returns_during_a_query_is_queried_or_reported() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let end = (now() / HOUR - 2) * HOUR;
    // With a receiver, a query asks for timelines while it makes its plan.
    let flags = [format!("--tsdb.path={}/data", dir.display()), format!("--remote-write.address={}", free().unwrap())];
    let mut servers = vec![start(dir, "receive", &flags).await];
    for cluster in ["east", "west"] {
        let bucket = dir.join(cluster);
        Mesh::SMALL
            .write_blocks(&bucket, &[("region", cluster)], 0, TimeRange::new(end - HOUR, end - 1), HOUR)
            .unwrap();
        let flags =
            [format!("--objstore.config={}", folder_bucket(&bucket)), format!("--data-dir={}-cache", bucket.display())];
        servers.push(start(dir, "store", &flags).await);
    }
    let flags = Vec::from_iter(servers.iter().map(|server| format!("--endpoint={}", server.grpc)));
    for _ in 0..3 {
        servers[2].kill().await.unwrap();
        let query = start(dir, "query", &flags).await;
        servers[2].restart().unwrap();
        let first_answer = async || loop {
            let text = format!("sum by (region) (count_over_time({REQUESTS}[5h]))");
            let answer = query.query(&text, &[("partial_response", "false")]).await.unwrap();
            if answer.status == 200 {
                break answer.vector().len();
            }
        };
        assert_eq!(tokio::join!(first_answer(), first_answer(), first_answer()), (2, 2, 2));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_tells_a_new_query_service_of_the_times_that_it_leaves_to_others() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let end = (now() / HOUR - 2) * HOUR;
    let bucket = dir.join("bucket");
    Mesh::SMALL.write_blocks(&bucket, &[("region", "east")], 0, TimeRange::new(end - 2 * HOUR, end - 1), HOUR).unwrap();
    let store = async |limit: &str| {
        let flags = [
            format!("--objstore.config={}", folder_bucket(&bucket)),
            format!("--data-dir={}/{limit}", dir.display()),
            format!("--{limit}-time={}", farview_model::time::rfc3339_seconds(end - HOUR)),
        ];
        start(dir, "store", &flags).await
    };
    let recent = store("min").await;
    let old = store("max").await;
    let dns = DnsServer::start().await.unwrap();
    dns.set_addresses("stores.test.", [recent.grpc.ip()]);
    let flags = [
        format!("--farview.dns-server={}", dns.addr()),
        format!("--endpoint=dns+stores.test.:{}", recent.grpc.port()),
        format!("--endpoint={}", old.grpc),
    ];
    let total = |range: &str| format!("sum(count_over_time({REQUESTS}[{range}] @ {}))", end / 1_000);
    let query = start(dir, "query", &flags[..2]).await;
    assert!(query.query(&total("30m"), &[]).await.unwrap().is_complete());
    assert!(query.query(&total("2h"), &[]).await.unwrap().warnings().concat().contains("outside of --min-time"));
    assert_ne!(query.query(&total("2h"), &[("partial_response", "false")]).await.unwrap().status, 200);
    assert!(start(dir, "query", &flags).await.query(&total("2h"), &[]).await.unwrap().is_complete());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_of_all_series_is_warned_if_the_frontend_of_thanos_has_chosen_a_tenant() {
    let dir = tempfile::tempdir().unwrap();
    let token = "a-token-that-is-long-enough";
    let access = dir.path().join("access.yml");
    std::fs::write(&access, format!("users: [{{name: all, token: {token}, query_all: true}}]")).unwrap();
    let query = start(dir.path(), "query", &[format!("--farview.access-file={}", access.display())]).await;
    for (agent, is_warned) in [("Go-http-client/1.1", true), ("Grafana/12.0.0", false)] {
        let request = http().get(format!("{}/api/v1/query?query=1", query.url())).bearer_auth(token);
        let request = request.header("THANOS-TENANT", "default-tenant").header("User-Agent", agent);
        let answer = request.send().await.unwrap().text().await.unwrap();
        assert_eq!(answer.contains("the query frontend of Thanos"), is_warned, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_in_the_block_of_another_store_are_no_replica() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let begin = (now() / HOUR - 4) * HOUR;
    let mut stores = Vec::new();
    for share in 0..2 {
        let bucket = dir.join(format!("shard-{share}"));
        let scrapes = (0..120).filter(|scrape| scrape % 2 == share);
        let timestamps = Vec::from_iter(scrapes.map(|scrape| begin + scrape * 30_000 + scrape * 137 % 400));
        let labels = Labels::from_pairs([("__name__", "divided")]);
        let series = Series { labels, values: vec![1.0; 60], timestamps, ..Series::default() };
        let range = TimeRange::new(begin, begin + HOUR - 1);
        farview_workload::blocks::write_series(&bucket, &[("tenant_id", "a")], range, [series]).unwrap();
        let flags =
            [format!("--objstore.config={}", folder_bucket(&bucket)), format!("--data-dir={}-cache", bucket.display())];
        stores.push(start(dir, "store", &flags).await);
    }
    let query = start(dir, "query", &Vec::from_iter(stores.iter().map(|one| format!("--endpoint={}", one.grpc)))).await;
    let has_all = |answer: &Answer| answer.vector().len() == 1;
    query.until("count_over_time(divided[6h]) == 120", &[], "all samples", has_all).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_query_service_of_thanos_is_warned_until_a_receiver_has_read_the_findings_of_the_others() {
    for (object, text) in [("late-backlogs.json", "too late for rules"), ("divided-times.json", "have a share")] {
        let dir = tempfile::tempdir().unwrap();
        let server = crate::rule::bucket::empty_bucket(dir.path()).await;
        server.inject(move |_, path| path.contains(object).then_some(Fault::Refuse(403, None)));
        let address = free().unwrap();
        let flags = [
            format!("--objstore.config={}", server.yaml("bucket")),
            format!("--tsdb.path={}/data", dir.path().display()),
            format!("--remote-write.address={address}"),
        ];
        let receiver = start(dir.path(), "receive", &flags).await;
        push(&format!("http://{address}"), now()).await;
        let select = async || select_as_thanos(&receiver, "pushed", PartialResponse::Warn).await.unwrap();
        until("the series", async || select().await.iter().any(|frame| matches!(frame, Frame::Series(_)))).await;
        let frames = select().await;
        assert!(
            frames.iter().any(|frame| matches!(frame, Frame::Warning(one) if one.text.contains(text))),
            "{frames:?}"
        );
        server.inject(|_, _| None);
        until("no warning", async || matches!(select().await[..], [Frame::Series(_)])).await;
    }
}
