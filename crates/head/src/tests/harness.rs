//! Test fixture: a partition on a simulated disk, with helpers to append and read samples.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use varve_block::EncodedSeries;
use varve_disk::{Crash, Disk, SimDisk};
use varve_model::{
    Counts, Exemplar, Histogram, Labels, Matcher, ResetHint, Span, TenantId, TimeRange, stale_nan,
};
use varve_runtime::ManualClock;
use varve_runtime::memory::{Lease, MemoryPool};
use varve_wal::{PartitionLog, SegmentLog, SegmentLogConfig};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

use super::faulty::{Fault, FaultyDisk};
use super::shared_log::ReplicaLog;
use crate::series::buffer::Value;
use crate::{AppendContext, AppendLimits, AppendOutcome, HeadConfig, Metrics, Partition, Result};

/// A window boundary well after the Unix epoch.
pub(super) const T0: i64 = 1_700_006_400_000;
pub(super) const MINUTE: i64 = 60_000;
pub(super) const HOUR: i64 = 60 * MINUTE;

/// A partition and its dependencies.
pub(super) struct Fixture {
    pub(super) disk: SimDisk,
    pub(super) fault: Fault,
    pub(super) clock: Arc<ManualClock>,
    pub(super) partition: Arc<Partition>,
    /// The replica's view of a shared log. If `None`, the partition uses a WAL on its own disk.
    pub(super) replica: Option<ReplicaLog>,
    pub(super) metrics: Metrics,
    pub(super) config: HeadConfig,
}

pub(super) fn dir() -> PathBuf {
    PathBuf::from("/data/head")
}

pub(super) fn tenant(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

pub(super) async fn open(
    disk: Arc<dyn Disk>,
    root: &str,
    clock: Arc<ManualClock>,
) -> Result<Arc<Partition>> {
    open_on(log(&disk, root)?, disk, (root, config()), clock, metrics()).await
}

async fn open_on(
    log: Arc<dyn PartitionLog>,
    disk: Arc<dyn Disk>,
    (root, config): (&str, HeadConfig),
    clock: Arc<ManualClock>,
    metrics: Metrics,
) -> Result<Arc<Partition>> {
    let dir = PathBuf::from(root).join("head");

    Partition::open(dir, disk, log, config, clock, metrics).await
}

pub(super) fn config() -> HeadConfig {
    HeadConfig { cluster_format: || varve_model::format::NEWEST, ..HeadConfig::default() }
}

fn log(disk: &Arc<dyn Disk>, root: &str) -> Result<Arc<dyn PartitionLog>> {
    let config = SegmentLogConfig { segment_bytes: 256 << 10, ..SegmentLogConfig::default() };
    let log = SegmentLog::open(Arc::clone(disk), &PathBuf::from(root).join("log"), config)?;
    Ok(log.partition(0))
}

fn metrics() -> Metrics {
    Metrics::new(&prometheus::Registry::new()).unwrap()
}

impl Fixture {
    pub(super) async fn new(seed: u64) -> Self {
        Self::with_config(seed, config()).await
    }

    pub(super) async fn with_config(seed: u64, config: HeadConfig) -> Self {
        Self::start(SimDisk::new(seed), Arc::new(ManualClock::new(T0)), None, config).await
    }

    /// Creates one of several replicas, with its own disk.
    pub(super) async fn replica(seed: u64, clock: &Arc<ManualClock>, log: ReplicaLog) -> Self {
        Self::start(SimDisk::new(seed), Arc::clone(clock), Some(log), config()).await
    }

    async fn start(
        disk: SimDisk,
        clock: Arc<ManualClock>,
        replica: Option<ReplicaLog>,
        config: HeadConfig,
    ) -> Self {
        let (fault, metrics) = (Fault::default(), metrics());
        let faulty: Arc<dyn Disk> =
            Arc::new(FaultyDisk { disk: disk.clone(), fault: fault.clone() });
        let log = match &replica {
            Some(log) => Arc::new(log.clone()),
            None => log(&faulty, "/data").unwrap(),
        };
        let partition =
            open_on(log, faulty, ("/data", config.clone()), Arc::clone(&clock), metrics.clone())
                .await;
        Self { disk, fault, clock, partition: partition.unwrap(), replica, metrics, config }
    }

    /// Simulates a crash and reopens the partition.
    pub(super) async fn crash(self, crash: Crash) -> Self {
        self.disk.crash(crash);
        self.reboot().await
    }

    /// Reopens the partition after the disk has crashed.
    pub(super) async fn reboot(self) -> Self {
        let Self { disk, clock, partition, replica, config, .. } = self;
        drop(partition);
        Self::start(disk.reboot(), clock, replica, config).await
    }

    pub(super) async fn append(&self, batch: WriteBatch) -> AppendOutcome {
        self.append_with(batch, 2 * HOUR).await
    }

    pub(super) async fn append_with(&self, batch: WriteBatch, out_of_order: i64) -> AppendOutcome {
        let limits =
            AppendLimits { out_of_order_window_ms: out_of_order, ..AppendLimits::default() };
        self.partition.append(batch.encode(), limits, AppendContext::default()).await.unwrap()
    }

    /// Returns all samples of a tenant by series and time, with their start timestamps.
    pub(super) fn all(&self, id: &TenantId) -> BTreeMap<String, BTreeMap<i64, (String, i64)>> {
        self.read(id, &[], TimeRange::ALL)
    }

    pub(super) fn read(
        &self,
        id: &TenantId,
        matchers: &[Matcher],
        range: TimeRange,
    ) -> BTreeMap<String, BTreeMap<i64, (String, i64)>> {
        let mut out = BTreeMap::new();
        for series in self.partition.select(id, matchers, range) {
            let (labels, samples) = decode(&series.unwrap(), range);
            if !samples.is_empty() {
                assert!(
                    out.insert(labels.clone(), samples).is_none(),
                    "{labels} was returned twice"
                );
            }
        }
        out
    }
}

pub(super) fn decode(
    series: &EncodedSeries,
    range: TimeRange,
) -> (String, BTreeMap<i64, (String, i64)>) {
    let (floats, histograms) = series.decode(range).unwrap();
    let mut samples = BTreeMap::new();
    for (i, time) in floats.times.iter().enumerate() {
        samples.insert(*time, (show(&Value::Float(floats.values[i])), floats.start(i)));
    }
    for (i, time) in histograms.times.iter().enumerate() {
        let value = Value::Histogram(Arc::clone(&histograms.values[i]));
        let previous = samples.insert(*time, (show(&value), histograms.start(i)));
        assert!(previous.is_none(), "a float and a histogram at {time}");
    }
    (series.labels.to_string(), samples)
}

/// Formats a value so that equal values produce equal strings.
pub(super) fn show(value: &Value) -> String {
    match value.clone().normalize() {
        Value::Float(v) => format!("{:#x}", v.to_bits()),
        Value::Histogram(h) => format!("{h:?}"),
    }
}

pub(super) fn series(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", "test")]).unwrap()
}

/// Builds a batch with one new series of float samples.
pub(super) fn floats(name: &str, samples: &[(i64, f64)]) -> WriteBatch {
    let mut one = BatchSeries::new(SeriesId::New(series(name)));
    for (time, value) in samples {
        one.floats.push(*time, *value, 0);
    }
    WriteBatch { tenant: tenant("t"), series: vec![one], metadata: Vec::new() }
}

/// Returns one of eight test values: floats, stale markers and several kinds of histogram.
pub(super) fn value(n: u8) -> Value {
    let histogram = |sum: f64, hint: ResetHint, counts: Counts| {
        Value::Histogram(Arc::new(Histogram {
            schema: 1,
            zero_threshold: 0.5,
            sum,
            reset_hint: hint,
            positive_spans: vec![Span { offset: 0, length: 2 }],
            negative_spans: Vec::new(),
            custom_bounds: Vec::new(),
            counts,
        }))
    };
    let int = |n| Counts::Int { count: 3 + n, zero: n, positive: vec![1, 2], negative: Vec::new() };
    match n % 8 {
        0 => Value::Float(1.0),
        1 => Value::Float(2.5),
        2 => Value::Float(-0.0),
        3 => Value::Float(stale_nan()),
        4 => histogram(7.0, ResetHint::Unknown, int(1)),
        5 => histogram(8.0, ResetHint::NotCounterReset, int(2)),
        6 => histogram(
            9.0,
            ResetHint::Gauge,
            Counts::Float { count: 3.5, zero: 0.0, positive: vec![1.5, 2.0], negative: Vec::new() },
        ),
        _ => histogram(stale_nan(), ResetHint::Unknown, int(0)),
    }
}

pub(super) fn push(series: &mut BatchSeries, time: i64, value: &Value, start: i64) {
    match value {
        Value::Float(v) => series.floats.push(time, *v, start),
        Value::Histogram(h) => series.histograms.push(time, Arc::clone(h), start),
    }
}

pub(super) fn exemplar(time: i64, id: &str) -> Exemplar {
    let labels = Labels::from_pairs([("trace_id", id)]).unwrap();
    Exemplar { labels, value: 0.5, timestamp: time }
}

/// Returns a lease that can grow without a limit.
pub(super) fn unlimited() -> Lease {
    MemoryPool::new(u64::MAX).lease()
}
