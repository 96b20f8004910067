# Changes that need the namespace and the settings of an overlay. Overlays list this folder under transformers, which run last.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - names.yaml
  - rollout.yaml
