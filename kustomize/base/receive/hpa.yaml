apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: receive
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: receive}
  minReplicas: 3
  maxReplicas: 10
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: AverageValue, averageValue: 700m}
    # With the limit of 4Gi, a member refuses new series from 1.6Gi.
    - type: Resource
      resource:
        name: memory
        target: {type: AverageValue, averageValue: 1400Mi}
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 1800
      # Two members hold each series, so only one may leave at a time.
      policies: [{type: Pods, value: 1, periodSeconds: 300}]
