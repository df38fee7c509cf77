# Grafana data sources. Mount this file in /etc/grafana/provisioning/datasources. See
# docs/query/grafana.md for when to use each one.
apiVersion: 1
datasources:
  - name: Varve
    type: prometheus
    uid: varve
    url: http://varve:9009/prometheus
    jsonData: {httpMethod: POST, prometheusType: Prometheus, timeInterval: 30s}
  - name: Varve (hourly)
    type: prometheus
    uid: varve-1h
    url: http://varve:9009/prometheus
    jsonData: {httpMethod: POST, prometheusType: Prometheus, timeInterval: 1h}
