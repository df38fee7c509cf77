//! Cluster membership of this process, and its metrics.

use std::sync::Arc;
use std::time::Duration;

use prometheus::{Gauge, Registry};
use tokio::sync::watch;
use varve_bucket::Bucket;
use varve_cluster::{Cluster, ClusterError, Deps, NodeConfig, Topology};
use varve_config::Config;
use varve_model::format;
use varve_runtime::{Shutdown, ShutdownToken};

use super::NodeDeps;
use super::table_store::BucketTableStore;
use crate::cli::Failure;

/// Interval between updates of the metrics about the cluster's health.
const HEALTH_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Creates this process's cluster node, backed by the cluster table in the bucket.
pub(super) async fn open(
    config: &Config,
    deps: &NodeDeps,
    bucket: &Bucket,
) -> Result<Cluster, Failure> {
    let node = NodeConfig {
        data_dir: config.data_dir.clone(),
        address: deps.address.clone(),
        roles: config.roles.iter().map(|role| role.name().to_owned()).collect(),
        cluster: config.cluster.clone(),
        host_name: super::host_name(),
        ingester_dir: config.ingester_dir(),
    };
    let deps = Deps {
        store: Arc::new(BucketTableStore(bucket.clone())),
        pool: Arc::clone(&deps.pool),
        disk: Arc::clone(&deps.disk),
        clock: Arc::clone(&deps.clock),
    };
    Ok(Cluster::open(node, deps).await?)
}

/// Runs the cluster membership protocol until shutdown. Stops the process if the node leaves the
/// cluster or is not allowed to be a member.
pub(super) async fn run_membership(cluster: Cluster, token: ShutdownToken, process: Shutdown) {
    varve_runtime::spawn(cluster.clone().monitor_network());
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
    let gauge = |name: &str, help: &str| -> Result<Gauge, Failure> {
        let gauge = Gauge::new(name, help)?;
        registry.register(Box::new(gauge.clone()))?;
        Ok(gauge)
    };
    let version = gauge(
        "varve_cluster_version",
        "Version of the cluster table that this process currently uses.",
    )?;
    let active_format =
        gauge("varve_cluster_format", "Cluster format in which this process writes data.")?;
    let supported_format = gauge(
        "varve_cluster_supported_format",
        "Newest cluster format that this build supports, regardless of `cluster.max_format`.",
    )?;
    supported_format.set(format::supported().into());
    let problems = gauge(
        "varve_cluster_problems",
        "Number of problems that `varve cluster status` reports, without notices. Only the \
         controller counts problems; all other processes report 0.",
    )?;
    let under_replicated = gauge(
        "varve_cluster_under_replicated_partitions",
        "Number of partitions with fewer running replicas than were configured or previously \
         reached. Only the controller counts them; all other processes report 0.",
    )?;
    let losses = gauge(
        "varve_cluster_data_losses",
        "Number of possible data losses that no operator has acknowledged.",
    )?;
    let clock_offset = gauge(
        "varve_cluster_clock_offset_seconds",
        "How far this node's clock is ahead of the median clock of all nodes, in seconds.",
    )?;
    let bucket_isolated = gauge(
        "varve_cluster_bucket_isolated",
        "1 if this node cannot reach the bucket while other nodes can, and 0 otherwise.",
    )?;
    let broken_links = gauge(
        "varve_cluster_broken_links",
        "Number of running nodes to which this node cannot connect directly.",
    )?;
    let isolated = gauge(
        "varve_cluster_isolated",
        "1 if this node is cut off from the cluster while other nodes do its work, and 0 otherwise.",
    )?;
    varve_runtime::spawn(async move {
        loop {
            let health = cluster.health();
            problems.set(health.problems as f64);
            under_replicated.set(health.under_replicated.into());
            losses.set(health.losses as f64);
            clock_offset.set(health.clock_offset_ms as f64 / 1000.0);
            bucket_isolated.set(u8::from(health.bucket_isolated).into());
            broken_links.set(health.broken_links as f64);
            isolated.set(u8::from(health.is_isolated).into());
            tokio::time::sleep(HEALTH_POLL_INTERVAL).await;
        }
    });
    varve_runtime::spawn(async move {
        loop {
            version.set(topology.borrow_and_update().version() as f64);
            active_format.set(format::active().into());
            if topology.changed().await.is_err() {
                return;
            }
        }
    });
    Ok(())
}
