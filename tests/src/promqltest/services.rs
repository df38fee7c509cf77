//! A backend that runs the engine over an in-process ingester and store-gateway, using the
//! querier's read path. It clears the storage by switching to a new tenant.

use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tonic::service::Routes;
use varve_bucket::{Bucket, BucketConfig, CacheConfig, Catalog, CatalogConfig, FileCache};
use varve_cluster::{
    Address, LocalNetwork, MAX_MESSAGE, Pool, RpcConfig, Topology, serve_local, serve_tcp,
};
use varve_disk::RealDisk;
use varve_ingester::Ingester;
use varve_model::{Error, Series, TenantId};
use varve_promql::engine::{Cancel, Engine, Query};
use varve_promql::value::QueryOutput;
use varve_query::{QueryConfig, Reader};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, Connections, Shutdown, SystemClock};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::v1;
use varve_wire::v1::ingest_client::IngestClient;
use varve_wire::v1::store_server::StoreServer;

use super::{Backend, QueryResult};
use crate::process::wait_for;

/// An interval long enough to disable a periodic task, so that it runs only on request.
const NEVER: HumanDuration = HumanDuration::from_secs(365 * 24 * 3600);

/// The maximum time for a failed query's pending reads to release their memory.
const MEMORY_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// A backend that consists of an ingester, a store-gateway and a reader that queries both.
pub struct Services {
    runtime: Runtime,
    engine: Engine,
    reader: Reader,
    pool: Arc<Pool>,
    heads: Ingester,
    registry: Registry,
    shutdown: Shutdown,
    tenants: usize,
    /// Whether samples are shipped before they are queried.
    ship: bool,
    unshipped: bool,
    _dir: TempDir,
}

impl Services {
    /// Creates a backend that serves queries from the head.
    pub fn head() -> Self {
        Self::start(false, None)
    }

    /// Creates a backend that serves queries from shipped blocks, with no samples left in the head.
    pub fn blocks() -> Self {
        Self::start(true, None)
    }

    /// Creates a backend that reads the blocks of an existing bucket with [`Self::query`].
    pub fn on_bucket(url: &str) -> Self {
        Self::start(false, Some(url))
    }

    /// Runs a query of a tenant on the given engine.
    ///
    /// # Errors
    /// Returns the error of the query.
    pub fn query(
        &self,
        engine: &Engine,
        tenant: TenantId,
        query: &Query,
    ) -> Result<QueryOutput, Error> {
        let session = self.reader.session(tenant);
        self.runtime.block_on(engine.run(
            query,
            session.source(),
            session.budget(),
            Cancel::default(),
        ))
    }

    fn start(ship: bool, bucket_url: Option<&str>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("build a runtime");
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (registry, shutdown) = (Registry::new(), Shutdown::new());
        let in_memory = format!("memory://{}", dir.path().display());
        let (reader, pool, heads) = runtime.block_on(start_roles(
            &dir,
            bucket_url.unwrap_or(&in_memory),
            &registry,
            &shutdown,
        ));
        let engine = Engine::new(super::options());
        let (tenants, unshipped) = (0, false);
        Self {
            runtime,
            engine,
            reader,
            pool,
            heads,
            registry,
            shutdown,
            tenants,
            ship,
            unshipped,
            _dir: dir,
        }
    }

    /// Returns the number of series sent so far by the ingester and by the store-gateway.
    pub fn series_sent(&self) -> (u64, u64) {
        let counter = |name: &str| {
            let families = self.registry.gather();
            let family = families.iter().find(|f| f.name() == name);
            let family = family.unwrap_or_else(|| panic!("metric {name} is not registered"));
            family.get_metric().iter().map(|m| m.get_counter().get_value()).sum::<f64>() as u64
        };
        (
            counter("varve_ingester_series_sent_total"),
            counter("varve_store_gateway_series_sent_total"),
        )
    }

    fn tenant(&self) -> TenantId {
        TenantId::new(&format!("script-{}", self.tenants)).expect("valid tenant ID")
    }

    fn ingester(&self) -> IngestClient<varve_cluster::Channel> {
        // Creating a channel spawns a task, which requires a runtime context.
        let _guard = self.runtime.enter();
        let channel = self.pool.channel(&Address::Local).expect("create a channel");
        IngestClient::new(channel).max_encoding_message_size(MAX_MESSAGE)
    }
}

/// Starts the roles. Returns a reader, the connection pool and the ingester.
async fn start_roles(
    dir: &TempDir,
    bucket_url: &str,
    registry: &Registry,
    shutdown: &Shutdown,
) -> (Reader, Arc<Pool>, Ingester) {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let bucket =
        Bucket::open(bucket_url, &BucketConfig::default(), registry).expect("open the bucket");
    let catalog = Catalog::open(bucket.clone(), Arc::clone(&clock), CatalogConfig::default());
    let catalog = Arc::new(catalog.expect("open the catalog"));

    let local = Arc::new(LocalNetwork::new());
    let pool = Arc::new(Pool::new(RpcConfig::default(), Arc::clone(&local)));
    let deps = varve_ingester::Deps {
        was_deleted: false,
        cluster: None,
        bucket_isolated: tokio::sync::watch::channel(false).1,
        data_dir: dir.path().join("ingester"),
        topology: watch::channel(Arc::new(Topology::local(1))).1,
        address: Address::Local,
        pool: Arc::clone(&pool),
        catalog: Arc::clone(&catalog),
        clock,
        disk: Arc::new(RealDisk),
        registry: registry.clone(),
        shutdown: shutdown.register(1, "ingester"),
    };
    let config = varve_ingester::Config {
        seal_interval: NEVER,
        ship_check_interval: NEVER,
        shipped_retention: HumanDuration::from_secs(0),
        ..Default::default()
    };
    let ingester = varve_ingester::start(config, deps).await.expect("start an ingester");
    let heads = ingester.ingester.clone();
    let cache = FileCache::open(bucket, CacheConfig::default()).await.expect("open a cache");
    let gateway = varve_store_gateway::start(&Default::default(), cache, registry);
    let gateway = gateway.expect("start a store-gateway");

    // The in-process network supports only one listener, so the store-gateway uses a TCP socket.
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen on loopback");
    let address = listener.local_addr().expect("get the local address").to_string();
    let ingest = ingester.routes.add_service(ingester.store);
    let gateway = StoreServer::new(gateway).max_encoding_message_size(MAX_MESSAGE);
    let store = Routes::new(gateway);
    tokio::spawn(serve_local(local, ingest, shutdown.register(0, "ingest")));
    tokio::spawn(serve_tcp(
        listener,
        store,
        (Connections::new("store", 1000), None),
        shutdown.register(0, "store"),
    ));

    let gateway = address.parse().expect("parse the address");
    let topology = Arc::new(Topology::fixed([(Address::Local, vec![0])], [gateway]));
    let metrics = varve_query::Metrics::new(registry).expect("register metrics");
    let (config, reader_pool) = (QueryConfig::default(), Arc::clone(&pool));
    (Reader::new(config, watch::channel(topology).1, reader_pool, catalog, metrics), pool, heads)
}

impl Backend for Services {
    fn clear(&mut self) {
        self.tenants += 1;
    }

    fn load(&mut self, series: Vec<Series>) {
        let mut batch = WriteBatch::new(self.tenant());
        for s in series {
            let mut new = BatchSeries::new(SeriesId::New(s.labels));
            for (i, (time, v)) in s.floats.times.iter().zip(&s.floats.values).enumerate() {
                new.floats.push(*time, *v, s.floats.start(i));
            }
            for (i, (time, h)) in s.histograms.times.iter().zip(&s.histograms.values).enumerate() {
                new.histograms.push(*time, Arc::clone(h), s.histograms.start(i));
            }
            batch.series.push(new);
        }
        let request = v1::AppendRequest {
            partition: 0,
            batch: batch.encode(),
            max_series: 0,
            out_of_order_window_ms: 0,
            tenant: self.tenant().to_string(),
            ..Default::default()
        };
        let response = self.runtime.block_on(self.ingester().append(request));
        let response = response.expect("append").into_inner();
        assert!(response.refusals.is_empty(), "{:?}", response.refusals);
        self.unshipped = true;
    }

    fn evaluate(&mut self, query: &Query) -> Result<QueryResult, String> {
        if self.ship && std::mem::take(&mut self.unshipped) {
            let shipped = self.runtime.block_on(self.ingester().ship(v1::ShipRequest::default()));
            shipped.expect("ship");
            // Sealing releases the shipped samples from the head.
            self.runtime.block_on(self.heads.seal_all());
        }
        let result = self.query(&self.engine, self.tenant(), query);
        let result =
            result.map(|output| QueryResult::of(output, &query.text)).map_err(|e| e.to_string());
        // Reads that a failed query started may finish slightly later.
        let condition = format!("query {} has released its memory", query.text);
        wait_for(&condition, MEMORY_RELEASE_TIMEOUT, || {
            (self.reader.memory_used() == 0).then_some(())
        });
        result
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        self.runtime.block_on(self.shutdown.run(Duration::from_secs(10)));
    }
}
