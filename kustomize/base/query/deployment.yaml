apiVersion: apps/v1
kind: Deployment
metadata:
  name: query
  labels:
    app.kubernetes.io/name: query
spec:
  replicas: 2
  # Clients look up the addresses by DNS. They must find the new pod before the next one is replaced.
  minReadySeconds: 30
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: query
  template:
    metadata:
      labels:
        app.kubernetes.io/name: query
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 180
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: query
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: query
          image: farview
          args:
            - query
            - --grpc-address=:10901
            - --http-address=:10902
            - --query.replica-label=prometheus_replica
            # Graphs with steps of 25 minutes or more read downsampled data.
            - --query.auto-downsampling
            # A new pod asks the others which data they expect.
            - --farview.query-service=dns+query-grpc.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
            - --query.max-query-bytes=1GiB
            - --query.max-total-bytes=3GiB
            - --farview.drain-delay=30s
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          envFrom:
            - configMapRef: {name: cluster-env}
          ports:
            - {name: grpc, containerPort: 10901}
            - {name: http, containerPort: 10902}
          livenessProbe:
            httpGet: {path: /-/healthy, port: http}
            periodSeconds: 30
            failureThreshold: 4
          readinessProbe:
            httpGet: {path: /-/ready, port: http}
            # A member that has stepped aside leaves the Services within 15 s.
            periodSeconds: 5
            timeoutSeconds: 4
            failureThreshold: 3
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 4Gi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
