//! Cluster membership of this process, and its metrics.

use std::sync::Arc;
use std::time::Duration;

use prometheus::{IntGauge, Registry};
use tokio::sync::watch;
use varve_bucket::Bucket;
use varve_cluster::{Address, Cluster, ClusterError, Deps, NodeConfig, Pool, Topology};
use varve_disk::RealDisk;
use varve_runtime::{Clock, Shutdown, ShutdownToken};

use super::table_store::BucketTableStore;
use crate::cli::Failure;
use crate::config::Config;

/// Interval between updates of `varve_cluster_problems`.
const PROBLEM_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Creates this process's cluster node, backed by the cluster table in the bucket.
pub(super) async fn open(
    config: &Config,
    address: Address,
    bucket: &Bucket,
    pool: &Arc<Pool>,
    clock: &Arc<dyn Clock>,
) -> Result<Cluster, Failure> {
    let node = NodeConfig {
        data_dir: config.data_dir.clone(),
        address,
        roles: config.roles.iter().map(|role| role.name().to_owned()).collect(),
        cluster: config.cluster.clone(),
    };
    let deps = Deps {
        store: Arc::new(BucketTableStore(bucket.clone())),
        pool: Arc::clone(pool),
        disk: Arc::new(RealDisk),
        clock: Arc::clone(clock),
    };
    Ok(Cluster::open(node, deps).await?)
}

/// Runs the cluster membership protocol until shutdown. Stops the process if the node leaves the
/// cluster or is not allowed to be a member.
pub(super) async fn run_membership(cluster: Cluster, token: ShutdownToken, process: Shutdown) {
    match cluster.run(token).await {
        Ok(()) => {}
        Err(left @ ClusterError::Left(_)) => {
            tracing::info!("{left}");
            process.request();
        }
        Err(error) => {
            tracing::error!(%error, "failed to join or remain in the cluster, shutting down");
            process.fail(error);
        }
    }
}

/// Registers the cluster metrics and spawns the tasks that update them.
pub(super) fn export_metrics(
    registry: &Registry,
    cluster: Cluster,
    mut topology: watch::Receiver<Arc<Topology>>,
) -> Result<(), Failure> {
    let gauge = |name: &str, help: &str| -> Result<IntGauge, Failure> {
        let gauge = IntGauge::new(name, help)?;
        registry.register(Box::new(gauge.clone()))?;
        Ok(gauge)
    };
    let version = gauge(
        "varve_cluster_version",
        "Version of the cluster table that this process currently uses.",
    )?;
    let problems = gauge(
        "varve_cluster_problems",
        "Number of problems that `varve cluster status` reports. Only the controller counts \
         problems; all other processes report 0.",
    )?;
    tokio::spawn(async move {
        loop {
            let count = cluster.known_problems();
            problems.set(i64::try_from(count).unwrap_or(i64::MAX));
            tokio::time::sleep(PROBLEM_POLL_INTERVAL).await;
        }
    });
    tokio::spawn(async move {
        loop {
            version.set(topology.borrow_and_update().version().cast_signed());
            if topology.changed().await.is_err() {
                return;
            }
        }
    });
    Ok(())
}
