# Alerts and recording rules for Farview itself, evaluated by the Prometheus pair of the cluster.
# In the repository, each runbook_url is a path from its root. `./justw release` puts the address of the repository before it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: prometheus-rules
    behavior: merge
    files: [farview-alerts.yaml, farview-receive-alerts.yaml, farview-rule-alerts.yaml, farview-rules.yaml]
    options: {disableNameSuffixHash: true}
