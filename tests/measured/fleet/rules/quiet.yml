# Rules of the quiet tenant, without `for_each`.
groups:
  - name: team
    rules:
      - record: service:http_requests:rate5m
        expr: sum by (cluster, service) (rate(http_requests_total[5m]))
      - alert: Watchdog
        expr: group by (cluster) (up)
      # Only missing samples can fire this alert.
      - alert: LowTraffic
        expr: service:http_requests:rate5m < 0.5 * sum by (cluster, service) (rate(http_requests_total[5m] offset 5m))
