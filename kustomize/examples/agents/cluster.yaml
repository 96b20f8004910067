apiVersion: v1
kind: ConfigMap
metadata:
  name: cluster-env
data:
  CLUSTER: edge
  ZONE: example.com
  CLUSTER_DOMAIN: cluster.local
