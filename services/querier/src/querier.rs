//! The implementation of the [`Querier`] trait.

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use varve_federation::{ListSource, decode_parts};
use varve_model::{Error, Labels, METRIC_NAME, Matcher, Metadata, Omission, TenantId, TimeRange};
use varve_promql::engine::{EngineOptions, Query};
use varve_promql::explain::PlanNode;
use varve_promql::value::{QueryValue, ReadEstimate};
use varve_query::CostSink;
use varve_service::{
    Batches, BlockSummary, Caller, Cardinality, CardinalityQuery, ClusterOptions, InstantQuery,
    LabelNamesCardinality, LabelValuesCardinality, MetadataQuery, PartsQuery, Querier, QueryLimits,
    QueryResponse, RangeQuery, ReadLimits, RemoteProgress, SamplesQuery, SeriesExemplars,
    SeriesQuery, SeriesStream, StorageUsage, UsageQuery,
};

use crate::activity::CurrentRequest;
use crate::admission::Subject;
use crate::limits::{exceeds, lower, read_limits, timeout_of};
use crate::run::{Evaluation, with_timeout};
use crate::sources::{check_complete, with_coverage};
use crate::{Service, cardinality};

/// Prometheus' warning for a cost estimate that cannot include all selectors.
const INCOMPLETE: &str =
    "query cost estimate is incomplete: info() selects additional series at runtime";

/// Maximum number of series that are read before the response starts. A source that fails later
/// aborts the response.
const MAX_HELD_SERIES: usize = 1_000;
/// Replaces [`MAX_HELD_SERIES`] if the response may be partial.
const MAX_HELD_PARTIAL_SERIES: usize = 50_000;

fn ms(d: Duration) -> i64 {
    i64::try_from(d.as_millis()).unwrap_or(i64::MAX)
}

/// Converts an API request to an engine query.
fn query(request: RangeQuery) -> Query {
    let RangeQuery { query: q, start, end, step } = request;
    Query {
        lookback_ms: q.lookback.map(ms),
        start_timestamps: q.start_timestamps,
        max_source_resolution: q.max_source_resolution,
        limits: read_limits(q.limits),
        analyze: q.analyze,
        ..Query::range(q.text, start, end, step)
    }
}

impl Service {
    /// Applies the tenant's timeout to a call and records its metrics.
    pub(crate) fn instrumented<T, W: Future<Output = Result<T, Error>>>(
        &self,
        call: &'static str,
        tenant: &TenantId,
        work: W,
    ) -> impl Future<Output = Result<T, Error>> + use<T, W> {
        self.instrumented_with_timeout(call, self.limits_of(tenant).duration, work)
    }

    /// Returns the tenants that a request reads.
    pub(crate) fn tenants_of<'a>(&'a self, tenant: &'a TenantId) -> &'a [TenantId] {
        if self.tenants.is_empty() { slice::from_ref(tenant) } else { &self.tenants }
    }

    /// Fails unless the request can read the series of one local tenant as they are stored.
    /// `operation` names the request in the error.
    fn require_stored_tenant(&self, operation: &str) -> Result<(), Error> {
        self.check_access_to_stored_series()?;
        match &self.tenants[..] {
            [] => Ok(()),
            several => {
                let count = several.len();
                Err(Error::invalid(format!(
                    "{operation} supports only one tenant, but the request specifies {count}"
                )))
            }
        }
    }

    /// Applies the timeout `limit` to a call, lets operators cancel it, and records its metrics and
    /// its CPU time.
    fn instrumented_with_timeout<T, W: Future<Output = Result<T, Error>>>(
        &self,
        call: &'static str,
        limit: Duration,
        work: W,
    ) -> impl Future<Output = Result<T, Error>> + use<T, W> {
        let (metrics, request) = (self.metrics.clone(), self.request.clone());
        let work = self.reader.meter().measure(work);
        async move {
            let start_time = Instant::now();
            let work = with_timeout(call, limit, work);
            let result = match &request {
                Some(request) => tokio::select! {
                    result = work => result,
                    error = request.canceled() => Err(error),
                },
                None => work.await,
            };
            let outcome = result.as_ref().map_or_else(|e| e.kind.as_str(), |_| "ok");
            if let Some(request) = request {
                request.set_outcome(outcome);
            }
            metrics.queries.with_label_values(&[call, outcome]).inc();
            metrics.seconds.with_label_values(&[call]).observe(start_time.elapsed().as_secs_f64());
            result
        }
    }
}

#[async_trait]
impl Querier for Service {
    fn local_querier(&self) -> Option<Arc<dyn Querier>> {
        self.others.as_ref()?;
        let concurrency = Arc::clone(&self.federated_concurrency);
        Some(Arc::new(Self { others: None, concurrency, ..self.clone() }))
    }

    fn for_tenants(&self, tenants: Vec<TenantId>) -> Option<Arc<dyn Querier>> {
        Some(Arc::new(Self { tenants: tenants.into(), ..self.clone() }))
    }

    fn for_caller(&self, caller: Caller) -> Option<Arc<dyn Querier>> {
        let is_internal = caller.is_rule || caller.is_builtin;
        let mut copy = Self { caller: Arc::new(caller), ..self.clone() };
        if is_internal {
            copy.reader = copy.reader.for_rules();
        }
        if copy.caller.is_builtin {
            copy.reader = copy.reader.without_refresh_ahead();
        }
        Some(Arc::new(copy))
    }

    fn engine_options(&self) -> EngineOptions {
        self.engine.options().clone()
    }

    async fn instant(
        &self,
        tenant: TenantId,
        request: InstantQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let InstantQuery { query: q, time } = request;
        let this = &self.admit("query", &tenant, Subject::Query(&q, (time, time, 0)))?;
        let (limit, stats, sources) = (timeout_of(&q), q.stats, this.sources(&tenant, &q.clusters));
        this.record_query(&tenant, &q.expr, this.added_labels());
        let query = query(RangeQuery { query: q, start: time, end: time, step: 0 });
        let run = this.run(&sources, tenant, query, (limit, stats));
        this.instrumented_with_timeout("query", limit, run).await
    }

    fn instant_batch<'a>(
        &'a self,
        tenant: &'a TenantId,
        queries: Vec<InstantQuery>,
    ) -> BoxStream<'a, Result<QueryResponse<QueryValue>, Error>> {
        let prepare = |InstantQuery { query: q, time }| {
            (query(RangeQuery { query: q.clone(), start: time, end: time, step: 0 }), q)
        };
        let queries: Vec<_> = queries.into_iter().map(prepare).collect();
        let current = Arc::new(CurrentRequest::default());
        let joint = (queries.len() > 1).then(|| {
            let metered = self.metered(Arc::clone(&current) as Arc<dyn CostSink>);
            Arc::new(metered.shared_sources(tenant, queries.iter().map(|(query, _)| query)))
        });
        let run = move |(query, q): (Query, varve_service::Query)| {
            let (joint, current) = (joint.clone(), Arc::clone(&current));
            async move {
                let times = (query.start_ms, query.end_ms, 0);
                let this = &self.admit("query", tenant, Subject::Query(&q, times))?;
                current.set(this.request.as_ref());
                let limit = timeout_of(&q);
                this.record_query(tenant, &q.expr, this.added_labels());
                let run = async move {
                    if let Some(joint) = joint {
                        let sources = joint.for_query(this, &q.clusters);
                        let result = this
                            .run(&sources, tenant.clone(), query.clone(), (limit, q.stats))
                            .await;
                        // A failure or warning may be caused by another query in the shared
                        // sessions. Return only a clean result, and otherwise retry this query in
                        // its own sessions.
                        if result.is_ok() && !sources.has_local_omissions() {
                            return result;
                        }
                    }
                    let sources = this.sources(tenant, &q.clusters);
                    this.run(&sources, tenant.clone(), query, (limit, q.stats)).await
                };
                this.instrumented_with_timeout("query", limit, run).await
            }
        };
        stream::iter(queries).then(run).boxed()
    }

    async fn range(
        &self,
        tenant: TenantId,
        request: RangeQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let this = &self.admit("query_range", &tenant, Subject::range(&request))?;
        let q = &request.query;
        let (limit, stats, sources) = (timeout_of(q), q.stats, this.sources(&tenant, &q.clusters));
        this.record_query(&tenant, &q.expr, this.added_labels());
        let run = this.run(&sources, tenant, query(request), (limit, stats));
        this.instrumented_with_timeout("query_range", limit, run).await
    }

    async fn execute(
        &self,
        tenant: TenantId,
        request: PartsQuery,
    ) -> Result<QueryResponse<Vec<u8>>, Error> {
        let PartsQuery { query: q, parts } = request;
        self.require_stored_tenant("evaluating parts of a query")?;
        let mut parts = decode_parts(&q.text, &parts)?;
        let times = (parts[0].start_ms, parts[0].end_ms, parts[0].step_ms);
        let (this, limit) =
            (&self.admit("execute", &tenant, Subject::Query(&q, times))?, timeout_of(&q));
        // All parts of a request are for one member, so they have the same labels.
        let added = parts[0].part.as_ref().map_or(&[][..], |part| &part.labels);
        this.record_query(&tenant, &q.expr, added);
        for Query { limits, .. } in &mut parts {
            limits.series = lower(limits.series, q.limits.series);
            limits.samples = lower(limits.samples, q.limits.samples);
        }
        let run = this.run_parts(tenant, parts, limit);
        this.instrumented_with_timeout("execute", limit, run).await
    }

    async fn explain(
        &self,
        tenant: TenantId,
        request: RangeQuery,
    ) -> Result<QueryResponse<PlanNode>, Error> {
        self.check_access_to_estimates()?;
        let this = &self.admit("explain", &tenant, Subject::range(&request))?;
        let limit = timeout_of(&request.query);
        let explain = async {
            let _permit = this.acquire_permit(&tenant).await?;
            let sources = this.sources(&tenant, &request.query.clusters);
            let (query, evaluation) = (query(request), Evaluation::until(Instant::now() + limit));
            let explain = || this.engine.explain(&query, sources.source(this, &evaluation));
            let plan = sources.with_restarts(explain).await?;
            Ok(sources.with_coverage(plan))
        };
        this.instrumented_with_timeout("explain", limit, explain).await
    }

    fn query_limits(&self, tenant: &TenantId) -> QueryLimits {
        self.limits_of(tenant)
    }

    async fn cost(
        &self,
        tenant: TenantId,
        request: RangeQuery,
    ) -> Result<QueryResponse<ReadEstimate>, Error> {
        self.check_access_to_estimates()?;
        let this = &self.admit("query_cost", &tenant, Subject::range(&request))?;
        let limit = timeout_of(&request.query);
        let estimate = async {
            let _permit = this.acquire_permit(&tenant).await?;
            let sources = this.sources(&tenant, &request.query.clusters);
            let (query, evaluation) = (query(request), Evaluation::until(Instant::now() + limit));
            let estimate = || this.engine.estimate(&query, sources.source(this, &evaluation));
            let estimate = sources.with_restarts(estimate).await?;
            let mut result = sources.with_coverage(estimate);
            if estimate.incomplete {
                result.warnings.push(INCOMPLETE.to_owned());
            }
            Ok(result)
        };
        this.instrumented_with_timeout("query_cost", limit, estimate).await
    }

    fn read_limits(&self) -> ReadLimits {
        ReadLimits {
            max_samples: match self.config.remote_read_max_samples {
                0 => u64::MAX,
                limit => limit,
            },
            frame_bytes: usize::try_from(self.config.remote_read_frame_size.0)
                .unwrap_or(usize::MAX),
        }
    }

    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error> {
        let SamplesQuery { selectors, range, label_rewriter, rollup_columns, partial_response } =
            query;
        let this = &self.admit("read", &tenant, Subject::Selectors(&selectors, Some(range)))?;
        this.instrumented("read", &tenant, async {
            this.require_stored_tenant("remote read")?;
            // The permit is released once the chunks are fetched, so that a slow client cannot
            // block other queries.
            let _permit = this.acquire_permit(&tenant).await?;
            selectors.iter().for_each(|matchers| this.record_read(&tenant, matchers, &[]));
            let session =
                this.reader.tolerant_session(tenant.clone(), this.tolerance(partial_response));
            let (series, batches) =
                session.sorted(&selectors, (range, rollup_columns), label_rewriter).await?;
            let coverage = session.coverage();
            // A remote read client cannot be warned that it has received only the kept samples.
            let is_downsampled =
                coverage.omissions.iter().any(|(kind, _)| *kind == Omission::DownsampledSamples);
            let requested = partial_response.or(is_downsampled.then_some(false));
            check_complete(&coverage.omissions, this.allows_partial(requested))?;
            let (limits, mut samples) = (read_limits(this.limits_of(&tenant)), 0);
            if exceeds(series as u64, limits.series) {
                return Err(limits.series_error());
            }
            // The request continues until the client has read the stream.
            let (request, meter) = (this.request.clone(), this.reader.meter().clone());
            let batches = batches.map(move |batch| {
                let result: Result<_, Error> = meter.time(|| {
                    request.as_ref().map_or(Ok(()), |request| request.check())?;
                    let batch = batch.decode()?;
                    samples += batch.series.iter().map(|one| one.len() as u64).sum::<u64>();
                    match exceeds(samples, limits.samples) {
                        true => Err(limits.samples_error()),
                        false => Ok(batch),
                    }
                });
                if let (Some(request), Err(error)) = (&request, &result) {
                    request.set_outcome(error.kind.as_str());
                }
                result
            });
            Ok(SeriesStream {
                batches: batches.boxed(),
                budget: session.budget(),
                coverage: coverage.to_json(),
                omissions: coverage.omissions,
            })
        })
        .await
    }

    async fn read_federated(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<SeriesStream, Error> {
        if self.others.is_none() {
            return self.read(tenant, SamplesQuery::new(matchers, range).allowing_partial()).await;
        }
        let selectors = Subject::Selectors(slice::from_ref(&matchers), Some(range));
        let this = &self.admit("read", &tenant, selectors)?;
        this.instrumented("read", &tenant, this.select_all(&tenant, matchers, range)).await
    }

    async fn remote_progress(&self, tenant: &TenantId) -> Vec<RemoteProgress> {
        self.request_progress(tenant).await
    }

    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: ClusterOptions,
    ) -> Result<QueryResponse<Vec<SeriesExemplars>>, Error> {
        let this =
            &self.admit("query_exemplars", &tenant, Subject::Selectors(&selectors, Some(range)))?;
        this.record_list(&tenant, &selectors);
        this.instrumented("query_exemplars", &tenant, async {
            let sources = this.sources(&tenant, &clusters);
            let find = || sources.lists(this).exemplars(selectors.clone(), range);
            let items = sources.with_restarts(find).await?;
            let series = items
                .into_iter()
                .map(|(labels, exemplars)| SeriesExemplars { labels, exemplars })
                .collect();
            sources.checked(series)
        })
        .await
    }

    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        let this =
            &self.admit("series", &tenant, Subject::Selectors(&query.selectors, query.range))?;
        this.record_list(&tenant, &query.selectors);
        let allows_partial = this.allows_partial(query.clusters.partial_response);
        let response = if this.has_multiple_sources() {
            let list = |all: Arc<dyn ListSource>, query, budget| all.series(query, budget);
            let sources = this.sources(&tenant, &query.clusters);
            this.instrumented("series", &tenant, this.list_all(sources, query, list)).await?
        } else {
            let SeriesQuery { selectors, range, limit, clusters } = query;
            let session =
                this.reader.tolerant_session(tenant, this.tolerance(clusters.partial_response));
            let held = if allows_partial { MAX_HELD_PARTIAL_SERIES } else { MAX_HELD_SERIES };
            let range = range.unwrap_or(TimeRange::ALL);
            this.list("series", (session, held), |session, to| async move {
                session.series(&selectors, range, limit, &to).await
            })
            .await?
        };
        check_complete(&response.omissions, allows_partial).map(|()| response)
    }

    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        let this =
            &self.admit("labels", &tenant, Subject::Selectors(&query.selectors, query.range))?;
        // Another cluster lists the values of its federation label with this request.
        this.record_values(&tenant, "", &query.selectors);
        if this.has_multiple_sources() {
            let list = |all: Arc<dyn ListSource>, query, budget| all.strings(None, query, budget);
            let sources = this.lookup_sources(&tenant, &query.clusters);
            return this.instrumented("labels", &tenant, this.list_all(sources, query, list)).await;
        }
        let SeriesQuery { selectors, range, limit, clusters } = query;
        let session = this.reader.tolerant_session(tenant, this.lookup_tolerance(&clusters));
        let range = range.unwrap_or(TimeRange::ALL);
        this.list("labels", (session, 0), |session, to| async move {
            session.label_names(&selectors, range, limit, &to).await
        })
        .await
    }

    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        let this = &self.admit(
            "label_values",
            &tenant,
            Subject::Selectors(&query.selectors, query.range),
        )?;
        // A list of metric names shows which metrics exist, and depends on none of them.
        if name != METRIC_NAME {
            this.record_values(&tenant, &name, &query.selectors);
        }
        if this.has_multiple_sources() {
            let name = Some(name);
            let list =
                |all: Arc<dyn ListSource>, query, budget| all.strings(name.clone(), query, budget);
            let sources = this.lookup_sources(&tenant, &query.clusters);
            return this
                .instrumented("label_values", &tenant, this.list_all(sources, query, list))
                .await;
        }
        let SeriesQuery { selectors, range, limit, clusters } = query;
        let session = this.reader.tolerant_session(tenant, this.lookup_tolerance(&clusters));
        let range = range.unwrap_or(TimeRange::ALL);
        this.list("label_values", (session, 0), |session, to| async move {
            session.label_values(&name, &selectors, range, limit, &to).await
        })
        .await
    }

    async fn blocks(&self, tenant: TenantId) -> Result<QueryResponse<Vec<BlockSummary>>, Error> {
        self.instrumented("blocks", &tenant, async {
            self.require_stored_tenant("listing blocks")?;
            let session = self.reader.session(tenant.clone());
            let (entries, reserved) = session.blocks().await?;
            let summary = |b: varve_query::BlockEntry| BlockSummary {
                id: b.id.to_string(),
                min_time: b.min_time,
                max_time: b.max_time,
                samples: b.samples,
                series: b.series,
                size_bytes: b.size(),
                resolution_ms: b.resolution,
                level: b.level,
                sources: b.sources.iter().map(ToString::to_string).collect(),
                quarantine_reason: b.quarantine_reason,
            };
            let blocks = entries.into_iter().map(summary).collect();
            Ok(QueryResponse {
                reservation: Some(Arc::new(reserved)),
                ..with_coverage(&session, blocks)
            })
        })
        .await
    }

    async fn cardinality(
        &self,
        tenant: TenantId,
        limit: usize,
    ) -> Result<QueryResponse<Cardinality>, Error> {
        self.instrumented("cardinality", &tenant, async {
            self.require_stored_tenant("cardinality")?;
            let session = self.reader.session(tenant.clone());
            let items = session.cardinality(limit).await;
            Ok(with_coverage(&session, items?))
        })
        .await
    }

    async fn label_names_cardinality(
        &self,
        tenant: TenantId,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelNamesCardinality>, Error> {
        let this = &self.admit(
            "cardinality_label_names",
            &tenant,
            Subject::Selectors(&[query.matchers()], Some(query.range)),
        )?;
        this.instrumented("cardinality_label_names", &tenant, async {
            this.require_stored_tenant("cardinality")?;
            let _permit = this.acquire_permit(&tenant).await?;
            cardinality::label_names(&this.reader.head_session(tenant.clone()), &query).await
        })
        .await
    }

    async fn label_values_cardinality(
        &self,
        tenant: TenantId,
        names: Vec<String>,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelValuesCardinality>, Error> {
        let this = &self.admit(
            "cardinality_label_values",
            &tenant,
            Subject::Selectors(&[query.matchers()], Some(query.range)),
        )?;
        this.instrumented("cardinality_label_values", &tenant, async {
            this.require_stored_tenant("cardinality")?;
            let _permit = this.acquire_permit(&tenant).await?;
            cardinality::label_values(&this.reader.head_session(tenant.clone()), names, &query)
                .await
        })
        .await
    }

    async fn active_series(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        let this = &self.admit(
            "active_series",
            &tenant,
            Subject::Selectors(slice::from_ref(&matchers), Some(range)),
        )?;
        this.require_stored_tenant("cardinality")?;
        this.list(
            "active_series",
            (this.reader.head_session(tenant), 0),
            |session, to| async move { session.series(&[matchers], range, 0, &to).await },
        )
        .await
    }

    async fn usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error> {
        let this = &self.admit(
            "usage",
            &tenant,
            Subject::Selectors(slice::from_ref(&query.matchers), Some(query.range)),
        )?;
        this.instrumented("usage", &tenant, async {
            this.require_stored_tenant("storage usage")?;
            let _permit = this.acquire_permit(&tenant).await?;
            this.storage_usage(tenant.clone(), query).await
        })
        .await
    }

    async fn metadata(
        &self,
        tenant: TenantId,
        query: MetadataQuery,
    ) -> Result<QueryResponse<BTreeMap<String, Vec<Metadata>>>, Error> {
        let at_most = |n: usize| if n == 0 { usize::MAX } else { n };
        self.instrumented("metadata", &tenant, async {
            let sources = self.lookup_sources(&tenant, &query.clusters);
            let find = || sources.lists(self).metadata(query.metric.clone());
            let items = sources.with_restarts(find).await?;
            let limit_set = |set: std::collections::BTreeSet<Metadata>| {
                set.into_iter().take(at_most(query.limit_per_metric)).collect()
            };
            let metadata = items
                .into_iter()
                .take(at_most(query.limit))
                .map(|(name, set)| (name, limit_set(set)))
                .collect();
            Ok(sources.with_coverage(metadata))
        })
        .await
    }
}
