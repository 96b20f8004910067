apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: prometheus
  labels: {app.kubernetes.io/part-of: farview}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: prometheus}
  policyTypes: [Ingress]
  # Outgoing traffic is not restricted, because Prometheus scrapes any target and uses the Kubernetes API.
  ingress:
    - from:
        # Any Prometheus may scrape this one: the pair itself, or one in another namespace.
        - podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
          namespaceSelector: {}
      ports:
        - {port: web, protocol: TCP}
        - {port: http, protocol: TCP}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: query}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
      ports:
        - {port: grpc, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: query
  labels: {app.kubernetes.io/part-of: farview}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: query}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {port: http, protocol: TCP}
        - {port: grpc, protocol: TCP}
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        # The DNS pods of OpenShift listen on this port, and policies apply to the port of the pod.
        - {port: 5353, protocol: UDP}
        - {port: 5353, protocol: TCP}
    - ports:
        - {port: 10901, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: store
  labels: {app.kubernetes.io/part-of: farview}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: store}
  policyTypes: [Ingress]
  # Outgoing traffic is not restricted, because the address of the bucket is not known here. Stores call each other to divide the blocks.
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: query}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: store}
      ports:
        - {port: grpc, protocol: TCP}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
          namespaceSelector: {}
      ports:
        - {port: http, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: compact
  labels: {app.kubernetes.io/part-of: farview}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: compact}
  policyTypes: [Ingress]
  # Compactors do not connect to each other. Use kubectl port-forward for the web page.
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
          namespaceSelector: {}
      ports:
        - {port: http, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: receive
  labels: {app.kubernetes.io/part-of: farview}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: receive}
  policyTypes: [Ingress]
  # Senders may be anywhere. Members call each other for new samples.
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: query}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: receive}
      ports:
        - {port: grpc, protocol: TCP}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
          namespaceSelector: {}
      ports:
        - {port: http, protocol: TCP}
    - ports:
        - {port: remote-write, protocol: TCP}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: rule
  labels: {app.kubernetes.io/part-of: farview}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: rule}
  policyTypes: [Ingress]
  # Outgoing traffic is not restricted, because the addresses of the bucket and of Alertmanager are not known here. Members call each other.
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: query}
        - podSelector:
            matchLabels: {app.kubernetes.io/name: rule}
      ports:
        - {port: grpc, protocol: TCP}
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: prometheus}
          namespaceSelector: {}
      ports:
        - {port: http, protocol: TCP}
