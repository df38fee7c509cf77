//! The client side of the `Cluster` gRPC service.

use std::time::Duration;

use async_trait::async_trait;
use tokio::time::timeout;
use tonic::Status;
use varve_model::ErrorKind;
use varve_wire::status::status;
use varve_wire::v1;
use varve_wire::v1::cluster_client::ClusterClient;

use crate::{Address, Channel, Pool};

/// Timeout for one call to another node.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// The transport for membership calls to other nodes.
#[async_trait]
pub(crate) trait Peers: Send + Sync {
    /// Identifies the process at an address.
    async fn hello(&self, to: &Address) -> Result<v1::HelloResponse, Status>;

    /// Sends a report.
    async fn report(
        &self,
        to: &Address,
        report: v1::ReportRequest,
    ) -> Result<v1::ReportResponse, Status>;

    /// Requests another node's view of the cluster.
    async fn status(&self, to: &Address) -> Result<v1::ClusterStatus, Status>;

    /// Checks whether another node can read the bucket.
    async fn check_bucket(&self, to: &Address) -> Result<(), Status>;
}

/// Awaits a call. Fails with UNAVAILABLE if it times out.
pub(crate) async fn with_timeout<T>(
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| status(ErrorKind::Unavailable, format!("no response within {PEER_TIMEOUT:?}"));
    timeout(PEER_TIMEOUT, call).await.map_err(late)?
}

impl Pool {
    fn cluster(&self, to: &Address) -> Result<ClusterClient<Channel>, Status> {
        let channel = self.channel(to);
        let channel = channel
            .map_err(|e| status(ErrorKind::Invalid, format!("failed to connect to {to}: {e}")))?;
        Ok(ClusterClient::new(channel).max_decoding_message_size(crate::MAX_MESSAGE))
    }
}

#[async_trait]
impl Peers for Pool {
    async fn hello(&self, to: &Address) -> Result<v1::HelloResponse, Status> {
        Ok(self.cluster(to)?.hello(v1::HelloRequest {}).await?.into_inner())
    }

    async fn report(
        &self,
        to: &Address,
        report: v1::ReportRequest,
    ) -> Result<v1::ReportResponse, Status> {
        Ok(self.cluster(to)?.report(report).await?.into_inner())
    }

    async fn status(&self, to: &Address) -> Result<v1::ClusterStatus, Status> {
        Ok(self.cluster(to)?.status(v1::StatusRequest {}).await?.into_inner())
    }

    async fn check_bucket(&self, to: &Address) -> Result<(), Status> {
        self.cluster(to)?.check_bucket(v1::CheckBucketRequest {}).await.map(drop)
    }
}
