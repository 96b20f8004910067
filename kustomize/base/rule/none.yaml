# Components and overlays add their rule files to this ConfigMap.
groups: []
