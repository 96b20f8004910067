# Annotations for a Prometheus server that selects its targets by annotation. Do not use this component together with monitors, because every target
# would be scraped twice.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Service, name: sidecar|query|store|compact|receive}
    patch: |-
      - op: add
        path: /metadata/annotations
        value: {prometheus.io/scrape: "true", prometheus.io/port: "10902", prometheus.io/path: /metrics}
  - target: {kind: Service, name: prometheus}
    patch: |-
      - op: add
        path: /metadata/annotations
        value: {prometheus.io/scrape: "true", prometheus.io/port: "9090", prometheus.io/path: /metrics}
