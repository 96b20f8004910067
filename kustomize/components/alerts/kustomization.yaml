# Alerts and recording rules for Farview itself, evaluated by the Prometheus pair of the cluster.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: prometheus-rules
    behavior: merge
    files: [farview-alerts.yaml, farview-receive-alerts.yaml, farview-rule-alerts.yaml, farview-rules.yaml]
    options: {disableNameSuffixHash: true}
