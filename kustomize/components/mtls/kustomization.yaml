# Mutual TLS between all services, with the Secret farview-tls (tls.crt, tls.key, ca.crt), as cert-manager creates it.
# Services reload the certificates when they change.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: Deployment, name: query}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-cert=/etc/farview/tls/tls.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-key=/etc/farview/tls/tls.key}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-client-ca=/etc/farview/tls/ca.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-client-tls-secure}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-client-tls-cert=/etc/farview/tls/tls.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-client-tls-key=/etc/farview/tls/tls.key}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-client-tls-ca=/etc/farview/tls/ca.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-client-server-name=farview}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts
        value: [{name: tls, mountPath: /etc/farview/tls, readOnly: true}]
      - op: add
        path: /spec/template/spec/volumes
        value: [{name: tls, secret: {secretName: farview-tls}}]
  - target: {kind: StatefulSet, name: prometheus}
    patch: |-
      # The sidecar is the pod's first container.
      - {op: test, path: /spec/template/spec/containers/0/name, value: sidecar}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-cert=/etc/farview/tls/tls.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-key=/etc/farview/tls/tls.key}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-client-ca=/etc/farview/tls/ca.crt}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /etc/farview/tls, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: farview-tls}}
  # Stores, receivers and rulers exist if their components come before this one in the overlay.
  - target: {group: apps, name: store|receive|rule}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-cert=/etc/farview/tls/tls.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-key=/etc/farview/tls/tls.key}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-server-tls-client-ca=/etc/farview/tls/ca.crt}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: tls, mountPath: /etc/farview/tls, readOnly: true}
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: tls, secret: {secretName: farview-tls}}
  - target: {kind: Deployment, name: receive}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --remote-write.server-tls-cert=/etc/farview/tls/tls.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --remote-write.server-tls-key=/etc/farview/tls/tls.key}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --remote-write.server-tls-client-ca=/etc/farview/tls/ca.crt}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --remote-write.client-server-name=farview}
  - target: {kind: Deployment, name: rule}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --grpc-client-server-name=farview}
  # With TLS, these ports do not use unencrypted HTTP/2 (h2c).
  - target: {kind: Service, name: sidecar|query-grpc|query-global|store|receive|rule}
    patch: |-
      - {op: remove, path: /spec/ports/0/appProtocol}
