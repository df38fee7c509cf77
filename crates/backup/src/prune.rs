//! Removes old snapshots, and the files that no remaining snapshot needs.

use std::collections::HashSet;
use std::time::Duration;

use ulid::Ulid;
use varve_bucket::{BucketAddress, ObjectPath};
use varve_model::{Error, ErrorKind};

use crate::backup::{contents_dir, dir, time_of};
use crate::lock::{Lock, Operation};
use crate::origin::with_origins;
use crate::state::delete_all;
use crate::{Backup, IN_FLIGHT, Result};

/// The snapshots to keep. A snapshot is kept if it meets either condition, if it is the newest, or if
/// it belongs to an earlier history.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keep {
    /// Number of the newest snapshots.
    pub last: usize,
    /// Maximum age.
    pub within: Duration,
    /// Whether the snapshots of earlier histories are pruned too.
    pub prunes_all_histories: bool,
}

/// The result of pruning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// The removed snapshots.
    pub removed: Vec<Ulid>,
    /// Number of remaining snapshots.
    pub kept: usize,
    /// Number of the remaining snapshots that were exempt, because they belong to earlier histories.
    pub exempt: usize,
    /// Size of the deleted files in bytes, or `None` if a backup is running and may need them.
    pub freed_bytes: Option<u64>,
}

impl Backup {
    /// Removes the snapshots that `keep` does not select. Unless a backup is running, also deletes the
    /// files that no snapshot needs. An interrupted call leaves all remaining snapshots complete.
    ///
    /// # Errors
    /// Returns `Conflict` if the newest snapshot was made from another bucket than `source`. Also fails
    /// if the backup is unavailable, has no snapshot, or if a remaining snapshot is unreadable.
    pub async fn prune(&self, keep: Keep, source: Option<&BucketAddress>) -> Result<PruneReport> {
        // The only remaining snapshot must not be an unreadable one.
        self.needed_dirs(&[self.snapshot(None).await?.id]).await?;
        self.with_lock(Operation::Prune, async |lock| {
            let is_in_use = self.is_running(Operation::Create).await?;
            let mut kept = self.snapshot_ids().await?;
            let mut exempt = self.other_histories(source).await?;
            if keep.prunes_all_histories {
                exempt.clear();
            }
            kept.retain(|id| !exempt.contains(id));
            let oldest_ms = self
                .clock
                .now_ms()
                .saturating_sub(keep.within.as_millis().try_into().unwrap_or(i64::MAX));
            let older = kept.len().saturating_sub(keep.last.max(1));
            let removed: Vec<Ulid> =
                kept.extract_if(..older, |id| time_of(*id) <= oldest_ms).collect();
            for id in &removed {
                self.remove(*id).await?;
            }
            kept.extend_from_slice(&exempt);
            let freed_bytes =
                if is_in_use { None } else { Some(self.delete_unneeded(&kept, lock).await?) };
            Ok(PruneReport { removed, kept: kept.len(), exempt: exempt.len(), freed_bytes })
        })
        .await
    }

    /// Returns the snapshots that do not belong to the newest history. Fails if that history belongs to
    /// another bucket than `source`.
    async fn other_histories(&self, source: Option<&BucketAddress>) -> Result<Vec<Ulid>> {
        let all = self.readable_snapshots().await?;
        let Some((newest, origin)) = with_origins(&all).next_back() else { return Ok(Vec::new()) };
        if let Some(source) = source.filter(|source| **source != origin.bucket) {
            let text = format!(
                "failed to prune {}: its newest snapshot was made from bucket {}, not from {source}; use the settings of that cluster, or back up this cluster first. The credentials of the backup belong in --backup-objstore-config-file",
                self.url(),
                origin.bucket
            );
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        // No backup has compared the later snapshots, which have no origin, with the bucket.
        let others = all.iter().filter(|of| of.id > newest.id || !origin.includes(of));
        Ok(others.map(|snapshot| snapshot.id).collect())
    }

    /// Returns the directories that hold the objects of `snapshots`.
    async fn needed_dirs(&self, snapshots: &[Ulid]) -> Result<HashSet<ObjectPath>> {
        let (mut dirs, blocks) = (HashSet::new(), self.blocks());
        for &id in snapshots {
            dirs.extend([contents_dir(id), contents_dir(id).join("catalogs")]);
            for tenant in self.snapshot(Some(id)).await?.tenants {
                let contents = self.catalog(id, &tenant).await?;
                dirs.extend(
                    contents.blocks.iter().map(|block| blocks.block_dir(&tenant, block.id)),
                );
            }
        }
        Ok(dirs)
    }

    /// Deletes the objects that `snapshots` do not need, and returns their size in bytes.
    async fn delete_unneeded(&self, snapshots: &[Ulid], lock: &Lock<'_>) -> Result<u64> {
        let needed = self.needed_dirs(snapshots).await?;
        let mut objects = self.bucket.list(&self.blocks().root).await?;
        objects.extend(self.bucket.list(&dir("contents")).await?);
        objects.retain(|object| object.path.parent().is_some_and(|dir| !needed.contains(&dir)));
        for batch in objects.chunks(IN_FLIGHT) {
            if !lock.is_valid() {
                let text =
                    "failed to prune the backup: its lock has expired; run the command again";
                return Err(Error::new(ErrorKind::Timeout, text));
            }
            delete_all(&self.bucket, batch.iter().map(|object| object.path.clone()).collect())
                .await?;
        }
        Ok(objects.iter().map(|object| object.size).sum())
    }
}
