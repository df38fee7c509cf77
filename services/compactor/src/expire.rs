//! Removes the blocks that are past the tenant's retention from the catalog.

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::{CatalogError, Cause, Change};
use varve_model::{TenantId, TimeRange};

use crate::Compactor;

impl Compactor {
    /// Removes the blocks whose samples are all past retention, and returns their IDs.
    pub(crate) async fn expire(&self, tenant: &TenantId) -> Result<Vec<Ulid>, CatalogError> {
        let Some(keep) = self.retention(tenant).longest() else { return Ok(Vec::new()) };
        let horizon = self.clock.now_ms().saturating_sub(keep);
        let snapshot = self.catalog.refresh(tenant).await?;
        let old = snapshot.blocks(TimeRange::new(i64::MIN, horizon)).await?;
        let expired: Vec<BlockEntry> = old.into_iter().filter(|b| b.max_time <= horizon).collect();
        if expired.is_empty() {
            return Ok(Vec::new());
        }
        self.catalog.commit(tenant, Change::remove(Cause::Retention, &expired)).await?;
        tracing::info!(%tenant, blocks = expired.len(), horizon, "removed blocks past retention");
        self.metrics.expired.inc_by(expired.len() as u64);
        Ok(expired.iter().map(|block| block.id).collect())
    }
}
