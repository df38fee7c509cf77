//! The request types of the [`Querier`](crate::Querier) trait.

use std::time::Duration;

use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{LabelRewriter, Matcher, TimeRange};
use varve_promql::ast::Expr;

/// A parsed and type-checked PromQL expression with its evaluation options.
#[derive(Clone, Debug)]
pub struct Query {
    /// Original query text. Positions in annotations refer to this text.
    pub text: String,
    /// The syntax tree.
    pub expr: Expr,
    /// Timeout requested by the client. The querier's own timeout also applies.
    pub timeout: Option<Duration>,
    /// Override of the configured lookback delta.
    pub lookback: Option<Duration>,
    /// Override of whether start timestamps count as counter resets.
    pub start_timestamps: Option<bool>,
    /// Coarsest rollup resolution that the query may read, even if the result is then approximate.
    /// `None` allows any rollup that gives the same result as raw samples.
    pub max_source_resolution: Option<Resolution>,
    /// Overrides of the federation settings.
    pub clusters: ClusterOptions,
    /// Cost limits of the query.
    pub limits: QueryLimits,
    /// Level of statistics to return.
    pub stats: Stats,
    /// Whether to measure the cost of each plan node; see
    /// [`QueryResponse::analysis`](crate::QueryResponse::analysis).
    pub analyze: bool,
}

/// Per-request overrides of the federation settings. `None` uses the configured value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterOptions {
    /// Whether the result may lack samples, for example of a lost disk or an unavailable cluster.
    pub partial_response: Option<bool>,
    /// Labels that distinguish the replicas of an HA pair. Series that differ only in these labels
    /// are deduplicated. An empty list disables deduplication.
    pub replica_labels: Option<Vec<String>>,
    /// Whether the local cluster serves all times alone. This excludes the sources that share its
    /// label value, such as the old system during a migration.
    pub local_history: bool,
}

impl ClusterOptions {
    /// Returns the default options with an explicit choice of whether the result may lack samples.
    pub fn with_partial_response(is_allowed: bool) -> Self {
        Self { partial_response: Some(is_allowed), ..Self::default() }
    }
}

/// Cost limits of one query. Zero means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryLimits {
    /// Maximum number of series read, summed over all selectors.
    pub series: u64,
    /// Maximum number of samples read. A histogram counts as several samples.
    pub samples: u64,
    /// Maximum duration, including time spent in the queue.
    pub duration: Duration,
}

/// The level of query statistics to return.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stats {
    /// No statistics.
    #[default]
    None,
    /// Totals for the whole query.
    Sums,
    /// Totals and, if the feature is enabled, per-step statistics.
    All,
}

/// A request to evaluate an expression at a single time.
#[derive(Clone, Debug)]
pub struct InstantQuery {
    /// The expression and its options.
    pub query: Query,
    /// Evaluation time, in milliseconds since the epoch.
    pub time: i64,
}

/// A request to evaluate an expression at `start`, `start + step`, and so on up to `end`.
#[derive(Clone, Debug)]
pub struct RangeQuery {
    /// The expression and its options.
    pub query: Query,
    /// Time of the first step, in milliseconds since the epoch.
    pub start: i64,
    /// Inclusive upper bound for the time of the last step.
    pub end: i64,
    /// Step width in milliseconds. It must be positive for
    /// [`Querier::range`](crate::Querier::range). Other methods treat 0 as an instant query.
    pub step: i64,
}

/// A request from another cluster to evaluate parts of its query on this cluster's local series.
#[derive(Clone, Debug)]
pub struct PartsQuery {
    /// The complete query, with its timeout and this cluster's limits.
    pub query: Query,
    /// The parts with their times and options, in the encoding of `varve-federation`.
    pub parts: String,
}

/// The parameters of a request for series, label names or label values.
#[derive(Clone, Debug, Default)]
pub struct SeriesQuery {
    /// Series selectors. A series must match at least one of them. An empty list selects all
    /// series.
    pub selectors: Vec<Vec<Matcher>>,
    /// Time range in which series must have samples, or `None` for all time. The result may also
    /// include series outside the range.
    pub range: Option<TimeRange>,
    /// Number of results after which the querier may stop, or 0 for no limit. Any subset may be
    /// returned. The HTTP handler requests one more than the client's limit to detect truncation.
    pub limit: usize,
    /// Overrides of the federation settings.
    pub clusters: ClusterOptions,
}

/// A request for metric metadata.
#[derive(Clone, Debug, Default)]
pub struct MetadataQuery {
    /// Metric family to return, or `None` for all.
    pub metric: Option<String>,
    /// Maximum number of metrics. 0 means no limit.
    pub limit: usize,
    /// Maximum number of entries per metric. 0 means no limit.
    pub limit_per_metric: usize,
    /// Overrides of the federation settings.
    pub clusters: ClusterOptions,
}

/// A request for storage usage, grouped by the values of a label.
#[derive(Clone, Debug)]
pub struct UsageQuery {
    /// Matchers that select the series. Empty selects all series.
    pub matchers: Vec<Matcher>,
    /// Name of the label to group by.
    pub by: String,
    /// Time range in which series must have samples.
    pub range: TimeRange,
    /// Earlier time range against which series counts are compared.
    pub before: TimeRange,
    /// Maximum number of label values to return.
    pub limit: usize,
}

/// A request for raw samples.
#[derive(Clone)]
pub struct SamplesQuery {
    /// Series selectors. A series must match at least one of them.
    pub selectors: Vec<Vec<Matcher>>,
    /// Time range of the samples.
    pub range: TimeRange,
    /// Function that rewrites the labels of each series. Results are sorted by the rewritten
    /// labels. `None` keeps the stored labels.
    pub label_rewriter: Option<LabelRewriter>,
    /// The rollup columns to return for periods without raw samples. With `None`, such a period has
    /// only the samples that its rollups keep, and the result is incomplete.
    pub rollup_columns: Option<RollupNeeds>,
    /// Whether the result may lack samples. `None` follows `federation.strategy`, but never accepts a
    /// period that has only rollups.
    pub partial_response: Option<bool>,
}

impl SamplesQuery {
    /// Creates a request for the samples of a single selector.
    pub fn new(matchers: Vec<Matcher>, range: TimeRange) -> Self {
        Self::any_of(vec![matchers], range)
    }

    /// Creates a request for the samples of the series that match any of `selectors`.
    pub fn any_of(selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Self {
        Self {
            selectors,
            range,
            label_rewriter: None,
            rollup_columns: None,
            partial_response: None,
        }
    }

    /// Allows a result that lacks samples. [`SeriesStream::omissions`](crate::SeriesStream::omissions)
    /// then reports them.
    #[must_use]
    pub fn allowing_partial(self) -> Self {
        Self { partial_response: Some(true), ..self }
    }
}

/// Limits for remote read responses.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// Maximum number of samples per query in a response that is not streamed.
    pub max_samples: u64,
    /// Target frame size of a streamed response, in bytes.
    pub frame_bytes: usize,
}
