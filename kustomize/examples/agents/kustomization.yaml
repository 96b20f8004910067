# A cluster with only a pair of Prometheus agents. They push to a cluster with the components receive and mtls.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: monitoring
resources:
  - ../../base/prometheus
  - cluster.yaml
transformers: [../../base/installation]
components:
  - ../../components/scrape-pods
configMapGenerator:
  - {name: prometheus-config, behavior: replace, files: [prometheus.yaml], options: {disableNameSuffixHash: true}}
patches:
  - target: {kind: StatefulSet, name: prometheus}
    patch: |-
      - op: replace
        path: /spec/template/spec/containers/0/args
        value:
          - --agent
          - --config.file=/etc/prometheus/config/prometheus.yaml
          - --storage.agent.path=/prometheus
          - --enable-feature=auto-reload-config
          - --web.listen-address=:9090
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /etc/farview/tls, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: farview-tls}}
