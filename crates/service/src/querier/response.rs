//! The response types of the [`Querier`](crate::Querier) trait.

use std::sync::Arc;

use futures::stream::BoxStream;
use varve_model::{Error, Exemplar, Labels, Omissions};
use varve_promql::explain::PlanNode;
use varve_promql::source::{DecodedBatch, MemoryBudget, Reservation};

/// The exemplars of one series.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesExemplars {
    /// Labels of the series.
    pub labels: Labels,
    /// Exemplars, sorted by time.
    pub exemplars: Vec<Exemplar>,
}

/// Summary of one block of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    /// Block ID.
    pub id: String,
    /// Time of the first sample, in milliseconds since the epoch.
    pub min_time: i64,
    /// Time of the last sample, in milliseconds since the epoch.
    pub max_time: i64,
    /// Number of samples.
    pub samples: u64,
    /// Number of series.
    pub series: u64,
    /// Total size of the block's data files, in bytes.
    pub size_bytes: u64,
    /// Length of the rollup windows in milliseconds, or 0 for raw samples.
    pub resolution_ms: i64,
    /// Compaction level. 0 means that an ingester shipped the block.
    pub level: u32,
    /// IDs of the blocks from which this block was compacted.
    pub sources: Vec<String>,
    /// Reason why the block is quarantined, or `None` if it is readable.
    pub quarantine_reason: Option<String>,
}

/// Storage usage in a time range, grouped by the values of a label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageUsage {
    /// Usage summed over all label values.
    pub total: ValueUsage,
    /// Number of distinct label values, including those cut off by the limit.
    pub count: usize,
    /// The label values with the most series, in descending order.
    pub values: Vec<ValueUsage>,
    /// Time since which [`ValueUsage::last_queried`] covers the queries of all queriers, in
    /// milliseconds since the epoch. `None` if query times are not available.
    pub queries_tracked_since: Option<i64>,
}

/// Storage usage of the series that share one label value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueUsage {
    /// The label value. Empty for series without the label.
    pub value: String,
    /// Number of series.
    pub series: u64,
    /// Number of series in the comparison range.
    pub series_before: u64,
    /// Estimated number of samples.
    pub samples: u64,
    /// Estimated size of the samples, in bytes.
    pub bytes: u64,
    /// Last time a query selected this metric, in milliseconds since the epoch. The time can be up
    /// to an hour too early. Set only when grouping by metric name.
    pub last_queried: Option<i64>,
}

/// A stream of series with their samples. The stored series of a cluster are sorted by labels.
///
/// Dropping the stream cancels the remaining reads.
pub struct SeriesStream {
    /// The series. An error ends the stream.
    pub batches: BoxStream<'static, Result<DecodedBatch, Error>>,
    /// Memory budget from which consumers must reserve before they allocate for these series.
    pub budget: Arc<dyn MemoryBudget>,
    /// Completeness of the result, in the format of [`QueryResponse::coverage`].
    pub coverage: String,
    /// The data that the result lacks.
    pub omissions: Omissions,
}

/// A stream of result batches, each with the memory reservation that covers it.
///
/// The first batch is ready when the stream is returned, and later batches are read on demand. An
/// error ends the stream and means that the result is incomplete. Dropping the stream cancels the
/// remaining reads.
pub type Batches<T> = BoxStream<'static, Result<(Vec<T>, Reservation), Error>>;

/// A query result with its annotations, coverage and statistics.
#[derive(Clone, Debug, Default)]
pub struct QueryResponse<T> {
    /// The result.
    pub value: T,
    /// Formatted warnings with their positions. The HTTP layer limits how many are returned.
    pub warnings: Vec<String>,
    /// Formatted info annotations with their positions.
    pub infos: Vec<String>,
    /// The data that the result lacks. `warnings` and `infos` include its messages.
    pub omissions: Omissions,
    /// Completeness of the result, as one line of JSON for the `X-Varve-Coverage` header.
    pub coverage: Option<String>,
    /// Query statistics as JSON, if requested.
    pub stats: Option<serde_json::Value>,
    /// The query plan with the measured cost of each node, if requested.
    pub analysis: Option<PlanNode>,
    /// Memory reservation for the result. Hold it until the result has been sent to the client.
    pub reservation: Option<Arc<Reservation>>,
}

impl<T> QueryResponse<T> {
    /// Separates the result from the rest of the response.
    pub fn split(self) -> (T, QueryResponse<()>) {
        let Self { value, warnings, infos, omissions, coverage, stats, analysis, reservation } =
            self;
        (
            value,
            QueryResponse {
                value: (),
                warnings,
                infos,
                omissions,
                coverage,
                stats,
                analysis,
                reservation,
            },
        )
    }

    /// Replaces the result and keeps the rest of the response.
    pub fn with_value<U>(self, value: U) -> QueryResponse<U> {
        let Self { value: _, warnings, infos, omissions, coverage, stats, analysis, reservation } =
            self;
        QueryResponse { value, warnings, infos, omissions, coverage, stats, analysis, reservation }
    }
}

impl<T> From<T> for QueryResponse<T> {
    fn from(value: T) -> Self {
        Self {
            value,
            warnings: Vec::new(),
            infos: Vec::new(),
            omissions: Omissions::default(),
            coverage: None,
            stats: None,
            analysis: None,
            reservation: None,
        }
    }
}
