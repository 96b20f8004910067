# A cluster whose Prometheus pair is managed by the Prometheus Operator, which adds the sidecar to its pods (spec.thanos.image).
# The Services find these pods by the same labels and port names as in other clusters.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: monitoring
resources:
  - ../../base/cluster
  - ../../base/compact
  - cluster.yaml
  - prometheus.yaml
components:
  - ../../components/objstore-s3
  - ../../components/monitors
transformers: [../../base/installation]
images:
  - {name: farview, newName: registry.example.com/farview, newTag: 0.2.0}
configurations: [images.yaml]
patches:
  # The operator creates these objects from prometheus.yaml.
  - patch: |-
      {$patch: delete, apiVersion: apps/v1, kind: StatefulSet, metadata: {name: prometheus}}
  - patch: |-
      {$patch: delete, apiVersion: v1, kind: ConfigMap, metadata: {name: prometheus-config}}
  - patch: |-
      {$patch: delete, apiVersion: v1, kind: ConfigMap, metadata: {name: prometheus-scrape}}
  - patch: |-
      {$patch: delete, apiVersion: v1, kind: ConfigMap, metadata: {name: prometheus-rules}}
