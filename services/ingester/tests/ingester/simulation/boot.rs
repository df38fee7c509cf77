//! One boot of the simulated ingester: start, verify the recovered data, then run random operations
//! until the disk crashes or the operations run out.

use std::future::Future;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures::future::join_all;
use prometheus::Registry;
use rand::RngExt;
use tokio::sync::{mpsc, watch};
use tonic::{Request, Status};
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Metrics};
use varve_ingester::{Config, Deps, Ingester, StartedIngester, start};
use varve_model::{Counts, Histogram, Labels, ResetHint, Span, WINDOW_MS};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::{Clock, Shutdown};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1;
use varve_wire::v1::ingest_server::Ingest;

use super::model::{SendOutcome, Value};
use super::read::read;
use super::world::{OPENING, PARTITIONS, RUNNING, World};
use crate::common::{here, no_network, topology};

/// Number of series per tenant and partition.
const SERIES: u32 = 6;
/// Interval between possible sample timestamps, in milliseconds.
const STEP_MS: i64 = 10 * 60_000;
/// An interval long enough to disable periodic work.
const NEVER: HumanDuration = HumanDuration(Duration::from_secs(1_000_000_000));

/// A running ingester.
struct RunningIngester {
    ingester: Ingester,
    catalog: Arc<Catalog>,
    _shutdown: Shutdown,
}

/// A series number, whether the series is sent by reference, and its samples.
type SentSeries = (u32, bool, Vec<(i64, Value)>);

/// An append request and the series it contains.
struct SentBatch {
    request: v1::AppendRequest,
    tenant: usize,
    partition: u32,
    series: Vec<SentSeries>,
}

fn config(disk_high_watermark: f64) -> Config {
    Config {
        seal_interval: NEVER,
        ship_check_interval: NEVER,
        shipped_retention: HumanDuration::from_secs(60),
        wal_segment_size: ByteSize(32 << 10),
        disk_high_watermark,
        wal_stepped: true,
        ..Config::default()
    }
}

impl World {
    /// Runs one boot. An error describes a violated invariant.
    pub(crate) async fn run_boot(&mut self) -> Result<(), String> {
        self.phase.set(OPENING);
        let live = match self.start().await {
            Ok(live) => live,
            Err(error) => {
                return self.tolerate(&error).map_err(|e| format!("failed to start: {e}"));
            }
        };
        if let Err(error) = self.check(&live, true).await {
            return self.tolerate(&error);
        }
        self.phase.set(RUNNING);
        if let Err(error) = self.open_all(&live).await {
            return self.tolerate(&error);
        }
        self.events.count("boots that served requests");
        for _ in 0..self.random.random_range(0..16) {
            if self.disk.has_crashed() {
                break;
            }
            let done = match self.random.random_range(0..100) {
                0..50 => {
                    self.append(&live).await;
                    Ok(())
                }
                50..64 => self.seal(&live).await,
                64..78 => self.ship(&live).await,
                78..84 => self.collect(&live).await,
                84..95 => {
                    self.wait();
                    Ok(())
                }
                _ => self.check(&live, false).await,
            };
            if let Err(error) = done {
                self.tolerate(&error)?;
            }
        }
        Ok(())
    }

    /// Accepts `error` if an injected disk fault explains it.
    fn tolerate(&self, error: &str) -> Result<(), String> {
        self.trace_event(|| error.to_owned());
        let failed = error.contains("simulated sync") && !error.contains("lost");
        if self.disk.has_crashed() || failed || (!self.healthy && error.starts_with("op ")) {
            return Ok(());
        }
        Err(error.to_owned())
    }

    async fn start(&mut self) -> Result<RunningIngester, String> {
        let bucket = BucketConfig {
            max_retries: 1,
            min_backoff: HumanDuration::from_millis(0),
            ..BucketConfig::default()
        };
        let metrics = Metrics::new(&Registry::new());
        let disk = Arc::new(self.disk.clone());
        let dir = Path::new("/bucket");
        let bucket = Bucket::in_dir(disk.clone(), dir, &bucket, metrics);
        let bucket = bucket.map_err(|e| format!("bucket: {e}"))?;
        let clock: Arc<dyn Clock> = self.clock.clone();
        let catalog = Catalog::open(bucket, clock.clone(), CatalogConfig::default());
        let catalog = Arc::new(catalog.map_err(|e| format!("catalog: {e}"))?);
        let shutdown = Shutdown::new();
        let deps = Deps {
            was_deleted: false,
            cluster: None,
            bucket_isolated: tokio::sync::watch::channel(false).1,
            data_dir: self.scratch.path().to_owned(),
            // The simulation has no network, so the earlier heads of its partitions must be local.
            topology: watch::channel(topology(&Vec::from_iter(0..10))).1,
            address: here(),
            pool: no_network(),
            catalog: Arc::clone(&catalog),
            clock,
            disk,
            registry: Registry::new(),
            shutdown: shutdown.register(1, "ingester"),
        };
        // In half of the boots, disable the reserve so that the disk can actually fill up.
        let mark = if self.random.random_bool(0.5) { 1.0 } else { 0.95 };
        let StartedIngester { ingester, .. } =
            start(config(mark), deps).await.map_err(|e| e.to_string())?;
        // The ingester would retry such a replica in real time. Here, the next boot does that.
        let mut problems = ingester.problems("the node").into_iter().map(|p| p.summary);
        if let Some(problem) = problems.find(|problem| problem.contains("cannot be opened")) {
            return Err(problem);
        }
        Ok(RunningIngester { ingester, catalog, _shutdown: shutdown })
    }

    /// Reads all data and checks it against the model.
    async fn check(&mut self, live: &RunningIngester, restarted: bool) -> Result<(), String> {
        let snapshot =
            read(&live.ingester, &live.catalog, &self.tenants, &mut self.block_cache).await?;
        self.trace_event(|| {
            format!("{} samples, versions {:?}", snapshot.samples.len(), snapshot.versions)
        });
        self.trace_event(|| format!("{:?} {:?}", snapshot.samples, snapshot.blocks));
        self.events.count("checks");
        for (tenant, before) in &self.versions {
            let now = snapshot.versions.get(tenant).copied().unwrap_or(0);
            if now < *before {
                return Err(format!(
                    "catalog version of tenant {tenant} went back from {before} to {now}"
                ));
            }
        }
        if let Some(lost) = self.blocks.difference(&snapshot.blocks).next() {
            return Err(format!("block {lost} was shipped but is not in the catalog"));
        }
        self.model.check(&snapshot.samples, restarted)?;
        self.versions = snapshot.versions;
        self.blocks = snapshot.blocks;
        Ok(())
    }

    /// Opens all partitions by sending each an empty append. A later append could not open its
    /// partition if it arrived while the simulation has paused blocking work.
    async fn open_all(&self, live: &RunningIngester) -> Result<(), String> {
        for partition in PARTITIONS {
            let batch = WriteBatch::new(self.tenants[0].clone()).encode();
            let request = v1::AppendRequest { partition, batch, ..Default::default() };
            let opened = live.ingester.append(Request::new(request)).await;
            opened.map_err(|status| format!("op open: {}", status.message()))?;
        }
        Ok(())
    }

    async fn append(&mut self, live: &RunningIngester) {
        let count = if self.random.random_bool(0.5) { 1 } else { self.random.random_range(2..5) };
        let sent: Vec<SentBatch> = (0..count).map(|n| self.batch(n, count)).collect();
        self.trace_event(|| format!("append {count}"));
        let results = sent.iter().map(|s| live.ingester.append(Request::new(s.request.clone())));
        let results = join_all(results).await;
        for (sent, response) in sent.into_iter().zip(results) {
            self.events.count("appends");
            self.record_response(sent, response.map(tonic::Response::into_inner));
        }
    }

    /// Builds batch `index` of `total` concurrent ones. Concurrent batches have disjoint series.
    fn batch(&mut self, index: u32, total: u32) -> SentBatch {
        let tenant = self.random.random_range(0..self.tenants.len());
        let partition = PARTITIONS[self.random.random_range(0..PARTITIONS.len())];
        let mut batch = WriteBatch::new(self.tenants[tenant].clone());
        let mut series = Vec::new();
        for number in (0..SERIES).filter(|number| number % total == index) {
            if self.random.random_bool(0.4) {
                continue;
            }
            let known = self.references.get(&(tenant, partition, number)).copied();
            let known = known.filter(|_| self.random.random_bool(0.7));
            let id =
                known.map_or_else(|| SeriesId::New(labels(partition, number)), SeriesId::Known);
            let mut one = BatchSeries::new(id);
            let samples = self.samples(number);
            for (time, value) in &samples {
                match value {
                    Value::Float(bits) => one.floats.push(*time, f64::from_bits(*bits), 0),
                    Value::Histogram(bits) => one.histograms.push(*time, histogram(*bits), 0),
                }
            }
            batch.series.push(one);
            series.push((number, known.is_some(), samples));
        }
        let request = v1::AppendRequest {
            partition,
            batch: batch.encode(),
            out_of_order_window_ms: WINDOW_MS,
            ..Default::default()
        };
        SentBatch { request, tenant, partition, series }
    }

    /// Generates samples. Most are new and in order; some are late, repeated or conflicting.
    fn samples(&mut self, series: u32) -> Vec<(i64, Value)> {
        let now = self.clock.now_ms() / STEP_MS;
        let count = self.random.random_range(1..5);
        let back = if self.random.random_bool(0.3) { self.random.random_range(0..14) } else { 0 };
        let other = self.random.random_bool(0.1);
        let slots = if other { 0..1 } else { 0..count };
        let value = |slot: i64| {
            let plain = (slot * 7 + i64::from(series)) as f64;
            let bits = if other { plain + 0.5 } else { plain }.to_bits();
            if series % 3 == 2 { Value::Histogram(bits) } else { Value::Float(bits) }
        };
        slots.map(|n| now - back - count + 1 + n).map(|s| (s * STEP_MS, value(s))).collect()
    }

    /// Records in the model which samples a response acknowledges.
    fn record_response(&mut self, sent: SentBatch, response: Result<v1::AppendResponse, Status>) {
        self.trace_event(|| format!("{response:?}"));
        let SentBatch { tenant, partition, series, .. } = sent;
        let response = match response {
            Ok(response) if !response.unknown.is_empty() => {
                // Nothing in the batch was applied.
                self.references.retain(|(t, p, _), _| (*t, *p) != (tenant, partition));
                return;
            }
            Ok(response) => Some(response),
            Err(_) => {
                self.events.count("failed appends");
                None
            }
        };
        let given = response.iter().flat_map(|response| response.references.iter().copied());
        let new = series.iter().filter(|(_, known, _)| !known);
        for ((number, ..), reference) in new.zip(given) {
            self.references.insert((tenant, partition, *number), reference);
        }
        for (position, (number, _, samples)) in (0u32..).zip(series) {
            let refused = response.as_ref().map(|response| {
                let refusals = response.refusals.iter().filter(|r| r.series == position);
                refusals.map(|r| r.count as usize).sum::<usize>()
            });
            let outcome = match refused {
                Some(0) => SendOutcome::Acknowledged,
                Some(all) if all == samples.len() => continue,
                _ => SendOutcome::Unknown,
            };
            for (time, value) in samples {
                self.model.sent((tenant, partition, number, time), value, outcome);
            }
        }
    }

    async fn seal(&mut self, live: &RunningIngester) -> Result<(), String> {
        self.trace_event(|| "seal".to_owned());
        self.events.count("seals");
        let ingester = live.ingester.clone();
        self.interrupted(live, async move { ingester.seal_all().await }).await;
        Ok(())
    }

    async fn ship(&mut self, live: &RunningIngester) -> Result<(), String> {
        self.trace_event(|| "ship".to_owned());
        let ingester = live.ingester.clone();
        let work = async move { ingester.ship(Request::new(v1::ShipRequest::default())).await };
        let response = self.interrupted(live, work).await;
        let response = response.map_err(|e| format!("op ship: {e}"))?.into_inner();
        self.events.count("ships");
        for block in &response.blocks {
            self.events.count("blocks");
            self.blocks.insert(block.parse().map_err(|_| format!("invalid block ID {block}"))?);
        }
        Ok(())
    }

    async fn collect(&mut self, live: &RunningIngester) -> Result<(), String> {
        self.trace_event(|| "collect".to_owned());
        for tenant in self.tenants.clone() {
            let catalog = Arc::clone(&live.catalog);
            let work = async move { varve_bucket::catalog::gc::collect(&catalog, &tenant).await };
            let report = self.interrupted(live, work).await;
            let report = report.map_err(|e| format!("op collect: {e}"))?;
            self.trace_event(|| format!("{report:?}"));
            self.events.count("collections");
            if report.manifests > 0 {
                self.events.count("GC runs that deleted manifests");
            }
            if !report.orphans.is_empty() {
                self.events.count("GC runs that deleted orphans");
            }
        }
        Ok(())
    }

    /// Runs `work`. At random, pauses it just before another thread changes the disk, and runs a
    /// group of appends during the pause.
    async fn interrupted<T>(&mut self, live: &RunningIngester, work: impl Future<Output = T>) -> T {
        let (interrupt, mut interrupts) = mpsc::unbounded_channel();
        let here = std::thread::current().id();
        let after = if self.random.random_bool(0.4) { self.random.random_range(1..50) } else { 0 };
        let left = AtomicI64::new(after);
        let steps = self.steps.clone();
        let hook = move || {
            if std::thread::current().id() != here && left.fetch_sub(1, Ordering::Relaxed) == 1 {
                // Do not pause if the receiver is gone, because nothing would resume this thread.
                if interrupt.send(()).is_ok() {
                    steps.pause();
                }
            }
        };
        self.steps.use_threads(after > 0);
        self.disk.before_change(Some(Arc::new(hook)));
        let mut work = pin!(work);
        let done = loop {
            tokio::select! {
                biased;
                Some(()) = interrupts.recv() => {
                    self.events.count("interruptions");
                    self.append(live).await;
                    self.steps.resume();
                }
                done = &mut work => break done,
            }
        };
        self.disk.before_change(None);
        self.steps.use_threads(false);
        done
    }
}

fn labels(partition: u32, series: u32) -> Labels {
    Labels::from_pairs([
        ("__name__", format!("m{series}")),
        ("job", "sim".to_owned()),
        ("partition", partition.to_string()),
        ("series", series.to_string()),
    ])
    .unwrap()
}

fn histogram(bits: u64) -> Arc<Histogram> {
    let counts = Counts::Int { count: 5, zero: 2, positive: vec![1, 1], negative: Vec::new() };
    Arc::new(Histogram {
        schema: 1,
        zero_threshold: 0.5,
        sum: f64::from_bits(bits),
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts,
    })
}
