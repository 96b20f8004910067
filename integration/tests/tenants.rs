//! Tests that a tenant can access only its own data.

use farview_integration::Farview;
use farview_testkit::ports::free;
use farview_testkit::prometheus::{Prometheus, ScrapeTarget};

const TENANTS: [&str; 3] = ["a", "b", "c"];

/// Queries that try to access data of other tenants.
const TRICKS: [&str; 12] = [
    "shared",
    "{tenant_id=\"b\"}",
    "{tenant_id=~\".+\"}",
    "{tenant_id!=\"a\", __name__=~\".+\"}",
    "shared or {tenant_id=\"b\"}",
    "shared{tenant_id=\"b\"} or shared{tenant_id=\"c\"}",
    "count by (owner) ({__name__=~\".+\"})",
    "sum without (tenant_id) (shared{tenant_id!=\"a\"})",
    "label_replace(shared{tenant_id=\"c\"}, \"tenant_id\", \"a\", \"\", \"\")",
    "max_over_time(shared{tenant_id=\"b\"}[1m:1s])",
    "shared{tenant_id=\"b\"} @ end() offset 0s",
    "shared * on () group_right () shared{tenant_id=\"c\"}",
];

/// Requests without a query: for all data, and with selectors for other tenants.
const PATHS: [&str; 19] = [
    "series?match[]={__name__=~\".%2B\"}",
    "series?match[]=shared{tenant_id=\"b\"}&match[]=shared{tenant_id=\"a\"}",
    "labels",
    "label/owner/values",
    "label/owner/values?match[]={tenant_id=\"b\"}",
    "label/tenant_id/values",
    "label/__name__/values",
    "rules",
    "rules?match[]={tenant_id=\"b\"}",
    "rules?type=record",
    "alerts",
    "targets",
    "targets?state=dropped",
    "metadata",
    "metadata?metric=metric_of_b",
    "metadata?limit=1",
    "query_exemplars?query=shared",
    "status/tsdb?limit=1000",
    "query?query=shared&tenant=b&THANOS-TENANT=b&dedup=false&completeness=true&analyze=true",
];

#[tokio::test(flavor = "multi_thread")]
async fn no_api_shows_data_of_another_tenant() {
    let mut metrics = String::new();
    let mut rules = "groups:\n".to_owned();
    for t in TENANTS {
        let labels = format!("tenant_id=\"{t}\",owner=\"secret-of-{t}\"");
        metrics +=
            &format!("# HELP metric_of_{t} secret-of-{t}\n# TYPE metric_of_{t} gauge\nmetric_of_{t}{{{labels}}} 1\n");
        let labels = format!("{{tenant_id: {t}, owner: secret-of-{t}}}");
        rules += &format!(
            "- name: of_{t}\n  rules:\n  - {{record: 'x:{t}', expr: 'vector(1)', labels: {labels}}}\n  \
             - {{alert: A{t}, expr: 'vector(1)', labels: {labels}}}\n"
        );
    }
    for t in TENANTS {
        metrics += &format!("shared{{tenant_id=\"{t}\",owner=\"secret-of-{t}\"}} 1\n");
    }
    let target = ScrapeTarget::saying(&metrics).await.unwrap();
    let builder = Prometheus::builder().external_label("cluster", "x").rules(&rules).job("world", [target.addr()]);
    let prometheus = builder.start().await.unwrap();
    prometheus.wait_for("shared", 3).await.unwrap();
    prometheus.wait_for("ALERTS{alertstate=\"firing\"}", 3).await.unwrap();

    let dir = tempfile::tempdir().unwrap();
    let binary = farview_integration::binary().unwrap();
    let start = |name: &str, args: &[String]| {
        Farview::start(&binary, dir.path(), name, name, (free().unwrap(), free().unwrap()), args).unwrap()
    };
    let mut sidecar = start("sidecar", &[format!("--prometheus.url={}", prometheus.url())]);
    sidecar.ready().await.unwrap();
    let mut query = start("query", &["--query.enforce-tenancy".to_owned(), format!("--endpoint={}", sidecar.grpc)]);
    query.ready().await.unwrap();

    let client = reqwest::Client::new();
    let ask = async |tenant: &str, path: &str, params: &[(&str, &str)]| {
        let request = client.get(format!("{}/api/v1/{path}", query.url())).query(params);
        request.header("THANOS-TENANT", tenant).send().await.unwrap().text().await.unwrap()
    };
    let mut asked = 0;
    for tenant in TENANTS {
        let mut check = |what: &str, text: &str| {
            asked += 1;
            for other in TENANTS.iter().filter(|other| **other != tenant) {
                assert!(
                    !text.contains(&format!("secret-of-{other}")),
                    "{tenant} sees data of {other} with {what}: {text}"
                );
            }
        };
        for trick in TRICKS {
            check(trick, &ask(tenant, "query", &[("query", trick)]).await);
        }
        for path in PATHS {
            check(path, &ask(tenant, path, &[]).await);
        }
        // Each tenant must see its own data.
        for path in ["query?query=shared", "series?match[]=shared", "label/owner/values", "rules", "alerts", "metadata"]
        {
            let text = ask(tenant, path, &[]).await;
            assert!(
                text.contains(&format!("secret-of-{tenant}")),
                "{tenant} does not see its own data with {path}: {text}"
            );
        }
    }
    assert_eq!(asked, 3 * (TRICKS.len() + PATHS.len()));
    let nobody = ask("", "query", &[("query", "{__name__=~\".+\"}")]).await;
    assert!(!nobody.contains("secret-of"), "requests without a tenant belong to the default tenant: {nobody}");
}
