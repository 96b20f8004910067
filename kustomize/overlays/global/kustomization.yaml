# A query service and rulers over the query services of all clusters. Add an --endpoint for each cluster.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# A namespace of its own, so that it can run in one of these clusters.
namespace: monitoring-global
resources:
  - ../../base/query
  - ../../base/compact
  - cluster.yaml
transformers: [../../base/installation]
images:
  - {name: farview, newName: registry.example.com/farview, newTag: 0.2.0}
components:
  - ../../components/rule
  - ../../components/mesh-global
  - ../../components/objstore-s3
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--endpoint=dns+query.east.$(ZONE).:10901"}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--endpoint=dns+query.west.$(ZONE).:10901"}
