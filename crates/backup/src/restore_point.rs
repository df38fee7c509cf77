//! The state that a snapshot or a plain copy of a bucket can restore.

use std::collections::BTreeMap;

use bytes::Bytes;
use ulid::Ulid;
use varve_bucket::catalog::CatalogContents;
use varve_bucket::{Catalog, CatalogConfig, MissingPeriod, ObjectPath, paths};
use varve_model::{Error, ErrorKind, TenantId, TimeRange};

use crate::state::StateObjects;
use crate::{Backup, BlockStore, Result, Roles, SnapshotInfo};

/// The catalogs, blocks and state objects of a bucket at one time.
pub struct RestorePoint {
    /// A description for messages, such as `snapshot 01J…`.
    pub name: String,
    /// The catalog of each tenant.
    pub catalogs: BTreeMap<TenantId, CatalogContents>,
    /// The location of the blocks.
    pub blocks: BlockStore,
    /// The time up to which the catalogs have all samples, in milliseconds since the epoch.
    pub complete_until_ms: i64,
    /// The earlier periods that the catalogs lack.
    pub missing: Vec<MissingPeriod>,
    /// The ID of the snapshot, or `None` for a plain copy.
    pub(crate) snapshot: Option<Ulid>,
    pub(crate) state: StateObjects,
    /// The records of deletions and purges in the later snapshots.
    pub(crate) later_records: StateObjects,
}

impl RestorePoint {
    /// Reads the snapshot `id` or the newest snapshot of `source`. If `source` is a plain copy of a
    /// bucket, recovers its catalogs like a catalog rebuild. The deletions in the `ignored` snapshots
    /// are not read. Writes nothing.
    ///
    /// # Errors
    /// Fails if `source` is unavailable or has no such snapshot, or if that snapshot or a later one is
    /// unreadable.
    pub async fn read(
        source: &Backup,
        (id, ignored): (Option<Ulid>, &[Ulid]),
        roles: &dyn Roles,
    ) -> Result<Self> {
        match id.is_some() || source.exists().await? {
            true => Self::of_snapshot(source, id, ignored).await,
            false => Self::of_copy(source, roles).await,
        }
    }

    async fn of_snapshot(backup: &Backup, id: Option<Ulid>, ignored: &[Ulid]) -> Result<Self> {
        let info = backup.snapshot(id).await?;
        let (mut catalogs, mut later_records) = (BTreeMap::new(), StateObjects::default());
        for tenant in &info.tenants {
            catalogs.insert(tenant.clone(), backup.catalog(info.id, tenant).await?);
        }
        // The deletions of a clone do not apply to the original, unless the clone has replaced it.
        let all = backup.readable_snapshots().await?;
        let buckets = [Some(&info), all.last()].map(|of| Some(&of?.origin.as_ref()?.bucket));
        let is_of_clone = |later: &&SnapshotInfo| {
            later.origin.as_ref().is_some_and(|origin| !buckets.contains(&Some(&origin.bucket)))
        };
        let of_clones = all.iter().filter(is_of_clone).map(|later| later.id);
        let ignored: Vec<Ulid> = of_clones.chain(ignored.iter().copied()).collect();
        for later in backup
            .snapshot_ids()
            .await?
            .into_iter()
            .filter(|later| *later > info.id && !ignored.contains(later))
        {
            let state = backup.state(later).await.map_err(|error| {
                Error::new(
                    error.kind,
                    format!("failed to read the deletions that snapshot {later} records: {error}; pass --ignore-snapshot {later} to restore without them"),
                )
            })?;
            let dirs = info.tenants.iter().map(paths::deletions).chain([paths::tenant_deletions()]);
            let records = dirs.flat_map(|dir| state.in_dir(dir));
            later_records.0.extend(records.map(|(path, bytes)| (path.clone(), bytes.clone())));
        }
        Ok(Self {
            name: format!("snapshot {}", info.id),
            catalogs,
            blocks: backup.blocks(),
            complete_until_ms: info.complete_until_ms,
            missing: info.missing,
            snapshot: Some(info.id),
            state: backup.state(info.id).await?,
            later_records,
        })
    }

    async fn of_copy(Backup { bucket, clock }: &Backup, roles: &dyn Roles) -> Result<Self> {
        let catalog = Catalog::open(bucket.clone(), clock.clone(), CatalogConfig::default())?;
        // The records of the ingesters may have arrived before their blocks, so only the losses count.
        let mut missing = match roles.coverage(bucket).await {
            Err(error) if error.kind == ErrorKind::Corrupt => Vec::new(),
            coverage => coverage?.missing,
        };
        let (tenants, mut catalogs, mut ends) =
            (catalog.tenants().await?, BTreeMap::new(), Vec::new());
        for tenant in &tenants {
            let recovered = catalog.recover_contents(tenant).await?;
            let period = |&range| MissingPeriod { tenant: Some(tenant.clone()), range };
            missing.extend(recovered.missing.as_slice().iter().map(period));
            // Without a catalog, nothing shows which blocks have not arrived.
            ends.push((
                tenant,
                recovered.base.map_or(i64::MIN, |_| recovered.contents.complete_until_ms()),
            ));
            catalogs.insert(tenant.clone(), recovered.contents);
        }
        if catalogs.values().all(|contents| contents.blocks.is_empty()) {
            return Err(Error::invalid(format!(
                "{} has neither snapshots nor complete blocks",
                bucket.url()
            )));
        }
        let complete_until_ms = ends.iter().map(|(_, end)| *end).max().unwrap_or(i64::MIN);
        missing.extend(ends.into_iter().filter(|(_, end)| *end < complete_until_ms).map(
            |(tenant, end)| MissingPeriod {
                tenant: Some(tenant.clone()),
                range: TimeRange::new(end, complete_until_ms),
            },
        ));
        let state = StateObjects::read(bucket, &tenants).await?;
        let absent = state.named_tenants().into_iter().filter(|tenant| !tenants.contains(tenant));
        let range = TimeRange::new(i64::MIN, complete_until_ms);
        missing.extend(absent.map(|tenant| MissingPeriod { tenant: Some(tenant), range }));
        Ok(Self {
            name: format!("the copy in {}", bucket.url()),
            catalogs,
            blocks: BlockStore::of_bucket(bucket),
            complete_until_ms,
            missing,
            snapshot: None,
            state,
            later_records: StateObjects::default(),
        })
    }

    /// Returns the uploaded rule groups of a tenant, each with its path in a bucket.
    pub fn rule_groups(&self, tenant: &TenantId) -> impl Iterator<Item = (&ObjectPath, &Bytes)> {
        self.state.in_dir(paths::rules().join(tenant.as_str()))
    }
}
