//! Storage of rollups (downsampled series) in blocks.
//!
//! For each five-minute or one-hour window, a rollup has two kinds of data:
//!
//! * *Kept samples* are a few raw samples that are stored unchanged, such as the first sample of
//!   the window. They are stored in `samples.parquet`, like the samples of a raw block.
//! * *Window columns* are aggregates such as the count, minimum and sum. They are stored in
//!   `rollup.parquet` and `sums.parquet`, which have one row for each row of `samples.parquet`.
//!
//! A row covers one series for an aligned time range, called its *span*. Coarser resolutions have
//! longer spans, so that each row has enough samples to compress well.

mod encoded;
mod windows;

use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{TimeRange, WINDOW_MS};

pub use self::encoded::EncodedRollup;
pub(crate) use self::encoded::cut;
pub(crate) use self::windows::WindowColumns;
pub use self::windows::{EncodedWindows, IntegerSlice};

/// Returns a request for all data that a rollup block stores: the kept samples and every aggregate
/// column.
pub(crate) fn all_parts(resolution: Resolution, lacks_moments: bool) -> RollupNeeds {
    let sums = resolution.has(RollupNeeds::ALL) && !lacks_moments;
    RollupNeeds { squares: sums, products: sums, ..RollupNeeds::ALL }
}

/// Returns the aligned time range (the *span*) that a Parquet row with a sample at `time` may
/// cover.
///
/// A span is two hours for raw samples, a day for five-minute windows and a week for one-hour
/// windows. The floats of a week block may also have one row per day.
pub(crate) fn row_span(resolution: Resolution, time: i64) -> TimeRange {
    let windows = match resolution {
        Resolution::Raw => 1,
        Resolution::FiveMinutes => 12,
        Resolution::Hour => 84,
    };
    TimeRange::aligned(time, windows * WINDOW_MS)
}
