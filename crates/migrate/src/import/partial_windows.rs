//! Finds the rollup windows that an import cannot complete.
//!
//! After its raw samples have expired, a window does not record which scrapes it contains. The window
//! therefore hides all imported samples, such as the samples of the second server of an HA pair.

use varve_block::ha::Columns;
use varve_model::rollup::{Rollup, RollupNeeds};
use varve_model::{DAY_MS, Labels, TimeRange, is_stale};

use super::{Import, Job};
use crate::error::Result;
use crate::stored_block::RollupCursor;

/// The coarsest rollups of one day whose raw samples have expired.
pub(super) struct ExpiredDay(Vec<RollupCursor>);

impl Import {
    /// Opens the rollups of the day that ends at `day`, or no rollups if the day has its raw samples.
    pub(super) async fn expired_day(&self, job: &Job, day: i64) -> Result<ExpiredDay> {
        let snapshot = self.catalog.refresh(&job.tenant).await?;
        if day > snapshot.raw_horizon() {
            return Ok(ExpiredDay(Vec::new()));
        }
        let range = TimeRange::new(day - DAY_MS, day);
        let mut blocks = snapshot.blocks(range).await?;
        blocks.retain(|block| block.is_derived_rollup() && block.quarantine_reason.is_none());
        let coarsest = blocks.iter().map(|block| block.resolution).max();
        blocks.retain(|block| Some(block.resolution) == coarsest);
        let needs = RollupNeeds { samples: true, ..RollupNeeds::default() };
        let open = |block| self.open(&snapshot, block).rollups(Vec::new(), range, needs);
        Ok(ExpiredDay(blocks.iter().map(open).collect()))
    }
}

impl ExpiredDay {
    /// Returns the number of windows of one series that lack scrapes of `imported`. Series must be
    /// requested in block order.
    pub(super) async fn partial_windows(
        &mut self,
        labels: &Labels,
        imported: &Columns,
    ) -> Result<u64> {
        let mut windows = 0;
        for cursor in &mut self.0 {
            if let Some(stored) = cursor.seek(labels).await? {
                windows += count_partial(&stored.decode(cursor.range)?, imported);
            }
        }
        Ok(windows)
    }
}

fn count_partial(stored: &Rollup, (floats, histograms): &Columns) -> u64 {
    let floats = floats.times.iter().zip(&floats.values).filter(|(_, value)| !is_stale(**value));
    let histograms = histograms.times.iter().zip(&histograms.values).filter(|(_, h)| !h.is_stale());
    let times = floats.map(|(time, _)| *time).chain(histograms.map(|(time, _)| *time));
    let mut imported = Vec::from_iter(times);
    let mut kept = [&stored.floats.times[..], &stored.histograms.times].concat();
    imported.sort_unstable();
    kept.sort_unstable();
    let windows = &stored.windows;
    let is_partial = |row: &usize| {
        let (imported, kept) =
            (within(&imported, windows.ranges[*row]), within(&kept, windows.ranges[*row]));
        let samples = windows.floats[*row] as usize + windows.histograms[*row] as usize;
        // A window keeps its first and its last sample.
        let before = imported.partition_point(|time| Some(time) < kept.first());
        let after = imported.len() - imported.partition_point(|time| Some(time) <= kept.last());
        // Two servers scrape at different times, so their windows can differ by one sample.
        imported.len().saturating_sub(samples).max(before).max(after) > 1
    };
    (0..windows.len()).filter(is_partial).count() as u64
}

fn within(times: &[i64], range: TimeRange) -> &[i64] {
    let until = |end: i64| times.partition_point(|time| *time <= end);
    &times[until(range.start)..until(range.end)]
}
