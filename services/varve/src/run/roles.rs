//! The table of roles: each is built from its settings and the base.

use std::path::PathBuf;
use std::sync::Arc;

use tonic::service::Routes;
use varve_api::{Querier, Rules, Starting, Writer};
use varve_bucket::{CacheConfig, FileCache};
use varve_cluster::MAX_MESSAGE;
use varve_compactor::Compactor;
use varve_disk::RealDisk;
use varve_distributor::{Distributor, GrpcPartitions};
use varve_federation::Federation;
use varve_ingester::Ingester;
use varve_query::Reader;
use varve_ruler::{Members, Ruler};
use varve_runtime::random_bytes;
use varve_wire::v1::ruler_server::RulerServer;
use varve_wire::v1::store_server::StoreServer;

use super::admin::ProcessAdmin;
use super::limits::TenantLimits;
use super::store::Stores;
use super::{Base, STAGE_CACHES, STAGE_LISTENERS, STAGE_ROLES};
use crate::cli::Failure;
use crate::config::{Config, Role};

/// What the rest of the process needs of its roles.
pub(super) struct Started {
    /// What they serve by gRPC.
    pub(super) routes: Routes,
    pub(super) ingester: Option<Ingester>,
}

/// The roles behind HTTP routes, each where the process has it.
#[derive(Clone, Default)]
pub(super) struct Behind {
    pub(super) writer: Option<Starting<dyn Writer>>,
    pub(super) querier: Option<Starting<dyn Querier>>,
    pub(super) rules: Option<Starting<dyn Rules>>,
}

impl Behind {
    /// Those of a configuration, which have not started yet.
    pub(super) fn new(config: &Config) -> Self {
        // Whoever answers queries is asked for rules and alerts, too.
        let has_rules = config.has(Role::Ruler) || config.has(Role::Querier);
        Self {
            writer: config.has(Role::Distributor).then(Starting::default),
            querier: config.has(Role::Querier).then(Starting::default),
            rules: has_rules.then(Starting::default),
        }
    }
}

/// Starts the configured roles, those that others stand on first.
pub(super) async fn start(
    base: &Base,
    behind: &Behind,
    admin: &ProcessAdmin,
) -> Result<Started, Failure> {
    let mut stores = Stores::default();
    let mut routes = Routes::builder();
    if base.config.has(Role::Ingester) {
        let running = ingester(base).await?;
        routes.add_service(running.ingest);
        routes.add_service(running.raft);
        let ingester = running.ingester.clone();
        base.cluster.set_held(move || ingester.held());
        let _ = admin.ingester.set(running.ingester.clone());
        stores.heads = Some(running.ingester);
    }
    if base.config.has(Role::StoreGateway) {
        stores.blocks = Some(store_gateway(base).await?);
    }
    routes.add_service(
        StoreServer::new(stores.clone())
            .max_decoding_message_size(MAX_MESSAGE)
            .max_encoding_message_size(MAX_MESSAGE),
    );
    let ingester = stores.heads.clone();
    let Behind { writer, querier, rules } = behind;
    // Rules are evaluated and their results written within the process.
    let own_writer = if writer.is_some() || rules.is_some() {
        Some(distributor(base, ingester.clone())?)
    } else {
        None
    };
    let own_querier = if rules.is_some() { Some(read(base, stores)?) } else { None };
    // They are empty until here.
    if let Some((role, writer)) = writer.as_ref().zip(own_writer.as_ref()) {
        routes.add_service(varve_distributor::service(Arc::clone(writer)));
        let _ = role.set(Arc::clone(writer) as Arc<dyn Writer>);
    }
    if let Some((role, querier)) = querier.as_ref().zip(own_querier.as_ref()) {
        let _ = role.set(Arc::clone(querier));
    }
    if let (Some(role), Some(writer), Some(querier)) = (rules, own_writer, own_querier) {
        let ruler = ruler(base, writer, querier)?;
        if base.config.has(Role::Ruler) {
            routes.add_service(RulerServer::new(ruler.clone()));
            let token = base.shutdown.register(STAGE_LISTENERS, "ruler");
            let running = ruler.clone();
            tokio::spawn(async move { running.run(token).await });
            let _ = admin.ruler.set(ruler.clone());
        }
        let _ = role.set(Arc::new(ruler));
    }
    if base.config.has(Role::Compactor) {
        let _ = admin.compactor.set(start_compactor(base)?);
    }
    Ok(Started { routes: routes.routes(), ingester })
}

async fn ingester(base: &Base) -> Result<varve_ingester::Running, Failure> {
    let deps = varve_ingester::Deps {
        data_dir: base.config.data_dir.join("ingester"),
        topology: base.topology.clone(),
        address: base.cluster.address().clone(),
        pool: Arc::clone(&base.pool),
        catalog: Arc::clone(&base.catalog),
        clock: Arc::clone(&base.clock),
        disk: Arc::new(RealDisk),
        registry: base.registry.clone(),
        shutdown: base.shutdown.register(STAGE_ROLES, "ingester"),
    };
    Ok(varve_ingester::start(base.config.ingester.clone(), deps).await?)
}

async fn store_gateway(base: &Base) -> Result<varve_store_gateway::Gateway, Failure> {
    let settings = &base.config.store_gateway;
    let disk_dir: PathBuf =
        settings.cache.disk_dir.clone().unwrap_or_else(|| base.config.data_dir.join("cache"));
    let cache = CacheConfig { disk_dir: Some(disk_dir), ..settings.cache.clone() };
    let cache = FileCache::open(base.bucket.clone(), cache).await?;
    let token = base.shutdown.register(STAGE_CACHES, "file-cache");
    let closing = cache.clone();
    tokio::spawn(async move {
        token.cancelled().await;
        closing.close().await;
    });
    Ok(varve_store_gateway::start(settings, cache, &base.registry)?)
}

fn distributor(base: &Base, own: Option<Ingester>) -> Result<Arc<Distributor>, Failure> {
    let (topology, pool) = (base.topology.clone(), Arc::clone(&base.pool));
    let deadline = base.config.distributor.request_timeout.0;
    let own = own.map(|own| Arc::new(own) as _);
    let deps = varve_distributor::Deps {
        partitions: Arc::new(GrpcPartitions::new(topology, pool, deadline).with_in_process(own)),
        limits: base.overrides.clone(),
        clock: Arc::clone(&base.clock),
        fingerprint_key: random_bytes(),
        registry: base.registry.clone(),
    };
    Ok(varve_distributor::start(base.config.distributor.clone(), deps)?)
}

fn read(base: &Base, stores: Stores) -> Result<Arc<dyn Querier>, Failure> {
    let reader = Reader::new(
        base.config.querier.reads.clone(),
        base.topology.clone(),
        Arc::clone(&base.pool),
        Arc::clone(&base.catalog),
        varve_query::Metrics::new(&base.registry)?,
    )
    .with_last_known(base.config.data_dir.join("catalog"))
    .with_in_process(Arc::new(stores));
    let (config, clock) = (base.config.querier.clone(), Arc::clone(&base.clock));
    let limits = Arc::new(TenantLimits(base.overrides.clone()));
    varve_bucket::choose_tls();
    let federation = Federation::new(base.config.federation.clone(), &base.registry)?;
    let reads = (reader, federation);
    Ok(varve_querier::start(config, limits, reads, clock, &base.registry)?)
}

fn ruler(
    base: &Base,
    writer: Arc<dyn Writer>,
    querier: Arc<dyn Querier>,
) -> Result<Ruler, Failure> {
    let cluster = base.cluster.clone();
    let members = move || Members {
        own: cluster.node().unwrap_or(0),
        rulers: cluster.answering(Role::Ruler.name()),
        distributors: cluster.answering(Role::Distributor.name()).into_values().collect(),
    };
    let deps = varve_ruler::Deps {
        querier,
        writer,
        bucket: base.bucket.clone(),
        members: Arc::new(members),
        pool: Arc::clone(&base.pool),
        clock: Arc::clone(&base.clock),
        external_url: base.url.clone(),
        registry: base.registry.clone(),
    };
    Ok(varve_ruler::start(base.config.ruler.clone(), deps)?)
}

fn start_compactor(base: &Base) -> Result<Arc<Compactor>, Failure> {
    let deps = varve_compactor::Deps {
        catalog: Arc::clone(&base.catalog),
        clock: Arc::clone(&base.clock),
        retentions: Arc::new(TenantLimits(base.overrides.clone())),
        scratch: base.config.data_dir.join("compactor"),
        registry: base.registry.clone(),
    };
    let compactor = Arc::new(varve_compactor::start(base.config.compactor.clone(), deps)?);
    let token = base.shutdown.register(STAGE_ROLES, "compactor");
    let running = Arc::clone(&compactor);
    tokio::spawn(async move { running.run(token).await });
    Ok(compactor)
}
