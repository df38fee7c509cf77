//! Estimates how many samples a rollup window would summarize, from a few rows of a raw block.
//!
//! The counts in a catalog entry do not suffice, because they do not show how long each series
//! lasts.

use std::ops::Range;

use varve_model::rollup::Resolution;

use super::row_selection::group_selections;
use super::sample_table::{SampleRow, read_rows};
use super::{BlockReader, pages};
use crate::Result;
use crate::schema::SAMPLES;

/// The number of evenly spaced places in `samples.parquet` at which rows are read.
const PLACES: u64 = 32;
/// The maximum number of consecutive rows that are read at each place.
const ROWS_PER_PLACE: u64 = 24;

/// The average number of samples in the windows of a series that have samples. Both values are 0
/// for a block without samples.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Density {
    /// The samples per five-minute window.
    pub five_minutes: f64,
    /// The samples per one-hour window. Each series is weighted by its bytes per sample, so that
    /// constant series do not hide the series that determine the block's size.
    pub hour: f64,
}

impl BlockReader {
    /// Estimates the sample density of a raw block. Reads at most 768 rows, and returns the same
    /// result each time.
    ///
    /// # Errors
    /// Fails if `samples.parquet` is damaged or cannot be read.
    pub async fn density(&self) -> Result<Density> {
        let source = self.inner.require(SAMPLES).await?;
        let ranges = spread(source.rows());
        let rows = read_rows(&source, group_selections(&source, &ranges)?).await?;
        let [chunks] = pages::read(&source, [Some("chunk")], &ranges).await?;
        let (mut samples, mut short_windows, mut bytes, mut hour_bytes) = (0.0, 0.0, 0.0, 0.0);
        for (i, row) in rows.iter().enumerate() {
            let (count, size) = (f64::from(row.count.max(1)), chunks.get(i).len() as f64);
            samples += count;
            short_windows += windows(row, Resolution::FiveMinutes).min(count);
            bytes += size;
            hour_bytes += windows(row, Resolution::Hour).min(count) * size / count;
        }
        let ratio = |a: f64, b: f64| if b > 0.0 { a / b } else { 0.0 };
        Ok(Density { five_minutes: ratio(samples, short_windows), hour: ratio(bytes, hour_bytes) })
    }
}

/// Returns sorted, disjoint and non-empty ranges that are spread over a file of `rows` rows.
fn spread(rows: u64) -> Vec<Range<u64>> {
    let step = rows.div_ceil(PLACES).max(ROWS_PER_PLACE);
    let starts = (0..rows).step_by(step as usize);
    starts.map(|start| start..start.saturating_add(ROWS_PER_PLACE).min(rows)).collect()
}

/// Returns the number of windows from the first to the last sample of `row`.
fn windows(row: &SampleRow, resolution: Resolution) -> f64 {
    let number = |time: i64| time.saturating_sub(1).div_euclid(resolution.ms());
    (number(row.max_time).abs_diff(number(row.min_time)) + 1) as f64
}
