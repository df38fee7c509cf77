//! A simulated Kubernetes cluster, whose series have the labels of kube-prometheus-stack.

use std::hash::{DefaultHasher, Hash, Hasher};

use varve_model::{DAY_MS, Labels, METRIC_NAME};

use crate::metrics::{self, Metric};
use crate::signal::{HISTORY_MS, INCIDENT_AGE_MS, Signal};

/// Length of the history of most series. A month of all series would delay the startup.
const SHORT_HISTORY_MS: i64 = DAY_MS + 2 * 3_600_000;
/// Time that the error ratio needs to reach the threshold of the alert.
const ALERT_DELAY_MS: i64 = 75_000;
const PROMETHEUS: &str = "monitoring/kube-prometheus-stack-prometheus";
const DISK_BYTES: f64 = 500e9;
const WORKLOADS: [&str; 3] = ["frontend", "checkout", "recommendation-service"];
/// Number of series of the retry metric. It exceeds the metric's limit.
const RETRIED_ORDERS: u64 = 2 * crate::SERIES_LIMIT.1;

/// The defect of a cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The checkout service is slow, returns errors and creates a series for each retried order.
    Incident,
    /// One disk is almost full.
    FullDisk,
    /// The second server of the HA pair has stopped.
    StoppedReplica,
}

/// The definition of a series.
pub(crate) struct SeriesSpec {
    pub(crate) labels: Labels,
    pub(crate) signal: Signal,
    /// Age of the series at the start of the demo.
    pub(crate) age_ms: i64,
}

/// A Kubernetes cluster that runs a web shop.
pub(crate) struct Cluster {
    pub(crate) tenant: &'static str,
    name: String,
    pub(crate) fault: Option<Fault>,
    /// The shift of the load cycles in radians, which represents the cluster's time zone.
    pub(crate) phase: f64,
    /// The series that the cluster's Prometheus servers send.
    pub(crate) scraped: Vec<SeriesSpec>,
    /// The results of Varve's rules. The ruler continues these series after the history ends.
    pub(crate) recorded: Vec<SeriesSpec>,
}

impl Cluster {
    /// Creates a cluster whose size depends on its name.
    pub(crate) fn new(
        tenant: &'static str,
        name: String,
        phase: f64,
        fault: Option<Fault>,
    ) -> Self {
        let mut cluster =
            Self { tenant, name, fault, phase, scraped: Vec::new(), recorded: Vec::new() };
        let rate = 200 + cluster.random("rate") % 600;
        cluster.add_service("frontend", rate as f64);
        cluster.add_service("checkout", rate as f64 / 5.0);
        (0..=rate / 200).for_each(|node| cluster.add_node(node));
        cluster
    }

    /// Adds a service that handles `rate` requests per second.
    fn add_service(&mut self, job: &str, rate: f64) {
        let has_incident = self.fault == Some(Fault::Incident) && job == "checkout";
        let (instance, pod) = (format!("{}:8080", self.address(job)), self.pod(job, 0));
        let target = self.labels(&[
            ("job", job),
            ("service", job),
            ("namespace", "shop"),
            ("instance", &instance),
            ("pod", &pod),
        ]);
        let mut series = Vec::new();
        for (code, failed) in [("200", false), ("500", true)] {
            let signal = Signal::Requests { rate, failed, has_incident };
            let requests = spec(metrics::REQUESTS, &target, &[("code", code)], signal);
            series.push(SeriesSpec { age_ms: HISTORY_MS, ..requests });
        }
        if job == "checkout" {
            series.push(spec(
                metrics::LATENCY,
                &target,
                &[],
                Signal::Latency { rate, has_incident },
            ));
        }
        let result = self.labels(&[("job", job)]);
        let ratio = Signal::ErrorRatio { has_incident };
        self.recorded.push(spec(metrics::ERROR_RATIO, &result, &[], ratio));
        if has_incident {
            for order in 0..RETRIED_ORDERS {
                let id = format!("{:016x}", self.random(order));
                let retries =
                    spec(metrics::RETRIES, &target, &[("order_id", &id)], Signal::Constant(1.0));
                series.push(SeriesSpec { age_ms: 0, ..retries });
            }
            let labels = [
                ("alertname", "HighErrorRate"),
                ("alertstate", "firing"),
                ("severity", "critical"),
            ];
            let alert = spec(metrics::ALERTS, &result, &labels, Signal::Constant(1.0));
            self.recorded.push(SeriesSpec { age_ms: INCIDENT_AGE_MS - ALERT_DELAY_MS, ..alert });
        }
        self.add_target(&target, series);
    }

    /// Adds the node exporter and the kubelet of a node.
    fn add_node(&mut self, index: u64) {
        let address = self.address(index);
        let pod = format!(
            "kube-prometheus-stack-prometheus-node-exporter-{:05x}",
            self.random(index) >> 44
        );
        let exporter = self.labels(&[
            ("job", "node-exporter"),
            ("service", "kube-prometheus-stack-prometheus-node-exporter"),
            ("namespace", "monitoring"),
            ("endpoint", "http-metrics"),
            ("instance", &format!("{address}:9100")),
            ("pod", &pod),
        ]);
        let used = match (self.fault, index) {
            (Some(Fault::FullDisk), 0) => 0.93,
            _ => 0.3 + (self.random(index) % 40) as f64 / 100.0,
        };
        let disk = [("device", "/dev/nvme0n1p1"), ("fstype", "xfs"), ("mountpoint", "/")];
        let series = vec![
            spec(metrics::DISK_SIZE, &exporter, &disk, Signal::Constant(DISK_BYTES)),
            spec(
                metrics::DISK_FREE,
                &exporter,
                &disk,
                Signal::FreeSpace { size: DISK_BYTES, used },
            ),
        ];
        self.add_target(&exporter, series);

        let kubelet = self.labels(&[
            ("job", "kubelet"),
            ("service", "kube-prometheus-stack-kubelet"),
            ("endpoint", "https-metrics"),
            ("metrics_path", "/metrics/cadvisor"),
            ("instance", &format!("{address}:10250")),
            ("node", &format!("ip-{}.compute.internal", address.replace('.', "-"))),
        ]);
        let containers = WORKLOADS.iter().flat_map(|name| self.container(&kubelet, name, index));
        let series = containers.collect();
        self.add_target(&kubelet, series);
    }

    /// Returns the series of a workload's container on a node.
    fn container(&self, kubelet: &Labels, workload: &str, node: u64) -> [SeriesSpec; 2] {
        let pod = self.pod(workload, node);
        let name = [0, 1, 2, 3].map(|part| format!("{:016x}", self.random((&pod, part)))).concat();
        let id = format!(
            "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{}.slice/\
             cri-containerd-{name}.scope",
            &name[28..]
        );
        let image = format!("registry.example.org/shop/{workload}:v2.41.0");
        let labels = [
            ("namespace", "shop"),
            ("container", workload),
            ("pod", &pod),
            ("image", &image),
            ("name", &name),
            ("id", &id),
        ];
        let size = 1.0 + (self.random(&pod) % 100) as f64 / 50.0;
        [
            spec(metrics::MEMORY, kubelet, &labels, Signal::Gauge { mean: 2e8 * size }),
            spec(metrics::CPU, kubelet, &labels, Signal::Counter { rate: size }),
        ]
    }

    /// Adds the series of a target and the series that describe its scrape.
    fn add_target(&mut self, target: &Labels, series: Vec<SeriesSpec>) {
        let before = series.iter().filter(|series| series.age_ms > 0).count() as f64;
        let count = Signal::Step { before, after: series.len() as f64 };
        self.scraped.push(spec(metrics::UP, target, &[], Signal::Constant(1.0)));
        self.scraped.push(spec(metrics::SCRAPED, target, &[], count));
        self.scraped.extend(series);
    }

    /// Returns `pairs` with the cluster's external labels.
    fn labels(&self, pairs: &[(&str, &str)]) -> Labels {
        let external = [("cluster", self.name.as_str()), ("prometheus", PROMETHEUS)];
        with_labels(&with_labels(&Labels::empty(), &external), pairs)
    }

    fn pod(&self, workload: &str, node: u64) -> String {
        let (template, suffix) = (self.random(workload) >> 24, self.random((workload, node)) >> 44);
        format!("{workload}-{template:010x}-{suffix:05x}")
    }

    fn address(&self, key: impl Hash) -> String {
        let [a, b, c, ..] = self.random(key).to_le_bytes();
        format!("10.{a}.{b}.{c}")
    }

    /// Returns a pseudorandom number that depends only on the cluster's name and on `key`.
    fn random(&self, key: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        (&self.name, key).hash(&mut hasher);
        hasher.finish()
    }
}

fn spec((name, ..): Metric, target: &Labels, pairs: &[(&str, &str)], signal: Signal) -> SeriesSpec {
    let labels = with_labels(&with_labels(target, pairs), &[(METRIC_NAME, name)]);
    SeriesSpec { labels, signal, age_ms: SHORT_HISTORY_MS }
}

/// Returns a copy of `labels` in which `pairs` are set.
pub(crate) fn with_labels(labels: &Labels, pairs: &[(&str, &str)]) -> Labels {
    let mut builder = labels.builder();
    for &(name, value) in pairs {
        builder.set(name, value);
    }
    builder.build()
}
