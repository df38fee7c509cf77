//! Creates and verifies snapshots.
//!
//! A backup only reads its source, so garbage collection can delete the blocks of the version that
//! it copies. The backup then continues with the newest version, and keeps the blocks that it has.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::Duration;

use ulid::Ulid;
use varve_bucket::catalog::{CatalogContents, UndoRecord};
use varve_bucket::{Catalog, paths};
use varve_model::{Error, ErrorKind, TenantId};

use crate::backup::{catalog_path, revisions_path, state_path};
use crate::history::{Succession, TenantCatalog};
use crate::intact::{Copies, Revisions};
use crate::lock::{Lock, Operation};
use crate::origin::Origin;
use crate::restore::periods;
use crate::state::StateObjects;
use crate::transfer::Transfer;
use crate::{Backup, BlockStore, DamagedBlock, Progress, Result, Roles, SnapshotInfo};

/// Interval at which a backup checks whether a concurrent pruning has ended.
const PRUNE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The state of one attempt of [`Backup::create`].
struct Creation<'a> {
    backup: &'a Backup,
    source: &'a Catalog,
    succession: Succession<'a>,
    skips_damaged: bool,
    progress: &'a Progress,
}

impl Backup {
    /// Creates a snapshot of the bucket of `source`, which may be in use and is only read. The snapshot
    /// appears atomically, and is durable on return. After a failure, the next call copies only the
    /// remaining blocks.
    ///
    /// With `skips_damaged`, the snapshot records the periods of damaged and lost blocks as missing. If
    /// the previous snapshot has these periods, the new snapshot starts a new history.
    ///
    /// # Errors
    /// Returns `Conflict` if the snapshots belong to another cluster, and `Corrupt` if the source has
    /// lost samples of the previous snapshot or has an unfinished restore. These errors precede all
    /// writes. Also fails if a block is damaged and not quarantined, if the source has no catalog, or
    /// if a bucket is unavailable.
    pub async fn create(
        &self,
        source: &Catalog,
        roles: &dyn Roles,
        skips_damaged: bool,
        progress: &Progress,
    ) -> Result<SnapshotInfo> {
        self.check_location(source).await?;
        loop {
            let succession = Succession::examine(self, source, roles, skips_damaged).await?;
            let creation = Creation { backup: self, source, succession, skips_damaged, progress };
            if let Some(info) =
                self.with_lock(Operation::Create, async |lock| creation.attempt(lock).await).await?
            {
                return Ok(info);
            }
        }
    }

    /// Runs the checks with which [`Self::create`] starts. Writes nothing.
    ///
    /// # Errors
    /// Fails if `create` would refuse the bucket of `source`, or if a bucket is unavailable.
    pub async fn check(
        &self,
        source: &Catalog,
        roles: &dyn Roles,
        skips_damaged: bool,
    ) -> Result<()> {
        self.check_location(source).await?;
        Succession::examine(self, source, roles, skips_damaged).await.map(drop)
    }

    /// Fails if the backup is inside a Varve bucket.
    async fn check_location(&self, source: &Catalog) -> Result<()> {
        let root = self.bucket.list_dir(&paths::root()).await?;
        let is_inside = self.bucket.address().is_inside(&source.bucket().address());
        if is_inside || root.dirs.iter().any(|dir| dir == paths::probe().as_str()) {
            return Err(Error::invalid(format!(
                "{} is part of a Varve bucket or of a plain copy; back up to another bucket or prefix",
                self.url()
            )));
        }
        Ok(())
    }

    /// Reads all objects of a snapshot and verifies their checksums. Returns the damaged blocks.
    ///
    /// # Errors
    /// Fails if the backup is unavailable, or if a catalog or the state is unreadable.
    pub async fn verify(
        &self,
        snapshot: &SnapshotInfo,
        progress: &Progress,
    ) -> Result<Vec<DamagedBlock>> {
        self.state(snapshot.id).await?;
        let mut damaged = Vec::new();
        for tenant in &snapshot.tenants {
            let contents = self.catalog(snapshot.id, tenant).await?;
            damaged.extend(self.blocks().verify_all(tenant, &contents.blocks, progress).await?);
        }
        Ok(damaged)
    }
}

impl Creation<'_> {
    /// Creates a snapshot. Returns `None` if the lock has expired, which may have let pruning delete
    /// some of its files.
    async fn attempt(&self, lock: &Lock<'_>) -> Result<Option<SnapshotInfo>> {
        let (backup, bucket) = (self.backup, self.source.bucket());
        while backup.is_running(Operation::Prune).await? {
            tokio::time::sleep(PRUNE_POLL_INTERVAL).await;
        }
        let previous = backup.snapshot_ids().await?.pop();
        // The clock of the previous backup may have been ahead.
        let id =
            backup.new_id().max(previous.map_or(Ulid::nil(), |id| Ulid(id.0.saturating_add(1))));
        let verified = match previous {
            Some(id) => backup.revisions(id).await?,
            None => Revisions::new(),
        };
        let succession = &self.succession;
        let mut info = SnapshotInfo {
            id,
            complete_until_ms: i64::MIN,
            tenants: Vec::new(),
            blocks: 0,
            bytes: 0,
            missing: succession.coverage.missing.clone(),
            last_sample_ms: None,
            origin: None,
        };
        let mut tenants = BTreeSet::from_iter(self.source.tenants().await?);
        tenants.extend(succession.tenants().cloned());
        let (tenants, mut versions) = (Vec::from_iter(tenants), Vec::new());
        let (mut history, mut markers) = (succession.history.clone(), BTreeMap::new());
        let mut revisions = Revisions::new();
        let (from, to) = (&BlockStore::of_bucket(bucket), &backup.blocks());
        for tenant in &tenants {
            let saved = succession.saved_catalog(tenant).await?;
            let transfer = Transfer { from, to, tenant, progress: self.progress };
            let mut copies = Copies::list(transfer, &verified).await?;
            let (current, damaged) = self.copy_tenant(tenant, &saved.contents, &mut copies).await?;
            revisions.extend(copies.into_revisions().await?);
            // The bucket may have lost samples since it was examined.
            let losses = succession.losses(&saved, &current, &damaged).await?;
            succession.check(&losses)?;
            history.take_if(|_| !losses.is_empty() || succession.is_unproven.get());
            let TenantCatalog { mut contents, marker_ms, .. } = current;
            let omitted = contents.omit_blocks(|id| damaged.contains(&id));
            let lost = losses.iter().map(|loss| loss.period.range).collect();
            info.missing.extend(periods(tenant, &omitted.union(&lost)));
            versions.push(contents.version);
            if contents.version > 0 {
                backup.write(&catalog_path(id, tenant), &contents).await?;
                markers.extend(marker_ms.map(|ms| (tenant.to_string(), ms)));
                info.add(tenant, &contents);
            }
        }
        if info.tenants.is_empty() {
            return Err(Error::invalid(format!(
                "bucket {} has no blocks to back up; check --bucket-url, or ship the samples first",
                bucket.url()
            )));
        }
        info.complete_until_ms =
            succession.coverage.shipped_until_ms.unwrap_or(info.complete_until_ms);
        let owner_since = succession.owner_since.as_ref().or(succession.history.as_ref());
        info.origin = Some(Origin {
            bucket: bucket.address(),
            owner_since: owner_since.map_or_else(|| id.to_string(), String::clone),
            history: history.unwrap_or_else(|| id.to_string()),
            restored_ms: succession.restored_ms,
            markers,
        });
        backup.write(&revisions_path(id), &revisions).await?;
        // The state is read last, so that it records all deletions up to the copied versions.
        let mut state = StateObjects::read(bucket, &tenants).await?;
        tenants
            .iter()
            .zip(versions)
            .for_each(|(tenant, version)| omit_later_undos(&mut state, tenant, version));
        backup.write(&state_path(id), &state).await?;
        if lock.is_valid() {
            backup.commit(&info).await?;
        }
        if !lock.is_valid() {
            backup.remove(id).await?;
            return Ok(None);
        }
        Ok(Some(info))
    }

    /// Copies the blocks of a recent version of a tenant's catalog. Returns that version, and its
    /// damaged blocks if they are skipped.
    async fn copy_tenant<'t>(
        &self,
        tenant: &'t TenantId,
        known: &CatalogContents,
        copies: &mut Copies<'_>,
    ) -> Result<(TenantCatalog<'t>, HashSet<Ulid>)> {
        let mut current = TenantCatalog::read(self.source, tenant, known).await?;
        loop {
            let mut damaged = copies.complete(&current.contents.blocks).await?;
            let is_needed = |of: &CatalogContents, damaged: &DamagedBlock| {
                of.blocks
                    .iter()
                    .any(|block| block.id == damaged.id && block.quarantine_reason.is_none())
            };
            damaged.retain(|block| is_needed(&current.contents, block));
            let Some(first) = damaged.first() else { return Ok((current, HashSet::new())) };
            let newest = TenantCatalog::read(self.source, tenant, &current.contents).await?;
            if damaged.iter().all(|block| is_needed(&newest.contents, block)) {
                if !self.skips_damaged {
                    let advice = "restore the block, or pass --skip-damaged-blocks";
                    return Err(Error::new(ErrorKind::Corrupt, format!("{first}; {advice}")));
                }
                return Ok((current, damaged.iter().map(|block| block.id).collect()));
            }
            current = newest;
        }
    }
}

impl SnapshotInfo {
    /// Adds the catalog of a tenant to the summary.
    fn add(&mut self, tenant: &TenantId, contents: &CatalogContents) {
        self.tenants.push(tenant.clone());
        self.blocks += contents.blocks.len() as u64;
        self.bytes += contents.blocks.iter().map(|block| block.size()).sum::<u64>();
        self.complete_until_ms = self.complete_until_ms.max(contents.complete_until_ms());
        self.last_sample_ms = self.last_sample_ms.max(contents.last_sample_ms());
    }
}

/// Removes the records of the imports that were undone after `version`, which still lists them.
fn omit_later_undos(state: &mut StateObjects, tenant: &TenantId, version: u64) {
    let is_later = |name: &str| UndoRecord::parse(name).is_some_and(|undo| undo.version >= version);
    let dir = paths::undone_imports(tenant);
    let later: Vec<_> = state
        .in_dir(dir)
        .map(|(path, _)| path.clone())
        .filter(|path| is_later(path.file_name()))
        .collect();
    later.iter().for_each(|path| drop(state.0.remove(path)));
}
