//! Generates write traffic in which every value can be computed from the writer, series and
//! timestamp.
//!
//! The traffic includes floats, NaNs, stale markers, integer and float histograms, out-of-order
//! samples and continuous series churn.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use varve_model::{Counts, Histogram, Labels, Series, Span};
use varve_wire::prompb::{RequestV2, compress, request_v1};

use crate::client;

/// The identity of a sample: its series number and its tick. A tick is a time step of `TICK_MS`
/// milliseconds, counted from `T0`.
pub type Sample = (u32, i64);

/// The length of a tick, in milliseconds. Each series has at most one sample per tick.
pub const TICK_MS: i64 = 30_000;
/// The timestamp of tick 0, in milliseconds.
pub const T0: i64 = 1_700_000_000_000 / TICK_MS * TICK_MS;
/// The number of active series per writer.
const ACTIVE_SERIES: usize = 16;
/// The maximum time for which the generator holds back a sample, in ticks. Older samples are never
/// sent, because Varve would refuse samples that are more than two hours late.
const MAX_DELAY_TICKS: i64 = 200;

/// Returns the timestamp of `tick`, in milliseconds.
pub fn time_ms(tick: i64) -> i64 {
    T0 + tick * TICK_MS
}

/// The value of a generated sample.
#[derive(Clone, Debug)]
pub enum SampleValue {
    /// A float, which may be NaN.
    Float(f64),
    /// A stale marker.
    Stale,
    /// A native histogram.
    Histogram(Arc<Histogram>),
}

/// Returns the value of a sample. It is deterministic and differs between adjacent series and
/// ticks.
pub fn sample_value(writer: u32, (id, tick): Sample) -> SampleValue {
    let mixed = i64::from(id) * 7919 + tick * 31 + i64::from(writer) * 104_729;
    let number = (mixed % 1_000_003) as f64 / 4.0;
    match id % 8 {
        5 if tick % 5 == 0 => SampleValue::Stale,
        5 if tick % 7 == 0 => SampleValue::Float(f64::NAN),
        6 => SampleValue::Histogram(Arc::new(histogram(id, tick, number, false))),
        7 => SampleValue::Histogram(Arc::new(histogram(id, tick, number, true))),
        _ => SampleValue::Float(number),
    }
}

fn counts(id: u32, tick: i64) -> [u64; 3] {
    [tick.unsigned_abs() % 3, 1 + tick.unsigned_abs() % 7, 2 + u64::from(id) % 5]
}

fn histogram(id: u32, tick: i64, sum: f64, floats: bool) -> Histogram {
    let [zero, low, high] = counts(id, tick);
    let counts = if floats {
        let [zero, low, high] = [zero, low, high].map(|c| c as f64 + 0.5);
        Counts::Float {
            count: zero + low + high,
            zero,
            positive: vec![low, high],
            negative: vec![],
        }
    } else {
        let count = zero + low + high;
        Counts::Int { count, zero, positive: vec![low, high], negative: vec![] }
    };
    Histogram {
        schema: 0,
        zero_threshold: 0.001,
        sum,
        reset_hint: Default::default(),
        positive_spans: vec![Span { offset: 1, length: 2 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts,
    }
}

/// Returns a sample's value in the JSON form of the query API. Returns `None` for a stale marker,
/// which the API omits.
pub fn api_value(writer: u32, sample: Sample) -> Option<Value> {
    let value = sample_value(writer, sample);
    let number = |v: f64| if v.is_nan() { "NaN".to_owned() } else { v.to_string() };
    match &value {
        SampleValue::Stale => None,
        SampleValue::Float(v) => Some(json!(number(*v))),
        SampleValue::Histogram(h) => {
            let add = if matches!(h.counts, Counts::Float { .. }) { 0.5 } else { 0.0 };
            let [zero, low, high] = counts(sample.0, sample.1).map(|c| c as f64 + add);
            let mut buckets = Vec::new();
            if zero > 0.0 {
                buckets.push(json!([3, "-0.001", "0.001", number(zero)]));
            }
            buckets.push(json!([0, "1", "2", number(low)]));
            buckets.push(json!([0, "2", "4", number(high)]));
            let count = number(zero + low + high);
            Some(json!({"count": count, "sum": number(h.sum), "buckets": buckets}))
        }
    }
}

/// Returns the labels of a writer's series `id`.
pub fn labels(writer: u32, id: u32) -> Vec<(String, String)> {
    [
        ("__name__", "kills".to_owned()),
        ("id", id.to_string()),
        ("pod", format!("pod-{}-{id:x}", id.wrapping_mul(2_654_435_761))),
        ("writer", writer.to_string()),
    ]
    .map(|(n, v)| (n.to_owned(), v))
    .to_vec()
}

/// An encoded write request and the samples that it contains.
pub struct Batch {
    /// The samples in the request.
    pub samples: Vec<Sample>,
    /// The content type, which selects the remote write version.
    pub content_type: &'static str,
    /// The compressed request body.
    pub body: bytes::Bytes,
    /// The number of float samples and the number of histogram samples.
    pub counts: [usize; 2],
}

/// A generator of write requests for one writer.
pub struct Traffic {
    writer: u32,
    random: StdRng,
    tick: i64,
    next_id: u32,
    active: Vec<u32>,
    /// Samples that were held back, to be sent out of order later.
    delayed: Vec<Sample>,
}

impl Traffic {
    /// Creates a generator from `seed`. Odd-numbered writers use remote write 2.0, and the others
    /// use 1.0.
    pub fn new(writer: u32, seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed ^ (u64::from(writer) << 48));
        let active = (0..ACTIVE_SERIES as u32).collect();
        Self { writer, random, tick: 0, next_id: ACTIVE_SERIES as u32, active, delayed: Vec::new() }
    }

    /// Generates the next request, at `tick` or one tick after the previous request, whichever is
    /// later.
    pub fn next(&mut self, tick: i64) -> Batch {
        self.tick = tick.max(self.tick + 1);
        if self.random.random_bool(0.3) {
            self.active.push(self.next_id);
            self.next_id += 1;
            if self.active.len() > ACTIVE_SERIES {
                self.active.remove(0);
            }
        }
        let mut samples = Vec::new();
        for id in self.active.clone() {
            // Varve drops a late stale marker if the series continues.
            let is_marker =
                matches!(sample_value(self.writer, (id, self.tick)), SampleValue::Stale);
            let late = self.random.random_bool(0.1) && !is_marker;
            if late { &mut self.delayed } else { &mut samples }.push((id, self.tick));
        }
        self.delayed.retain(|(_, tick)| self.tick - tick < MAX_DELAY_TICKS);
        // Add some delayed samples. They are out of order or belong to inactive series.
        while !self.delayed.is_empty() && self.random.random_bool(0.5) {
            let i = self.random.random_range(0..self.delayed.len());
            samples.push(self.delayed.swap_remove(i));
        }
        self.batch(samples)
    }

    /// Returns `true` with the given probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn batch(&self, mut samples: Vec<Sample>) -> Batch {
        samples.sort_unstable();
        let mut all: BTreeMap<u32, Series> = BTreeMap::new();
        let mut counts = [0, 0];
        for &(id, tick) in &samples {
            let series = all.entry(id).or_insert_with(|| {
                let labels = Labels::from_pairs(labels(self.writer, id));
                let labels = labels.expect("valid labels");
                Series { labels, floats: Default::default(), histograms: Default::default() }
            });
            let time = time_ms(tick);
            match sample_value(self.writer, (id, tick)) {
                SampleValue::Float(v) => series.floats.push(time, v, 0),
                SampleValue::Stale => series.floats.push(time, varve_model::stale_nan(), 0),
                SampleValue::Histogram(h) => series.histograms.push(time, h, 0),
            }
            counts[usize::from(id % 8 >= 6)] += 1;
        }
        let all: Vec<Series> = all.into_values().collect();
        let (content_type, body) = if self.writer % 2 == 1 {
            let mut request = RequestV2::new();
            all.iter().for_each(|s| request.push(s, &[], None));
            (client::V2, compress(&request.finish()))
        } else {
            (client::V1, compress(&request_v1(&all)))
        };
        Batch { samples, content_type, body: body.into(), counts }
    }
}
