# Copies the bucket to a second one each night. The Secret objstore-backup has the configuration of that bucket under the key objstore.yaml.
# List this component before objstore-*.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - cronjob.yaml
