//! Deletion receipts. A receipt reports when a deletion was requested, when it was applied to all
//! blocks, and when the last file with the deleted samples was removed from the bucket.
//!
//! Receipts do not expire, because imports use them to omit deleted samples.

use std::collections::{BTreeMap, HashSet};

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{Deletion, TenantId};

use super::deletions::DeletionEvent;
use super::error::Result;
use super::tenant::Inner;
use super::{Catalog, ListedDeletion, Snapshot};
use crate::paths::{self, DeletionObject, ObjectPath};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;

/// The progress of a deletion.
#[derive(Clone, Debug, PartialEq)]
pub struct Receipt {
    /// The deletion's ID.
    pub id: Ulid,
    /// The selectors and time range of the deleted samples.
    pub deletion: Deletion,
    /// The time when the deletion was requested, in milliseconds since the epoch.
    pub requested_ms: i64,
    /// The time when the last block with the deleted samples was replaced, in milliseconds since
    /// the epoch. `None` while some block may still hold them.
    pub erased_ms: Option<i64>,
    /// The time when the last file with the deleted samples was removed from the bucket, in
    /// milliseconds since the epoch.
    pub files_removed_ms: Option<i64>,
    /// Quarantined blocks that may hold the deleted samples and cannot be rewritten. The deletion
    /// stays active as long as they are listed.
    pub unreadable: Vec<Ulid>,
}

/// The state of a deletion, derived from the names of its objects.
#[derive(Default)]
struct Progress {
    /// The paths of all objects that record the deletion. The object with the selectors and time
    /// range comes first.
    objects: Vec<ObjectPath>,
    /// The catalog version in which the deletion stopped being active, and that version's creation
    /// time. If there are several such versions, this is the latest.
    erased: Option<(u64, i64)>,
    files_removed_ms: Option<i64>,
}

impl Catalog {
    /// Returns the receipts of up to `limit` deletions of a tenant, newest first.
    ///
    /// A receipt is kept until a later deletion of all samples has finished. This method makes one
    /// LIST request, plus one request per receipt.
    pub async fn receipts(&self, tenant: &TenantId, limit: usize) -> Result<Vec<Receipt>> {
        let newest = self.refresh(tenant).await?;
        let active: HashSet<Ulid> = newest.deletions().iter().map(|d| d.id).collect();
        let mut unreadable = Vec::new();
        if !active.is_empty() {
            unreadable = newest.all_blocks().await?;
            unreadable.retain(|block| block.quarantine_reason.is_some());
        }
        let progress = self.0.progress(tenant).await?;
        let receipts = stream::iter(progress.into_iter().rev().take(limit))
            .map(|(id, progress)| async move {
                Ok(self.0.deletion(tenant, id).await?.map(|listed| (listed, progress)))
            })
            .buffered(IN_FLIGHT);
        let receipts = receipts.try_filter_map(|found| std::future::ready(Ok(found)));
        let receipt = |(listed, progress): (ListedDeletion, Progress)| {
            let ListedDeletion { id, deletion } = listed;
            let erased = progress.erased.filter(|_| !active.contains(&id));
            let holds =
                |block: &&BlockEntry| erased.is_none() && block.may_be_affected_by(&deletion);
            let unreadable = unreadable.iter().filter(holds).map(|block| block.id).collect();
            Receipt {
                id,
                requested_ms: i64::try_from(id.timestamp_ms()).unwrap_or(i64::MAX),
                erased_ms: erased.map(|(_, ms)| ms),
                files_removed_ms: progress.files_removed_ms,
                unreadable,
                deletion,
            }
        };
        receipts.map_ok(receipt).try_collect().await
    }

    /// Returns the deletions that later imports and repairs must respect, newest first. A deletion covers
    /// no samples that are newer than its request, even if its time range is open-ended.
    ///
    /// # Errors
    /// Fails if the receipts cannot be read.
    pub async fn past_deletions(&self, tenant: &TenantId) -> Result<Vec<Deletion>> {
        let deletions = self.receipts(tenant, usize::MAX).await?.into_iter().map(|receipt| {
            let mut deletion = receipt.deletion;
            deletion.range.end = deletion.range.end.min(receipt.requested_ms);
            deletion
        });
        Ok(deletions.filter(|deletion| !deletion.range.is_empty()).collect())
    }
}

impl Inner {
    /// Lists the recorded state of all deletions of a tenant.
    async fn progress(&self, tenant: &TenantId) -> Result<BTreeMap<Ulid, Progress>> {
        let listing = self.bucket.list_dir(&paths::deletions(tenant)).await?;
        let mut all: BTreeMap<Ulid, Progress> = BTreeMap::new();
        for object in listing.objects {
            let Some((id, kind)) = paths::parse_deletion(object.path.file_name()) else { continue };
            let progress = all.entry(id).or_default();
            let mut at = progress.objects.len();
            match kind {
                DeletionObject::Content => at = 0,
                DeletionObject::Erased(version, ms) => {
                    progress.erased = progress.erased.max(Some((version, ms)));
                }
                DeletionObject::Gone(ms) => progress.files_removed_ms = Some(ms),
            }
            progress.objects.insert(at, object.path);
        }
        Ok(all)
    }

    /// Returns the recorded deletions, sorted by version. Omits those whose files were all removed,
    /// unless `includes_gone` is set.
    pub(crate) async fn recorded_deletions(
        &self,
        tenant: &TenantId,
        includes_gone: bool,
    ) -> Result<Vec<ListedDeletion>> {
        let mut all = self.progress(tenant).await?;
        all.retain(|_, progress| includes_gone || progress.files_removed_ms.is_none());
        let reads = stream::iter(all.into_keys()).map(|id| self.deletion(tenant, id));
        let found: Vec<_> = reads.buffered(IN_FLIGHT).try_collect().await?;
        let mut deletions: Vec<ListedDeletion> = found.into_iter().flatten().collect();
        deletions.sort_by_key(|listed| listed.deletion.version);
        Ok(deletions)
    }

    /// Returns the highest version in which a deletion stopped being active, or 0.
    pub(super) async fn last_erasure(&self, tenant: &TenantId) -> Result<u64> {
        let all = self.progress(tenant).await?.into_values();
        Ok(all.filter_map(|progress| progress.erased).max().map_or(0, |(version, _)| version))
    }

    /// Records that files hold the samples of `deletions`, even if their receipts were complete.
    pub(super) async fn reactivate(
        &self,
        tenant: &TenantId,
        deletions: &[ListedDeletion],
    ) -> Result<()> {
        let all = self.progress(tenant).await?;
        for id in deletions.iter().map(|listed| listed.id) {
            if let Some(ms) = all.get(&id).and_then(|progress| progress.files_removed_ms) {
                self.bucket.delete(&paths::deletion_files_removed(tenant, id, ms)).await?;
            }
        }
        self.put_notes(tenant, deletions.iter().cloned().map(DeletionEvent::Listed).collect()).await
    }

    /// Updates the receipts after a garbage collection run: records the deletions whose files are
    /// now all removed, and deletes the receipts that a deletion of all samples supersedes.
    ///
    /// `floor` is the highest garbage collected version after the run, and `live` holds the blocks
    /// that the remaining versions reference. Any other block that is still in the bucket is
    /// `stranded`, or too young to be deleted.
    pub(crate) async fn update_receipts(
        &self,
        newest: &Snapshot,
        floor: u64,
        live: &HashSet<Ulid>,
        stranded: &[BlockEntry],
    ) -> Result<()> {
        let (tenant, now_ms) = (newest.tenant(), self.clock.now_ms());
        let is_active = |id: Ulid| newest.deletions().iter().any(|listed| listed.id == id);
        let mut waiting = Vec::new();
        for (id, progress) in self.progress(tenant).await? {
            let Some((version, ms)) = progress.erased else { continue };
            if progress.files_removed_ms.is_none() && version <= floor + 1 && !is_active(id) {
                waiting.push((id, ms));
            }
        }
        if waiting.is_empty() {
            return Ok(());
        }
        // An uncommitted block that was built from the old blocks also holds the samples.
        let listing = self.bucket.list_dir(&paths::blocks(tenant)).await?;
        let ids = listing.dirs.iter().filter_map(|id| Ulid::from_string(id).ok());
        let unlisted: Vec<Ulid> = ids.filter(|id| !live.contains(id)).collect();
        for (id, erased_ms) in waiting {
            let Some(listed) = self.deletion(tenant, id).await? else { continue };
            let is_unaffected = |id: &Ulid| {
                stranded.iter().any(|b| b.id == *id && !b.may_be_affected_by(&listed.deletion))
            };
            let oldest =
                unlisted.iter().filter(|id| !is_unaffected(id)).map(Ulid::timestamp_ms).min();
            let oldest = oldest.and_then(|ms| i64::try_from(ms).ok()).unwrap_or(i64::MAX);
            if erased_ms.saturating_add(self.config.deletion_delay.as_ms()) < oldest {
                if listed.selects_all() {
                    self.delete_receipts_before(tenant, id).await?;
                }
                let path = paths::deletion_files_removed(tenant, id, now_ms);
                self.bucket.put(&path, Default::default()).await?;
            }
        }
        Ok(())
    }

    /// Deletes the receipts of the finished deletions before `id`. Their selectors contain label
    /// values, which must not outlive the purge of a tenant.
    async fn delete_receipts_before(&self, tenant: &TenantId, id: Ulid) -> Result<()> {
        for (earlier, progress) in self.progress(tenant).await? {
            if earlier < id && progress.files_removed_ms.is_some() {
                // Delete the object with the selectors first. If it outlived the `gone` object, the
                // deletion would appear unfinished.
                for object in progress.objects {
                    self.bucket.delete(&object).await?;
                }
            }
        }
        Ok(())
    }
}
