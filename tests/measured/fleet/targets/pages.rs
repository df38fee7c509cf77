//! The metrics of a site. Every value is a function of the time, so both servers of an HA pair
//! scrape consistent values.

use std::sync::OnceLock;

use varve_wire::exposition::Family;
use varve_wire::prompb::client::{
    BucketSpan, Counter, Gauge, Histogram, LabelPair, Metric, MetricType,
};

use crate::fleet::incidents::{Incident, Kind};
use crate::fleet::scale::Scale;

/// Number of services that have no incident.
const HEALTHY_SERVICES: usize = 2;
const PODS_PER_SERVICE: usize = 2;
/// When a server of an HA pair stops sending, series that end within a few scrapes get no stale
/// marker. With this lifetime, these pods are within the tolerance of the checks, but the loss of
/// all stale markers is not.
const POD_LIFETIME_MINUTES: f64 = 24.0;
/// Time until the first pod is replaced. A series that is shorter than the range of `rate` has too
/// few samples for a comparison with the other server of an HA pair.
const FIRST_REPLACEMENT_MINUTES: f64 = 6.0;

/// The services of a site. Each service handles one request per millisecond.
pub(super) struct Workload {
    scale: Scale,
    /// The incidents, by service number.
    incidents: Vec<Incident>,
    started_ms: i64,
    /// The start of the scenario, in milliseconds since the epoch.
    pub(super) origin_ms: OnceLock<i64>,
}

impl Workload {
    pub(super) fn new(scale: Scale, incidents: Vec<Incident>, started_ms: i64) -> Self {
        Self { scale, incidents, started_ms, origin_ms: OnceLock::new() }
    }

    /// Returns the page at `path` in the protobuf format, or `None` if its target is down.
    pub(super) fn page(&self, path: &str, now_ms: i64) -> Option<Vec<u8>> {
        let moment = Moment {
            workload: self,
            uptime_ms: now_ms - self.started_ms,
            time_ms: self.origin_ms.get().map_or(0, |origin_ms| now_ms - origin_ms),
        };
        let families = match path {
            "/kube-state-metrics" => moment.kube_state_metrics(),
            "/kubelet" => moment.cadvisor(),
            "/gateway" => moment.gateway(),
            "/database" => moment.database()?,
            _ => return None,
        };
        let mut page = Vec::new();
        families.iter().for_each(|family| family.put(&mut page));
        Some(page)
    }
}

/// The state of a workload at one time.
struct Moment<'a> {
    workload: &'a Workload,
    uptime_ms: i64,
    /// The scenario time.
    time_ms: i64,
}

impl Moment<'_> {
    fn kube_state_metrics(&self) -> Vec<Family> {
        let mut pods = Family::new("kube_pod_info", MetricType::Gauge);
        for (pod, _) in self.pods() {
            pods.push(gauge(&[("pod", &pod), ("node", "node-1")], true));
        }
        let mut jobs = Family::new("kube_job_failed", MetricType::Gauge);
        let mut deployments =
            Family::new("kube_deployment_status_replicas_unavailable", MetricType::Gauge);
        for (service, name) in self.services() {
            jobs.push(gauge(&[("job_name", &name)], self.has(service, Kind::FailedJob)));
            let is_unavailable = self.has(service, Kind::UnavailableReplicas);
            deployments.push(gauge(&[("deployment", &name)], is_unavailable));
        }
        vec![pods, jobs, deployments]
    }

    fn cadvisor(&self) -> Vec<Family> {
        let mut cpu = Family::new("container_cpu_usage_seconds_total", MetricType::Counter);
        for (pod, age_ms) in self.pods() {
            cpu.push(counter(&[("pod", &pod), ("container", "app")], age_ms as f64 / 4000.0));
        }
        vec![cpu]
    }

    fn gateway(&self) -> Vec<Family> {
        let mut requests = Family::new("http_requests_total", MetricType::Counter);
        let mut durations = Family::new("http_request_duration_seconds", MetricType::Histogram);
        for (service, name) in self.services() {
            let failed = self.affected_requests(service, Kind::Errors);
            for (code, count) in [("200", self.uptime_ms - failed), ("500", failed)] {
                requests.push(counter(&[("service", &name), ("code", code)], count as f64));
            }
            let slow = self.affected_requests(service, Kind::Latency);
            let histogram = Some(duration_histogram(self.uptime_ms - slow, slow));
            durations.push(Metric { histogram, ..metric(&[("service", &name)]) });
        }
        vec![requests, durations]
    }

    fn database(&self) -> Option<Vec<Family>> {
        let mut queries = Family::new("database_queries_total", MetricType::Counter);
        queries.push(counter(&[], self.uptime_ms as f64));
        let is_down = self.services().any(|(service, _)| self.has(service, Kind::DatabaseDown));
        (!is_down).then(|| vec![queries])
    }

    /// Returns the number and the name of each service.
    fn services(&self) -> impl Iterator<Item = (usize, String)> {
        let count = self.workload.incidents.len() + HEALTHY_SERVICES;
        (0..count).map(|service| (service, format!("app-{service}")))
    }

    /// Returns the name and the age of each pod. Pods are replaced at different times.
    fn pods(&self) -> impl Iterator<Item = (String, i64)> {
        let lifetime_ms = self.workload.scale.minutes(POD_LIFETIME_MINUTES);
        let spread_ms = lifetime_ms - self.workload.scale.minutes(FIRST_REPLACEMENT_MINUTES);
        let count = self.services().count() * PODS_PER_SERVICE;
        (0..count).map(move |pod| {
            let time_ms = self.uptime_ms + spread_ms * pod as i64 / count as i64;
            let (service, generation) = (pod / PODS_PER_SERVICE, time_ms / lifetime_ms);
            (format!("app-{service}-{generation}-{pod}"), time_ms % lifetime_ms)
        })
    }

    fn incident(&self, service: usize, kind: Kind) -> Option<&Incident> {
        self.workload.incidents.get(service).filter(|incident| incident.kind == kind)
    }

    fn has(&self, service: usize, kind: Kind) -> bool {
        self.incident(service, kind).is_some_and(|incident| incident.span.contains(&self.time_ms))
    }

    /// Returns the number of requests that an incident of this kind has affected so far.
    fn affected_requests(&self, service: usize, kind: Kind) -> i64 {
        self.incident(service, kind).map_or(0, |Incident { span, .. }| {
            (self.time_ms.clamp(span.start, span.end) - span.start) / 2
        })
    }
}

/// Returns a native histogram of `fast` requests of 0.2 s and `slow` requests of 3 s.
fn duration_histogram(fast: i64, slow: i64) -> Histogram {
    let span = |offset| BucketSpan { offset: Some(offset), length: Some(1) };
    Histogram {
        sample_count: Some((fast + slow).unsigned_abs()),
        sample_sum: Some(0.2 * fast as f64 + 3.0 * slow as f64),
        schema: Some(0),
        // The buckets are (0.125, 0.25] and (2, 4].
        positive_span: vec![span(-2), span(3)],
        positive_delta: vec![fast, slow - fast],
        ..Histogram::default()
    }
}

fn metric(labels: &[(&str, &str)]) -> Metric {
    let pair = |&(name, value): &(&str, &str)| LabelPair {
        name: Some(name.to_owned()),
        value: Some(value.to_owned()),
    };
    let label = labels.iter().chain(&[("namespace", "shop")]).map(pair).collect();
    Metric { label, ..Metric::default() }
}

fn gauge(labels: &[(&str, &str)], is_set: bool) -> Metric {
    Metric { gauge: Some(Gauge { value: Some(f64::from(is_set)) }), ..metric(labels) }
}

fn counter(labels: &[(&str, &str)], value: f64) -> Metric {
    Metric { counter: Some(Counter { value: Some(value) }), ..metric(labels) }
}
