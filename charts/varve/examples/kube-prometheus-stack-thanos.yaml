# Values for kube-prometheus-stack: Prometheus servers that write to Varve while their Thanos
# sidecars keep running. Use your existing values for externalLabels and thanos. Do not change the
# labels, because Thanos identifies blocks by them. First install Varve as the release varve in the
# same namespace, then run:
#
#   helm upgrade --install kube-prometheus-stack kube-prometheus-stack \
#     --repo https://prometheus-community.github.io/helm-charts \
#     -n monitoring -f charts/varve/examples/kube-prometheus-stack-thanos.yaml
#
# See docs/operations/migration.md for the next steps.

prometheus:
  prometheusSpec:
    # The Operator adds the label prometheus_replica to each replica. Varve deduplicates their
    # samples.
    replicas: 2
    externalLabels:
      # Use a different name in each Kubernetes cluster that writes to the same Varve.
      cluster: eu-1
    thanos:
      objectStorageConfig:
        existingSecret:
          name: thanos-objstore
          key: objstore.yml
    remoteWrite:
      - url: http://varve.monitoring.svc:9009/api/v1/write
        sendNativeHistograms: true

# Existing dashboards keep their data source. Grafana's sidecar adds Varve's data sources.
