//! Cache keys for query results that are computed only from blocks. Such a result stays valid as
//! long as its blocks and the active deletions do not change.

use std::sync::Arc;

use varve_model::rollup::Resolutions;
use varve_model::{Error, TimeRange};
use varve_promql::source::Selection;

use crate::seam::{self, SeamAction};
use crate::{Session, estimate};

/// Identifies the blocks and deletions that a set of selects reads. If two keys are equal, the
/// selects return the same data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShippedDataKey {
    /// The names of the catalog leaves that are read, and the IDs of the blocks that are not in a
    /// leaf yet.
    names: Vec<String>,
    /// The versions of the active deletions.
    deletions: Vec<u64>,
    raw_horizon: i64,
}

impl ShippedDataKey {
    /// Returns the key's heap memory size, in bytes.
    pub fn memory(&self) -> usize {
        let names = self.names.iter().map(|name| size_of::<String>() + name.len());
        names.sum::<usize>() + size_of_val(&self.deletions[..])
    }
}

impl Session {
    /// Returns the end of the latest window that has blocks, in milliseconds since the epoch.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read.
    pub async fn shipped_until(&self) -> Result<Option<i64>, Error> {
        let snapshot = self.pin().await?;
        let fresh = snapshot.fresh(TimeRange::ALL).map(|block| block.range.end);
        Ok(snapshot.leaves(TimeRange::ALL).map(|leaf| leaf.window_end).chain(fresh).max())
    }

    /// Returns the cache key for the data that `selections` read at the pinned catalog version.
    /// Returns `None` if the result cannot be cached, because a head has matching samples that are
    /// not in that version's blocks.
    ///
    /// # Errors
    /// Fails if the catalog cannot be read or an ingester is unavailable.
    pub async fn shipped_data_key(
        self: &Arc<Self>,
        selections: &[Selection],
    ) -> Result<Option<ShippedDataKey>, Error> {
        let snapshot = self.pin().await?;
        let (version, mut names) = (snapshot.version(), Vec::new());
        let settled_version = self.reader.catalog.settled_version(&snapshot);
        for Selection { matchers, range, .. } in selections {
            let range = crate::select::with_start(*range);
            let call = estimate::estimate_call(matchers);
            for head in self.query_heads(settled_version, range, &call).await? {
                if head.value.series > 0
                    || seam::check(version, head.released_at) != SeamAction::Closed
                {
                    return Ok(None);
                }
            }
            names.extend(snapshot.leaves(range).map(|leaf| leaf.name.clone()));
            names.extend(snapshot.fresh(range).map(|block| block.id.to_string()));
        }
        if self.released_by_expired_groups().await? > version {
            return Ok(None);
        }
        let deletions = snapshot.deletions().iter().map(|one| one.deletion.version).collect();
        Ok(Some(ShippedDataKey { names, deletions, raw_horizon: snapshot.raw_horizon() }))
    }

    /// Records in the coverage that `steps` steps of the result came from the results cache, and
    /// were computed from blocks of the given resolutions.
    pub fn reuse(&self, steps: u64, resolutions: Resolutions) {
        self.update_coverage(|coverage| {
            coverage.cached_steps = Some(steps);
            coverage.resolutions = coverage.resolutions.union(resolutions);
        });
    }
}
