//! Health probes of the remote clusters, and the problems that they reveal.

use futures::future::{BoxFuture, join_all};
use prometheus::{IntGaugeVec, Opts, Registry};
use varve_wire::v1::ClusterProblem;

use crate::client::CONNECT_TIMEOUT;
use crate::cluster::Cluster;
use crate::{ConfigError, Federation};

/// Registers the gauge that reports whether each cluster is reachable.
pub(crate) fn up_gauge(registry: &Registry) -> Result<IntGaugeVec, ConfigError> {
    let options = Opts::new(
        "varve_federation_cluster_up",
        "Whether a federated cluster passed its latest health check (1) or not (0).",
    );
    let gauge = IntGaugeVec::new(options, &["cluster", "url"]);
    let gauge = gauge.and_then(|gauge| registry.register(Box::new(gauge.clone())).map(|()| gauge));
    gauge.map_err(|e| ConfigError(e.to_string()))
}

impl Federation {
    /// Probes all remote clusters forever. Without probes, each call waits for its own timeout.
    pub fn monitor(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let monitors = self.clusters.iter().map(|cluster| {
                let timeout = cluster.config.timeout.0.min(CONNECT_TIMEOUT);
                cluster.breaker.monitor(timeout, |timeout| cluster.client.check_health(timeout))
            });
            join_all(monitors).await;
        })
    }

    /// Returns a problem for each cluster that is unreachable.
    pub fn problems(&self) -> Vec<ClusterProblem> {
        let problem = |cluster: &Cluster| {
            let cause = cluster.breaker.outage()?;
            Some(ClusterProblem {
                summary: format!("the federated cluster at {} is unreachable", cluster.config.url),
                impact: "queries and rules that read this cluster fail or omit its series"
                    .to_owned(),
                remedy: format!(
                    "check the cluster, the network and its entry in federation.clusters; {cause}"
                ),
                group: "federated clusters are unreachable".to_owned(),
                runbook: "VarveFederatedClusterUnreachable".to_owned(),
                ..ClusterProblem::default()
            })
        };
        self.clusters.iter().filter_map(problem).collect()
    }
}
