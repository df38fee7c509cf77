//! Generates native histogram series with exponential buckets at schema 3 and increasing counts.
//!
//! The encoder writes these fields of the `Histogram` message: `count_int = 1`, `sum = 3`, `schema
//! = 4`, `zero_threshold = 5`, `zero_count_int = 6`, `positive_spans = 11`, `positive_deltas = 12`,
//! `timestamp = 15`.

use super::kube::{ClusterSpec, Pod};
use super::protobuf::{field, series_head, varint, zigzag};
use super::random::Random;

const SCHEMA: i64 = 3;
const BUCKETS: usize = 24;

/// The state of one native histogram series.
#[derive(Debug)]
pub struct NativeHistogram {
    pod: u32,
    labels: Vec<u8>,
    random: Random,
    buckets: [u64; BUCKETS],
    zero: u64,
    sum: f64,
}

impl NativeHistogram {
    /// Creates a series without observations. `labels` must already be encoded.
    pub fn new(pod: u32, labels: Vec<u8>, random: Random) -> Self {
        Self { pod, labels, random, buckets: [0; BUCKETS], zero: 0, sum: 0.0 }
    }

    /// Creates the native histogram series of a pod. `mean_count` is the average number of series
    /// per pod and may be fractional.
    pub fn for_pod(pod: &Pod, spec: &ClusterSpec, mean_count: f64) -> Vec<Self> {
        let stream = u64::from(pod.number()) << 32 | u64::from(pod.generation());
        let mut random = Random::new(spec.seed ^ 0x4157, stream);
        let count = (mean_count + random.unit()) as u64;
        let new_series = |n: u64| {
            let labels = pod.extra_series_labels(spec, &format!("native_latency_{n}_seconds"));
            Self::new(pod.number(), labels, Random::new(spec.seed ^ (n + 1), stream))
        };
        (0..count).map(new_series).collect()
    }

    /// Returns the number of the pod that exposes this series.
    pub fn pod(&self) -> u32 {
        self.pod
    }

    /// Advances the histogram by one scrape and appends the encoded series to `out`.
    pub fn step(&mut self, time: i64, out: &mut Vec<u8>) {
        for _ in 0..self.random.below(12) {
            // Add two random numbers, so that the middle buckets get the most observations.
            let half = BUCKETS as u32 / 2;
            let bucket = self.random.below(half) + self.random.below(half + 1);
            self.buckets[bucket as usize] += 1;
            self.sum += 0.001 * self.random.unit() * f64::from(1 + bucket);
        }
        let mut histogram = Vec::with_capacity(96);
        histogram.push(0x08);
        varint(self.zero + self.buckets.iter().sum::<u64>(), &mut histogram);
        histogram.push(0x19);
        histogram.extend_from_slice(&self.sum.to_le_bytes());
        histogram.push(0x20);
        varint(zigzag(SCHEMA), &mut histogram);
        histogram.push(0x29);
        histogram.extend_from_slice(&1e-9f64.to_le_bytes());
        histogram.push(0x30);
        varint(self.zero, &mut histogram);
        let mut span = vec![0x08];
        varint(zigzag(-60), &mut span);
        span.push(0x10);
        varint(BUCKETS as u64, &mut span);
        field(0x5A, &span, &mut histogram);
        let (mut deltas, mut previous) = (Vec::new(), 0);
        for count in self.buckets {
            varint(zigzag(count as i64 - previous), &mut deltas);
            previous = count as i64;
        }
        field(0x62, &deltas, &mut histogram);
        histogram.push(0x78);
        varint(time as u64, &mut histogram);
        let mut content = self.labels.clone();
        field(0x22, &histogram, &mut content);
        series_head(content.len(), out);
        out.extend_from_slice(&content);
    }
}
