//! Tests that the arguments which kube-thanos and Bitnami's chart render for Thanos' store are accepted.

use farview_config::{Error, load, parse};
use farview_store::Config;

const OBJSTORE: &str = "--objstore.config=type: S3\nconfig:\n  bucket: thanos\n  endpoint: minio.minio.svc:9000\n  \
                        insecure: true\n  access_key: a\n  secret_key: b\n";

const RENDERED: &[&[&str]] = &[
    // kube-thanos
    &[
        "--log.level=info",
        "--log.format=logfmt",
        "--data-dir=/var/thanos/store",
        "--grpc-address=0.0.0.0:10901",
        "--http-address=0.0.0.0:10902",
        OBJSTORE,
        "--ignore-deletion-marks-delay=24h",
    ],
    &[
        OBJSTORE,
        "--index-cache.config=\"config\":\n  \"max_size\": \"500MB\"\n\"type\": \"in-memory\"\n",
        "--store.caching-bucket.config=\"type\": \"in-memory\"\n\"config\":\n  \"max_size\": \"250MB\"\n",
        "--min-time=-6w",
        "--max-time=-2h",
        "--tracing.config=\"type\": \"OTLP\"\n\"config\": {}\n",
    ],
    // Bitnami
    &[
        "--log.level=info",
        "--log.format=logfmt",
        "--grpc-address=0.0.0.0:10901",
        "--http-address=0.0.0.0:10902",
        "--data-dir=/data",
        "--objstore.config-file=/conf/objstore.yml",
    ],
    &[
        "--objstore.config-file=/conf/objstore.yml",
        "--index-cache.config-file=/conf/cache/config.yml",
        "--store.caching-bucket.config-file=/conf/caching-bucket/config.yml",
        "--grpc-server-tls-cert=/certs/tls.crt",
        "--grpc-server-tls-key=/certs/tls.key",
        "--grpc-server-tls-client-ca=/certs/ca.crt",
        "--http.config=/conf/http-config.yml",
        "--min-time=-2w",
        "--max-time=-1d",
        "--selector.relabel-config=- action: hashmod\n  source_labels: [\"__block_id\"]\n  target_label: shard\n  modulus: 2\n\
         - action: keep\n  source_labels: [\"shard\"]\n  regex: 0\n",
    ],
];

#[test]
fn arguments_of_kube_thanos_and_bitnami_are_accepted() {
    for arguments in RENDERED {
        parse::<Config>(arguments.iter().copied()).unwrap_or_else(|error| panic!("{arguments:?}: {error}"));
    }
}

#[test]
fn flags_without_effect_are_reported() {
    let given = [
        "--block-discovery-strategy=recursive",
        "--store.enable-index-header-lazy-reader",
        "--store.index-header-posting-offsets-in-mem-sampling=64",
        "--matcher-cache-size=100",
        "--disable-admin-operations",
    ];
    let loaded = load::<Config>(given.into_iter().chain([OBJSTORE]), |_| None).unwrap();
    let Err(Error::HelpRequested(help)) = parse::<Config>(["--help-long"]) else { panic!("no help") };
    for flag in given {
        let name = flag.split('=').next().unwrap();
        let said = loaded.ignored.iter().find(|line| line.starts_with(name)).unwrap();
        assert!(said.contains("has no effect: ") && help.contains(name), "{said}");
    }
    assert_eq!(loaded.ignored.len(), given.len());
    assert!(parse::<Config>([OBJSTORE, "--block-discovery-strategy=other"]).is_err());
}
