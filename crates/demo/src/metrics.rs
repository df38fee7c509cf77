//! The metrics of the simulated clusters.

use varve_model::MetricType::{Counter, Gauge, Histogram};
use varve_model::{Metadata, MetricType};

/// The name, type and description of a metric.
pub(crate) type Metric = (&'static str, MetricType, &'static str);

pub(crate) const UP: Metric = ("up", Gauge, "Whether the last scrape succeeded.");
pub(crate) const SCRAPED: Metric =
    ("scrape_samples_post_metric_relabeling", Gauge, "Samples in the last scrape.");
pub(crate) const REQUESTS: Metric = ("http_requests_total", Counter, "Completed HTTP requests.");
pub(crate) const LATENCY: Metric =
    ("http_request_duration_seconds", Histogram, "Duration of HTTP requests.");
pub(crate) const RETRIES: Metric = (crate::SERIES_LIMIT.0, Counter, "Retried payments.");
pub(crate) const MEMORY: Metric =
    ("container_memory_working_set_bytes", Gauge, "Memory used by the container.");
pub(crate) const CPU: Metric =
    ("container_cpu_usage_seconds_total", Counter, "CPU time used by the container.");
pub(crate) const DISK_SIZE: Metric = ("node_filesystem_size_bytes", Gauge, "Size of the disk.");
pub(crate) const DISK_FREE: Metric = ("node_filesystem_avail_bytes", Gauge, "Free disk space.");
pub(crate) const ERROR_RATIO: Metric =
    ("job:http_errors:ratio_rate5m", Gauge, "Share of failed HTTP requests.");
pub(crate) const ALERTS: Metric = ("ALERTS", Gauge, "Pending and firing alerts.");

/// Returns the name and the metadata of each metric.
pub(crate) fn metadata() -> impl Iterator<Item = (&'static str, Metadata)> {
    let scraped = [UP, SCRAPED, REQUESTS, LATENCY, RETRIES, MEMORY, CPU, DISK_SIZE, DISK_FREE];
    let metrics = scraped.into_iter().chain([ERROR_RATIO, ALERTS]);
    metrics.map(|(name, kind, help)| (name, Metadata { kind, help: help.into(), unit: "".into() }))
}
