# A cluster without Prometheus servers. Agents push its samples to three receivers.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: monitoring
resources:
  - ../../../../kustomize/base/query
  - ../../../../kustomize/base/compact
transformers: [../../../../kustomize/base/installation]
configMapGenerator:
  - name: cluster-env
    literals: [CLUSTER=edge, ZONE=example.com, CLUSTER_DOMAIN=cluster.local]
    options: {disableNameSuffixHash: true}
components:
  - ../../../../kustomize/components/receive
  - ../../../../kustomize/components/objstore-s3
  - ../../../../kustomize/components/loadbalancer
  - ../../../../kustomize/components/external-dns
