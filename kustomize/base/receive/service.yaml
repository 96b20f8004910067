apiVersion: v1
kind: Service
metadata:
  name: receive
  labels:
    app.kubernetes.io/name: receive
spec:
  clusterIP: None
  # Query services must know the address of a member that is not ready, to report the missing data.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: receive
  ports:
    - name: grpc
      port: 10901
      targetPort: grpc
      appProtocol: kubernetes.io/h2c
    - name: http
      port: 10902
      targetPort: http
---
apiVersion: v1
kind: Service
metadata:
  name: receive-write
  labels:
    app.kubernetes.io/name: receive
spec:
  selector:
    app.kubernetes.io/name: receive
  ports:
    - name: remote-write
      port: 19291
      targetPort: remote-write
