# The shipped overlay of this cluster, with the scrape jobs and rules for Istio.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../../kustomize/overlays/east
components:
  - ../../../../kustomize/components/mesh-istio
  - ../native-histograms
