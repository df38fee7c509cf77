//! Running roles: bind, join the cluster, build from the bottom up, serve, and stop in order.
//!
//! ```text
//! stage 0  HTTP and gRPC stop taking requests, those in flight finish
//! stage 1  ingesters seal (and ship, when told to); compactor and limits end
//! stage 2  the file cache is written to disk; the cluster is told no more
//! ```

mod access;
mod admin;
mod check;
mod cluster;
mod delete;
mod limits;
mod listen;
mod roles;
mod store;
mod store_api;
mod table_store;

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use prometheus::Registry;
use tokio::sync::watch;
use varve_bucket::{Bucket, Catalog};
use varve_cluster::{Cluster, LocalNetwork, Pool, Topology, serve_local, serve_tcp};
use varve_disk::{Disk, RealDisk};
use varve_runtime::{
    Clock, Shutdown, SystemClock, configure_failpoints_from_env, follow_files, init_tracing,
};

use crate::cli::{Failure, RunFlags};
use crate::config::{Config, Role};
use access::{Encryption, callers};
use admin::ProcessAdmin;
pub(crate) use check::check_files;
use listen::Listeners;

/// Listeners stop first.
const STAGE_LISTENERS: u8 = 0;
/// Then what they fed.
const STAGE_ROLES: u8 = 1;
/// Then what roles stand on.
const STAGE_CACHES: u8 = 2;

/// Runs the configured roles until a signal, or a fatal error, stops them.
pub(crate) fn run(flags: &RunFlags) -> Result<(), Failure> {
    let config = flags.config()?;
    init_tracing(&config.log.filter, config.log.format)?;
    configure_failpoints_from_env()?;
    crate::allocator::runtime()?.block_on(serve(config))
}

/// What every role is built from.
struct Base {
    /// Where people find the HTTP API, as links in alerts have it.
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
}

async fn serve(config: Config) -> Result<(), Failure> {
    varve_bucket::choose_tls();
    let files = crate::files::raise_limit();
    let (http_connections, grpc_connections) = crate::files::connections(files);
    // Bind before anything else: a port in use is found at once.
    let listeners = Listeners::bind(&config).await?;

    tokio::spawn(crate::allocator::rounds());
    let registry = Registry::new();
    registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock);
    let shutdown = Shutdown::new();
    let local = Arc::new(LocalNetwork::new());
    let encryption = Encryption::new(&config)?;
    let pool = Pool::new(config.rpc.clone(), Arc::clone(&local));
    let pool = Arc::new(pool.encrypted(encryption.connector));

    let behind = roles::Behind::new(&config);
    let http_address = listeners.http_address()?;
    let of = config.clone();
    let overrides = follow_files("limits", move |files| of.overrides(files))?;
    let callers = callers(&config, &listeners)?;
    let admin = Arc::new(ProcessAdmin {
        config: config.clone(),
        listen: http_address,
        overrides: overrides.clone(),
        cluster: OnceLock::new(),
        topology: OnceLock::new(),
        pool: Arc::clone(&pool),
        ready: AtomicBool::new(false),
        catalog: OnceLock::new(),
        compactor: OnceLock::new(),
        ruler: OnceLock::new(),
        ingester: OnceLock::new(),
        shutdown: shutdown.clone(),
    });
    let router = varve_api::router(varve_api::Services {
        writer: behind.writer.clone(),
        querier: behind.querier.clone(),
        rules: behind.rules.clone(),
        admin: Arc::clone(&admin) as Arc<dyn varve_api::Admin>,
        registry: registry.clone(),
        clock: Arc::clone(&clock),
        build: varve_api::BuildInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..varve_api::BuildInfo::default()
        },
        process: process_info()?,
        max_write_body: usize::try_from(config.server.max_write_body.0).unwrap_or(usize::MAX),
        tenant_from_basic_auth: config.server.tenant_from_basic_auth,
        callers,
        path_prefix: config.server.path_prefix.clone(),
    })?;
    let is_encrypted = encryption.http.is_some();
    for listener in listeners.http {
        let token = shutdown.register(STAGE_LISTENERS, "http");
        let router = router.clone();
        let connections = (Arc::clone(&http_connections), encryption.http.clone());
        tracing::info!(address = %listener.local_addr()?, "http listens");
        let max_age = config.server.max_connection_age.0;
        tokio::spawn(async move {
            varve_api::serve(listener, router, connections, max_age, token.token()).await;
        });
    }

    RealDisk
        .create_dir_all(&config.data_dir)
        .map_err(|e| format!("create data folder {}: {e}", config.data_dir.display()))?;
    let bucket = Bucket::open(&config.bucket_url(), &config.bucket.client, &registry)?;
    let writes = config.has(Role::Ingester) || config.has(Role::Compactor);
    tokio::spawn(bucket.clone().watch(writes));
    let catalog =
        Arc::new(Catalog::open(bucket.clone(), Arc::clone(&clock), config.catalog.clone())?);
    let _ = admin.catalog.set(Arc::clone(&catalog));

    let cluster = cluster::open(&config, listeners.address, &bucket, &pool, &clock).await?;
    let _ = admin.cluster.set(cluster.clone());
    let process = Arc::clone(&admin);
    cluster.set_problems(move || process.problems());
    // The same routes on both networks: one code path for one process and many.
    let routes = cluster.routes();
    tracing::info!(address = %listeners.grpc.local_addr()?, "grpc listens");
    for (name, served) in [("grpc", Some(listeners.grpc)), ("grpc-local", None)] {
        let token = shutdown.register(STAGE_LISTENERS, name);
        let (routes, local, shutdown) = (routes.clone(), Arc::clone(&local), shutdown.clone());
        let connections = (Arc::clone(&grpc_connections), encryption.grpc.clone());
        tokio::spawn(async move {
            let ended = match served {
                Some(listener) => serve_tcp(listener, routes, connections, token).await,
                None => serve_local(local, routes, token).await,
            };
            if let Err(error) = ended {
                tracing::error!(%error, name, "grpc ends");
                shutdown.fail(format!("{name} ends: {error}"));
            }
        });
    }
    let token = shutdown.register(STAGE_CACHES, "cluster");
    tokio::spawn(cluster::take_part(cluster.clone(), token, shutdown.clone()));
    // Process 1 of a container gets no signal that it does not ask for.
    let mut signal = pin!(stop_signal()?);
    let topology = tokio::select! {
        joined = cluster.joined() => joined?,
        name = &mut signal => {
            tracing::info!(signal = name, "stopping before it has joined");
            return Ok(());
        }
    };
    let _ = admin.topology.set(topology.clone());
    cluster::show(&registry, cluster.clone(), topology.clone())?;

    let timeout = config.server.shutdown_timeout.0;
    let base = Base {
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
    };
    let started = roles::start(&base, &behind, &admin).await?;
    routes.complete(started.routes);
    let querier = behind.querier.and_then(|querier| querier.get().cloned());
    let rules = behind.rules.and_then(|rules| rules.get().cloned());
    if let Some((listener, roles)) = listeners.store_api.zip(querier.zip(rules)) {
        store_api::start(listener, roles, grpc_connections, &base)?;
    }
    admin.ready.store(true, Ordering::Release);
    tracing::info!(roles = ?base.config.roles, bucket = base.bucket.url(), files, "ready");

    tokio::select! {
        name = signal => tracing::info!(signal = name, "stopping"),
        () = base.shutdown.requested() => tracing::info!("stopping by itself"),
    }
    admin.ready.store(false, Ordering::Release);
    if let Some(why) = base.shutdown.failure() {
        base.cluster.fail(why).await;
    }
    if let Some(ingester) = &started.ingester {
        // While others still reach it.
        ingester.abdicate().await;
    }
    let pending = base.shutdown.run(timeout).await;
    if !pending.is_empty() {
        return Err(format!(
            "still busy after {timeout:?} (setting server.shutdown_timeout): {}",
            pending.join(", ")
        )
        .into());
    }
    if let Some(why) = base.shutdown.failure() {
        return Err(why.into());
    }
    if started.ingester.is_some_and(|ingester| ingester.held().replicas.is_empty()) {
        base.cluster.stopped_empty().await;
    }
    tracing::info!("stopped");
    Ok(())
}

fn process_info() -> Result<varve_api::ProcessInfo, Failure> {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    Ok(varve_api::ProcessInfo {
        folder: std::env::current_dir()?.to_string_lossy().into_owned(),
        host: host.trim().to_owned(),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
    })
}

/// Waits for SIGTERM or SIGINT.
fn stop_signal() -> Result<impl Future<Output = &'static str>, Failure> {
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
