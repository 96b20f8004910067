groups:
  - name: farview-receive
    rules:
      - alert: FarviewReceiveDown
        expr: up{job="farview-receive"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The receiver {{ $labels.pod }} is down."
          description: The other members take its requests and serve its series.
          runbook_url: docs/guides/runbooks.md#farviewreceivedown
      - alert: FarviewReceiveErrors
        # The last condition ends it with the errors. It could otherwise begin minutes after an outage.
        expr: |
          sum(rate(http_requests_total{job="farview-receive", handler=~"receive|otlp", code=~"5.."}[5m]))
            /
          sum(rate(http_requests_total{job="farview-receive", handler=~"receive|otlp"}[5m]))
            > 0.05
          unless sum(rate(http_requests_total{job="farview-receive", handler=~"receive|otlp", code=~"5.."}[2m])) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to the receivers fail."
          description: The bucket fails or the memory is full; the logs of the senders have the reason. Prometheus keeps its samples for about two hours.
          runbook_url: docs/guides/runbooks.md#farviewreceiveerrors
      - alert: FarviewReceiveRefuses
        expr: sum by (code) (rate(http_requests_total{job="farview-receive", handler=~"receive|otlp", code=~"413|415|429"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The receivers refuse requests with the status {{ $labels.code }}."
          description: Senders usually drop these samples. Their logs name the limit or the header.
          runbook_url: docs/guides/runbooks.md#farviewreceiverefuses
      - alert: FarviewReceiveRejectsSamples
        expr: sum by (code) (rate(farview_receive_rejected_samples_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The receivers reject samples with the status {{ $labels.code }}."
          description: The samples are invalid (400), or too old or too new (409). The logs of the senders name the series.
          runbook_url: docs/guides/runbooks.md#farviewreceiverejectssamples
      - alert: FarviewReceiveBehind
        expr: |
          timestamp(farview_journal_complete_until_timestamp_seconds{job!="farview-rule"})
            - farview_journal_complete_until_timestamp_seconds{job!="farview-rule"} > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} does not read new samples."
          description: If the other owners of its series are behind too, answers have a warning. Check the bucket and the CPU of the pod.
          runbook_url: docs/guides/runbooks.md#farviewreceivebehind
      - alert: FarviewReceiveNoBlocks
        expr: max(farview_journal_cut_wait_seconds{job!="farview-rule"}) > 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The receivers have not been able to write blocks for an hour."
          description: The samples are safe in the journal, but the memory of the receivers grows. Their logs have the reason.
          runbook_url: docs/guides/runbooks.md#farviewreceivenoblocks
      - alert: FarviewReceiveDamagedJournal
        expr: max(farview_journal_damaged_segments{job!="farview-rule"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "An object of the journal is damaged or was deleted."
          description: The logs of the receivers name it. Restore it within an hour, or the blocks may lack its samples.
          runbook_url: docs/guides/runbooks.md#farviewreceivedamagedjournal
      - alert: FarviewReceiveLateBacklog
        expr: time() - max(farview_receive_last_late_backlog_timestamp_seconds > 0) < 1800
        labels: {severity: warning}
        annotations:
          summary: "Samples have arrived after rules had gone on without them."
          description: Recorded series lack them, and alerts may have missed an incident. The doctor names the sender and the times.
          runbook_url: docs/guides/runbooks.md#farviewreceivelatebacklog
      - alert: FarviewReceiveReloadFailed
        expr: thanos_receive_config_last_reload_successful == 0 or farview_receive_limits_last_reload_successful == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.pod }} cannot load its hashrings or limits."
          description: It uses the previous ones, and would not start again. Its log has the reason.
          runbook_url: docs/guides/runbooks.md#farviewreceivereloadfailed
