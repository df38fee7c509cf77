//! The querier as the routes see it: a trait, its questions and its answers.
//!
//! Parameters come parsed and checked; times are milliseconds since the
//! epoch. An answer carries what must not get lost on the way: annotations
//! and coverage. Next: `varve-querier` implements this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::rollup::Resolution;
use varve_model::{
    Error, ErrorKind, Exemplar, Labels, Matcher, Metadata, Renaming, TenantId, TimeRange,
};
use varve_promql::ast::Expr;
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::parse;
use varve_promql::source::{Decoded, MemoryBudget, Part, Reservation};
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_wire::v1::Cardinality;

use crate::Caller;

/// A PromQL expression, parsed and type-checked.
#[derive(Clone, Debug)]
pub struct Query {
    /// As it was written; positions in annotations refer to it.
    pub text: String,
    /// The syntax tree.
    pub expr: Expr,
    /// Stop after so long; the querier's own limit holds besides.
    pub timeout: Option<Duration>,
    /// `lookback_delta`, in place of the configured one.
    pub lookback: Option<Duration>,
    /// Whether start timestamps count as resets, in place of what is configured.
    pub start_timestamps: Option<bool>,
    /// The coarsest rollups that it may read; `None` is any that answers as raw
    /// samples do.
    pub max_source_resolution: Option<Resolution>,
    /// What is different from the configuration where there are other clusters.
    pub clusters: ClusterOptions,
    /// What it may cost, where that is limited.
    pub limits: Option<QueryLimits>,
    /// Which statistics are wanted.
    pub stats: Stats,
    /// Whether its parts are to be measured ([`Answer::analysis`]).
    pub analyze: bool,
    /// Who asks.
    pub caller: Caller,
}

/// What a request says of other clusters; `None` = as it is configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterOptions {
    /// Whether its answer may lack those that cannot be reached.
    pub may_lack: Option<bool>,
    /// Labels by which the servers of an HA pair differ, whose series are one without
    /// them; empty = all are shown as they are.
    pub replica_labels: Option<Vec<String>>,
}

/// What one query may cost; 0 = no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryLimits {
    /// Series that its selectors read, added up.
    pub series: u64,
    /// Samples that it reads; a histogram counts as several.
    pub samples: u64,
    /// How long it takes, waiting included.
    pub duration: Duration,
}

/// How much is told of what a query cost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stats {
    /// Nothing.
    #[default]
    None,
    /// Sums.
    Sums,
    /// Numbers of each step, too, where that is on.
    All,
}

/// Evaluate at one time.
#[derive(Clone, Debug)]
pub struct InstantQuery {
    /// What.
    pub query: Query,
    /// When, in milliseconds since the epoch.
    pub time: i64,
}

/// Evaluate at `start`, `start + step`, … up to `end`.
#[derive(Clone, Debug)]
pub struct RangeQuery {
    /// What.
    pub query: Query,
    /// First step, in milliseconds since the epoch.
    pub start: i64,
    /// No step is later than this.
    pub end: i64,
    /// Milliseconds, greater than 0 (but in [`Querier::explain`], where 0 is
    /// an instant query).
    pub step: i64,
}

/// Evaluate a part of a query over this cluster's own series, for another.
#[derive(Clone, Debug)]
pub struct PartQuery {
    /// The whole query. An instant query has no step.
    pub query: RangeQuery,
    /// What of it is meant.
    pub part: Part,
    /// Name and value of a label that all series have for whoever asks.
    pub label: (String, String),
}

/// Which series, for the routes about labels.
#[derive(Clone, Debug, Default)]
pub struct SeriesQuery {
    /// A series that fits any of these is taken; none = all series.
    pub selectors: Vec<Vec<Matcher>>,
    /// Series with samples in this range (`None` = ever); more may be answered.
    pub range: Option<TimeRange>,
    /// So many results are enough; 0 = all are wanted. Which ones are
    /// answered is free. (The route asks for one more than the caller, to
    /// know whether to say that results were cut off.)
    pub limit: usize,
    /// See [`Query::clusters`].
    pub clusters: ClusterOptions,
}

/// Which metadata.
#[derive(Clone, Debug, Default)]
pub struct MetadataQuery {
    /// One metric family only.
    pub metric: Option<String>,
    /// Most metrics; 0 = all.
    pub limit: usize,
    /// Most entries a metric; 0 = all.
    pub limit_per_metric: usize,
    /// How other clusters are asked.
    pub clusters: ClusterOptions,
}

/// The exemplars of one series, in order of time.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesExemplars {
    /// The series.
    pub labels: Labels,
    /// Its exemplars.
    pub exemplars: Vec<Exemplar>,
}

/// One block of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockSummary {
    /// Its id.
    pub id: String,
    /// Time of the first sample, in milliseconds since the epoch.
    pub min_time: i64,
    /// Time of the last sample.
    pub max_time: i64,
    /// How many samples.
    pub samples: u64,
    /// How many series.
    pub series: u64,
    /// How often it was merged; 0 = as an ingester cut it.
    pub level: u32,
    /// The blocks that it was made from.
    pub sources: Vec<String>,
    /// Why it cannot be read, if so.
    pub set_aside: Option<String>,
}

/// What is asked of storage.
#[derive(Clone, Debug)]
pub struct UsageQuery {
    /// Which series; none = all.
    pub matchers: Vec<Matcher>,
    /// The label by whose values they are told apart.
    pub by: String,
    /// Those with samples in this time.
    pub range: TimeRange,
    /// The time to compare with.
    pub before: TimeRange,
    /// Most values.
    pub limit: usize,
}

/// What is stored of series in a range of time, by the values of a label.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageUsage {
    /// Of all values together.
    pub total: ValueUsage,
    /// How many values there are.
    pub count: usize,
    /// Those with most series, most first.
    pub values: Vec<ValueUsage>,
    /// Since when it is known what is asked for, in milliseconds since the epoch.
    pub asked_since: i64,
}

/// What is stored of the series with one value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValueUsage {
    /// The value; empty for series without the label.
    pub value: String,
    /// How many there are.
    pub series: u64,
    /// How many there were in the time to compare with.
    pub series_before: u64,
    /// About how many samples they have.
    pub samples: u64,
    /// About how many bytes these take.
    pub bytes: u64,
    /// Of a metric: when a query last named it, in milliseconds since the epoch.
    pub last_asked: Option<i64>,
}

/// Series with their samples, sorted by labels, one a batch.
///
/// Work that is left ends when this is dropped.
pub struct SeriesStream {
    /// The series. An error ends them.
    pub batches: BoxStream<'static, Result<Decoded, Error>>,
    /// What is made of them is charged to this, before it is allocated.
    pub budget: Arc<dyn MemoryBudget>,
    /// How complete they are, as in [`Answer::coverage`].
    pub coverage: String,
}

/// Results that come while others are still read, with what each batch is
/// charged with. The first is there when they are handed over. An error ends
/// them: what came before is not the whole.
///
/// Work that is left ends when this is dropped.
pub type Batches<T> = BoxStream<'static, Result<(Vec<T>, Reservation), Error>>;

/// Which samples are asked for.
#[derive(Clone)]
pub struct SamplesQuery {
    /// Those of series that fit any of these.
    pub selectors: Vec<Vec<Matcher>>,
    /// Those of this time.
    pub range: TimeRange,
    /// Series are called so, and sorted by that; `None` = as they are stored.
    pub renamed: Option<Renaming>,
}

impl SamplesQuery {
    /// The samples of a selector.
    pub fn new(matchers: Vec<Matcher>, range: TimeRange) -> Self {
        Self { selectors: vec![matchers], range, renamed: None }
    }
}

/// What remote read may do.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// Most samples of one query in an answer that is not streamed.
    pub max_samples: u64,
    /// About how many bytes a frame of a streamed answer has.
    pub frame_bytes: usize,
    /// A client that takes nothing for so long is given up.
    pub stalled: Duration,
}

/// A result and what has to be said of it.
#[derive(Clone, Debug, Default)]
pub struct Answer<T> {
    /// The result.
    pub value: T,
    /// Rendered warnings, with positions; all of them (the route caps them).
    pub warnings: Vec<String>,
    /// Rendered infos, with positions.
    pub infos: Vec<String>,
    /// How complete the result is: one line of JSON for `X-Varve-Coverage`.
    pub coverage: Option<String>,
    /// Statistics as JSON, when they were asked for.
    pub stats: Option<serde_json::Value>,
    /// The plan with what each part cost, when that was asked for.
    pub analysis: Option<PlanNode>,
    /// What the result is charged with, until it has gone to its client.
    pub held: Option<Arc<Reservation>>,
}

impl<T> Answer<T> {
    /// The result, and what has to be said of it.
    pub(crate) fn take(self) -> (T, Answer<()>) {
        let Self { value, warnings, infos, coverage, stats, analysis, held } = self;
        (value, Answer { value: (), warnings, infos, coverage, stats, analysis, held })
    }

    /// The same said of another result.
    pub(crate) fn with<U>(self, value: U) -> Answer<U> {
        let Self { value: _, warnings, infos, coverage, stats, analysis, held } = self;
        Answer { value, warnings, infos, coverage, stats, analysis, held }
    }
}

impl<T> From<T> for Answer<T> {
    fn from(value: T) -> Self {
        Self {
            value,
            warnings: Vec::new(),
            infos: Vec::new(),
            coverage: None,
            stats: None,
            analysis: None,
            held: None,
        }
    }
}

/// Answers questions about stored series.
///
/// Dropping a returned future cancels the work behind it.
#[async_trait]
pub trait Querier: Send + Sync {
    /// Who answers other clusters: from this one's own series alone, whatever clusters
    /// this one answers for. `None` when there are no others.
    fn own_data(&self) -> Option<Arc<dyn Querier>> {
        None
    }

    /// Who answers for several tenants at once, whichever is named; `None` when nobody
    /// does. Their series have the label `__tenant_id__`.
    fn of_tenants(&self, tenants: Vec<TenantId>) -> Option<Arc<dyn Querier>> {
        drop(tenants);
        None
    }

    /// How queries are read and evaluated.
    fn engine_options(&self) -> EngineOptions {
        EngineOptions::default()
    }

    /// Which parts of the language are allowed.
    fn parse_options(&self) -> parse::Options {
        self.engine_options().parse
    }

    /// Evaluates an expression at one time.
    async fn instant(
        &self,
        tenant: TenantId,
        query: InstantQuery,
    ) -> Result<Answer<QueryValue>, Error>;

    /// Evaluates expressions, each when its answer is taken. What several of them read may be
    /// read once.
    fn instants<'a>(
        &'a self,
        tenant: &'a TenantId,
        queries: Vec<InstantQuery>,
    ) -> BoxStream<'a, Result<Answer<QueryValue>, Error>> {
        stream::iter(queries).then(move |query| self.instant(tenant.clone(), query)).boxed()
    }

    /// Evaluates an expression over steps; the value is a matrix.
    async fn range(&self, tenant: TenantId, query: RangeQuery)
    -> Result<Answer<QueryValue>, Error>;

    /// Evaluates a part of another cluster's query; the value is a vector or a matrix.
    async fn execute(
        &self,
        tenant: TenantId,
        part: PartQuery,
    ) -> Result<Answer<QueryValue>, Error> {
        let text = format!("nobody here evaluates parts of queries, of {tenant} {:?}", part.part);
        Err(Error::new(ErrorKind::NotFound, text))
    }

    /// The plan of a query with what each part is expected to cost; nothing is evaluated. An instant query has one step.
    async fn explain(&self, tenant: TenantId, query: RangeQuery)
    -> Result<Answer<PlanNode>, Error>;

    /// What a query of a tenant may cost at most; `None` when costs are neither
    /// limited nor told.
    fn query_limits(&self, tenant: &TenantId) -> Result<Option<QueryLimits>, Error>;

    /// What a query is expected to read; nothing is evaluated. An instant query
    /// has one step.
    async fn cost(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<Answer<ReadEstimate>, Error>;

    /// What remote read may do.
    fn read_limits(&self) -> ReadLimits;

    /// Samples, with the series that they are of.
    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error>;

    /// Up to when raw samples have expired, in milliseconds since the epoch: from then on
    /// all are there. `i64::MIN` when none have.
    async fn raw_horizon(&self, tenant: TenantId) -> Result<i64, Error> {
        drop(tenant);
        Ok(i64::MIN)
    }

    /// The exemplars within `range` of series that fit any of `selectors`.
    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: ClusterOptions,
    ) -> Result<Answer<Vec<SeriesExemplars>>, Error>;

    /// The label sets of matching series, each once, in any order.
    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<Labels>>, Error>;

    /// The label names of matching series, sorted, each once.
    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<String>>, Error>;

    /// The values of one label over matching series, sorted, each once.
    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<String>>, Error>;

    /// The blocks that the tenant has now, in order of time.
    async fn blocks(&self, tenant: TenantId) -> Result<Answer<Vec<BlockSummary>>, Error>;

    /// What the tenant's recent series consist of; at most `limit` entries of
    /// each kind.
    ///
    /// Where they are spread over partitions, counts of series still add up
    /// (but for the share of a partition in which a name is not among the first
    /// thousand), and what is said of distinct values and pairs is what the
    /// partition with most of them has.
    async fn cardinality(
        &self,
        tenant: TenantId,
        limit: usize,
    ) -> Result<Answer<Cardinality>, Error>;

    /// What is stored of a tenant's series, by the values of a label. Series are counted,
    /// each once; samples and bytes are estimates.
    async fn usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<Answer<StorageUsage>, Error>;

    /// What metric families say of themselves.
    async fn metadata(
        &self,
        tenant: TenantId,
        query: MetadataQuery,
    ) -> Result<Answer<BTreeMap<String, Vec<Metadata>>>, Error>;
}
