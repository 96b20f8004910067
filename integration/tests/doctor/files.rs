//! `--check`: files and manifests, before anything runs.

use super::stage::Stage;
use farview_integration::kubernetes::{Manifests, repository};
use farview_integration::{binary, doctor};

/// Returns the checks that find something in the files, and the output.
async fn check(files: &[&str]) -> (Vec<String>, String) {
    let (code, text) = doctor::run(&binary().unwrap(), &[&["--check"], files].concat()).await.unwrap();
    let heads = text.lines().filter(|line| line.starts_with(['C', 'W', 'A']));
    let mut found: Vec<String> =
        heads.filter_map(|line| Some(line.split_once(" [")?.1.split_once(']')?.0.to_owned())).collect();
    found.dedup();
    assert_eq!(code, i32::from(!found.is_empty()), "{text}");
    (found, text)
}

fn render(folder: &str) -> String {
    Manifests::render(&repository().join("kustomize").join(folder)).unwrap().yaml
}

#[tokio::test]
async fn the_overlays_and_examples_are_healthy() {
    let stage = Stage::new();
    for folder in
        ["overlays/east", "overlays/west", "overlays/global", "examples/agents", "examples/prometheus-operator"]
    {
        let (found, text) = check(&[&stage.file("rendered.yaml", render(folder))]).await;
        assert!(found.is_empty() && text.contains("1 file"), "{folder}: {text}");
        // The agents are the only example without a container of Farview.
        assert_eq!(text.contains(" service"), folder != "examples/agents", "{folder}: {text}");
    }
}

#[tokio::test]
async fn the_additional_arguments_of_an_operated_sidecar_are_checked() {
    let stage = Stage::new();
    let example = render("examples/prometheus-operator");
    for (name, expected) in [("shipper.upload-compacted", ""), ("shipper.upload-compactd", "invalid-settings")] {
        let arguments =
            format!("\n  thanos:\n    additionalArgs: [{{name: {name}}}, {{name: log.level, value: debug}}]\n");
        let (found, text) = check(&[&stage.file("changed.yaml", example.replace("\n  thanos:\n", &arguments))]).await;
        assert_eq!(found.join(" "), expected, "{text}");
    }
}

#[tokio::test]
async fn the_fields_and_the_bucket_of_an_operated_sidecar_are_checked() {
    let stage = Stage::new();
    for (kind, min_time, argument, is_valid) in [
        ("FILESYSTEM", "-2w", "--log.level=debug", true),
        ("SWIFT", "-2w", "--log.level=debug", false),
        ("FILESYSTEM", "yesterday", "--log.level=debug", false),
        ("FILESYSTEM", "-2w", "--log.levle=debug", false),
    ] {
        let bucket = format!("{{type: {kind}, config: {{directory: /bucket}}}}");
        let objects = serde_json::json!({"kind": "List", "apiVersion": "v1", "items": [
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "bucket"}, "stringData": {"bucket.yml": bucket}},
            {"apiVersion": "monitoring.coreos.com/v1", "kind": "Prometheus", "metadata": {"name": "main"}, "spec": {
                "containers": [{"name": "thanos-sidecar", "args": ["sidecar", argument]}],
                "thanos": {"minTime": min_time, "objectStorageConfig": {"name": "bucket", "key": "bucket.yml"}},
            }},
        ]});
        let (found, text) = check(&[&stage.file("objects.yaml", objects.to_string())]).await;
        assert_eq!(found.iter().all(|check| check != "invalid-settings"), is_valid, "{text}");
    }
}

#[tokio::test]
async fn an_empty_input_is_not_healthy() {
    let stage = Stage::new();
    let (code, text) = doctor::run(&binary().unwrap(), &["--check", &stage.file("empty.yaml", "\n")]).await.unwrap();
    assert!(code == 1 && text.contains("the input is empty"), "{code}: {text}");
}

#[tokio::test]
async fn each_fault_in_manifests_is_found() {
    let stage = Stage::new();
    let east = render("overlays/east");
    let block_duration = "--storage.tsdb.max-block-duration=2h";
    for (old, new, expected) in [
        (block_duration, "--log.level=info", "prometheus-compacts"),
        (block_duration, "--storage.tsdb.max-block-duration=120m", ""),
        ("retention.time=15d", "retention.time=3h", "prometheus-retention"),
        ("--web.enable-lifecycle", "--log.level=info", "prometheus-reload"),
        ("- --web.enable-lifecycle", "- --web.enable-admin-api\n        - --web.enable-lifecycle", "admin-api-open"),
        ("--tsdb.path=/prometheus", "--tsdb.path=/prometheus/data", "data-folder"),
        ("localhost:9090", "localhost:9091", "prometheus-unreachable"),
        ("prometheus_replica: ${POD_NAME}", "prometheus_replica: a", "labels-duplicate"),
        ("--query.replica-label=prometheus_replica", "--query.replica-label=replica", "replica-label-unknown"),
        ("--endpoint=dns+store.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901", "--endpoint=dns+store:10902", "ports"),
        ("--endpoint=dns+sidecar.", "--endpoint=sidecar.", "load-balancer"),
        ("- --query.max-query-bytes=1GiB", "- --grpc-client-tls-secure", "tls-on-one-side"),
        ("--query.max-total-bytes=3GiB", "--query.max-total-bytes=8GiB", "memory"),
        ("--farview.compact-memory=256MiB", "--delete-delay=1h", "deletion-delays"),
        ("--farview.compact-memory=256MiB", "--retention.resolution-1h=1y", "retention-order"),
        ("--chunk-pool-size=1GiB", "--chunk-pool-sise=1GiB", "invalid-settings"),
        ("objstore/objstore.yaml", "objstore/other.yaml", ""),
        ("prometheus:v3.5.0", "prometheus:v2.12.0", "labels-duplicate prometheus-version"),
    ] {
        assert!(east.contains(old), "{old}");
        let (found, text) = check(&[&stage.file("changed.yaml", east.replace(old, new))]).await;
        assert_eq!(found.join(" "), expected, "{new}: {text}");
    }
}

#[tokio::test]
async fn each_kind_of_file_is_checked_in_any_usual_spelling() {
    let stage = Stage::new();
    for (valid, old, new, words) in [
        (
            "type: S3\nconfig:\n  bucket: $(BUCKET)\n  access_key: a\n  secret_key: hunter2\n",
            "secret_key",
            "secret_kei",
            "did you mean secret_key?",
        ),
        ("endpoints:\n- address: dns+store:10901\n", ":10901", "", "port"),
        ("- targets: ['store:10901']\n", "10901", "x", "store:x"),
        ("- action: keep\n  source_labels: [cluster]\n  regex: east\n", "keep", "kep", "kep"),
        (
            "type: MEMCACHED\nconfig:\n  addresses: ['cache:11211']\n",
            "addresses",
            "adresses",
            "did you mean addresses?",
        ),
        ("type: IN-MEMORY\nconfig:\n  max_size: 1GB\n  validity: 1h\n", "1GB", "much", "max_size"),
        ("http_server_config:\n  http2: true\n", "http2", "http3", "did you mean http2?"),
        ("groups:\n- name: a\n  rules:\n  - {record: b, expr: sum(up)}\n", "sum(up)", "sum(up", "file.yaml"),
        ("global:\n  external_labels: {replica: $(POD)}\n", "replica: $(POD)", "", "no external labels"),
    ] {
        for text in [valid.to_owned(), format!("\u{feff}---\n{}", valid.replace('\n', "\r\n"))] {
            let (found, output) = check(&[&stage.file("file.yaml", &text), "--verbose"]).await;
            assert_eq!((found.len(), output.as_str()), (0, "No problems found in 1 file.\n"), "{text}");
            let (found, output) = check(&[&stage.file("file.yaml", text.replace(old, new))]).await;
            assert!(found.len() == 1 && output.contains(words) && !output.contains("hunter2"), "{text}: {output}");
        }
    }
}

#[tokio::test]
async fn manifests_with_rules_or_unknown_commands_are_not_simply_healthy() {
    let stage = Stage::new();
    let script = "{template: {spec: {containers: [{image: farview, command: [sh, -c, farview query]}]}}}";
    for (kind, spec, expected) in [
        ("PrometheusRule", "{groups: [{name: a, rules: [{alert: A, expr: up == 0}]}]}", "No problems found"),
        ("PrometheusRule", "{groups: [{name: a, rules: [{alert: A, expr: up ==}]}]}", "PrometheusRule default/a"),
        ("HelmRelease", "{values: {image: farview}}", "The check is incomplete"),
        ("ThanosRuler", "{image: farview}", "The check is incomplete"),
        ("ThanosQuery", "{image: farview}", "The check is incomplete"),
        (
            "Pod",
            "{containers: [{image: farview, args: [query], lifecycle: {preStop: {exec: {command: [sh]}}}}]}",
            "The check is incomplete",
        ),
        (
            "Pod",
            "{containers: [{image: farview, args: [receive, --receive.hashrings-file=/h, --receive.split-tenant-label-name=a]}]}",
            "A router does not accept `--receive.split-tenant-label-name`",
        ),
        ("Application", "{source: {chart: thanos}}", "The check is incomplete"),
        ("ConfigMap", "{}", "The check is incomplete"),
        (
            "Pod",
            "{containers: [{image: farview, args: [query]}, {image: farview, args: [querry]}]}",
            "The check is incomplete",
        ),
        (
            "Pod",
            "{containers: [{image: farview, args: [query]}, {image: copy, args: [query]}]}",
            "The check is incomplete",
        ),
        (
            "Pod",
            "{initContainers: [{image: farview, command: [sh]}], containers: [{image: farview, args: [query]}]}",
            "The check is incomplete",
        ),
        (
            "Pod",
            "{containers: [{image: farview, args: [query], livenessProbe: {exec: {command: [sh]}}}]}",
            "The check is incomplete",
        ),
        (
            "Pod",
            "{containers: [{image: farview, args: [query]}, {image: farview, args: [tools, bucket, web, --nonsense]}]}",
            "The check is incomplete",
        ),
        ("Deployment", script, "The check is incomplete"),
    ] {
        let object = format!("{{apiVersion: v1, kind: {kind}, metadata: {{name: a}}, spec: {spec}}}");
        let (_, text) = check(&[&stage.file("object.yaml", object)]).await;
        assert!(text.contains(expected), "{kind}: {text}");
    }
}

#[tokio::test]
async fn configurations_of_prometheus_are_compared_with_each_other() {
    let stage = Stage::new();
    for name in ["a.yml", "b.yml"] {
        stage.file(name, "global: {external_labels: {cluster: home}}");
    }
    stage.file("other.yml", "colour: blue");
    stage.file("values.yaml", "{global: {imageRegistry: a}, query: {enabled: true}}");
    stage.file("rules.tpl", "groups: []");
    let (found, text) = check(&[&stage.path().display().to_string(), "--verbose"]).await;
    assert!(
        text.contains("values.yaml: it is not in a format") && text.contains("rules.tpl: name this file"),
        "{text}"
    );
    assert!(found == ["labels-duplicate"] && text.contains("other.yml: it is not in a format"), "{text}");
}

#[tokio::test]
async fn labels_that_differ_between_pods_must_be_left_out_or_dropped() {
    let stage = Stage::new();
    let ruler = "rule, --query=query:10902, --alertmanagers.url=http://alertmanager";
    let receiver = "receive, --farview.receive-service=dns+receive:10901, --objstore.config-file=/bucket.yml";
    for (args, cure, id) in [
        (ruler, "--alert.label-drop=pod", "alerts-sent-twice"),
        (receiver, "--farview.member-labels=pod", "replica-label-unknown"),
    ] {
        for (flag, is_found) in [("--log.level=info", true), (cure, false)] {
            let container = format!("{{image: farview, args: [{args}, {flag}, '--label=pod=\"$(HOSTNAME)\"']}}");
            let spec = format!("{{replicas: 2, template: {{spec: {{containers: [{container}]}}}}}}");
            let object = format!("{{apiVersion: v1, kind: StatefulSet, metadata: {{name: a}}, spec: {spec}}}");
            let (found, text) = check(&[&stage.file("object.yaml", object)]).await;
            assert_eq!(found.iter().any(|one| one == id), is_found, "{flag}: {text}");
        }
    }
}

#[tokio::test]
async fn a_query_service_needs_the_out_of_order_window_of_thanos() {
    let stage = Stage::new();
    let pod = |name: &str, image: &str, args: &str| {
        let spec = format!("{{containers: [{{image: {image}, args: [{name}, {args}]}}]}}");
        format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {spec}}}\n")
    };
    for (image, window, own, is_found) in
        [("thanos", "3d", "1d", true), ("thanos", "3d", "72h", false), ("farview", "3d", "1d", false)]
    {
        let receiver = format!("--objstore.config-file=/bucket.yml, --tsdb.out-of-order.time-window={window}");
        let query = format!("'--endpoint=dns+all:10901', --farview.thanos-out-of-order-window={own}");
        let pods = pod("receive", image, &receiver) + &pod("query", "farview", &query);
        let (_, text) = check(&[&stage.file("move.yaml", pods)]).await;
        assert_eq!(text.contains("FARVIEW_THANOS_OUT_OF_ORDER_WINDOW=3d"), is_found, "{image} {own}: {text}");
    }
}

#[tokio::test]
async fn shards_and_times_without_a_store_are_found() {
    let stage = Stage::new();
    let shard = |kept: u32, modulus: u32| {
        format!(
            "'--selector.relabel-config=[{{action: hashmod, source_labels: [__block_id], target_label: s, modulus: {modulus}}}, \
             {{action: keep, source_labels: [s], regex: {kept}}}]'"
        )
    };
    let old = "--max-time=-6w".to_owned();
    for (stores, expected) in [
        (vec![shard(0, 3), shard(1, 3)], "shard 2 of the hashmod on __block_id with the modulus 3"),
        (vec![shard(1, 2), shard(2, 2)], "shard 0 of"),
        (vec![shard(0, 2).replace("__block_id", "cluster")], "shard 1 of the hashmod on cluster"),
        (vec![shard(0, 2).replace("[s]", "[misspelt]")], "The check is incomplete"),
        (vec![shard(0, 2), shard(1, 2)], "No problems"),
        (vec![shard(0, 2), shard(1, 4), shard(3, 4)], "No problems"),
        (vec![shard(0, 2), "--log.level=info".to_owned()], "No problems"),
        (vec![format!("--min-time=-6w, {}", shard(0, 2)), old.clone()], "shard 1 of"),
        (vec![old.clone(), "--min-time=-2w".to_owned()], "the times between --max-time=-6w and --min-time=-2w"),
        (vec![old, "--min-time=-42d".to_owned()], "No problems"),
    ] {
        let commands = stores.iter().map(|flags| format!("store, --objstore.config-file=/bucket.yml, {flags}"));
        let pods = commands.chain(["query, '--endpoint=dns+all:10901'".to_owned()]).enumerate().map(|(at, args)| {
            let spec = format!("{{containers: [{{image: farview, args: [{args}]}}]}}");
            format!("---\n{{apiVersion: v1, kind: Pod, metadata: {{name: p{at}}}, spec: {spec}}}\n")
        });
        let (found, text) = check(&[&stage.file("stores.yaml", String::from_iter(pods))]).await;
        assert!(
            found.len() == usize::from(expected.starts_with(char::is_lowercase)) && text.contains(expected),
            "{stores:?}: {text}"
        );
    }
}

#[tokio::test]
async fn label_values_that_thanos_changes_are_found() {
    let stage = Stage::new();
    for (value, expected) in [("yes", 1), ("'yes'", 0)] {
        let rules = format!("groups: [{{name: a, rules: [{{alert: A, expr: up, labels: {{page: {value}}}}}]}}]");
        let (found, text) = check(&[&stage.file("rules.yaml", rules)]).await;
        assert_eq!([found.len(), text.matches("label page").count()], [expected; 2], "{text}");
    }
}

#[tokio::test]
async fn mounted_rules_are_read_wherever_the_pattern_finds_them() {
    let stage = Stage::new();
    let rules = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: r, namespace: m}\ndata: {a.yaml: 'groups: [{name: a, rules: [{alert: A, expr: up ==}]}]'}";
    for (pattern, place, volume, expected) in [
        ("/r/*/*.yaml", "/r/one", "configMap: {name: r}", "a.yaml in ConfigMap r"),
        ("/r/*/*.yaml", "/r", "configMap: {name: r, items: [{key: a.yaml, path: x/b.yaml}]}", "a.yaml in ConfigMap r"),
        ("/r/*.yaml", "/r", "projected: {sources: [{configMap: {name: r}}]}", "a.yaml in ConfigMap r"),
        ("/r/*.yml", "/r", "configMap: {name: r}", "no mounted file matches"),
        ("/other/*.yaml", "/r", "configMap: {name: r}", "no mounted file matches"),
    ] {
        let args = format!("[rule, --query=query.test:9090, '--rule-file={pattern}']");
        let container = format!("{{image: farview, args: {args}, volumeMounts: [{{name: v, mountPath: {place}}}]}}");
        let pod =
            format!("apiVersion: v1\nkind: Pod\nspec: {{containers: [{container}], volumes: [{{name: v, {volume}}}]}}");
        let (_, said) = check(&[&stage.file("pod.yaml", format!("{pod}\n---\n{rules}")), "--verbose"]).await;
        assert!(said.contains(expected), "{pattern} {volume}: {said}");
    }
}
