# Three Varve pods with an S3 bucket. Set your own image, bucket and region, create a Secret with
# the bucket's credentials, and install the chart:
#
#   kubectl -n monitoring create secret generic varve-bucket \
#     --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
#   helm upgrade --install varve charts/varve -n monitoring -f charts/varve/examples/varve.yaml

image:
  repository: registry.example.org/varve

bucket:
  url: s3://metrics/varve
  # Remove this if the service account grants access to the bucket (serviceAccount.annotations).
  existingSecret: varve-bucket

config:
  bucket:
    client:
      options:
        aws_region: eu-central-1

limits:
  defaults:
    retention: 1y
    # New series over this limit are refused. Without a limit, a cardinality spike can exhaust the
    # pods' memory. See docs/operations/sizing.md.
    max_series: 1000000
    # A limit for each cluster, so that a spike in one cluster cannot lock out the others. Keep
    # max_series above the expected total plus this limit. Senders without a cluster label share one
    # such limit.
    series_groups:
      - {by: [cluster], max_series: 500000}
    # Turn the cluster attribute from opentelemetry-collector.yaml into a label on every series.
    otlp:
      promote_resource_attributes: [cluster]

resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}

volume:
  size: 100Gi

serviceMonitor:
  labels:
    # The release name of the kube-prometheus-stack whose Prometheus should scrape Varve.
    release: kube-prometheus-stack
