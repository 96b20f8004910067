groups:
  - name: global-alerts
    rules:
      # No single cluster can evaluate this alert.
      - alert: TargetDownInSeveralClusters
        expr: count by (app) (max by (app, cluster) (up{job="envoy-stats"}) == 0) > 1
        for: 4s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.app }} is down in {{ $value }} clusters"
      # `demo --check` pushes this series for each process that it stops.
      - alert: ProcessStopped
        expr: demo_stopped_process and on () count(up{job="envoy-stats"})
      # This alert would end if the silence of the pushing cluster went unnoticed.
      - alert: EdgeHasPods
        expr: count by (cluster, tenant_id) (last_over_time(up{cluster="edge", job="envoy-stats"}[85s]))
