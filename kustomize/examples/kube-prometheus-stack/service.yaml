# The Service of the chart leaves out a pod that is not ready. A query service that starts then would not know that a replica is missing.
apiVersion: v1
kind: Service
metadata:
  name: sidecar
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: prometheus
    operator.prometheus.io/name: prometheus-kube-prometheus-prometheus
  ports:
    - name: grpc
      port: 10901
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
