//! The clock, storage and Alertmanager of the simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::time::Instant;
use varve_alerting::{AlertSink, OutgoingAlert};
use varve_model::{
    Error, ErrorKind, Labels, METRIC_NAME, Matcher, Metadata, TenantId, TimeRange, is_stale,
};
use varve_promql::explain::PlanNode;
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{InstantSample, QueryValue, ReadEstimate, Value};
use varve_runtime::Clock;
use varve_service::{
    Admission, Batches, BlockSummary, Cardinality, CardinalityQuery, ClusterOptions, InstantQuery,
    LabelNamesCardinality, LabelValuesCardinality, MetadataQuery, Querier, QueryLimits,
    QueryResponse, RangeQuery, ReadLimits, SamplesQuery, SeriesExemplars, SeriesQuery,
    SeriesStream, StorageUsage, UsageQuery, WriteResult, Writer,
};
use varve_wire::remote_write::{Fingerprints, RawRequest};

/// The time at which each simulation starts, in milliseconds since the epoch.
pub(super) const START_MS: i64 = 1_800_000_000_000;

/// A clock that follows Tokio's paused time.
#[derive(Clone, Copy)]
pub(super) struct SimClock(pub(super) Instant);

impl Clock for SimClock {
    fn now_ms(&self) -> i64 {
        START_MS + self.0.elapsed().as_millis() as i64
    }

    fn monotonic(&self) -> std::time::Instant {
        Instant::now().into_std()
    }
}

/// A record of the alerts that were sent, each with the time of sending.
pub(super) struct Alertmanager {
    pub(super) clock: SimClock,
    pub(super) received: Mutex<Vec<(i64, OutgoingAlert)>>,
}

impl AlertSink for Alertmanager {
    fn send(&self, _: &str, alerts: Vec<OutgoingAlert>) {
        self.received.lock().extend(alerts.into_iter().map(|alert| (self.clock.now_ms(), alert)));
    }

    fn labels_tenants(&self) -> bool {
        false
    }
}

impl Alertmanager {
    /// Returns the number of times that an alert began to fire, and whether it fires now. An alert
    /// ends when it is resolved or expires.
    pub(super) fn history(&self, name: &str) -> (usize, bool) {
        let (mut periods, mut ends_ms) = (0, 0);
        for (at, alert) in self.received.lock().iter() {
            if alert.labels.get("alertname") == name {
                periods += usize::from(ends_ms <= *at && alert.ends_ms > *at);
                ends_ms = alert.ends_ms;
            }
        }
        (periods, ends_ms > self.clock.now_ms())
    }
}

/// The samples that all rulers share.
#[derive(Default)]
pub(super) struct Data {
    /// The time up to which the metric `broken` has samples. All other metrics have none.
    pub(super) broken_until_ms: i64,
    /// The period in which `broken` has no samples.
    pub(super) broken_gap: Range<i64>,
    /// The written samples by timestamp, as if all were of the series `copy`. `None` is a stale marker.
    pub(super) recorded: BTreeMap<i64, Option<f64>>,
    /// The number of the next reads of `copy` that fail.
    pub(super) failing_reads: usize,
    /// The expression and time of each successful rule query.
    pub(super) queries: BTreeSet<(String, i64)>,
    /// The durations of the next queries, in reverse order.
    pub(super) stall_seconds: Vec<u64>,
    /// The query timeout that the limits report.
    pub(super) timeout: Option<Duration>,
    /// The budget from which each result reserves one byte.
    pub(super) budget: Option<Arc<dyn MemoryBudget>>,
}

impl Data {
    /// Returns the labels of the result of `expr`, if it has a result.
    fn evaluate(&mut self, expr: &str, time_ms: i64) -> Result<Option<Labels>, Error> {
        let Some(range) = expr.strip_prefix(r#"last_over_time({__name__=~"copy"}["#) else {
            let has_sample = time_ms <= self.broken_until_ms && !self.broken_gap.contains(&time_ms);
            return Ok((expr.starts_with("broken") && has_sample).then(Labels::empty));
        };
        if self.failing_reads > 0 {
            self.failing_reads -= 1;
            return Err(Error::new(ErrorKind::Unavailable, "the partition has no leader"));
        }
        let range_ms: i64 = range.trim_end_matches("ms])").parse().unwrap();
        let mut samples = self.recorded.range(time_ms - range_ms + 1..=time_ms);
        let has_sample = samples.any(|(_, value)| value.is_some());
        Ok(has_sample.then(|| Labels::from_pairs([(METRIC_NAME, "copy")]).unwrap()))
    }
}

/// One ruler's access to the samples.
pub(super) struct FakeStorage {
    pub(super) data: Arc<Mutex<Data>>,
    pub(super) is_reachable: Box<dyn Fn() -> bool + Send + Sync>,
}

type Response<T> = Result<QueryResponse<T>, Error>;

/// Implements [`Querier`] for [`FakeStorage`]. The `unsupported` methods return an error.
macro_rules! querier {
    (supported { $($item:tt)* } unsupported { $($name:ident($($arg:ty),*) -> $result:ty;)* }) => {
        #[async_trait]
        impl Querier for FakeStorage {
            $($item)*
            $(async fn $name(&self, $(_: $arg),*) -> $result {
                Err(Error::invalid("rule evaluation does not use this request"))
            })*
        }
    };
}

querier! {
    supported {
        async fn instant(&self, _: TenantId, query: InstantQuery) -> Response<QueryValue> {
            let (text, time_ms) = (query.query.text, query.time);
            let stall = self.data.lock().stall_seconds.pop();
            let seconds = stall.unwrap_or(if text.contains("slow") { 5 } else { 0 });
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let deadline = Instant::now() + Duration::from_secs(180);
            while !(self.is_reachable)() {
                if Instant::now() >= deadline {
                    return Err(Error::new(ErrorKind::Unavailable, "no ingester has responded"));
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            let mut data = self.data.lock();
            let sample = |labels| InstantSample { labels, time_ms, value: Value::Float(1.0) };
            let samples = data.evaluate(&text, time_ms)?.map(sample).into_iter().collect();
            data.queries.insert((text, time_ms));
            let reservation =
                data.budget.as_ref().map(|b| Arc::new(Reservation::new(b, 1).unwrap()));
            Ok(QueryResponse { reservation, ..QueryResponse::from(QueryValue::Vector(samples)) })
        }

        fn query_limits(&self, _: &TenantId) -> QueryLimits {
            let duration = self.data.lock().timeout.unwrap_or(Duration::MAX);
            QueryLimits { duration, ..QueryLimits::default() }
        }

        fn read_limits(&self) -> ReadLimits {
            ReadLimits { max_samples: 0, frame_bytes: 0 }
        }
    }
    unsupported {
        range(TenantId, RangeQuery) -> Response<QueryValue>;
        explain(TenantId, RangeQuery) -> Response<PlanNode>;
        cost(TenantId, RangeQuery) -> Response<ReadEstimate>;
        read(TenantId, SamplesQuery) -> Result<SeriesStream, Error>;
        exemplars(TenantId, Vec<Vec<Matcher>>, TimeRange, ClusterOptions)
            -> Response<Vec<SeriesExemplars>>;
        series(TenantId, SeriesQuery) -> Response<Batches<Labels>>;
        labels(TenantId, SeriesQuery) -> Response<Batches<String>>;
        label_values(TenantId, String, SeriesQuery) -> Response<Batches<String>>;
        blocks(TenantId) -> Response<Vec<BlockSummary>>;
        cardinality(TenantId, usize) -> Response<Cardinality>;
        label_names_cardinality(TenantId, CardinalityQuery) -> Response<LabelNamesCardinality>;
        label_values_cardinality(TenantId, Vec<String>, CardinalityQuery)
            -> Response<LabelValuesCardinality>;
        active_series(TenantId, Vec<Matcher>, TimeRange) -> Response<Batches<Labels>>;
        usage(TenantId, UsageQuery) -> Response<StorageUsage>;
        metadata(TenantId, MetadataQuery) -> Response<BTreeMap<String, Vec<Metadata>>>;
    }
}

#[async_trait]
impl Writer for FakeStorage {
    fn admit(&self, _: &TenantId) -> Admission {
        Admission::default()
    }

    async fn write(&self, tenant: TenantId, request: RawRequest) -> WriteResult {
        let recorded = &mut self.data.lock().recorded;
        let written = request.walk(&Fingerprints::new([0; 16]).tenant(&tenant), |_, series, _| {
            for sample in series.iter().flat_map(|series| series.floats.iter()) {
                let value = Some(sample.value).filter(|value| !is_stale(*value));
                recorded.entry(sample.time).or_insert(value);
            }
            Ok(())
        });
        written.unwrap();
        WriteResult::default()
    }
}
