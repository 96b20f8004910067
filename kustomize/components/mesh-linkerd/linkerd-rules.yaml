# Recording rules that aggregate over pods and instances, for global queries. Their results have a hundredth of the series of the proxies.
groups:
  - name: linkerd
    rules:
      - record: workload:linkerd_responses:rate5m
        expr: |
          sum by (namespace, deployment, statefulset, daemonset, classification, tls) (
            rate(response_total{job="linkerd-proxy", direction="inbound"}[5m])
          )
      - record: workload:linkerd_response_latency_ms_bucket:rate5m
        expr: |
          sum by (namespace, deployment, statefulset, daemonset, le) (
            rate(response_latency_ms_bucket{job="linkerd-proxy", direction="inbound"}[5m])
          )
      - record: workload:linkerd_outbound_responses:rate5m
        expr: |
          sum by (namespace, deployment, statefulset, daemonset, dst_namespace, dst_service, classification) (
            rate(response_total{job="linkerd-proxy", direction="outbound"}[5m])
          )
      - record: workload:linkerd_tcp_open_connections:sum
        expr: |
          sum by (namespace, deployment, statefulset, daemonset, direction, peer) (tcp_open_connections{job="linkerd-proxy"})
      - record: service:mesh_requests:rate5m
        expr: |
          label_replace(label_join(label_join(
            sum by (namespace, deployment, statefulset, daemonset) (workload:linkerd_responses:rate5m),
            "workload", "", "deployment", "statefulset", "daemonset"),
            "sloth_service", ".", "workload", "namespace"),
            "sloth_id", "$1-requests-availability", "sloth_service", "(.+)")
        labels: {mesh: linkerd}
      - record: service:mesh_request_errors:rate5m
        expr: |
          label_replace(label_join(label_join(
            sum by (namespace, deployment, statefulset, daemonset) (workload:linkerd_responses:rate5m{classification="failure"}),
            "workload", "", "deployment", "statefulset", "daemonset"),
            "sloth_service", ".", "workload", "namespace"),
            "sloth_id", "$1-requests-availability", "sloth_service", "(.+)")
        labels: {mesh: linkerd}
      - record: service:mesh_latency_p99_seconds:rate5m
        expr: |
          label_join(label_join(
            histogram_quantile(0.99, sum by (namespace, deployment, statefulset, daemonset, le) (
              workload:linkerd_response_latency_ms_bucket:rate5m)) / 1000,
            "workload", "", "deployment", "statefulset", "daemonset"),
            "sloth_service", ".", "workload", "namespace")
        labels: {mesh: linkerd}
  - name: linkerd-alerts
    rules:
      - alert: LinkerdControlPlaneDown
        expr: absent(up{job="linkerd-controller", namespace="linkerd"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The control plane of Linkerd is down.
          description: Proxies keep their current configuration. New pods get no identity and cannot discover services.
      - alert: LinkerdControllerDown
        expr: up{job="linkerd-controller"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.component }} of Linkerd is down ({{ $labels.pod }})."
          description: Check the events and the log of the pod.
      - alert: LinkerdProxyDown
        expr: up{job="linkerd-proxy"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The proxy of {{ $labels.pod }} cannot be scraped.
          description: If the proxy works otherwise, an authorization policy may deny Prometheus. docs/guides/kubernetes.md shows how to allow it.
      - alert: LinkerdCertificateExpires
        expr: min by (namespace, deployment, statefulset, daemonset) (identity_cert_expiration_timestamp_seconds{job="linkerd-proxy"}) - time() < 2 * 3600
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: Certificates of {{ $labels.deployment }}{{ $labels.statefulset }}{{ $labels.daemonset }} in {{ $labels.namespace }} expire in {{ $value | humanizeDuration }} and were not renewed.
          description: After that its mutual TLS fails. Check linkerd-identity and the certificate of the issuer.
