//! Ten queries typical of dashboards that show a month.
//!
//! The queries were chosen before the first measurement; do not change them. Steps and ranges are
//! multiples of five minutes, and most are multiples of an hour. Grafana panels use such values
//! when the data source is configured with the rollup resolution.

use super::dataset::{Blocks, Dataset};
use crate::clock::DAY_MS;
use crate::cost::dashboards::escape;

/// A range query over a whole dataset.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query {
    /// The PromQL expression. `$pod` is replaced with the name of one pod.
    pub(super) expr: &'static str,
    /// Query step, in seconds.
    pub(super) step: u32,
}

/// Creates a query with a step in seconds.
pub(super) const fn range_query(step: u32, expr: &'static str) -> Query {
    Query { expr, step }
}

/// One hour, in seconds.
pub(super) const HOUR: u32 = 3600;
const DAY: u32 = 24 * HOUR;

/// All queries, in report order.
pub(super) const QUERIES: [Query; 10] = [
    range_query(300, "sum by (job) (rate(container_cpu_usage_seconds_total[5m]))"),
    range_query(300, "process_resident_memory_bytes{pod=\"$pod\"}"),
    range_query(900, "sum by (namespace) (container_memory_working_set_bytes)"),
    range_query(HOUR, "sum by (code) (rate({__name__=~\".+_http_requests_total\"}[1h]))"),
    range_query(
        HOUR,
        "histogram_quantile(0.99, sum by (le) (rate(checkout_http_request_duration_seconds_bucket[1h])))",
    ),
    range_query(HOUR, "sum(rate(warehouse_robots_moved_total[1h]))"),
    range_query(HOUR, "count by (namespace) (up)"),
    range_query(6 * HOUR, "max by (namespace) (max_over_time(process_resident_memory_bytes[6h]))"),
    range_query(DAY, "avg by (service) (avg_over_time(go_goroutines[1d]))"),
    range_query(
        DAY,
        "sum(increase(checkout_http_requests_total{code=~\"5..\"}[1d])) \
         / sum(increase(checkout_http_requests_total[1d]))",
    ),
];

/// Grafana's step for 30 days in a panel that is about 1,400 pixels wide, in seconds.
const GRAFANA_STEP: u32 = 1800;

/// The [`QUERIES`] with Grafana's step, `$__interval` and `$__rate_interval`. No rollup serves them.
pub(super) const GRAFANA_QUERIES: [Query; 10] = [
    range_query(GRAFANA_STEP, "sum by (job) (rate(container_cpu_usage_seconds_total[31m]))"),
    range_query(GRAFANA_STEP, QUERIES[1].expr),
    range_query(GRAFANA_STEP, QUERIES[2].expr),
    range_query(GRAFANA_STEP, "sum by (code) (rate({__name__=~\".+_http_requests_total\"}[31m]))"),
    range_query(
        GRAFANA_STEP,
        "histogram_quantile(0.99, sum by (le) (rate(checkout_http_request_duration_seconds_bucket[31m])))",
    ),
    range_query(GRAFANA_STEP, "sum(rate(warehouse_robots_moved_total[31m]))"),
    range_query(GRAFANA_STEP, QUERIES[6].expr),
    range_query(
        GRAFANA_STEP,
        "max by (namespace) (max_over_time(process_resident_memory_bytes[30m]))",
    ),
    range_query(GRAFANA_STEP, "avg by (service) (avg_over_time(go_goroutines[30m]))"),
    range_query(
        GRAFANA_STEP,
        "sum(increase(checkout_http_requests_total{code=~\"5..\"}[31m])) \
         / sum(increase(checkout_http_requests_total[31m]))",
    ),
];

/// Returns the queries that one-hour rollups can serve.
pub(super) fn hourly() -> Vec<Query> {
    QUERIES.into_iter().filter(|query| query.step.is_multiple_of(HOUR)).collect()
}

/// The time range and the pod name to use in queries.
#[derive(Clone, Debug)]
pub(super) struct QueryScope {
    end_ms: i64,
    days: u32,
    pod: String,
}

impl QueryScope {
    /// Returns a scope that covers the whole dataset.
    pub(super) fn covering(data: &Dataset, blocks: &Blocks) -> Self {
        Self { end_ms: blocks.end_ms(), days: data.days, pod: data.pod() }
    }
}

impl Query {
    /// Returns the request path and query string. Each of the extra `parameters` must be prefixed
    /// with `&`.
    pub(super) fn path(&self, scope: &QueryScope, parameters: &str) -> String {
        let expr = escape(&self.expr.replace("$pod", &scope.pod));
        let (end, step) = (scope.end_ms / 1000, i64::from(self.step));
        // Start one step after the beginning of the history, so that the first step has data to
        // look back on.
        let start = (scope.end_ms - i64::from(scope.days) * DAY_MS) / 1000 + step;
        let times = format!("start={start}&end={end}&step={step}");
        format!("/api/v1/query_range?query={expr}&{times}{parameters}")
    }

    /// Returns the first cells of the query's table row: the expression and the step.
    pub(super) fn cells(&self) -> Vec<String> {
        let step = match self.step {
            step if step.is_multiple_of(DAY) => format!("{} d", step / DAY),
            step if step.is_multiple_of(HOUR) => format!("{} h", step / HOUR),
            step => format!("{} min", step / 60),
        };
        vec![format!("`{}`", self.expr.replace('|', "\\|")), step]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_covers_history_in_whole_steps() {
        let scope = QueryScope { end_ms: 20 * DAY_MS, days: 2, pod: "shop-1".to_owned() };
        let path = range_query(DAY, "up{pod=\"$pod\"}").path(&scope, "&x=1");
        let (start, end) = (19 * DAY, 20 * DAY);
        let query = "up%7Bpod%3D%22shop-1%22%7D";
        let times = format!("start={start}&end={end}&step=86400");
        assert_eq!(path, format!("/api/v1/query_range?query={query}&{times}&x=1"));
    }
}
