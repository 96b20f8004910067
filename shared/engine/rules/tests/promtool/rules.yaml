groups:
  - name: second
    rules:
      - record: b
        expr: a * 2
      - alert: Down
        expr: up == 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: |
            {{ $labels.job }} is down
      - alert: Slow
        expr: latency
        annotations:
          text: '{{ $value }} {{ $value.Count }} {{ .Value.Sum | humanize }}'
  - name: first
    limit: 2
    rules:
      - record: a
        expr: x
      - record: sum:latency
        expr: sum(latency)
      - record: same
        expr: same_series
        labels: {job: one}
      - alert: Same
        expr: same_alerts
        labels: {job: one}
      - alert: Many
        expr: many
