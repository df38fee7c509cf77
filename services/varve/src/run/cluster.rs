//! This process as a node of its cluster, and the metrics of that.

use std::sync::Arc;
use std::time::Duration;

use prometheus::{IntGauge, Registry};
use tokio::sync::watch;
use varve_bucket::Bucket;
use varve_cluster::{Address, Cluster, ClusterError, Deps, NodeConfig, Pool, Topology};
use varve_disk::RealDisk;
use varve_runtime::{Clock, Shutdown, ShutdownToken};

use super::table_store::ClusterFolder;
use crate::cli::Failure;
use crate::config::Config;

/// How often the cluster's problems are counted.
const LOOK_EVERY: Duration = Duration::from_secs(10);

/// This process as a node of the cluster that its bucket is.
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
        store: Arc::new(ClusterFolder(bucket.clone())),
        pool: Arc::clone(pool),
        disk: Arc::new(RealDisk),
        clock: Arc::clone(clock),
    };
    Ok(Cluster::open(node, deps).await?)
}

/// Takes part in the cluster until shutdown. A node that has left it, or must not be in
/// it, stops its process.
pub(super) async fn take_part(cluster: Cluster, token: ShutdownToken, process: Shutdown) {
    match cluster.run(token).await {
        Ok(()) => {}
        Err(left @ ClusterError::Left(_)) => {
            tracing::info!("{left}");
            process.request();
        }
        Err(error) => {
            tracing::error!(%error, "this process can be no node of its cluster");
            process.fail(error);
        }
    }
}

/// Shows what this process knows of the cluster: the version of its table, and how many problems
/// there are.
pub(super) fn show(
    registry: &Registry,
    cluster: Cluster,
    mut topology: watch::Receiver<Arc<Topology>>,
) -> Result<(), Failure> {
    let gauge = |name: &str, help: &str| -> Result<IntGauge, Failure> {
        let gauge = IntGauge::new(name, help)?;
        registry.register(Box::new(gauge.clone()))?;
        Ok(gauge)
    };
    let help = "Version of the cluster table that this process follows.";
    let version = gauge("varve_cluster_version", help)?;
    let help = "Problems that varve cluster status tells of: all at the controller, else none.";
    let problems = gauge("varve_cluster_problems", help)?;
    tokio::spawn(async move {
        loop {
            let count = cluster.known_problems();
            problems.set(i64::try_from(count).unwrap_or(i64::MAX));
            tokio::time::sleep(LOOK_EVERY).await;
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
