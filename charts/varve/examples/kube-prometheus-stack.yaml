# Values for kube-prometheus-stack: two Prometheus replicas that write to Varve, and a Grafana that
# queries Varve. First install Varve as the release varve in the same namespace, then run:
#
#   helm upgrade --install kube-prometheus-stack kube-prometheus-stack \
#     --repo https://prometheus-community.github.io/helm-charts \
#     -n monitoring -f charts/varve/examples/kube-prometheus-stack.yaml
#
# If you use a release name other than kube-prometheus-stack, set serviceMonitor.labels.release in
# Varve's chart to that name. Otherwise this Prometheus does not scrape Varve.

prometheus:
  prometheusSpec:
    # The Operator adds the label prometheus_replica to each replica. Varve deduplicates their
    # samples.
    replicas: 2
    externalLabels:
      # Use a different name in each Kubernetes cluster that writes to the same Varve.
      cluster: eu-1
    remoteWrite:
      # In other Kubernetes clusters, use the address of Varve's ingress or load balancer.
      - url: http://varve.monitoring.svc:9009/api/v1/write
        sendNativeHistograms: true

grafana:
  sidecar:
    datasources:
      # The sidecar adds the data sources Varve and Varve (hourly) automatically. This URL also
      # points the stack's own data source, and its dashboards, at Varve.
      url: http://varve.monitoring.svc:9009/prometheus
    dashboards:
      # Add a cluster selector to the stack's dashboards.
      multicluster:
        global:
          enabled: true
