# Accepts remote write and OTLP at the Service receive-write. List it before one of the components objstore-*, whose stores serve its blocks.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - ../../base/receive
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --endpoint=dns+receive.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
