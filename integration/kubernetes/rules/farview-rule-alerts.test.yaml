# Tests for promtool: every alert fires on its fault, and none fires for healthy rulers. The alerts of the receivers ignore rulers.
rule_files: [farview-rule-alerts.yaml, farview-receive-alerts.yaml]
evaluation_interval: 1m
tests:
  - name: healthy rulers, and a Prometheus whose rules fail
    input_series:
      - {series: 'up{job="farview-rule"}', values: 1x60}
      - {series: 'prometheus_rule_evaluation_failures_total{job="farview-rule"}', values: 0x20 2x40}
      - {series: 'prometheus_rule_evaluation_failures_total{job="prometheus"}', values: 0+1x60}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="farview-rule"}', values: 3x60}
      - {series: 'prometheus_rule_group_last_duration_seconds{job="farview-rule"}', values: 2x60}
      - {series: 'prometheus_rule_group_interval_seconds{job="farview-rule"}', values: 60x60}
      - {series: 'thanos_alert_sender_errors_total{job="farview-rule"}', values: 0x20 2x40}
      - {series: 'thanos_alert_queue_alerts_dropped_total{job="farview-rule"}', values: 0x60}
      - {series: 'farview_rule_samples_dropped_total{job="farview-rule"}', values: 0x60}
      - {series: 'farview_journal_cut_wait_seconds{job="farview-rule"}', values: 30x60}
      - {series: 'farview_journal_damaged_segments{job="farview-rule"}', values: 0x60}
      - {series: 'thanos_rule_config_last_reload_successful{job="farview-rule"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: []
  - name: FarviewRuleDown
    input_series:
      - {series: 'up{job="farview-rule", pod="a"}', values: 0x60}
      - {series: 'up{job="farview-rule", pod="b"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleDown"}', value: 1}]
  - name: FarviewRuleAllDown
    input_series:
      - {series: 'up{job="farview-rule"}', values: 1x36 0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleAllDown"}', value: 1}]
  - name: FarviewRuleEvaluationsFail
    input_series:
      - {series: 'prometheus_rule_evaluation_failures_total{job="farview-rule"}', values: 0+1x60}
      - {series: 'prometheus_rule_evaluation_failures_total{job="farview-rule", rule_group="broken"}', values: 0+1x60}
      - {series: 'farview_rule_evaluation_errors_total{job="farview-rule", rule_group="broken"}', values: 0+1x60}
    promql_expr_test:
      - expr: count by (alertname, cause) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="FarviewRuleEvaluationsFail", cause="error"}', value: 1}
          - {labels: '{alertname="FarviewRuleEvaluationsFail", cause="missing_data"}', value: 1}
  - name: an outage that is over
    input_series:
      - {series: 'prometheus_rule_evaluation_failures_total{job="farview-rule"}', values: 0+1x8 8x50}
      - {series: 'farview_rule_incomplete_rules{job="farview-rule"}', values: 1x8 0x50}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 11m, exp_samples: []}
  - name: FarviewRuleEvaluationsMissed
    input_series:
      - {series: 'prometheus_rule_group_iterations_missed_total{job="farview-rule"}', values: 0x30 5x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleEvaluationsMissed"}', value: 1}]
  - name: FarviewRuleSlow
    input_series:
      - {series: 'prometheus_rule_group_last_duration_seconds{job="farview-rule"}', values: 90x60}
      - {series: 'prometheus_rule_group_interval_seconds{job="farview-rule"}', values: 60x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleSlow"}', value: 1}]
  - name: FarviewRuleAlertsNotSent
    input_series:
      - {series: 'thanos_alert_sender_errors_total{job="farview-rule"}', values: 0+1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleAlertsNotSent"}', value: 1}]
  - name: FarviewRuleAlertsDropped
    input_series:
      - {series: 'thanos_alert_sender_alerts_dropped_total{job="farview-rule"}', values: 0x30 5x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleAlertsDropped"}', value: 1}]
  - name: FarviewRuleResultsDropped
    input_series:
      - {series: 'farview_rule_samples_dropped_total{job="farview-rule"}', values: 0x30 5x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleResultsDropped"}', value: 1}]
  - name: FarviewRuleNoBlocks
    input_series:
      - {series: 'farview_journal_cut_wait_seconds{job="farview-rule"}', values: 4000x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleNoBlocks"}', value: 1}]
  - name: FarviewRuleDamagedJournal
    input_series:
      - {series: 'farview_journal_damaged_segments{job="farview-rule"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleDamagedJournal"}', value: 1}]
  - name: FarviewRuleReloadFailed
    input_series:
      - {series: 'thanos_rule_config_last_reload_successful{job="farview-rule"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{alertname="FarviewRuleReloadFailed"}', value: 1}]
  - name: one of two namespaces loses all of its pods
    interval: 1m
    input_series:
      - {series: 'up{job="farview-rule", namespace="a", pod="0"}', values: 1x10 stale}
      - {series: 'up{job="farview-rule", namespace="b", pod="0"}', values: 1x10 stale}
      - {series: 'up{job="farview-rule", namespace="b", pod="1"}', values: _x10 1x20}
    promql_expr_test:
      - expr: count by (namespace) (ALERTS{alertname="FarviewRuleAllDown", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{namespace="a"}', value: 1}]
