//! Measures append latency while a large head seals, cuts, releases shipped samples, and serves a
//! select of all series. Also measures the duration of a restart and the memory per series.
//!
//! `cargo bench -p varve-benches --bench head -- --series 1000000` fills one partition. It then
//! sends a small append every few milliseconds during each operation, and prints the latencies.
#![allow(clippy::print_stdout, clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use varve_disk::{Disk, RealDisk};
use varve_head::{AppendContext, AppendLimits, HeadConfig, Metrics, Partition};
use varve_model::{Labels, TenantId, TimeRange, WINDOW_MS};
use varve_runtime::{Clock, ManualClock};
use varve_wal::{SegmentLog, SegmentLogConfig};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

/// The allocator that the server uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const START_MS: i64 = 238_889 * WINDOW_MS;
const STEP_MS: i64 = 15_000;
/// Number of series per append when filling the head.
const FILL_BATCH_SERIES: u64 = 2000;
/// Number of series per measured append.
const PROBE_SERIES: u64 = 10;
const PROBE_INTERVAL: Duration = Duration::from_millis(2);

struct Fixture {
    partition: Arc<Partition>,
    clock: Arc<ManualClock>,
    series: u64,
    /// Number of scrapes appended so far.
    scrapes: i64,
}

#[tokio::main]
async fn main() {
    let mut arguments = std::env::args().skip_while(|a| a != "--series");
    let series = arguments.nth(1).map_or(100_000, |n| n.parse().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(dir.path(), series).await;
    let slowest = fixture.scrape(1).await.as_millis();
    println!("{series} series, {} bytes per series.", resident_bytes() / series);
    println!("The slowest append of new series took {slowest} ms.\n");
    println!("| Operation | Duration (ms) | Appends | p50 (ms) | p99 (ms) | Max (ms) |");
    println!("|---|---|---|---|---|---|");
    fixture.scrape(4).await;
    let (mut fixture, from_log) = fixture.restart(dir.path()).await;
    fixture.probe("idle", tokio::time::sleep(Duration::from_secs(3))).await;
    fixture.seal("first seal").await;
    for _ in 0..4 {
        fixture.scrape(4).await;
        fixture.seal("seal").await;
    }
    let (mut fixture, from_seal) = fixture.restart(dir.path()).await;
    fixture.scrape(4).await;
    let partition = Arc::clone(&fixture.partition);
    let end = partition.uncut().first().unwrap().window_end;
    fixture.probe("cut", async { partition.cut(end, true).await.unwrap().unwrap() }).await;
    let cut = partition.unfinished_cuts()[0];
    fixture
        .probe("reading the cut", async {
            let partition = Arc::clone(&partition);
            let read = move || partition.cut_series(&cut, &tenant()).unwrap().count();
            tokio::task::spawn_blocking(read).await.unwrap()
        })
        .await;
    let versions = BTreeMap::from([(tenant(), 1)]);
    partition.shipped(&cut, versions).await.unwrap();
    let before = resident_bytes();
    let read = fixture.probe("snapshot of all series", async {
        let partition = Arc::clone(&partition);
        let all = move || partition.select(&tenant(), &[], TimeRange::ALL);
        tokio::task::spawn_blocking(all).await.unwrap()
    });
    let read = read.await;
    let snapshot = resident_bytes().saturating_sub(before) / series;
    drop(read);
    fixture.clock.advance(Duration::from_secs(3600));
    fixture.seal("seal that releases all series").await;
    println!("\nA snapshot uses {snapshot} bytes per series.");
    println!("A restart takes {from_log:.2?} from the WAL and {from_seal:.2?} from sealed files.");
}

impl Fixture {
    async fn new(dir: &std::path::Path, series: u64) -> Self {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let log =
            SegmentLog::open(Arc::clone(&disk), &dir.join("log"), SegmentLogConfig::default());
        let clock = Arc::new(ManualClock::new(START_MS));
        let metrics = Metrics::new(&prometheus::Registry::new()).unwrap();
        let (log, head) = (log.unwrap().partition(0), HeadConfig::default());
        let clocks: Arc<dyn Clock> = clock.clone();
        let partition = Partition::open(dir.join("head"), disk, log, head, clocks, metrics);
        Self { partition: partition.await.unwrap(), clock, series, scrapes: 0 }
    }

    /// Closes and reopens the partition. Also returns the time that opening took.
    async fn restart(self, dir: &std::path::Path) -> (Self, Duration) {
        let Self { partition, series, scrapes, .. } = self;
        partition.close().await;
        drop(partition);
        let started = Instant::now();
        (Self { scrapes, ..Self::new(dir, series).await }, started.elapsed())
    }

    /// Appends `times` samples to every series. Returns the duration of the slowest append.
    async fn scrape(&mut self, times: u64) -> Duration {
        let mut slowest = Duration::ZERO;
        for _ in 0..times {
            let time = START_MS + 1 + self.scrapes * STEP_MS;
            for first in (1..=self.series).step_by(FILL_BATCH_SERIES as usize) {
                let references = first..=self.series.min(first + FILL_BATCH_SERIES - 1);
                let batch = batch(references, time, self.scrapes == 0);
                let (batch, started) = (batch.encode(), Instant::now());
                let outcome = self
                    .partition
                    .append(batch, AppendLimits::default(), AppendContext::default())
                    .await
                    .unwrap();
                slowest = slowest.max(started.elapsed());
                assert!(outcome.unknown.is_empty() && outcome.refusals.is_empty());
            }
            self.scrapes += 1;
        }
        slowest
    }

    async fn seal(&self, operation: &str) {
        let partition = Arc::clone(&self.partition);
        self.probe(operation, async move { partition.seal().await.unwrap() }).await;
    }

    /// Appends small batches while `work` runs, and prints their latencies as a table row.
    async fn probe<T>(&self, operation: &str, work: impl Future<Output = T>) -> T {
        let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
        let (partition, base) = (Arc::clone(&self.partition), START_MS + 1);
        let time = base + (self.scrapes - 1) * STEP_MS;
        let probe = tokio::spawn(async move {
            let mut latencies = Vec::new();
            let mut n = 0;
            while stopped.try_recv().is_err() {
                n += 1;
                let batch = batch(1..=PROBE_SERIES, time + n, false).encode();
                let started = Instant::now();
                partition
                    .append(batch, AppendLimits::default(), AppendContext::default())
                    .await
                    .unwrap();
                latencies.push(started.elapsed());
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
            latencies
        });
        tokio::time::sleep(Duration::from_millis(200)).await;
        let started = Instant::now();
        let output = work.await;
        let elapsed = started.elapsed();
        let _ = stop.send(());
        let mut latencies = probe.await.unwrap();
        latencies.sort_unstable();
        let ms = |d: Duration| d.as_secs_f64() * 1000.0;
        let quantile_ms = |q: f64| ms(latencies[((latencies.len() - 1) as f64 * q) as usize]);
        println!(
            "| {operation} | {:.0} | {} | {:.2} | {:.2} | {:.0} |",
            ms(elapsed),
            latencies.len(),
            quantile_ms(0.5),
            quantile_ms(0.99),
            quantile_ms(1.0)
        );
        output
    }
}

fn tenant() -> TenantId {
    TenantId::new("bench").unwrap()
}

/// Builds a batch with one sample per series. The head assigns references starting at 1.
fn batch(references: impl Iterator<Item = u64>, time: i64, new: bool) -> WriteBatch {
    let mut batch = WriteBatch::new(tenant());
    for reference in references {
        let id = if new { SeriesId::New(labels(reference)) } else { SeriesId::Known(reference) };
        let mut series = BatchSeries::new(id);
        series.floats.push(time, (reference as i64 ^ time) as f64, 0);
        batch.series.push(series);
    }
    batch
}

/// Returns the labels of a series. Each group of 100 series belongs to one Kubernetes pod.
fn labels(reference: u64) -> Labels {
    let pod = reference / 100;
    let labels = [
        ("__name__", format!("metric_{}", reference % 100)),
        ("app", format!("app-{}", pod % 30)),
        ("cluster", "cluster-1".to_owned()),
        ("container", "main".to_owned()),
        ("endpoint", "http".to_owned()),
        ("instance", format!("10.0.{}.{}:8080", pod / 256, pod % 256)),
        ("job", "kubernetes-pods".to_owned()),
        ("namespace", format!("namespace-{}", pod % 8)),
        ("node", format!("node-{}", pod % 200)),
        ("pod", format!("app-{}-{:x}", pod % 30, pod.wrapping_mul(0x9e37_79b9))),
        ("service", format!("app-{}", pod % 30)),
    ];
    Labels::from_pairs(labels).unwrap()
}

/// Returns the resident memory of this process in bytes.
fn resident_bytes() -> u64 {
    varve_runtime::os::resident_memory().unwrap_or(0)
}
