apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: query
  labels: {app.kubernetes.io/part-of: farview}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: query}
  minReplicas: 2
  maxReplicas: 10
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: AverageValue, averageValue: 350m}
  behavior:
    scaleDown: {stabilizationWindowSeconds: 600}
