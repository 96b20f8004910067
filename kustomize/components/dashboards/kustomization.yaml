# Grafana dashboards as ConfigMaps with the label grafana_dashboard, which Grafana's sidecar container and the charts of the Prometheus
# Operator look for. The mesh-* dashboards need the recording rules of the mesh components.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: dashboard-farview-compact
    files: [farview-compact.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-farview-overview
    files: [farview-overview.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-farview-query
    files: [farview-query.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-farview-receive
    files: [farview-receive.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-farview-rule
    files: [farview-rule.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-farview-sidecar
    files: [farview-sidecar.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-farview-store
    files: [farview-store.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-mesh-control-plane
    files: [mesh-control-plane.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-mesh-global
    files: [mesh-global.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-mesh-service
    files: [mesh-service.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
  - name: dashboard-mesh-workload
    files: [mesh-workload.json]
    options: {labels: {grafana_dashboard: "1"}, disableNameSuffixHash: true}
