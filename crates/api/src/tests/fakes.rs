//! Fake services that record their calls. The query text or the tenant selects the response.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use axum::Router;
use futures::StreamExt;
use prometheus::Registry;
use varve_model::rollup::Resolution;
use varve_model::{
    Counts, Error, ErrorKind, Exemplar, FloatSamples, Histogram, HistogramSamples, Labels, Matcher,
    Metadata, MetricType, Omissions, RequestMemory, ResetHint, Series, Span, TenantId, TimeRange,
};
use varve_promql::ast;
use varve_promql::engine::EngineOptions;
use varve_promql::explain::{Cost, PlanNode};
use varve_promql::source::{DecodedBatch, MemoryBudget, OverBudget, Reservation};
use varve_promql::value::{InstantSample, QueryValue, ReadEstimate, Value};
use varve_runtime::ManualClock;
use varve_service::{
    Admin, Admission, BackfillReport, Batches, BlockSummary, Cardinality, CardinalityQuery,
    CompactionReport, DeletionReceipt, InstantQuery, LabelNamesCardinality, LabelValuesCardinality,
    MetadataQuery, Push, PushStore, Querier, Query, QueryLimits, QueryResponse, RangeQuery,
    ReadLimits, RefusalSummary, Rules, SamplesQuery, Senders, SeriesExemplars, SeriesQuery,
    SeriesStream, Settings, Stats, StorageUsage, UsageQuery, ValueUsage, WriteFailure, WriteResult,
    Writer,
};
use varve_wire::remote_write::RawRequest;
use varve_wire::v1::{ClusterStatus, NamedCount, NodeStatus, RuleGroup, Sender};

use crate::{BuildInfo, ProcessInfo, Services, TenantHeader, router};

/// A log of the calls to the fake services, oldest first.
#[derive(Clone, Default)]
pub(crate) struct CallLog(Arc<Mutex<Vec<String>>>);

impl CallLog {
    fn push(&self, text: String) {
        self.0.lock().unwrap().push(text);
    }

    pub(crate) fn last(&self) -> String {
        self.0.lock().unwrap().last().cloned().unwrap_or_default()
    }

    pub(crate) fn count(&self) -> usize {
        self.0.lock().unwrap().len()
    }
}

pub(crate) fn fixture() -> (Router, CallLog) {
    fixture_with(|_| {})
}

/// Like [`fixture`], but applies `change` to the services first.
pub(crate) fn fixture_with(change: impl FnOnce(&mut Services)) -> (Router, CallLog) {
    fixture_with_engine(EngineOptions::default(), change)
}

/// Like [`fixture`], with the `query-cost` feature.
pub(crate) fn cost_fixture() -> (Router, CallLog) {
    fixture_with_engine(EngineOptions { query_cost: true, ..EngineOptions::default() }, |_| {})
}

fn fixture_with_engine(
    options: EngineOptions,
    change: impl FnOnce(&mut Services),
) -> (Router, CallLog) {
    let calls = CallLog::default();
    let fake = Arc::new(Fake(calls.clone(), options));
    let registry = Registry::new();
    let delivery = crate::Delivery::new(Duration::from_secs(60), &registry).unwrap();
    let mut services = Services {
        writer: Some(Arc::new(OnceLock::from(fake.clone() as Arc<dyn Writer>))),
        querier: Some(Arc::new(OnceLock::from(fake.clone() as Arc<dyn Querier>))),
        rules: Some(Arc::new(OnceLock::from(fake.clone() as Arc<dyn Rules>))),
        pushes: Some(Arc::new(OnceLock::from(fake.clone() as Arc<dyn PushStore>))),
        senders: Some(Arc::new(OnceLock::from(fake.clone() as Arc<dyn Senders>))),
        tenants: Arc::default(),
        tenant_registry: Arc::default(),
        admin: fake,
        registry,
        clock: Arc::new(ManualClock::new(1_700_000_000_123)),
        build: BuildInfo { version: "9.9.9".to_owned(), revision: "abc".to_owned() },
        process: ProcessInfo { working_dir: "/here".to_owned(), host: "one".to_owned(), cores: 2 },
        federation_label: None,
        external_periods: None,
        max_write_body: 1000,
        requests: Default::default(),
        delivery,
        tenant_header: TenantHeader::default(),
        tenant_from_basic_auth: false,
        access: varve_auth::AccessPolicy::new(None, Default::default(), true).unwrap(),
        path_prefix: String::new(),
        cors_origins: vec!["*".to_owned().try_into().unwrap()],
        allowed_hosts: Vec::new(),
        trusted_proxies: Vec::new(),
    };
    change(&mut services);
    (router(services).unwrap(), calls)
}

struct Fake(CallLog, EngineOptions);

#[async_trait]
impl PushStore for Fake {
    fn admit(&self, tenant: &TenantId) -> Admission {
        let memory = fixed_memory(if tenant.as_str() == "busy" { 900 } else { usize::MAX });
        Admission { memory, ..Admission::default() }
    }

    async fn push(&self, _: TenantId, push: Push) -> Result<(), Error> {
        self.0.push(format!("{push:?}"));
        Ok(())
    }

    async fn delete_group(&self, _: TenantId, _: BTreeMap<String, String>) -> Result<(), Error> {
        Ok(())
    }
}

#[async_trait]
impl Senders for Fake {
    async fn senders(&self, _: TenantId) -> Result<Vec<Sender>, Error> {
        Ok(Vec::new())
    }

    async fn progress(&self, _: TenantId) -> varve_service::TenantProgress {
        varve_service::TenantProgress::default()
    }

    async fn dismiss_gaps(&self, _: Sender) -> Result<(), Error> {
        Ok(())
    }

    async fn forget_sender(&self, _: Sender) -> Result<(), Error> {
        Ok(())
    }
}

#[async_trait]
impl Rules for Fake {
    async fn groups(&self, _: TenantId) -> Result<Vec<RuleGroup>, Error> {
        Ok(Vec::new())
    }

    fn alertmanagers(&self, _: &TenantId) -> Vec<String> {
        Vec::new()
    }

    async fn backfill(
        &self,
        _: TenantId,
        _: varve_service::BackfillRequest,
        _: &(dyn Fn(varve_service::BackfillProgress) + Send + Sync),
    ) -> Result<BackfillReport, Error> {
        Ok(BackfillReport::default())
    }

    async fn uploaded_yaml(
        &self,
        _: TenantId,
        _: Option<String>,
        _: Option<String>,
    ) -> Result<String, Error> {
        Ok("{}".to_owned())
    }

    async fn upload(
        self: Arc<Self>,
        _: TenantId,
        _: String,
        _: &str,
        _: &RequestMemory,
    ) -> Result<(), Error> {
        Ok(())
    }

    async fn remove(
        self: Arc<Self>,
        _: TenantId,
        _: String,
        _: Option<String>,
    ) -> Result<(), Error> {
        Ok(())
    }
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn histogram() -> Arc<Histogram> {
    Arc::new(Histogram {
        schema: 0,
        zero_threshold: 0.001,
        sum: 5.0,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 1, length: 1 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Float { count: 2.0, zero: 0.0, positive: vec![2.0], negative: Vec::new() },
    })
}

fn sample(name: &str, time_ms: i64, value: Value) -> InstantSample {
    InstantSample { labels: labels(&[("__name__", name)]), time_ms, value }
}

/// Returns the error that a query with this text simulates, if any.
fn failure(text: &str) -> Option<Error> {
    let kind = match text {
        "err_execution" => ErrorKind::Execution,
        "err_memory" => ErrorKind::ExecutionLimit,
        "err_timeout" => ErrorKind::Timeout,
        "err_canceled" => ErrorKind::Canceled,
        "err_internal" => ErrorKind::Internal,
        "err_unavailable" => ErrorKind::Unavailable,
        "err_limited" => ErrorKind::Limited,
        "err_panic" => panic!("simulated panic"),
        _ => return None,
    };
    Some(Error::new(kind, text))
}

fn plan(text: &str) -> PlanNode {
    let cost = Cost {
        series: 2,
        samples: 8,
        bytes: 9,
        requests: 1,
        memory: 64,
        resolutions: Resolution::FiveMinutes.into(),
        seconds: 0.25,
    };
    PlanNode {
        members: Vec::new(),
        operator: "select",
        span: ast::Span { start: 0, end: 2 },
        text: text.to_owned(),
        steps: 1,
        estimated: cost,
        measured: Some(Cost { series: 1, ..cost }),
        children: Vec::new(),
    }
}

fn decorate(query: &Query, value: QueryValue) -> QueryResponse<QueryValue> {
    let many = if query.text == "annotated" { 12 } else { 0 };
    QueryResponse {
        value,
        warnings: (0..many).map(|i| format!("PromQL warning: {i} (1:1)")).collect(),
        infos: if many > 0 { vec!["PromQL info: \"x\"".to_owned()] } else { Vec::new() },
        omissions: Omissions::default(),
        coverage: Some("{\"complete\":true}".to_owned()),
        reservation: None,
        stats: (query.stats != Stats::None).then(|| {
            let samples =
                serde_json::json!({"seriesTouched": 1, "samplesRead": 4, "peakSamples": 9});
            serde_json::json!({"timings": {"evalTotalTime": 0.5}, "samples": samples})
        }),
        analysis: query.analyze.then(|| plan(&query.text)),
    }
}

#[async_trait]
impl Querier for Fake {
    fn engine_options(&self) -> EngineOptions {
        self.1.clone()
    }

    async fn instant(
        &self,
        tenant: TenantId,
        q: InstantQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        let query = &q.query;
        self.0.push(format!(
            "{tenant} instant {} at {} timeout {:?} lookback {:?} resolution {:?} start timestamps {:?}",
            query.expr,
            q.time,
            query.timeout,
            query.lookback,
            query.max_source_resolution,
            query.start_timestamps
        ));
        if let Some(e) = failure(&query.text) {
            return Err(e);
        }
        let value = match query.text.as_str() {
            "scalar(x)" => QueryValue::Scalar { time_ms: q.time, value: f64::NEG_INFINITY },
            "\"text\"" => QueryValue::String { time_ms: q.time, value: b"te\"xt".to_vec() },
            _ => QueryValue::Vector(vec![
                sample("a", q.time, Value::Float(1.5)),
                sample("b", q.time, Value::Histogram(histogram())),
            ]),
        };
        Ok(decorate(query, value))
    }

    async fn range(
        &self,
        tenant: TenantId,
        q: RangeQuery,
    ) -> Result<QueryResponse<QueryValue>, Error> {
        self.0.push(format!(
            "{tenant} range {} from {} to {} step {}",
            q.query.expr, q.start, q.end, q.step
        ));
        let mut floats = FloatSamples::default();
        floats.push(1000, 1.0, 0);
        floats.push(2500, f64::NAN, 0);
        let mut histograms = HistogramSamples::default();
        histograms.push(3000, histogram(), 0);
        let series = |name| Series {
            labels: labels(&[("__name__", name), ("l", "v")]),
            floats: floats.clone(),
            histograms: histograms.clone(),
        };
        Ok(decorate(&q.query, QueryValue::Matrix(vec![series("a"), series("b")])))
    }

    fn query_limits(&self, _: &TenantId) -> QueryLimits {
        QueryLimits { series: 10, samples: 0, duration: Duration::from_secs(120) }
    }

    async fn cost(
        &self,
        tenant: TenantId,
        q: RangeQuery,
    ) -> Result<QueryResponse<ReadEstimate>, Error> {
        self.0.push(format!("{tenant} cost {} {:?}", q.query.expr, q.query.limits));
        failure(&q.query.text).map_or(Ok(()), Err)?;
        Ok(ReadEstimate { series: 2, samples: 8, incomplete: false }.into())
    }

    async fn explain(
        &self,
        tenant: TenantId,
        q: RangeQuery,
    ) -> Result<QueryResponse<PlanNode>, Error> {
        self.0.push(format!("{tenant} explain {} step {}", q.query.expr, q.step));
        Ok(plan(&q.query.text).into())
    }

    fn read_limits(&self) -> ReadLimits {
        ReadLimits { max_samples: 500, frame_bytes: 300 }
    }

    async fn read(&self, tenant: TenantId, query: SamplesQuery) -> Result<SeriesStream, Error> {
        let SamplesQuery { selectors, range, .. } = query;
        self.0.push(format!("{tenant} read {selectors:?} {} {}", range.start, range.end));
        let names: Vec<String> = selectors.iter().flatten().map(|m| m.value().to_owned()).collect();
        if let Some(e) = names.first().and_then(|name| failure(name)) {
            return Err(e);
        }
        let budget: Arc<dyn MemoryBudget> = Arc::new(PerReservationBudget(1 << 20));
        let charges = Arc::clone(&budget);
        let batch = move |name: String| {
            let reserved =
                Reservation::new(&charges, 0).map_err(|e| execution_error(e.to_string()))?;
            if name == "broken" {
                return Err(execution_error("broken".to_owned()));
            }
            let mut floats = FloatSamples::default();
            (0..400).for_each(|i| floats.push(i * 1000, (i as f64).sin(), 0));
            let mut histograms = HistogramSamples::default();
            histograms.push(500_000, histogram(), 0);
            let series = Series { labels: labels(&[("__name__", &name)]), floats, histograms };
            Ok(DecodedBatch { series: vec![series], windows: Vec::new(), reserved })
        };
        let batches = futures::stream::iter(names.into_iter().map(batch)).boxed();
        Ok(SeriesStream {
            batches,
            budget,
            coverage: "{\"complete\":true}".to_owned(),
            omissions: Omissions::default(),
        })
    }

    async fn exemplars(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
        _: varve_service::ClusterOptions,
    ) -> Result<QueryResponse<Vec<SeriesExemplars>>, Error> {
        self.0.push(format!("{tenant} exemplars {selectors:?} {} {}", range.start, range.end));
        let exemplar =
            Exemplar { labels: labels(&[("trace_id", "t")]), value: 0.25, timestamp: 1500 };
        let series =
            SeriesExemplars { labels: labels(&[("__name__", "a")]), exemplars: vec![exemplar] };
        Ok(vec![series].into())
    }

    async fn series(
        &self,
        tenant: TenantId,
        q: SeriesQuery,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        self.0.push(format!("{tenant} series {q:?}"));
        let all = [labels(&[("__name__", "a")]), labels(&[("__name__", "b"), ("l", "v")])];
        Ok(batches(all, None))
    }

    async fn labels(
        &self,
        tenant: TenantId,
        q: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        self.0.push(format!("{tenant} labels {q:?}"));
        Ok(batches(["__name__".to_owned(), "l".to_owned()], None))
    }

    async fn label_values(
        &self,
        tenant: TenantId,
        name: String,
        q: SeriesQuery,
    ) -> Result<QueryResponse<Batches<String>>, Error> {
        self.0.push(format!("{tenant} values of {name} {q:?}"));
        match name.as_str() {
            "broken" => {
                let all = (0..9).map(|i| format!("{i}").repeat(20_000));
                Ok(batches(all, Some(execution_error("source is unavailable".to_owned()))))
            }
            _ => Ok(batches([], None)),
        }
    }

    async fn blocks(&self, tenant: TenantId) -> Result<QueryResponse<Vec<BlockSummary>>, Error> {
        self.0.push(format!("{tenant} blocks"));
        let id = "01KABC".to_owned();
        let (min_time, max_time, samples, series) = (1000, 2000, 7, 3);
        let sources = vec![id.clone()];
        let (level, quarantine_reason) = (0, Some("it is \"odd\"".to_owned()));
        let block = BlockSummary {
            id,
            min_time,
            max_time,
            samples,
            series,
            size_bytes: 4_096,
            resolution_ms: 300_000,
            level,
            sources,
            quarantine_reason,
        };
        Ok(vec![block].into())
    }

    async fn cardinality(
        &self,
        tenant: TenantId,
        limit: usize,
    ) -> Result<QueryResponse<Cardinality>, Error> {
        self.0.push(format!("{tenant} cardinality {limit}"));
        let series_by_pair = vec![NamedCount { name: "a=\"".to_owned(), count: 7 }];
        Ok(Cardinality { series: 8, series_by_pair, ..Cardinality::default() }.into())
    }

    async fn label_names_cardinality(
        &self,
        tenant: TenantId,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelNamesCardinality>, Error> {
        self.0.push(format!("{tenant} label_names_cardinality {query:?}"));
        Ok(LabelNamesCardinality::default().into())
    }

    async fn label_values_cardinality(
        &self,
        tenant: TenantId,
        names: Vec<String>,
        query: CardinalityQuery,
    ) -> Result<QueryResponse<LabelValuesCardinality>, Error> {
        self.0.push(format!("{tenant} label_values_cardinality {names:?} {query:?}"));
        Ok(LabelValuesCardinality::default().into())
    }

    async fn active_series(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> Result<QueryResponse<Batches<Labels>>, Error> {
        self.0.push(format!("{tenant} active_series {matchers:?} {range:?}"));
        Ok(batches([labels(&[("__name__", "a")])], None))
    }

    async fn usage(
        &self,
        tenant: TenantId,
        q: UsageQuery,
    ) -> Result<QueryResponse<StorageUsage>, Error> {
        self.0.push(format!("{tenant} usage {q:?}"));
        let value = |value: &str, series, last_queried| ValueUsage {
            value: value.to_owned(),
            series,
            series_before: 3,
            samples: 40,
            bytes: 500,
            last_queried,
        };
        let values = vec![value("a\"", 6, Some(9)), value("", 1, None)];
        Ok(StorageUsage {
            total: value("", 7, None),
            count: 2,
            values,
            queries_tracked_since: Some(5),
        }
        .into())
    }

    async fn metadata(
        &self,
        tenant: TenantId,
        q: MetadataQuery,
    ) -> Result<QueryResponse<BTreeMap<String, Vec<Metadata>>>, Error> {
        self.0.push(format!("{tenant} metadata {q:?}"));
        let entry = |kind, help: &str| Metadata { kind, help: help.into(), unit: "s".into() };
        let a = vec![entry(MetricType::Counter, "one"), entry(MetricType::Gauge, "two")];
        let b = vec![entry(MetricType::GaugeHistogram, "b")];
        Ok(BTreeMap::from([("a".to_owned(), a), ("b".to_owned(), b)]).into())
    }
}

/// Returns a stream with one item per batch, followed by `error` if it is given.
fn batches<T: Send + 'static>(
    all: impl IntoIterator<Item = T>,
    error: Option<Error>,
) -> QueryResponse<Batches<T>> {
    let budget: Arc<dyn MemoryBudget> = Arc::new(PerReservationBudget(0));
    let batch = |one| Ok((vec![one], Reservation::new(&budget, 0).unwrap()));
    let all: Vec<_> = all.into_iter().map(batch).chain(error.map(Err)).collect();
    futures::stream::iter(all).boxed().into()
}

fn execution_error(text: String) -> Error {
    Error::new(ErrorKind::Execution, text)
}

/// A budget that limits the size of each reservation, but not their sum.
struct PerReservationBudget(usize);

impl MemoryBudget for PerReservationBudget {
    fn reserve(&self, requested: usize) -> Result<(), OverBudget> {
        let pool = varve_runtime::memory::MemoryPool::new(u64::MAX);
        pool.child("query", "fake.limit", self.0 as u64).lease().reserve(requested)
    }

    fn release(&self, _: usize) {}
}

/// Returns request memory in a pool of the given size.
fn fixed_memory(size: usize) -> RequestMemory {
    RequestMemory::new(usize::MAX, "", move |bytes| match bytes <= size {
        true => Ok(()),
        false => Err(Error::new(ErrorKind::Unavailable, "out of request memory")),
    })
}

#[async_trait]
impl Writer for Fake {
    fn admit(&self, _: &TenantId) -> Admission {
        Admission {
            max_body: 800,
            max_decompressed: 4000,
            memory: fixed_memory(900),
            ..Admission::default()
        }
    }

    /// Returns an outcome that depends on the tenant ID.
    async fn write(&self, tenant: TenantId, request: RawRequest) -> WriteResult {
        self.0.push(format!("{tenant} write {:?}", request.protocol()));
        let refused = |samples, exemplars| {
            let message = "out of order".to_owned();
            RefusalSummary { samples, duplicates: 0, exemplars, message }
        };
        let busy = || WriteFailure {
            error: Error::new(ErrorKind::Unavailable, "no leader"),
            retry_after: Some(Duration::from_millis(1200)),
        };
        let written =
            WriteResult { samples: 3, histograms: 2, exemplars: 1, ..WriteResult::default() };
        match tenant.as_str() {
            "late" => WriteResult { refused: refused(1, 0), ..written },
            "late-exemplar" => WriteResult { refused: refused(0, 1), ..written },
            "busy" => busy().into(),
            "late-busy" => WriteResult { refused: refused(1, 0), failure: Some(busy()), ..written },
            _ => written,
        }
    }
}

#[async_trait]
impl Admin for Fake {
    async fn ready(&self) -> Result<Option<String>, String> {
        if self.0.count() == 0 { Err("replaying the WAL".to_owned()) } else { Ok(None) }
    }

    fn config_yaml(&self) -> String {
        "bucket: memory://\nsecret: <secret>\n".to_owned()
    }

    fn memory(&self) -> varve_service::MemoryUsage {
        varve_service::MemoryUsage::default()
    }

    async fn cpu_profile(&self, _: std::time::Duration) -> Result<Vec<u8>, Error> {
        Ok(Vec::new())
    }

    fn settings(&self, tenant: &TenantId) -> Settings {
        let days = if tenant.as_str() == "brief" { 14 } else { 0 };
        Settings {
            retention: Duration::from_secs(days * 86_400),
            retention_size: days << 20,
            lookback: Duration::from_secs(300),
            metadata_default_range: None,
            timeout: Duration::from_secs(90),
            max_concurrent: 20,
            max_samples: 50_000_000,
            read_max_samples: 7,
            read_frame: 1 << 20,
            admin_api: tenant.as_str() == "careful",
            otlp_deltas: false,
            features: vec!["a", "b"],
            data_dir: "/data".to_owned(),
            listen: ([127, 0, 0, 1], 9009).into(),
        }
    }

    async fn ship(&self) -> Result<Vec<String>, Error> {
        self.0.push("ship".to_owned());
        Ok(vec!["01J".to_owned()])
    }

    async fn compact(
        &self,
        tenant: Option<TenantId>,
        force: bool,
    ) -> Result<Vec<CompactionReport>, Error> {
        self.0.push(format!("compact {tenant:?} {force}"));
        let ids = |id: &str| vec![id.to_owned()];
        Ok(vec![CompactionReport {
            tenant: "a".to_owned(),
            replaced: ids("01A"),
            created: ids("01B"),
            quarantined: vec![("01C".to_owned(), "a \"reason\"".to_owned())],
            expired: ids("01D"),
        }])
    }

    async fn delete_series(
        &self,
        tenant: TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<String, Error> {
        self.0.push(format!("delete {selectors:?} of {tenant} in {range:?}"));
        Ok("01E".to_owned())
    }

    async fn clean_tombstones(&self, tenant: TenantId) -> Result<(), Error> {
        self.0.push(format!("clean up {tenant}"));
        Ok(())
    }

    async fn cluster(&self) -> Result<ClusterStatus, Error> {
        let (name, address) = ("varve-3".to_owned(), "a:1".to_owned());
        let nodes = vec![NodeStatus { node: 3, name, address, ..Default::default() }];
        Ok(ClusterStatus { version: 7, nodes, ..Default::default() })
    }

    async fn resources(&self) -> Result<varve_wire::v1::ClusterResources, Error> {
        Ok(Default::default())
    }

    async fn queries(
        &self,
        tenant: Option<TenantId>,
        minutes: u64,
    ) -> Result<varve_wire::v1::QueryActivity, Error> {
        let tenant = tenant.as_ref().map_or("all", TenantId::as_str);
        self.0.push(format!("queries of {tenant} for {minutes}"));
        Ok(Default::default())
    }

    async fn cancel_query(&self, tenant: Option<TenantId>, id: &str) -> Result<(), Error> {
        let tenant = tenant.as_ref().map_or("all", TenantId::as_str);
        self.0.push(format!("cancel {id} of {tenant}"));
        Ok(())
    }

    async fn drain(&self, node: u64, cancel: bool) -> Result<(), Error> {
        self.forget(node + u64::from(cancel)).await
    }

    async fn forget(&self, node: u64) -> Result<(), Error> {
        let missing = || Error::new(ErrorKind::NotFound, format!("there is no node {node}"));
        (node == 3).then_some(()).ok_or_else(missing)
    }

    async fn acknowledge_loss(&self, nodes: Vec<u64>, _: Option<TenantId>) -> Result<(), Error> {
        self.forget(nodes[0]).await
    }

    async fn set_replication_factor(&self, _: u64) -> Result<(), Error> {
        Ok(())
    }

    async fn past_deletions(&self, _: TenantId) -> Result<Arc<[varve_model::Deletion]>, Error> {
        Ok(Arc::default())
    }

    async fn unused_metrics(
        &self,
        _: TenantId,
        _: varve_service::UnusedMetricsQuery,
    ) -> Result<QueryResponse<varve_service::UnusedMetrics>, Error> {
        Ok(QueryResponse::default())
    }

    async fn sender_gaps(&self, _: Sender) -> Result<varve_wire::v1::SenderGaps, Error> {
        Ok(varve_wire::v1::SenderGaps::default())
    }

    async fn deletions(&self, tenant: TenantId) -> Result<Vec<DeletionReceipt>, Error> {
        Ok(vec![DeletionReceipt {
            id: "01E".to_owned(),
            selectors: vec![format!("{{tenant=\"{tenant}\"}}")],
            times: (1, 2),
            deleted_ms: 3,
            rewritten_ms: Some(4),
            erased_ms: None,
            unreadable: vec!["01F".to_owned()],
        }])
    }
}
