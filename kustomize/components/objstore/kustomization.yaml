# The sidecars upload blocks to the bucket, and the stores serve them. The Secret objstore has the configuration of the bucket under the
# key objstore.yaml, in the format of Thanos. Prometheus must not compact blocks before they are uploaded. Use objstore-s3, objstore-gcs or
# objstore-azure, which add the settings of each cloud.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - ../../base/store
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --endpoint=dns+store.$(NAMESPACE).svc.$(CLUSTER_DOMAIN).:10901
  - target: {kind: StatefulSet, name: prometheus}
    patch: |-
      - {op: test, path: /spec/template/spec/containers/0/name, value: sidecar}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --objstore.config-file=/etc/farview/objstore/objstore.yaml}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: objstore, mountPath: /etc/farview/objstore, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: objstore, secret: {secretName: objstore}}
      - {op: test, path: /spec/template/spec/containers/1/name, value: prometheus}
      - {op: add, path: /spec/template/spec/containers/1/args/-, value: --storage.tsdb.min-block-duration=2h}
      - {op: add, path: /spec/template/spec/containers/1/args/-, value: --storage.tsdb.max-block-duration=2h}
      # Prometheus would merge late samples into finished blocks, which would then be uploaded a second time.
      - {op: add, path: /spec/template/spec/containers/1/args/-, value: --no-storage.tsdb.allow-overlapping-compaction}
