//! The server lifecycle: bind the listeners, join the cluster, start the roles, serve requests, and
//! shut down in stages.
//!
//! ```text
//! stage 0  HTTP and gRPC stop accepting requests; in-flight requests finish
//! stage 1  ingesters ship the samples that have no other replica; the compactor stops
//! stage 2  the file cache is flushed to disk; cluster reporting stops
//! ```

mod access;
mod admin;
mod alertmanagers;
mod backfill;
mod check;
mod cluster;
mod credential_owners;
mod delete;
mod diagnostics;
mod dropped_series;
mod final_ship;
mod ingesters;
mod kept_limits;
mod limits;
mod listen;
mod losses;
mod memory;
mod node;
mod pacer;
mod past_deletions;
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
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;

use prometheus::Registry;
use tokio::sync::{oneshot, watch};
use varve_alerting::AlertSink;
use varve_auth::AccessPolicy;
use varve_bucket::{Bucket, Catalog};
use varve_cluster::{Cluster, LocalNetwork, Pool, Topology, serve_tcp};
use varve_config::Config;
use varve_disk::{Disk, RealDisk};
use varve_runtime::config::Settings;
use varve_runtime::{Clock, Shutdown, SystemClock, init_tracing};
use varve_service::{Querier, TenantRegistry};
use varve_telemetry::{ExportSettings, ProcessCollector, TraceExport};

use crate::cli::{Failure, RunFlags};
use access::TlsEndpoints;
pub(crate) use check::check_config;
pub(crate) use ingesters::Ingesters;
pub(crate) use limits::retention;
use listen::Listeners;
pub use node::{JoinedNode, Node, NodeDeps, OpenNode, RunningNode};
pub use roles::ServiceSlots;
pub(crate) use table_store::{BucketTableStore, missing_period};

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
    access: AccessPolicy,
    config: Config,
    clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    cache_dir: Option<PathBuf>,
    registry: Registry,
    shutdown: Shutdown,
    cluster: Cluster,
    topology: watch::Receiver<Arc<Topology>>,
    pool: Arc<Pool>,
    bucket: Bucket,
    catalog: Arc<Catalog>,
    overrides: watch::Receiver<Arc<varve_distributor::Overrides>>,
    tenants: Arc<TenantRegistry>,
    alert_observer: Option<Arc<dyn AlertSink>>,
    rule_querier: fn(Arc<dyn Querier>) -> Arc<dyn Querier>,
}

/// Runs the server until it has shut down. Sends the address of the first HTTP listener to
/// `on_ready` when the server becomes ready.
pub(crate) async fn serve(
    config: Config,
    on_ready: Option<oneshot::Sender<SocketAddr>>,
) -> Result<(), Failure> {
    let files = crate::files::limit();
    let connection_slots = crate::connections::ConnectionSlots::new(files);
    let access = access::policy(&config)?;
    // Bind first, so that a port conflict is detected immediately.
    let listeners = Listeners::bind(&config, &access).await?;

    let registry = Registry::new();
    registry.register(Box::new(ProcessCollector::for_self()))?;
    registry.register(Box::new(tasks::TaskMetrics::new()?))?;
    pacer::spawn(&registry)?;
    connection_slots.export_metrics(&registry)?;
    let encryption = TlsEndpoints::new(&config)?;
    let is_encrypted = encryption.http.is_some();
    let local_network = Arc::new(LocalNetwork::new());
    let pool = Pool::new(config.rpc.clone(), Arc::clone(&local_network));
    let http_address = listeners.http_address()?;
    let _fixed_memory = memory::reserve_fixed_sizes(&config);
    let deps = NodeDeps {
        address: listeners.address.clone(),
        http_address,
        url: format!("{}://{http_address}", if is_encrypted { "https" } else { "http" }),
        clock: Arc::new(SystemClock),
        disk: Arc::new(RealDisk),
        cache_dir: Some(config.cache_dir()),
        pool: Arc::new(pool.encrypted(encryption.connector)),
        local_network,
        registry: registry.clone(),
        access,
        alert_observer: None,
        rule_querier: std::convert::identity,
    };
    let node = Node::new(config.clone(), deps)?;
    let (slots, shutdown) = (node.slots.clone(), node.admin.shutdown.clone());
    let (instance, trace_export) = (listeners.address.to_string(), &node.admin.trace_export);
    let _traces = ExportSettings::from_environment()?
        .map(|settings| TraceExport::start(&settings, &instance, trace_export.clone()))
        .transpose()?;

    let requests = varve_service::RequestPool::new(config.server.max_inflight_request_bytes);
    let delivery = varve_api::Delivery::new(config.querier.timeout.0, &registry)?;
    let router = varve_api::router(varve_api::Services {
        writer: slots.writer.clone(),
        querier: slots.querier.clone(),
        rules: slots.rules.clone(),
        pushes: slots.pushes.clone(),
        senders: slots.senders.clone(),
        tenants: Arc::clone(&node.tenants_slot),
        tenant_registry: Arc::clone(&node.tenants),
        admin: Arc::clone(&node.admin) as Arc<dyn varve_service::Admin>,
        registry: registry.clone(),
        clock: Arc::clone(&node.deps.clock),
        build: varve_api::BuildInfo {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            ..varve_api::BuildInfo::default()
        },
        process: process_info()?,
        federation_label: config.federation.local_label(),
        external_periods: external_periods(&config, node.deps.access.clone()),
        max_write_body: usize::try_from(config.server.max_write_body.0).unwrap_or(usize::MAX),
        requests: requests.clone(),
        delivery: delivery.clone(),
        tenant_header: config.server.tenant_header.clone(),
        tenant_from_basic_auth: config.server.tenant_from_basic_auth,
        access: node.deps.access.clone(),
        path_prefix: config.server.path_prefix.clone(),
        cors_origins: config.server.cors_origins.clone(),
        allowed_hosts: config.server.allowed_hosts.clone(),
        trusted_proxies: config.server.trusted_proxies.clone(),
    })?;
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

    node.create_directories()?;
    let mut bucket = Bucket::open(&config.bucket_url(), &config.bucket_client(), &registry)?;
    if let Some(path) = config.bucket.objstore_config_file.clone() {
        let (variables, client) = (config.variables.clone(), config.bucket.client.clone());
        bucket = bucket.reload_on_change(path, variables, client)?;
    }
    let node = node.open(bucket).await?;
    tracing::info!(address = %listeners.grpc.local_addr()?, "gRPC server is listening");
    let connections = (Arc::clone(&connection_slots.grpc), encryption.grpc);
    node.spawn_grpc_server("grpc", |routes, token| {
        serve_tcp(listeners.grpc, routes, connections, token)
    });
    // Install the handlers before waiting: PID 1 in a container ignores signals that have no
    // handler.
    let mut signal = pin!(stop_signal()?);
    let node = tokio::select! {
        joined = node.join() => joined?,
        name = &mut signal => {
            tracing::info!(signal = name, "stopping before joining the cluster");
            return Ok(());
        }
    };
    let node = node.start().await?;
    let querier = slots.querier.and_then(|querier| querier.get().cloned());
    let rules = slots.rules.and_then(|rules| rules.get().cloned());
    if let Some((listener, roles)) = listeners.store_api.zip(querier.zip(rules)) {
        let connections = Arc::clone(&connection_slots.store_api);
        store_api::start(listener, roles, connections, (requests, delivery), &node.shared)?;
    }
    // The process can be stopped while it waits for the warm-up.
    let become_ready = async {
        node.become_ready().await;
        tracing::info!(roles = ?config.roles, bucket = node.shared.bucket.url(), files, "ready");
        if let Some(on_ready) = on_ready {
            let _ = on_ready.send(http_address);
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = become_ready => {}
        name = signal => tracing::info!(signal = name, "stopping"),
        () = node.shutdown_requested() => tracing::info!("stopping after an internal shutdown request"),
    }
    node.stop().await
}

fn external_periods(config: &Config, access: AccessPolicy) -> Option<varve_api::ExternalPeriods> {
    let federation = config.federation.clone();
    if federation.external_periods(None, false).is_empty() {
        return None;
    }
    Some(Arc::new(move |tenant| federation.external_periods(tenant, access.users().is_some())))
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
