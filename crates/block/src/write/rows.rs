//! Splits a series into the rows of `samples.parquet`.
//!
//! A row holds either the floats or the histograms of one aligned time range, called a *span* (see
//! `row_span`). In a rollup block, the first row of each span also gets the span's per-window
//! aggregates. In a week block, the floats of a day share one row, unless they are very dense or
//! the series also has histograms on that day.

use std::ops::Range;

use varve_model::rollup::{Rollup, Windows};
use varve_model::{DAY_MS, FloatSamples, HistogramSamples, TimeRange};

use super::samples::{Row, TimeMask};
use super::{BlockWriter, Segment};
use crate::rollup::{WindowColumns, row_span};
use crate::schema::{MAX_DAY_ROW_SAMPLES, MAX_ROW_SAMPLES};
use crate::{BlockError, ChunkKind, EncodedChunk, Result, chunk};

/// The maximum encoded size of one row's values in bytes.
const MAX_CHUNK_BYTES: usize = 1 << 30;
/// The maximum number of raw samples per kept sample for which a rollup row may use a *time mask*.
/// A time mask stores the row's timestamps as a bitmap with one bit per raw timestamp.
const MAX_MASK_SPARSITY: usize = 8;

impl BlockWriter {
    /// Writes the samples of a segment as rows, in time order. Within one aligned time span, floats
    /// come before histograms.
    pub(super) fn add_segment(&mut self, series: i64, segment: &Segment) -> Result<()> {
        match segment {
            Segment::Columns(floats, histograms) => {
                self.add_columns(series, floats, histograms, None)
            }
            Segment::Rollup(Rollup { floats, histograms, windows }, all) => {
                self.add_columns(series, floats, histograms, Some((windows, all)))
            }
            Segment::Encoded(chunk) => self.copy(series, chunk),
        }
    }

    fn add_columns(
        &mut self,
        series: i64,
        floats: &FloatSamples,
        histograms: &HistogramSamples,
        rollup: Option<(&Windows, &[i64])>,
    ) -> Result<()> {
        let resolution = self.spec.resolution;
        let (mut f, mut h) = (0, 0);
        let mut span = TimeRange::new(i64::MIN, i64::MIN);
        while f < floats.len() || h < histograms.len() {
            let next = |times: &[i64], at: usize| times.get(at).map(|t| row_span(resolution, *t));
            let (float, histogram) = (next(&floats.times, f), next(&histograms.times, h));
            let float_first = match (float, histogram) {
                (Some(a), Some(b)) => a <= b,
                (a, _) => a.is_some(),
            };
            let next = if float_first { float } else { histogram }.unwrap_or(span);
            if let Some((windows, all)) = rollup.filter(|_| next != span) {
                self.windows = WindowColumns::encode(&self.spec, windows, next, floats);
                let within = |end: i64| all.partition_point(|t| *t <= end);
                self.rolled_up = all[within(next.start)..within(next.end)].to_vec();
            }
            span = next;
            if float_first {
                let end = self.day_row_end(floats, histograms, span).unwrap_or(span.end);
                f = self.add_floats(series, floats, part(&floats.times, f, end))?;
            } else {
                h =
                    self.add_histograms(series, histograms, part(&histograms.times, h, span.end))?;
            }
        }
        Ok(())
    }

    /// Returns the end of the day that contains `span`, if the floats of that day share one row.
    fn day_row_end(
        &self,
        floats: &FloatSamples,
        histograms: &HistogramSamples,
        span: TimeRange,
    ) -> Option<i64> {
        let day = span.whole(DAY_MS);
        let count = |times: &[i64]| {
            times.partition_point(|t| *t <= day.end) - times.partition_point(|t| *t <= day.start)
        };
        let is_one_row = self.spec.is_raw_week()
            && count(&histograms.times) == 0
            && count(&floats.times) <= MAX_DAY_ROW_SAMPLES;
        is_one_row.then_some(day.end)
    }

    fn add_floats(
        &mut self,
        series: i64,
        column: &FloatSamples,
        part: Range<usize>,
    ) -> Result<usize> {
        self.encoded.clear();
        chunk::encode_floats(&column.values[part.clone()], &mut self.encoded);
        self.add_row(series, ChunkKind::Float, &column.times, &column.starts, part)
    }

    fn add_histograms(
        &mut self,
        series: i64,
        column: &HistogramSamples,
        part: Range<usize>,
    ) -> Result<usize> {
        self.encoded.clear();
        chunk::encode_histograms(&column.values[part.clone()], &mut self.encoded);
        self.add_row(series, ChunkKind::Histogram, &column.times, &column.starts, part)
    }

    /// Adds one row, whose encoded values are in `self.encoded`.
    fn add_row(
        &mut self,
        series: i64,
        kind: ChunkKind,
        times: &[i64],
        starts: &[i64],
        part: Range<usize>,
    ) -> Result<usize> {
        let times = &times[part.clone()];
        let starts = starts.get(part.clone()).unwrap_or(&[]);
        self.encoded_starts.clear();
        if starts.iter().any(|s| *s != 0) {
            chunk::encode_starts(starts, times, &mut self.encoded_starts);
        }
        if self.encoded.len() > MAX_CHUNK_BYTES {
            let (labels, size) = (self.last.clone().unwrap_or_default(), self.encoded.len());
            let detail = format!("chunk has {size} bytes, the limit is {MAX_CHUNK_BYTES}");
            return Err(BlockError::Invalid { labels, detail });
        }
        let time_mask = self.build_time_mask(times)?;
        let (min_time, max_time) = (times[0], times[times.len() - 1]);
        let (count, times) = (times.len() as u32, self.vectors.add(times)?);
        let window = row_span(self.spec.resolution, max_time).end;
        self.samples.add(&Row {
            series,
            window,
            kind,
            count,
            min_time,
            max_time,
            times,
            time_mask: time_mask.as_ref(),
            chunk: &self.encoded,
            starts: &self.encoded_starts,
        })?;
        if let Some(rollup) = &mut self.rollup {
            // Only the first row of a span stores the aggregates. `take` leaves them empty for
            // later rows.
            rollup.add(series, window, &std::mem::take(&mut self.windows))?;
        }
        self.count(kind, count, (min_time, max_time));
        Ok(part.end)
    }

    /// Builds a bitmap that selects `times`, the timestamps that a rollup row keeps, from the
    /// timestamps of all raw samples. Returns `None` if the bitmap is unlikely to save space.
    ///
    /// A rollup keeps extra samples around each decrease in value, so such a series cannot share
    /// its kept timestamps with other series. With a bitmap, it can share the raw timestamps
    /// instead.
    fn build_time_mask(&mut self, times: &[i64]) -> Result<Option<TimeMask>> {
        let all = &self.rolled_up;
        let useful_lens = times.len()..times.len().saturating_mul(MAX_MASK_SPARSITY);
        if !useful_lens.contains(&all.len().saturating_sub(1))
            || all.len() > chunk::MAX_CHUNK_SAMPLES
        {
            return Ok(None);
        }
        let first = all.partition_point(|t| *t < times[0]);
        let (mut bits, mut next) = (Vec::new(), 0);
        for (i, time) in all[first..].iter().enumerate() {
            if i % 8 == 0 {
                bits.push(0);
            }
            if times.get(next) == Some(time) {
                bits[i / 8] |= 1 << (i % 8);
                next += 1;
            }
            if next == times.len() {
                let whole = self.vectors.add(all)?;
                return Ok(Some(TimeMask { whole, first: first as u32, bits }));
            }
        }
        Ok(None)
    }

    /// Copies a row from another block without re-encoding it.
    fn copy(&mut self, series: i64, chunk: &EncodedChunk) -> Result<()> {
        let &EncodedChunk { kind, count, min_time, max_time, .. } = chunk;
        let times = self.vectors.add_encoded(chunk)?;
        self.samples.add(&Row {
            series,
            window: row_span(self.spec.resolution, max_time).end,
            kind,
            count,
            min_time,
            max_time,
            times,
            time_mask: None,
            chunk: &chunk.values,
            starts: &chunk.starts,
        })?;
        self.count(kind, count, (min_time, max_time));
        Ok(())
    }

    /// Updates the block's counts and time bounds for an added row.
    fn count(&mut self, kind: ChunkKind, samples: u32, times: (i64, i64)) {
        let samples = u64::from(samples);
        self.counts.chunks += 1;
        self.counts.samples += samples;
        if kind == ChunkKind::Histogram {
            self.counts.histograms += samples;
        }
        self.times = (self.times.0.min(times.0), self.times.1.max(times.1));
    }
}

/// Returns the index range of the samples for the next row. The row starts at index `from`, and
/// ends at the time `end` or after `MAX_ROW_SAMPLES` samples.
fn part(times: &[i64], from: usize, end: i64) -> Range<usize> {
    from..from + times[from..].partition_point(|t| *t <= end).min(MAX_ROW_SAMPLES)
}
