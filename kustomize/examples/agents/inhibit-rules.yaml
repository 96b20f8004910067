# For the configuration of Alertmanager. With these rules, an outage gives one notification: FarviewRuleDataMissing. It takes the place of
# critical alerts, so route it like them, for example with --farview.missing-data-label=severity="critical".
# The shipped alerts end up to two minutes after it, so one of them can still be sent after a long outage.
inhibit_rules:
  # If a ruler evaluates the rules of kube-prometheus over pushed samples. These alerts use absent(), so they also begin when the receivers or
  # their bucket are away. FarviewRuleDataMissing reports that outage 13 minutes earlier.
  - source_matchers:
      - alertname = FarviewRuleDataMissing
      - source =~ "receive|bucket"
    target_matchers:
      - alertname =~ "KubeAPIDown|KubeletDown|KubeSchedulerDown|KubeControllerManagerDown|KubeProxyDown"
    # The name in --label of the ruler. Alerts of Prometheus servers lack this label, and are not inhibited.
    equal: [ruler]
  # The shipped alerts on Farview that follow from the outage. If several installations share the Alertmanager, add `equal` with a label that
  # tells them apart.
  - source_matchers: [alertname = FarviewRuleDataMissing]
    target_matchers: [alertname = FarviewSourcesMissing]
  - source_matchers: [alertname = FarviewRuleDataMissing]
    target_matchers: [alertname = FarviewRuleEvaluationsFail, cause = missing_data]
  - source_matchers: [alertname = FarviewRuleDataMissing, source = bucket]
    target_matchers:
      - alertname =~ "FarviewReceiveErrors|FarviewReceiveBehind|FarviewStoreDoesNotSeeTheBucket|FarviewRuleResultsNotStored"
