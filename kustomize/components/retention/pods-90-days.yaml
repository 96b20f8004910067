# For --retention.config-file of the compactor. The series of pods expire after 90 days. Their totals stay in roll-ups, and all other series
# stay as long as the flags --retention.resolution-* say: by default forever. The first entry that matches a series decides.

# These metrics are about servers, volumes, probes and the objects of Kubernetes. Their label `pod` only names the exporter.
# Add the metrics of your own exporters here.
- series: '{__name__=~"(instance[:_]|kube_|kubelet_|machine_|node[:_]|probe_|pv_|windows_).*", __name__!~".*_pod_.*|windows_container_.*"}'

- {series: '{pod!=""}', raw: 90d, 5m: 90d, 1h: 90d}
- {series: '{pod_name!=""}', raw: 90d, 5m: 90d, 1h: 90d}
- {series: '{kubernetes_pod_name!=""}', raw: 90d, 5m: 90d, 1h: 90d}
