//! Keeps deletions and tenant purges in effect when an earlier state is restored.

use std::collections::{BTreeMap, BTreeSet};

use ulid::Ulid;
use varve_bucket::catalog::ListedDeletion;
use varve_bucket::{ObjectPath, paths};
use varve_model::{Error, TenantId};

use crate::backup::time_of;
use crate::state::StateObjects;
use crate::{RestorePoint, Result, Roles, TenantState};

/// The deletions and purges that an operator has named, and whose data a restore brings back.
#[derive(Clone, Debug, Default)]
pub struct Undo {
    /// The IDs of deletions.
    pub deletions: BTreeSet<Ulid>,
    /// The purged tenants.
    pub purges: BTreeSet<TenantId>,
}

impl Undo {
    /// Returns whether the operator has named a deletion of `tenant`.
    pub fn names(&self, tenant: &TenantId, deletion: &ListedDeletion) -> bool {
        self.deletions.contains(&deletion.id)
            || (self.purges.contains(tenant) && deletion.selects_all())
    }

    /// Checks that all named deletions and purges are among the `later` deletions of each tenant.
    ///
    /// # Errors
    /// Returns `Invalid` otherwise, because `point` then lacks the data.
    pub fn check<'a>(
        &self,
        point: &RestorePoint,
        later: impl Iterator<Item = (&'a TenantId, &'a ListedDeletion)> + Clone,
    ) -> Result<()> {
        let is_later = |id: &&Ulid| later.clone().any(|(_, deletion)| deletion.id == **id);
        let is_purged = |purged: &&TenantId| {
            later.clone().any(|(tenant, deletion)| tenant == *purged && deletion.selects_all())
        };
        let deletion =
            self.deletions.iter().find(|id| !is_later(id)).map(|id| format!("deletion {id}"));
        let purge = self
            .purges
            .iter()
            .find(|tenant| !is_purged(tenant))
            .map(|tenant| format!("purge of tenant {tenant}"));
        deletion.or(purge).map_or(Ok(()), |named| {
            Err(Error::invalid(format!(
                "no {named} is recorded after {}; check the name, or choose an earlier snapshot with --snapshot",
                point.name
            )))
        })
    }
}

impl RestorePoint {
    /// Returns the deletions of a tenant that its catalog version does not include, among `recorded` and
    /// the records of the backup. Each of them applies to all blocks of that version.
    ///
    /// # Errors
    /// Fails if a record is corrupt.
    pub fn later_deletions(
        &self,
        tenant: &TenantId,
        mut recorded: Vec<ListedDeletion>,
    ) -> Result<Vec<ListedDeletion>> {
        let Some(catalog) = self.catalogs.get(tenant) else { return Ok(Vec::new()) };
        let own = read_deletions(&self.state, tenant)?;
        let known: BTreeSet<Ulid> =
            own.iter().chain(&catalog.deletions).map(|listed| listed.id).collect();
        recorded.extend(own.into_iter().chain(read_deletions(&self.later_records, tenant)?));
        // Versions and times cannot order the deletions of another bucket, or of a bucket that was
        // restored in the meantime.
        recorded.retain(|listed| {
            listed.deletion.version > catalog.version || !known.contains(&listed.id)
        });
        let versions =
            catalog.blocks.iter().flat_map(|block| [block.source_version, block.clean_version]);
        let first = versions.fold(catalog.version, u64::max) + 1;
        // A plain copy can have blocks that were written after its own deletions.
        let foreign = recorded.iter_mut().filter(|listed| {
            !known.contains(&listed.id) && listed.deletion.version <= catalog.version
        });
        for listed in foreign {
            listed.deletion.version = first;
            // Like an import, the restore keeps the samples that are newer than such a request.
            if !listed.selects_all() {
                listed.deletion.range.end = listed.deletion.range.end.min(time_of(listed.id));
            }
        }
        recorded.retain(|listed| !listed.deletion.range.is_empty());
        Ok(BTreeMap::from_iter(recorded.into_iter().map(|listed| (listed.id, listed)))
            .into_values()
            .collect())
    }

    /// Returns the state objects to restore, given the `stored` objects of the bucket.
    ///
    /// The result has the later records of deletions and purges, except for the purges that `undo`
    /// names. It lacks the rules and other state of the tenants that were purged.
    pub(crate) fn restored_state(
        &self,
        stored: &StateObjects,
        undo: &Undo,
        roles: &dyn Roles,
    ) -> StateObjects {
        let mut state = self.state.clone();
        let later = [&self.later_records, stored]
            .into_iter()
            .flat_map(|objects| objects.in_dir(paths::tenant_deletions()));
        for (path, record) in later.filter(|(path, _)| !self.state.0.contains_key(path)) {
            let Some((tenant, _)) = paths::parse_tenant_deletion(path) else { continue };
            if undo.purges.contains(&tenant) {
                continue;
            }
            state.0.insert(path.clone(), record.clone());
            if roles.tenant_state(record) == TenantState::Purged {
                let (dirs, alerts) = (paths::tenant_directories(&tenant), paths::rules_state());
                state.0.retain(|path, bytes| {
                    let is_alert_state =
                        path.is_in(&alerts) && roles.is_alert_state_of(bytes, &tenant);
                    !is_alert_state && !dirs.iter().any(|dir| path.is_in(dir))
                });
            }
        }
        // The snapshot may have been taken during the grace period.
        state.0.retain(|path, _| {
            paths::parse_tenant_deletion(path)
                .is_none_or(|(tenant, _)| !undo.purges.contains(&tenant))
        });
        state
    }
}

/// Returns the tenants whose newest record among `objects` schedules their purge.
pub(crate) fn scheduled_purges(objects: &StateObjects, roles: &dyn Roles) -> BTreeSet<TenantId> {
    // The highest number of a tenant comes last.
    let newest: BTreeMap<TenantId, TenantState> = objects
        .in_dir(paths::tenant_deletions())
        .filter_map(|(path, record)| {
            Some((paths::parse_tenant_deletion(path)?.0, roles.tenant_state(record)))
        })
        .collect();
    newest
        .into_iter()
        .filter(|(_, state)| *state == TenantState::Scheduled)
        .map(|(tenant, _)| tenant)
        .collect()
}

/// Decodes the deletions of a tenant among `objects`.
pub(crate) fn read_deletions(
    objects: &StateObjects,
    tenant: &TenantId,
) -> Result<Vec<ListedDeletion>> {
    let records = objects
        .in_dir(paths::deletions(tenant))
        .map(|(path, bytes)| ListedDeletion::from_record(path, bytes));
    Ok(records.filter_map(Result::transpose).collect::<Result<_, _>>()?)
}

/// Returns whether `path` is one of the objects that record the deletion `id`.
pub(crate) fn is_record_of(path: &ObjectPath, tenant: &TenantId, id: Ulid) -> bool {
    path.is_in(&paths::deletions(tenant)) && path.file_name().starts_with(&id.to_string())
}
