# Tests for promtool: every alert fires on its fault, and none fires for healthy receivers.
rule_files: [farview-receive-alerts.yaml]
evaluation_interval: 1m
tests:
  - name: healthy receivers
    interval: 1m
    input_series:
      - {series: 'up{job="farview-receive"}', values: 1x60}
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="200"}', values: 0+600x60}
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="503"}', values: 0+6x60}
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="429"}', values: 5x60}
      - {series: 'farview_receive_rejected_samples_total{code="409"}', values: 5x60}
      - {series: 'farview_journal_complete_until_timestamp_seconds', values: 0+60x60}
      - {series: 'farview_journal_cut_wait_seconds', values: 30x60}
      - {series: 'farview_journal_damaged_segments', values: 0x60}
      - {series: 'farview_receive_last_late_backlog_timestamp_seconds', values: 60x60}
      - {series: 'thanos_receive_config_last_reload_successful', values: 1x60}
      - {series: 'farview_receive_limits_last_reload_successful', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: []
  - name: FarviewReceiveDown
    interval: 1m
    input_series:
      - {series: 'up{job="farview-receive"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveDown"}', value: 1}]
  - name: FarviewReceiveErrors
    interval: 1m
    input_series:
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="200"}', values: 0+600x60}
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="503"}', values: 0+60x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveErrors"}', value: 1}]
  - name: an outage that is over
    interval: 1m
    input_series:
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="200"}', values: 0+600x60}
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="503"}', values: 0+600x8 4800x50}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: []}
  - name: FarviewReceiveRefuses
    interval: 1m
    input_series:
      - {series: 'http_requests_total{job="farview-receive", handler="receive", code="429"}', values: 0+6x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveRefuses"}', value: 1}]
  - name: FarviewReceiveRejectsSamples
    interval: 1m
    input_series:
      - {series: 'farview_receive_rejected_samples_total{code="409"}', values: 0+6x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveRejectsSamples"}', value: 1}]
  - name: FarviewReceiveBehind
    interval: 1m
    input_series:
      - {series: 'farview_journal_complete_until_timestamp_seconds', values: 60x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveBehind"}', value: 1}]
  - name: FarviewReceiveNoBlocks
    interval: 1m
    input_series:
      - {series: 'farview_journal_cut_wait_seconds', values: 3000+60x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveNoBlocks"}', value: 1}]
  - name: FarviewReceiveDamagedJournal
    interval: 1m
    input_series:
      - {series: 'farview_journal_damaged_segments', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveDamagedJournal"}', value: 1}]
  - name: FarviewReceiveLateBacklog
    interval: 1m
    input_series:
      - {series: 'farview_receive_last_late_backlog_timestamp_seconds', values: 0x29 1800x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveLateBacklog"}', value: 1}]
  - name: FarviewReceiveReloadFailed
    interval: 1m
    input_series:
      - {series: 'thanos_receive_config_last_reload_successful', values: 1x60}
      - {series: 'farview_receive_limits_last_reload_successful', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewReceiveReloadFailed"}', value: 1}]
