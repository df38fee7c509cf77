# Typical Kubernetes monitoring rules: node and pod utilization ratios, quantiles, joins, absent
# series, and alerts that depend on recorded series. No rule refers to the "cluster" label.
groups:
- name: nodes
  rules:
  - record: instance:cpus:count
    expr: count without (cpu, mode) (node_cpu_seconds_total{mode="idle"})
  - record: instance:cpu_busy:rate5m
    expr: 1 - avg without (cpu) (sum without (mode) (rate(node_cpu_seconds_total{mode=~"idle|iowait"}[5m])))
  - record: instance:load_per_cpu:ratio
    expr: node_load1 / instance:cpus:count
  - record: instance:memory_used:ratio
    expr: 1 - node_memory_available_bytes / node_memory_total_bytes
  - record: instance:major_faults:rate5m
    expr: rate(node_vmstat_pgmajfault[5m])
  - record: instance:disk_io:rate5m
    expr: sum without (device) (rate(node_disk_io_seconds_total{device!=""}[5m]))
  - record: instance:received_bytes:rate5m
    expr: sum without (device) (rate(node_network_receive_bytes_total{device!="lo"}[5m]))
  - record: instance:sent_bytes:rate5m
    expr: sum without (device) (rate(node_network_transmit_bytes_total{device!="lo"}[5m]))
  - record: cluster:cpu_busy:ratio
    expr: sum(instance:cpu_busy:rate5m * instance:cpus:count) / sum(instance:cpus:count)
  - record: cluster:memory_available:bytes
    expr: sum(node_memory_available_bytes)
  - record: nodes:up:count
    expr: count(up{job="node"} == 1) or vector(0)
  - alert: NodeMemoryHigh
    expr: instance:memory_used:ratio > 0.6
    for: 3m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory."
  - alert: NodeLoadHigh
    expr: instance:load_per_cpu:ratio > 1.5 and instance:cpu_busy:rate5m > 0
    for: 2m
    keep_firing_for: 4m
    labels: {severity: "{{ if gt $value 2.0 }}critical{{ else }}warning{{ end }}"}
  - alert: NodeDiskFillsUp
    expr: predict_linear(node_filesystem_available_bytes[20m], 4 * 3600) < 0 and node_filesystem_readonly == 0
    labels: {severity: critical}
  - alert: NodeFaultsRise
    expr: instance:major_faults:rate5m > 1.2 * avg_over_time(instance:major_faults:rate5m[10m])
  - alert: NodeReceivesLittle
    expr: quantile by (job) (0.5, instance:received_bytes:rate5m) < 0.1 or stddev by (job) (instance:sent_bytes:rate5m) > 0.05
    for: 1m
  - alert: NodeClockSkews
    expr: abs(node_timex_offset_seconds) > 0.05 and deriv(node_timex_offset_seconds[5m]) >= 0
    for: 1m
- name: pods
  rules:
  - record: namespace_pod:cpu:sum_rate5m
    expr: sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{container!=""}[5m]))
  - record: namespace_pod_node:cpu:sum_irate
    expr: |
      sum by (namespace, pod) (irate(container_cpu_usage_seconds_total{container!=""}[5m]))
        * on (namespace, pod) group_left (node)
      topk by (namespace, pod) (1, max by (namespace, pod, node) (kube_pod_info{node!=""}))
  - record: namespace_pod:memory:bytes
    expr: sum by (namespace, pod) (container_memory_working_set_bytes{container!=""})
  - record: namespace:cpu_requests:sum
    expr: |
      sum by (namespace) (
        sum by (namespace, pod) (kube_pod_container_resource_requests{resource="cpu"})
          * on (namespace, pod) group_left ()
        max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running"} == 1)
      )
  - record: namespace:memory_requests:sum
    expr: sum by (namespace) (kube_pod_container_resource_requests{resource="memory"})
  - record: cluster:cpu_requests:ratio
    expr: sum(namespace:cpu_requests:sum) / sum(kube_node_allocatable{resource="cpu"})
  - record: namespace_workload_pod:owner
    expr: |
      max by (namespace, workload, pod) (
        label_replace(kube_pod_owner{owner_kind="ReplicaSet"}, "workload", "$1", "owner_name", "(.*)-[^-]+")
      )
    labels: {workload_type: deployment}
  - record: node:pods:count
    expr: count by (node) (kube_pod_info)
  - record: namespace:restarts:increase15m
    expr: sum by (namespace) (increase(kube_pod_container_status_restarts_total[15m]))
  - record: phase:pods:sum
    expr: sum by (phase) (kube_pod_status_phase)
  - alert: PodCrashLoops
    expr: increase(kube_pod_container_status_restarts_total[10m]) > 2
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: 'Pod {{ $labels.namespace }}/{{ $labels.pod }} restarts ({{ printf "%.2f" $value }} times in 10 minutes).'
  - alert: PodNotReady
    expr: |
      sum by (namespace, pod) (
        max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Unknown"})
          * on (namespace, pod) group_left (owner_kind)
        topk by (namespace, pod) (1, max by (namespace, pod, owner_kind) (kube_pod_owner{owner_kind!="Job"}))
      ) > 0
    for: 5m
  - alert: PodMovesMemory
    expr: delta(namespace_pod:memory:bytes[10m]) > 300 and on (namespace) namespace:restarts:increase15m >= 0
    annotations: {bytes: "{{ $value | humanize1024 }}B in {{ $labels.namespace }}"}
  - alert: ContainerWaits
    expr: kube_pod_container_status_waiting > 0
    for: 4m
    labels: {severity: "", team: "{{ $labels.namespace }}"}
  - alert: CpuThrottled
    expr: |
      sum by (container, pod, namespace) (increase(container_cpu_cfs_throttled_periods_total[5m]))
        /
      sum by (container, pod, namespace) (increase(container_cpu_cfs_periods_total[5m]))
        > (25 / 100)
    for: 3m
- name: workloads
  interval: 30s
  rules:
  - record: deployment:replicas:available_ratio
    expr: kube_deployment_status_replicas_available / kube_deployment_spec_replicas
  - record: deployments:short:count
    expr: count(kube_deployment_status_replicas_available < kube_deployment_spec_replicas) or on () vector(0)
  - alert: DeploymentReplicasMissing
    expr: |
      (kube_deployment_spec_replicas > kube_deployment_status_replicas_available)
        and
      (changes(kube_deployment_status_replicas_updated[10m]) == 0)
    for: 3m
  - alert: DeploymentGenerationDiffers
    expr: kube_deployment_status_observed_generation != kube_deployment_metadata_generation
    for: 1m
  - alert: StatefulSetStuck
    expr: max without (revision) (kube_statefulset_status_current_revision unless kube_statefulset_status_update_revision) * (kube_statefulset_replicas != kube_statefulset_status_replicas_updated)
  - alert: StatefulSetReplicasDiffer
    expr: kube_statefulset_replicas != kube_statefulset_status_replicas_updated
    for: 2m
  - alert: JobTakesLong
    expr: time() - max by (namespace, job_name) (kube_job_status_start_time and kube_job_status_active > 0) > 600
  - alert: HorizontalAutoscalerAtMax
    expr: kube_hpa_status_current_replicas == kube_hpa_spec_max_replicas
    for: 2m
  - alert: QuotaAlmostFull
    expr: kube_resourcequota{type="used"} / ignoring (instance, job, type) (kube_resourcequota{type="hard"} > 0) > 0.5 < 1
    for: 1m
- name: apiserver
  limit: 400
  labels: {component: apiserver}
  rules:
  - record: code_verb:requests:rate5m
    expr: sum by (code, verb) (rate(apiserver_request_total[5m]))
  - record: verb:request_duration:p99
    expr: histogram_quantile(0.99, sum by (le, verb) (rate(apiserver_request_duration_seconds_bucket[5m])))
    labels: {quantile: "0.99"}
  - record: verb:request_duration:p50
    expr: histogram_quantile(0.5, sum by (le, verb) (rate(apiserver_request_duration_seconds_bucket[5m])))
    labels: {quantile: "0.5"}
  - record: requests:errors:ratio5m
    expr: |
      (
        sum(rate(apiserver_request_duration_seconds_count[5m]))
          -
        sum(rate(apiserver_request_duration_seconds_bucket{le="1"}[5m]))
          +
        sum(rate(apiserver_request_total{code=~"5.."}[5m]))
      ) / sum(rate(apiserver_request_total[5m]))
  - record: requests:errors:ratio30m
    expr: avg_over_time(requests:errors:ratio5m[30m])
  - record: requests:availability:ratio
    expr: 1 - requests:errors:ratio30m
  - record: requests:total:increase1h
    expr: sum by (code) (increase(apiserver_request_total[1h]))
  - alert: ErrorBudgetBurns
    expr: requests:errors:ratio5m > (2 * 0.01) and requests:errors:ratio30m > (1 * 0.01)
    for: 2m
    labels: {severity: critical, long: 30m, short: 5m}
  - alert: CertificateExpiresSoon
    expr: |
      histogram_quantile(0.01, sum without (namespace, instance) (rate(apiserver_client_certificate_expiration_seconds_bucket[5m]))) < 604800
        and on (job)
      apiserver_client_certificate_expiration_seconds_count{job="apiserver"} > 0
- name: monitoring
  rules:
  - record: job:up:ratio
    expr: sum by (job) (up) / count by (job) (up)
  - record: job:samples:sum
    expr: sum by (job) (scrape_samples_scraped)
  - record: series:names:count
    expr: count(count by (__name__) ({__name__=~"node_.+", instance!=""}))
  - record: up:stable
    expr: min_over_time(up[10m]) > 0 unless on (instance) (resets(process_cpu_seconds_total[10m]) > 0)
  - record: targets:oldest_start:seconds
    expr: time() - min by (job) (process_start_time_seconds)
  - alert: TargetDown
    expr: 100 * (count by (job, namespace) (up == 0) / count by (job, namespace) (up)) > 10
    for: 2m
    annotations:
      description: '{{ printf "%.4g" $value }}% of the {{ $labels.job }} targets are down.'
      others: '{{ with query "count(up == 1)" }}{{ . | first | value }}{{ else }}no{{ end }} are up'
  - alert: Watchdog
    expr: vector(1)
    labels: {severity: none}
  - alert: KubeletDown
    expr: absent(up{job="kubelet-that-is-not-there"} == 1)
    for: 10m
  - alert: InfoInhibitor
    expr: max by (namespace) (ALERTS{alertname="TargetDown"}) unless on (namespace) ALERTS{alertname="TargetDown", alertstate="pending"}
  - alert: RuleOrderMatters
    expr: job:up:ratio < 1
  - alert: TimeOfDay
    expr: hour() >= 0 and on () day_of_week() >= 0
    for: 90s
