//! Keeps an import from restoring samples that were deleted from Varve.
//!
//! The catalog lists a deletion only until compaction has applied it, so the import reads the
//! receipts.

use varve_bucket::Catalog;
use varve_model::{
    Column, Deletion, FloatSamples, HistogramSamples, Labels, TenantId, TimeRange, TimeRanges,
};

use crate::error::Result;

/// The deletions of one tenant that have a receipt, newest first.
#[derive(Default)]
pub(super) struct PastDeletions(Vec<Deletion>);

impl PastDeletions {
    pub(super) async fn read(catalog: &Catalog, tenant: &TenantId) -> Result<Self> {
        Ok(Self(catalog.past_deletions(tenant).await?))
    }

    /// Returns the catalog version of the newest deletion that overlaps `range`.
    pub(super) fn newest_version(&self, range: TimeRange) -> Option<u64> {
        let overlapping = self.0.iter().filter(|deletion| deletion.range.overlaps(&range));
        overlapping.map(|deletion| deletion.version).max()
    }

    /// Returns the deleted time ranges of a series.
    pub(super) fn times(&self, labels: &Labels) -> TimeRanges {
        let matching = self.0.iter().filter(|deletion| deletion.matches(labels));
        matching.map(|deletion| deletion.range).collect()
    }

    /// Returns the samples of a series that no deletion covers.
    pub(super) fn filter(
        &self,
        labels: &Labels,
        (floats, histograms): (FloatSamples, HistogramSamples),
    ) -> (FloatSamples, HistogramSamples) {
        let deleted = self.times(labels);
        if deleted.is_empty() {
            return (floats, histograms);
        }
        let is_kept = |time: i64| !deleted.contains(time);
        (floats.filter_times(is_kept), histograms.filter_times(is_kept))
    }
}
