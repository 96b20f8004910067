apiVersion: apps/v1
kind: Deployment
metadata:
  name: rule
  labels:
    app.kubernetes.io/name: rule
spec:
  replicas: 2
  # A new member must have the recent results before the next one is removed.
  minReadySeconds: 120
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels:
      app.kubernetes.io/name: rule
  template:
    metadata:
      labels:
        app.kubernetes.io/name: rule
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
              app.kubernetes.io/name: rule
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: rule
          image: farview
          args:
            - rule
            - --grpc-address=:10901
            - --http-address=:10902
            - --rule-file=/etc/farview/rules/*.yaml
            # The headless Service has the address of each pod, so a failed query can go to another one.
            - --query=dns+query-grpc.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10902
            - --alertmanagers.url=dns+http://alertmanager.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:9093
            - --rule-concurrent-evaluation=4
            - --data-dir=/data
            - --objstore.config-file=/etc/farview/objstore/objstore.yaml
            # Distinguishes these blocks from those of other rulers. The label cluster is left to the results.
            - --label=ruler="$(CLUSTER)"
            - --farview.rule-journal=rule-$(CLUSTER)
            - --farview.rule-service=dns+rule.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
            - --farview.rule-name=$(POD_NAME)
            - --farview.drain-delay=30s
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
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
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 2Gi}
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: objstore, mountPath: /etc/farview/objstore, readOnly: true}
            - {name: rules, mountPath: /etc/farview/rules, readOnly: true}
      volumes:
        # Blocks are built here before their upload. All results and the state of the alerts are in the bucket.
        - name: data
          emptyDir: {}
        - name: objstore
          secret: {secretName: objstore}
        - name: rules
          configMap: {name: rule-files}
