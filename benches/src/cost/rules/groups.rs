//! Generates 10,000 rules in 200 groups, modeled on typical service rules and on kube-prometheus.
//!
//! The rules were chosen before the first measurement; do not change them.

use std::fmt::Write;

use crate::load::kube::SERVICES;

/// The range selector durations. Each rule template produces one rule per duration.
const WINDOWS: [&str; 5] = ["2m", "5m", "10m", "15m", "30m"];

/// A group name and ten rule templates, each with a type (`record` or `alert`), name and
/// expression.
///
/// Templates use these placeholders: `$w` is the range, `$ws` is the range without its unit, `$p`
/// is the service's metric prefix, and `$m` is the group's label matcher.
type GroupTemplate = (&'static str, [(&'static str, &'static str, &'static str); 10]);

const REQUESTS: GroupTemplate = (
    "requests",
    [
        ("record", "code:http_requests:rate$w", "sum by (code) (rate($p_http_requests_total[$w]))"),
        ("record", "pod:http_requests:rate$w", "sum by (pod) (rate($p_http_requests_total[$w]))"),
        (
            "record",
            "service:http_errors:ratio$w",
            "sum(rate($p_http_requests_total{code=~\"5..\"}[$w])) / sum(rate($p_http_requests_total[$w]))",
        ),
        (
            "record",
            "service:http_duration:p99_$w",
            "histogram_quantile(0.99, sum by (le) (rate($p_http_request_duration_seconds_bucket[$w])))",
        ),
        (
            "record",
            "service:http_duration:mean$w",
            "sum(rate($p_http_request_duration_seconds_sum[$w])) / sum(rate($p_http_request_duration_seconds_count[$w]))",
        ),
        ("alert", "HttpErrors", "service:http_errors:ratio$w{$m} > 0.9"),
        ("alert", "HttpSlow", "service:http_duration:p99_$w{$m} > 20"),
        (
            "alert",
            "HttpUnbalanced",
            "max(pod:http_requests:rate$w{$m}) > 1e6 * min(pod:http_requests:rate$w{$m})",
        ),
        (
            "alert",
            "HttpErrorsBurn",
            "service:http_errors:ratio$w{$m} > 0.9 and service:http_errors:ratio30m{$m} > 0.9",
        ),
        ("alert", "HttpSilent", "sum(rate($p_http_requests_total[$w])) == 0"),
    ],
);

const DATABASE: GroupTemplate = (
    "database",
    [
        (
            "record",
            "pod:database_queries:rate$w",
            "sum by (pod) (rate($p_database_queries_total[$w]))",
        ),
        ("record", "service:database_rows:rate$w", "sum(rate($p_database_rows_read_total[$w]))"),
        (
            "record",
            "service:database_duration:p95_$w",
            "histogram_quantile(0.95, sum by (le) (rate($p_database_query_duration_seconds_bucket[$w])))",
        ),
        (
            "record",
            "service:database_errors:ratio$w",
            "sum(rate($p_database_errors_total[$w])) / sum(rate($p_database_queries_total[$w]))",
        ),
        ("alert", "DatabaseSlow", "service:database_duration:p95_$w{$m} > 20"),
        ("alert", "DatabaseErrors", "service:database_errors:ratio$w{$m} > 1e9"),
        (
            "alert",
            "DatabaseConnections",
            "avg_over_time($p_database_connections_open[$w]) > 1e6 * $p_database_connections_max",
        ),
        ("alert", "DatabaseQueriesFail", "increase($p_database_errors_total[$w]) > 1e9"),
        (
            "alert",
            "CacheMisses",
            "sum(rate($p_cache_misses_total[$w])) > 1e9 * sum(rate($p_cache_hits_total[$w]))",
        ),
        ("alert", "CacheFull", "max_over_time($p_cache_bytes[$w]) > 1e15"),
    ],
);

const QUEUES: GroupTemplate = (
    "queues",
    [
        ("record", "service:queue_depth:max$w", "max(max_over_time($p_queue_depth[$w]))"),
        (
            "record",
            "service:queue_published:rate$w",
            "sum(rate($p_queue_messages_published_total[$w]))",
        ),
        (
            "record",
            "service:queue_consumed:rate$w",
            "sum(rate($p_queue_messages_consumed_total[$w]))",
        ),
        ("alert", "QueueGrows", "deriv($p_queue_depth[$w]) > 1e9"),
        ("alert", "QueueFills", "predict_linear($p_queue_depth[$w], 4 * 3600) > 1e15"),
        ("alert", "QueueOld", "min_over_time($p_queue_oldest_message_age_seconds[$w]) > 1e9"),
        (
            "alert",
            "QueueBehind",
            "service:queue_published:rate$w{$m} > 1e9 * service:queue_consumed:rate$w{$m}",
        ),
        (
            "alert",
            "WorkersBusy",
            "avg_over_time($p_workers_busy[$w]) > 1e9 * $p_workers_configured",
        ),
        ("alert", "RetriesMany", "sum by (pod) (increase($p_retries_total[$w])) > 1e12"),
        ("alert", "NoSuccess", "time() - max($p_last_success_timestamp_seconds) > 1e12 + $ws"),
    ],
);

const RUNTIME: GroupTemplate = (
    "runtime",
    [
        (
            "record",
            "job:allocated_bytes:rate$w",
            "sum by (job) (rate(go_memstats_alloc_bytes_total{$m}[$w]))",
        ),
        ("record", "job:cpu:rate$w", "sum by (job) (rate(process_cpu_seconds_total{$m}[$w]))"),
        ("record", "job:goroutines:max$w", "max by (job) (max_over_time(go_goroutines{$m}[$w]))"),
        ("alert", "GoroutinesLeak", "deriv(go_goroutines{$m}[$w]) > 1e9"),
        ("alert", "FilesRunOut", "process_open_fds{$m} / process_max_fds{$m} > 1e9 + $ws"),
        ("alert", "CollectsOften", "rate(go_gc_cycles_total{$m}[$w]) > 1e9"),
        ("alert", "HeapGrows", "delta(go_memstats_heap_inuse_bytes{$m}[$w]) > 1e15"),
        ("alert", "Restarted", "changes(process_start_time_seconds{$m}[$w]) > 2"),
        ("alert", "TargetDown", "avg_over_time(up{$m}[$w]) < -1"),
        ("alert", "ScrapeSlow", "max_over_time(scrape_duration_seconds{$m}[$w]) > 1e9"),
    ],
);

const CONTAINERS: GroupTemplate = (
    "containers",
    [
        (
            "record",
            "namespace_pod:cpu:rate$w",
            "sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{$m}[$w]))",
        ),
        (
            "record",
            "namespace:received_bytes:rate$w",
            "sum by (namespace) (rate(container_network_receive_bytes_total{$m}[$w]))",
        ),
        (
            "record",
            "namespace_pod_node:cpu:rate$w",
            "sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{$m}[$w])) \
             * on (namespace, pod) group_left (node) \
             topk by (namespace, pod) (1, max by (namespace, pod, node) (go_info{$m}))",
        ),
        (
            "record",
            "namespace:memory:max$w",
            "max by (namespace) (max_over_time(container_memory_working_set_bytes{$m}[$w]))",
        ),
        ("alert", "CrashLoops", "increase(kube_pod_container_status_restarts_total{$m}[$w]) > 1e9"),
        (
            "alert",
            "CpuThrottled",
            "sum by (pod) (increase(container_cpu_cfs_throttled_periods_total{$m}[$w])) > 1e12",
        ),
        ("alert", "CpuHigh", "namespace_pod:cpu:rate$w{$m} > 1e9"),
        ("alert", "MemoryHigh", "avg_over_time(container_memory_working_set_bytes{$m}[$w]) > 1e15"),
        ("alert", "ReadsMany", "rate(container_fs_reads_bytes_total{$m}[$w]) > 1e12"),
        (
            "alert",
            "SendsMore",
            "sum by (pod) (rate(container_network_transmit_bytes_total{$m}[$w])) \
             > 1e9 * sum by (pod) (rate(container_network_receive_bytes_total{$m}[$w]))",
        ),
    ],
);

const CAPACITY: GroupTemplate = (
    "capacity",
    [
        (
            "record",
            "node:cpu:rate$w",
            "sum by (node) (rate(container_cpu_usage_seconds_total{$m}[$w]))",
        ),
        (
            "record",
            "node:memory:avg$w",
            "sum by (node) (avg_over_time(container_memory_working_set_bytes{$m}[$w]))",
        ),
        ("record", "namespace:pods:count$w", "count by (namespace) (count_over_time(up{$m}[$w]))"),
        ("record", "version:pods:count$w", "count by (version) (last_over_time(go_info{$m}[$w]))"),
        ("alert", "NodeBusy", "max(node:cpu:rate$w) > 1e9"),
        ("alert", "NodeFull", "max(node:memory:avg$w) > 1e15"),
        ("alert", "PodsGone", "absent(last_over_time(up{$m}[$w]))"),
        ("alert", "VersionsMany", "count(version:pods:count$w) > 1e3"),
        (
            "alert",
            "MemoryDiffers",
            "stddev by (service) (avg_over_time(process_resident_memory_bytes{$m}[$w])) > 1e15",
        ),
        (
            "alert",
            "MemoryHighest",
            "quantile by (namespace) (0.9, max_over_time(container_memory_cache{$m}[$w])) > 1e15",
        ),
    ],
);

/// The metric that the last rule of each group records. Its value is the evaluation timestamp.
pub(super) const EVALUATED: &str = "group:evaluated:seconds";

/// Returns a rule file with all groups.
pub(super) fn file() -> String {
    let mut out = "groups:\n".to_owned();
    for (_, service) in SERVICES {
        let matcher = format!("service=\"{service}\"");
        for kind in [&REQUESTS, &DATABASE, &QUEUES, &RUNTIME, &CONTAINERS, &CAPACITY] {
            group(&mut out, kind, service, &matcher);
        }
    }
    let mut namespaces: Vec<&str> = SERVICES.iter().map(|(namespace, _)| *namespace).collect();
    namespaces.dedup();
    for namespace in namespaces {
        let matcher = format!("namespace=\"{namespace}\"");
        for kind in [&RUNTIME, &CONTAINERS] {
            group(&mut out, kind, &format!("all of {namespace}"), &matcher);
        }
    }
    for job in ["a", "e", "i", "o"] {
        let matcher = format!("job=~\".+/.*{job}.*\"");
        group(&mut out, &CAPACITY, &format!("all with {job}"), &matcher);
    }
    out
}

fn group(out: &mut String, (kind, rules): &GroupTemplate, subject: &str, matcher: &str) {
    let name = format!("{subject}, {kind}");
    let _ = writeln!(
        out,
        "- name: {name}\n  query_offset: 1m\n  labels: {{service: {subject}}}\n  rules:"
    );
    let prefix = subject.replace('-', "_");
    for window in WINDOWS {
        for (rule_type, name, expr) in rules {
            // Skip one rule, so that the group has exactly 50 rules after the rule that records the
            // evaluation time is added.
            if window == "30m" && *name == rules[9].1 {
                continue;
            }
            let expand = |text: &str| {
                let text = text.replace("$ws", window.trim_end_matches('m'));
                text.replace("$w", window).replace("$p", &prefix).replace("$m", matcher)
            };
            let _ =
                writeln!(out, "  - {rule_type}: {}\n    expr: '{}'", expand(name), expand(expr));
            if *rule_type == "alert" {
                let _ = writeln!(
                    out,
                    "    for: 5m\n    labels: {{severity: warning, window: {window}}}"
                );
                let _ = writeln!(
                    out,
                    "    annotations: {{summary: '{{{{ $labels.pod }}}}: {{{{ $value }}}}'}}"
                );
            }
        }
    }
    let _ =
        writeln!(out, "  - record: {EVALUATED}\n    expr: time()\n    labels: {{group: '{name}'}}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_10000_rules_in_200_groups() {
        let text = file();
        let count = |start: &str| text.lines().filter(|line| line.starts_with(start)).count();
        let rules = count("  - record: ") + count("  - alert: ");
        assert_eq!((count("- name: "), rules), (200, 10_000));
        assert!(!text.contains("$w") && !text.contains("$p") && !text.contains("$m"));
    }
}
