# Two rulers, which divide the groups of rules. Each one takes over if the other one fails.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
  - service.yaml
  - poddisruptionbudget.yaml
labels:
  - pairs: {app.kubernetes.io/part-of: farview}
    includeTemplates: true
configMapGenerator:
  # The name has no hash suffix, so that a change does not restart the pods. The rulers load changed files.
  - name: rule-files
    files: [none.yaml]
    options: {disableNameSuffixHash: true}
