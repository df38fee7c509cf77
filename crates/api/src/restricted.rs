//! A querier for users whose access is restricted by label matchers. It adds the matchers to every
//! selector.
//!
//! This querier does not evaluate subexpressions for other clusters. Those requests identify a
//! subexpression by its position in the original query text, which adding matchers changes. The
//! requesting clusters send standard queries instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use varve_model::{
    AccessMatchers, Error, ErrorKind, Labels, Matcher, Metadata, TenantId, TimeRange,
};
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::parse::parse_expr;
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_wire::v1::Cardinality;

use varve_service::{
    Batches, BlockSummary, Caller, CardinalityQuery, InstantQuery, LabelNamesCardinality,
    LabelValuesCardinality, MetadataQuery, Querier, Query, QueryLimits, QueryResponse, RangeQuery,
    ReadLimits, SamplesQuery, SeriesExemplars, SeriesQuery, SeriesStream, StorageUsage, UsageQuery,
};

/// Returns the querier that serves `caller` with only the series that `matchers` allow.
pub(crate) fn querier_for(
    querier: Arc<dyn Querier>,
    caller: Caller,
    matchers: AccessMatchers,
) -> Arc<dyn Querier> {
    let caller = Caller { access_matchers: matchers.clone(), ..caller };
    let querier = querier.for_caller(caller).unwrap_or(querier);
    match matchers.is_unrestricted() {
        true => querier,
        false => Arc::new(RestrictedQuerier { querier, matchers }),
    }
}

struct RestrictedQuerier {
    querier: Arc<dyn Querier>,
    matchers: AccessMatchers,
}

impl RestrictedQuerier {
    fn selectors(&self, mut selectors: Vec<Vec<Matcher>>) -> Vec<Vec<Matcher>> {
        selectors
            .iter_mut()
            .for_each(|selector| selector.extend_from_slice(self.matchers.as_slice()));
        selectors
    }

    fn query(&self, mut query: Query) -> Result<Query, Error> {
        if query.expr.calls("info") {
            let text = "info() is not available to users with label matchers: join with target_info \
                 explicitly";
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        self.matchers.as_slice().iter().for_each(|matcher| query.expr.add_matcher(matcher));
        // Both this cluster and federated clusters rely on the query text, so regenerate it with
        // the added matchers. Then reparse it, so that positions in the syntax tree refer to the
        // new text.
        query.text = query.expr.to_string();
        query.expr = parse_expr(&query.text, &self.parse_options()).map_err(|e| {
            Error::new(
                ErrorKind::Internal,
                format!("failed to parse restricted query {}: {e}", query.text),
            )
        })?;
        Ok(query)
    }

    fn range_query(&self, query: RangeQuery) -> Result<RangeQuery, Error> {
        Ok(RangeQuery { query: self.query(query.query)?, ..query })
    }

    fn series_query(&self, mut query: SeriesQuery) -> SeriesQuery {
        if query.selectors.is_empty() {
            // An empty selector list selects all series. Add an empty selector, so that the user's
            // matchers can be appended to it.
            query.selectors.push(Vec::new());
        }
        SeriesQuery { selectors: self.selectors(query.selectors), ..query }
    }
}

#[async_trait]
impl Querier for RestrictedQuerier {
    fn engine_options(&self) -> EngineOptions {
        self.querier.engine_options()
    }

    async fn instant(
        &self,
        tenant: TenantId,
        query: InstantQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let query = InstantQuery { query: self.query(query.query)?, ..query };
        self.querier.instant(tenant, query).await
    }

    async fn range(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        self.querier.range(tenant, self.range_query(query)?).await
    }

    async fn explain(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<PlanNode>, Error> {
        self.querier.explain(tenant, self.range_query(query)?).await
    }

    fn query_limits(&self, tenant: &TenantId) -> QueryLimits {
        self.querier.query_limits(tenant)
    }

    async fn cost(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<QueryResponse<ReadEstimate>, Error> {
        self.querier.cost(tenant, self.range_query(query)?).await
    }

    fn read_limits(&self) -> ReadLimits {
        self.querier.read_limits()
    }

    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error> {
        let selectors = self.selectors(query.selectors);
        self.querier.read(tenant, SamplesQuery { selectors, ..query }).await
    }

    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: varve_service::ClusterOptions,
    ) -> Result<QueryResponse<Vec<SeriesExemplars>>, Error> {
        self.querier.exemplars(tenant, self.selectors(selectors), range, clusters).await
    }

    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        self.querier.series(tenant, self.series_query(query)).await
    }

    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        self.querier.labels(tenant, self.series_query(query)).await
    }

    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        self.querier.label_values(tenant, name, self.series_query(query)).await
    }

    /// Always fails, like `cardinality`. Requests do not normally get here, because both routes
    /// require access to all series.
    async fn blocks(&self, tenant: TenantId) -> Result<QueryResponse<Vec<BlockSummary>>, Error> {
        Err(forbidden(&tenant))
    }

    async fn cardinality(
        &self,
        tenant: TenantId,
        _: usize,
    ) -> Result<QueryResponse<Cardinality>, Error> {
        Err(forbidden(&tenant))
    }

    async fn label_names_cardinality(
        &self,
        tenant: TenantId,
        mut query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelNamesCardinality>, Error> {
        query.access.extend_from_slice(self.matchers.as_slice());
        self.querier.label_names_cardinality(tenant, query).await
    }

    async fn label_values_cardinality(
        &self,
        tenant: TenantId,
        names: Vec<String>,
        mut query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelValuesCardinality>, Error> {
        query.access.extend_from_slice(self.matchers.as_slice());
        self.querier.label_values_cardinality(tenant, names, query).await
    }

    async fn active_series(
        &self,
        tenant: TenantId,
        mut matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        matchers.extend_from_slice(self.matchers.as_slice());
        self.querier.active_series(tenant, matchers, range).await
    }

    async fn usage(
        &self,
        tenant: TenantId,
        mut query: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error> {
        query.matchers.extend_from_slice(self.matchers.as_slice());
        self.querier.usage(tenant, query).await
    }

    /// Returns nothing, because metadata has no labels to check against the matchers.
    async fn metadata(
        &self,
        _: TenantId,
        _: MetadataQuery,
    ) -> Result<QueryResponse<BTreeMap<String, Vec<Metadata>>>, Error> {
        Ok(QueryResponse::from(BTreeMap::new()))
    }
}

fn forbidden(tenant: &TenantId) -> Error {
    let text =
        format!("not authorized: this endpoint requires access to all series of tenant {tenant}");
    Error::new(ErrorKind::Forbidden, text)
}
