//! The querier service and its construction.

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::BoxFuture;
use prometheus::{PullingGauge, Registry};
use varve_bucket::Bucket;
use varve_federation::{Federation, SourceLabel, Strategy};
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::engine::{Engine, EngineOptions};
use varve_query::{Cost, Reader, ShardService};
use varve_runtime::cpu::CpuShare;
use varve_runtime::trace::Span;
use varve_runtime::{Clock, FairPermit, FairSemaphore, ShutdownToken, TooManyOutstanding};
use varve_service::{Caller, TenantRegistry};
use varve_wire::v1::QueryActivity;

use crate::activity::{Activity, TrackedRequest};
use crate::cache::{CacheMetrics, ResultsCache};
use crate::last_queried::LastQueried;
use crate::metrics::Metrics;
use crate::query_log::QueryLog;
use crate::{Config, CostLimits};

/// The querier, which implements [`varve_service::Querier`].
#[derive(Clone)]
pub struct Service {
    pub(crate) config: Arc<Config>,
    pub(crate) limits: Arc<dyn CostLimits>,
    /// The tenants that exist. Requests for other names must leave no state.
    pub(crate) tenant_registry: Arc<TenantRegistry>,
    pub(crate) engine: Engine,
    pub(crate) reader: Reader,
    pub(crate) shards: Arc<ShardService>,
    pub(crate) cache: Option<Arc<ResultsCache>>,
    pub(crate) concurrency: Arc<FairSemaphore>,
    /// The slots for rules and built-in features, which dashboards must not be able to use up.
    pub(crate) internal_concurrency: Arc<FairSemaphore>,
    /// The slots for the requests of other clusters. Clusters that federate each other could
    /// otherwise fill all their slots with queries that wait for each other.
    pub(crate) federated_concurrency: Arc<FairSemaphore>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) log: Option<Arc<QueryLog>>,
    pub(crate) last_queried: Arc<LastQueried>,
    pub(crate) activity: Arc<Activity>,
    /// The origin of this querier's requests.
    pub(crate) caller: Arc<Caller>,
    /// The request that this copy of the querier serves; see [`Service::admit`].
    pub(crate) request: Option<Arc<TrackedRequest>>,
    /// The federated clusters.
    pub(crate) others: Option<Arc<Federation>>,
    /// Whether a result may lack samples if its request does not specify that.
    pub(crate) strategy: Strategy,
    /// The label that federated queries add to the local series.
    pub(crate) own_label: Option<Arc<SourceLabel>>,
    /// The tenants of a multi-tenant request. If empty, the request's own tenant is read.
    pub(crate) tenants: Arc<[TenantId]>,
}

/// An error that prevents a querier from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The metrics are already registered.
    #[error(transparent)]
    Metrics(#[from] prometheus::Error),
    /// The query log cannot be opened.
    #[error("failed to open query log {} (querier.query_log_file): {source}", path.display())]
    Log {
        /// The path of the log file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}

/// Creates a querier. If `federation` is set, queries also read its clusters. `selector_store` is
/// the bucket and the local file in which the querier records the selectors of its queries.
///
/// # Errors
/// Fails if the metrics are already registered or the query log cannot be opened.
pub fn start(
    config: Config,
    limits: Arc<dyn CostLimits>,
    tenant_registry: Arc<TenantRegistry>,
    (reader, federation, strategy): (Reader, Option<Arc<Federation>>, Strategy),
    selector_store: (Bucket, PathBuf),
    clock: Arc<dyn Clock>,
    registry: &Registry,
) -> Result<Arc<Service>, StartError> {
    let mut options = EngineOptions {
        lookback_ms: config.lookback_delta.as_ms(),
        default_subquery_step_ms: config.default_evaluation_interval.as_ms(),
        max_samples: config.max_samples,
        threads: threads(config.threads),
        ..EngineOptions::default()
    };
    config.features.apply(&mut options);
    let engine = Engine::new(options);
    let bytes = usize::try_from(config.results_cache_size.0).unwrap_or(usize::MAX);
    let cache_metrics = CacheMetrics::new(registry)?;
    let cache =
        (bytes > 0).then(|| Arc::new(ResultsCache::new(engine.clone(), bytes, cache_metrics)));
    let cached = cache.clone();
    registry.register(Box::new(PullingGauge::new(
        "varve_querier_results_cache_bytes",
        "Memory used by the results cache, in bytes.",
        Box::new(move || cached.as_ref().map_or(0, |cache| cache.memory()) as f64),
    )?))?;
    let slots = || FairSemaphore::new(config.max_concurrent, config.max_outstanding_per_tenant);
    let (concurrency, internal_concurrency, federated_concurrency) = (slots(), slots(), slots());
    let metrics = Metrics::new(registry)?;
    let last_queried = Arc::new(LastQueried::new(
        selector_store,
        Arc::clone(&tenant_registry),
        Arc::clone(&clock),
    ));
    let activity =
        Activity::new(Arc::clone(&clock), config.slow_query_threshold.0, metrics.clone());
    let open = |path: &PathBuf| {
        QueryLog::open(path, clock, metrics.log_dropped.clone())
            .map(Arc::new)
            .map_err(|source| StartError::Log { path: path.clone(), source })
    };
    let log = config.query_log_file.as_ref().map(open).transpose()?;
    let sharding = config.sharding.clone();
    let shards = ShardService::new(sharding, reader.clone(), engine.clone(), config.max_concurrent);
    Ok(Arc::new(Service {
        config: Arc::new(config),
        limits,
        tenant_registry,
        engine,
        reader,
        shards: Arc::new(shards),
        cache,
        concurrency,
        internal_concurrency,
        federated_concurrency,
        metrics: Arc::new(metrics),
        log,
        last_queried,
        activity: Arc::new(activity),
        caller: Arc::default(),
        request: None,
        own_label: federation
            .as_ref()
            .and_then(|federation| federation.own_label())
            .cloned()
            .map(Arc::new),
        others: federation,
        strategy,
        tenants: Arc::default(),
    }))
}

impl Service {
    /// Returns the service that evaluates query shards.
    pub fn shards(&self) -> &ShardService {
        &self.shards
    }

    /// Sets the function that receives the cost of each finished request, including failed and
    /// canceled requests. The cost of a multi-tenant request is divided evenly among its existing tenants.
    /// Only the first function is kept.
    pub fn set_cost_observer(&self, observer: impl Fn(&TenantId, &Cost) + Send + Sync + 'static) {
        let _ = self.activity.observer.set(Box::new(observer));
    }

    /// Returns the queries of `tenant`, or of all tenants if it is empty, and their load in the last
    /// `minutes` minutes. `node` is the ID of this node.
    pub fn activity(&self, node: u64, tenant: &str, minutes: u32) -> QueryActivity {
        self.activity.snapshot(node, tenant, minutes)
    }

    /// Cancels the query with the given number, and returns whether it was running. Unless `tenant`
    /// is empty, the query must belong to that tenant.
    pub fn cancel(&self, tenant: &str, number: u64) -> bool {
        self.activity.cancel(tenant, number)
    }

    /// Removes the cached results, the cached label sets and the last known catalog version of `tenant`.
    ///
    /// # Errors
    /// Fails if the file of the catalog version cannot be removed.
    pub fn wipe_caches<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if let Some(cache) = &self.cache {
                cache.wipe(tenant).await;
            }
            self.reader.wipe_caches(tenant).await
        })
    }

    /// Stores the selectors of this querier's queries in the bucket until shutdown.
    pub fn record_queries(&self, token: ShutdownToken) -> BoxFuture<'_, ()> {
        Box::pin(self.last_queried.run(token))
    }

    /// Waits for a permit to run a query for `tenant`.
    ///
    /// # Errors
    /// Fails if the tenant already has too many running and queued queries.
    pub(crate) async fn acquire_permit(&self, tenant: &TenantId) -> Result<FairPermit, Error> {
        let tenant = self.caller.owner.as_ref().unwrap_or(tenant);
        let _span = Span::start("queue");
        let _queued = self.request.as_deref().map(TrackedRequest::enter_queue);
        let is_internal = self.caller.is_rule || self.caller.is_builtin;
        let slots = if is_internal { &self.internal_concurrency } else { &self.concurrency };
        let permit =
            slots.acquire(tenant.as_str()).await.map_err(|TooManyOutstanding(count)| {
                let limit = self.config.max_outstanding_per_tenant;
                let text = format!(
                    "tenant {tenant} has {count} queries outstanding, the limit is {limit} \
                 (querier.max_outstanding_per_tenant)"
                );
                Error::new(ErrorKind::Unavailable, text)
            })?;
        CpuShare::of(tenant.as_str()).turn().await;
        Ok(permit)
    }
}

/// Returns the configured number of threads, or the number of CPU cores if that is 0.
fn threads(configured: usize) -> usize {
    match configured {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        configured => configured,
    }
}
