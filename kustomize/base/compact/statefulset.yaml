apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: compact
  labels:
    app.kubernetes.io/name: compact
spec:
  serviceName: compact
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: compact
  template:
    metadata:
      labels:
        app.kubernetes.io/name: compact
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 180
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: compact
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: compact
      containers:
        - name: compact
          image: farview
          args:
            - compact
            - --wait
            - --http-address=:10902
            - --data-dir=/data
            - --objstore.config-file=/etc/farview/objstore/objstore.yaml
            - --farview.compact-service=dns+compact.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10902
            - --farview.compact-name=$(POD_NAME)
            # One job for compaction and one for downsampling, with this much memory each.
            - --farview.compact-memory=256MiB
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # The allocator returns unused memory to the system immediately, and not only after a few seconds.
            - name: MIMALLOC_PURGE_DELAY
              value: "0"
          envFrom:
            - configMapRef: {name: cluster-env}
          ports:
            - {name: http, containerPort: 10902}
          livenessProbe:
            httpGet: {path: /-/healthy, port: http}
            periodSeconds: 30
            failureThreshold: 4
          readinessProbe:
            httpGet: {path: /-/ready, port: http}
            periodSeconds: 5
            failureThreshold: 20
          resources:
            requests: {cpu: 200m, memory: 512Mi}
            limits: {memory: 1Gi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: objstore, mountPath: /etc/farview/objstore, readOnly: true}
      volumes:
        - name: objstore
          secret: {secretName: objstore}
  volumeClaimTemplates:
    # Contains a cache of meta.json files, and data that does not fit into memory. The volume may be lost.
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
