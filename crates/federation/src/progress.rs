//! Requests the progress of the senders of remote Varve clusters, which rules follow.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::timeout;
use varve_model::{Error, ErrorKind};
use varve_runtime::{Clock, SystemClock};

use crate::client::Failure;
use crate::cluster::Cluster;
use crate::{Federation, Kind, Origin};

/// Timeout for one request. A cluster needs two seconds to detect that its ruler does not respond.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);

/// The response of one cluster.
pub struct ClusterProgress {
    /// The description of the cluster in messages.
    pub name: String,
    /// The name and the cluster's value of `federation.label`, if that label is set.
    pub label: Option<(String, String)>,
    /// Whether the cluster returns the same series to several tenants.
    pub is_shared: bool,
    /// The JSON of `/api/v1/senders/progress`, or `None` if the cluster lacks that route.
    pub json: Result<Option<serde_json::Value>, Error>,
    /// Whether the cluster fails its health checks.
    pub is_unreachable: bool,
}

impl Federation {
    /// Requests the progress from each Varve cluster that serves current samples.
    pub fn progress<'a>(&'a self, origin: &'a Origin) -> BoxFuture<'a, Vec<ClusterProgress>> {
        let now = SystemClock.now_ms();
        let is_followed = |(at, cluster): &(usize, &Cluster)| {
            cluster.config.kind == Kind::Varve && self.times_of(*at, origin).0.contains(now)
        };
        let clusters = self.clusters.iter().enumerate().filter(is_followed);
        Box::pin(join_all(clusters.map(|(_, cluster)| self.progress_of(cluster, origin))))
    }

    async fn progress_of(&self, cluster: &Cluster, origin: &Origin) -> ClusterProgress {
        let (label, name) = (&self.config.label, cluster.config.describe(&self.config.label));
        let response =
            timeout(PROGRESS_TIMEOUT, cluster.call(cluster.client.progress(origin))).await;
        let json = match response {
            Ok(Ok(json)) => Ok(Some(json)),
            Ok(Err(Failure::Unsupported(_))) => Ok(None),
            Ok(Err(
                Failure::Unavailable(cause) | Failure::Refused(Error { message: cause, .. }),
            )) => Err(cause),
            Err(_) => Err(format!("no response within {PROGRESS_TIMEOUT:?}")),
        };
        let failed = |cause| {
            Error::new(ErrorKind::Unavailable, format!("failed to read from {name}: {cause}"))
        };
        ClusterProgress {
            is_unreachable: json.is_err() && cluster.breaker.outage().is_some(),
            json: json.map_err(failed),
            is_shared: cluster.config.is_shared((self.has_users)()),
            label: (!label.is_empty()).then(|| (label.clone(), cluster.config.label_value.clone())),
            name,
        }
    }
}
