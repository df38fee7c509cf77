//! A cache of each tenant's past deletions, which every request of a repair needs.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;
use varve_bucket::Catalog;
use varve_model::{Deletion, Error, TenantId};

/// The deletions of a tenant, and the time at which their read began.
type Entry = (Arc<[Deletion]>, Instant);

/// The deletions that were read within `catalog.max_staleness`. A deletion is acknowledged only after
/// that time.
#[derive(Default)]
pub(crate) struct PastDeletions(Mutex<HashMap<TenantId, Entry>>);

impl PastDeletions {
    pub(super) async fn get(
        &self,
        catalog: &Catalog,
        tenant: TenantId,
    ) -> Result<Arc<[Deletion]>, Error> {
        let cached = {
            let mut entries = self.0.lock();
            entries.retain(|_, (_, at)| at.elapsed() < catalog.config().max_staleness.0);
            entries.get(&tenant).cloned()
        };
        if let Some((deletions, _)) = cached {
            return Ok(deletions);
        }
        let started = Instant::now();
        let deletions: Arc<[Deletion]> = catalog.past_deletions(&tenant).await?.into();
        self.0.lock().insert(tenant, (Arc::clone(&deletions), started));
        Ok(deletions)
    }
}
