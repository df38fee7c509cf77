//! The [`Querier`] trait with its request and response types.
//!
//! Requests are already parsed and validated. Times are in milliseconds since the epoch. Responses
//! carry annotations and coverage, which callers must pass on to the client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{
    AccessMatchers, Error, ErrorKind, Exemplar, LabelRewriter, Labels, Matcher, Metadata,
    Omissions, TenantId, TimeRange,
};
use varve_promql::ast::Expr;
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::parse;
use varve_promql::source::{DecodedBatch, MemoryBudget, Reservation};
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_wire::v1::Cardinality;

use crate::{CardinalityQuery, LabelNamesCardinality, LabelValuesCardinality, RemoteProgress};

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
    /// Whether to measure the cost of each plan node; see [`QueryResponse::analysis`].
    pub analyze: bool,
}

/// The origin of a request, for logs, blocked queries and the results cache. Unknown fields are
/// empty.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// IP address of the client, or of the last proxy that is not in `server.trusted_proxies`.
    pub address: String,
    /// Value of the `User-Agent` header.
    pub agent: String,
    /// Whether the query bypasses the results cache (`Cache-Control: no-store`).
    pub no_store: bool,
    /// Whether the request comes from Varve's web UI, whose lists of series and labels do not count
    /// as use of a metric.
    pub is_web_ui: bool,
    /// The Grafana user (`X-Grafana-User`).
    pub user: String,
    /// UID of the Grafana dashboard (`X-Dashboard-Uid`).
    pub dashboard: String,
    /// ID of the Grafana panel (`X-Panel-Id`).
    pub panel: String,
    /// The matchers that restrict the caller. Each selector of the request already has them, and the
    /// querier enforces them again on the series of remote clusters.
    pub access_matchers: AccessMatchers,
    /// Whether the request comes from a built-in feature of Varve. Such requests are never blocked,
    /// and their cost is not charged to the tenant.
    pub is_builtin: bool,
    /// Whether the request evaluates a rule. Such requests do not queue behind other queries.
    pub is_rule: bool,
    /// The tenant that owns the rule, if the rule may read other tenants. The request is listed under
    /// this tenant and charged to it. The limits and blocked queries of both the owner and the read
    /// tenants apply.
    pub owner: Option<TenantId>,
}

impl Caller {
    /// Returns the headers that identify the caller to a remote cluster. Unknown values are empty.
    pub fn forwarded_headers(&self) -> [(&'static str, &str); 4] {
        [
            ("x-grafana-user", &self.user),
            ("x-dashboard-uid", &self.dashboard),
            ("x-panel-id", &self.panel),
            ("cache-control", if self.no_store { "no-store" } else { "" }),
        ]
    }
}

/// Returns a querier for the requests of a built-in feature, to which `blocked_queries` does not
/// apply.
pub fn builtin_querier(querier: &Arc<dyn Querier>) -> Arc<dyn Querier> {
    let caller = Caller { is_builtin: true, ..Caller::default() };
    querier.for_caller(caller).unwrap_or_else(|| Arc::clone(querier))
}

/// Per-request overrides of the federation settings. `None` uses the configured value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterOptions {
    /// Whether the response may omit clusters that are unavailable.
    pub partial_response: Option<bool>,
    /// Labels that distinguish the replicas of an HA pair. Series that differ only in these labels
    /// are deduplicated. An empty list disables deduplication.
    pub replica_labels: Option<Vec<String>>,
    /// Whether the local cluster serves all times alone. This excludes the sources that share its
    /// label value, such as the old system during a migration.
    pub local_history: bool,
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
    /// Step width in milliseconds. It must be positive for [`Querier::range`]. Other methods treat
    /// 0 as an instant query.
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
}

impl SamplesQuery {
    /// Creates a request for the samples of a single selector.
    pub fn new(matchers: Vec<Matcher>, range: TimeRange) -> Self {
        Self::any_of(vec![matchers], range)
    }

    /// Creates a request for the samples of the series that match any of `selectors`.
    pub fn any_of(selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Self {
        Self { selectors, range, label_rewriter: None, rollup_columns: None }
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

/// The read path: evaluates queries and lists stored series.
///
/// Dropping a returned future cancels its work.
#[async_trait]
pub trait Querier: Send + Sync {
    /// Returns a querier that reads only this cluster's series and ignores federated clusters, or
    /// `None` if federation is not configured. Requests from other clusters use this querier.
    fn local_querier(&self) -> Option<Arc<dyn Querier>> {
        None
    }

    /// Returns a querier that reads all of `tenants` and ignores the `tenant` argument of its
    /// methods, or `None` if that is unsupported. Its series have a `__tenant_id__` label.
    fn for_tenants(&self, tenants: Vec<TenantId>) -> Option<Arc<dyn Querier>> {
        drop(tenants);
        None
    }

    /// Returns a querier that attributes its requests to `caller`, or `None` if that is unsupported.
    fn for_caller(&self, caller: Caller) -> Option<Arc<dyn Querier>> {
        drop(caller);
        None
    }

    /// Returns the options for parsing and evaluating PromQL.
    fn engine_options(&self) -> EngineOptions {
        EngineOptions::default()
    }

    /// Returns the parser options, which enable optional PromQL syntax.
    fn parse_options(&self) -> parse::Options {
        self.engine_options().parse
    }

    /// Evaluates an instant query.
    async fn instant(
        &self,
        tenant: TenantId,
        query: InstantQuery,
    ) -> Result<QueryResponse<QueryValue>, Error>;

    /// Evaluates several instant queries in order, each when its result is polled. Implementations
    /// may share reads between the queries.
    fn instant_batch<'a>(
        &'a self,
        tenant: &'a TenantId,
        queries: Vec<InstantQuery>,
    ) -> BoxStream<'a, Result<QueryResponse<QueryValue>, Error>> {
        stream::iter(queries).then(move |query| self.instant(tenant.clone(), query)).boxed()
    }

    /// Evaluates a range query. The result is a matrix.
    async fn range(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<QueryValue>, Error>;

    /// Evaluates parts of another cluster's query. The result is the encoded response body.
    async fn execute(
        &self,
        tenant: TenantId,
        _parts: PartsQuery,
    ) -> Result<QueryResponse<Vec<u8>>, Error> {
        let text = format!("this querier cannot evaluate parts of a query for tenant {tenant}");
        Err(Error::new(ErrorKind::NotFound, text))
    }

    /// Returns the query plan with the estimated cost of each node, without evaluating the query.
    /// An instant query is passed as a range with a single step.
    async fn explain(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<PlanNode>, Error>;

    /// Returns the tenant's query cost limits. The duration is never zero.
    fn query_limits(&self, tenant: &TenantId) -> QueryLimits;

    /// Estimates the series and samples that a query reads, without evaluating it. An instant query
    /// is passed as a range with a single step.
    async fn cost(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<ReadEstimate>, Error>;

    /// Returns the limits for remote read.
    fn read_limits(&self) -> ReadLimits;

    /// Returns the matching series with their raw samples.
    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error>;

    /// Returns the series that a query would select from all clusters, with their raw samples and
    /// stale markers. Unreachable clusters are omitted.
    async fn read_federated(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<SeriesStream, Error> {
        self.read(tenant, SamplesQuery::new(matchers, range)).await
    }

    /// Requests the progress of the tenant's senders from each federated Varve cluster that serves
    /// current samples.
    async fn remote_progress(&self, _tenant: &TenantId) -> Vec<RemoteProgress> {
        Vec::new()
    }

    /// Returns the time up to which raw samples have expired, in milliseconds since the epoch, or
    /// `i64::MIN` if none have. All later raw samples are available.
    async fn raw_horizon(&self, tenant: TenantId) -> Result<i64, Error> {
        drop(tenant);
        Ok(i64::MIN)
    }

    /// Returns the exemplars in `range` of the series that match any of `selectors`.
    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: ClusterOptions,
    ) -> Result<QueryResponse<Vec<SeriesExemplars>>, Error>;

    /// Returns the distinct label sets of the matching series, in any order.
    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<Labels>>, Error>;

    /// Returns the distinct label names of the matching series, sorted.
    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error>;

    /// Returns the distinct values of label `name` in the matching series, sorted.
    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error>;

    /// Returns the tenant's current blocks, sorted by time.
    async fn blocks(&self, tenant: TenantId) -> Result<QueryResponse<Vec<BlockSummary>>, Error>;

    /// Returns cardinality statistics of the tenant's recent series, with at most `limit` entries
    /// per list.
    ///
    /// With several partitions, series counts are summed, but each partition contributes only its
    /// top 1,000 names. Counts of distinct values and label pairs are the maximum over the
    /// partitions. After a split, a moved series counts once in the total and for its metric name.
    async fn cardinality(
        &self,
        tenant: TenantId,
        limit: usize,
    ) -> Result<QueryResponse<Cardinality>, Error>;

    /// Returns the number of distinct values of each label of the selected series in memory.
    async fn label_names_cardinality(
        &self,
        tenant: TenantId,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelNamesCardinality>, Error>;

    /// Returns the number of selected series in memory for each value of the labels `names`.
    async fn label_values_cardinality(
        &self,
        tenant: TenantId,
        names: Vec<String>,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelValuesCardinality>, Error>;

    /// Returns the label sets of the matching series in memory that have samples in `range`, in any
    /// order.
    async fn active_series(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<QueryResponse<Batches<Labels>>, Error>;

    /// Returns the tenant's storage usage, grouped by the values of a label. Series counts are
    /// exact; samples and bytes are estimates.
    async fn usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error>;

    /// Returns the type, help text and unit of metric families, by metric name.
    async fn metadata(
        &self,
        tenant: TenantId,
        query: MetadataQuery,
    ) -> Result<QueryResponse<BTreeMap<String, Vec<Metadata>>>, Error>;
}
