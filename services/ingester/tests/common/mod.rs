//! Test fixture: an ingester on a simulated disk with a fault-injecting bucket, and helpers that
//! act as its distributor and querier.
#![allow(dead_code, reason = "each test binary uses only some helpers")]
#![allow(clippy::unwrap_used, reason = "tests may panic")]
#![allow(missing_docs, unreachable_pub, reason = "test-only module")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use object_store::memory::InMemory;
use prometheus::Registry;
use tokio::sync::watch;
use tonic::{Request, Status};
use varve_block::BlockEntry;
use varve_bucket::{Bucket, BucketConfig, Catalog, CatalogConfig, Metrics};
use varve_cluster::{Address, LocalNetwork, Pool, RpcConfig, Topology};
use varve_disk::{Crash, SimDisk};
use varve_ingester::{Config, Deps, Ingester, IngesterError, StartedIngester, start};
use varve_model::{FloatSamples, Labels, MatchOp, Matcher, TenantId, TimeRange, WINDOW_MS};
use varve_runtime::config::{ByteSize, HumanDuration};
use varve_runtime::{Clock, ManualClock, Shutdown};
use varve_store_rpc::frames::read_frame;
use varve_testkit::FaultyStore;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1::ingest_server::Ingest;
use varve_wire::v1::store_server::Store;
use varve_wire::{convert, v1};

/// The end of the window that the tests write to.
pub const WINDOW_END: i64 = 238_889 * WINDOW_MS;
/// A timestamp in the middle of that window.
pub const MID_WINDOW: i64 = WINDOW_END - WINDOW_MS / 2;

/// Samples by series name.
pub type Content = BTreeMap<String, Vec<(i64, f64)>>;

pub struct Node {
    pub config: Config,
    pub topology: watch::Sender<Arc<Topology>>,
    /// The network on which the ingester reaches [`Address::Local`].
    pub network: Arc<LocalNetwork>,
    pub disk: SimDisk,
    pub store: FaultyStore,
    pub catalog: Arc<Catalog>,
    pub clock: Arc<ManualClock>,
    pub scratch: tempfile::TempDir,
}

pub struct RunningIngester {
    pub ingester: Ingester,
    pub shutdown: Shutdown,
    pub registry: Registry,
    pub task: tokio::task::JoinHandle<Result<(), IngesterError>>,
}

/// Returns the address of the ingester under test.
pub fn here() -> Address {
    Address::Remote("here:1".to_owned())
}

/// Returns a topology that assigns the given partitions to the ingester under test, and the rest of
/// partitions 0 to 9 to another ingester.
pub fn topology(here: &[u32]) -> Arc<Topology> {
    let (with, without) = (0..10).partition(|p| here.contains(p));
    Arc::new(Topology::fixed([(self::here(), with), (there(), without)], []))
}

/// Returns a connection pool that cannot reach any node.
pub fn no_network() -> Arc<Pool> {
    Arc::new(Pool::new(RpcConfig::default(), Arc::new(LocalNetwork::new())))
}

/// Returns the address of the other ingester.
pub fn there() -> Address {
    Address::Remote("there:1".to_owned())
}

pub fn tenant() -> TenantId {
    TenantId::new("acme").unwrap()
}

impl Node {
    pub fn new(partitions: &[u32]) -> Self {
        let clock = Arc::new(ManualClock::new(MID_WINDOW));
        let store = FaultyStore::new(Arc::new(InMemory::new()));
        let bucket = BucketConfig {
            max_retries: 3,
            min_backoff: HumanDuration::from_millis(1),
            ..BucketConfig::default()
        };
        let metrics = Metrics::new(&Registry::new());
        let bucket = Bucket::from_store(Arc::new(store.clone()), &bucket, metrics);
        let shared: Arc<dyn Clock> = clock.clone();
        let catalog = Catalog::open(bucket, shared, CatalogConfig::default()).unwrap();
        Self {
            config: Config {
                // Disable periodic work, so that only the test triggers seals and shipping.
                seal_interval: HumanDuration(Duration::from_secs(86_400)),
                ship_check_interval: HumanDuration(Duration::from_secs(86_400)),
                wal_segment_size: ByteSize(256 << 10),
                ..Config::default()
            },
            topology: watch::Sender::new(topology(partitions)),
            network: Arc::new(LocalNetwork::new()),
            disk: SimDisk::new(1),
            store,
            catalog: Arc::new(catalog),
            clock,
            scratch: tempfile::tempdir().unwrap(),
        }
    }

    pub async fn start(&self) -> RunningIngester {
        self.try_start().await.unwrap()
    }

    #[expect(clippy::result_large_err, reason = "tests match on the error")]
    pub async fn try_start(&self) -> Result<RunningIngester, IngesterError> {
        let (shutdown, registry) = (Shutdown::new(), Registry::new());
        let deps = Deps {
            was_deleted: false,
            cluster: None,
            bucket_isolated: tokio::sync::watch::channel(false).1,
            data_dir: self.scratch.path().to_owned(),
            topology: self.topology.subscribe(),
            address: here(),
            pool: Arc::new(Pool::new(RpcConfig::default(), Arc::clone(&self.network))),
            catalog: Arc::clone(&self.catalog),
            clock: self.clock.clone(),
            disk: Arc::new(self.disk.clone()),
            registry: registry.clone(),
            shutdown: shutdown.register(1, "ingester"),
        };
        let StartedIngester { ingester, task, .. } = start(self.config.clone(), deps).await?;
        Ok(RunningIngester { ingester, shutdown, registry, task })
    }

    /// Publishes a new topology derived from the current one.
    pub fn change(&self, next: impl FnOnce(Topology) -> Topology) {
        self.topology.send_modify(|topology| *topology = Arc::new(next((**topology).clone())));
    }

    /// Simulates a power failure and restarts the ingester.
    pub async fn crash(&mut self, live: RunningIngester) -> RunningIngester {
        self.disk.crash(Crash::Power);
        live.shutdown.run(Duration::from_secs(60)).await;
        // The result of a crashed process does not matter.
        let _ = live.task.await;
        self.disk = self.disk.reboot();
        self.start().await
    }

    /// Returns the tenant's blocks in the catalog.
    pub async fn blocks(&self) -> Vec<BlockEntry> {
        self.catalog.refresh(&tenant()).await.unwrap().all_blocks().await.unwrap()
    }
}

impl RunningIngester {
    /// Shuts the ingester down gracefully.
    pub async fn stop(self) {
        assert_eq!(self.shutdown.run(Duration::from_secs(60)).await, Vec::<&str>::new());
        self.task.await.unwrap().unwrap();
    }

    /// Returns the value of a counter, summed over its labels.
    pub fn counter(&self, name: &str) -> f64 {
        let families = self.registry.gather();
        let family = families.iter().find(|family| family.name() == name).unwrap();
        family.get_metric().iter().map(|metric| metric.get_counter().get_value()).sum()
    }

    pub async fn append(&self, partition: u32, content: &Content) -> Result<u64, Status> {
        self.append_ha(partition, 0, content).await
    }

    /// Appends samples from the HA replica whose name has the hash `ha_server`.
    pub async fn append_ha(
        &self,
        partition: u32,
        ha_server: u64,
        content: &Content,
    ) -> Result<u64, Status> {
        let response = self.append_limited(partition, ha_server, 0, content).await?;
        assert_eq!(response.refusals, []);
        Ok(response.samples)
    }

    /// Appends samples with a series limit. An `ha_server` of 0 means that there is no HA pair.
    pub async fn append_limited(
        &self,
        partition: u32,
        ha_server: u64,
        max_series: u64,
        content: &Content,
    ) -> Result<v1::AppendResponse, Status> {
        let request = v1::AppendRequest { partition, max_series, ha_server, ..Default::default() };
        self.append_with(request, content).await
    }

    /// Appends samples with the partition, the limits and the HA replica of `request`.
    pub async fn append_with(
        &self,
        request: v1::AppendRequest,
        content: &Content,
    ) -> Result<v1::AppendResponse, Status> {
        let mut batch = WriteBatch::new(tenant());
        for (name, samples) in content {
            let labels =
                Labels::from_pairs([("__name__", name.as_str()), ("job", "test")]).unwrap();
            let mut series = BatchSeries::new(SeriesId::New(labels));
            for (time, value) in samples {
                series.floats.push(*time, *value, 0);
            }
            batch.series.push(series);
        }
        let request = v1::AppendRequest {
            batch: batch.encode(),
            out_of_order_window_ms: WINDOW_MS,
            tenant: tenant().to_string(),
            ..request
        };
        let response = self.ingester.append(Request::new(request)).await?.into_inner();
        if response.not_leader.is_some() {
            return Err(Status::aborted("not the leader"));
        }
        Ok(response)
    }

    pub async fn ship(&self) -> Result<Vec<String>, Status> {
        let response = self.ingester.ship(Request::new(v1::ShipRequest::default())).await?;
        Ok(response.into_inner().blocks)
    }

    /// Returns all of the tenant's samples that are still in the heads.
    pub async fn read(&self) -> Content {
        self.select(select_request()).await.unwrap().1
    }

    /// Runs a select and returns its `released_at` and the samples.
    pub async fn select(&self, request: v1::SelectRequest) -> Result<(u64, Content), Status> {
        let mut frames = Store::select(&self.ingester, Request::new(request)).await?.into_inner();
        let (mut released_at, mut content) = (None, Content::new());
        while let Some(frame) = frames.next().await {
            let part = read_frame(frame?).unwrap();
            released_at = released_at.max(Some(part.released_at));
            for series in part.batch.to_series() {
                let all = TimeRange::new(i64::MIN, i64::MAX);
                let (FloatSamples { times, values, .. }, _) = series.decode(all).unwrap();
                let name = series.labels.metric_name().to_owned();
                let samples = times.into_iter().zip(values).collect();
                assert_eq!(content.insert(name, samples), None, "a series was returned twice");
            }
        }
        Ok((released_at.unwrap(), content))
    }
}

pub fn matchers() -> Vec<v1::Matcher> {
    convert::matchers(&[Matcher::new(MatchOp::Equal, "job", "test").unwrap()])
}

pub fn scope() -> Option<v1::Scope> {
    Some(convert::scope(&tenant(), TimeRange::new(i64::MIN, i64::MAX)))
}

pub fn select_request() -> v1::SelectRequest {
    v1::SelectRequest { scope: scope(), matchers: matchers(), ..Default::default() }
}

/// Generates one series per number in `names`, each with `count` samples one second apart starting
/// at `from`.
pub fn content(names: std::ops::Range<u32>, from: i64, count: i64) -> Content {
    let samples = |n: u32| (0..count).map(move |i| (from + i * 1000, f64::from(n) + i as f64));
    names.map(|n| (format!("m{n:04}"), samples(n).collect())).collect()
}
