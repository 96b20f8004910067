# Receivers for remote write and OTLP. The autoscaler sets their number.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - deployment.yaml
  - service.yaml
  - poddisruptionbudget.yaml
  - hpa.yaml
labels:
  - pairs: {app.kubernetes.io/part-of: farview}
    includeTemplates: true
