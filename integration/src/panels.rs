//! The queries of a dashboard over the reference workload, for tests that compare two ways to an answer.

/// Traffic, errors, latency from both kinds of histograms, and the usage of containers.
pub const PANELS: [&str; 7] = [
    "sum by (source_workload) (rate(istio_requests_total[5m]))",
    "sum by (app) (rate(istio_requests_total{response_code=~'5..'}[5m])) / sum by (app) (rate(istio_requests_total[5m]))",
    "histogram_quantile(0.99, sum by (destination_service, le) (rate(istio_request_duration_milliseconds_bucket[5m])))",
    "histogram_quantile(0.99, sum by (destination_service) (rate(istio_request_duration_milliseconds[5m])))",
    "sum without (pod, instance) (increase(istio_requests_total[10m]))",
    "sum by (namespace) (container_memory_working_set_bytes)",
    "topk(2, sum by (pod) (rate(container_cpu_usage_seconds_total[5m])))",
];
