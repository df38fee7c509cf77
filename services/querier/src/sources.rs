//! The data sources of a request: one or more tenants, in the local cluster and in any federated
//! clusters.

use std::sync::Arc;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use varve_federation::{
    Execution, Exemplars, FamilyMetadata, Federation, ListFuture, ListQuery, ListResult,
    ListSource, ListUnion, Request, SourceLabel, Union,
};
use varve_model::{Error, Labels, Matcher, TenantId, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, Reservation, SeriesSource};
use varve_query::Session;
use varve_service::{Batches, ClusterOptions, Querier, QueryResponse, SeriesQuery};

use crate::Service;

/// The label that identifies each series' tenant in a multi-tenant query, as in Mimir.
const TENANT_LABEL: &str = "__tenant_id__";

/// The sources of one request, one per tenant.
pub(crate) struct Sources(Vec<Source>);

/// The series sources of one tenant.
struct Source {
    tenant: TenantId,
    /// The read session on the local cluster.
    session: Arc<Session>,
    /// The request to the federated clusters, if any.
    others: Option<Arc<Request>>,
    /// A local source that is shared by several queries.
    shared: Option<Arc<dyn SeriesSource>>,
}

/// Wraps a result from one local session in a response with that session's coverage and warnings.
pub(crate) fn with_coverage<T>(session: &Session, value: T) -> QueryResponse<T> {
    let coverage = session.coverage();
    let warnings = coverage.warnings().collect();
    QueryResponse { warnings, coverage: Some(coverage.to_json()), ..QueryResponse::from(value) }
}

impl Service {
    /// Opens the sources of a request.
    pub(crate) fn sources(&self, tenant: &TenantId, clusters: &ClusterOptions) -> Sources {
        let ClusterOptions { partial_response, replica_labels } = clusters;
        let others = |all: &Arc<Federation>, tenant: &TenantId| {
            all.request(tenant.clone(), *partial_response, replica_labels.clone())
        };
        let source = |tenant: &TenantId| Source {
            tenant: tenant.clone(),
            session: self.reader.session(tenant.clone()),
            others: self.others.as_ref().map(|(all, _)| others(all, tenant)),
            shared: None,
        };
        Sources(match &self.tenants[..] {
            [] => vec![source(tenant)],
            several => several.iter().map(source).collect(),
        })
    }

    /// Opens shared sources for several queries that read one tenant of the local cluster.
    pub(crate) fn shared_sources<'a>(
        &self,
        tenant: &TenantId,
        queries: impl Iterator<Item = &'a Query>,
    ) -> Sources {
        let session = self.reader.session(tenant.clone());
        let selections = queries.flat_map(|query| self.engine.selections(query)).collect();
        let shared = Some(session.source_for(selections));
        Sources(vec![Source { tenant: tenant.clone(), session, others: None, shared }])
    }

    /// Returns whether requests read several tenants or federated clusters.
    pub(crate) fn has_multiple_sources(&self) -> bool {
        self.others.is_some() || !self.tenants.is_empty()
    }

    /// Lists series, label names or label values from all sources.
    pub(crate) async fn list_all<T: Send + 'static>(
        &self,
        tenant: &TenantId,
        query: SeriesQuery,
        list: impl Fn(Arc<dyn ListSource>, ListQuery, Arc<dyn MemoryBudget>) -> ListFuture<T>,
    ) -> Result<QueryResponse<Batches<T>>, Error> {
        let SeriesQuery { selectors, range, limit, clusters } = query;
        let sources = self.sources(tenant, &clusters);
        let budget: Arc<dyn MemoryBudget> = sources.session().budget();
        let query = ListQuery { selectors, range, limit };
        let ListResult { mut items, mut charges } = sources
            .with_restarts(|| list(sources.lists(self), query.clone(), Arc::clone(&budget)))
            .await?;
        if limit > 0 {
            items.truncate(limit);
        }
        let last = charges.pop().map_or_else(|| Reservation::new(&budget, 0), Ok)?;
        let batches = stream::iter([Ok((items, last))]).inspect(move |_| {
            // Keep the other reservations alive as long as the stream.
            let _held = &charges;
        });
        Ok(sources.with_coverage(batches.boxed()))
    }
}

impl Sources {
    /// Returns the session whose memory budget the request uses.
    pub(crate) fn session(&self) -> &Arc<Session> {
        &self.0[0].session
    }

    /// Returns the union of all series. If `query` is given, other clusters may evaluate parts of
    /// it.
    pub(crate) fn source(&self, query: Option<&Execution>) -> Arc<dyn SeriesSource> {
        let of = |one: &Source| {
            let own = one.shared.clone().unwrap_or_else(|| one.session.source());
            match &one.others {
                Some(others) => others.source(own, query),
                None => own,
            }
        };
        match &self.0[..] {
            [one] => of(one),
            all => {
                let all = all
                    .iter()
                    .map(|one| (SourceLabel::new(TENANT_LABEL, one.tenant.as_str()), of(one)));
                Arc::new(Union::new(all.collect()))
            }
        }
    }

    /// Returns the union of all list sources.
    pub(crate) fn lists(&self, service: &Service) -> Arc<dyn ListSource> {
        let of = |one: &Source| {
            let service = Service { others: None, tenants: Arc::default(), ..service.clone() };
            let own = Arc::new(LocalLists { service, tenant: one.tenant.clone() });
            match &one.others {
                Some(others) => Arc::new(others.lists(own)) as Arc<dyn ListSource>,
                None => own,
            }
        };
        match &self.0[..] {
            [one] => of(one),
            all => {
                let all = all
                    .iter()
                    .map(|one| (SourceLabel::new(TENANT_LABEL, one.tenant.as_str()), of(one)));
                Arc::new(ListUnion::new(all.collect()))
            }
        }
    }

    /// Runs `work`, and restarts it if a federated cluster fails after some of its data was used.
    /// The restarted run skips that cluster from the beginning.
    pub(crate) async fn with_restarts<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut work: impl FnMut() -> F,
    ) -> Result<T, Error> {
        loop {
            let result = work().await;
            let others = self.0.iter().flat_map(|one| &one.others);
            // Use `count` rather than `any`, because `needs_restart` also resets the state of each
            // request and must be called on all of them.
            if others.filter(|others| others.needs_restart()).count() == 0 {
                return result;
            }
        }
    }

    /// Wraps a result in a response with the combined coverage and warnings. Warnings about missing
    /// clusters come first.
    pub(crate) fn with_coverage<T>(&self, value: T) -> QueryResponse<T> {
        let mut coverage = self.session().coverage();
        for one in &self.0[1..] {
            coverage.add(one.session.coverage());
        }
        let others = || self.0.iter().flat_map(|one| &one.others);
        coverage.set_missing_clusters(others().flat_map(|others| others.missing()).collect());
        let warnings = others().flat_map(|others| others.warnings()).chain(coverage.warnings());
        let warnings = warnings.collect();
        QueryResponse { warnings, coverage: Some(coverage.to_json()), ..QueryResponse::from(value) }
    }
}

/// A source for the series, label, exemplar and metadata lists of one tenant in the local cluster.
struct LocalLists {
    service: Service,
    tenant: TenantId,
}

impl ListSource for LocalLists {
    fn series(&self, query: ListQuery, _: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        let (service, tenant) = (self.service.clone(), self.tenant.clone());
        async move { collect_list(service.series(tenant, own(query)).await?).await }.boxed()
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        _: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        let (service, tenant, query) = (self.service.clone(), self.tenant.clone(), own(query));
        async move {
            let list = match of {
                Some(name) => service.label_values(tenant, name, query).await?,
                None => service.labels(tenant, query).await?,
            };
            collect_list(list).await
        }
        .boxed()
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let session = self.service.reader.session(self.tenant.clone());
        async move { session.exemplars(&selectors, range).await }.boxed()
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        let session = self.service.reader.session(self.tenant.clone());
        async move { session.metadata(metric.as_deref()).await }.boxed()
    }
}

fn own(query: ListQuery) -> SeriesQuery {
    let ListQuery { selectors, range, limit } = query;
    SeriesQuery { selectors, range, limit, ..SeriesQuery::default() }
}

/// Collects all batches of a list.
async fn collect_list<T>(response: QueryResponse<Batches<T>>) -> Result<ListResult<T>, Error> {
    let batches: Vec<(Vec<T>, Reservation)> = response.value.try_collect().await?;
    let (items, charges): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
    Ok(ListResult { items: items.into_iter().flatten().collect(), charges })
}
