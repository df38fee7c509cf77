global:
  # The scrape interval of the provisioned Grafana data source.
  scrape_interval: 30s
  external_labels:
    cluster: compose

# Alerts about Varve itself.
rule_files: [alerts.yaml]

scrape_configs:
  - job_name: node
    static_configs:
      - targets: ["node-exporter:9100"]
  - job_name: prometheus
    static_configs:
      - targets: ["prometheus:9090"]
  - job_name: varve
    static_configs:
      - targets: ["varve:9009"]

remote_write:
  - url: http://varve:9009/api/v1/write
    send_native_histograms: true
