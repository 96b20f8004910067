apiVersion: apps/v1
kind: Deployment
metadata:
  name: receive
  labels:
    app.kubernetes.io/name: receive
spec:
  # The other members must have taken over the series of a removed pod before the next one is removed.
  minReadySeconds: 120
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: receive
  template:
    metadata:
      labels:
        app.kubernetes.io/name: receive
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
              app.kubernetes.io/name: receive
          matchLabelKeys: [pod-template-hash]
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: receive
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: receive
          image: farview
          args:
            - receive
            - --grpc-address=:10901
            - --http-address=:10902
            - --remote-write.address=:19291
            - --tsdb.path=/data
            - --objstore.config-file=/etc/farview/objstore/objstore.yaml
            # Distinguishes these blocks from those of other receivers. The label cluster is left to the senders.
            - --label=receive="$(CLUSTER)"
            - --farview.journal-name=$(CLUSTER)
            - --farview.receive-service=dns+receive.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
            - --farview.receive-name=$(POD_NAME)
            - --farview.receive-zone=$(NODE_ZONE)
            # Half of the memory limit.
            - --farview.journal-memory=2GiB
            - --farview.drain-delay=30s
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Empty unless the cluster copies this label from nodes to pods (feature gate PodTopologyLabelsAdmission).
            - name: NODE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          envFrom:
            - configMapRef: {name: cluster-env}
          ports:
            - {name: grpc, containerPort: 10901}
            - {name: http, containerPort: 10902}
            - {name: remote-write, containerPort: 19291}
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
            requests: {cpu: 250m, memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: objstore, mountPath: /etc/farview/objstore, readOnly: true}
      volumes:
        # Blocks are built here before their upload. All samples are in the bucket.
        - name: data
          emptyDir: {}
        - name: objstore
          secret: {secretName: objstore}
