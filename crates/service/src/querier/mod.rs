//! The [`Querier`] trait with its request and response types.
//!
//! Requests are already parsed and validated. Times are in milliseconds since the epoch. Responses
//! carry annotations and coverage, which callers must pass on to the client.

mod caller;
mod request;
mod response;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, ErrorKind, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::parse;
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_wire::v1::Cardinality;

use crate::{CardinalityQuery, LabelNamesCardinality, LabelValuesCardinality, RemoteProgress};
pub use caller::{Caller, builtin_querier};
pub use request::{
    ClusterOptions, InstantQuery, MetadataQuery, PartsQuery, Query, QueryLimits, RangeQuery,
    ReadLimits, SamplesQuery, SeriesQuery, Stats, UsageQuery,
};
pub use response::{
    Batches, BlockSummary, QueryResponse, SeriesExemplars, SeriesStream, StorageUsage, ValueUsage,
};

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
        self.read(tenant, SamplesQuery::new(matchers, range).allowing_partial()).await
    }

    /// Requests the progress of the tenant's senders from each federated Varve cluster that serves
    /// current samples.
    async fn remote_progress(&self, _tenant: &TenantId) -> Vec<RemoteProgress> {
        Vec::new()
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
