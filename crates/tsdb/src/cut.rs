//! Cuts the samples of a series into chunks, in time order.
//!
//! A chunk contains one sample type. The histograms of a chunk share a layout (schema, zero
//! threshold, bounds and spans) and are either all gauges or all counters. Only the first histogram
//! of a chunk may be a counter reset, because readers assume that the others are not.

use varve_model::{Counts, FloatSamples, Histogram, HistogramSamples, ResetHint};

use crate::histogram::{self, Sample};
use crate::{Chunk, ChunkError, Encoding, float, xor2};

/// Maximum number of samples per chunk, as in Prometheus.
pub const CHUNK_SAMPLES: usize = 120;

/// Whether chunks are encoded with start timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StartTimestamps {
    /// Use encodings without start timestamps, which Thanos and Prometheus 2.40 and later can read.
    #[default]
    Dropped,
    /// Use encodings with start timestamps, which only Prometheus 3.16 and later can read.
    Kept,
}

/// Encodes the samples of one series as chunks. A float and a histogram must not share a timestamp.
///
/// Yields an error for a chunk in which a histogram's spans do not match its number of buckets.
pub fn chunks<'a>(
    floats: &'a FloatSamples,
    histograms: &'a HistogramSamples,
    starts: StartTimestamps,
) -> impl Iterator<Item = Result<Chunk, ChunkError>> + 'a {
    ChunkCutter { floats, histograms, starts, float: 0, histogram: 0 }
}

struct ChunkCutter<'a> {
    floats: &'a FloatSamples,
    histograms: &'a HistogramSamples,
    starts: StartTimestamps,
    /// The index of the next float sample to encode.
    float: usize,
    histogram: usize,
}

impl Iterator for ChunkCutter<'_> {
    type Item = Result<Chunk, ChunkError>;

    fn next(&mut self) -> Option<Self::Item> {
        let float = self.floats.times.get(self.float).copied();
        let histogram = self.histograms.times.get(self.histogram).copied();
        match (float, histogram) {
            (None, None) => None,
            (Some(f), h) if h.is_none_or(|h| f < h) => Some(Ok(self.floats(h))),
            (f, _) => Some(self.histograms(f)),
        }
    }
}

impl ChunkCutter<'_> {
    /// Encodes the next chunk of floats, all earlier than `until`.
    fn floats(&mut self, until: Option<i64>) -> Chunk {
        let from = self.float;
        let times = &self.floats.times[from..];
        let len = until.map_or(times.len(), |until| times.partition_point(|t| *t < until));
        let len = len.min(CHUNK_SAMPLES);
        self.float += len;
        let (times, values) = (&times[..len], &self.floats.values[from..from + len]);
        let (encoding, data) = match self.starts {
            StartTimestamps::Dropped => (Encoding::Xor, float::encode(times, values)),
            StartTimestamps::Kept => {
                let starts = self.floats.starts.get(from..from + len).unwrap_or(&[]);
                (Encoding::Xor2, xor2::encode(times, values, starts))
            }
        };
        Chunk { encoding, min_time: times[0], max_time: times[len - 1], data }
    }

    /// Encodes the next chunk of compatible histograms, all earlier than `until`.
    fn histograms(&mut self, until: Option<i64>) -> Result<Chunk, ChunkError> {
        let column = self.histograms;
        let times = &column.times[self.histogram..];
        let values = &column.values[self.histogram..];
        let max_len = until.map_or(times.len(), |until| times.partition_point(|t| *t < until));
        let max_len = max_len.min(CHUNK_SAMPLES);
        let mut len = 1;
        while len < max_len && is_appendable(&values[0], &values[len - 1], &values[len]) {
            len += 1;
        }
        let from = self.histogram;
        self.histogram += len;
        let run: Vec<Sample<'_>> =
            (0..len).map(|i| (times[i], column.start(from + i), &*values[i])).collect();
        let (encoding, data) = histogram::encode(&run, self.starts == StartTimestamps::Kept)?;
        Ok(Chunk { encoding, min_time: times[0], max_time: times[len - 1], data })
    }
}

/// Returns whether `h` can be appended after `previous` in a chunk that starts with `first`.
fn is_appendable(first: &Histogram, previous: &Histogram, h: &Histogram) -> bool {
    let gauge = |h: &Histogram| h.reset_hint == ResetHint::Gauge;
    let int = |h: &Histogram| matches!(h.counts, Counts::Int { .. });
    if gauge(first) != gauge(h) || int(first) != int(h) {
        return false;
    }
    if h.is_stale() || previous.is_stale() {
        // A staleness marker has no bucket layout. It can follow a histogram with any layout, but
        // only other markers can follow it.
        return h.is_stale();
    }
    let bits = |v: &[f64]| v.iter().map(|v| v.to_bits()).collect::<Vec<_>>();
    let same_layout = previous.schema == h.schema
        && previous.zero_threshold.to_bits() == h.zero_threshold.to_bits()
        && previous.positive_spans == h.positive_spans
        && previous.negative_spans == h.negative_spans
        && bits(&previous.custom_bounds) == bits(&h.custom_bounds);
    same_layout
        && (gauge(h) || (h.reset_hint != ResetHint::CounterReset && is_monotonic(previous, h)))
}

/// Returns whether no count has decreased. The layouts must be equal.
fn is_monotonic(previous: &Histogram, h: &Histogram) -> bool {
    fn all<T: PartialOrd>(previous: &[T], now: &[T]) -> bool {
        // A NaN fails this comparison and therefore counts as a reset.
        previous.len() == now.len() && previous.iter().zip(now).all(|(a, b)| a <= b)
    }
    match (&previous.counts, &h.counts) {
        (
            Counts::Int { count: a, zero: az, positive: ap, negative: an },
            Counts::Int { count: b, zero: bz, positive: bp, negative: bn },
        ) => a <= b && az <= bz && all(ap, bp) && all(an, bn),
        (
            Counts::Float { count: a, zero: az, positive: ap, negative: an },
            Counts::Float { count: b, zero: bz, positive: bp, negative: bn },
        ) => a <= b && az <= bz && all(ap, bp) && all(an, bn),
        _ => false,
    }
}
