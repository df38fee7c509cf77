# Values for the single-binary tempo chart. Tempo generates service graphs and span metrics (rate,
# errors, duration) from traces and writes them to Varve.
#
#   helm upgrade --install tempo tempo --repo https://grafana-community.github.io/helm-charts \
#     -n monitoring -f charts/varve/examples/tempo.yaml
#
# To enable Grafana's service graph, set serviceMap.datasourceUid: varve in the Tempo data source.

tempo:
  metricsGenerator:
    enabled: true
    registry:
      external_labels:
        # Use the same value as in the externalLabels of this cluster's Prometheus.
        cluster: eu-1
    storage:
      remote_write:
        - url: http://varve.monitoring.svc:9009/api/v1/write
          send_exemplars: true
  overrides:
    defaults:
      metrics_generator:
        processors: [service-graphs, span-metrics]
