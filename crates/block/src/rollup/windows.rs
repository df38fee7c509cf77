//! The encoding of a rollup's per-window aggregates (the *window columns*) in one Parquet row.
//!
//! To save space, a column is stored as zero bytes in these common cases:
//!
//! * All of its values are 0, as is typical for the number of changes or decreases.
//! * It is the minimum or maximum column, and can be computed from the raw samples that the rollup
//!   stores unchanged (the *kept samples*).
//!
//! Window numbers, sample counts and sample ages are usually the same for all series of a scrape
//! target. Each distinct sequence of these integers (a *vector*) can therefore be stored once per
//! block. The *age* of a sample is the time from the sample to the end of its window.

use std::sync::Arc;

use bytes::Bytes;
use varve_model::rollup::{Resolution, RollupNeeds, Windows};
use varve_model::varint::{put_varint, take_varint};
use varve_model::{FloatSamples, HistogramSamples, ResetHint, TimeRange, nan_max, nan_min};

use crate::schema::{ROLLUP, SUMS};
use crate::{BlockError, BlockSpec, Result, chunk};

/// The threshold for omitting the min and max columns, in average kept samples per window.
///
/// A reader computes omitted columns from the kept samples. Above this threshold, that computation
/// is too slow, so the columns are always stored.
const MAX_SAMPLES_TO_DERIVE_BOUNDS: usize = 4;

/// The per-window aggregates of one Parquet row, ready for writing.
///
/// An empty column means that all values are 0 or, for min and max, that they can be computed from
/// the kept samples.
#[derive(Default)]
pub(crate) struct WindowColumns {
    /// The number of windows.
    pub(crate) count: u32,
    /// Three concatenated lists with one entry per window: the window numbers (end time divided by
    /// window length), the numbers of float samples and the numbers of histogram samples.
    pub(crate) windows: Vec<i64>,
    /// The sum of the sample ages in each window, followed by the sum of the squared ages in each
    /// window. The age of a sample is the time from the sample to the end of its window.
    pub(crate) ages: Vec<i64>,
    /// The encoded `changes`, `min`, `max`, `sum`, `falls` and `lost` columns of `rollup.parquet`.
    /// `falls` counts decreases in value, and `lost` is the counter reset correction for them.
    pub(crate) rollup: [Vec<u8>; 6],
    /// The encoded `squares`, `products` and `histograms` columns of `sums.parquet`.
    pub(crate) sums: [Vec<u8>; 3],
}

/// A range of elements in an encoded sequence of integers, which several rows may share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntegerSlice {
    /// The whole sequence, encoded by `chunk::encode_times`.
    pub encoded: Bytes,
    /// The index at which the slice starts.
    pub first: usize,
    /// The length of the slice.
    pub count: usize,
}

/// The encoded per-window aggregates of one Parquet row, as read from a block.
///
/// A column is empty if it was not requested, or if the writer omitted it. The writer omits columns
/// that are all 0, and min and max columns that can be computed from the kept samples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedWindows {
    /// Three concatenated lists with one entry per window: the window numbers (end time divided by
    /// window length), the numbers of float samples and the numbers of histogram samples.
    pub windows: IntegerSlice,
    /// The sum of sample ages of each window, followed by the sum of squared ages of each window.
    /// The age of a sample is the time from the sample to the end of its window.
    pub ages: IntegerSlice,
    /// The `changes`, `min`, `max`, `sum`, `falls` and `lost` columns of `rollup.parquet`. `falls`
    /// counts decreases in value, and `lost` is the counter reset correction for them.
    pub rollup: [Bytes; 6],
    /// The `squares`, `products` and `histograms` columns of `sums.parquet`.
    pub sums: [Bytes; 3],
}

impl WindowColumns {
    /// Encodes the aggregates of the windows that are within `span`, the time range of one row.
    ///
    /// `kept` holds the float samples that the rollup stores unchanged. They determine whether the
    /// min and max columns can be omitted.
    pub(crate) fn encode(
        spec: &BlockSpec,
        windows: &Windows,
        span: TimeRange,
        kept: &FloatSamples,
    ) -> Self {
        let before = |end: i64| windows.ranges.partition_point(|range| range.end <= end);
        let indices = before(span.start)..before(span.end);
        let ranges = &windows.ranges[indices.clone()];
        let samples = |end: i64| kept.times.partition_point(|t| *t <= end);
        let samples = samples(span.end) - samples(span.start);
        let numbers = ranges.iter().map(|range| range.end / spec.resolution.ms().max(1));
        let counts = [&windows.floats, &windows.histograms].map(|c| &c[indices.clone()]);
        let counts = counts.into_iter().flatten().map(|count| i64::from(*count));
        let column = |all: &Vec<f64>| floats(all.get(indices.clone()).unwrap_or_default());
        let (min, max) = bounds(ranges, kept);
        let same =
            |a: &[f64], b: &[f64]| a.iter().map(|v| v.to_bits()).eq(b.iter().map(|v| v.to_bits()));
        let derived =
            same(&min, &windows.min[indices.clone()]) && same(&max, &windows.max[indices.clone()]);
        let [min, max] = match derived && samples <= MAX_SAMPLES_TO_DERIVE_BOUNDS * indices.len() {
            true => [Vec::new(), Vec::new()],
            false => [&windows.min, &windows.max].map(|c| encode_floats(&c[indices.clone()])),
        };
        let stored = if spec.lacks_moments { 0..0 } else { indices.clone() };
        let [ages, age_squares, squares, products] =
            [&windows.ages, &windows.age_squares, &windows.squares, &windows.products]
                .map(|moments| moments.get(stored.clone()).unwrap_or_default());
        let ages = ages.iter().chain(age_squares).map(|sum| *sum as u64 as i64);
        Self {
            count: indices.len() as u32,
            windows: numbers.chain(counts).collect(),
            ages: ages.collect(),
            rollup: [
                integers(&windows.changes[indices.clone()]),
                min,
                max,
                column(&windows.sum),
                integers(&windows.decreases[indices.clone()]),
                column(&windows.reset_corrections),
            ],
            sums: [floats(squares), floats(products), histograms(&windows.histogram_sums, ranges)],
        }
    }

    /// Returns whether the row has any data for `sums.parquet`.
    pub(crate) fn has_sums(&self) -> bool {
        !self.ages.is_empty() || self.sums.iter().any(|column| !column.is_empty())
    }
}

impl EncodedWindows {
    /// Returns whether `needs` requires a min or max column that this row does not store. The
    /// reader must then compute the column from the kept float samples.
    pub(crate) fn lacks_bounds(&self, needs: RollupNeeds) -> bool {
        let [_, min, max, ..] = &self.rollup;
        let lacks = (needs.min || needs.sum) && min.is_empty() || needs.max && max.is_empty();
        lacks && self.windows.count > 0
    }

    /// Returns the memory usage in bytes, counting shared vectors in full.
    pub(crate) fn memory(&self) -> usize {
        let columns = self.rollup.iter().chain(&self.sums).map(Bytes::len).sum::<usize>();
        size_of::<Self>() + self.windows.encoded.len() + self.ages.encoded.len() + columns
    }

    /// Decodes the columns that `needs` requests and appends them to `out`.
    ///
    /// If `lacks_bounds` returns `true`, `kept` must hold the row's kept float samples, because the
    /// min and max columns are computed from them.
    pub(crate) fn decode(
        &self,
        resolution: Resolution,
        needs: RollupNeeds,
        kept: &FloatSamples,
        out: &mut Windows,
    ) -> Result<()> {
        let all = self.windows.decode(ROLLUP)?;
        let count = all.len() / 3;
        let invalid = |field| {
            BlockError::corrupt(ROLLUP, format!("invalid {field} in a row of {count} windows"))
        };
        if all.len() != 3 * count {
            return Err(invalid("counts"));
        }
        let (numbers, counts) = all.split_at(count);
        let first = out.ranges.len();
        out.ranges.reserve(count);
        for number in numbers {
            let end = number.checked_mul(resolution.ms());
            let start = end.and_then(|end| end.checked_sub(resolution.ms()));
            let (start, end) = start.zip(end).ok_or_else(|| invalid("window number"))?;
            if out.ranges.last().is_some_and(|last| last.end > start) {
                return Err(invalid("window order"));
            }
            out.ranges.push(TimeRange::new(start, end));
        }
        let ranges = &out.ranges[first..];
        append_counts(&counts[..count], &mut out.floats)?;
        append_counts(&counts[count..], &mut out.histograms)?;
        let [changes, min, max, sum, decreases, reset_corrections] = &self.rollup;
        if needs.changes {
            append_integers(changes, count, &mut out.changes)?;
        }
        if needs.decreases {
            append_integers(decreases, count, &mut out.decreases)?;
            append(reset_corrections, ROLLUP, count, &[], &mut out.reset_corrections)?;
        }
        let derived = self.lacks_bounds(needs).then(|| bounds(ranges, kept));
        let (derived_min, derived_max) = derived.unwrap_or_default();
        if needs.min || needs.sum {
            append(min, ROLLUP, count, &derived_min, &mut out.min)?;
        }
        if needs.max {
            append(max, ROLLUP, count, &derived_max, &mut out.max)?;
        }
        let [squares, products, histograms] = &self.sums;
        if needs.sum {
            append(sum, ROLLUP, count, &[], &mut out.sum)?;
            decode_histograms(histograms, &mut out.histogram_sums)?;
        }
        if needs.squares {
            append(squares, SUMS, count, &[], &mut out.squares)?;
        }
        if needs.products {
            append(products, SUMS, count, &[], &mut out.products)?;
            let ages = self.ages.decode(SUMS)?;
            check(SUMS, ages.len(), 2 * count)?;
            let (ages, squares) = ages.split_at(count);
            out.ages.extend(ages.iter().map(|sum| *sum as u64 as f64));
            out.age_squares.extend(squares.iter().map(|sum| *sum as u64 as f64));
        }
        Ok(())
    }
}

impl IntegerSlice {
    fn decode(&self, file: &str) -> Result<Vec<i64>> {
        let mut all = Vec::new();
        if self.count > 0 {
            chunk::decode_times(&self.encoded, &mut all)?;
        }
        let end = self.first.saturating_add(self.count);
        if end > all.len() {
            return Err(BlockError::corrupt(
                file,
                "row references values past the end of a shared vector",
            ));
        }
        all.truncate(end);
        all.drain(..self.first);
        Ok(all)
    }
}

/// Computes the minimum and maximum of the `kept` samples in each window of `ranges`. Both are NaN
/// for a window that has no values other than NaN.
fn bounds(ranges: &[TimeRange], kept: &FloatSamples) -> (Vec<f64>, Vec<f64>) {
    let mut at =
        ranges.first().map_or(0, |first| kept.times.partition_point(|t| *t <= first.start));
    // A linear scan is enough, because each window has only a few kept samples.
    let mut up_to = |end: i64| {
        at += kept.times[at..].iter().take_while(|t| **t <= end).count();
        at
    };
    let values = ranges.iter().map(|range| &kept.values[up_to(range.start)..up_to(range.end)]);
    values.map(|values| (nan_min(values), nan_max(values))).unzip()
}

/// Encodes a column of counts. Returns no bytes if all are 0.
fn integers(counts: &[u32]) -> Vec<u8> {
    let mut out = Vec::new();
    if counts.iter().any(|count| *count != 0) {
        let counts: Vec<i64> = counts.iter().map(|count| i64::from(*count)).collect();
        chunk::encode_times(&counts, &mut out);
    }
    out
}

/// Decodes a column of counts and appends it to `out`. Empty input means all zeros.
fn append_integers(encoded: &Bytes, count: usize, out: &mut Vec<u32>) -> Result<()> {
    let mut counts = Vec::new();
    if !encoded.is_empty() {
        chunk::decode_times(encoded, &mut counts)?;
        check(ROLLUP, counts.len(), count)?;
    }
    counts.resize(count, 0);
    append_counts(&counts, out)
}

fn append_counts(counts: &[i64], out: &mut Vec<u32>) -> Result<()> {
    if u32::try_from(counts.iter().fold(0, |bits, n| bits | n)).is_err() {
        return Err(BlockError::corrupt(ROLLUP, "sample count is out of range"));
    }
    out.extend(counts.iter().map(|n| *n as u32));
    Ok(())
}

/// Encodes a column of floats. Returns no bytes if all are 0.
fn floats(values: &[f64]) -> Vec<u8> {
    if values.iter().all(|v| v.to_bits() == 0) { Vec::new() } else { encode_floats(values) }
}

fn encode_floats(values: &[f64]) -> Vec<u8> {
    let mut out = Vec::new();
    chunk::encode_floats(values, &mut out);
    out
}

/// Decodes a column of `count` floats and appends it to `out`. If `encoded` is empty, appends
/// `defaults` instead, padded with zeros to `count` values.
fn append(
    encoded: &Bytes,
    file: &str,
    count: usize,
    defaults: &[f64],
    out: &mut Vec<f64>,
) -> Result<()> {
    let first = out.len();
    if encoded.is_empty() {
        out.extend_from_slice(defaults);
        out.resize(first + count, 0.0);
        return Ok(());
    }
    chunk::decode_floats(encoded, out)?;
    check(file, out.len() - first, count)
}

fn check(file: &str, found: usize, count: usize) -> Result<()> {
    if found == count {
        return Ok(());
    }
    Err(BlockError::corrupt(file, format!("decoded {found} values for {count} windows")))
}

/// Encodes the histogram sums within `ranges`. The output is the byte length of the encoded
/// timestamps, followed by the timestamps and then the histograms.
fn histograms(all: &HistogramSamples, ranges: &[TimeRange]) -> Vec<u8> {
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else { return Vec::new() };
    let start = all.times.partition_point(|t| *t <= first.start);
    let end = all.times.partition_point(|t| *t <= last.end);
    let mut out = Vec::new();
    if start < end {
        let mut times = Vec::new();
        chunk::encode_times(&all.times[start..end], &mut times);
        put_varint(&mut out, times.len() as u64);
        out.extend_from_slice(&times);
        chunk::encode_histograms(&all.values[start..end], &mut out);
    }
    out
}

fn decode_histograms(encoded: &Bytes, out: &mut HistogramSamples) -> Result<()> {
    if encoded.is_empty() {
        return Ok(());
    }
    let invalid = |reason: &str| BlockError::corrupt(SUMS, reason);
    let mut rest = &encoded[..];
    let len = take_varint(&mut rest).map_err(|e| BlockError::corrupt(SUMS, e))?;
    let len = usize::try_from(len).map_err(|_| invalid("histogram timestamps are truncated"))?;
    let (times, values) =
        rest.split_at_checked(len).ok_or_else(|| invalid("histogram timestamps are truncated"))?;
    let first = out.times.len();
    chunk::decode_increasing_times(times, &mut out.times)?;
    chunk::decode_histograms(values, &mut out.values)?;
    if out.times.len() != out.values.len() {
        return Err(invalid("histogram sum and timestamp counts do not match"));
    }
    // The chunk codec derives reset hints by comparing adjacent histograms. These sums are not
    // samples of a counter, so discard the derived hints.
    let hints = out.values[first..].iter_mut().filter(|h| h.reset_hint != ResetHint::Gauge);
    hints.for_each(|h| Arc::make_mut(h).reset_hint = ResetHint::Unknown);
    Ok(())
}
