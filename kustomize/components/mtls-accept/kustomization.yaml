# The first step of adding TLS to a running installation: services accept calls with and without TLS, and call each other without it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../mtls
patches:
  - target: {group: apps, name: query|prometheus|store|receive|rule}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --farview.tls-rollout=accept}
