# helm upgrade --install prometheus prometheus-community/kube-prometheus-stack --namespace monitoring --values values.yaml
prometheus:
  # The Service and the ServiceMonitor for the metrics of the sidecars.
  thanosService: {enabled: true}
  thanosServiceMonitor: {enabled: true}
  prometheusSpec:
    replicas: 2
    minReadySeconds: 120
    externalLabels: {cluster: east}
    # Also scrape the ServiceMonitors of Farview.
    serviceMonitorSelectorNilUsesHelmValues: false
    thanos:
      image: registry.example.com/farview:0.2.0
      # The operator selects the flags of the sidecar by this version of Thanos.
      version: v0.42.4
      objectStorageConfig:
        existingSecret: {name: objstore, key: objstore.yaml}
grafana:
  sidecar:
    datasources: {url: "http://query.monitoring:10902"}
