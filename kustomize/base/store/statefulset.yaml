apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: store
  labels:
    app.kubernetes.io/name: store
spec:
  serviceName: store
  replicas: 2
  # Clients look up the addresses by DNS. They must find the new pod before the next one is replaced.
  minReadySeconds: 30
  # After an outage all replicas start at the same time. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: store
  template:
    metadata:
      labels:
        app.kubernetes.io/name: store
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
                    app.kubernetes.io/name: store
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: store
      containers:
        - name: store
          image: farview
          args:
            - store
            - --grpc-address=:10901
            - --http-address=:10902
            - --data-dir=/data
            - --objstore.config-file=/etc/farview/objstore/objstore.yaml
            # The stores behind the headless service divide the blocks, and two of them serve each block.
            - --store.shards=auto
            - --store.replicas=2
            - --farview.store-service=dns+store.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
            - --farview.store-name=$(POD_NAME)
            - --chunk-pool-size=1GiB
            - --index-cache-size=256MiB
            - --store.index-header-memory=256MiB
            - --farview.drain-delay=30s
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
            requests: {cpu: 200m, memory: 512Mi}
            limits: {memory: 2560Mi}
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
    # Caches meta.json files and index headers. If it is lost, they are read from the bucket again.
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
