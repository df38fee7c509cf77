# Rules over all clusters of the main tenant.
groups:
  - name: fleet
    rules:
      - record: cluster:http_requests:rate5m
        expr: sum by (cluster) (rate(http_requests_total[5m]))
