# Copies the settings of cluster.yaml into an annotation of the pods. Pods read these settings only at their start, so a change must replace them.
apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: rollout
replacements:
  - source: {kind: ConfigMap, name: cluster-env, fieldPath: data.CLUSTER}
    targets:
      - select: {group: apps}
        fieldPaths: [spec.template.metadata.annotations.farview/settings]
        options: {create: true, delimiter: "/", index: 99}
  - source: {kind: ConfigMap, name: cluster-env, fieldPath: data.ZONE}
    targets:
      - select: {group: apps}
        fieldPaths: [spec.template.metadata.annotations.farview/settings]
        options: {create: true, delimiter: "/", index: 99}
  - source: {kind: ConfigMap, name: cluster-env, fieldPath: data.CLUSTER_DOMAIN}
    targets:
      - select: {group: apps}
        fieldPaths: [spec.template.metadata.annotations.farview/settings]
        options: {create: true, delimiter: "/", index: 99}
