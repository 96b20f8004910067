apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: monitoring
resources:
  - ../../base/cluster
  # Compacts the bucket, and needs a component objstore-*. Stop Thanos' compactor first.
  - ../../base/compact
  - cluster.yaml
transformers: [../../base/installation]
images:
  - {name: farview, newName: registry.example.com/farview, newTag: 0.2.0}
components:
  # Historical data in a bucket. The Secret objstore contains the configuration of the bucket.
  - ../../components/objstore-s3
  - ../../components/scrape-pods
  - ../../components/alerts
  - ../../components/loadbalancer
  - ../../components/external-dns
  - ../../components/networkpolicy
