# Appends the namespace to the names of cluster-wide objects, so that each installation in a cluster has its own.
apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: names
replacements:
  - source: {kind: ConfigMap, name: cluster-env, fieldPath: metadata.namespace}
    targets:
      - select: {kind: ClusterRole, name: farview-prometheus}
        fieldPaths: [metadata.name]
        options: {delimiter: "-", index: 99}
      - select: {kind: ClusterRoleBinding, name: farview-prometheus}
        fieldPaths: [roleRef.name, metadata.name]
        options: {delimiter: "-", index: 99}
