//! Buffers for the float and histogram samples of a series that are not in a chunk yet.
//!
//! Readers share a buffer through an `Arc`. The writer copies it only if a reader still holds it
//! (copy-on-write).

use std::sync::Arc;

use varve_block::chunk::FloatStream;
use varve_model::{FloatSamples, Histogram, HistogramSamples, ResetHint, is_stale, window_end};
use varve_wire::batch::Sample;

/// A float or histogram sample value.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Float(f64),
    Histogram(Arc<Histogram>),
}

/// The buffered samples of one series, sorted by time. A timestamp has either a float or a
/// histogram, never both.
#[derive(Clone, Debug, Default)]
pub(crate) struct Buffer {
    floats: FloatStream,
    /// The histogram samples. They are boxed because most series have none.
    histograms: Option<Box<Histograms>>,
    /// Index of the last log entry that added a sample.
    pub(crate) last_index: u64,
}

/// A column of histograms.
#[derive(Clone, Debug, Default)]
struct Histograms {
    samples: HistogramSamples,
    /// The memory usage of the values in bytes, which each append needs.
    value_bytes: usize,
}

impl Value {
    /// Returns whether two values are equal. Reset hints are ignored, except for the distinction
    /// between gauge and counter.
    pub(crate) fn same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Float(a), Self::Float(b)) => a.to_bits() == b.to_bits(),
            (Self::Histogram(a), Self::Histogram(b)) => {
                Arc::ptr_eq(a, b) || normalize(Arc::clone(a)) == normalize(Arc::clone(b))
            }
            _ => false,
        }
    }

    /// Returns whether the value is a stale marker.
    pub(crate) fn is_stale(&self) -> bool {
        match self {
            Self::Float(value) => is_stale(*value),
            Self::Histogram(histogram) => histogram.is_stale(),
        }
    }

    /// Returns the value in the normalized form in which it is stored.
    pub(crate) fn normalize(self) -> Self {
        match self {
            Self::Histogram(h) => Self::Histogram(normalize(h)),
            float @ Self::Float(_) => float,
        }
    }
}

/// Clears the reset hint unless it marks a gauge histogram.
fn normalize(mut h: Arc<Histogram>) -> Arc<Histogram> {
    if !matches!(h.reset_hint, ResetHint::Gauge | ResetHint::Unknown) {
        Arc::make_mut(&mut h).reset_hint = ResetHint::Unknown;
    }
    h
}

impl Buffer {
    /// Creates a buffer from a chunk's decoded float and histogram columns.
    pub(crate) fn from_columns(
        floats: &FloatSamples,
        histograms: HistogramSamples,
        last_index: u64,
    ) -> Self {
        let value_bytes = histograms.values.iter().map(|value| value.memory()).sum();
        let histograms = (!histograms.is_empty())
            .then(|| Box::new(Histograms { samples: histograms, value_bytes }));
        Self { floats: FloatStream::from_columns(floats), histograms, last_index }
    }

    pub(crate) fn len(&self) -> usize {
        self.floats.len() + self.histograms().map_or(0, HistogramSamples::len)
    }

    /// Returns the encoded float samples.
    pub(crate) fn floats(&self) -> &FloatStream {
        &self.floats
    }

    /// Returns the histogram samples, if any.
    pub(crate) fn histograms(&self) -> Option<&HistogramSamples> {
        self.histograms.as_ref().map(|histograms| &histograms.samples)
    }

    /// Returns the first and last histogram timestamps, or `None` if there are no histograms.
    pub(crate) fn histogram_span(&self) -> Option<(i64, i64)> {
        let times = &self.histograms()?.times;
        Some((*times.first()?, *times.last()?))
    }

    /// Returns the first and last timestamps, or `None` if the buffer is empty.
    pub(crate) fn span(&self) -> Option<(i64, i64)> {
        match (self.floats.span(), self.histogram_span()) {
            (Some(f), Some(h)) => Some((f.0.min(h.0), f.1.max(h.1))),
            (one, other) => one.or(other),
        }
    }

    /// Returns the value at `time`, if any.
    pub(crate) fn get(&self, time: i64) -> Option<Value> {
        if let Some(value) = self.floats.get(time) {
            return Some(Value::Float(value));
        }
        let histograms = self.histograms()?;
        let i = histograms.times.binary_search(&time).ok()?;
        Some(Value::Histogram(Arc::clone(&histograms.values[i])))
    }

    /// Adds a sample. The buffer must not already contain its timestamp.
    pub(crate) fn insert(&mut self, time: i64, value: Value, start: i64, index: u64) {
        self.last_index = index;
        match value {
            Value::Float(v) => {
                if self.floats.span().is_none_or(|(_, last)| last < time) {
                    self.floats.push(time, v, start);
                } else {
                    self.floats = with_inserted(&self.floats, time, v, start);
                }
            }
            Value::Histogram(h) => {
                let histograms = self.histograms.get_or_insert_default();
                histograms.value_bytes += h.memory();
                let column = &mut histograms.samples;
                let at = column.times.partition_point(|t| *t < time);
                if at == column.times.len() {
                    column.push(time, h, start);
                } else {
                    if start != 0 && column.starts.is_empty() {
                        column.starts.resize(column.times.len(), 0);
                    }
                    if !column.starts.is_empty() {
                        column.starts.insert(at, start);
                    }
                    column.times.insert(at, time);
                    column.values.insert(at, h);
                }
            }
        }
    }

    /// Adds a float that is newer than all samples of the buffer.
    #[inline]
    pub(crate) fn push_float(&mut self, sample: &Sample<f64>, index: u64) {
        self.floats.push(sample.time, sample.value, sample.start);
        self.last_index = index;
    }

    /// Splits the samples into one buffer per two-hour window, oldest first.
    pub(crate) fn split_windows(self: &Arc<Self>) -> Vec<Arc<Self>> {
        let one_window = self.span().is_none_or(|(a, b)| window_end(a) == window_end(b));
        if one_window {
            return vec![Arc::clone(self)];
        }
        let mut parts = std::collections::BTreeMap::<i64, Self>::new();
        let mut add = |time: i64, value: Value, start: i64| {
            let part = parts.entry(window_end(time)).or_default();
            part.insert(time, value, start, self.last_index);
        };
        for (time, value, start) in self.floats.iter() {
            add(time, Value::Float(value), start);
        }
        if let Some(h) = self.histograms() {
            for (i, time) in h.times.iter().enumerate() {
                add(*time, Value::Histogram(Arc::clone(&h.values[i])), h.start(i));
            }
        }
        parts.into_values().map(Arc::new).collect()
    }

    /// Returns the buffer's memory usage in bytes, including the struct itself.
    pub(crate) fn memory(&self) -> usize {
        let histograms = self.histograms.as_deref().map_or(0, |histograms| {
            let HistogramSamples { times, values, starts } = &histograms.samples;
            let columns = 8 * (times.capacity() + values.capacity() + starts.capacity());
            size_of::<Histograms>() + columns + histograms.value_bytes
        });
        size_of::<Self>() + self.floats.memory() + histograms
    }
}

/// Returns a copy of `stream` with an out-of-order sample inserted at its sorted position. `time`
/// must be earlier than the stream's last timestamp.
fn with_inserted(stream: &FloatStream, time: i64, value: f64, start: i64) -> FloatStream {
    let mut out = FloatStream::default();
    let mut new = Some((time, value, start));
    for sample in stream.iter() {
        if let Some((t, v, s)) = new.take_if(|new| new.0 < sample.0) {
            out.push(t, v, s);
        }
        out.push(sample.0, sample.1, sample.2);
    }
    out
}
