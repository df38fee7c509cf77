# Typical recording rules of a Kubernetes monitoring stack. Prometheus evaluates
# them and sends the results by remote write.
groups:
  - name: workloads
    interval: 3s
    rules:
      - record: namespace_workload_pod:owner:relabel
        labels: {workload_type: deployment}
        expr: |
          max by (cluster, namespace, workload, pod) (
            label_replace(
              label_replace(
                kube_pod_owner{job="kube-state-metrics", owner_kind="ReplicaSet"},
                "replicaset", "$1", "owner_name", "(.*)"
              ) * on (replicaset, namespace) group_left (owner_name) topk by (replicaset, namespace) (
                1, max by (replicaset, namespace, owner_name) (kube_replicaset_owner{job="kube-state-metrics"})
              ),
              "workload", "$1", "owner_name", "(.*)"
            )
          )
      - record: namespace_workload_pod:owner:relabel
        labels: {workload_type: statefulset}
        expr: |
          max by (cluster, namespace, workload, pod) (
            label_replace(kube_pod_owner{job="kube-state-metrics", owner_kind="StatefulSet"}, "workload", "$1", "owner_name", "(.*)")
          )
      - record: namespace_workload_pod:owner:relabel
        labels: {workload_type: daemonset}
        expr: |
          max by (cluster, namespace, workload, pod) (
            label_replace(kube_pod_owner{job="kube-state-metrics", owner_kind="DaemonSet"}, "workload", "$1", "owner_name", "(.*)")
          )
      - record: node_namespace_pod_container:cpu_usage:rate5m
        expr: |
          sum by (cluster, namespace, pod, container) (
            rate(container_cpu_usage_seconds_total{job="kubelet", metrics_path="/metrics/cadvisor", container!=""}[5m])
          ) * on (cluster, namespace, pod) group_left (node)
          topk by (cluster, namespace, pod) (1, max by (cluster, namespace, pod, node) (kube_pod_info{node!=""}))
      - record: node_namespace_pod_container:memory_working_set_bytes
        expr: |
          container_memory_working_set_bytes{job="kubelet", metrics_path="/metrics/cadvisor", container!=""}
          * on (cluster, namespace, pod) group_left (node)
          topk by (cluster, namespace, pod) (1, max by (cluster, namespace, pod, node) (kube_pod_info{node!=""}))
      - record: namespace_cpu:requests:sum
        expr: |
          sum by (namespace, cluster) (
            sum by (namespace, pod, cluster) (
              max by (namespace, pod, container, cluster) (kube_pod_container_resource_requests{resource="cpu", job="kube-state-metrics"})
              * on (namespace, pod, cluster) group_left () max by (namespace, pod, cluster) (kube_pod_status_phase{phase=~"Pending|Running"} == 1)
            )
          )
  - name: nodes
    interval: 3s
    rules:
      - record: instance:node_cpus:count
        expr: count without (cpu, mode) (node_cpu_seconds_total{job="node-exporter", mode="idle"})
      - record: instance:node_cpu_utilisation:rate1m
        expr: 1 - avg without (cpu) (sum without (mode) (rate(node_cpu_seconds_total{job="node-exporter", mode=~"idle|iowait|steal"}[1m])))
      - record: instance:node_memory_utilisation:ratio
        expr: |
          1 - (
            (node_memory_MemAvailable_bytes{job="node-exporter"} or (node_memory_Buffers_bytes{job="node-exporter"} + node_memory_Cached_bytes{job="node-exporter"} + node_memory_MemFree_bytes{job="node-exporter"}))
            / node_memory_MemTotal_bytes{job="node-exporter"}
          )
      - record: instance_device:node_disk_io_time_seconds:rate1m
        expr: rate(node_disk_io_time_seconds_total{job="node-exporter", device=~"(/dev/)?(sd.+|dm-.+)"}[1m])
      - record: instance:node_network_receive_bytes_excluding_lo:rate1m
        expr: sum without (device) (rate(node_network_receive_bytes_total{job="node-exporter", device!="lo"}[1m]))
  - name: control-plane
    interval: 3s
    rules:
      - record: apiserver_request:availability1m
        expr: |
          1 - (
            sum(increase(apiserver_request_total{job="apiserver", code=~"5.."}[1m]))
            / sum(increase(apiserver_request_total{job="apiserver"}[1m]))
          )
      - record: cluster_quantile:apiserver_request_sli_duration_seconds:p99
        expr: histogram_quantile(0.99, sum by (cluster, le, resource) (rate(apiserver_request_sli_duration_seconds_bucket{job="apiserver", verb=~"LIST|GET"}[1m]))) > 0
        labels:
          quantile: "0.99"
      - record: code_verb:apiserver_request_total:increase1m
        expr: sum by (cluster, code, verb) (increase(apiserver_request_total{job="apiserver", verb=~"LIST|GET|POST|PUT|PATCH|DELETE"}[1m]))
      - record: node_quantile:kubelet_pleg_relist_duration_seconds:p90
        expr: histogram_quantile(0.9, sum by (cluster, instance, le) (rate(kubelet_pleg_relist_duration_seconds_bucket[1m]) * on (cluster, instance) group_left (node) kubelet_node_name{job="kubelet"}))
  - name: alerts
    interval: 3s
    rules:
      - alert: PodCrashLooping
        expr: max_over_time(kube_pod_container_status_waiting_reason{reason="CrashLoopBackOff"}[1m]) >= 1
        for: 6s
        labels: {severity: warning}
      - alert: VolumeFillsUp
        expr: kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.03
        for: 1h
        labels: {severity: critical}
