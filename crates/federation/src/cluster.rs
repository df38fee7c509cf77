//! The set of federated clusters.

use std::sync::Arc;

use prometheus::{IntCounterVec, Opts, Registry};
use tokio::time::timeout;

use crate::circuit_breaker::CircuitBreaker;
use crate::client::{ClusterClient, Failure, client};
use crate::health::up_gauge;
use crate::members::MemberLayout;

use crate::rule_results::LocalSelectors;
use crate::standard::EngineState;
use crate::{ClusterConfig, Config, ConfigError};

/// The local cluster and the remote clusters that it queries.
pub struct Federation {
    pub(crate) config: Config,
    pub(crate) clusters: Vec<Cluster>,
    /// The members, of which there is one if `federation.label` is not set.
    pub(crate) members: Vec<MemberLayout>,
    /// The selectors for local rule results, if `federation.label` is set.
    pub(crate) local_selectors: Option<LocalSelectors>,
    pub(crate) has_users: Box<HasUsers>,
    calls: IntCounterVec,
}

/// Returns whether authentication is enabled, which can happen while the process runs.
type HasUsers = dyn Fn() -> bool + Send + Sync;

/// A remote cluster.
pub(crate) struct Cluster {
    pub(crate) config: ClusterConfig,
    pub(crate) client: Arc<dyn ClusterClient>,
    pub(crate) breaker: CircuitBreaker,
    pub(crate) engine: EngineState,
}

impl Federation {
    /// Creates the federation from its configuration, without connecting to any cluster. Returns
    /// `None` if no clusters are configured. `has_users` returns whether authentication is enabled.
    ///
    /// # Errors
    /// Fails if a setting is invalid or a file that it refers to cannot be read.
    pub fn new(
        config: Config,
        has_users: Box<HasUsers>,
        registry: &Registry,
    ) -> Result<Option<Arc<Self>>, ConfigError> {
        config.validate()?;
        if config.clusters.is_empty() {
            return Ok(None);
        }
        let up = up_gauge(registry)?;
        let cluster = |(at, cluster): (usize, &ClusterConfig)| {
            let client = client(&config, at)?;
            let up = up.with_label_values(&[cluster.label_value.as_str(), &cluster.url]);
            let (breaker, engine) = (CircuitBreaker::new(up), EngineState::default());
            Ok(Cluster { config: cluster.clone(), client, breaker, engine })
        };
        let clusters = config.clusters.iter().enumerate().map(cluster);
        let clusters = clusters.collect::<Result<_, ConfigError>>()?;
        let options = Opts::new(
            "varve_federation_calls_total",
            "Total number of calls to federated clusters, by cluster and outcome: ok, refused \
             (the request is invalid or exceeds a limit) or missing (the cluster is unavailable).",
        );
        let calls = IntCounterVec::new(options, &["cluster", "outcome"]);
        let calls = calls.and_then(|calls| {
            registry.register(Box::new(calls.clone()))?;
            Ok(calls)
        });
        let calls = calls.map_err(|e| ConfigError(e.to_string()))?;
        let local_selectors = (!config.label.is_empty()).then(|| LocalSelectors::new(&config));
        let local_selectors =
            local_selectors.transpose().map_err(|e| ConfigError(e.to_string()))?;
        let members = MemberLayout::all(&config);
        Ok(Some(Arc::new(Self { config, clusters, members, local_selectors, has_users, calls })))
    }

    /// Counts a call to a cluster by outcome.
    pub(crate) fn count(&self, cluster: &Cluster, outcome: &str) {
        self.calls.with_label_values(&[cluster.config.name(), outcome]).inc();
    }
}

impl Cluster {
    /// Runs a call with the cluster's timeout. Fails early if the cluster is unreachable.
    pub(crate) async fn call<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let deadline = self.config.timeout.0;
        let timed_out = |_| {
            let text = format!(
                "no complete response within {deadline:?} (the cluster's `timeout` in \
                 federation.clusters)"
            );
            Err(Failure::Unavailable(text))
        };
        self.breaker.call(async { timeout(deadline, work).await.unwrap_or_else(timed_out) }).await
    }
}
