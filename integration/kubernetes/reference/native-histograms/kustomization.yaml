# Prometheus 3.5 scrapes native histograms only with this flag.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet, name: prometheus}
    patch: |-
      - {op: test, path: /spec/template/spec/containers/1/name, value: prometheus}
      - {op: add, path: /spec/template/spec/containers/1/args/-, value: --enable-feature=native-histograms}
