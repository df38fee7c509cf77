//! The distributor's dependencies and the state that it keeps between requests.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{PullingGauge, Registry};
use tokio::sync::watch;
use varve_runtime::{Clock, FairSemaphore, RateLimitedLog};
use varve_service::TenantRegistry;
use varve_wire::remote_write::Fingerprints;

use crate::cache::ReferenceCache;
use crate::health::CacheHealth;
use crate::inflight::InflightMemory;
use crate::rate::RateLimiter;
use crate::sender_directory::SenderDirectory;
use crate::series_limits::ReachedLimits;
use crate::{Config, Metrics, Overrides, Partitions};

/// The dependencies of a distributor.
pub struct Deps {
    /// The client for appending to partitions.
    pub partitions: Arc<dyn Partitions>,
    /// The per-tenant limits. An update applies from the next request.
    pub limits: watch::Receiver<Arc<Overrides>>,
    /// The usage counters and the deleted tenants.
    pub tenants: Arc<TenantRegistry>,
    /// The clock for timestamp validation and rate limiting.
    pub clock: Arc<dyn Clock>,
    /// The secret key for series fingerprints, the label hashes that identify series in the
    /// reference cache. The key must be random and new at every start. A sender that knew it could
    /// craft hash collisions and write to other senders' series.
    pub fingerprint_key: [u8; 16],
    /// The registry for the distributor's metrics.
    pub registry: Registry,
}

/// The service that handles write requests. See the crate documentation for an overview.
pub struct Distributor {
    pub(crate) config: Config,
    pub(crate) partitions: Arc<dyn Partitions>,
    pub(crate) limits: watch::Receiver<Arc<Overrides>>,
    pub(crate) tenants: Arc<TenantRegistry>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) fingerprints: Fingerprints,
    pub(crate) references: ReferenceCache,
    pub(crate) cache_health: Mutex<CacheHealth>,
    pub(crate) reached_limits: ReachedLimits,
    pub(crate) senders: SenderDirectory,
    /// The IDs under which the series of rules and pushes are cached. They are not monitored.
    pub(crate) internal_senders: SenderDirectory,
    pub(crate) rates: RateLimiter,
    /// The rate limits of rule results, which senders must not be able to use up.
    pub(crate) rule_rates: RateLimiter,
    pub(crate) inflight: InflightMemory,
    pub(crate) concurrency: Arc<FairSemaphore>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) refusals_log: RateLimitedLog,
    pub(crate) errors_log: RateLimitedLog,
}

/// Creates a distributor. It spawns no tasks and needs no shutdown.
///
/// # Errors
/// Fails if its metrics are already registered.
pub fn start(config: Config, deps: Deps) -> Result<Arc<Distributor>, prometheus::Error> {
    let metrics = Metrics::new(&deps.registry)?;
    let registry = deps.registry.clone();
    let distributor = Arc::new(Distributor::new(config, deps, metrics));
    let gauge = |name: &str, help: &str, bytes: fn(&Distributor) -> u64| {
        let distributor = Arc::downgrade(&distributor);
        let value =
            move || distributor.upgrade().map_or(0, |distributor| bytes(&distributor)) as f64;
        registry.register(Box::new(PullingGauge::new(name, help, Box::new(value))?))
    };
    gauge(
        "varve_distributor_inflight_bytes",
        "Memory reserved by in-flight write requests, in bytes.",
        |distributor| distributor.inflight.used(),
    )?;
    gauge(
        "varve_distributor_reference_cache_bytes",
        "Memory used by the reference cache, in bytes.",
        |distributor| distributor.references.memory() as u64,
    )?;
    Ok(distributor)
}

impl Distributor {
    pub(crate) fn new(config: Config, deps: Deps, metrics: Metrics) -> Self {
        let log_interval = Duration::from_secs(10);
        Self {
            references: ReferenceCache::new(
                config.reference_cache_size.0,
                deps.clock.monotonic(),
                metrics.cache.clone(),
            ),
            cache_health: Mutex::new(CacheHealth::new(deps.clock.monotonic())),
            reached_limits: ReachedLimits::new(Arc::clone(&deps.clock), metrics.limited.clone()),
            senders: SenderDirectory::default(),
            internal_senders: SenderDirectory::internal(),
            inflight: InflightMemory::new(&config),
            // `max_inflight_bytes` already bounds the number of waiting requests.
            concurrency: FairSemaphore::new(config.max_concurrent, usize::MAX),
            config,
            partitions: deps.partitions,
            limits: deps.limits,
            tenants: deps.tenants,
            clock: deps.clock,
            fingerprints: Fingerprints::new(deps.fingerprint_key),
            rates: RateLimiter::default(),
            rule_rates: RateLimiter::default(),
            metrics: Arc::new(metrics),
            refusals_log: RateLimitedLog::new(log_interval),
            errors_log: RateLimitedLog::new(log_interval),
        }
    }
}
