apiVersion: monitoring.coreos.com/v1
kind: Prometheus
metadata:
  name: main
spec:
  replicas: 2
  # During an update, the replicas must not lack samples of the same minutes.
  minReadySeconds: 120
  externalLabels:
    cluster: east
  # The replica label. Queries remove it (--query.replica-label).
  replicaExternalLabelName: prometheus_replica
  serviceAccountName: prometheus
  serviceMonitorSelector: {}
  podMonitorSelector: {}
  ruleSelector: {}
  retention: 15d
  thanos:
    image: farview
    # The operator selects the flags of the sidecar by this version of Thanos.
    version: v0.42.4
    objectStorageConfig: {name: objstore, key: objstore.yaml}
    resources:
      requests: {cpu: 100m, memory: 128Mi}
      limits: {memory: 1536Mi}
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 4Gi}
  securityContext:
    runAsNonRoot: true
    runAsUser: 65534
    runAsGroup: 65534
    fsGroup: 65534
    seccompProfile: {type: RuntimeDefault}
  storage:
    volumeClaimTemplate:
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
