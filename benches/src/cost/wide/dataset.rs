//! Generates two hours of the synthetic cluster, with metric names that span all services.
//!
//! With 200,000 active series, the two hours contain about 8,600 request counters, 8,600 histogram
//! buckets and 17,500 memory gauges. Requests have many samples per series, to shorten the load.

use std::io;
use std::ops::Range;

use varve_model::{Labels, WINDOW_MS};

use crate::clock::now_ms;
use crate::cost::bench::Bench;
use crate::cost::server::Server;
use crate::cost::setup::Kind;
use crate::load::cluster::STALE;
use crate::load::kube::{ClusterSpec, POD_SERIES, Pod};
use crate::load::native_histogram::NativeHistogram;
use crate::load::protobuf;
use crate::load::random::Random;

/// Scrape interval, in milliseconds.
pub(super) const INTERVAL_MS: i64 = 30_000;
/// Name of the native histograms in [`Variant::Histograms`].
pub(super) const NATIVE_METRIC: &str = "http_request_duration_seconds";
/// Name of the classic histogram buckets in the other variants.
pub(super) const BUCKET_METRIC: &str = "http_request_duration_seconds_bucket";
/// Name of the request counters.
pub(super) const COUNTER_METRIC: &str = "http_requests_total";
/// Upper bound of a sample's delay in [`Variant::Unshared`].
const MAX_DELAY_MS: u32 = 10;
/// Number of pods whose samples share a write request.
const PODS_PER_REQUEST: usize = 10;

/// The type of samples in a dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Variant {
    /// Floats. The series of a pod share their timestamps.
    Default,
    /// Floats. Each series has its own timestamps.
    Unshared,
    /// Native histograms in all queries that use `rate`.
    Histograms,
}

impl Variant {
    /// Returns whether the benchmark measures a server with this variant.
    pub(super) fn supports(self, kind: Kind) -> bool {
        kind.is_varve() || (kind == Kind::Victoria && self != Self::Histograms)
    }
}

/// The definition of the samples that every server receives.
pub(super) struct Dataset {
    /// Name of the report, and prefix of the data directories.
    pub(super) name: String,
    pub(super) variant: Variant,
    spec: ClusterSpec,
}

impl Dataset {
    /// Defines a dataset in the latest complete two-hour window, or in an earlier run's window.
    pub(super) fn new(bench: &Bench, series: u32, variant: Variant) -> io::Result<Self> {
        let name = format!("wide-{variant:?}-{series}").to_lowercase();
        let end_ms = bench.end_of_data(&name, (now_ms() - INTERVAL_MS) / WINDOW_MS * WINDOW_MS)?;
        let spec = ClusterSpec {
            pods: series.div_ceil(POD_SERIES as u32),
            seed: 1,
            start_ms: end_ms - WINDOW_MS + 1,
            interval_ms: INTERVAL_MS,
            jitter_ms: 0,
            churn: 0.1,
            rollout: None,
            replica: None,
        };
        Ok(Self { name, variant, spec })
    }

    /// Returns the time at which all pods have completed the given number of scrapes.
    pub(super) fn time_after(&self, scrapes: u64) -> i64 {
        self.spec.start_ms + scrapes as i64 * INTERVAL_MS
    }

    /// Returns a generator that starts at the first scrape.
    pub(super) fn generator(&self) -> Generator<'_> {
        let targets = (0..self.spec.pods).map(|number| Target::new(self, number, 0)).collect();
        Generator { data: self, targets }
    }
}

/// The current state of all pods.
pub(super) struct Generator<'a> {
    data: &'a Dataset,
    targets: Vec<Target>,
}

impl Generator<'_> {
    /// Writes a range of scrapes, which must follow the range of the previous call.
    pub(super) fn write(&mut self, server: &Server, scrapes: Range<u64>) -> io::Result<()> {
        let (mut client, mut request) = (server.client(), Vec::new());
        for batch in self.targets.chunks_mut(PODS_PER_REQUEST) {
            request.clear();
            for target in batch {
                target.scrape(self.data, scrapes.clone(), &mut request);
            }
            client.write(&request)?;
        }
        Ok(())
    }
}

/// A pod and its series.
struct Target {
    pod: Pod,
    series: Vec<Series>,
}

impl Target {
    fn new(data: &Dataset, number: u32, generation: u32) -> Self {
        let mut pod = Pod::new(&data.spec, number, generation, |_| {});
        let label_sets = pod.label_sets(&data.spec);
        let series = label_sets.iter().map(|labels| Series::new(data.variant, &mut pod, labels));
        Self { series: series.collect(), pod }
    }

    /// Appends the samples of this pod, and of the pods that replace it, to `request`.
    fn scrape(&mut self, data: &Dataset, scrapes: Range<u64>, request: &mut Vec<u8>) {
        for scrape in scrapes {
            let (number, time) = (self.pod.number(), self.pod.time(&data.spec, scrape));
            let generation = data.spec.generation(number, scrape);
            if generation != self.pod.generation() {
                for series in &mut self.series {
                    series.push(time, f64::from_bits(STALE));
                    series.flush(request);
                }
                *self = Self::new(data, number, generation);
            }
            for (series, value) in self.series.iter_mut().zip(self.pod.step()) {
                match &mut series.histogram {
                    Some(histogram) => histogram.step(time, request),
                    None => series.push(time, value),
                }
            }
        }
        self.series.iter_mut().for_each(|series| series.flush(request));
    }
}

/// A series and its unsent float samples.
struct Series {
    labels: Vec<u8>,
    histogram: Option<Box<NativeHistogram>>,
    /// The generator of timestamp delays, if the series has its own timestamps.
    delays: Option<Random>,
    samples: Vec<(i64, f64)>,
}

impl Series {
    fn new(variant: Variant, pod: &mut Pod, original: &Labels) -> Self {
        let name = shared_name(original.get("__name__"), pod.number());
        let is_native = variant == Variant::Histograms && name == BUCKET_METRIC;
        let pairs = original.iter().map(|(label, value)| match label {
            "__name__" => (label, if is_native { NATIVE_METRIC } else { name.as_str() }),
            "le" if is_native => ("handler", value),
            "node" if name == "kube_pod_info" => ("host_ip", value),
            _ => (label, value),
        });
        let mut labels = Vec::new();
        protobuf::labels(pairs.collect(), &mut labels);
        let random = Random::new(pod.draw(u32::MAX).into(), pod.number().into());
        let histogram = is_native
            .then(|| Box::new(NativeHistogram::new(pod.number(), labels.clone(), random.clone())));
        let delays = (variant == Variant::Unshared).then_some(random);
        Self { labels, histogram, delays, samples: Vec::new() }
    }

    fn push(&mut self, time: i64, value: f64) {
        let delay = self.delays.as_mut().map_or(0, |random| random.below(MAX_DELAY_MS));
        self.samples.push((time + i64::from(delay), value));
    }

    fn flush(&mut self, request: &mut Vec<u8>) {
        if !self.samples.is_empty() {
            let (times, values): (Vec<_>, Vec<_>) = self.samples.drain(..).unzip();
            protobuf::column(&self.labels, &times, &values, request);
        }
    }
}

/// Maps a metric of the synthetic cluster to the name that the queries select, if there is one.
///
/// Three of ten pods are web servers, which share their HTTP metrics and one more memory gauge.
fn shared_name(name: &str, pod: u32) -> String {
    let is_web_server = pod % 10 < 3;
    match name {
        "go_info" => "kube_pod_info".to_owned(),
        "process_resident_memory_bytes" if is_web_server => "container_memory_rss".to_owned(),
        _ if is_web_server && name.ends_with(COUNTER_METRIC) => COUNTER_METRIC.to_owned(),
        _ if is_web_server && name.ends_with(BUCKET_METRIC) => BUCKET_METRIC.to_owned(),
        _ => name.replace("go_memstats_heap_", "container_memory_"),
    }
}
