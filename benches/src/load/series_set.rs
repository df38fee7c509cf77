//! A fixed set of simple series, for benchmarks that need exact control over labels and timestamps.

use super::protobuf;
use super::random::Random;

/// Approximate number of samples in a request of [`SeriesSet::counters`].
const SAMPLES_PER_REQUEST: usize = 60_000;
/// Maximum increase of a counter between two samples.
const MAX_INCREASE: u32 = 4096;

/// Series with encoded labels. Each method returns uncompressed write requests.
#[derive(Debug)]
pub struct SeriesSet {
    /// The encoded labels and the current counter value of each series.
    series: Vec<(Vec<u8>, f64)>,
    random: Random,
}

impl SeriesSet {
    /// Creates `count` series. `labels` returns the label set for the number of a series.
    pub fn new<const N: usize>(
        count: u32,
        labels: impl Fn(u32) -> [(&'static str, String); N],
    ) -> Self {
        let encode = |number| {
            let (pairs, mut encoded) = (labels(number), Vec::new());
            protobuf::labels(pairs.iter().map(|(n, v)| (*n, v.as_str())).collect(), &mut encoded);
            (encoded, 0.0)
        };
        Self { series: (0..count).map(encode).collect(), random: Random::new(1, 0) }
    }

    /// Creates `count` series of the pods `<prefix>-0`, `<prefix>-1` and so on. Each pod has the
    /// metrics `metric_0` to `metric_49`.
    pub fn pods(count: u32, prefix: &str) -> Self {
        Self::new(count, |n| {
            let (name, pod) = (format!("metric_{}", n % 50), format!("{prefix}-{}", n / 50));
            [("__name__", name), ("job", "bench".to_owned()), ("pod", pod)]
        })
    }

    /// Returns a request with one constant sample per series.
    pub fn scrape(&self, ms: i64) -> Vec<u8> {
        let mut request = Vec::new();
        for (labels, _) in &self.series {
            protobuf::series(labels, 1.5, ms, &mut request);
        }
        request
    }

    /// Returns requests with a sample of every series at each of `times`. The values are counters,
    /// which continue in the next call.
    pub fn counters<'a>(&'a mut self, times: &'a [i64]) -> impl Iterator<Item = Vec<u8>> + 'a {
        let Self { series, random } = self;
        series.chunks_mut(SAMPLES_PER_REQUEST.div_ceil(times.len())).map(move |batch| {
            let (mut request, mut values) = (Vec::new(), vec![0.0; times.len()]);
            for (labels, counter) in batch {
                values.fill_with(|| {
                    *counter += f64::from(random.below(MAX_INCREASE));
                    *counter
                });
                protobuf::column(labels, times, &values, &mut request);
            }
            request
        })
    }
}
