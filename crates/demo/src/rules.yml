# The short interval and the zero offset make the first alert fire right after startup.
groups:
  - name: shop
    interval: 2s
    query_offset: 0s
    rules:
      - record: job:http_errors:ratio_rate5m
        expr: |
          sum by (cluster, prometheus, job) (rate(http_requests_total{code="500"}[5m]))
          / sum by (cluster, prometheus, job) (rate(http_requests_total[5m]))
      - alert: HighErrorRate
        expr: job:http_errors:ratio_rate5m > 0.05
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.job }} requests in {{ $labels.cluster }} fail."
