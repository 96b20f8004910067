# Add these values to those of an installation of the Thanos community's Helm chart. The containers keep their arguments.
global:
  image:
    registry: registry.example.com
    repository: farview
    tag: 0.2.0
