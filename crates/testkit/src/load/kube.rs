//! A synthetic Kubernetes cluster, in which each pod is a scrape target of 100 series with 11
//! labels.
//!
//! All data is derived from the seed, the pod number and the pod's generation, so it does not
//! depend on the number of connections. Pods are replaced one at a time (churn) or all at once (a
//! rollout). The series of a replaced pod get stale markers. Its successor has a new name, and its
//! counters start at 0.

use varve_model::Labels;

use super::families::{self, ExposedSeries};
use super::protobuf;
use super::random::Random;
use super::values::{Observations, Value};

/// Number of series per pod.
pub const POD_SERIES: usize = 100;

/// The cluster's services, as pairs of namespace and service name.
pub const SERVICES: [(&str, &str); 30] = [
    ("shop", "checkout"),
    ("shop", "cart-api"),
    ("shop", "catalog"),
    ("shop", "pricing"),
    ("shop", "recommendations"),
    ("shop", "search-frontend"),
    ("payments", "authorizer"),
    ("payments", "ledger"),
    ("payments", "payouts"),
    ("payments", "fraud-scoring"),
    ("identity", "login"),
    ("identity", "sessions"),
    ("identity", "accounts"),
    ("logistics", "shipping"),
    ("logistics", "tracking"),
    ("logistics", "warehouse"),
    ("logistics", "routing"),
    ("messaging", "mailer"),
    ("messaging", "push-gateway"),
    ("messaging", "templates"),
    ("data-platform", "ingest"),
    ("data-platform", "stream-processor"),
    ("data-platform", "feature-store"),
    ("data-platform", "exporter"),
    ("edge", "api-gateway"),
    ("edge", "rate-limiter"),
    ("edge", "image-resizer"),
    ("support", "tickets"),
    ("support", "chat"),
    ("support", "knowledge-base"),
];

/// The size, timing and churn of a synthetic cluster.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// Number of pods, each with [`POD_SERIES`] series.
    pub pods: u32,
    /// Seed of all random values.
    pub seed: u64,
    /// Time of the first scrape, in Unix milliseconds.
    pub start_ms: i64,
    /// Scrape interval, in milliseconds.
    pub interval_ms: i64,
    /// Maximum jitter of a scrape timestamp in either direction, in milliseconds.
    pub jitter_ms: u32,
    /// Fraction of pods replaced per hour.
    pub churn: f64,
    /// The scrape at which all pods are replaced, if any.
    pub rollout: Option<u64>,
    /// Value of an additional `prometheus_replica` label.
    pub replica: Option<&'static str>,
}

impl ClusterSpec {
    /// Returns the generation of pod number `pod` at the given scrape. The generation changes each
    /// time the pod is replaced.
    ///
    /// The low 24 bits count replacements by churn. Bit 24 is set after the rollout.
    pub fn generation(&self, pod: u32, scrape: u64) -> u32 {
        let rollout_bit = u32::from(self.rollout.is_some_and(|index| scrape >= index)) << 24;
        let hours = (scrape as i64 * self.interval_ms) as f64 / 3_600_000.0;
        let replaced = (self.churn * hours * f64::from(self.pods)) as u64;
        // Multiply by a prime, so that consecutive replacements affect different services.
        let position = u64::from(pod) * 7919 % u64::from(self.pods.max(1));
        let due = (replaced + u64::from(self.pods) - 1).saturating_sub(position);
        rollout_bit + (due / u64::from(self.pods.max(1))) as u32
    }
}

/// The current state of one pod.
#[derive(Debug)]
pub struct Pod {
    number: u32,
    generation: u32,
    random: Random,
    values: Vec<Value>,
}

impl Pod {
    /// Creates a pod, and calls `each` with the encoded labels of each series, in order.
    pub fn new(spec: &ClusterSpec, number: u32, generation: u32, each: impl FnMut(&[u8])) -> Self {
        let (random, exposed) = exposed(spec, number, generation);
        encode(spec, number, generation, &exposed, each);
        Self { number, generation, random, values: exposed.iter().map(|e| e.value).collect() }
    }

    /// Calls `each` with the protobuf-encoded labels of each series, in the same order as
    /// `Pod::new`.
    pub fn labels(&self, spec: &ClusterSpec, each: impl FnMut(&[u8])) {
        let (_, exposed) = exposed(spec, self.number, self.generation);
        encode(spec, self.number, self.generation, &exposed, each);
    }

    /// Returns the label sets of the pod's series, in the order of [`Pod::step`].
    pub fn label_sets(&self, spec: &ClusterSpec) -> Vec<Labels> {
        let (_, exposed) = exposed(spec, self.number, self.generation);
        let mut all = Vec::with_capacity(exposed.len());
        for_each_label_set(spec, self.number, self.generation, &exposed, |pairs| {
            let mut labels = Labels::empty().builder();
            for (name, value) in pairs {
                labels.set(name, value);
            }
            all.push(labels.build());
        });
        all
    }

    /// Returns the encoded labels of an additional series, for use as a native histogram.
    pub fn extra_series_labels(&self, spec: &ClusterSpec, name: &str) -> Vec<u8> {
        let (_, service) = service(spec, self.number);
        let value = Value::new(super::values::Kind::Constant, 0, 0.0, &mut Random::new(0, 0));
        let name = format!("{}_{name}", service.replace('-', "_"));
        let mut out = Vec::new();
        let exposed = [ExposedSeries { name, extra_label: None, value }];
        encode(spec, self.number, self.generation, &exposed, |l| out.extend_from_slice(l));
        out
    }

    /// Returns the pod's number in the cluster.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns the pod's generation. See [`ClusterSpec::generation`].
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns the timestamp of a scrape, including the pod's offset in the interval and random
    /// jitter.
    pub fn time(&mut self, spec: &ClusterSpec, scrape: u64) -> i64 {
        let offset = spec.interval_ms * i64::from(self.number) / i64::from(spec.pods.max(1));
        let jitter = i64::from(self.random.below(2 * spec.jitter_ms + 1));
        let interval_start = spec.start_ms + scrape as i64 * spec.interval_ms;
        interval_start + offset + jitter - i64::from(spec.jitter_ms)
    }

    /// Advances the pod by one scrape and returns the value of each series.
    pub fn step(&mut self) -> impl Iterator<Item = f64> + '_ {
        let Self { random, values, .. } = self;
        let mut observed = Observations::default();
        values.iter_mut().map(move |v| v.step(random, &mut observed))
    }

    /// Returns a random number below `below` from the pod's generator.
    pub fn draw(&mut self, below: u32) -> u32 {
        self.random.below(below)
    }
}

fn service(spec: &ClusterSpec, number: u32) -> (&'static str, &'static str) {
    let index = u64::from(number) * SERVICES.len() as u64 / u64::from(spec.pods.max(1));
    SERVICES[(index as usize).min(SERVICES.len() - 1)]
}

fn exposed(spec: &ClusterSpec, number: u32, generation: u32) -> (Random, Vec<ExposedSeries>) {
    let stream = u64::from(number) << 32 | u64::from(generation);
    let mut random = Random::new(spec.seed, stream);
    let (_, service) = service(spec, number);
    let exposed = families::pod(service, &mut random);
    (random, exposed)
}

/// Calls `each` with the protobuf-encoded labels of each series.
fn encode(
    spec: &ClusterSpec,
    number: u32,
    generation: u32,
    exposed: &[ExposedSeries],
    mut each: impl FnMut(&[u8]),
) {
    let mut out = Vec::with_capacity(400);
    for_each_label_set(spec, number, generation, exposed, |pairs| {
        out.clear();
        protobuf::labels(pairs, &mut out);
        each(&out);
    });
}

/// Calls `each` with the 11 labels of each series, using Kubernetes-style names.
fn for_each_label_set(
    spec: &ClusterSpec,
    number: u32,
    generation: u32,
    exposed: &[ExposedSeries],
    mut each: impl FnMut(Vec<(&str, &str)>),
) {
    let (namespace, service) = service(spec, number);
    let mut random = Random::new(spec.seed ^ 0x5EED, u64::from(number) << 32);
    let rollout = generation >> 24;
    let node = random.below(spec.pods / 30 + 1);
    let (a, b) = (node >> 8 & 0xFF, node & 0xFF);
    let mut generation_random =
        Random::new(spec.seed ^ 0xF00D, u64::from(number) << 32 | u64::from(generation));
    let letters = |random: &mut Random, n: usize| -> String {
        let set = b"bcdfghjklmnpqrstvwxz2456789";
        (0..n).map(|_| char::from(set[random.below(set.len() as u32) as usize])).collect()
    };
    let mut replica_set = Random::new(spec.seed ^ u64::from(rollout), service.len() as u64 * 31);
    let pod = format!(
        "{service}-{}-{}",
        letters(&mut replica_set, 10),
        letters(&mut generation_random, 5)
    );
    let instance = format!("10.{}.{}.{}:8080", 64 + a, b, 2 + generation_random.below(250));
    let node = format!("ip-10-64-{a}-{b}.eu-west-1.compute.internal");
    let (job, endpoint) = (format!("{namespace}/{service}"), "http-metrics");
    let version = format!("v1.{}.0", 40 + rollout);
    for ExposedSeries { name, extra_label, .. } in exposed {
        let extra_label = extra_label.unwrap_or(("version", &version));
        let mut labels = vec![
            ("__name__", name.as_str()),
            ("cluster", "prod-eu-west-1"),
            ("namespace", namespace),
            ("pod", &pod),
            ("container", service),
            ("node", &node),
            ("instance", &instance),
            ("job", &job),
            ("service", service),
            ("endpoint", endpoint),
            extra_label,
        ];
        labels.extend(spec.replica.map(|replica| ("prometheus_replica", replica)));
        each(labels);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn spec() -> ClusterSpec {
        ClusterSpec {
            pods: 50,
            seed: 1,
            start_ms: 1_795_000_000_000,
            interval_ms: 15_000,
            jitter_ms: 5,
            churn: 0.1,
            rollout: Some(10_000),
            replica: None,
        }
    }

    #[test]
    fn churn_replaces_configured_fraction_of_pods() {
        let spec = spec();
        let replacements = |scrape| (0..50).map(|pod| spec.generation(pod, scrape)).sum::<u32>();
        assert_eq!(
            (replacements(0), replacements(240), replacements(480), replacements(2400)),
            (0, 5, 10, 50)
        );
        assert!((0..50).all(|pod| spec.generation(pod, 10_000) >> 24 == 1));
    }

    #[test]
    fn series_are_deterministic_and_unique_per_pod_generation() {
        let spec = spec();
        let mut all = BTreeSet::new();
        for (pod, generation) in [(0, 0), (1, 0), (49, 0), (0, 1), (0, 1 << 24)] {
            let mut initial = Vec::new();
            let mut first = Pod::new(&spec, pod, generation, |l| initial.push(l.to_vec()));
            let mut encoded_again = Vec::new();
            first.labels(&spec, |l| encoded_again.push(l.to_vec()));
            assert_eq!(initial, encoded_again);
            let mut second = Pod::new(&spec, pod, generation, |_| {});
            for scrape in 0..20 {
                assert_eq!(first.time(&spec, scrape), second.time(&spec, scrape));
                assert!(first.step().eq(second.step()));
            }
            all.extend(initial);
        }
        assert_eq!(all.len(), 5 * POD_SERIES);
    }
}
