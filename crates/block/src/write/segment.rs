//! The input to the block writer for one series, and its validation.

use varve_model::rollup::{Resolution, Rollup, Windows};
use varve_model::{FloatSamples, HistogramSamples, TimeRange};

use crate::rollup::all_parts;
use crate::{BlockSpec, EncodedChunk};

/// A time-ordered part of the samples of a series.
#[allow(clippy::large_enum_variant, reason = "only a few segments exist at a time")]
pub(crate) enum Segment {
    /// Raw samples that still have to be encoded.
    Columns(FloatSamples, HistogramSamples),
    /// Whole rollup windows, with the timestamps of all raw samples in them.
    Rollup(Rollup, Vec<i64>),
    /// A row copied from another block. The block's reader has already validated it.
    Encoded(EncodedChunk),
}

impl Segment {
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Columns(floats, histograms)
            | Self::Rollup(Rollup { floats, histograms, .. }, _) => {
                floats.is_empty() && histograms.is_empty()
            }
            Self::Encoded(_) => false,
        }
    }

    /// Returns the timestamp of the last sample, or `i64::MIN` if there is none.
    pub(crate) fn max_time(&self) -> i64 {
        match self {
            Self::Columns(floats, histograms)
            | Self::Rollup(Rollup { floats, histograms, .. }, _) => {
                let last = floats.times.last().max(histograms.times.last());
                last.copied().unwrap_or(i64::MIN)
            }
            Self::Encoded(row) => row.max_time,
        }
    }

    /// Validates the segment for a block with this spec. The error describes the violation.
    pub(super) fn check(&self, spec: &BlockSpec) -> Result<(), String> {
        let BlockSpec { resolution, range, .. } = *spec;
        match self {
            Self::Columns(floats, histograms) => {
                if resolution != Resolution::Raw {
                    return Err(format!(
                        "raw samples are not allowed in a {resolution} rollup block"
                    ));
                }
                check_columns(floats, histograms, range)
            }
            Self::Rollup(Rollup { floats, histograms, windows }, _) => {
                check_windows(windows, spec)?;
                check_columns(floats, histograms, range)
            }
            Self::Encoded(row) => check_times(&[row.min_time, row.max_time], range),
        }
    }
}

/// Checks that all columns are present and that all windows have the block's resolution.
fn check_windows(windows: &Windows, spec: &BlockSpec) -> Result<(), String> {
    let resolution = spec.resolution;
    let other = |range: &&TimeRange| **range != resolution.window(range.end);
    if let Some(range) = windows.ranges.iter().find(other) {
        let TimeRange { start, end } = range;
        return Err(format!("({start}, {end}] is not an aligned {resolution} window"));
    }
    let counts = [&windows.floats, &windows.histograms];
    if !windows.has(all_parts(resolution, spec.lacks_moments))
        || counts.iter().any(|counts| counts.len() != windows.len())
    {
        return Err(format!("rollup of {} windows is missing columns", windows.len()));
    }
    Ok(())
}

fn check_columns(
    floats: &FloatSamples,
    histograms: &HistogramSamples,
    range: TimeRange,
) -> Result<(), String> {
    check_column(&floats.times, floats.values.len(), &floats.starts, range)?;
    check_column(&histograms.times, histograms.values.len(), &histograms.starts, range)
}

fn check_column(
    times: &[i64],
    values: usize,
    starts: &[i64],
    range: TimeRange,
) -> Result<(), String> {
    if values != times.len() {
        return Err(format!("found {values} values for {} timestamps", times.len()));
    } else if !starts.is_empty() && starts.len() != times.len() {
        return Err(format!(
            "found {} start timestamps for {} timestamps",
            starts.len(),
            times.len()
        ));
    } else if let Some(w) = times.windows(2).find(|w| w[0] >= w[1]) {
        return Err(format!("timestamps are not strictly increasing: {} follows {}", w[1], w[0]));
    }
    check_times(times, range)
}

/// Checks that sorted timestamps are within `range`.
fn check_times(times: &[i64], range: TimeRange) -> Result<(), String> {
    match times.first().into_iter().chain(times.last()).find(|t| !range.contains(**t)) {
        Some(t) => Err(format!(
            "timestamp {t} is outside the block's time range ({}, {}]",
            range.start, range.end
        )),
        None => Ok(()),
    }
}
