//! The simulated clusters, their scrape targets and their series.

use varve_model::{DAY_MS, Labels, METRIC_NAME, Metadata, MetricType, Series, TenantId};

use crate::signal::Signal;

/// Length of the history.
const HISTORY_MS: i64 = 31 * DAY_MS;
/// Time between the start of the incident and the start of the demo.
const INCIDENT_AGE_MS: i64 = 25 * 60_000;
/// The cluster that has the incident and an almost full disk.
const UNHEALTHY_CLUSTER: &str = "eu-west";
const DISK_BYTES: f64 = 500e9;

/// The name, type and description of a metric.
type Metric = (&'static str, MetricType, &'static str);

const UP: Metric = ("up", MetricType::Gauge, "Whether the last scrape succeeded.");
const SCRAPED: Metric =
    ("scrape_samples_post_metric_relabeling", MetricType::Gauge, "Samples in the last scrape.");
const REQUESTS: Metric = ("http_requests_total", MetricType::Counter, "Completed HTTP requests.");
const LATENCY: Metric =
    ("http_request_duration_seconds", MetricType::Histogram, "Duration of HTTP requests.");
const MEMORY: Metric =
    ("process_resident_memory_bytes", MetricType::Gauge, "Memory used by the process.");
const DISK_SIZE: Metric = ("node_filesystem_size_bytes", MetricType::Gauge, "Size of the disk.");
const DISK_FREE: Metric = ("node_filesystem_avail_bytes", MetricType::Gauge, "Free disk space.");

/// The simulated clusters of all tenants.
pub struct Fleet {
    /// The start of the history, in milliseconds since the epoch.
    pub(crate) history_start: i64,
    /// The end of the history, in milliseconds since the epoch.
    pub(crate) history_end: i64,
    pub(crate) clusters: Vec<Cluster>,
}

/// A Kubernetes cluster that runs a web shop.
pub(crate) struct Cluster {
    pub(crate) tenant: &'static str,
    name: &'static str,
    /// The shift of the load cycles in radians, which represents the cluster's time zone.
    phase: f64,
    series: Vec<(Labels, Signal)>,
}

impl Fleet {
    /// Creates clusters whose history ends at `now_ms`, in milliseconds since the epoch.
    pub fn new(now_ms: i64) -> Self {
        let clusters = vec![
            Cluster::new(TenantId::ANONYMOUS, UNHEALTHY_CLUSTER, 400.0, 0.0),
            Cluster::new(TenantId::ANONYMOUS, "us-east", 650.0, 1.6),
            Cluster::new(TenantId::ANONYMOUS, "ap-south", 250.0, 4.7),
            Cluster::new("staging", "staging", 20.0, 0.5),
        ];
        Self { history_start: now_ms - HISTORY_MS, history_end: now_ms, clusters }
    }

    /// Returns the series of `cluster`, with a sample at each of the `timestamps`.
    pub(crate) fn scrape(&self, cluster: &Cluster, timestamps: &[i64]) -> Vec<Series> {
        let scrape = |(labels, signal): &(Labels, Signal)| {
            let mut series = Series { labels: labels.clone(), ..Series::default() };
            for &timestamp in timestamps {
                let time = seconds(timestamp - self.history_start);
                signal.append(&mut series, timestamp, time, cluster.phase);
            }
            series
        };
        cluster.series.iter().map(scrape).collect()
    }
}

impl Cluster {
    /// Creates a cluster whose frontend serves `rate` requests per second.
    fn new(tenant: &'static str, name: &'static str, rate: f64, phase: f64) -> Self {
        let mut cluster = Self { tenant, name, phase, series: Vec::new() };
        for (job, rate) in [("frontend", rate), ("checkout", rate / 5.0)] {
            let has_incident = name == UNHEALTHY_CLUSTER && job == "checkout";
            let errors = Signal::Incident {
                rate: rate * 0.004,
                extra_rate: if has_incident { rate * 0.2 } else { 0.0 },
                since: seconds(HISTORY_MS - INCIDENT_AGE_MS),
            };
            let mut series = vec![
                (REQUESTS, Some("200"), Signal::Counter { rate }),
                (REQUESTS, Some("500"), errors),
                (MEMORY, None, Signal::Gauge { mean: 2e8 + rate * 1e6 }),
            ];
            series.extend((job == "frontend").then_some((LATENCY, None, Signal::Latency { rate })));
            cluster.add_target(job, &series);
        }
        let used = if name == UNHEALTHY_CLUSTER { 0.93 } else { 0.3 + rate / 2000.0 };
        let free = Signal::Sawtooth { full: DISK_BYTES, period: seconds(HISTORY_MS) / used };
        let disk = [(DISK_SIZE, None, Signal::Constant(DISK_BYTES)), (DISK_FREE, None, free)];
        cluster.add_target("node", &disk);
        cluster
    }

    /// Adds the series of a target, each with an optional `code` label, and the scrape's own series.
    fn add_target(&mut self, job: &str, series: &[(Metric, Option<&str>, Signal)]) {
        let report = [
            (UP, None, Signal::Constant(1.0)),
            (SCRAPED, None, Signal::Constant(series.len() as f64)),
        ];
        let instance = format!("{job}-0.{}", self.name);
        for &((metric, ..), code, signal) in series.iter().chain(&report) {
            let mut labels = Labels::empty().builder();
            labels.set(METRIC_NAME, metric).set("job", job).set("instance", &instance);
            labels.set("cluster", self.name).set("prometheus", "monitoring/k8s");
            if let Some(code) = code {
                labels.set("code", code);
            }
            self.series.push((labels.build(), signal));
        }
    }
}

/// Returns the name and the metadata of each metric.
pub(crate) fn metadata() -> impl Iterator<Item = (&'static str, Metadata)> {
    let metrics = [UP, SCRAPED, REQUESTS, LATENCY, MEMORY, DISK_SIZE, DISK_FREE].into_iter();
    metrics.map(|(name, kind, help)| (name, Metadata { kind, help: help.into(), unit: "".into() }))
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}
