//! The rollup of one series in the encoded form that block readers return, and its decoding.

use std::ops::Range;

use varve_model::rollup::{Resolution, Rollup, RollupNeeds, Windows};
use varve_model::{Column, FloatSamples, HistogramSamples, Labels, TimeRange, TimeRanges};

use super::windows::EncodedWindows;
use crate::merge::Merger;
use crate::schema::SAMPLES;
use crate::{BlockError, EncodedChunk, Result};

/// The encoded rollup of one series. It holds only the samples and aggregate columns that were
/// requested from the block reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRollup {
    /// The label set of the series.
    pub labels: Labels,
    /// The length of the rollup's windows: five minutes or one hour.
    pub resolution: Resolution,
    /// The samples and aggregate columns that were requested from the block reader.
    pub needs: RollupNeeds,
    /// The raw samples that the rollup stores unchanged (*kept samples*), in time order.
    ///
    /// These chunks are read if the caller requested kept samples, or if they are needed to compute
    /// a requested column such as the minimum or to apply a deletion.
    pub chunks: Vec<EncodedChunk>,
    /// The encoded per-window aggregates, with one entry per Parquet row, in time order.
    pub windows: Vec<EncodedWindows>,
    /// The deleted time ranges. Decoding drops the windows that may have a sample in them.
    pub deleted: TimeRanges,
    /// The start of the import in milliseconds since the epoch, if the block is an
    /// [imported rollup](crate::BlockEntry::is_imported_rollup).
    pub imported_at: Option<u64>,
}

impl EncodedRollup {
    /// Decodes the windows that overlap `range`. The result has the samples and aggregate columns
    /// that `self.needs` specifies.
    pub fn decode(&self, range: TimeRange) -> Result<Rollup> {
        self.decode_with(&mut Merger::default(), range)
    }

    /// Decodes the windows that overlap `range`, like `decode`. Pass the same `merger` for many
    /// series, so that timestamps shared by these series are cached.
    pub fn decode_with(&self, merger: &mut Merger, range: TimeRange) -> Result<Rollup> {
        let (floats, histograms) = merger.merge(&self.chunks, TimeRange::ALL)?;
        let mut out = Rollup { floats, histograms, ..Rollup::default() };
        for row in &self.windows {
            row.decode(self.resolution, self.needs, &out.floats, &mut out.windows)?;
        }
        let undeleted = self.undeleted(&[&out.floats.times, &out.histograms.times]);
        if !self.needs.samples {
            out.floats = FloatSamples::default();
        }
        if !self.needs.samples && !self.needs.sum {
            out.histograms = HistogramSamples::default();
        }
        let mut out = cut(out, self.resolution, range);
        if let Some(undeleted) = undeleted {
            out.floats = out.floats.within(&undeleted);
            out.histograms = out.histograms.within(&undeleted);
            out.windows.keep(&undeleted);
        }
        Ok(out)
    }

    /// Returns the time ranges that remain after removing every window that may have a deleted sample,
    /// or `None` if nothing is deleted. `kept` has the timestamps of the kept samples, which include the
    /// first and the last sample of each window.
    fn undeleted(&self, kept: &[&[i64]]) -> Option<TimeRanges> {
        if self.deleted.is_empty() {
            return None;
        }
        let occupied = |window: TimeRange| {
            // The timestamps of an imported window are estimates. Its source excludes the window's end.
            if self.imported_at.is_some() {
                return TimeRange::new(window.start, window.end - 1);
            }
            let times =
                || kept.iter().copied().flatten().copied().filter(|time| window.contains(*time));
            times()
                .min()
                .zip(times().max())
                .map_or(window, |(first, last)| TimeRange::between(first, last))
        };
        let windows = |deleted: &TimeRange| {
            let [first, last] = [deleted.start.saturating_add(1), deleted.end]
                .map(|time| self.resolution.window(time));
            TimeRange::new(
                if occupied(first).overlaps(deleted) { first.start } else { first.end },
                if occupied(last).overlaps(deleted) { last.end } else { last.start },
            )
        };
        let deleted = self.deleted.as_slice().iter().map(windows).filter(|range| !range.is_empty());
        Some(TimeRanges::from(TimeRange::ALL).without(&deleted.collect()))
    }

    /// Appends the timestamps of the raw samples that the rollup was built from to `out`.
    ///
    /// The timestamps of kept samples are always included. The timestamps of the other raw samples
    /// are included only if the block stores them.
    pub(crate) fn all_times(&self, out: &mut Vec<i64>) -> Result<()> {
        let first = out.len();
        self.chunks.iter().try_for_each(|chunk| chunk.view().decode_all_times(out))?;
        if let Some(undeleted) = self.undeleted(&[&out[first..]]) {
            let all = out.split_off(first);
            out.extend(all.into_iter().filter(|time| undeleted.contains(*time)));
        }
        Ok(())
    }

    /// Returns the timestamp of the first kept sample.
    pub(crate) fn min_time(&self) -> Option<i64> {
        self.chunks.iter().map(|chunk| chunk.min_time).min()
    }

    /// Appends this rollup to `out`, skipping any windows that are not later than the last window
    /// in `out`.
    ///
    /// Fails if a decoded sample is outside `range`, which is the time range of the block.
    pub(crate) fn append_to(&self, out: &mut Rollup, range: TimeRange) -> Result<()> {
        let last = out.floats.times.last().max(out.histograms.times.last());
        let end = last.map_or(i64::MIN, |time| self.resolution.window(*time).end);
        let Rollup { floats, histograms, windows: mut more } =
            self.decode(TimeRange::new(end, i64::MAX))?;
        if let Some(t) = floats.times.iter().chain(&histograms.times).find(|t| !range.contains(**t))
        {
            let detail =
                format!("timestamp {t} is outside the time range ({}, {}]", range.start, range.end);
            return Err(BlockError::corrupt(SAMPLES, detail));
        }
        out.floats.append(&floats, 0..floats.len());
        out.histograms.append(&histograms, 0..histograms.len());
        out.windows.histogram_sums.append(&more.histogram_sums, 0..more.histogram_sums.len());
        let to = &mut out.windows;
        to.ranges.append(&mut more.ranges);
        to.floats.append(&mut more.floats);
        to.histograms.append(&mut more.histograms);
        to.changes.append(&mut more.changes);
        to.decreases.append(&mut more.decreases);
        for (from, to) in numbers(&mut more).into_iter().zip(numbers(to)) {
            to.append(from);
        }
        Ok(())
    }

    /// Returns the memory usage in bytes.
    pub fn memory(&self) -> usize {
        let chunks: usize = self.chunks.iter().map(EncodedChunk::memory).sum();
        let windows: usize = self.windows.iter().map(EncodedWindows::memory).sum();
        size_of::<Self>() + self.labels.memory() + chunks + windows
    }
}

/// Trims a rollup to the windows that overlap `range` and to the kept samples in those windows.
pub(crate) fn cut(all: Rollup, resolution: Resolution, range: TimeRange) -> Rollup {
    let Rollup { mut floats, mut histograms, windows: mut w } = all;
    let from = w.ranges.partition_point(|window| window.end <= range.start);
    let to = w.ranges.partition_point(|window| window.start < range.end).max(from);
    let windows = from..to;
    keep(&mut w.ranges, &windows);
    for counts in [&mut w.floats, &mut w.histograms, &mut w.changes, &mut w.decreases] {
        keep(counts, &windows);
    }
    for numbers in numbers(&mut w) {
        keep(numbers, &windows);
    }

    // Use the window of each sample's timestamp instead of `w.ranges`. A window that contains only
    // a stale marker keeps that marker, but has no entry in `w.ranges`.
    let reaches = |t: &i64| resolution.window(*t).overlaps(&range);
    let within = |times: &[i64]| {
        let from = times.partition_point(|t| *t <= range.start && !reaches(t));
        from..times.partition_point(|t| *t <= range.end || reaches(t)).max(from)
    };
    let indices = within(&floats.times);
    keep(&mut floats.times, &indices);
    keep(&mut floats.values, &indices);
    keep(&mut floats.starts, &indices);
    for column in [&mut histograms, &mut w.histogram_sums] {
        let indices = within(&column.times);
        keep(&mut column.times, &indices);
        keep(&mut column.values, &indices);
        keep(&mut column.starts, &indices);
    }
    Rollup { floats, histograms, windows: w }
}

fn numbers(windows: &mut Windows) -> [&mut Vec<f64>; 8] {
    let Windows { reset_corrections, min, max, sum, squares, ages, age_squares, products, .. } =
        windows;
    [reset_corrections, min, max, sum, squares, ages, age_squares, products]
}

/// Trims a column to `indices`. An absent (empty) column stays empty.
fn keep<T>(column: &mut Vec<T>, indices: &Range<usize>) {
    column.truncate(indices.end);
    column.drain(..indices.start.min(column.len()));
}
