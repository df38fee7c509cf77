//! The data sources of a request: one or more tenants, in the local cluster and in any federated
//! clusters.

use std::slice;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use varve_federation::{
    DividedSource, Evaluator, ExecuteReport, Exemplars, FamilyMetadata, ListFuture, ListQuery,
    ListResult, ListSource, ListUnion, MergedLists, Origin, Request, RequestOptions, SourceLabel,
    Store, Stores, Strategy,
};
use varve_model::{Error, Labels, Matcher, Omissions, Severity, TenantId, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, Reservation, SeriesSource};
use varve_promql::value::QueryOutput;
use varve_query::{Coverage, Session, SessionSource, Tolerance};
use varve_service::{Batches, Caller, ClusterOptions, QueryResponse, SeriesQuery, TENANT_LABEL};

use crate::Service;
use crate::local::LocalEvaluator;
use crate::run::Evaluation;

/// The sources of one request.
pub(crate) struct Sources {
    tenants: Vec<Source>,
    /// The request to the clusters that all tenants share, if several tenants are read.
    shared_clusters: Option<Arc<Request>>,
    /// Whether the result may lack samples.
    allows_partial: bool,
}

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
    response(session.coverage(), value)
}

fn response<T>(coverage: Coverage, value: T) -> QueryResponse<T> {
    QueryResponse {
        warnings: coverage.omissions.warnings(),
        infos: coverage.omissions.infos(),
        coverage: Some(coverage.to_json()),
        omissions: coverage.omissions,
        ..QueryResponse::from(value)
    }
}

/// Fails if a result lacks samples, unless `allows_partial` is set. The error has the first cause.
pub(crate) fn check_complete(omissions: &Omissions, allows_partial: bool) -> Result<(), Error> {
    let mut missing = omissions.iter().filter(|(kind, _)| kind.severity() == Severity::Missing);
    let Some((_, cause)) = missing.next().filter(|_| !allows_partial) else { return Ok(()) };
    let others = match missing.count() {
        0 => String::new(),
        count => format!(" in {} places", count + 1),
    };
    Err(Error::execution(format!(
        "the result is incomplete{others} (partial_response=true allows a partial result): {cause}"
    )))
}

impl Service {
    /// Opens the sources of a request.
    pub(crate) fn sources(&self, tenant: &TenantId, clusters: &ClusterOptions) -> Sources {
        self.open_sources(tenant, clusters, self.tolerance(clusters.partial_response))
    }

    /// Opens the sources of a lookup of labels or metadata.
    pub(crate) fn lookup_sources(&self, tenant: &TenantId, clusters: &ClusterOptions) -> Sources {
        self.open_sources(tenant, clusters, self.lookup_tolerance(clusters))
    }

    fn open_sources(
        &self,
        tenant: &TenantId,
        clusters: &ClusterOptions,
        tolerance: Tolerance,
    ) -> Sources {
        let source = |tenant: &TenantId| Source {
            tenant: tenant.clone(),
            session: self.reader.tolerant_session(tenant.clone(), tolerance),
            others: None,
            shared: None,
        };
        self.with_clusters(self.tenants_of(tenant).iter().map(source).collect(), clusters)
    }

    /// Opens sources whose local reads several queries share. See [`Sources::for_query`].
    pub(crate) fn shared_sources<'a>(
        &self,
        tenant: &TenantId,
        queries: impl Iterator<Item = &'a Query>,
    ) -> Sources {
        let selections: Vec<_> = queries.flat_map(|query| self.engine.selections(query)).collect();
        let mut sources = self.open_sources(tenant, &ClusterOptions::default(), Tolerance::Nothing);
        for one in &mut sources.tenants {
            one.shared = Some(one.session.source_for(selections.clone()));
        }
        sources
    }

    /// Starts the requests of `tenants` to the federated clusters.
    fn with_clusters(&self, mut tenants: Vec<Source>, clusters: &ClusterOptions) -> Sources {
        let allows_partial = self.allows_partial(clusters.partial_response);
        let Some(federation) = &self.others else {
            return Sources { tenants, shared_clusters: None, allows_partial };
        };
        let ClusterOptions { partial_response, replica_labels, local_history } = clusters;
        let access = &self.caller.access_matchers;
        let accepts_outages = self.tolerance(*partial_response) == Tolerance::Unavailability;
        let partial_header = accepts_outages.then_some((Caller::PARTIAL_HEADER, "1"));
        let request = |tenants: &[TenantId], stores| {
            let headers = self.caller.forwarded_headers().into_iter().chain(partial_header);
            let options = RequestOptions {
                allow_partial: *partial_response,
                replica_labels: replica_labels.clone(),
                local_history: *local_history,
                stores,
            };
            federation.request(Origin::new(tenants, headers), access, options)
        };
        let (mut stores, mut shared_clusters) = (Stores::All, None);
        if tenants.len() > 1 {
            let mut readable: Vec<_> = tenants.iter().map(|one| one.tenant.clone()).collect();
            readable.retain(|tenant| !access.rejects(TENANT_LABEL, tenant.as_str()));
            let has_shared = federation.has_shared_clusters(&readable);
            shared_clusters = has_shared.then(|| request(&readable, Stores::Shared));
            stores = Stores::OfTenant;
        }
        for one in &mut tenants {
            one.others = Some(request(slice::from_ref(&one.tenant), stores));
        }
        Sources { tenants, shared_clusters, allows_partial }
    }

    /// Returns whether a result may lack samples, given the choice of its request.
    pub(crate) fn allows_partial(&self, requested: Option<bool>) -> bool {
        requested.unwrap_or(self.strategy == Strategy::BestEffort)
    }

    /// Returns the failures of local sources after which a request continues.
    pub(crate) fn tolerance(&self, requested: Option<bool>) -> Tolerance {
        match self.allows_partial(requested) {
            false => Tolerance::Nothing,
            // Built-in features retry, because they would mistake an outage for a lack of samples.
            true if self.caller.is_builtin || self.caller.is_remote_strict => Tolerance::Damage,
            true => Tolerance::Unavailability,
        }
    }

    /// Like [`Self::tolerance`], for a lookup of labels or metadata. Damage never fails a lookup.
    pub(crate) fn lookup_tolerance(&self, clusters: &ClusterOptions) -> Tolerance {
        self.tolerance(clusters.partial_response).max(Tolerance::Damage)
    }

    /// Returns whether requests read several tenants or federated clusters.
    pub(crate) fn has_multiple_sources(&self) -> bool {
        self.others.is_some() || !self.tenants.is_empty()
    }

    /// Lists series, label names or label values from all sources.
    pub(crate) async fn list_all<T: Send + 'static>(
        &self,
        sources: Sources,
        query: SeriesQuery,
        list: impl Fn(Arc<dyn ListSource>, ListQuery, Arc<dyn MemoryBudget>) -> ListFuture<T>,
    ) -> Result<QueryResponse<Batches<T>>, Error> {
        let SeriesQuery { selectors, range, limit, .. } = query;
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
        &self.tenants[0].session
    }

    /// Returns sources with the same local sessions, and with new requests to other clusters.
    pub(crate) fn for_query(&self, service: &Service, clusters: &ClusterOptions) -> Self {
        service.with_clusters(self.tenants.clone(), clusters)
    }

    /// Returns whether the result of a local session lacks anything.
    pub(crate) fn has_local_omissions(&self) -> bool {
        self.tenants.iter().any(|one| !one.session.coverage().omissions.is_empty())
    }

    fn requests(&self) -> impl Iterator<Item = &Arc<Request>> {
        self.tenants.iter().flat_map(|one| &one.others).chain(&self.shared_clusters)
    }

    /// Returns each source with its tenant label. The shared clusters have an empty value, and their
    /// request reads no local series.
    fn labeled(&self) -> Vec<(SourceLabel, Source)> {
        let shared = self
            .shared_clusters
            .clone()
            .map(|request| ("", Source { others: Some(request), ..self.tenants[0].clone() }));
        let all = self.tenants.iter().map(|one| (one.tenant.as_str(), one.clone())).chain(shared);
        all.map(|(value, one)| (SourceLabel::new(TENANT_LABEL, value), one)).collect()
    }

    /// Returns the evaluator for the first tenant in the local cluster.
    pub(crate) fn local(&self, service: &Service, evaluation: &Evaluation) -> LocalEvaluator {
        self.tenants[0].local(service, evaluation)
    }

    /// Returns the future that evaluates `query`. It computes on the thread that polls it.
    pub(crate) fn evaluate(
        &self,
        service: &Service,
        evaluation: &Evaluation,
        query: Query,
    ) -> BoxFuture<'static, Result<QueryOutput, Error>> {
        if let [Source { others: None, .. }] = &self.tenants[..] {
            let local = self.local(service, evaluation);
            return async move { local.run(&query).await }.boxed();
        }
        let (evaluator, source) =
            (self.evaluator(service, evaluation), self.source(service, evaluation));
        if let Some(shared) = &self.shared_clusters {
            return shared.evaluate_with_tenants(query, source, evaluator);
        }
        let Evaluator { engine, budget, cancel } = evaluator;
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
        match &self.tenants[..] {
            [one @ Source { others: None, .. }] => one.local(service, evaluation).series,
            [one] => Arc::new(of(one)),
            _ => {
                let all = self.labeled().into_iter().map(|(label, one)| (label, of(&one)));
                Arc::new(DividedSource::union(all))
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
        if let [one] = &self.tenants[..] {
            return of(one);
        }
        let all = self.labeled().into_iter().map(|(label, one)| (label, of(&one)));
        let all = Arc::new(ListUnion::new(all.collect()));
        if self.shared_clusters.is_some() { Arc::new(MergedLists(all)) } else { all }
    }

    /// Runs `work`, and restarts it if a federated cluster fails after some of its data was used.
    /// The restarted run skips that cluster from the beginning.
    pub(crate) async fn with_restarts<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut work: impl FnMut() -> F,
    ) -> Result<T, Error> {
        loop {
            let result = work().await;
            // Use `count` rather than `any`, because `needs_restart` also resets the state of each
            // request and must be called on all of them.
            if self.requests().filter(|request| request.needs_restart()).count() == 0 {
                return result;
            }
        }
    }

    /// Like [`Self::with_coverage`], but fails if samples are missing and the request does not allow that.
    pub(crate) fn checked<T>(&self, value: T) -> Result<QueryResponse<T>, Error> {
        let response = self.with_coverage(value);
        check_complete(&response.omissions, self.allows_partial).map(|()| response)
    }

    /// Wraps a result in a response with the combined coverage of all sources.
    pub(crate) fn with_coverage<T>(&self, value: T) -> QueryResponse<T> {
        let mut coverage = self.session().coverage();
        for one in &self.tenants[1..] {
            coverage.add(one.session.coverage());
        }
        for request in self.requests() {
            coverage.omissions.merge(request.omissions());
            for ExecuteReport { blocks, resolutions, cached_steps, shards, .. } in request.reports()
            {
                coverage.add(Coverage {
                    blocks,
                    resolutions,
                    cached_steps,
                    shards,
                    ..Coverage::default()
                });
            }
        }
        response(coverage, value)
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
            let list = service.start_list("series", session, |session, to| async move {
                session.series(&selectors, range.unwrap_or(TimeRange::ALL), limit, &to).await
            });
            collect_list(list).await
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
            let list = service.start_list(call, session, |session, to| async move {
                match of {
                    Some(name) => session.label_values(&name, &selectors, range, limit, &to).await,
                    None => session.label_names(&selectors, range, limit, &to).await,
                }
            });
            collect_list(list).await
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
async fn collect_list<T>(batches: Batches<T>) -> Result<ListResult<T>, Error> {
    let batches: Vec<(Vec<T>, Reservation)> = batches.try_collect().await?;
    let (items, charges): (Vec<_>, Vec<_>) = batches.into_iter().unzip();
    Ok(ListResult { items: items.into_iter().flatten().collect(), charges })
}
