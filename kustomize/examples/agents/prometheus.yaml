global:
  scrape_interval: 15s
  external_labels:
    cluster: ${CLUSTER}
    prometheus_replica: ${POD_NAME}
scrape_config_files: [/etc/prometheus/scrape/*.yaml]
remote_write:
  - url: https://receive.east.example.com:19291/api/v1/receive
    send_native_histograms: true
    tls_config:
      server_name: farview
      ca_file: /etc/farview/tls/ca.crt
      cert_file: /etc/farview/tls/tls.crt
      key_file: /etc/farview/tls/tls.key
