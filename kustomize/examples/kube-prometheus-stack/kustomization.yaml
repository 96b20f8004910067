# Query services, stores and compactors beside a release "prometheus" of the chart kube-prometheus-stack with values.yaml, in its namespace.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: monitoring
resources:
  - ../../base/query
  - ../../base/compact
  - cluster.yaml
  - service.yaml
components:
  - ../../components/objstore-s3
  - ../../components/monitors
transformers: [../../base/installation]
images:
  - {name: farview, newName: registry.example.com/farview, newTag: 0.2.0}
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --endpoint=dns+sidecar.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
