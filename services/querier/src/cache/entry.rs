//! The entries of the results cache.

use std::sync::Arc;

use varve_model::Series;
use varve_promql::value::matrix_memory;
use varve_query::ShippedDataKey;

use super::segment::Segment;

/// The steps of a query that were computed from blocks only.
pub(super) struct Entry {
    /// The blocks and deletions for which all segments are valid.
    pub(super) data_key: Arc<ShippedDataKey>,
    /// The cached steps, sorted by time. There may be gaps between the segments.
    pub(super) segments: Vec<Segment>,
    /// The values of all segments.
    pub(super) series: Vec<Series>,
    /// An upper bound on the number of series that all segments together read.
    pub(super) series_read: u64,
}

impl Entry {
    /// Returns the approximate memory size of the entry, in bytes.
    pub(super) fn memory(&self) -> usize {
        let segments: usize = self.segments.iter().map(Segment::memory).sum();
        size_of::<Self>() + self.data_key.memory() + segments + matrix_memory(&self.series)
    }
}
