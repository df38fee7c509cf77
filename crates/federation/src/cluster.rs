//! The set of federated clusters.

use std::collections::BTreeMap;
use std::sync::Arc;

use prometheus::{IntCounterVec, Opts, Registry};
use tokio::time::timeout;
use varve_model::TenantId;
use varve_promql::source::SeriesSource;

use crate::circuit_breaker::CircuitBreaker;
use crate::client::{ClusterClient, Failure, client};
use crate::overlapping::OverlappingSources;
use crate::remote_source::RemoteSource;
use crate::rule_results::LocalSelectors;
use crate::{ClusterConfig, Config, ConfigError, Execution, Request, SourceLabel, Strategy, Union};

/// The local cluster and the remote clusters that it queries.
pub struct Federation {
    pub(crate) config: Config,
    pub(crate) clusters: Vec<Cluster>,
    pub(crate) local_selectors: LocalSelectors,
    calls: IntCounterVec,
}

/// A remote cluster.
pub(crate) struct Cluster {
    pub(crate) config: ClusterConfig,
    pub(crate) client: Arc<dyn ClusterClient>,
    breaker: Arc<CircuitBreaker>,
}

impl Federation {
    /// Creates the federation from its configuration, without connecting to any cluster. Returns
    /// `None` if no clusters are configured.
    ///
    /// # Errors
    /// Fails if a setting is invalid or a file that it refers to cannot be read.
    pub fn new(config: Config, registry: &Registry) -> Result<Option<Arc<Self>>, ConfigError> {
        config.validate()?;
        if config.clusters.is_empty() {
            return Ok(None);
        }
        let cluster = |(at, cluster): (usize, &ClusterConfig)| {
            let client = client(&config, at)?;
            Ok(Cluster { config: cluster.clone(), client, breaker: Arc::default() })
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
        let local_selectors =
            LocalSelectors::new(&config).map_err(|e| ConfigError(e.to_string()))?;
        Ok(Some(Arc::new(Self { config, clusters, local_selectors, calls })))
    }

    /// Starts a request for a tenant.
    ///
    /// `allow_partial` overrides whether the result may omit unreachable clusters. `replica_labels`
    /// overrides the labels that distinguish the servers of an HA pair.
    pub fn request(
        self: &Arc<Self>,
        tenant: TenantId,
        allow_partial: Option<bool>,
        replica_labels: Option<Vec<String>>,
    ) -> Arc<Request> {
        let allow_partial = allow_partial.unwrap_or(self.config.strategy == Strategy::BestEffort);
        let replica_labels = replica_labels.unwrap_or_else(|| self.config.replica_labels.clone());
        Arc::new(Request::new(Arc::clone(self), tenant, allow_partial, replica_labels))
    }

    /// Returns the label that is added to the series of the cluster whose `label_value` is `value`.
    pub(crate) fn label(&self, value: &str) -> SourceLabel {
        SourceLabel::new(&self.config.label, value)
    }

    /// Returns the union of all clusters. `own` provides the local cluster's series.
    pub(crate) fn union(
        request: &Arc<Request>,
        own: Arc<dyn SeriesSource>,
        query: Option<&Execution>,
    ) -> Union {
        let federation = &request.federation;
        let execution = query.cloned().map(Arc::new);
        let mut by_value: BTreeMap<&str, Vec<Arc<dyn SeriesSource>>> = BTreeMap::new();
        by_value.entry(&federation.config.label_value).or_default().push(own);
        for (at, cluster) in federation.clusters.iter().enumerate() {
            let source =
                RemoteSource::new(Arc::clone(request), at).with_execution(execution.clone());
            by_value.entry(&cluster.config.label_value).or_default().push(Arc::new(source));
        }
        let sources = by_value.into_iter().map(|(value, mut sources)| {
            let one: Arc<dyn SeriesSource> = match sources.len() {
                1 => sources.remove(0),
                _ => Arc::new(OverlappingSources::new(sources)),
            };
            (federation.label(value), one)
        });
        Union::new(sources.collect())
    }

    /// Counts a call to a cluster by outcome.
    pub(crate) fn count(&self, cluster: &Cluster, outcome: &str) {
        self.calls.with_label_values(&[cluster.config.label_value.as_str(), outcome]).inc();
    }
}

impl Cluster {
    /// Runs a call with the cluster's timeout. Fails immediately if the circuit breaker is open.
    pub(crate) async fn call<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if let Some(reason) = self.breaker.open_reason() {
            return Err(Failure::Unavailable(reason));
        }
        let deadline = self.config.timeout.0;
        let timed_out = |_| {
            let text = format!(
                "no complete response within {deadline:?} (the cluster's `timeout` in \
                 federation.clusters)"
            );
            Err(Failure::Unavailable(text))
        };
        let result = timeout(deadline, work).await.unwrap_or_else(timed_out);
        if let Err(Failure::Unavailable(cause) | Failure::Unsupported(cause)) = &result {
            let client = Arc::clone(&self.client);
            self.breaker.record_failure(cause, move || {
                let client = Arc::clone(&client);
                async move { client.is_reachable().await }
            });
        } else {
            self.breaker.record_success();
        }
        result
    }
}
