//! The measured queries, which are shaped like the panels of the kube-prometheus dashboards.

use crate::cost::dashboards::{instant_path, range_path};

/// One query of a dashboard.
#[derive(Clone, Copy, Debug)]
pub(super) struct Panel {
    pub(super) name: &'static str,
    /// The expression, in which `$rate` represents Grafana's `$__rate_interval`.
    pub(super) expr: &'static str,
    is_instant: bool,
}

/// The time range of a dashboard.
#[derive(Clone, Copy, Debug)]
pub(super) struct View {
    pub(super) range_ms: i64,
    pub(super) step_ms: i64,
    pub(super) scrape_interval_ms: i64,
}

const fn graph(name: &'static str, expr: &'static str) -> Panel {
    Panel { name, expr, is_instant: false }
}

const fn table(name: &'static str, expr: &'static str) -> Panel {
    Panel { name, expr, is_instant: true }
}

impl Panel {
    /// Returns whether the expression adds labels or filters series by matching another metric.
    pub(super) fn has_join(&self) -> bool {
        self.expr.contains(" on (")
    }

    /// Returns the path and query string of the request that Grafana sends at `end_ms`.
    pub(super) fn path(&self, view: View, end_ms: i64) -> String {
        let View { range_ms, step_ms, scrape_interval_ms } = view;
        let rate_interval_ms = (step_ms + scrape_interval_ms).max(4 * scrape_interval_ms);
        let expr = self.expr.replace("$rate", &format!("{}s", rate_interval_ms / 1000));
        if self.is_instant {
            return instant_path(&expr, end_ms);
        }
        let end_ms = end_ms / step_ms * step_ms;
        range_path(&expr, end_ms - range_ms, end_ms, (step_ms / 1000) as u32)
    }
}

const CPU: Panel = graph(
    "CPU usage by cluster",
    "sum by (cluster) (rate(container_cpu_usage_seconds_total[$rate]) \
     * on (cluster, namespace, pod) group_left (node) \
     topk by (cluster, namespace, pod) (1, max by (cluster, namespace, pod, node) (kube_pod_info)))",
);
const MEMORY: Panel = graph(
    "Memory usage by cluster",
    "sum by (cluster) (container_memory_working_set_bytes{container!=\"\"})",
);
const UTILIZATION: Panel = graph(
    "CPU utilization of all nodes",
    "1 - sum(rate(node_cpu_seconds_total{mode=\"idle\"}[$rate])) \
     / sum(rate(node_cpu_seconds_total[$rate]))",
);
const API_LATENCY: Panel = graph(
    "API server latency by cluster",
    "histogram_quantile(0.99, sum by (cluster, verb, le) \
     (rate(apiserver_request_duration_seconds_bucket[$rate])))",
);
const WORKLOAD_TYPES: Panel = graph(
    "Memory usage by workload type",
    "sum by (workload_type) (container_memory_working_set_bytes \
     * on (cluster, namespace, pod) group_left (workload, workload_type) \
     namespace_workload_pod:kube_pod_owner:relabel)",
);
const ONE_CLUSTER_NAMESPACES: Panel = graph(
    "One cluster: CPU usage by namespace",
    "sum by (namespace) (rate(container_cpu_usage_seconds_total{cluster=\"c1\"}[$rate]))",
);

/// The panels over the last hour. The cluster `c0` receives the queries.
pub(super) const RECENT: [Panel; 16] = [
    CPU,
    MEMORY,
    UTILIZATION,
    API_LATENCY,
    WORKLOAD_TYPES,
    graph(
        "Received bytes by namespace",
        "sum by (namespace) (rate(container_network_receive_bytes_total[$rate]) \
         * on (cluster, namespace, pod) group_left () \
         topk by (cluster, namespace, pod) (1, kube_pod_info{host_network=\"false\"}))",
    ),
    graph(
        "CPU requests of active pods by cluster",
        "sum by (cluster) (kube_pod_container_resource_requests{resource=\"cpu\"} \
         * on (cluster, namespace, pod) group_left () max by (cluster, namespace, pod) \
         (kube_pod_status_phase{phase=~\"Pending|Running\"} == 1))",
    ),
    graph(
        "Workloads with the highest CPU usage",
        "topk(5, sum by (cluster, namespace, workload) \
         (rate(container_cpu_usage_seconds_total[$rate]) \
         * on (cluster, namespace, pod) group_left (workload) \
         namespace_workload_pod:kube_pod_owner:relabel))",
    ),
    table(
        "CPU commitment by cluster",
        "sum by (cluster) (kube_pod_container_resource_requests{resource=\"cpu\"}) \
         / sum by (cluster) (kube_node_status_allocatable{resource=\"cpu\"})",
    ),
    table(
        "Memory usage of running pods by namespace",
        "sum by (cluster, namespace) (container_memory_working_set_bytes \
         and on (cluster, namespace, pod) (kube_pod_status_phase{phase=\"Running\"} == 1))",
    ),
    ONE_CLUSTER_NAMESPACES,
    graph(
        "One cluster: CPU usage by workload",
        "sum by (workload, workload_type) \
         (rate(container_cpu_usage_seconds_total{cluster=\"c1\", namespace=\"ns-1\"}[$rate]) \
         * on (cluster, namespace, pod) group_left (workload, workload_type) \
         namespace_workload_pod:kube_pod_owner:relabel{cluster=\"c1\", namespace=\"ns-1\"})",
    ),
    graph(
        "One cluster: received bytes by namespace",
        "sum by (namespace) (rate(container_network_receive_bytes_total{cluster=\"c1\"}[$rate]) \
         * on (cluster, namespace, pod) group_left () \
         topk by (cluster, namespace, pod) (1, kube_pod_info{host_network=\"false\"}))",
    ),
    graph(
        "One cluster: API server latency",
        "histogram_quantile(0.99, sum by (verb, le) \
         (rate(apiserver_request_duration_seconds_bucket{cluster=\"c1\"}[$rate])))",
    ),
    table(
        "One cluster: workloads by namespace",
        "count by (namespace) (avg by (namespace, workload) \
         (namespace_workload_pod:kube_pod_owner:relabel{cluster=\"c1\"}))",
    ),
    graph(
        "Local cluster: memory usage by node",
        "sum by (node) (container_memory_working_set_bytes{cluster=\"c0\"} \
         * on (cluster, namespace, pod) group_left (node) kube_pod_info{cluster=\"c0\"})",
    ),
];

/// The panels of the seven-day dashboard.
pub(super) const HISTORY: [Panel; 6] =
    [CPU, MEMORY, UTILIZATION, API_LATENCY, WORKLOAD_TYPES, ONE_CLUSTER_NAMESPACES];

/// A query that every cluster can evaluate completely, and whose evaluation takes almost no time.
pub(super) const PUSHED_DOWN: Panel = graph(
    "Allocatable CPUs by cluster",
    "sum by (cluster) (kube_node_status_allocatable * on (cluster, node) group_left () \
     kube_node_info)",
);

/// The matcher of the [`LOCAL`] queries. A server without federation runs them without it.
pub(super) const LOCAL_MATCHER: &str = "cluster=\"c0\", ";

/// Queries that select only the local cluster.
pub(super) const LOCAL: [Panel; 2] = [
    graph(
        "Small local query",
        "sum by (container) (rate(container_cpu_usage_seconds_total\
         {cluster=\"c0\", pod=~\"app-1-.*\"}[$rate]))",
    ),
    graph(
        "Wide local query",
        "sum by (namespace) (rate(container_cpu_usage_seconds_total\
         {cluster=\"c0\", container!=\"\"}[$rate]))",
    ),
];
