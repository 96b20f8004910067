# Availability of every service of a mesh over all clusters, from the series that the mesh-* components record in each cluster. The names
# are those of sloth, with the objective global-availability. While a cluster is missing, the results wait, because they would be wrong.
# The alerts can still begin. The offset is the time that pushed samples may take without a warning.
groups:
  - name: mesh-global-sli
    interval: 30s
    query_offset: 90s
    rules:
      - record: global:mesh_requests:rate5m
        expr: |
          label_replace(
            sum by (sloth_service, mesh) (service:mesh_requests:rate5m),
            "sloth_id", "$1-global-availability", "sloth_service", "(.+)")
        labels: {sloth_slo: global-availability}
      - record: global:mesh_request_errors:rate5m
        expr: |
          label_replace(
            sum by (sloth_service, mesh) (service:mesh_request_errors:rate5m or service:mesh_requests:rate5m * 0),
            "sloth_id", "$1-global-availability", "sloth_service", "(.+)")
        labels: {sloth_slo: global-availability}
      - record: slo:sli_error:ratio_rate5m
        expr: global:mesh_request_errors:rate5m / (global:mesh_requests:rate5m > 0)
        labels: {sloth_window: 5m}
      - record: slo:sli_error:ratio_rate30m
        expr: sum_over_time(global:mesh_request_errors:rate5m[30m]) / (sum_over_time(global:mesh_requests:rate5m[30m]) > 0)
        labels: {sloth_window: 30m}
      - record: slo:sli_error:ratio_rate1h
        expr: sum_over_time(global:mesh_request_errors:rate5m[1h]) / (sum_over_time(global:mesh_requests:rate5m[1h]) > 0)
        labels: {sloth_window: 1h}
      - record: slo:sli_error:ratio_rate2h
        expr: sum_over_time(global:mesh_request_errors:rate5m[2h]) / (sum_over_time(global:mesh_requests:rate5m[2h]) > 0)
        labels: {sloth_window: 2h}
      - record: slo:sli_error:ratio_rate6h
        expr: sum_over_time(global:mesh_request_errors:rate5m[6h]) / (sum_over_time(global:mesh_requests:rate5m[6h]) > 0)
        labels: {sloth_window: 6h}
      # The SLO page weights each hour by its requests.
      - record: slo:sli_events:rate1h
        expr: avg_over_time(global:mesh_requests:rate5m[1h])
  - name: mesh-global-sli-long
    interval: 2m
    query_offset: 90s
    rules:
      - record: slo:sli_error:ratio_rate1d
        expr: sum_over_time(global:mesh_request_errors:rate5m[1d]) / (sum_over_time(global:mesh_requests:rate5m[1d]) > 0)
        labels: {sloth_window: 1d}
      - record: slo:sli_error:ratio_rate3d
        expr: sum_over_time(global:mesh_request_errors:rate5m[3d]) / (sum_over_time(global:mesh_requests:rate5m[3d]) > 0)
        labels: {sloth_window: 3d}
      - record: slo:sli_error:ratio_rate30d
        expr: sum_over_time(global:mesh_request_errors:rate5m[30d]) / (sum_over_time(global:mesh_requests:rate5m[30d]) > 0)
        labels: {sloth_window: 30d}
  - name: mesh-global-objectives
    interval: 30s
    query_offset: 90s
    rules:
      # If the clusters have different objectives for a service, the highest one counts.
      - record: slo:objective:ratio
        expr: |
          group without (sloth_window) (slo:sli_error:ratio_rate30d{sloth_slo="global-availability"})
            * on (sloth_service) group_left () max by (sloth_service) (mesh:slo_objective:ratio)
          or
          group without (sloth_window) (slo:sli_error:ratio_rate30d{sloth_slo="global-availability"}) * 0.999
      - record: slo:error_budget:ratio
        expr: 1 - slo:objective:ratio{sloth_slo="global-availability"}
      - record: slo:current_burn_rate:ratio
        expr: slo:sli_error:ratio_rate5m{sloth_slo="global-availability"} / ignoring (sloth_window) slo:error_budget:ratio{sloth_slo="global-availability"}
      - record: slo:period_error_budget_remaining:ratio
        expr: 1 - slo:sli_error:ratio_rate30d{sloth_slo="global-availability"} / ignoring (sloth_window) slo:error_budget:ratio{sloth_slo="global-availability"}
      - alert: MeshGlobalBurnsBudgetFast
        expr: |
          max without (sloth_window) (
            (
              slo:sli_error:ratio_rate5m{sloth_slo="global-availability"} > ignoring (sloth_window) 14.4 * slo:error_budget:ratio{sloth_slo="global-availability"}
                and ignoring (sloth_window)
              slo:sli_error:ratio_rate1h{sloth_slo="global-availability"} > ignoring (sloth_window) 14.4 * slo:error_budget:ratio{sloth_slo="global-availability"}
            )
              or ignoring (sloth_window)
            (
              slo:sli_error:ratio_rate30m{sloth_slo="global-availability"} > ignoring (sloth_window) 6 * slo:error_budget:ratio{sloth_slo="global-availability"}
                and ignoring (sloth_window)
              slo:sli_error:ratio_rate6h{sloth_slo="global-availability"} > ignoring (sloth_window) 6 * slo:error_budget:ratio{sloth_slo="global-availability"}
            )
          )
        labels: {sloth_severity: page, severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.sloth_service }} fail, over all clusters."
          description: At this rate the error budget of 30 days is used up within five days. The alerts of the clusters show where requests fail.
      - alert: MeshGlobalBurnsBudget
        expr: |
          max without (sloth_window) (
            (
              slo:sli_error:ratio_rate2h{sloth_slo="global-availability"} > ignoring (sloth_window) 3 * slo:error_budget:ratio{sloth_slo="global-availability"}
                and ignoring (sloth_window)
              slo:sli_error:ratio_rate1d{sloth_slo="global-availability"} > ignoring (sloth_window) 3 * slo:error_budget:ratio{sloth_slo="global-availability"}
            )
              or ignoring (sloth_window)
            (
              slo:sli_error:ratio_rate6h{sloth_slo="global-availability"} > ignoring (sloth_window) 1 * slo:error_budget:ratio{sloth_slo="global-availability"}
                and ignoring (sloth_window)
              slo:sli_error:ratio_rate3d{sloth_slo="global-availability"} > ignoring (sloth_window) 1 * slo:error_budget:ratio{sloth_slo="global-availability"}
            )
          )
        labels: {sloth_severity: ticket, severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.sloth_service }} fail, over all clusters."
          description: At this rate the error budget of 30 days is used up before the period ends.
