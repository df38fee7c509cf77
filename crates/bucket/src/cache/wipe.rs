//! Removes the pages of deleted tenants from the cache.
//!
//! The disk cache cannot list its keys, and its files keep the bytes of removed pages. It is
//! therefore erased for all tenants. A concurrent read of an erased page fails its checksum and
//! counts as a miss.

use futures::future::BoxFuture;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::spawn_blocking;

use super::{FileCache, disk};
use crate::paths;

impl FileCache {
    /// Removes the pages of `tenants` from memory, and the pages of all tenants from the disk. The
    /// erasure is durable on return.
    ///
    /// # Errors
    /// Fails if the cache files cannot be written.
    pub fn wipe<'a>(&'a self, tenants: &'a [TenantId]) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for tenant in tenants {
                let prefix = format!("{}/", paths::tenant(tenant));
                // This queues the pages for the disk, so it must precede the erasure.
                self.0.pages.flush_if(move |key, _| key.starts_with(&prefix)).await;
            }
            let Some(dir) = self.0.config.disk_dir.clone() else { return Ok(()) };
            self.0.pages.storage().destroy().await.map_err(failed)?;
            spawn_blocking(move || disk::erase(&dir)).await.map_err(failed)?.map_err(failed)
        })
    }
}

fn failed(cause: impl std::fmt::Display) -> Error {
    let message = format!("failed to erase the files in store_gateway.cache.disk_dir: {cause}");
    Error::new(ErrorKind::Internal, message)
}
