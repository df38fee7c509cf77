# An OpenTelemetry Collector that receives OTLP metrics on ports 4317 (gRPC) and 4318 (HTTP) and
# sends them to Varve. It requires the OpenTelemetry Operator. In older Collector versions,
# otlp_http is named otlphttp, and delta_to_cumulative is named deltatocumulative.
#
#   kubectl apply -f charts/varve/examples/opentelemetry-collector.yaml

apiVersion: opentelemetry.io/v1beta1
kind: OpenTelemetryCollector
metadata:
  name: metrics
  namespace: monitoring
spec:
  # Run one replica, because delta_to_cumulative must see all points of a series.
  replicas: 1
  # The Operator's default image does not include delta_to_cumulative.
  image: ghcr.io/open-telemetry/opentelemetry-collector-releases/opentelemetry-collector-k8s:0.167.0
  resources:
    limits: {memory: 512Mi}
  config:
    receivers:
      otlp:
        protocols:
          grpc: {endpoint: "0.0.0.0:4317"}
          http: {endpoint: "0.0.0.0:4318"}
    processors:
      memory_limiter: {check_interval: 1s, limit_percentage: 80, spike_limit_percentage: 20}
      # Varve refuses sums and histograms with delta temporality, so convert them. By default, the
      # processor drops a counter's state after five minutes without data.
      delta_to_cumulative: {max_stale: 24h}
      resource:
        attributes:
          # Use the same value as in the externalLabels of this cluster's Prometheus. Varve turns
          # the attribute into a label if the tenant's otlp.promote_resource_attributes lists it.
          - {key: cluster, value: eu-1, action: upsert}
    exporters:
      otlp_http:
        endpoint: http://varve.monitoring.svc:9009
        sending_queue: {sizer: items, queue_size: 500000, batch: {flush_timeout: 1s}}
    service:
      pipelines:
        metrics:
          receivers: [otlp]
          processors: [memory_limiter, delta_to_cumulative, resource]
          exporters: [otlp_http]
