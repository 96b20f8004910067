# Tests for promtool: every alert fires on its fault, and none fires in a healthy cluster.
rule_files: [farview-alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="farview-query", pod="query-0"}', values: 1x60}
      - {series: 'up{job="farview-sidecar", pod="prometheus-0"}', values: 1x60}
      - {series: 'thanos_sidecar_prometheus_up{pod="prometheus-0"}', values: 1x60}
      - {series: 'farview_sidecar_duplicated_identity{pod="prometheus-0"}', values: 0x60}
      - {series: 'thanos_sidecar_reloader_last_reload_successful{pod="prometheus-0"}', values: 1x60}
      - {series: 'farview_query_missing_sources{pod="query-0"}', values: 0x60}
      - {series: 'http_requests_total{job="farview-query", handler="query", code="200"}', values: 0+600x60}
      - {series: 'http_requests_total{job="farview-query", handler="query", code="503"}', values: 0+6x60}
      - {series: 'http_request_duration_seconds_bucket{job="farview-query", handler="query", le="1"}', values: 0+600x60}
      - {series: 'http_request_duration_seconds_bucket{job="farview-query", handler="query", le="+Inf"}', values: 0+600x60}
      - {series: 'thanos_query_concurrent_gate_queries_in_flight{pod="query-0"}', values: 3x60}
      - {series: 'thanos_query_concurrent_gate_queries_max{pod="query-0"}', values: 20x60}
      - {series: 'thanos_query_endpoints_dns_lookups_total{job="farview-query"}', values: 0+6x60}
      - {series: 'thanos_query_endpoints_dns_failures_total{job="farview-query"}', values: 0x60}
      - {series: 'farview_tls_last_reload_successful{pod="query-0", use="grpc"}', values: 1x60}
      - {series: 'farview_tls_certificate_expiry_timestamp_seconds{pod="query-0", use="grpc"}', values: 604800x60}
      - {series: 'farview_panics_total{pod="query-0"}', values: 0x60}
      - {series: 'up{job="farview-store", pod="store-0"}', values: 1x60}
      - {series: 'thanos_blocks_meta_sync_duration_seconds_count{pod="store-0"}', values: 0+1x60}
      - {series: 'thanos_blocks_meta_sync_failures_total{pod="store-0"}', values: 0x20 1x40}
      - {series: 'farview_store_quarantined_blocks{pod="store-0"}', values: 0x60}
      - {series: 'farview_compact_units_aside{job="farview-compact", pod="compact-0"}', values: 0x60}
      - {series: 'farview_compact_foreign_blocks{pod="compact-0"}', values: 0x60}
      - {series: 'thanos_compact_iterations_total{job="farview-compact", pod="compact-0"}', values: 0+1x60}
      - {series: 'thanos_shipper_upload_failures_total{pod="prometheus-0"}', values: 0x60}
      - {series: 'farview_shipper_backlog_blocks{pod="prometheus-0"}', values: 1x60}
    alert_rule_test:
      - {alertname: FarviewQueryDown, eval_time: 40m}
      - {alertname: FarviewSidecarDown, eval_time: 40m}
      - {alertname: FarviewSidecarHasNoPrometheus, eval_time: 40m}
      - {alertname: FarviewDuplicatedIdentity, eval_time: 40m}
      - {alertname: FarviewReloadFailed, eval_time: 40m}
      - {alertname: FarviewSourcesMissing, eval_time: 40m}
      - {alertname: FarviewStoreDown, eval_time: 40m}
      - {alertname: FarviewStoreDoesNotSeeTheBucket, eval_time: 30m}
      - {alertname: FarviewStoreBlocksUnreadable, eval_time: 40m}
      - {alertname: FarviewCompactHalted, eval_time: 40m}
      - {alertname: FarviewCompactStopped, eval_time: 40m}
      - {alertname: FarviewCompactForeignBlocks, eval_time: 40m}
      - {alertname: FarviewUploadFailing, eval_time: 40m}
      - {alertname: FarviewQueryErrors, eval_time: 40m}
      - {alertname: FarviewQuerySlow, eval_time: 40m}
      - {alertname: FarviewQueryOverload, eval_time: 40m}
      - {alertname: FarviewDNSFailures, eval_time: 40m}
      - {alertname: FarviewMemberSteppedAside, eval_time: 40m}
      - {alertname: FarviewCertificateRefused, eval_time: 40m}
      - {alertname: FarviewCertificateExpires, eval_time: 40m}
      - {alertname: FarviewPanics, eval_time: 40m}
  - name: everything is broken
    interval: 1m
    input_series:
      - {series: 'up{job="farview-query", pod="query-0"}', values: 0x60}
      - {series: 'up{job="farview-sidecar", pod="prometheus-0"}', values: 0x60}
      - {series: 'thanos_sidecar_prometheus_up{pod="prometheus-0"}', values: 0x60}
      - {series: 'farview_sidecar_duplicated_identity{pod="prometheus-0"}', values: 1x60}
      - {series: 'thanos_sidecar_reloader_last_reload_successful{pod="prometheus-0"}', values: 0x60}
      - {series: 'farview_query_missing_sources{pod="query-0"}', values: 2x60}
      - {series: 'http_requests_total{job="farview-query", handler="query", code="200"}', values: 0+600x60}
      - {series: 'http_requests_total{job="farview-query", handler="query", code="503"}', values: 0+200x60}
      - {series: 'http_request_duration_seconds_bucket{job="farview-query", handler="query", le="40"}', values: 0+500x60}
      - {series: 'http_request_duration_seconds_bucket{job="farview-query", handler="query", le="80"}', values: 0+600x60}
      - {series: 'http_request_duration_seconds_bucket{job="farview-query", handler="query", le="+Inf"}', values: 0+600x60}
      - {series: 'thanos_query_concurrent_gate_queries_in_flight{pod="query-0"}', values: 20x60}
      - {series: 'thanos_query_concurrent_gate_queries_max{pod="query-0"}', values: 20x60}
      - {series: 'thanos_query_endpoints_dns_lookups_total{job="farview-query"}', values: 0+6x60}
      - {series: 'thanos_query_endpoints_dns_failures_total{job="farview-query"}', values: 0+3x60}
      - {series: 'farview_tls_last_reload_successful{pod="query-0", use="grpc"}', values: 0x60}
      - {series: 'farview_tls_certificate_expiry_timestamp_seconds{pod="query-0", use="grpc"}', values: 80000x60}
      - {series: 'farview_member_stepped_aside{pod="query-0"}', values: 1x60}
      - {series: 'farview_panics_total{pod="query-0"}', values: 0 1x60}
      - {series: 'up{job="farview-store", pod="store-0"}', values: 0x60}
      - {series: 'thanos_blocks_meta_sync_duration_seconds_count{pod="store-0"}', values: 1x60}
      - {series: 'thanos_blocks_meta_sync_failures_total{pod="store-0"}', values: 0+6x60}
      - {series: 'farview_store_quarantined_blocks{pod="store-0"}', values: 2x60}
      - {series: 'farview_compact_units_aside{job="farview-compact", pod="compact-0"}', values: 1x60}
      - {series: 'farview_compact_foreign_blocks{pod="compact-0"}', values: 1x60}
      - {series: 'thanos_compact_iterations_total{job="farview-compact", pod="compact-0"}', values: 5x60}
      - {series: 'thanos_shipper_upload_failures_total{pod="prometheus-0"}', values: 0+1x60}
      - {series: 'farview_shipper_backlog_blocks{pod="prometheus-0"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="FarviewQueryDown"}', value: 1}
          - {labels: '{alertname="FarviewSidecarDown"}', value: 1}
          - {labels: '{alertname="FarviewSidecarHasNoPrometheus"}', value: 1}
          - {labels: '{alertname="FarviewDuplicatedIdentity"}', value: 1}
          - {labels: '{alertname="FarviewSourcesMissing"}', value: 1}
          - {labels: '{alertname="FarviewStoreDown"}', value: 1}
          - {labels: '{alertname="FarviewStoreBlocksUnreadable"}', value: 1}
          - {labels: '{alertname="FarviewCompactForeignBlocks"}', value: 1}
          - {labels: '{alertname="FarviewPanics"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="FarviewQueryDown"}', value: 1}
          - {labels: '{alertname="FarviewSidecarDown"}', value: 1}
          - {labels: '{alertname="FarviewSidecarHasNoPrometheus"}', value: 1}
          - {labels: '{alertname="FarviewDuplicatedIdentity"}', value: 1}
          - {labels: '{alertname="FarviewReloadFailed"}', value: 1}
          - {labels: '{alertname="FarviewSourcesMissing"}', value: 1}
          - {labels: '{alertname="FarviewStoreDown"}', value: 1}
          - {labels: '{alertname="FarviewStoreBlocksUnreadable"}', value: 1}
          - {labels: '{alertname="FarviewCompactHalted"}', value: 1}
          - {labels: '{alertname="FarviewCompactStopped"}', value: 1}
          - {labels: '{alertname="FarviewCompactForeignBlocks"}', value: 1}
          - {labels: '{alertname="FarviewStoreDoesNotSeeTheBucket"}', value: 1}
          - {labels: '{alertname="FarviewUploadFailing"}', value: 1}
          - {labels: '{alertname="FarviewQueryErrors"}', value: 1}
          - {labels: '{alertname="FarviewQuerySlow"}', value: 1}
          - {labels: '{alertname="FarviewQueryOverload"}', value: 1}
          - {labels: '{alertname="FarviewDNSFailures"}', value: 1}
          - {labels: '{alertname="FarviewMemberSteppedAside"}', value: 1}
          - {labels: '{alertname="FarviewCertificateRefused"}', value: 1}
          - {labels: '{alertname="FarviewCertificateExpires"}', value: 1}
  - name: one of two namespaces loses all of its pods
    interval: 1m
    input_series:
      - {series: 'up{job="farview-query", namespace="a", pod="0"}', values: 1x10 stale}
      - {series: 'up{job="farview-query", namespace="b", pod="0"}', values: 1x10 stale}
      - {series: 'up{job="farview-query", namespace="b", pod="1"}', values: _x10 1x20}
    promql_expr_test:
      - expr: count by (namespace) (ALERTS{alertname="FarviewQueryDown", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{namespace="a"}', value: 1}]
