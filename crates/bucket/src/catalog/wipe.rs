//! Removes the cached catalog of a deleted tenant.

use futures::future::BoxFuture;
use varve_model::TenantId;

use super::Catalog;

impl Catalog {
    /// Removes the cached versions and leaves of `tenant` from memory and from the local disk.
    pub fn wipe_cache<'a>(&'a self, tenant: &'a TenantId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if self.0.is_tracked(tenant) {
                self.0.tenant(tenant).cache.lock().invalidate();
            }
            self.0.leaves.wipe(tenant).await;
        })
    }
}
