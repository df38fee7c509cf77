# The short interval and the zero offset make the first alert fire right after startup.
groups:
  - name: shop
    interval: 2s
    query_offset: 0s
    rules:
      - record: job:http_errors:ratio_rate10m
        expr: |
          sum by (cluster, prometheus, job) (rate(http_requests_total{code="500"}[10m]))
          / sum by (cluster, prometheus, job) (rate(http_requests_total[10m]))
      - alert: HighErrorRate
        expr: job:http_errors:ratio_rate10m > 0.05
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.job }} requests in {{ $labels.cluster }} fail."
      - alert: DiskAlmostFull
        expr: node_filesystem_avail_bytes / node_filesystem_size_bytes < 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left."
      - alert: TargetDown
        expr: up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
