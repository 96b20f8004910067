groups:
  - name: farview
    rules:
      - alert: FarviewQueryDown
        # Pods that do not exist have no series `up`. A namespace therefore counts for a day after its last pod.
        expr: |-
          max by (namespace) (present_over_time(up{job="farview-query"}[1d])) unless on (namespace) (up{job="farview-query"} == 1)
          or absent_over_time(up{job="farview-query"}[1d])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No query is running{{ with $labels.namespace }} in {{ . }}{{ end }}."
          description: This cluster cannot be queried through Farview, and its data are missing in the global query.
          runbook_url: docs/guides/runbooks.md#farviewquerydown
      - alert: FarviewSidecarDown
        expr: up{job="farview-sidecar"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The sidecar {{ $labels.pod }} is down.
          description: The other replica answers queries. If it fails too, answers have a warning that the data of this cluster are missing.
          runbook_url: docs/guides/runbooks.md#farviewsidecardown
      - alert: FarviewSidecarHasNoPrometheus
        expr: thanos_sidecar_prometheus_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The sidecar {{ $labels.pod }} cannot reach its Prometheus.
          description: Check the Prometheus in the same pod, and --prometheus.url.
          runbook_url: docs/guides/runbooks.md#farviewsidecarhasnoprometheus
      - alert: FarviewDuplicatedIdentity
        expr: farview_sidecar_duplicated_identity > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Another sidecar has the same external labels as {{ $labels.pod }}.
          description: Their series cannot be distinguished. Each Prometheus needs a unique combination of cluster and prometheus_replica.
          runbook_url: docs/guides/runbooks.md#farviewduplicatedidentity
      - alert: FarviewReloadFailed
        expr: thanos_sidecar_reloader_last_reload_successful == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Prometheus cannot load its new configuration ({{ $labels.pod }}).
          description: It keeps the previous one. The log of the sidecar has the reason.
          runbook_url: docs/guides/runbooks.md#farviewreloadfailed
      - alert: FarviewSourcesMissing
        expr: farview_query_missing_sources > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} sources of {{ $labels.pod }} are missing."
          description: Answers that should have their data have a warning. The page Endpoints of the web UI lists them.
          runbook_url: docs/guides/runbooks.md#farviewsourcesmissing
      - alert: FarviewStoreDown
        expr: up{job="farview-store"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store {{ $labels.pod }} is down.
          description: Other stores with the same blocks answer queries. If they fail too, answers have a warning that data are missing.
          runbook_url: docs/guides/runbooks.md#farviewstoredown
      - alert: FarviewStoreDoesNotSeeTheBucket
        # Only a listing that succeeds has a duration.
        expr: increase(thanos_blocks_meta_sync_failures_total[10m]) > 0 and increase(thanos_blocks_meta_sync_duration_seconds_count[10m]) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The store {{ $labels.pod }} cannot list the bucket.
          description: It serves the known blocks and no new ones. Its log and its web page have the reason.
          runbook_url: docs/guides/runbooks.md#farviewstoredoesnotseethebucket
      - alert: FarviewStoreBlocksUnreadable
        expr: farview_store_quarantined_blocks > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} blocks cannot be read by {{ $labels.pod }}."
          description: Answers that should have their data have a warning. The web page of the store lists the blocks, and farview tools bucket verify checks them.
          runbook_url: docs/guides/runbooks.md#farviewstoreblocksunreadable
      - alert: FarviewCompactHalted
        expr: max by (job) (farview_compact_units_aside) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} blocks cannot be compacted."
          description: All others are still compacted. The log and the web page of the compactor have the reasons, and the commands that resolve them.
          runbook_url: docs/guides/runbooks.md#farviewcompacthalted
      - alert: FarviewCompactStopped
        expr: sum by (job) (increase(thanos_compact_iterations_total[3h])) < 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: No compactor has finished a round for three hours.
          description: Queries over long times become slow, and expired data are not deleted. The log of the compactor has the reason.
          runbook_url: docs/guides/runbooks.md#farviewcompactstopped
      - alert: FarviewCompactForeignBlocks
        expr: farview_compact_foreign_blocks > 0
        labels: {severity: critical}
        annotations:
          summary: Another compactor than Farview's works on the bucket.
          description: Samples can be duplicated while both run, so Farview's compactors pause. Stop the other one, for example thanos compact.
          runbook_url: docs/guides/runbooks.md#farviewcompactforeignblocks
      - alert: FarviewUploadFailing
        expr: increase(thanos_shipper_upload_failures_total[30m]) > 0 or farview_shipper_backlog_blocks > 3
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The sidecar {{ $labels.pod }} cannot upload blocks.
          description: They are lost when the retention of Prometheus ends. The log of the sidecar has the reason.
          runbook_url: docs/guides/runbooks.md#farviewuploadfailing
      - alert: FarviewQueryErrors
        expr: |
          sum by (job, handler) (rate(http_requests_total{job="farview-query", handler=~"query|query_range", code=~"5.."}[5m]))
            /
          sum by (job, handler) (rate(http_requests_total{job="farview-query", handler=~"query|query_range"}[5m]))
            > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.handler }} requests fail."
          description: The response of each failed request has the reason. 503 means that an endpoint was unavailable, or that the query timed out or could not start.
          runbook_url: docs/guides/runbooks.md#farviewqueryerrors
      - alert: FarviewQuerySlow
        expr: |
          histogram_quantile(0.99,
            sum by (job, handler, le) (rate(http_request_duration_seconds_bucket{job="farview-query", handler=~"query|query_range"}[5m]))
          ) > 40
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The 99th percentile of the duration of {{ $labels.handler }} requests is {{ $value | humanizeDuration }}.
          description: The parameter completeness=true shows how long each endpoint takes.
          runbook_url: docs/guides/runbooks.md#farviewqueryslow
      - alert: FarviewQueryOverload
        expr: thanos_query_concurrent_gate_queries_in_flight >= thanos_query_concurrent_gate_queries_max
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} has been running the maximum number of queries for 15 minutes."
          description: Further queries wait and may be refused. Add replicas, or increase --query.max-concurrent.
          runbook_url: docs/guides/runbooks.md#farviewqueryoverload
      - alert: FarviewDNSFailures
        expr: |
          sum by (job) (rate(thanos_query_endpoints_dns_failures_total[5m]))
            /
          sum by (job) (rate(thanos_query_endpoints_dns_lookups_total[5m]))
            > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the DNS lookups of endpoints fail."
          description: Known endpoints are still used, but new ones are not found.
          runbook_url: docs/guides/runbooks.md#farviewdnsfailures
      - alert: FarviewMemberSteppedAside
        expr: farview_member_stepped_aside == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} cannot reach something that the other pods of its service can."
          description: The other pods do its work. Its log has the reason.
          runbook_url: docs/guides/runbooks.md#farviewmembersteppedaside
      - alert: FarviewCertificateRefused
        expr: farview_tls_last_reload_successful == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} cannot load its new TLS files ({{ $labels.use }})."
          description: It uses the previous ones until they expire. Its log has the reason.
          runbook_url: docs/guides/runbooks.md#farviewcertificaterefused
      # Certificates that are issued for less than two days need a lower threshold.
      - alert: FarviewCertificateExpires
        expr: farview_tls_certificate_expiry_timestamp_seconds - time() < 86400
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.pod }} ({{ $labels.use }}) expires in {{ $value | humanizeDuration }}."
          description: After that no client can connect to it. Check why the Secret was not renewed.
          runbook_url: docs/guides/runbooks.md#farviewcertificateexpires
      - alert: FarviewPanics
        expr: increase(farview_panics_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A request to {{ $labels.pod }} caused a panic.
          description: Only that request failed. This is a bug; please report it with the log.
          runbook_url: docs/guides/runbooks.md#farviewpanics
