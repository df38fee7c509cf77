//! Construction of each role from its settings and the shared dependencies.

use std::sync::Arc;

use tokio::sync::mpsc;
use tonic::service::RoutesBuilder;
use varve_bucket::{CacheConfig, Catalog, FileCache};
use varve_cluster::MAX_MESSAGE;
use varve_compactor::{Compactor, Membership};
use varve_config::{Config, Role};
use varve_distributor::{Distributor, GrpcPartitions};
use varve_federation::Federation;
use varve_ingester::Ingester;
use varve_query::Reader;
use varve_runtime::random_bytes;
use varve_service::{PushStore, Querier, Rules, Senders, ServiceSlot, Writer};
use varve_wire::v1::ruler_server::RulerServer;
use varve_wire::v1::store_server::StoreServer;

use super::admin::ProcessAdmin;
use super::limits::TenantLimits;
use super::raw_expiry::ship_fn;
use super::ruler::{RulerServices, members};
use super::store::Stores;
use super::{STAGE_CACHES, STAGE_ROLES, SharedDeps};
use crate::cli::Failure;

/// The handles of the started roles that the rest of the process needs.
pub(super) struct StartedRoles {
    /// The gRPC services of the roles.
    pub(super) routes: RoutesBuilder,
    pub(super) ingester: Option<Ingester>,
    /// The store-gateway's cache of block files.
    pub(super) file_cache: Option<FileCache>,
}

/// The services behind the HTTP routes. A slot is `None` if this process has no role that provides
/// the service.
#[derive(Clone, Default)]
pub struct ServiceSlots {
    /// The write path.
    pub writer: Option<ServiceSlot<dyn Writer>>,
    /// The read path.
    pub querier: Option<ServiceSlot<dyn Querier>>,
    /// The rules and alerts API.
    pub rules: Option<ServiceSlot<dyn Rules>>,
    /// The Pushgateway API.
    pub pushes: Option<ServiceSlot<dyn PushStore>>,
    /// The senders API.
    pub senders: Option<ServiceSlot<dyn Senders>>,
}

impl ServiceSlots {
    /// Creates empty slots for the services of the configured roles.
    pub(super) fn new(config: &Config) -> Self {
        // Queriers also serve the rules and alerts API.
        let has_rules = config.has(Role::Ruler) || config.has(Role::Querier);
        Self {
            writer: config.has(Role::Distributor).then(ServiceSlot::default),
            querier: config.has(Role::Querier).then(ServiceSlot::default),
            rules: has_rules.then(ServiceSlot::default),
            pushes: has_rules.then(ServiceSlot::default),
            senders: has_rules.then(ServiceSlot::default),
        }
    }
}

/// Starts the configured roles, dependencies first.
pub(super) async fn start(
    shared: &SharedDeps,
    slots: &ServiceSlots,
    admin: &ProcessAdmin,
) -> Result<StartedRoles, Failure> {
    let mut stores = Stores::default();
    let mut routes = RoutesBuilder::default();
    if shared.config.has(Role::Ingester) {
        let running = ingester(shared).await?;
        routes = running.routes.into();
        let ingester = running.ingester.clone();
        shared.cluster.set_replica_report_fn(move || ingester.held());
        let ingester = running.ingester.clone();
        shared.cluster.set_not_ready_fn(move || ingester.not_ready_reason());
        let _ = admin.ingester.set(running.ingester.clone());
        super::dropped_series::spawn(shared, running.ingester.clone());
        stores.heads = Some(running.ingester);
    }
    let mut file_cache = None;
    if shared.config.has(Role::StoreGateway) {
        let (cache, settings) = (open_file_cache(shared).await?, &shared.config.store_gateway);
        let gateway = varve_store_gateway::start(settings, cache.clone(), &shared.registry)?;
        let _ = admin.gateway.set(gateway.clone());
        stores.blocks = Some(gateway);
        file_cache = Some(cache);
    }
    routes.add_service(
        StoreServer::new(stores.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE),
    );
    let ingester = stores.heads.clone();
    let ServiceSlots { writer, querier, rules, pushes, senders } = slots;
    // The ruler runs its queries and writes its results in-process, so it needs both a querier and
    // a distributor.
    let own_writer = if writer.is_some() || rules.is_some() {
        let distributor = distributor(shared, ingester.clone()).await?;
        let _ = admin.distributor.set(Arc::clone(&distributor));
        Some(distributor)
    } else {
        None
    };
    let own_querier =
        if rules.is_some() { Some(start_querier(shared, stores, admin)?) } else { None };
    if let Some(querier) = &own_querier {
        let _ = admin.querier.set(Arc::clone(querier));
    }
    // The slots are still empty, so `set` cannot fail.
    if let Some((role, writer)) = writer.as_ref().zip(own_writer.as_ref()) {
        writer.add_routes(&mut routes);
        let _ = role.set(Arc::clone(writer) as Arc<dyn Writer>);
    }
    if let Some((role, querier)) = querier.as_ref().zip(own_querier.as_ref()) {
        querier.shards().add_routes(&mut routes);
        let _ = role.set(Arc::clone(querier) as Arc<dyn Querier>);
    }
    if let (Some(role), Some(writer), Some(querier)) = (rules, own_writer, own_querier) {
        let services = RulerServices::new(shared, writer, querier)?;
        if shared.config.has(Role::Ruler) {
            routes.add_service(RulerServer::new(services.clone()));
            services.spawn(shared);
            let _ = admin.ruler.set(services.clone());
        }
        if let Some((pushes, senders)) = pushes.as_ref().zip(senders.as_ref()) {
            let _ = pushes.set(services.pushgateway);
            let _ = senders.set(services.sender_monitor);
        }
        let _ = role.set(services.ruler);
    }
    if shared.config.has(Role::Compactor) {
        let _ = admin.compactor.set(start_compactor(shared)?);
    }
    Ok(StartedRoles { routes, ingester, file_cache })
}

async fn ingester(shared: &SharedDeps) -> Result<varve_ingester::StartedIngester, Failure> {
    let deps = varve_ingester::Deps {
        data_dir: shared.config.ingester_dir(),
        bucket_isolated: shared.cluster.bucket_isolated(),
        topology: shared.topology.clone(),
        was_deleted: shared.cluster.has_lost_ingester_dir(),
        cluster: Some(shared.cluster.clone()),
        address: shared.cluster.address().clone(),
        pool: Arc::clone(&shared.pool),
        catalog: Arc::clone(&shared.catalog),
        clock: Arc::clone(&shared.clock),
        disk: Arc::clone(&shared.disk),
        registry: shared.registry.clone(),
        shutdown: shared.shutdown.register(STAGE_ROLES, "ingester"),
    };
    let started = varve_ingester::start(shared.config.ingester.clone(), deps).await?;
    shared.cluster.claim_ingester_dir().await;
    Ok(started)
}

/// Maximum number of unreadable blocks that wait to be verified.
const MAX_SUSPECTS: usize = 64;

async fn open_file_cache(shared: &SharedDeps) -> Result<FileCache, Failure> {
    let settings = &shared.config.store_gateway;
    let cache = CacheConfig { disk_dir: shared.cache_dir.clone(), ..settings.cache.clone() };
    let cache = FileCache::open(shared.bucket.clone(), cache).await?;
    let (sender, suspects) = mpsc::channel(MAX_SUSPECTS);
    cache.report_suspects(sender);
    varve_runtime::spawn(Catalog::clone(&shared.catalog).quarantine_suspects(suspects));
    let token = shared.shutdown.register(STAGE_CACHES, "file-cache");
    let closing = cache.clone();
    varve_runtime::spawn(async move {
        token.cancelled().await;
        closing.close().await;
    });
    Ok(cache)
}

async fn distributor(
    shared: &SharedDeps,
    own: Option<Ingester>,
) -> Result<Arc<Distributor>, Failure> {
    let limits = super::write_retention::limits(shared).await;
    let (topology, pool) = (shared.topology.clone(), Arc::clone(&shared.pool));
    let deadline = shared.config.distributor.request_timeout.0;
    let own = own.map(|own| Arc::new(own) as _);
    let deps = varve_distributor::Deps {
        partitions: Arc::new(GrpcPartitions::new(topology, pool, deadline).with_in_process(own)),
        limits,
        clock: Arc::clone(&shared.clock),
        tenants: Arc::clone(&shared.tenants),
        fingerprint_key: random_bytes(),
        registry: shared.registry.clone(),
    };
    Ok(varve_distributor::start(shared.config.distributor.clone(), deps)?)
}

fn start_querier(
    shared: &SharedDeps,
    stores: Stores,
    admin: &ProcessAdmin,
) -> Result<Arc<varve_querier::Service>, Failure> {
    let overrides = shared.overrides.clone();
    let reader = Reader::new(
        shared.config.querier.reads.clone(),
        shared.topology.clone(),
        Arc::clone(&shared.pool),
        Arc::clone(&shared.catalog),
        varve_query::Metrics::new(&shared.registry)?,
    )
    .with_last_known(shared.config.catalog_dir())
    .with_queriers(members(shared, Role::Querier))
    .with_late_window(move |tenant| overrides.borrow().tenant(tenant).out_of_order_window.as_ms())
    .with_in_process(Arc::new(stores));
    let (config, clock) = (shared.config.querier.clone(), Arc::clone(&shared.clock));
    let limits = Arc::new(TenantLimits(shared.overrides.clone()));
    let access = shared.access.clone();
    let has_users = Box::new(move || access.users().is_some());
    let federation =
        Federation::new(shared.config.federation.clone(), has_users, &shared.registry)?;
    if let Some(federation) = federation.clone() {
        let _ = admin.federation.set(Arc::clone(&federation));
        varve_runtime::spawn(async move { federation.monitor().await });
    }
    let reads = (reader, federation, shared.config.federation.strategy);
    let store = (shared.catalog.bucket().clone(), shared.config.data_dir.join("pending-selectors"));
    let (tenants, registry) = (Arc::clone(&shared.tenants), &shared.registry);
    let querier = varve_querier::start(config, limits, tenants, reads, store, clock, registry)?;
    let tenants = Arc::clone(&shared.tenants);
    querier.set_cost_observer(move |tenant, cost| {
        tenants.usage.record_query(tenant, cost.cpu, cost.bytes);
    });
    let (token, running) = (shared.shutdown.register(STAGE_ROLES, "querier"), Arc::clone(&querier));
    varve_runtime::spawn(async move { running.record_queries(token).await });
    Ok(querier)
}

fn start_compactor(shared: &SharedDeps) -> Result<Arc<Compactor>, Failure> {
    let cluster = shared.cluster.clone();
    let membership = move || {
        let nodes = cluster.live_nodes(Role::Compactor.name());
        let index = cluster.node().and_then(|own| nodes.keys().position(|node| *node == own));
        index.map_or(Membership::ALONE, |index| Membership { index, count: nodes.len() })
    };
    let topology = shared.topology.clone();
    let deps = varve_compactor::Deps {
        node: shared.cluster.stable_name(),
        membership: Arc::new(membership),
        catalog: Arc::clone(&shared.catalog),
        clock: Arc::clone(&shared.clock),
        retentions: Arc::new(TenantLimits(shared.overrides.clone())),
        ship: ship_fn(shared),
        lost_periods: Arc::new(move |tenant| topology.borrow().lost_periods(tenant.as_str())),
        scratch: shared.config.data_dir.join("compactor"),
        registry: shared.registry.clone(),
    };
    let compactor = Arc::new(varve_compactor::start(shared.config.compactor.clone(), deps)?);
    let token = shared.shutdown.register(STAGE_ROLES, "compactor");
    let running = Arc::clone(&compactor);
    varve_runtime::spawn(async move { running.run(token).await });
    Ok(compactor)
}
