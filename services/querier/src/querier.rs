//! The routes' questions answered: the implementation of [`Querier`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use varve_api::{
    Answer, Batches, BlockSummary, Cardinality, ClusterOptions, InstantQuery, MetadataQuery,
    PartQuery, Querier, QueryLimits, RangeQuery, ReadLimits, SamplesQuery, SeriesExemplars,
    SeriesQuery, SeriesStream, Stats, StorageUsage, UsageQuery,
};
use varve_federation::{ListSource, SourceLabel};
use varve_model::{Error, Labels, Matcher, Metadata, TenantId, TimeRange};
use varve_promql::engine::{self, EngineOptions, Query};
use varve_promql::explain::PlanNode;
use varve_promql::value::{QueryValue, ReadEstimate};

use crate::Service;
use crate::run::{Asked, within};
use crate::sources::covered;

/// What Prometheus says of an estimate that cannot know all selectors.
const INCOMPLETE: &str =
    "query cost estimate is incomplete: info() selects additional series at runtime";

fn ms(d: Duration) -> i64 {
    i64::try_from(d.as_millis()).unwrap_or(i64::MAX)
}

/// A request as the engine takes it.
fn query(request: RangeQuery) -> Query {
    let RangeQuery { query: q, start, end, step } = request;
    let limits = q.limits.unwrap_or_default();
    Query {
        lookback_ms: q.lookback.map(ms),
        start_timestamps: q.start_timestamps,
        max_source_resolution: q.max_source_resolution,
        limits: engine::ReadLimits { series: limits.series, samples: limits.samples },
        analyze: q.analyze,
        ..Query::range(q.text, start, end, step)
    }
}

impl Service {
    /// Bounds a call in time, and counts it.
    pub(crate) fn counted<T, W: Future<Output = Result<T, Error>>>(
        &self,
        call: &'static str,
        work: W,
    ) -> impl Future<Output = Result<T, Error>> + use<T, W> {
        self.counted_within(call, self.config.timeout.0, work)
    }

    /// The tenants that a request is about.
    fn all_of<'a>(&'a self, tenant: &'a TenantId) -> &'a [TenantId] {
        if self.tenants.is_empty() { std::slice::from_ref(tenant) } else { &self.tenants }
    }

    /// Refuses what there is of one tenant only.
    fn only_one(&self, what: &str) -> Result<(), Error> {
        match &self.tenants[..] {
            [] => Ok(()),
            several => {
                let count = several.len();
                Err(Error::invalid(format!("{what} is of one tenant, and {count} are named")))
            }
        }
    }

    /// The same with a limit of its own.
    fn counted_within<T, W: Future<Output = Result<T, Error>>>(
        &self,
        call: &'static str,
        limit: Duration,
        work: W,
    ) -> impl Future<Output = Result<T, Error>> + use<T, W> {
        let metrics = self.metrics.clone();
        async move {
            let begun = Instant::now();
            let answer = within(call, limit, work).await;
            let outcome = answer.as_ref().map_or_else(|e| e.kind.as_str(), |_| "ok");
            metrics.queries.with_label_values(&[call, outcome]).inc();
            metrics.seconds.with_label_values(&[call]).observe(begun.elapsed().as_secs_f64());
            answer
        }
    }
}

#[async_trait]
impl Querier for Service {
    fn own_data(&self) -> Option<Arc<dyn Querier>> {
        self.others.as_ref().map(|(_, own)| Arc::clone(own) as Arc<dyn Querier>)
    }

    fn of_tenants(&self, tenants: Vec<TenantId>) -> Option<Arc<dyn Querier>> {
        Some(Arc::new(Self { tenants: tenants.into(), ..self.clone() }))
    }

    fn engine_options(&self) -> EngineOptions {
        self.engine.options().clone()
    }

    async fn instant(
        &self,
        tenant: TenantId,
        request: InstantQuery,
    ) -> Result<Answer<QueryValue>, Error> {
        let InstantQuery { query: q, time } = request;
        let (limit, options) = (self.time_of(&q), Asked::of(&q));
        self.last_asked.note(self.all_of(&tenant), &q.expr);
        let query = query(RangeQuery { query: q, start: time, end: time, step: 0 });
        self.counted_within("query", limit, self.run(tenant, query, limit, options)).await
    }

    fn instants<'a>(
        &'a self,
        tenant: &'a TenantId,
        queries: Vec<InstantQuery>,
    ) -> BoxStream<'a, Result<Answer<QueryValue>, Error>> {
        let asked = |InstantQuery { query: q, time }| {
            let (limit, options) = (self.time_of(&q), Asked::of(&q));
            self.last_asked.note(self.all_of(tenant), &q.expr);
            (query(RangeQuery { query: q, start: time, end: time, step: 0 }), limit, options)
        };
        let queries: Vec<_> = queries.into_iter().map(asked).collect();
        let joint = (queries.len() > 1 && !self.has_several())
            .then(|| Arc::new(self.joint_sources(tenant, queries.iter().map(|(query, ..)| query))));
        let run = move |(query, limit, options): (Query, Duration, Asked)| {
            let joint = joint.clone();
            let run = async move {
                if let Some(sources) = joint {
                    let (tenant, query) = (tenant.clone(), query.clone());
                    let answer = self.run_over(&sources, tenant, query, (limit, &options)).await;
                    // What is wrong may be so because of the others.
                    if answer.is_ok() && sources.session().coverage().warnings().next().is_none() {
                        return answer;
                    }
                }
                self.run(tenant.clone(), query, limit, options).await
            };
            self.counted_within("query", limit, run)
        };
        stream::iter(queries).then(run).boxed()
    }

    async fn range(
        &self,
        tenant: TenantId,
        request: RangeQuery,
    ) -> Result<Answer<QueryValue>, Error> {
        let q = &request.query;
        let (limit, options) = (self.time_of(q), Asked::of(q));
        self.last_asked.note(self.all_of(&tenant), &q.expr);
        let run = self.run(tenant, query(request), limit, options);
        self.counted_within("query_range", limit, run).await
    }

    async fn execute(
        &self,
        tenant: TenantId,
        request: PartQuery,
    ) -> Result<Answer<QueryValue>, Error> {
        let PartQuery { query: whole, part, label: (name, value) } = request;
        let label = Some(SourceLabel::new(&name, &value));
        let labelled = Self { label, ..self.clone() };
        let limit = self.time_of(&whole.query);
        let caller = whole.query.caller.clone();
        let asked = Asked {
            stats: Stats::None,
            clusters: ClusterOptions::default(),
            caller,
            is_cacheable: false,
        };
        self.last_asked.note(self.all_of(&tenant), &whole.query.expr);
        let query = engine::Query { part: Some(part), ..query(whole) };
        let run = labelled.run(tenant, query, limit, asked);
        self.counted_within("execute", limit, run).await
    }

    async fn explain(
        &self,
        tenant: TenantId,
        request: RangeQuery,
    ) -> Result<Answer<PlanNode>, Error> {
        let limit = self.time_of(&request.query);
        let explain = async {
            let _turn = self.turn(&tenant).await?;
            let sources = self.sources(&tenant, &request.query.clusters);
            let query = query(request);
            let plan = sources.whole(|| self.engine.explain(&query, sources.source(None))).await?;
            Ok(sources.covered(plan))
        };
        self.counted_within("explain", limit, explain).await
    }

    fn query_limits(&self, tenant: &TenantId) -> Result<Option<QueryLimits>, Error> {
        Ok(self.limits_of(tenant))
    }

    async fn cost(
        &self,
        tenant: TenantId,
        request: RangeQuery,
    ) -> Result<Answer<ReadEstimate>, Error> {
        let limit = self.time_of(&request.query);
        let estimate = async {
            let _turn = self.turn(&tenant).await?;
            let sources = self.sources(&tenant, &request.query.clusters);
            let query = query(request);
            let estimate =
                sources.whole(|| self.engine.estimate(&query, sources.source(None))).await?;
            let mut answer = sources.covered(estimate);
            if estimate.incomplete {
                answer.warnings.push(INCOMPLETE.to_owned());
            }
            Ok(answer)
        };
        self.counted_within("query_cost", limit, estimate).await
    }

    fn read_limits(&self) -> ReadLimits {
        ReadLimits {
            max_samples: self.config.remote_read_max_samples,
            frame_bytes: usize::try_from(self.config.remote_read_frame.0).unwrap_or(usize::MAX),
            stalled: self.config.timeout.0,
        }
    }

    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error> {
        let SamplesQuery { selectors, range, renamed } = query;
        self.counted("read", async {
            self.only_one("remote read")?;
            // A read takes a place among the queries until its last batch is taken.
            let turn = self.turn(&tenant).await?;
            selectors.iter().for_each(|matchers| self.last_asked.note_selector(&tenant, matchers));
            let session = self.reader.session(tenant);
            let batches = session.sorted(&selectors, range, renamed).await?;
            let batches = batches.map(move |batch| {
                let _held = &turn;
                batch.decode()
            });
            let coverage = session.coverage().to_json();
            Ok(SeriesStream { batches: batches.boxed(), budget: session.budget(), coverage })
        })
        .await
    }

    async fn raw_horizon(&self, tenant: TenantId) -> Result<i64, Error> {
        self.reader.session(tenant).raw_horizon().await
    }

    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        clusters: ClusterOptions,
    ) -> Result<Answer<Vec<SeriesExemplars>>, Error> {
        self.counted("query_exemplars", async {
            let sources = self.sources(&tenant, &clusters);
            let find = || sources.lists(self).exemplars(selectors.clone(), range);
            let found = sources.whole(find).await?;
            let series = found
                .into_iter()
                .map(|(labels, exemplars)| SeriesExemplars { labels, exemplars })
                .collect();
            Ok(sources.covered(series))
        })
        .await
    }

    async fn series(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<Labels>>, Error> {
        if self.has_several() {
            let list = |all: Arc<dyn ListSource>, query, budget| all.series(query, budget);
            return self.counted("series", self.list_all(&tenant, query, list)).await;
        }
        let SeriesQuery { selectors, range, limit, .. } = query;
        let range = range.unwrap_or(TimeRange::ALL);
        self.list("series", tenant, |session, to| async move {
            session.series(&selectors, range, limit, &to).await
        })
        .await
    }

    async fn labels(
        &self,
        tenant: TenantId,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<String>>, Error> {
        if self.has_several() {
            let list = |all: Arc<dyn ListSource>, query, budget| all.strings(None, query, budget);
            return self.counted("labels", self.list_all(&tenant, query, list)).await;
        }
        let SeriesQuery { selectors, range, limit, .. } = query;
        let range = range.unwrap_or(TimeRange::ALL);
        self.list("labels", tenant, |session, to| async move {
            session.label_names(&selectors, range, limit, &to).await
        })
        .await
    }

    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        query: SeriesQuery,
    ) -> Result<Answer<Batches<String>>, Error> {
        if self.has_several() {
            let name = Some(name);
            let list =
                |all: Arc<dyn ListSource>, query, budget| all.strings(name.clone(), query, budget);
            return self.counted("label_values", self.list_all(&tenant, query, list)).await;
        }
        let SeriesQuery { selectors, range, limit, .. } = query;
        let range = range.unwrap_or(TimeRange::ALL);
        self.list("label_values", tenant, |session, to| async move {
            session.label_values(&name, &selectors, range, limit, &to).await
        })
        .await
    }

    async fn blocks(&self, tenant: TenantId) -> Result<Answer<Vec<BlockSummary>>, Error> {
        self.counted("blocks", async {
            self.only_one("a list of blocks")?;
            let session = self.reader.session(tenant);
            let (entries, reserved) = session.blocks().await?;
            let summary = |b: varve_query::BlockEntry| BlockSummary {
                id: b.id.to_string(),
                min_time: b.min_time,
                max_time: b.max_time,
                samples: b.samples,
                series: b.series,
                level: b.level,
                sources: b.sources.iter().map(ToString::to_string).collect(),
                set_aside: b.set_aside,
            };
            let blocks = entries.into_iter().map(summary).collect();
            Ok(Answer { held: Some(Arc::new(reserved)), ..covered(&session, blocks) })
        })
        .await
    }

    async fn cardinality(
        &self,
        tenant: TenantId,
        limit: usize,
    ) -> Result<Answer<Cardinality>, Error> {
        self.counted("cardinality", async {
            self.only_one("cardinality")?;
            let session = self.reader.session(tenant);
            let found = session.cardinality(limit).await;
            Ok(covered(&session, found?))
        })
        .await
    }

    async fn usage(
        &self,
        tenant: TenantId,
        query: UsageQuery,
    ) -> Result<Answer<StorageUsage>, Error> {
        self.counted("usage", async {
            self.only_one("what is stored")?;
            let _turn = self.turn(&tenant).await?;
            self.storage_usage(tenant, query).await
        })
        .await
    }

    async fn metadata(
        &self,
        tenant: TenantId,
        query: MetadataQuery,
    ) -> Result<Answer<BTreeMap<String, Vec<Metadata>>>, Error> {
        let at_most = |n: usize| if n == 0 { usize::MAX } else { n };
        self.counted("metadata", async {
            let sources = self.sources(&tenant, &query.clusters);
            let find = || sources.lists(self).metadata(query.metric.clone());
            let found = sources.whole(find).await?;
            let cut = |set: std::collections::BTreeSet<Metadata>| {
                set.into_iter().take(at_most(query.limit_per_metric)).collect()
            };
            let metadata = found
                .into_iter()
                .take(at_most(query.limit))
                .map(|(name, set)| (name, cut(set)))
                .collect();
            Ok(sources.covered(metadata))
        })
        .await
    }
}
