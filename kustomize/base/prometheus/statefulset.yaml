apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: prometheus
  labels:
    app.kubernetes.io/name: prometheus
spec:
  serviceName: prometheus
  replicas: 2
  # The new pod must have scraped for a while before the next one is replaced, so that the replicas do not lack samples of the same minutes.
  minReadySeconds: 120
  # After an outage all replicas start at the same time. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: prometheus
  template:
    metadata:
      labels:
        app.kubernetes.io/name: prometheus
      annotations:
        kubectl.kubernetes.io/default-container: prometheus
    spec:
      serviceAccountName: prometheus
      terminationGracePeriodSeconds: 600
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: prometheus
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: prometheus
      containers:
        - name: prometheus
          image: quay.io/prometheus/prometheus:v3.5.0
          args:
            - --config.file=/etc/prometheus/config/prometheus.yaml
            - --storage.tsdb.path=/prometheus
            - --storage.tsdb.retention.time=15d
            - --web.enable-lifecycle
            - --web.listen-address=:9090
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
          envFrom:
            - configMapRef: {name: cluster-env}
          ports:
            - {name: web, containerPort: 9090}
          startupProbe:
            httpGet: {path: /-/ready, port: web}
            periodSeconds: 15
            # Replaying a large write-ahead log takes long.
            failureThreshold: 80
          livenessProbe:
            httpGet: {path: /-/healthy, port: web}
            periodSeconds: 15
            failureThreshold: 4
          readinessProbe:
            httpGet: {path: /-/ready, port: web}
            periodSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 2Gi}
            limits: {memory: 4Gi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /prometheus}
            - {name: config, mountPath: /etc/prometheus/config, readOnly: true}
            - {name: scrape, mountPath: /etc/prometheus/scrape, readOnly: true}
            - {name: rules, mountPath: /etc/prometheus/rules, readOnly: true}
      volumes:
        - name: config
          configMap: {name: prometheus-config}
        - name: scrape
          configMap: {name: prometheus-scrape}
        - name: rules
          configMap: {name: prometheus-rules}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 50Gi
