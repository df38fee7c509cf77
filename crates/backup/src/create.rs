//! Creates and verifies snapshots.
//!
//! A backup only reads its source, so garbage collection can delete the blocks of the version that
//! it copies. The backup then continues with the newest version, and keeps the blocks that it has.

use std::time::Duration;

use ulid::Ulid;
use varve_bucket::catalog::{CatalogContents, UndoRecord};
use varve_bucket::{Catalog, MissingPeriod, paths};
use varve_model::{Error, ErrorKind, TenantId, TimeRange};

use crate::backup::{catalog_path, state_path};
use crate::blocks::{is_damage, location};
use crate::lock::{Lock, Operation};
use crate::restore::UNFINISHED;
use crate::state::StateObjects;
use crate::transfer::Transfer;
use crate::{Backup, BlockStore, Coverage, DamagedBlock, Progress, Result, Roles, SnapshotInfo};

/// Interval at which a backup checks whether a concurrent pruning has ended.
const PRUNE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The state of one call of [`Backup::create`].
struct Creation<'a> {
    backup: &'a Backup,
    source: &'a Catalog,
    roles: &'a dyn Roles,
    skips_damaged: bool,
    progress: &'a Progress,
}

impl Backup {
    /// Creates a snapshot of the bucket of `source`, which may be in use and is only read. The snapshot
    /// appears atomically, and is durable on return. After a failure, the next call copies only the
    /// remaining files.
    ///
    /// With `skips_damaged`, the snapshot records the periods of damaged blocks as missing.
    ///
    /// # Errors
    /// Returns `Corrupt` if a block is damaged and not quarantined, if a tenant of the previous snapshot
    /// is lost, or if a restore has not finished. Also fails if the source has no
    /// catalog, or if a bucket is unavailable.
    pub async fn create(
        &self,
        source: &Catalog,
        roles: &dyn Roles,
        skips_damaged: bool,
        progress: &Progress,
    ) -> Result<SnapshotInfo> {
        let root = self.bucket.list_dir(&paths::root()).await?;
        let is_inside = self.bucket.endpoint() == source.bucket().endpoint()
            && location(&self.bucket).starts_with(&format!("{}/", location(source.bucket())));
        if is_inside || root.dirs.iter().any(|dir| dir == paths::probe().as_str()) {
            return Err(Error::invalid(format!(
                "{} is part of a Varve bucket or of a plain copy; back up to another bucket or prefix",
                self.url()
            )));
        }
        let creation = Creation { backup: self, source, roles, skips_damaged, progress };
        loop {
            if let Some(info) =
                self.with_lock(Operation::Create, async |lock| creation.attempt(lock).await).await?
            {
                return Ok(info);
            }
        }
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
        let Coverage { shipped_until_ms, missing } = self.roles.coverage(bucket).await?;
        let mut info = SnapshotInfo {
            id,
            complete_until_ms: i64::MIN,
            tenants: Vec::new(),
            blocks: 0,
            bytes: 0,
            missing,
        };
        let (tenants, mut versions) = (self.source.tenants().await?, Vec::new());
        for tenant in &tenants {
            let contents = self.copy_tenant(tenant, previous, &mut info.missing).await?;
            versions.push(contents.version);
            if contents.version > 0 {
                backup.write(&catalog_path(id, tenant), &contents).await?;
                info.tenants.push(tenant.clone());
                info.blocks += contents.blocks.len() as u64;
                info.bytes += contents.blocks.iter().map(|block| block.size()).sum::<u64>();
                info.complete_until_ms = info.complete_until_ms.max(contents.complete_until_ms());
            }
        }
        if info.tenants.is_empty() {
            return Err(Error::invalid(format!(
                "bucket {} has no blocks to back up; check --bucket-url, or ship the samples first",
                bucket.url()
            )));
        }
        self.check_source(&mut info, previous).await?;
        info.complete_until_ms = shipped_until_ms.unwrap_or(info.complete_until_ms);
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

    /// Keeps a damaged bucket from replacing a good snapshot. A purged tenant still has a catalog.
    async fn check_source(&self, info: &mut SnapshotInfo, previous: Option<Ulid>) -> Result<()> {
        let mut lost = match previous {
            Some(id) => match self.backup.snapshot(Some(id)).await {
                Err(error) if is_damage(error.kind) => Vec::new(),
                previous => previous?.tenants,
            },
            None => Vec::new(),
        };
        lost.retain(|tenant| !info.tenants.contains(tenant));
        let defect = match lost.first() {
            Some(tenant) => Some(format!("lacks tenant {tenant}, which the previous snapshot has")),
            None => {
                info.missing.contains(&UNFINISHED).then(|| "has an unfinished restore".to_owned())
            }
        };
        if let Some(defect) = defect.filter(|_| !self.skips_damaged) {
            let url = self.source.bucket().url();
            let text = format!(
                "bucket {url} {defect}; restore the bucket first, or pass --skip-damaged-blocks"
            );
            return Err(Error::new(ErrorKind::Corrupt, text));
        }
        let all_times = |tenant| MissingPeriod { tenant: Some(tenant), range: TimeRange::ALL };
        info.missing.extend(lost.into_iter().map(all_times));
        Ok(())
    }

    /// Copies the blocks of a recent version of a tenant's catalog, and returns that version.
    async fn copy_tenant(
        &self,
        tenant: &TenantId,
        previous: Option<Ulid>,
        missing: &mut Vec<MissingPeriod>,
    ) -> Result<CatalogContents> {
        let known = match previous {
            Some(id) => self.backup.catalog(id, tenant).await,
            None => Ok(CatalogContents::default()),
        };
        let known = known
            .or_else(|error| is_damage(error.kind).then(CatalogContents::default).ok_or(error))?;
        let (from, to) = (&BlockStore::of_bucket(self.source.bucket()), &self.backup.blocks());
        let transfer = Transfer { from, to, tenant, progress: self.progress };
        let mut contents = self.newest_contents(tenant, &known).await?;
        loop {
            let mut damaged = transfer.run(&contents.blocks, &to.list(tenant).await?).await?;
            let is_needed = |of: &CatalogContents, damaged: &DamagedBlock| {
                of.blocks
                    .iter()
                    .any(|block| block.id == damaged.id && block.quarantine_reason.is_none())
            };
            damaged.retain(|block| is_needed(&contents, block));
            let Some(first) = damaged.first() else { return Ok(contents) };
            let newest = self.newest_contents(tenant, &contents).await?;
            if damaged.iter().all(|block| is_needed(&newest, block)) {
                if !self.skips_damaged {
                    let advice = "restore the block, or pass --skip-damaged-blocks";
                    return Err(Error::new(ErrorKind::Corrupt, format!("{first}; {advice}")));
                }
                let periods = contents.omit_blocks(|id| damaged.iter().any(|block| block.id == id));
                missing.extend(
                    periods
                        .as_slice()
                        .iter()
                        .map(|&range| MissingPeriod { tenant: Some(tenant.clone()), range }),
                );
                return Ok(contents);
            }
            contents = newest;
        }
    }

    async fn newest_contents(
        &self,
        tenant: &TenantId,
        known: &CatalogContents,
    ) -> Result<CatalogContents> {
        loop {
            let newest = self.source.reload(tenant).await?;
            match newest.contents(known).await {
                Err(error)
                    if error.is_version_gone()
                        && self.source.reload(tenant).await?.version() > newest.version() => {}
                contents => return Ok(contents?),
            }
        }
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
