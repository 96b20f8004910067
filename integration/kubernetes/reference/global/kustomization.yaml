# The shipped global overlay, with the third cluster and further rules.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../kustomize/overlays/global
configMapGenerator:
  - {name: rule-files, behavior: merge, files: [rules.yaml], options: {disableNameSuffixHash: true}}
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: "--endpoint=dns+query.edge.$(ZONE).:10901"}
