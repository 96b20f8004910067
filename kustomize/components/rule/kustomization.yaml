# Evaluates the rules in the ConfigMap rule-files. List it before one of the components objstore-*, whose stores serve its blocks.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - ../../base/rule
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --endpoint=dns+rule.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
