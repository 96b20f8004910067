//! Runs the example of a cluster with only agents, which push with mutual TLS to the receivers of another cluster.

use farview_integration::kubernetes::balancer::Balancer;
use farview_integration::kubernetes::pods::{Clusters, Secrets, Surroundings};
use farview_integration::kubernetes::{add_component, copy_overlays, dashboards};
use farview_integration::process::Answer;
use farview_testkit::ports::free;
use farview_testkit::s3::S3Server;
use farview_testkit::tls::Authority;

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_agents_are_in_the_answers_of_the_receiving_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let east = copy_overlays(dir.path()).unwrap().join("east");
    let agents = dir.path().join("kustomize/examples/agents");
    add_component(&east, "receive").unwrap();
    add_component(&east, "mtls").unwrap();
    let balancer = Balancer::start(free().unwrap()).await.unwrap();
    let config = agents.join("prometheus.yaml");
    let text = std::fs::read_to_string(&config).unwrap();
    let (before, after) = text.split_once("receive.east.example.com:19291").unwrap();
    std::fs::write(&config, format!("{before}{}{after}", balancer.address)).unwrap();

    std::fs::create_dir_all(dir.path().join("s3/east")).unwrap();
    let server = S3Server::start(&dir.path().join("s3")).await.unwrap();
    let authority = Authority::new().unwrap();
    server.create_atomically();
    let identity = authority.issue("farview").unwrap();
    let tls = [("tls.crt", identity.cert), ("tls.key", identity.key), ("ca.crt", authority.pem())];
    let secrets = Secrets::from([
        ("farview-tls".to_owned(), tls.map(|(name, text)| (name.to_owned(), text)).into()),
        ("objstore".to_owned(), [("objstore.yaml".to_owned(), server.yaml("east"))].into()),
    ]);
    let around = Surroundings {
        secrets: ["east", "agents"].map(|name| (name.to_owned(), secrets.clone())).into(),
        ..Surroundings::default()
    };
    let mut clusters =
        Clusters::start(&farview_integration::binary().unwrap(), dir.path(), &[east, agents], around).await.unwrap();
    clusters.ready().await.unwrap();
    let member = |n| (clusters.container("east", &format!("receive-{n}/receive")).unwrap().http.ip(), 19291).into();
    balancer.set_pods((0..3).map(member).collect());

    let query = clusters.container("east", "query-0/query").unwrap();
    // Each agent scrapes both agents.
    let targets = "count(up{cluster='edge', receive='east'})";
    for (expr, dedup, expected) in
        [(targets, "false", "4"), (targets, "true", "2"), ("sum(farview_journal_members)", "true", "9")]
    {
        let is_expected =
            |answer: &Answer| answer.is_complete() && answer.vector().iter().any(|(_, value)| value == expected);
        query.until(expr, &[("dedup", dedup)], expected, is_expected).await.unwrap();
    }
    dashboards::check_queries(query, "farview-receive", &[]).await.unwrap();
}
