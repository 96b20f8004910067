apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: prometheus
spec:
  template:
    spec:
      containers:
        - name: sidecar
          image: farview
          args:
            - sidecar
            - --grpc-address=:10901
            - --http-address=:10902
            - --prometheus.url=http://localhost:9090
            - --tsdb.path=/prometheus
            - --reloader.config-file=/etc/prometheus/config/prometheus.yaml
            - --reloader.rule-dir=/etc/prometheus/rules
            - --reloader.rule-dir=/etc/prometheus/scrape
            - --farview.sidecar-service=dns+sidecar.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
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
            periodSeconds: 5
            failureThreshold: 20
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1536Mi}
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
        - name: prometheus
          # Prometheus scrapes and answers until the sidecar has drained. The action sleep would need Kubernetes 1.30.
          lifecycle:
            preStop:
              exec: {command: [sleep, "35"]}
