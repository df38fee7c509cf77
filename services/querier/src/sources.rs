//! The data sources of a request: one or more tenants, in the local cluster and in any federated
//! clusters.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use varve_federation::{
    DividedSource, Evaluator, ExecuteReport, Exemplars, FamilyMetadata, ListFuture, ListQuery,
    ListResult, ListSource, ListUnion, Origin, Request, SourceLabel, Store,
};
use varve_model::{Error, Labels, Matcher, TenantId, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, Reservation, SeriesSource};
use varve_promql::value::QueryOutput;
use varve_query::{Coverage, Session, SessionSource};
use varve_service::{Batches, ClusterOptions, QueryResponse, SeriesQuery, TENANT_LABEL};

use crate::Service;
use crate::local::LocalEvaluator;
use crate::run::Evaluation;

/// The sources of one request, one per tenant.
pub(crate) struct Sources(Vec<Source>);

/// The series sources of one tenant.
#[derive(Clone)]
struct Source {
    tenant: TenantId,
    /// The read session on the local cluster.
    session: Arc<Session>,
    /// The request to the federated clusters, if any.
    others: Option<Arc<Request>>,
    /// A local source that is shared by several queries.
    shared: Option<Arc<SessionSource>>,
}

impl Source {
    /// Returns the evaluator for the tenant's series in the local cluster.
    fn local(&self, service: &Service, evaluation: &Evaluation) -> LocalEvaluator {
        let may_cache = !service.caller.no_store && service.tenant_registry.exists(&self.tenant);
        LocalEvaluator {
            engine: service.engine.clone(),
            shards: Arc::clone(&service.shards),
            cache: service.cache.clone().filter(|_| may_cache),
            session: Arc::clone(&self.session),
            series: self.shared.clone().unwrap_or_else(|| self.session.source_for(Vec::new())),
            cancel: evaluation.cancel.clone(),
            deadline: evaluation.deadline,
            tenant_slots: Arc::clone(&evaluation.tenant_slots),
        }
    }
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
        let source = |tenant: &TenantId| Source {
            tenant: tenant.clone(),
            session: self.reader.session(tenant.clone()),
            others: self.federated_request(tenant, clusters),
            shared: None,
        };
        Sources(self.tenants_of(tenant).iter().map(source).collect())
    }

    /// Opens sources whose local reads several queries share. See [`Sources::for_query`].
    pub(crate) fn shared_sources<'a>(
        &self,
        tenant: &TenantId,
        queries: impl Iterator<Item = &'a Query>,
    ) -> Sources {
        let selections: Vec<_> = queries.flat_map(|query| self.engine.selections(query)).collect();
        let mut sources = self.sources(tenant, &ClusterOptions::default());
        for one in &mut sources.0 {
            one.shared = Some(one.session.source_for(selections.clone()));
        }
        sources
    }

    fn federated_request(
        &self,
        tenant: &TenantId,
        clusters: &ClusterOptions,
    ) -> Option<Arc<Request>> {
        let ClusterOptions { partial_response, replica_labels, local_history } = clusters;
        let federation = self.others.as_ref()?;
        let origin = Origin::new(tenant.clone(), self.caller.forwarded_headers());
        let (access, replica_labels) = (&self.caller.access_matchers, replica_labels.clone());
        Some(federation.request(origin, access, *partial_response, replica_labels, *local_history))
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

    /// Returns sources with the same local sessions, and with new requests to other clusters.
    pub(crate) fn for_query(&self, service: &Service, clusters: &ClusterOptions) -> Self {
        let source = |one: &Source| Source {
            others: service.federated_request(&one.tenant, clusters),
            ..one.clone()
        };
        Self(self.0.iter().map(source).collect())
    }

    /// Returns whether a local session has a warning.
    pub(crate) fn has_local_warnings(&self) -> bool {
        self.0.iter().any(|one| one.session.coverage().warnings().next().is_some())
    }

    /// Returns the evaluator for the first tenant in the local cluster.
    pub(crate) fn local(&self, service: &Service, evaluation: &Evaluation) -> LocalEvaluator {
        self.0[0].local(service, evaluation)
    }

    /// Returns the future that evaluates `query`. It computes on the thread that polls it.
    pub(crate) fn evaluate(
        &self,
        service: &Service,
        evaluation: &Evaluation,
        query: Query,
    ) -> BoxFuture<'static, Result<QueryOutput, Error>> {
        if let [Source { others: None, .. }] = &self.0[..] {
            let local = self.local(service, evaluation);
            return async move { local.run(&query).await }.boxed();
        }
        let Evaluator { engine, budget, cancel } = self.evaluator(service, evaluation);
        let source = self.source(service, evaluation);
        async move { engine.run(&query, source, budget, cancel).await }.boxed()
    }

    fn evaluator(&self, service: &Service, evaluation: &Evaluation) -> Evaluator {
        let (engine, cancel) = (service.engine.clone(), evaluation.cancel.clone());
        Evaluator { engine, budget: self.session().budget(), cancel }
    }

    /// Returns the series of all tenants and clusters. Each tenant in each cluster is a member, unless
    /// there is only one.
    pub(crate) fn source(
        &self,
        service: &Service,
        evaluation: &Evaluation,
    ) -> Arc<dyn SeriesSource> {
        let evaluator = self.evaluator(service, evaluation);
        let of = |one: &Source| {
            let local = one.local(service, evaluation);
            let own = Store { series: Arc::clone(&local.series) as _, delegate: Arc::new(local) };
            match &one.others {
                Some(others) => others.source(&own, &evaluator),
                None => own.into(),
            }
        };
        match &self.0[..] {
            [one @ Source { others: None, .. }] => one.local(service, evaluation).series,
            [one] => Arc::new(of(one)),
            all => {
                let label = |one: &Source| SourceLabel::new(TENANT_LABEL, one.tenant.as_str());
                Arc::new(DividedSource::union(all.iter().map(|one| (label(one), of(one)))))
            }
        }
    }

    /// Returns the union of all list sources.
    pub(crate) fn lists(&self, service: &Service) -> Arc<dyn ListSource> {
        let of = |one: &Source| {
            let (service, session) = (service.clone(), Arc::clone(&one.session));
            let own = Arc::new(LocalLists { service, session });
            match &one.others {
                Some(others) => others.lists(own),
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
        for report in others().flat_map(|others| others.reports()) {
            let ExecuteReport { blocks, resolutions, cached_steps, shards, .. } = report;
            coverage.add(Coverage {
                blocks,
                resolutions,
                cached_steps,
                shards,
                ..Coverage::default()
            });
        }
        coverage.missing_clusters = others().flat_map(|others| others.missing()).collect();
        // Each tenant of a multi-tenant request reports the same clusters.
        coverage.missing_clusters.sort_unstable();
        coverage.missing_clusters.dedup();
        coverage.incomplete_clusters = others().any(|others| others.has_incomplete_response());
        let warnings = others().flat_map(|others| others.warnings()).chain(coverage.warnings());
        let warnings = warnings.collect();
        let infos: BTreeSet<String> = others().flat_map(|others| others.infos()).collect();
        let (infos, coverage) = (infos.into_iter().collect(), Some(coverage.to_json()));
        QueryResponse { warnings, infos, coverage, ..QueryResponse::from(value) }
    }
}

/// A source for the series, label, exemplar and metadata lists of one tenant in the local cluster.
struct LocalLists {
    service: Service,
    /// The request's session, which records the coverage of the lists.
    session: Arc<Session>,
}

impl ListSource for LocalLists {
    fn series(&self, query: ListQuery, _: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        let (service, session) = (self.service.clone(), Arc::clone(&self.session));
        let ListQuery { selectors, range, limit } = query;
        async move {
            let list = service.list("series", session, |session, to| async move {
                session.series(&selectors, range.unwrap_or(TimeRange::ALL), limit, &to).await
            });
            collect_list(list.await?).await
        }
        .boxed()
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        _: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        let (service, session) = (self.service.clone(), Arc::clone(&self.session));
        let ListQuery { selectors, range, limit } = query;
        let range = range.unwrap_or(TimeRange::ALL);
        let call = if of.is_some() { "label_values" } else { "labels" };
        async move {
            let list = service.list(call, session, |session, to| async move {
                match of {
                    Some(name) => session.label_values(&name, &selectors, range, limit, &to).await,
                    None => session.label_names(&selectors, range, limit, &to).await,
                }
            });
            collect_list(list.await?).await
        }
        .boxed()
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let session = Arc::clone(&self.session);
        async move { session.exemplars(&selectors, range).await }.boxed()
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        let session = Arc::clone(&self.session);
        async move { session.metadata(metric.as_deref()).await }.boxed()
    }
}

/// Collects all batches of a list.
async fn collect_list<T>(response: QueryResponse<Batches<T>>) -> Result<ListResult<T>, Error> {
    let batches: Vec<(Vec<T>, Reservation)> = response.value.try_collect().await?;
    let (items, charges): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
    Ok(ListResult { items: items.into_iter().flatten().collect(), charges })
}
