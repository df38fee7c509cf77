//! The server lifecycle: bind the listeners, join the cluster, start the roles, serve requests, and
//! shut down in stages.
//!
//! ```text
//! stage 0  HTTP and gRPC stop accepting requests; in-flight requests finish
//! stage 1  ingesters seal (and ship, if configured); the compactor stops
//! stage 2  the file cache is flushed to disk; cluster reporting stops
//! ```

mod access;
mod admin;
mod alertmanagers;
mod backfill;
mod check;
mod cluster;
mod delete;
mod diagnostics;
mod ingesters;
mod limits;
mod listen;
mod memory;
mod pacer;
mod raw_expiry;
mod roles;
mod ruler;
mod store;
mod store_api;
mod suitability;
mod table_store;
mod tasks;
mod tenants;
mod warm_up;
mod write_retention;
mod zone;

use std::mem::ManuallyDrop;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use prometheus::{PullingGauge, Registry};
use tokio::sync::{oneshot, watch};
use varve_bucket::{Bucket, Catalog};
use varve_cluster::{Cluster, LocalNetwork, Pool, Topology, serve_local, serve_tcp};
use varve_config::{Config, Role};
use varve_disk::{Disk, RealDisk};
use varve_runtime::config::Settings;
use varve_runtime::{Clock, Opaque, Shutdown, SystemClock, init_tracing, watch_files};
use varve_service::{ServiceSlot, TenantRegistry, Tenants};
use varve_telemetry::{ExportSettings, ExportStatus, ProcessCollector, TraceExport};

use crate::cli::{Failure, RunFlags};
use access::{TlsEndpoints, authenticator};
use admin::ProcessAdmin;
pub(crate) use check::check_config;
pub(crate) use limits::retention;
use listen::Listeners;
pub(crate) use table_store::BucketTableStore;

/// The first shutdown stage: listeners.
const STAGE_LISTENERS: u8 = 0;
/// The second shutdown stage: the roles behind the listeners.
const STAGE_ROLES: u8 = 1;
/// The last shutdown stage: caches and cluster membership, which the roles depend on.
const STAGE_CACHES: u8 = 2;

/// Runs the configured roles until a signal or a fatal error stops them.
pub(crate) fn run(flags: &RunFlags) -> Result<(), Failure> {
    let Settings { value: mut config, warnings } = flags.load_config()?;
    init_tracing(&config.log.filter, config.log.format)?;
    warnings.iter().for_each(|warning| log_warning(warning));
    check::check_startup(&config)?;
    crate::failpoints::configure()?;
    // Abandoned work ends with the process. Dropping the runtime would wait for its threads without
    // a timeout, and would make them panic when they next use a timer.
    let runtime = ManuallyDrop::new(crate::allocator::runtime()?);
    if let Some(node) = &flags.zone_from_node
        && config.cluster.zone.is_empty()
    {
        config.cluster.zone = runtime.block_on(zone::of_node(&config, node))?;
    }
    runtime.block_on(serve(config, None))
}

fn log_warning(warning: &str) {
    tracing::warn!("{warning}");
}

/// The dependencies that all roles share.
struct SharedDeps {
    /// The base URL of the HTTP API, used for links in alerts.
    url: String,
    config: Config,
    clock: Arc<dyn Clock>,
    registry: Registry,
    shutdown: Shutdown,
    cluster: Cluster,
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    bucket: Bucket,
    catalog: Arc<Catalog>,
    overrides: watch::Receiver<Arc<varve_distributor::Overrides>>,
    tenants: Arc<TenantRegistry>,
}

/// A server that accepts requests.
pub(crate) struct ReadyServer {
    /// The address of the first HTTP listener.
    pub(crate) http_address: SocketAddr,
    /// The handle that stops the server.
    pub(crate) shutdown: Shutdown,
}

/// Runs the server until it has shut down. Notifies `on_ready` when the server becomes ready.
pub(crate) async fn serve(
    config: Config,
    on_ready: Option<oneshot::Sender<ReadyServer>>,
) -> Result<(), Failure> {
    let files = crate::files::limit();
    let connection_slots = crate::connections::ConnectionSlots::new(files);
    // Bind first, so that a port conflict is detected immediately.
    let listeners = Listeners::bind(&config).await?;

    let registry = Registry::new();
    registry.register(Box::new(ProcessCollector::for_self()))?;
    registry.register(Box::new(tasks::TaskMetrics::new()?))?;
    pacer::spawn(&registry)?;
    connection_slots.export_metrics(&registry)?;
    let trace_export = ExportStatus::new(&registry)?;
    let instance = listeners.address.to_string();
    let _traces = ExportSettings::from_environment()?
        .map(|settings| TraceExport::start(&settings, &instance, trace_export.clone()))
        .transpose()?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let shutdown = Shutdown::new();
    let local = Arc::new(LocalNetwork::new());
    let encryption = TlsEndpoints::new(&config)?;
    let pool = Pool::new(config.rpc.clone(), Arc::clone(&local));
    let pool = Arc::new(pool.encrypted(encryption.connector));

    let slots = roles::ServiceSlots::new(&config);
    let http_address = listeners.http_address()?;
    let _fixed_memory = memory::reserve_fixed_sizes(&config);
    let limits_config = config.clone();
    let overrides =
        watch_files("limits", move |files| limits_config.overrides(files, log_warning))?;
    let authenticator = authenticator(&config, &listeners)?;
    let admin = Arc::new(ProcessAdmin {
        config: config.clone(),
        listen: http_address,
        overrides: overrides.clone(),
        cluster: Opaque::new(OnceLock::new()),
        topology: Opaque::new(OnceLock::new()),
        pool: Arc::clone(&pool),
        registry: registry.clone(),
        trace_export,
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
        shutdown: shutdown.clone(),
    });
    let tenants = tenants::registry(&config, overrides.clone(), authenticator.clone());
    let tenants_slot = ServiceSlot::<dyn Tenants>::default();
    let requests = varve_service::RequestPool::new(config.server.max_inflight_request_bytes);
    let delivery = varve_api::Delivery::new(config.querier.timeout.0, &registry)?;
    let router = varve_api::router(varve_api::Services {
        writer: slots.writer.clone(),
        querier: slots.querier.clone(),
        rules: slots.rules.clone(),
        pushes: slots.pushes.clone(),
        senders: slots.senders.clone(),
        tenants: Arc::clone(&tenants_slot),
        tenant_registry: Arc::clone(&tenants),
        admin: Arc::clone(&admin) as Arc<dyn varve_service::Admin>,
        registry: registry.clone(),
        clock: Arc::clone(&clock),
        build: varve_api::BuildInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..varve_api::BuildInfo::default()
        },
        process: process_info()?,
        max_write_body: usize::try_from(config.server.max_write_body.0).unwrap_or(usize::MAX),
        requests: requests.clone(),
        delivery: delivery.clone(),
        tenant_header: config.server.tenant_header.clone(),
        tenant_from_basic_auth: config.server.tenant_from_basic_auth,
        authenticator,
        path_prefix: config.server.path_prefix.clone(),
        cors_origins: config.server.cors_origins.clone(),
        allowed_hosts: config.server.allowed_hosts.clone(),
        trusted_proxies: config.server.trusted_proxies.clone(),
    })?;
    let is_encrypted = encryption.http.is_some();
    for listener in listeners.http {
        let token = shutdown.register(STAGE_LISTENERS, "http");
        let (router, requests) = (router.clone(), requests.clone());
        let connections = (Arc::clone(&connection_slots.http), encryption.http.clone());
        tracing::info!(address = %listener.local_addr()?, "HTTP API is listening");
        let max_age = config.server.max_connection_age.0;
        varve_runtime::spawn(async move {
            varve_api::serve(listener, router, connections, requests, max_age, token.token()).await;
        });
    }

    RealDisk.create_dir_all(&config.data_dir).map_err(|e| {
        format!("failed to create data directory {}: {e}", config.data_dir.display())
    })?;
    if config.has(Role::StoreGateway) {
        // Detect missing permissions before the process joins the cluster.
        let dir = config.cache_dir();
        std::fs::create_dir_all(&dir).map_err(|e| {
            format!("failed to create {} (store_gateway.cache.disk_dir): {e}", dir.display())
        })?;
    }
    let mut bucket = Bucket::open(&config.bucket_url(), &config.bucket_client(), &registry)?;
    if let Some(path) = config.bucket.objstore_config_file.clone() {
        let (variables, client) = (config.variables.clone(), config.bucket.client.clone());
        bucket = bucket.reload_on_change(path, variables, client)?;
    }
    let writes = config.has(Role::Ingester) || config.has(Role::Compactor);
    varve_runtime::spawn(bucket.clone().watch(writes));
    let catalog =
        Arc::new(Catalog::open(bucket.clone(), Arc::clone(&clock), config.catalog.clone())?);
    let known = Arc::clone(&tenants);
    catalog.set_tenant_filter(move |tenant| known.exists(tenant));
    if config.has(Role::Querier) || config.has(Role::StoreGateway) {
        catalog.keep_leaves_in(config.catalog_dir());
    }
    let cached = Arc::clone(&catalog);
    registry.register(Box::new(PullingGauge::new(
        "varve_catalog_leaf_cache_bytes",
        "Memory used by the cached catalog leaves, in bytes.",
        Box::new(move || cached.cache_memory() as f64),
    )?))?;
    varve_runtime::spawn(Catalog::clone(&catalog).watch_damage());
    let _ = admin.catalog.set(Arc::clone(&catalog));

    let cluster = cluster::open(&config, listeners.address, &bucket, &pool, &clock).await?;
    let _ = admin.cluster.set(cluster.clone());
    suitability::spawn_checks(&bucket, &cluster);
    let process = Arc::clone(&admin);
    cluster.set_problems(move || process.problems());
    // Serve the same routes over TCP and in memory, so that single-process and distributed
    // deployments share one code path.
    let routes = cluster.routes();
    tracing::info!(address = %listeners.grpc.local_addr()?, "gRPC server is listening");
    for (name, tcp_listener) in [("grpc", Some(listeners.grpc)), ("grpc-local", None)] {
        let token = shutdown.register(STAGE_LISTENERS, name);
        let (routes, local, shutdown) = (routes.clone(), Arc::clone(&local), shutdown.clone());
        let connections = (Arc::clone(&connection_slots.grpc), encryption.grpc.clone());
        varve_runtime::spawn(async move {
            let result = match tcp_listener {
                Some(listener) => serve_tcp(listener, routes, connections, token).await,
                None => serve_local(local, routes, token).await,
            };
            if let Err(error) = result {
                tracing::error!(%error, name, "gRPC server failed");
                shutdown.fail(format!("{name} server failed: {error}"));
            }
        });
    }
    let token = shutdown.register(STAGE_CACHES, "cluster");
    varve_runtime::spawn(cluster::run_membership(cluster.clone(), token, shutdown.clone()));
    // Install the handlers before waiting: PID 1 in a container ignores signals that have no
    // handler.
    let mut signal = pin!(stop_signal()?);
    let topology = tokio::select! {
        joined = cluster.joined() => joined?,
        error = suitability::refuse_new_cluster(&bucket, &cluster) => return Err(error.into()),
        name = &mut signal => {
            tracing::info!(signal = name, "stopping before joining the cluster");
            return Ok(());
        }
    };
    let _ = admin.topology.set(topology.clone());
    cluster::export_metrics(&registry, cluster.clone(), topology.clone())?;

    let timeout = config.server.shutdown_timeout.0;
    let shared = SharedDeps {
        url: format!("{}://{http_address}", if is_encrypted { "https" } else { "http" }),
        config,
        clock,
        registry,
        shutdown,
        cluster,
        topology,
        pool,
        bucket,
        catalog,
        overrides,
        tenants,
    };
    let tenant_manager = tenants::manager(&shared, Arc::clone(&admin))?;
    let _ = admin.tenant_manager.set(Arc::downgrade(&tenant_manager));
    // Deleted tenants must be known before the roles accept requests.
    let is_loaded = tenant_manager.load().await;
    let mut started = roles::start(&shared, &slots, &admin).await?;
    tenants::spawn(&shared, Arc::clone(&tenant_manager), is_loaded);
    tenant_manager.add_routes(&mut started.routes);
    started.routes.add_service(diagnostics::service(Arc::clone(&admin)));
    routes.complete(started.routes.routes());
    let _ = tenants_slot.set(tenant_manager);
    let querier = slots.querier.and_then(|querier| querier.get().cloned());
    let rules = slots.rules.and_then(|rules| rules.get().cloned());
    if let Some((listener, roles)) = listeners.store_api.zip(querier.zip(rules)) {
        let connections = Arc::clone(&connection_slots.store_api);
        store_api::start(listener, roles, connections, (requests, delivery), &shared)?;
    }
    // The process can be stopped while it waits for the warm-up.
    let become_ready = async {
        if shared.config.has(Role::Querier) || started.file_cache.is_some() {
            let (catalog, max_wait) =
                (Catalog::clone(&shared.catalog), shared.config.server.warm_up_timeout.0);
            warm_up::warm_up(catalog, started.file_cache, max_wait).await;
        }
        admin.ready.store(true, Ordering::Release);
        tracing::info!(roles = ?shared.config.roles, bucket = shared.bucket.url(), files, "ready");
        if let Some(on_ready) = on_ready {
            let _ = on_ready.send(ReadyServer { http_address, shutdown: shared.shutdown.clone() });
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = become_ready => {}
        name = signal => tracing::info!(signal = name, "stopping"),
        () = shared.shutdown.requested() => tracing::info!("stopping after an internal shutdown request"),
    }
    admin.ready.store(false, Ordering::Release);
    if let Some(cause) = shared.shutdown.failure() {
        shared.cluster.fail(cause).await;
    }
    if let Some(ingester) = &started.ingester {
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
    if started.ingester.is_some_and(|ingester| ingester.has_stopped_empty()) {
        shared.cluster.stopped_empty().await;
    }
    shared.cluster.report_clean_stop().await;
    tracing::info!("stopped");
    Ok(())
}

fn process_info() -> Result<varve_api::ProcessInfo, Failure> {
    Ok(varve_api::ProcessInfo {
        working_dir: std::env::current_dir()?.to_string_lossy().into_owned(),
        host: host_name(),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
    })
}

/// Returns the host name, or an empty string if it is unknown.
fn host_name() -> String {
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// Installs signal handlers and returns a future that resolves on SIGTERM or SIGINT.
pub(crate) fn stop_signal() -> Result<impl Future<Output = &'static str>, Failure> {
    use tokio::signal::unix::{SignalKind, signal};
    let mut term = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = term.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    })
}
