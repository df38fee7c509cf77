//! The lifecycle of a node, independent of its sockets, signals, clock, disk and bucket.
//!
//! ```text
//! Node ── open ──▶ OpenNode ── join ──▶ JoinedNode ── start ──▶ RunningNode ── stop
//! ```
//!
//! The binary and the simulation both run these steps. Each step is separate so that the caller can
//! start its listeners in between, and can cancel the steps that wait for other nodes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use prometheus::{PullingGauge, Registry};
use tokio::sync::watch;
use varve_alerting::AlertSink;
use varve_auth::AccessPolicy;
use varve_bucket::{Bucket, Catalog, FileCache};
use varve_cluster::{Address, Cluster, LateRoutes, LocalNetwork, Pool, Topology, serve_local};
use varve_config::{Config, Role};
use varve_disk::Disk;
use varve_ingester::Ingester;
use varve_runtime::{Clock, Opaque, Shutdown, ShutdownToken, watch_files};
use varve_service::{Querier, ServiceSlot, TenantRegistry, Tenants};
use varve_telemetry::ExportStatus;

use super::admin::ProcessAdmin;
use super::kept_limits::LimitsInEffect;
use super::roles::{self, ServiceSlots};
use super::{
    STAGE_CACHES, STAGE_LISTENERS, SharedDeps, cluster, credential_owners, diagnostics, final_ship,
    log_warning, suitability, tenants, warm_up,
};
use crate::cli::Failure;

/// The environment of a node.
pub struct NodeDeps {
    /// The gRPC address that is advertised to other nodes.
    pub address: Address,
    /// The listen address of the HTTP API.
    pub http_address: SocketAddr,
    /// The base URL of the HTTP API, used for links in alerts.
    pub url: String,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The disk for the cluster state, the ingester and the ruler state. Caches and temporary files
    /// always use the real file system.
    pub disk: Arc<dyn Disk>,
    /// The directory of the store-gateway's disk cache. With `None`, it caches only in memory.
    pub cache_dir: Option<PathBuf>,
    /// The connections to other nodes.
    pub pool: Arc<Pool>,
    /// The in-process network of `pool`.
    pub local_network: Arc<LocalNetwork>,
    /// The registry for the node's metrics.
    pub registry: Registry,
    /// The access rules of all listeners.
    pub access: AccessPolicy,
    /// A destination that receives all alerts in addition to the Alertmanagers.
    pub alert_observer: Option<Arc<dyn AlertSink>>,
    /// Returns the querier that evaluates rules, given the node's querier.
    pub rule_querier: fn(Arc<dyn Querier>) -> Arc<dyn Querier>,
}

/// A node that has not opened its bucket yet.
pub struct Node {
    pub(super) deps: NodeDeps,
    pub(super) slots: ServiceSlots,
    pub(super) admin: Arc<ProcessAdmin>,
    pub(super) tenants: Arc<TenantRegistry>,
    pub(super) tenants_slot: ServiceSlot<dyn Tenants>,
    limits: Arc<LimitsInEffect>,
}

impl Node {
    /// Creates a node.
    ///
    /// # Errors
    /// Fails if the limits cannot be loaded.
    pub fn new(config: Config, deps: NodeDeps) -> Result<Self, Failure> {
        let overrides = watch_files("limits", config.overrides_loader(log_warning))?;
        if let Some(users) = deps.access.authenticator() {
            users.export_metrics(&deps.registry)?;
            credential_owners::load(users, &config);
        }
        let slots = ServiceSlots::new(&config);
        let tenants = tenants::registry(&config, overrides.clone(), deps.access.clone());
        let limits = LimitsInEffect::follow(overrides);
        let overrides = limits.subscribe();
        let admin = Arc::new(ProcessAdmin {
            config,
            listen: deps.http_address,
            overrides,
            cluster: Opaque::new(OnceLock::new()),
            topology: Opaque::new(OnceLock::new()),
            pool: Arc::clone(&deps.pool),
            registry: deps.registry.clone(),
            access: deps.access.clone(),
            trace_export: ExportStatus::new(&deps.registry)?,
            past_deletions: super::past_deletions::PastDeletions::default(),
            ready: AtomicBool::new(false),
            catalog: Opaque::new(OnceLock::new()),
            compactor: Opaque::new(OnceLock::new()),
            distributor: Opaque::new(OnceLock::new()),
            querier: Opaque::new(OnceLock::new()),
            federation: Opaque::new(OnceLock::new()),
            ruler: Opaque::new(OnceLock::new()),
            ingester: Opaque::new(OnceLock::new()),
            gateway: Opaque::new(OnceLock::new()),
            tenant_manager: Opaque::new(OnceLock::new()),
            shutdown: Shutdown::new(),
        });

        Ok(Self { deps, slots, admin, tenants, tenants_slot: ServiceSlot::default(), limits })
    }

    /// Creates the directories of the node. Call this before opening a bucket in the data directory.
    ///
    /// # Errors
    /// Fails if a directory cannot be created.
    pub fn create_directories(&self) -> Result<(), Failure> {
        let config = &self.admin.config;
        self.deps.disk.create_dir_all(&config.data_dir).map_err(|e| {
            format!("failed to create data directory {}: {e}", config.data_dir.display())
        })?;
        if let Some(dir) = &self.deps.cache_dir
            && config.has(Role::StoreGateway)
        {
            // Detect missing permissions before the process joins the cluster.
            std::fs::create_dir_all(dir).map_err(|e| {
                format!("failed to create {} (store_gateway.cache.disk_dir): {e}", dir.display())
            })?;
        }
        Ok(())
    }

    /// Opens the catalog and the cluster table, and begins to join the cluster.
    ///
    /// # Errors
    /// Fails if the settings or the node's cluster state are invalid.
    pub async fn open(self, bucket: Bucket) -> Result<OpenNode, Failure> {
        let Self { deps, admin, tenants, .. } = &self;
        let (config, shutdown) = (&admin.config, &admin.shutdown);
        let writes = config.has(Role::Ingester) || config.has(Role::Compactor);
        varve_runtime::spawn(bucket.clone().watch(writes));
        let catalog = Arc::new(Catalog::open(
            bucket.clone(),
            Arc::clone(&deps.clock),
            config.catalog.clone(),
        )?);
        let known = Arc::clone(tenants);
        catalog.set_tenant_filter(move |tenant| known.exists(tenant));
        if config.has(Role::Querier) || config.has(Role::StoreGateway) {
            catalog.keep_leaves_in(config.catalog_dir());
        }
        let cached = Arc::clone(&catalog);
        deps.registry.register(Box::new(PullingGauge::new(
            "varve_catalog_leaf_cache_bytes",
            "Memory used by the cached catalog leaves, in bytes.",
            Box::new(move || cached.cache_memory() as f64),
        )?))?;
        varve_runtime::spawn(Catalog::clone(&catalog).watch_damage());
        let _ = admin.catalog.set(Arc::clone(&catalog));

        let cluster = cluster::open(config, deps, &bucket).await?;
        let _ = admin.cluster.set(cluster.clone());
        suitability::spawn_checks(&bucket, &cluster);
        let process = Arc::clone(admin);
        cluster.set_problems(move || process.problems());
        let token = shutdown.register(STAGE_CACHES, "cluster");
        varve_runtime::spawn(cluster::run_membership(cluster.clone(), token, shutdown.clone()));
        let local = Arc::clone(&deps.local_network);
        let node = OpenNode { routes: cluster.routes(), node: self, bucket, catalog, cluster };
        // Serve the same routes over the network and in memory, so that single-process and
        // distributed deployments share one code path.
        node.spawn_grpc_server("grpc-local", |routes, token| serve_local(local, routes, token));
        Ok(node)
    }
}

/// A node that is joining its cluster.
pub struct OpenNode {
    node: Node,
    bucket: Bucket,
    catalog: Arc<Catalog>,
    cluster: Cluster,
    routes: LateRoutes,
}

impl OpenNode {
    /// Spawns a server for the node's gRPC routes. If the server fails, the node shuts down.
    pub fn spawn_grpc_server<E: std::fmt::Display, F>(
        &self,
        name: &'static str,
        serve: impl FnOnce(LateRoutes, ShutdownToken) -> F,
    ) where
        F: Future<Output = Result<(), E>> + Send + 'static,
    {
        let shutdown = self.node.admin.shutdown.clone();
        let server = serve(self.routes.clone(), shutdown.register(STAGE_LISTENERS, name));
        varve_runtime::spawn(async move {
            if let Err(error) = server.await {
                tracing::error!(%error, name, "gRPC server failed");
                shutdown.fail(format!("{name} server failed: {error}"));
            }
        });
    }

    /// Waits until the node is a member of the cluster.
    ///
    /// # Errors
    /// Fails if the cluster refuses the node, or if the bucket is unsuitable for a new cluster.
    pub async fn join(self) -> Result<JoinedNode, Failure> {
        let topology = tokio::select! {
            joined = self.cluster.joined() => joined?,
            error = suitability::refuse_new_cluster(&self.bucket, &self.cluster) => {
                return Err(error.into());
            }
        };
        Ok(JoinedNode { open: self, topology })
    }
}

/// A member of the cluster whose roles have not started yet.
pub struct JoinedNode {
    open: OpenNode,
    topology: watch::Receiver<Arc<Topology>>,
}

impl JoinedNode {
    /// Starts the configured roles.
    ///
    /// # Errors
    /// Fails if a role cannot start.
    pub async fn start(self) -> Result<RunningNode, Failure> {
        let Self { open: OpenNode { node, bucket, catalog, cluster, routes }, topology } = self;
        let Node { deps, slots, admin, tenants, tenants_slot, limits } = node;
        let _ = admin.topology.set(topology.clone());
        cluster::export_metrics(&deps.registry, cluster.clone(), topology.clone())?;
        let shared = SharedDeps {
            url: deps.url,
            access: deps.access,
            config: admin.config.clone(),
            clock: deps.clock,
            disk: deps.disk,
            cache_dir: deps.cache_dir,
            registry: deps.registry,
            shutdown: admin.shutdown.clone(),
            cluster,
            topology,
            pool: deps.pool,
            bucket,
            catalog,
            overrides: admin.overrides.clone(),
            tenants,
            alert_observer: deps.alert_observer,
            rule_querier: deps.rule_querier,
        };
        credential_owners::spawn(&shared);
        let tenant_manager = tenants::manager(&shared, Arc::clone(&admin), limits)?;
        let _ = admin.tenant_manager.set(Arc::downgrade(&tenant_manager));
        // Deleted tenants must be known before the roles accept requests.
        let is_loaded = tenant_manager.load().await;
        let mut started = roles::start(&shared, &slots, &admin).await?;
        tenants::spawn(&shared, Arc::clone(&tenant_manager), is_loaded);
        tenant_manager.add_routes(&mut started.routes);
        started.routes.add_service(diagnostics::service(Arc::clone(&admin)));
        routes.complete(started.routes.routes());
        let _ = tenants_slot.set(tenant_manager);

        let (ingester, file_cache) = (started.ingester, started.file_cache);
        Ok(RunningNode { shared, slots, admin, ingester, file_cache })
    }
}

/// A node whose roles are running.
pub struct RunningNode {
    pub(super) shared: SharedDeps,
    slots: ServiceSlots,
    admin: Arc<ProcessAdmin>,
    ingester: Option<Ingester>,
    file_cache: Option<FileCache>,
}

impl RunningNode {
    /// Returns the services of the node's roles.
    pub fn services(&self) -> &ServiceSlots {
        &self.slots
    }

    /// Warms up the caches, and then marks the node as ready.
    pub async fn become_ready(&self) {
        let SharedDeps { config, catalog, .. } = &self.shared;
        if config.has(Role::Querier) || self.file_cache.is_some() {
            let max_wait = config.server.warm_up_timeout.0;
            warm_up::warm_up(Catalog::clone(catalog), self.file_cache.clone(), max_wait).await;
        }
        self.admin.ready.store(true, Ordering::Release);
    }

    /// Waits until a part of the node requests a shutdown, for example after a fatal error.
    pub async fn shutdown_requested(&self) {
        self.shared.shutdown.requested().await;
    }

    /// Shuts the node down in stages.
    ///
    /// # Errors
    /// Fails if the shutdown times out, if a fatal error has caused it, or if samples
    /// that have no other replica could not be shipped.
    pub async fn stop(self) -> Result<(), Failure> {
        let Self { shared, admin, ingester, .. } = self;
        let timeout = shared.config.server.shutdown_timeout.0;
        admin.ready.store(false, Ordering::Release);
        if let Some(cause) = shared.shutdown.failure() {
            shared.cluster.fail(cause).await;
        }
        if let Some(ingester) = &ingester {
            let is_clean = shared.shutdown.failure().is_none();
            ingester.plan_final_shipment(final_ship::plan(&shared.config, is_clean));
            // Transfer leadership while other nodes can still reach this one.
            ingester.abdicate().await;
        }
        let pending = shared.shutdown.run(timeout).await;
        if !pending.is_empty() {
            return Err(format!(
                "failed to stop within {timeout:?} (server.shutdown_timeout); still running: {}",
                pending.join(", ")
            )
            .into());
        }
        if let Some(cause) = shared.shutdown.failure() {
            return Err(cause.into());
        }
        if let Some(cause) = ingester.as_ref().and_then(Ingester::final_shipment_failure) {
            return Err(final_ship::error(&shared.config, cause).into());
        }
        if ingester.is_some_and(|ingester| ingester.has_stopped_empty()) {
            shared.cluster.stopped_empty().await;
        }
        shared.cluster.report_clean_stop().await;
        tracing::info!("stopped");
        Ok(())
    }
}
