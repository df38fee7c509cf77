# Rules from values, from a ConfigMap and from PrometheusRule objects
# (docs/operations/kubernetes-rules.md). Apply this file after varve.yaml:
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-rules.yaml

rules:
  files:
    fleet:
      groups:
        - name: targets
          rules:
            - alert: ManyTargetsDown
              expr: avg by (job) (up) < 0.5
              for: 10m
              annotations:
                summary: "Most targets of {{ $labels.job }} are down."
  configMaps:
    - {name: team-a-rules, tenant: team-a}
  prometheusRules:
    - selector:
        matchLabels: {evaluated-by: varve}
      forEach: cluster

config:
  ruler:
    alerting:
      alertmanagers:
        - dns_sd_configs:
            - names: [_http-web._tcp.alertmanager-operated.monitoring.svc.cluster.local]
