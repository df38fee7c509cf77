//! Garbage collection in the bucket's cluster directory: the controller deletes old table versions,
//! and the objects of data directories that no longer belong to the cluster.
//!
//! Rule T-13 in `docs/formats/cluster.md` explains why a deleted version cannot fork the history.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use varve_model::Error;

use crate::ClusterError;
use crate::control::JOIN_REQUEST_PREFIX;
use crate::member::Member;
use crate::unshipped::RECORD_PREFIX;
use crate::versions::{RETAINED_VERSIONS, version};

/// Interval between runs.
pub(crate) const GC_INTERVAL: Duration = Duration::from_secs(2 * 3600);

impl Member {
    /// Collects garbage periodically while this node is the controller.
    pub(crate) async fn collect_garbage(&self) -> ClusterError {
        let mut unused = BTreeSet::new();
        loop {
            sleep(GC_INTERVAL).await;
            unused = self.collect_once(&unused).await.unwrap_or_else(|error| {
                tracing::warn!(%error, "failed to delete old cluster objects, retrying later");
                BTreeSet::new()
            });
        }
    }

    /// Deletes the old versions, and the objects in `was_unused` that are still unused. Returns the
    /// other unused objects, which may belong to a process that is about to join.
    async fn collect_once(&self, was_unused: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
        let Some((oldest_in_use, data_dirs)) = self.in_use() else { return Ok(BTreeSet::new()) };
        let mut names = self.store.list().await?;
        // Versions must be deleted in ascending order.
        names.sort();
        let newest = names.iter().filter_map(|name| version(name)).max().unwrap_or(0);
        let last_old = oldest_in_use.min(newest).saturating_sub(RETAINED_VERSIONS);
        let mut unused = BTreeSet::new();
        for name in names {
            let is_unused = data_dir_of(&name).is_some_and(|id| !data_dirs.contains(id));
            let is_old = version(&name).is_some_and(|version| version <= last_old);
            if is_old || (is_unused && was_unused.contains(&name)) {
                debug_assert!(
                    version(&name).zip(self.table()).is_none_or(|(deleted, own)| {
                        deleted <= own.version.saturating_sub(RETAINED_VERSIONS)
                    }),
                    "T-13: the recent version {name} is deleted"
                );
                self.store.remove(&name).await?;
            } else if is_unused {
                unused.insert(name);
            }
        }
        Ok(unused)
    }

    /// Returns the oldest table version that a node may be using, and the data directory IDs of the
    /// nodes and joining processes. Returns `None` unless this node is the controller.
    fn in_use(&self) -> Option<(u64, BTreeSet<String>)> {
        let (state, now) = (self.state.lock(), Instant::now());
        let (table, reports) = (state.table.as_deref()?, state.reports.as_ref()?);
        let nodes = table.nodes.iter().map(|node| &node.info.data_dir_id);
        // A node that does not report may be suspended at any version.
        let versions = nodes.clone().map(|id| reports.of(id, now).map_or(0, |r| r.version));
        let joining = reports.join_requests(table, now).map(|report| &report.info.data_dir_id);
        Some((versions.min()?, nodes.chain(joining).cloned().collect()))
    }
}

/// Returns the ID of the data directory to which an object belongs.
fn data_dir_of(name: &str) -> Option<&str> {
    name.strip_prefix(JOIN_REQUEST_PREFIX).or_else(|| name.strip_prefix(RECORD_PREFIX))
}
