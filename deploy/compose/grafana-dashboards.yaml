# Loads the dashboards that compose.yaml mounts into Grafana.
apiVersion: 1
providers:
  - name: Varve
    type: file
    options:
      path: /etc/grafana/dashboards
