//! Restricts the series lookups of a week block to some of its days.
//!
//! A lookup returns the series of whole blocks. Without this restriction, a request for one hour
//! would also return the pods of the six other days.

use varve_model::{DAY_MS, Labels, TimeRange, TimeRanges, WEEK_MS};

use super::BlockReader;
use super::rows::MatchedSeries;
use crate::Result;

impl BlockReader {
    /// Restricts lookups with matchers to the series that have samples in the days of `range`.
    ///
    /// The restriction needs the row metadata of the matching series. It therefore applies only to
    /// a week block, and only if `range` is shorter than a week.
    #[must_use]
    pub fn during(self, range: TimeRange) -> Self {
        let days = TimeRanges::from(range.whole(DAY_MS));
        let is_partial = self.entry().is_raw_week()
            && range.end.saturating_sub(range.start) < WEEK_MS
            && !TimeRanges::from(self.entry().span()).without(&days).is_empty();
        Self { days: is_partial.then_some(range.whole(DAY_MS)), ..self }
    }

    /// Returns whether [`Self::during`] hides some days of the block.
    pub(super) fn hides_days(&self) -> bool {
        self.days.is_some()
    }

    /// Returns the label sets of the series that have samples in the reader's days. If the reader
    /// hides days, `matched` must include the locations of the samples.
    pub(super) async fn labels_in_days(&self, matched: Vec<MatchedSeries>) -> Result<Vec<Labels>> {
        let Some(days) = self.days.filter(|_| !matched.is_empty()) else {
            return Ok(matched.into_iter().map(|series| series.labels).collect());
        };
        let (rows, days) = (self.inner.chunks().await?.locate(&matched).await?, days.into());
        let rows = rows.iter().filter(|located| located.row.overlaps(&days));
        let mut found: Vec<usize> = rows.map(|located| located.at).collect();
        found.dedup();
        Ok(found.into_iter().map(|at| matched[at].labels.clone()).collect())
    }
}
