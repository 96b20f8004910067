# Tests for promtool: the global objective counts each request once, whatever its cluster.
rule_files: [mesh-global-rules.yaml]
group_eval_order: [mesh-global-sli, mesh-global-sli-long, mesh-global-objectives]
tests:
  - name: errors in a small cluster stay within the global budget
    input_series:
      - {series: 'service:mesh_requests:rate5m{cluster="east", sloth_service="shop", mesh="istio"}', values: 8x10}
      - {series: 'service:mesh_requests:rate5m{cluster="west", sloth_service="shop", mesh="istio"}', values: 1016x10}
      - {series: 'service:mesh_request_errors:rate5m{cluster="east", sloth_service="shop", mesh="istio"}', values: 1x10}
      # The series of the clusters' own objectives must not be used.
      - {series: 'slo:sli_error:ratio_rate30d{cluster="east", sloth_service="shop", sloth_slo="requests-availability"}', values: 0.125x10}
    promql_expr_test:
      - expr: slo:sli_error:ratio_rate1h
        eval_time: 10m
        exp_samples: [{labels: 'slo:sli_error:ratio_rate1h{sloth_id="shop-global-availability", sloth_service="shop", sloth_slo="global-availability", mesh="istio", sloth_window="1h"}', value: 0.0009765625}]
      - expr: slo:sli_events:rate1h
        eval_time: 10m
        exp_samples: [{labels: 'slo:sli_events:rate1h{sloth_id="shop-global-availability", sloth_service="shop", sloth_slo="global-availability", mesh="istio"}', value: 1024}]
      - expr: slo:objective:ratio
        eval_time: 10m
        exp_samples: [{labels: 'slo:objective:ratio{sloth_id="shop-global-availability", sloth_service="shop", sloth_slo="global-availability", mesh="istio"}', value: 0.999}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
  - name: a slow burn
    input_series:
      - {series: 'service:mesh_requests:rate5m{cluster="east", sloth_service="shop", mesh="istio"}', values: 8x10}
      - {series: 'service:mesh_requests:rate5m{cluster="west", sloth_service="shop", mesh="istio"}', values: 1016x10}
      - {series: 'service:mesh_request_errors:rate5m{cluster="east", sloth_service="shop", mesh="istio"}', values: 2x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="MeshGlobalBurnsBudget"}', value: 1}]
  - name: a fast burn
    input_series:
      - {series: 'service:mesh_requests:rate5m{cluster="east", sloth_service="shop", mesh="istio"}', values: 8x10}
      - {series: 'service:mesh_requests:rate5m{cluster="west", sloth_service="shop", mesh="istio"}', values: 1016x10}
      - {series: 'service:mesh_request_errors:rate5m{cluster="west", sloth_service="shop", mesh="istio"}', values: 64x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="MeshGlobalBurnsBudget"}', value: 1}, {labels: '{alertname="MeshGlobalBurnsBudgetFast"}', value: 1}]
  - name: the same errors with a lower objective
    input_series:
      - {series: 'service:mesh_requests:rate5m{cluster="east", sloth_service="shop", mesh="istio"}', values: 8x10}
      - {series: 'service:mesh_requests:rate5m{cluster="west", sloth_service="shop", mesh="istio"}', values: 1016x10}
      - {series: 'service:mesh_request_errors:rate5m{cluster="west", sloth_service="shop", mesh="istio"}', values: 64x10}
      - {series: 'mesh:slo_objective:ratio{cluster="east", sloth_service="shop"}', values: 0.5x10}
      - {series: 'mesh:slo_objective:ratio{cluster="west", sloth_service="shop"}', values: 0.875x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: sum(slo:period_error_budget_remaining:ratio)
        eval_time: 10m
        exp_samples: [{value: 0.5}]
