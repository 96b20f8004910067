# Prometheus evaluates these alerts, so that they do not depend on the rulers.
groups:
  - name: farview-rule
    rules:
      - alert: FarviewRuleDown
        expr: up{job="farview-rule"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The ruler {{ $labels.pod }} is down."
          description: The other members evaluate its groups.
          runbook_url: docs/guides/runbooks.md#farviewruledown
      - alert: FarviewRuleAllDown
        # Pods that do not exist have no series `up`. A namespace therefore counts for a day after its last pod.
        expr: max by (namespace) (present_over_time(up{job="farview-rule"}[1d])) unless on (namespace) (up{job="farview-rule"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "All rulers in {{ $labels.namespace }} are down."
          description: No rules are evaluated, and their alerts expire in Alertmanager.
          runbook_url: docs/guides/runbooks.md#farviewrulealldown
      - alert: FarviewRuleEvaluationsFail
        # With the label `cause`, an outage can inhibit this alert without hiding a rule that is broken.
        expr: |-
          label_replace(sum by (rule_group) (rate(farview_rule_evaluation_errors_total{job="farview-rule"}[5m])) > 0, "cause", "error", "", "")
          or on (rule_group)
          label_replace(sum by (rule_group) (rate(prometheus_rule_evaluation_failures_total{job="farview-rule"}[5m])) > 0, "cause", "missing_data", "", "")
            unless on () max(max_over_time(farview_rule_incomplete_rules[1m])) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Rules of {{ $labels.rule_group }} fail or lack data."
          description: The page Rules names the rules, and their errors or the missing sources.
          runbook_url: docs/guides/runbooks.md#farviewruleevaluationsfail
      - alert: FarviewRuleEvaluationsMissed
        expr: sum by (rule_group) (increase(prometheus_rule_group_iterations_missed_total{job="farview-rule"}[15m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Evaluations of {{ $labels.rule_group }} were missed and could not be made up."
          description: The recorded series have a gap. Data were missing for too long, or no ruler ran.
          runbook_url: docs/guides/runbooks.md#farviewruleevaluationsmissed
      - alert: FarviewRuleSlow
        expr: prometheus_rule_group_last_duration_seconds{job="farview-rule"} > prometheus_rule_group_interval_seconds{job="farview-rule"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.rule_group }} takes longer than its interval."
          description: Its results and alerts are late. Increase the interval, or divide the group.
          runbook_url: docs/guides/runbooks.md#farviewruleslow
      - alert: FarviewRuleAlertsNotSent
        expr: sum by (alertmanager) (rate(thanos_alert_sender_errors_total{job="farview-rule"}[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "The rulers cannot send alerts to {{ $labels.alertmanager }}."
          description: They try again. Their logs have the reason.
          runbook_url: docs/guides/runbooks.md#farviewrulealertsnotsent
      - alert: FarviewRuleAlertsDropped
        expr: |
          increase(thanos_alert_queue_alerts_dropped_total{job="farview-rule"}[15m]) > 0
            or increase(thanos_alert_sender_alerts_dropped_total{job="farview-rule"}[15m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pod }} has dropped alerts."
          description: Its queue was full, or no Alertmanager has accepted them. Check that the Service alertmanager exists.
          runbook_url: docs/guides/runbooks.md#farviewrulealertsdropped
      - alert: FarviewRuleResultsDropped
        expr: increase(farview_rule_samples_dropped_total{job="farview-rule"}[15m]) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.pod }} has dropped the results of rules."
          description: They could not be stored for an hour, or their buffer was full. Check the bucket.
          runbook_url: docs/guides/runbooks.md#farviewruleresultsdropped
      - alert: FarviewRuleNoBlocks
        expr: max(farview_journal_cut_wait_seconds{job="farview-rule"}) > 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The rulers have not been able to write blocks for an hour."
          description: The results are safe in the journal, but the memory of the rulers grows. Their logs have the reason.
          runbook_url: docs/guides/runbooks.md#farviewrulenoblocks
      - alert: FarviewRuleDamagedJournal
        expr: max(farview_journal_damaged_segments{job="farview-rule"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "An object of the rulers' journal is damaged or was deleted."
          description: The logs of the rulers name it. Restore it within an hour, or the blocks may lack its results.
          runbook_url: docs/guides/runbooks.md#farviewruledamagedjournal
      - alert: FarviewRuleReloadFailed
        expr: thanos_rule_config_last_reload_successful{job="farview-rule"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} cannot load its rule files."
          description: It uses the previous rules, and would not start again. Its log has the file and the line.
          runbook_url: docs/guides/runbooks.md#farviewrulereloadfailed
