//! Detection and recovery of a lost catalog. A catalog is lost if all its versions are missing
//! while the tenant's blocks still exist.
//!
//! If a new, empty catalog were started, garbage collection would delete those blocks as orphans.
//! The first commit therefore writes a marker object outside the catalog directory. If the marker
//! exists but no version does, the catalog returns an error until it is rebuilt.

use bytes::Bytes;
use futures::future::BoxFuture;
use varve_model::TenantId;

use super::Catalog;
use super::error::{CatalogError, Result};
use super::rebuild::RebuildReport;
use super::tenant::Inner;
use crate::paths;

impl Inner {
    /// Writes the marker that records that the tenant has a catalog.
    pub(crate) async fn put_catalog_marker(&self, tenant: &TenantId) -> Result<()> {
        Ok(self.bucket.put(&paths::has_catalog(tenant), Bytes::new()).await?)
    }

    /// Returns whether the tenant has ever had a catalog version.
    pub(crate) async fn has_catalog_marker(&self, tenant: &TenantId) -> Result<bool> {
        match self.bucket.get(&paths::has_catalog(tenant), 0).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl Catalog {
    /// Returns the modification time of a tenant's marker in milliseconds since the epoch, if the
    /// marker exists. Only the first commit, a rebuild and a restore write the marker.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub async fn marker_ms(&self, tenant: &TenantId) -> Result<Option<i64>> {
        match self.bucket().head(&paths::has_catalog(tenant)).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => Ok(Some(found?.modified_ms)),
        }
    }

    /// Rebuilds a tenant's catalog from its blocks if the catalog is lost.
    ///
    /// # Errors
    /// Fails if a bucket operation fails or the newest version cannot be read.
    pub fn recover<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            match self.refresh(tenant).await {
                Err(CatalogError::Lost { .. }) => {}
                found => return found.map(drop),
            }
            match self.0.rebuild(tenant).await {
                Ok(RebuildReport { version, blocks, .. }) => {
                    tracing::warn!(%tenant, version, blocks, "the catalog was lost and has been rebuilt from its blocks");
                    Ok(())
                }
                // Another process rebuilt the catalog first.
                Err(CatalogError::Contended { .. }) => Ok(()),
                Err(error) => Err(error),
            }
        })
    }
}
