# Rules of the main tenant with `for_each: cluster`. They aggregate the cluster label away.
# checks/pages.rs describes the annotations.
groups:
  - name: services
    rules:
      - record: service:http_requests:rate5m
        expr: sum by (service) (rate(http_requests_total[5m]))
      - record: service:http_errors:rate5m
        expr: sum by (service) (rate(http_requests_total{code="500"}[5m]))
      - record: service:http_request_duration_seconds:rate5m
        expr: sum by (service) (rate(http_request_duration_seconds[5m]))
      - record: service:http_request_duration_seconds:p75
        expr: histogram_quantile(0.75, service:http_request_duration_seconds:rate5m)
      - alert: HighLatency
        expr: service:http_request_duration_seconds:p75 > 1
        for: 1m
      # Only missing samples can fire this alert.
      - alert: LowTraffic
        expr: service:http_requests:rate5m < 0.5 * sum by (service) (rate(http_requests_total[5m] offset 5m))
  # This group reads the results of the previous group.
  - name: objectives
    rules:
      - record: service:http_errors:ratio5m
        expr: service:http_errors:rate5m / service:http_requests:rate5m
      - alert: HighErrorRatio
        expr: service:http_errors:ratio5m > 0.25
        for: 1m
        annotations: {reads_groups: services}
  - name: pods
    rules:
      - record: pod:container_cpu_usage_seconds:rate5m
        expr: sum by (namespace, pod) (rate(container_cpu_usage_seconds_total[5m]))
      - record: namespace:kube_pod_info:count
        expr: count by (namespace) (kube_pod_info)
  - name: kubernetes
    rules:
      - alert: Watchdog
        expr: group(up)
      - alert: KubeJobFailed
        expr: max by (namespace, job_name) (kube_job_failed) > 0
        annotations: {reads_job: kube-state-metrics}
      - alert: KubeDeploymentReplicasUnavailable
        expr: kube_deployment_status_replicas_unavailable > 0
        for: 2m
        annotations: {reads_job: kube-state-metrics}
      - alert: DatabaseDown
        expr: absent(up{job="database"} == 1)
        for: 3m
