//! Records the cuts whose blocks garbage collection has deleted. A *cut* is the set of samples of
//! one partition and window that an ingester ships together.
//!
//! If a partition leader crashes between uploading a block and committing it, the next leader
//! uploads the same cut again. The first block stays in the bucket as an uncommitted duplicate.
//! Without these records, a catalog rebuild would list the duplicate and bring back deleted data.
//! The records are kept for as long as a duplicate may exist.

use std::collections::BTreeSet;

use futures::stream::{self, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use ulid::Ulid;
use varve_model::TenantId;

use super::CutKey;
use super::error::{CatalogError, Result};
use super::format::{self, MAX_BYTES};
use super::tenant::Inner;
use crate::paths::{self, ObjectPath};

/// Maximum number of concurrent requests.
const IN_FLIGHT: usize = 16;

/// The content of `gone/<ulid>.json`.
#[derive(Serialize, Deserialize)]
struct DeletedCuts {
    format: u32,
    cuts: BTreeSet<CutKey>,
}

impl Inner {
    /// Records that the blocks of the given cuts are about to be deleted.
    pub(crate) async fn put_deleted_cuts(
        &self,
        tenant: &TenantId,
        cuts: BTreeSet<CutKey>,
    ) -> Result<()> {
        if cuts.is_empty() {
            return Ok(());
        }
        let path = paths::gone(tenant).join(&format!("{}.json", self.token().to_string()));
        let bytes = format::encode(&DeletedCuts { format: format::write_version(), cuts })?;
        Ok(self.bucket.put(&path, bytes).await?)
    }

    /// Returns the paths of the records that have expired.
    pub(crate) async fn expired_deleted_cuts(
        &self,
        tenant: &TenantId,
        is_old: impl Fn(Ulid) -> bool,
    ) -> Result<Vec<ObjectPath>> {
        let listing = self.bucket.list_dir(&paths::gone(tenant)).await?;
        let paths = listing.objects.into_iter().map(|o| o.path);
        let id = |p: &ObjectPath| {
            p.file_name().strip_suffix(".json").and_then(|id| Ulid::from_string(id).ok())
        };
        Ok(paths.filter(|p| id(p).is_some_and(&is_old)).collect())
    }

    /// Returns the cuts of all records that still exist.
    pub(crate) async fn deleted_cuts(&self, tenant: &TenantId) -> Result<BTreeSet<CutKey>> {
        let listing = self.bucket.list_dir(&paths::gone(tenant)).await?;
        let all: Vec<Option<DeletedCuts>> = stream::iter(listing.objects)
            .map(|object| async move {
                match self.bucket.get(&object.path, MAX_BYTES).await {
                    Ok(bytes) => format::decode(&object.path, &bytes).map(Some),
                    Err(error) if error.is_not_found() => Ok(None),
                    Err(error) => Err(CatalogError::from(error)),
                }
            })
            .buffered(IN_FLIGHT)
            .try_collect()
            .await?;
        Ok(all.into_iter().flatten().flat_map(|gone| gone.cuts).collect())
    }
}
