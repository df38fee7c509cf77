//! Sample deletions: the API that adds them to the catalog, and their records in the bucket.
//!
//! Each catalog version lists the *active* deletions, whose samples may still be in some block. In
//! addition, the objects under `deletions/` record all deletions, active or not. They store the
//! selectors and time range, the first version in which no block holds the samples, and the time
//! when the last affected file was deleted. A catalog rebuild restores the deletions from these
//! records.
//!
//! A commit writes the records after it creates the catalog version and before it reports success.
//! If the process crashes in between, garbage collection writes the missing records (invariant C-10
//! in `docs/formats/catalog.md`). See also `receipts.rs`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_model::{Deletion, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange};

use super::error::{CatalogError, Result};
use super::format::{self, MAX_BYTES, Manifest};
use super::tenant::Inner;
use super::{Catalog, Change, ListedDeletion};
use crate::paths::{self, DeletionObject, ObjectPath};

/// Maximum size of one deletion's selectors.
const MAX_SELECTOR_BYTES: usize = 64 << 10;
/// Maximum number of active deletions per tenant.
pub const MAX_DELETIONS: usize = 1000;
/// Maximum total size of the selectors of all active deletions. Every manifest contains them.
const MAX_TOTAL_SELECTOR_BYTES: usize = 1 << 20;

/// The content of `deletions/<ulid>.json`.
#[derive(Serialize, Deserialize)]
struct DeletionRecord {
    format: u32,
    deletion: ListedDeletion,
}

/// A deletion state change that must be recorded under `deletions/`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum DeletionEvent {
    /// The deletion became active.
    Listed(ListedDeletion),
    /// The deleted samples have been erased from all blocks. The fields are the deletion ID, the
    /// first catalog version without the samples, and that version's creation time in milliseconds
    /// since the epoch.
    Erased(Ulid, u64, i64),
}

impl Catalog {
    /// Deletes the samples in `range` of every series that matches at least one of `selectors`.
    ///
    /// The deletion applies to blocks that were built from a catalog version older than the
    /// returned deletion's version. Readers skip the samples from that version on, and compactors
    /// later rewrite the blocks without them.
    ///
    /// The deletion is durable when this returns `Ok`. After an `Unavailable` or `Timeout` error,
    /// the outcome is unknown and the caller should retry.
    pub async fn delete(
        &self,
        tenant: &TenantId,
        selectors: Vec<Vec<Matcher>>,
        range: TimeRange,
    ) -> Result<ListedDeletion> {
        let deletion = Deletion { version: 0, selectors, range };
        let requested = ListedDeletion { id: self.0.token(), deletion };
        let committed = self.commit(tenant, Change::delete(requested.clone())).await?;
        let deletion = Deletion { version: committed.version(), ..requested.deletion };
        Ok(ListedDeletion { deletion, ..requested })
    }

    /// Deletes all samples of `tenant`, like [`Catalog::delete`], if `version` is still the newest
    /// catalog version. Samples that were added after `version` are therefore never deleted.
    ///
    /// # Errors
    /// Returns [`CatalogError::Changed`] if the catalog has another version.
    pub async fn delete_all(&self, tenant: &TenantId, version: u64) -> Result<()> {
        let has_name = Matcher::new(MatchOp::NotEqual, METRIC_NAME, "")
            .map_err(|error| CatalogError::Invalid(error.to_string()))?;
        let deletion =
            Deletion { version: 0, selectors: vec![vec![has_name]], range: TimeRange::ALL };
        let change = Change::delete(ListedDeletion { id: self.0.token(), deletion });
        self.commit(tenant, change.based_on(version)).await.map(drop)
    }
}

impl ListedDeletion {
    /// Decodes an object under [`paths::deletions`]. Returns `None` if the object only records the
    /// progress of a deletion.
    ///
    /// # Errors
    /// Fails if the record is corrupt or has an unsupported format.
    pub fn from_record(path: &ObjectPath, bytes: &[u8]) -> Result<Option<Self>> {
        let Some((id, DeletionObject::Content)) = paths::parse_deletion(path.file_name()) else {
            return Ok(None);
        };
        match format::decode(path, bytes)? {
            DeletionRecord { deletion, .. } if deletion.id == id => Ok(Some(deletion)),
            DeletionRecord { deletion, .. } => {
                let detail =
                    format!("the object contains the unexpected deletion ID {}", deletion.id);
                Err(format::corrupt(path, detail))
            }
        }
    }

    /// Returns whether the deletion selects all samples, as [`Catalog::delete_all`] does.
    pub fn selects_all(&self) -> bool {
        let has_name = |m: &Matcher| {
            m.name() == METRIC_NAME && m.op() == MatchOp::NotEqual && m.value().is_empty()
        };
        self.deletion.range == TimeRange::ALL
            && self.deletion.selectors.iter().any(|matchers| matchers.iter().all(has_name))
    }
}

/// Rejects a deletion that is empty or too large.
pub(super) fn validate(Deletion { selectors, range, .. }: &Deletion) -> Result<()> {
    if selectors.is_empty() || range.is_empty() {
        let detail = "a deletion needs a selector and a non-empty time range";
        return Err(CatalogError::Invalid(detail.to_owned()));
    }
    let bytes = size(selectors);
    if bytes > MAX_SELECTOR_BYTES {
        let detail = format!(
            "the deletion's selectors are {bytes} bytes, the limit is {MAX_SELECTOR_BYTES}; split \
             them across several deletions"
        );
        return Err(CatalogError::Invalid(detail));
    }
    Ok(())
}

/// Rejects a new deletion that would exceed the limits on active deletions.
pub(super) fn check_limits(
    tenant: &TenantId,
    active: &[ListedDeletion],
    new: &Deletion,
) -> Result<()> {
    let all = active.iter().map(|listed| &listed.deletion).chain([new]);
    let bytes = all.map(|deletion| size(&deletion.selectors)).sum();
    if active.len() < MAX_DELETIONS && bytes <= MAX_TOTAL_SELECTOR_BYTES {
        return Ok(());
    }
    let (tenant, count) = (tenant.clone(), active.len());
    let limits = (MAX_DELETIONS, MAX_TOTAL_SELECTOR_BYTES);
    Err(CatalogError::TooManyDeletions { tenant, count, bytes, limits })
}

fn size(selectors: &[Vec<Matcher>]) -> usize {
    selectors.iter().flatten().map(|m| m.name().len() + m.value().len()).sum()
}

/// Returns the deletion state changes between two consecutive versions.
pub(super) fn notes(before: &Manifest, after: &Manifest) -> Vec<DeletionEvent> {
    let ids = |manifest: &Manifest| manifest.deletions.iter().map(|d| d.id).collect();
    let (old, new): (BTreeSet<Ulid>, BTreeSet<Ulid>) = (ids(before), ids(after));
    let listed = after.deletions.iter().filter(|listed| !old.contains(&listed.id));
    let erased =
        old.difference(&new).map(|id| DeletionEvent::Erased(*id, after.version, after.created_ms));
    listed.cloned().map(DeletionEvent::Listed).chain(erased).collect()
}

impl Inner {
    /// Writes the records for deletion state changes. They are durable on return.
    pub(crate) async fn put_notes(
        &self,
        tenant: &TenantId,
        notes: Vec<DeletionEvent>,
    ) -> Result<()> {
        for note in notes {
            let (path, bytes) = match note {
                DeletionEvent::Listed(deletion) => {
                    let path = paths::deletion(tenant, deletion.id);
                    (
                        path,
                        format::encode(&DeletionRecord {
                            format: format::write_version(),
                            deletion,
                        })?,
                    )
                }
                DeletionEvent::Erased(id, version, ms) => {
                    (paths::deletion_erased(tenant, id, version, ms), Default::default())
                }
            };
            self.bucket.put(&path, bytes).await?;
        }
        Ok(())
    }

    /// Reads the record of a deletion. Returns `None` if there is no deletion with this ID.
    pub(crate) async fn deletion(
        &self,
        tenant: &TenantId,
        id: Ulid,
    ) -> Result<Option<ListedDeletion>> {
        let path = paths::deletion(tenant, id);
        match self.bucket.get(&path, MAX_BYTES).await {
            Ok(bytes) => ListedDeletion::from_record(&path, &bytes),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
