//! Decides whether a bucket may add a snapshot to a backup, and which snapshots it may replace.
//!
//! A *history* is a sequence of snapshots of one bucket, in which no snapshot lacks samples of its
//! predecessor by accident. Pruning stays within the newest history. A bucket that has lost samples
//! is refused, and so is a clone. An accepted loss and a move to another bucket start a new history.

use std::cell::Cell;
use std::collections::{BTreeSet, HashSet};

use ulid::Ulid;
use varve_bucket::catalog::CatalogContents;
use varve_bucket::{Catalog, MissingPeriod};
use varve_model::date::CivilTime;
use varve_model::shell::quote;
use varve_model::{Error, ErrorKind, TenantId, TimeRanges};

use crate::blocks::is_damage;
use crate::losses::{CatalogChange, Comparison};
use crate::origin::{Origin, with_origins};
use crate::restore::{UNFINISHED, periods};
use crate::restore_record::RestoreRecord;
use crate::{Backup, BucketUse, Coverage, Result, Roles, SnapshotInfo};

/// The advice of each refusal.
const NEW_LOCATION: &str =
    "to start a new backup, use another bucket, prefix or directory, which keeps these snapshots";

/// A recent version of a tenant's catalog in the bucket.
pub(crate) struct TenantCatalog<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) contents: CatalogContents,
    /// The modification time of the catalog's marker, which was read before `contents`.
    pub(crate) marker_ms: Option<i64>,
}

impl<'a> TenantCatalog<'a> {
    /// Reads the newest version. The leaves that `known` has are not read again.
    pub(crate) async fn read(
        source: &Catalog,
        tenant: &'a TenantId,
        known: &CatalogContents,
    ) -> Result<Self> {
        let marker_ms = source.marker_ms(tenant).await?;
        loop {
            let newest = source.reload(tenant).await?;
            match newest.contents(known).await {
                Err(error)
                    if error.is_version_gone()
                        && source.reload(tenant).await?.version() > newest.version() => {}
                contents => return Ok(Self { tenant, contents: contents?, marker_ms }),
            }
        }
    }

    /// Returns whether the catalog's marker is the one that it had at the time of `snapshot`.
    fn has_marker_of(&self, snapshot: &SnapshotInfo) -> bool {
        match &snapshot.origin {
            Some(origin) => origin.markers.get(self.tenant.as_str()) == self.marker_ms.as_ref(),
            None => self.marker_ms.is_some_and(|ms| ms <= snapshot.time_ms()),
        }
    }
}

/// A tenant's catalog in a snapshot.
#[derive(Default)]
pub(crate) struct SavedCatalog<'a> {
    snapshot: Option<&'a SnapshotInfo>,
    pub(crate) contents: CatalogContents,
}

/// The relation of a bucket to the snapshots of a backup.
pub(crate) struct Succession<'a> {
    backup: &'a Backup,
    source: &'a Catalog,
    roles: &'a dyn Roles,
    accepts_losses: bool,
    /// The coverage of the bucket, which was read before all catalogs.
    pub(crate) coverage: Coverage,
    /// The time of the bucket's last restore, in milliseconds since the epoch.
    pub(crate) restored_ms: Option<i64>,
    /// That restore, unless a snapshot follows it.
    restore: Option<RestoreRecord>,
    /// The snapshots of the previous history, newest first. The bucket must have the first one's samples.
    predecessors: Vec<SnapshotInfo>,
    /// The ID of the first snapshot of the history that the bucket continues, if there is one.
    pub(crate) history: Option<String>,
    /// The [`Origin::owner_since`] of the bucket, unless it starts or takes over the backup.
    pub(crate) owner_since: Option<String>,
    /// Whether a comparison since the examination could not rule out a loss, which ends the history.
    pub(crate) is_unproven: Cell<bool>,
}

impl<'a> Succession<'a> {
    /// Compares the bucket of `source` with the snapshots of `backup`. Writes nothing.
    ///
    /// # Errors
    /// Returns `Conflict` if the snapshots belong to another cluster. Unless `accepts_losses` is set,
    /// returns `Corrupt` if the bucket has lost samples or has an unfinished restore.
    pub(crate) async fn examine(
        backup: &'a Backup,
        source: &'a Catalog,
        roles: &'a dyn Roles,
        accepts_losses: bool,
    ) -> Result<Self> {
        let (bucket, address) = (source.bucket(), source.bucket().address());
        let mut snapshots = backup.readable_snapshots().await?;
        snapshots.reverse();
        let origins = || with_origins(&snapshots);
        let own_origins = || origins().filter(|(_, origin)| origin.bucket == address);
        let own = own_origins().next().map(|(_, origin)| origin);
        let other = origins().next().map(|(_, origin)| origin).filter(|of| of.bucket != address);
        let restore = RestoreRecord::read(bucket).await?;
        let restored_ms = restore.as_ref().map(|restore| restore.time_ms);
        let restore = restore.filter(|restore| match snapshots.first() {
            Some(newest) if newest.origin.is_none() => restore.time_ms > newest.time_ms(),
            _ => own.is_none_or(|own| own.restored_ms != restored_ms),
        });
        // The earlier of two buckets keeps the backup, unless it has restored the later one's data.
        let keeps_backup = own.zip(other).is_some_and(|(own, other)| own.precedes(other))
            && restore.as_ref().is_none_or(|restore| {
                own_origins().any(|(of, _)| Some(of.id.to_string()) == restore.snapshot)
            });
        let coverage = roles.coverage(bucket).await?;
        let mut succession = Self {
            backup,
            source,
            roles,
            accepts_losses,
            coverage,
            restored_ms,
            restore,
            predecessors: Vec::new(),
            history: None,
            owner_since: None,
            is_unproven: Cell::new(false),
        };
        if succession.coverage.missing.contains(&UNFINISHED) && !accepts_losses {
            let text = format!(
                "bucket {} has an unfinished restore; restore the bucket first, or pass --skip-damaged-blocks",
                bucket.url()
            );
            return Err(Error::new(ErrorKind::Corrupt, text));
        }
        // Addresses are not unique, but only another cluster can have made a snapshot since the restore.
        if let Some((newest, origin)) =
            origins().find(|(_, of)| !keeps_backup || of.bucket == address)
            && succession.restore.as_ref().is_some_and(|restore| newest.time_ms() > restore.time_ms)
        {
            return Err(succession.other_cluster(origin));
        }
        match other.filter(|_| !keeps_backup) {
            None => {
                succession.continue_history(own, &snapshots).await?;
                succession.owner_since = own.map(|own| own.owner_since.clone());
            }
            Some(other) => {
                // A clone may have preceded the first snapshot that has this bucket's origin.
                let mut unclaimed = snapshots.clone();
                unclaimed.retain(|of| of.origin.is_none() && of.id.to_string() < other.owner_since);
                if own.is_none() && succession.restore.is_none() {
                    let newest = Vec::from_iter(unclaimed.first());
                    succession.owner_since = succession.adopt(&newest).await?;
                }
                match succession.owner_since {
                    Some(_) => succession.continue_history(None, &unclaimed).await?,
                    None => succession.take_over(other, &snapshots).await?,
                }
            }
        }
        succession.is_unproven.set(false);
        Ok(succession)
    }

    /// Checks a bucket that has made the snapshots of `origin`. `snapshots` are sorted newest first.
    async fn continue_history(
        &mut self,
        origin: Option<&Origin>,
        snapshots: &[SnapshotInfo],
    ) -> Result<()> {
        let own = snapshots.iter().filter(|of| origin.is_none_or(|origin| origin.includes(of)));
        let own: Vec<&SnapshotInfo> = own.collect();
        self.predecessors = own.iter().copied().cloned().collect();
        let (lost, _) = self.compare_all().await?;
        self.check(&lost)?;
        self.history = match own.first().map(|newest| &newest.origin) {
            Some(Some(origin)) if lost.is_empty() => Some(origin.history.clone()),
            Some(None) if lost.is_empty() && self.restore.is_none() => self.adopt(&own).await?,
            _ => None,
        };
        Ok(())
    }

    /// Checks a bucket that replaces the bucket of `origin`, which has made the newest snapshot.
    async fn take_over(&mut self, origin: &Origin, snapshots: &[SnapshotInfo]) -> Result<()> {
        let since_ms = self.restore.as_ref().map(|restore| restore.time_ms);
        match self.roles.use_of(&origin.bucket, since_ms).await {
            BucketUse::Running => return Err(self.other_cluster(origin)),
            BucketUse::Gone => {}
            _ if since_ms.is_some() => {}
            BucketUse::Unknown if self.has_markers(origin).await? => {}
            BucketUse::Stopped | BucketUse::Unknown => return Err(self.unrestored_copy(origin)),
        }
        self.predecessors = snapshots.iter().filter(|of| origin.includes(of)).cloned().collect();
        let (lost, is_related) = self.compare_all().await?;
        let restored = self.restore.as_ref().and_then(|restore| restore.snapshot.as_ref());
        match is_related || snapshots.iter().any(|of| Some(&of.id.to_string()) == restored) {
            true => self.check(&lost),
            false => Err(self.other_cluster(origin)),
        }
    }

    /// Returns whether the bucket has the markers of `origin`, as it does under another name.
    async fn has_markers(&self, origin: &Origin) -> Result<bool> {
        for (tenant, &marker_ms) in &origin.markers {
            let Ok(tenant) = TenantId::new(tenant) else { return Ok(false) };
            if self.source.marker_ms(&tenant).await? != Some(marker_ms) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the start of the history among the `snapshots`, whose newest ones have no origin.
    /// These may be of any bucket, so each one is compared with this bucket.
    async fn adopt(&self, snapshots: &[&SnapshotInfo]) -> Result<Option<String>> {
        let recorded = snapshots.iter().position(|snapshot| snapshot.origin.is_some());
        let mut adopted = &snapshots[..recorded.map_or(snapshots.len(), |at| at + 1)];
        let tenants: BTreeSet<&TenantId> = adopted.iter().flat_map(|of| &of.tenants).collect();
        for tenant in tenants {
            let current = TenantCatalog::read(self.source, tenant, &Default::default()).await?;
            for (at, &snapshot) in adopted.iter().enumerate() {
                let saved = self.read_catalog(snapshot, tenant).await?.unwrap_or_default();
                let is_own = saved.snapshot.is_none() || current.has_marker_of(snapshot);
                if !is_own || !self.losses(&saved, &current, &HashSet::new()).await?.is_empty() {
                    adopted = &adopted[..at];
                    break;
                }
            }
        }
        Ok(adopted.last().map(|first| {
            first.origin.as_ref().map_or_else(|| first.id.to_string(), |of| of.history.clone())
        }))
    }

    /// Returns the tenants that the bucket must have.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.predecessors.iter().take(1).flat_map(|snapshot| &snapshot.tenants)
    }

    /// Returns the lost periods of all tenants, and whether the bucket has any block of the backup.
    async fn compare_all(&self) -> Result<(Vec<Loss>, bool)> {
        let (mut lost, mut is_related) = (Vec::new(), false);
        for tenant in self.tenants() {
            let saved = self.saved_catalog(tenant).await?;
            let current = TenantCatalog::read(self.source, tenant, &saved.contents).await?;
            lost.extend(self.losses(&saved, &current, &HashSet::new()).await?);
            is_related = is_related || self.comparison(&saved, &current).is_related();
        }
        Ok((lost, is_related))
    }

    /// Returns the catalog whose samples a tenant must have. An earlier snapshot replaces a damaged one.
    pub(crate) async fn saved_catalog(&self, tenant: &TenantId) -> Result<SavedCatalog<'_>> {
        for snapshot in &self.predecessors {
            if let Some(saved) = self.read_catalog(snapshot, tenant).await? {
                return Ok(saved);
            }
        }
        Ok(SavedCatalog::default())
    }

    /// Returns `None` if the catalog is damaged.
    async fn read_catalog<'b>(
        &self,
        snapshot: &'b SnapshotInfo,
        tenant: &TenantId,
    ) -> Result<Option<SavedCatalog<'b>>> {
        if !snapshot.tenants.contains(tenant) {
            return Ok(Some(SavedCatalog::default()));
        }
        match self.backup.catalog(snapshot.id, tenant).await {
            Err(error) if is_damage(error.kind) => Ok(None),
            contents => Ok(Some(SavedCatalog { snapshot: Some(snapshot), contents: contents? })),
        }
    }

    fn comparison<'b>(
        &'b self,
        saved: &'b SavedCatalog<'_>,
        current: &'b TenantCatalog<'_>,
    ) -> Comparison<'b> {
        let change = if self.is_restored(current) {
            CatalogChange::Restore
        } else if saved.snapshot.is_some_and(|snapshot| current.has_marker_of(snapshot)) {
            CatalogChange::Commits
        } else {
            CatalogChange::Replacement
        };
        let Self { backup, source, roles, .. } = *self;
        let (tenant, saved, current) = (current.tenant, &saved.contents, &current.contents);
        Comparison {
            backup,
            source,
            roles,
            tenant,
            saved,
            current,
            change,
            is_unproven: &self.is_unproven,
        }
    }

    /// Returns whether a catalog derives from a restore that no snapshot follows.
    fn is_restored(&self, TenantCatalog { tenant, contents, .. }: &TenantCatalog<'_>) -> bool {
        let version = |restore: &RestoreRecord| restore.versions.get(tenant.as_str()).copied();
        self.restore.as_ref().is_some_and(|restore| version(restore) <= Some(contents.version))
    }

    /// Returns the periods of `saved` that `current` has lost, if its `damaged` blocks are omitted.
    pub(crate) async fn losses(
        &self,
        saved: &SavedCatalog<'_>,
        current: &TenantCatalog<'_>,
        damaged: &HashSet<Ulid>,
    ) -> Result<Vec<Loss>> {
        let Some(snapshot) = saved.snapshot else { return Ok(Vec::new()) };
        let (comparison, tenant) = (self.comparison(saved, current), current.tenant);
        let reported = self.coverage.missing.iter().filter(|period| {
            comparison.change == CatalogChange::Replacement
                && period.tenant.as_ref() == Some(tenant)
                && !snapshot.missing.contains(period)
        });
        let reported: TimeRanges = reported.map(|period| period.range).collect();
        let lost = comparison.lost_periods(damaged, &reported).await?;
        let blocks = current.contents.blocks.iter().filter(|block| block.is_loss_acknowledged);
        let acknowledged: TimeRanges = blocks.map(|block| block.range).collect();
        let loss = |period: MissingPeriod| {
            let is_accepted = comparison.change == CatalogChange::Restore
                || TimeRanges::from(period.range).without(&acknowledged).is_empty();
            Loss { period, snapshot: snapshot.id, is_accepted }
        };
        Ok(periods(tenant, &lost).into_iter().map(loss).collect())
    }

    /// Fails unless an operator has accepted all `losses`, with a flag or earlier.
    pub(crate) fn check(&self, losses: &[Loss]) -> Result<()> {
        let refused = losses.iter().find(|loss| !loss.is_accepted && !self.accepts_losses);
        let Some(Loss { period, snapshot, .. }) = refused else { return Ok(()) };
        let tenant = period.tenant.as_ref().map_or("", TenantId::as_str);
        let [start, end] = [period.range.start.saturating_add(1), period.range.end]
            .map(|ms| CivilTime::from_unix(ms.div_euclid(1000)));
        let text = format!(
            "bucket {} has lost history that snapshot {snapshot} in {} has, including samples of tenant {tenant} from {start}Z to {end}Z; check the bucket's URL, or restore the bucket; {NEW_LOCATION}; to accept the loss and keep these snapshots, run the backup once with --skip-damaged-blocks",
            self.source.bucket().url(),
            self.backup.url()
        );
        Err(Error::new(ErrorKind::Corrupt, text))
    }

    fn other_cluster(&self, origin: &Origin) -> Error {
        let text = format!(
            "{} has the snapshots of another cluster, whose bucket is {}; check the bucket's URL; {NEW_LOCATION}",
            self.backup.url(),
            origin.bucket
        );
        Error::new(ErrorKind::Conflict, text)
    }

    /// Returns the refusal of a bucket that may be a plain copy of the bucket of `origin`.
    fn unrestored_copy(&self, origin: &Origin) -> Error {
        let text = format!(
            "{}; if this bucket is a copy that has replaced that bucket, stop Varve, and run `varve restore {}` with the settings of this cluster",
            self.other_cluster(origin).message,
            quote(self.source.bucket().url())
        );
        Error::new(ErrorKind::Conflict, text)
    }
}

/// A period of a snapshot that the bucket lacks.
pub(crate) struct Loss {
    pub(crate) period: MissingPeriod,
    snapshot: Ulid,
    /// Whether a restore has left the period out, or an operator has acknowledged its quarantine.
    is_accepted: bool,
}
