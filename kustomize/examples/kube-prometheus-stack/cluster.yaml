apiVersion: v1
kind: ConfigMap
metadata:
  name: cluster-env
data:
  CLUSTER: east
  ZONE: example.com
  CLUSTER_DOMAIN: cluster.local
