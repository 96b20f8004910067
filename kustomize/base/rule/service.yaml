apiVersion: v1
kind: Service
metadata:
  name: rule
  labels:
    app.kubernetes.io/name: rule
spec:
  clusterIP: None
  # Query services must know the address of a member that is not ready, to report the missing data.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: rule
  ports:
    - name: grpc
      port: 10901
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
    - name: http
      port: 10902
      targetPort: http
