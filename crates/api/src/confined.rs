//! A querier for somebody who sees some series only: all selectors get matchers.
//!
//! Other clusters have no parts of queries evaluated by it, as they name them by their place in
//! the text: they read samples instead.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use varve_model::{Error, ErrorKind, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::engine::EngineOptions;
use varve_promql::explain::PlanNode;
use varve_promql::parse::parse_expr;
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_wire::v1::Cardinality;

use crate::querier::{
    Answer, Batches, BlockSummary, InstantQuery, MetadataQuery, Querier, Query, QueryLimits,
    RangeQuery, ReadLimits, SamplesQuery, SeriesExemplars, SeriesQuery, SeriesStream, StorageUsage,
    UsageQuery,
};

/// Answers from series that fit some matchers.
pub(crate) struct Confined {
    pub(crate) querier: Arc<dyn Querier>,
    pub(crate) matchers: Arc<[Matcher]>,
}

impl Confined {
    fn selectors(&self, mut selectors: Vec<Vec<Matcher>>) -> Vec<Vec<Matcher>> {
        selectors.iter_mut().for_each(|selector| selector.extend_from_slice(&self.matchers));
        selectors
    }

    fn query(&self, mut query: Query) -> Result<Query, Error> {
        if query.expr.calls("info") {
            let text = "info() reads series that you do not see: join target_info yourself";
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        self.matchers.iter().for_each(|matcher| query.expr.add_matcher(matcher));
        // The text counts, here and in other clusters; positions in it are those of the tree.
        query.text = query.expr.to_string();
        query.expr = parse_expr(&query.text, &self.parse_options())
            .map_err(|e| Error::new(ErrorKind::Internal, format!("{}: {e}", query.text)))?;
        Ok(query)
    }

    fn range_query(&self, query: RangeQuery) -> Result<RangeQuery, Error> {
        Ok(RangeQuery { query: self.query(query.query)?, ..query })
    }

    fn series_query(&self, mut query: SeriesQuery) -> SeriesQuery {
        if query.selectors.is_empty() {
            // That is for all series.
            query.selectors.push(Vec::new());
        }
        SeriesQuery { selectors: self.selectors(query.selectors), ..query }
    }
}

#[async_trait]
impl Querier for Confined {
    fn engine_options(&self) -> EngineOptions {
        self.querier.engine_options()
    }

    async fn instant(
        &self,
        tenant: TenantId,
        query: InstantQuery,
    ) -> Result<Answer<QueryValue>, Error> {
        let query = InstantQuery { query: self.query(query.query)?, ..query };
        self.querier.instant(tenant, query).await
    }

    async fn range(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<Answer<QueryValue>, Error> {
        self.querier.range(tenant, self.range_query(query)?).await
    }

    async fn explain(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<Answer<PlanNode>, Error> {
        self.querier.explain(tenant, self.range_query(query)?).await
    }

    fn query_limits(&self, tenant: &TenantId) -> Result<Option<QueryLimits>, Error> {
        self.querier.query_limits(tenant)
    }

    async fn cost(
        &self,
        tenant: TenantId,
        query: RangeQuery,
    ) -> Result<Answer<ReadEstimate>, Error> {
        self.querier.cost(tenant, self.range_query(query)?).await
    }

    fn read_limits(&self) -> ReadLimits {
        self.querier.read_limits()
    }

    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error> {
        let selectors = self.selectors(query.selectors);
        self.querier.read(tenant, SamplesQuery { selectors, ..query }).await
    }

    async fn raw_horizon(&self, tenant: TenantId) -> Result<i64, Error> {
        self.querier.raw_horizon(tenant).await
    }

    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: crate::ClusterOptions,
    ) -> Result<Answer<Vec<SeriesExemplars>>, Error> {
        self.querier.exemplars(tenant, self.selectors(selectors), range, clusters).await
    }

    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<Labels>>, Error> {
        self.querier.series(tenant, self.series_query(query)).await
    }

    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<String>>, Error> {
        self.querier.labels(tenant, self.series_query(query)).await
    }

    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<String>>, Error> {
        self.querier.label_values(tenant, name, self.series_query(query)).await
    }

    /// The table of routes has these two for those who see all series.
    async fn blocks(&self, tenant: TenantId) -> Result<Answer<Vec<BlockSummary>>, Error> {
        Err(unseen(&tenant))
    }

    async fn cardinality(&self, tenant: TenantId, _: usize) -> Result<Answer<Cardinality>, Error> {
        Err(unseen(&tenant))
    }

    async fn usage(
        &self,
        tenant: TenantId,
        mut query: UsageQuery,
    ) -> Result<Answer<StorageUsage>, Error> {
        query.matchers.extend_from_slice(&self.matchers);
        self.querier.usage(tenant, query).await
    }

    /// It says nothing of who has which family, so nothing is told.
    async fn metadata(
        &self,
        _: TenantId,
        _: MetadataQuery,
    ) -> Result<Answer<BTreeMap<String, Vec<Metadata>>>, Error> {
        Ok(Answer::from(BTreeMap::new()))
    }
}

fn unseen(tenant: &TenantId) -> Error {
    let text = format!("this is about all series of {tenant}, of which you see some");
    Error::new(ErrorKind::Forbidden, text)
}
