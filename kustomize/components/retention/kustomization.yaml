# Keeps the series of pods for 90 days, and their totals and all other series forever. The overlay must have the compactor.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: retention
    files: [retention.yaml=pods-90-days.yaml]
patches:
  - target: {kind: StatefulSet, name: compact}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --retention.config-file=/etc/farview/retention/retention.yaml}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: retention, mountPath: /etc/farview/retention, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: retention, configMap: {name: retention}}
