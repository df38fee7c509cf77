//! A querier that makes marked rules slow, or makes them time out.
//!
//! A marker is a number in the expression. It is not part of a selector, so other queries for the
//! same series are not affected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use tokio::time::sleep;
use varve_model::{Error, ErrorKind, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_service::{
    Batches, BlockSummary, Caller, Cardinality, CardinalityQuery, ClusterOptions, InstantQuery,
    LabelNamesCardinality, LabelValuesCardinality, MetadataQuery, Querier, QueryLimits,
    QueryResponse, RangeQuery, ReadLimits, SamplesQuery, SeriesExemplars, SeriesQuery,
    SeriesStream, StorageUsage, UsageQuery,
};

/// The marker of a query that takes [`SLOW_QUERY_SECONDS`].
pub(super) const SLOW_MARKER: &str = "90080";
/// The marker of a query that takes [`HEAVY_QUERY_TIME`].
pub(super) const HEAVY_MARKER: &str = "90009";
/// The marker of a query that times out.
pub(super) const TIMEOUT_MARKER: &str = "90120";
/// The marker of a query that fails immediately, like an error in its expression.
pub(super) const ERROR_MARKER: &str = "90500";
pub(super) const SLOW_QUERY_SECONDS: i64 = 80;
const HEAVY_QUERY_TIME: Duration = Duration::from_secs(9);
const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) struct FaultyQuerier(Arc<dyn Querier>);

impl FaultyQuerier {
    pub(super) fn wrap(querier: Arc<dyn Querier>) -> Arc<dyn Querier> {
        Arc::new(Self(querier))
    }
}

fn is_marked(query: &InstantQuery) -> bool {
    [SLOW_MARKER, HEAVY_MARKER, TIMEOUT_MARKER, ERROR_MARKER]
        .iter()
        .any(|one| query.query.text.contains(one))
}

#[async_trait]
impl Querier for FaultyQuerier {
    fn for_caller(&self, caller: Caller) -> Option<Arc<dyn Querier>> {
        self.0.for_caller(caller).map(Self::wrap)
    }

    async fn instant(
        &self,
        tenant: TenantId,
        query: InstantQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let has_marker = |marker| query.query.text.contains(marker);
        if has_marker(ERROR_MARKER) {
            return Err(Error::new(ErrorKind::Execution, "simulated error in an expression"));
        }
        if has_marker(TIMEOUT_MARKER) {
            sleep(QUERY_TIMEOUT).await;
            return Err(Error::new(ErrorKind::Timeout, "simulated query timeout"));
        }
        let (is_slow, is_heavy) = (has_marker(SLOW_MARKER), has_marker(HEAVY_MARKER));
        let response = self.0.instant(tenant, query).await;
        if is_slow {
            sleep(Duration::from_secs(SLOW_QUERY_SECONDS.unsigned_abs())).await;
        } else if is_heavy {
            sleep(HEAVY_QUERY_TIME).await;
        }
        response
    }

    fn instant_batch<'a>(
        &'a self,
        tenant: &'a TenantId,
        queries: Vec<InstantQuery>,
    ) -> BoxStream<'a, Result<QueryResponse<QueryValue>, Error>> {
        if !queries.iter().any(is_marked) {
            return self.0.instant_batch(tenant, queries);
        }
        stream::iter(queries).then(move |query| self.instant(tenant.clone(), query)).boxed()
    }

    fn engine_options(&self) -> EngineOptions {
        self.0.engine_options()
    }

    async fn range(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        self.0.range(tenant, query).await
    }

    async fn explain(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<PlanNode>, Error> {
        self.0.explain(tenant, query).await
    }

    fn query_limits(&self, tenant: &TenantId) -> QueryLimits {
        self.0.query_limits(tenant)
    }

    async fn cost(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<ReadEstimate>, Error> {
        self.0.cost(tenant, query).await
    }

    fn read_limits(&self) -> ReadLimits {
        self.0.read_limits()
    }

    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error> {
        self.0.read(tenant, query).await
    }

    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: ClusterOptions,
    ) -> Result<QueryResponse<Vec<SeriesExemplars>>, Error> {
        self.0.exemplars(tenant, selectors, range, clusters).await
    }

    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        self.0.series(tenant, query).await
    }

    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        self.0.labels(tenant, query).await
    }

    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        self.0.label_values(tenant, name, query).await
    }

    async fn blocks(&self, tenant: TenantId) -> Result<QueryResponse<Vec<BlockSummary>>, Error> {
        self.0.blocks(tenant).await
    }

    async fn cardinality(
        &self,
        tenant: TenantId,
        limit: usize,
    ) -> Result<QueryResponse<Cardinality>, Error> {
        self.0.cardinality(tenant, limit).await
    }

    async fn label_names_cardinality(
        &self,
        tenant: TenantId,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelNamesCardinality>, Error> {
        self.0.label_names_cardinality(tenant, query).await
    }

    async fn label_values_cardinality(
        &self,
        tenant: TenantId,
        names: Vec<String>,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelValuesCardinality>, Error> {
        self.0.label_values_cardinality(tenant, names, query).await
    }

    async fn active_series(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        self.0.active_series(tenant, matchers, range).await
    }

    async fn usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error> {
        self.0.usage(tenant, query).await
    }

    async fn metadata(
        &self,
        tenant: TenantId,
        query: MetadataQuery,
    ) -> Result<QueryResponse<BTreeMap<String, Vec<Metadata>>>, Error> {
        self.0.metadata(tenant, query).await
    }
}
