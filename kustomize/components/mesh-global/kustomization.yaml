# Availability objectives of the mesh's services over all clusters. It needs the component rule, and a mesh-* component in the clusters.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: rule-files
    behavior: merge
    files: [mesh-global-rules.yaml]
    options: {disableNameSuffixHash: true}
