//! Generates the series of a Kubernetes cluster that the kube-prometheus dashboards read.
//!
//! Every value is a function of its series and its timestamp, so all builds get the same samples.

use std::io;
use std::ops::Range;

use varve_model::stale_nan;

use crate::clock::HOUR_MS;
use crate::cost::client::Client;
use crate::load::protobuf;
use crate::load::random::Random;

/// Number of series of each pod.
pub(super) const SERIES_PER_POD: u32 = 12;
/// Time after which a pod is replaced by a pod with another name.
const POD_LIFETIME_MS: i64 = 12 * HOUR_MS;
const PODS_PER_WORKLOAD: u32 = 5;
const PODS_PER_NODE: u32 = 25;
const NAMESPACES: u32 = 10;
const CPUS_PER_NODE: u32 = 4;
const VERBS: [&str; 4] = ["GET", "LIST", "POST", "PUT"];
const RESOURCES: [&str; 4] = ["configmaps", "leases", "nodes", "pods"];
const BOUNDS: [&str; 10] = ["0.05", "0.1", "0.2", "0.4", "0.8", "1.5", "3", "10", "60", "+Inf"];
/// Size above which a write request is sent, in bytes.
const REQUEST_BYTES: usize = 1 << 20;

/// The shape of the data in each cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dataset {
    /// Number of pods that run at the same time.
    pub(super) pods: u32,
    /// Scrape interval, in milliseconds.
    pub(super) interval_ms: i64,
}

/// The course of a series' values.
#[derive(Clone, Copy)]
enum Values {
    Constant(f64),
    /// A gauge that varies around this number of bytes, in whole pages.
    Bytes(f64),
    /// A counter that increases by this mean rate per second.
    Counter(f64),
}

/// A pod, a node or an API server. Its series share labels, timestamps and random numbers.
struct Target {
    id: u64,
    labels: Vec<(&'static str, String)>,
    /// The time at which the counters of the target are zero.
    start_ms: i64,
    /// The time of the stale markers.
    end_ms: i64,
}

/// Encodes and sends the samples of one cluster in one time range.
struct Writer<'a> {
    dataset: Dataset,
    cluster: u64,
    range: Range<i64>,
    client: &'a mut Client,
    request: Vec<u8>,
}

impl Dataset {
    /// Writes the samples in `range` of the cluster with the given number.
    pub(super) fn write(
        self,
        client: &mut Client,
        cluster: usize,
        range: Range<i64>,
    ) -> io::Result<()> {
        let cluster = cluster as u64;
        let mut writer = Writer { dataset: self, cluster, range, client, request: Vec::new() };
        (0..self.pods).try_for_each(|slot| writer.pods(slot))?;
        (0..self.pods.div_ceil(PODS_PER_NODE)).try_for_each(|node| writer.node(node))?;
        writer.api_server()?;
        writer.client.write(&writer.request).map(drop)
    }
}

impl Writer<'_> {
    /// Adds the consecutive pods of one replica of a workload. The pods of different slots are
    /// replaced at different times.
    fn pods(&mut self, slot: u32) -> io::Result<()> {
        let phase_ms = POD_LIFETIME_MS * i64::from(slot) / i64::from(self.dataset.pods);
        let generation_at = |time_ms: i64| (time_ms - phase_ms) / POD_LIFETIME_MS;
        let first = generation_at(self.range.start - self.dataset.interval_ms);
        for generation in first..=generation_at(self.range.end) {
            self.pod(slot, generation * POD_LIFETIME_MS + phase_ms)?;
        }
        Ok(())
    }

    fn pod(&mut self, slot: u32, start_ms: i64) -> io::Result<()> {
        let mut random = Random::new(start_ms as u64, self.cluster);
        let (id, number) = (random.draw(), slot / PODS_PER_WORKLOAD);
        let workload = format!("app-{number}");
        let node = format!("node-{}", random.below(self.dataset.pods.div_ceil(PODS_PER_NODE)));
        let labels = vec![
            ("namespace", format!("ns-{}", number % NAMESPACES)),
            ("pod", format!("{workload}-{:010x}", id >> 24)),
        ];
        let pod = Target { id, labels, start_ms, end_ms: start_ms + POD_LIFETIME_MS };
        let (kubelet, state) = (("job", "kubelet"), ("job", "kube-state-metrics"));
        for (container, size) in [("app", 0.2 + random.unit()), ("proxy", 0.05)] {
            let container = ("container", container);
            let labels = [kubelet, container, ("instance", &node)];
            self.add(&pod, "container_cpu_usage_seconds_total", &labels, Values::Counter(size))?;
            let bytes = Values::Bytes(size * 1e9);
            self.add(&pod, "container_memory_working_set_bytes", &labels, bytes)?;
            for (resource, value) in [("cpu", 0.5), ("memory", 1e9)] {
                let (labels, value) =
                    ([state, container, ("resource", resource)], Values::Constant(value));
                self.add(&pod, "kube_pod_container_resource_requests", &labels, value)?;
            }
        }
        let (traffic, one) = (Values::Counter(1e5 * random.unit()), Values::Constant(1.0));
        let labels = [kubelet, ("instance", &node), ("interface", "eth0")];
        self.add(&pod, "container_network_receive_bytes_total", &labels, traffic)?;
        self.add(&pod, "kube_pod_info", &[state, ("node", &node), ("host_network", "false")], one)?;
        self.add(&pod, "kube_pod_status_phase", &[state, ("phase", "Running")], one)?;
        let kind = if number.is_multiple_of(7) { "statefulset" } else { "deployment" };
        let labels = [("workload", &*workload), ("workload_type", kind)];
        self.add(&pod, "namespace_workload_pod:kube_pod_owner:relabel", &labels, one)
    }

    fn node(&mut self, number: u32) -> io::Result<()> {
        let node = self.permanent_target(number.into(), ("node", format!("node-{number}")));
        let state = ("job", "kube-state-metrics");
        self.add(&node, "kube_node_info", &[state], Values::Constant(1.0))?;
        let (labels, cpus) = ([state, ("resource", "cpu")], Values::Constant(CPUS_PER_NODE.into()));
        self.add(&node, "kube_node_status_allocatable", &labels, cpus)?;
        for cpu in (0..CPUS_PER_NODE).map(|cpu| cpu.to_string()) {
            for (mode, rate) in [("idle", 0.6), ("iowait", 0.02), ("system", 0.08), ("user", 0.3)] {
                let labels = [("job", "node-exporter"), ("cpu", &cpu), ("mode", mode)];
                self.add(&node, "node_cpu_seconds_total", &labels, Values::Counter(rate))?;
            }
        }
        Ok(())
    }

    fn api_server(&mut self) -> io::Result<()> {
        let server = self.permanent_target(u64::MAX, ("job", "apiserver".to_owned()));
        for (verb, speed) in VERBS.into_iter().zip([0.2, 0.7, 0.4, 0.5]) {
            for resource in RESOURCES {
                for (bucket, le) in (1..).zip(BOUNDS) {
                    let labels = [("verb", verb), ("resource", resource), ("le", le)];
                    let values = Values::Counter(20.0 * (1.0 - f64::powi(speed, bucket)));
                    self.add(
                        &server,
                        "apiserver_request_duration_seconds_bucket",
                        &labels,
                        values,
                    )?;
                }
            }
        }
        Ok(())
    }

    fn permanent_target(&self, number: u64, label: (&'static str, String)) -> Target {
        let id = Random::new(number, self.cluster).draw();
        Target { id, labels: vec![label], start_ms: 0, end_ms: i64::MAX }
    }

    /// Adds the samples of one series, and sends the request first if it is full.
    fn add(
        &mut self,
        target: &Target,
        name: &str,
        labels: &[(&str, &str)],
        values: Values,
    ) -> io::Result<()> {
        let interval_ms = self.dataset.interval_ms;
        let offset_ms = (target.id % interval_ms as u64) as i64;
        let start_ms = self.range.start.max(target.start_ms);
        let first_ms = start_ms + (offset_ms - start_ms).rem_euclid(interval_ms);
        let end_ms = self.range.end.min(target.end_ms.saturating_add(interval_ms));
        let times: Vec<i64> = (first_ms..end_ms).step_by(interval_ms as usize).collect();
        if times.is_empty() {
            return Ok(());
        }
        if self.request.len() > REQUEST_BYTES {
            self.client.write(&self.request)?;
            self.request.clear();
        }
        let value = |&time_ms: &i64| {
            let noise = Random::new(target.id, time_ms as u64).unit();
            let age_ms = (time_ms - target.start_ms) as f64 + noise * interval_ms as f64;
            match values {
                _ if time_ms >= target.end_ms => stale_nan(),
                Values::Constant(value) => value,
                Values::Bytes(mean) => (mean * (0.99 + 0.02 * noise) / 4096.0).round() * 4096.0,
                Values::Counter(rate) => (rate * age_ms).round() / 1000.0,
            }
        };
        let own = target.labels.iter().map(|(name, value)| (*name, value.as_str()));
        let pairs = own.chain(labels.iter().copied()).chain([("__name__", name)]);
        let (mut encoded, values) = (Vec::new(), times.iter().map(value).collect::<Vec<_>>());
        protobuf::labels(pairs.collect(), &mut encoded);
        protobuf::column(&encoded, &times, &values, &mut self.request);
        Ok(())
    }
}
