//! The server's reaction to an object store that lacks a required feature.

use varve_bucket::{Bucket, BucketError};
use varve_cluster::{Cluster, TableStore};
use varve_config::Role;
use varve_wire::v1::ClusterProblem;

use super::table_store::BucketTableStore;

/// Checks the store in the background. The live ingester with the lowest number runs the periodic
/// checks for the whole cluster, because an ingester has write access.
pub(super) fn spawn_checks(bucket: &Bucket, cluster: &Cluster) {
    let cluster = cluster.clone();
    let is_checker = move || {
        let first = cluster.live_nodes(Role::Ingester.name()).into_keys().next();
        first.is_some() && first == cluster.node()
    };
    varve_runtime::spawn(bucket.clone().watch_suitability(Box::new(is_checker)));
    let bucket = bucket.clone();
    varve_runtime::spawn(async move {
        bucket.wait_for_first_check().await;
    });
}

/// Returns an error if this process would found a cluster on an unsuitable store, and otherwise
/// never returns. The nodes of an existing cluster keep running, because they hold unshipped samples.
pub(super) async fn refuse_new_cluster(bucket: &Bucket, cluster: &Cluster) -> BucketError {
    if let Some(error) = bucket.wait_for_first_check().await
        && cluster.node().is_none()
        && !BucketTableStore(bucket.clone()).has_marker().await.unwrap_or(true)
    {
        return error;
    }
    std::future::pending().await
}

/// Returns the problem to report while the store is unsuitable.
pub(super) fn problem(bucket: &Bucket) -> Option<ClusterProblem> {
    Some(ClusterProblem {
        summary: bucket.suspension()?.to_string(),
        impact: "catalog commits, changes of the cluster table and deletions of objects are \
                 suspended; writes continue while local disks have space"
            .to_owned(),
        remedy: "undo the last change to the object store, such as enabling versioning or adding \
                 a pool"
            .to_owned(),
        runbook: "VarveBucketUnsuitable".to_owned(),
        ..Default::default()
    })
}
