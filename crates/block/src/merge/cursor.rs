//! A cursor over a decoded chunk during a merge.

use std::sync::Arc;

use varve_model::{FloatSamples, Histogram, HistogramSamples, ResetHint, TimeRange};

use super::precedence::{Sample, Value};
use super::times::TimesCache;
use crate::{ChunkKind, ChunkRef, Result, chunk};

/// A decoded chunk limited to a time range. `times[at..end]` remains to be merged.
pub(super) struct Cursor {
    times: Vec<i64>,
    values: Values,
    starts: Vec<i64>,
    pub(super) at: usize,
    end: usize,
}

enum Values {
    Floats(Vec<f64>),
    Histograms(Vec<Arc<Histogram>>),
}

impl Cursor {
    pub(super) fn open(
        chunk: &ChunkRef<'_>,
        range: TimeRange,
        cache: &mut TimesCache,
    ) -> Result<Self> {
        let mut times = Vec::new();
        if chunk.kind != ChunkKind::Stream {
            cache.append(chunk, TimeRange::ALL, &mut times)?;
        }
        let mut starts = Vec::new();
        if !chunk.starts.is_empty() {
            chunk::decode_starts(chunk.starts, &times, &mut starts)?;
            chunk.check_len("start timestamps", starts.len())?;
        }
        let values = match chunk.kind {
            ChunkKind::Float => {
                let mut values = Vec::new();
                chunk::decode_floats(chunk.values, &mut values)?;
                chunk.check_len("values", values.len())?;
                Values::Floats(values)
            }
            ChunkKind::Stream => {
                let mut floats = FloatSamples::default();
                chunk.decode_stream(&mut floats);
                chunk.check_len("samples", floats.len())?;
                times = floats.times;
                Values::Floats(floats.values)
            }
            ChunkKind::Histogram => {
                let mut values = Vec::new();
                chunk::decode_histograms(chunk.values, &mut values)?;
                chunk.check_len("histograms", values.len())?;
                Values::Histograms(values)
            }
        };
        let at = times.partition_point(|t| *t <= range.start);
        let end = times.partition_point(|t| *t <= range.end).max(at);
        Ok(Self { times, values, starts, at, end })
    }

    /// Returns the number of samples that remain to be merged.
    pub(super) fn len(&self) -> usize {
        self.end - self.at
    }

    pub(super) fn next_time(&self) -> Option<i64> {
        (self.at < self.end).then(|| self.times[self.at])
    }

    /// Returns the timestamp and position of the sample before the cursor.
    pub(super) fn previous(&self) -> Option<(i64, usize)> {
        let position = self.at.checked_sub(1)?;
        Some((self.times[position], position))
    }

    pub(super) fn sample(&self, position: usize) -> Sample<'_> {
        let value = match &self.values {
            Values::Floats(values) => Value::Float(values[position]),
            Values::Histograms(values) => Value::Histogram(&values[position]),
        };
        Sample { value, start: self.start(position) }
    }

    fn start(&self, position: usize) -> i64 {
        self.starts.get(position).copied().unwrap_or(0)
    }

    pub(super) fn histogram(&self, position: usize) -> Option<Arc<Histogram>> {
        match &self.values {
            Values::Histograms(values) => values.get(position).cloned(),
            Values::Floats(_) => None,
        }
    }

    /// Appends the cursor's next sample to `floats` or `hists` and advances the cursor.
    ///
    /// The other two arguments describe the previously merged sample, which determines a
    /// histogram's reset hint. `follows` is true if that sample directly precedes this one in the
    /// same chunk. `before` holds that sample if it is a histogram.
    pub(super) fn merge_next(
        &mut self,
        follows: bool,
        before: &mut Option<Arc<Histogram>>,
        floats: &mut FloatSamples,
        hists: &mut HistogramSamples,
    ) {
        let (i, time, start) = (self.at, self.times[self.at], self.start(self.at));
        self.at += 1;
        match &self.values {
            Values::Floats(values) => {
                floats.push(time, values[i], start);
                *before = None;
            }
            Values::Histograms(values) => {
                let mut value = Arc::clone(&values[i]);
                if !follows {
                    let hint = hint_across_chunks(before.as_deref(), &value);
                    if hint != value.reset_hint {
                        Arc::make_mut(&mut value).reset_hint = hint;
                    }
                }
                *before = Some(Arc::clone(&value));
                hists.push(time, value, start);
            }
        }
    }
}

/// Returns the reset hint for a histogram whose predecessor, `before`, is in another chunk.
///
/// The hint comes from comparing the two histograms, so that results do not depend on chunk
/// boundaries. A detected reset is reported as `Unknown`.
fn hint_across_chunks(before: Option<&Histogram>, h: &Histogram) -> ResetHint {
    match chunk::reset_hint(before, h) {
        ResetHint::CounterReset => ResetHint::Unknown,
        hint => hint,
    }
}
