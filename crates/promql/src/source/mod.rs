//! The traits through which the engine reads series and reserves memory.
//!
//! Callers implement these traits, so the engine does not depend on storage or the network.

mod batch;
mod budget;
mod labels;
mod members;
mod overlap;
mod ranked;
mod rollups;
mod shards;
mod source_label;
mod tails;
mod union;
mod without_labels;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use varve_model::rollup::Resolutions;
use varve_model::{Error, Matcher, TimeRange};

pub use self::batch::{DecodedBatch, SeriesBatch, SeriesReader, StoredSeries};
pub(crate) use self::budget::LargestNode;
pub use self::budget::{MemoryBudget, OverBudget, Reservation, unlimited_budget};
pub(crate) use self::labels::Rank;
pub use self::labels::{SeriesLabels, SharedLabels};
pub use self::members::{Delegate, Guests, Member, PartOutputs};
pub use self::overlap::{Overlap, overlap_classes};
pub use self::ranked::{RankedLabels, Ranker};
pub use self::rollups::{Ranges, Rollups};
pub use self::shards::{MAX_SHARD_REQUEST_BYTES, ShardOutput, ShardPlan, ShardTask, Sharder};
pub use self::source_label::{SourceLabel, SourceSelector};
pub(crate) use self::tails::MAX_TAIL_MS;
pub use self::tails::dense_tails;
pub use self::union::Union;
pub(crate) use self::without_labels::WithoutLabels;

/// The samples that a selector needs.
///
/// One read can serve several selections. This type must therefore contain everything that can
/// affect the data returned by storage.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// The label matchers. A series must match all of them.
    pub matchers: Arc<[Matcher]>,
    /// The time range `(start, end]`. Samples outside it may be returned, but are ignored.
    pub range: TimeRange,
    /// The rollups that may be returned instead of raw samples.
    pub rollups: Rollups,
    /// Whether only the newest sample of each series in the range is needed.
    pub newest_only: bool,
}

impl Selection {
    /// Creates a selection of all samples in a time range.
    pub fn new(matchers: Arc<[Matcher]>, range: TimeRange, rollups: Rollups) -> Self {
        Self { matchers, range, rollups, newest_only: false }
    }
}

/// A selector's request to storage.
#[derive(Clone)]
pub struct SelectRequest {
    /// The series and samples to read.
    pub selection: Selection,
    /// The budget to charge for the memory of the returned series.
    pub budget: Arc<dyn MemoryBudget>,
    /// Counters for the storage requests and bytes of this read.
    pub reads: Arc<ReadStats>,
    /// The selects of the query, including this one, that must see the same samples. `None` if no
    /// other select overlaps this one.
    pub overlap: Option<Overlap>,
}

impl SelectRequest {
    /// Returns the request for `selection` to an inner source. `rewrite` returns the selections that
    /// the same source receives for an overlapping select.
    #[must_use]
    pub fn rewritten<I: IntoIterator<Item = Selection>>(
        &self,
        selection: Selection,
        rewrite: impl Fn(&Selection) -> I,
    ) -> Self {
        let overlap = self.overlap.as_ref().map(|overlap| Overlap {
            selections: overlap.selections.iter().flat_map(rewrite).collect(),
            ..overlap.clone()
        });
        Self {
            selection,
            budget: Arc::clone(&self.budget),
            reads: Arc::clone(&self.reads),
            overlap,
        }
    }
}

/// Counters for the storage requests and bytes of one or more selects.
#[derive(Debug, Default)]
pub struct ReadStats {
    requests: AtomicU64,
    bytes: AtomicU64,
}

impl ReadStats {
    /// Records one request to a server.
    pub fn record_request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Records the number of encoded bytes received.
    pub fn record_bytes(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Records the requests and bytes of a shard.
    pub(crate) fn add(&self, requests: u64, bytes: u64) {
        self.requests.fetch_add(requests, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the number of requests recorded.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns the number of encoded bytes recorded.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// The cost of reading the series of one selector, estimated from indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// Number of matching series. A series is counted once for each head or block that contains it.
    pub series: u64,
    /// Approximate number of samples of these series in the time range.
    pub samples: u64,
    /// Approximate encoded size of these samples, in bytes.
    pub bytes: u64,
    /// Number of requests needed.
    pub requests: u64,
    /// The resolutions that would be read.
    pub resolutions: Resolutions,
}

impl Estimate {
    /// Returns the combined estimate of two reads.
    pub fn and(self, other: Self) -> Self {
        Self {
            series: self.series + other.series,
            samples: self.samples + other.samples,
            bytes: self.bytes + other.bytes,
            requests: self.requests + other.requests,
            resolutions: self.resolutions.union(other.resolutions),
        }
    }
}

/// A source of series for the engine.
///
/// A stream must return each series exactly once, with all of its samples in the range merged,
/// deduplicated and ordered by time. Tie-breaking and the last digits of sums depend on the order
/// of the series. A source must therefore use a consistent order. An error ends the stream.
///
/// For parts of the time range, a series may contain whole rollup windows (downsampled data)
/// instead of raw samples. A source may return rollups outside the ranges that
/// `Rollups::unusable_ranges` returns, and wherever the raw samples have expired.
/// `Rollups::with_checked_tails` and `Rollups::allows_estimates` permit more rollups.
pub trait SeriesSource: Send + Sync {
    /// Streams the matching series in batches.
    ///
    /// The source charges the memory of a batch to the request's budget before allocating it. The
    /// engine releases the memory by dropping the batch's [`Reservation`].
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>>;

    /// Notifies the source that this request will be passed to [`Self::select`] after other
    /// selectors have been evaluated. The source may start reading in advance.
    fn prefetch(&self, request: SelectRequest) {
        drop(request);
    }

    /// Returns the members among which queries are divided, or none if the engine must select all
    /// series itself. Apart from guests, the members have exactly the series of this source.
    fn members(&self) -> &[Member] {
        &[]
    }

    /// Counts the distinct matching series that have samples in the time range.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>>;

    /// Estimates the cost of a select without reading any samples.
    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>>;
}
