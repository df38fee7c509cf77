//! The storage of rollups in blocks. Kept samples are stored in `samples.parquet` like raw samples.
//! The window columns are stored in the corresponding rows of `rollup.parquet` and `sums.parquet`.
//!
//! A row covers one series for a time *span*. Coarser resolutions have longer spans, so that each
//! row has enough samples to compress well.

mod encoded;
mod windows;

use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{TimeRange, WINDOW_MS};

pub use self::encoded::EncodedRollup;
pub(crate) use self::encoded::cut;
pub(crate) use self::windows::WindowColumns;
pub use self::windows::{EncodedWindows, IntegerSlice};

/// Returns all rollup parts that `resolution` provides.
pub(crate) fn all_parts(resolution: Resolution) -> RollupNeeds {
    let needs = RollupNeeds {
        samples: true,
        changes: true,
        decreases: true,
        min: true,
        max: true,
        sum: true,
        squares: true,
        products: true,
    };
    let sums = resolution.has(needs);
    RollupNeeds { squares: sums, products: sums, ..needs }
}

/// Returns the span that contains `time`. A span is the aligned time range that a row may cover:
/// two hours for raw samples, a day for five-minute windows and a week for one-hour windows.
pub(crate) fn row_span(resolution: Resolution, time: i64) -> TimeRange {
    let windows = match resolution {
        Resolution::Raw => 1,
        Resolution::FiveMinutes => 12,
        Resolution::Hour => 84,
    };
    TimeRange::aligned(time, windows * WINDOW_MS)
}
