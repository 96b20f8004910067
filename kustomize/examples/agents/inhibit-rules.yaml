# For the configuration of Alertmanager, if a ruler evaluates the rules of kube-prometheus over pushed samples. These alerts use absent(), so
# they also begin when the receivers or their bucket are away. FarviewRuleDataMissing reports that outage 13 minutes earlier.
inhibit_rules:
  - source_matchers:
      - alertname = FarviewRuleDataMissing
      - source =~ "receive|bucket"
    target_matchers:
      - alertname =~ "KubeAPIDown|KubeletDown|KubeSchedulerDown|KubeControllerManagerDown|KubeProxyDown"
    # The name in --label of the ruler. Alerts of Prometheus servers lack this label, and are not inhibited.
    equal: [ruler]
