# Azure Blob Storage. With workload identity the Secret needs no key: annotate the service accounts in the overlay.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../objstore
patches:
  # Azure's webhook provides tokens only to pods with this label.
  - target: {group: apps, name: prometheus|store|compact|receive|rule}
    patch: |-
      - {op: add, path: /spec/template/metadata/labels/azure.workload.identity~1use, value: "true"}
  - target: {kind: CronJob, name: backup}
    patch: |-
      - {op: add, path: /spec/jobTemplate/spec/template/metadata/labels/azure.workload.identity~1use, value: "true"}
  - target: {kind: Prometheus}
    patch: |-
      apiVersion: monitoring.coreos.com/v1
      kind: Prometheus
      metadata: {name: any}
      spec:
        podMetadata:
          labels: {azure.workload.identity/use: "true"}
