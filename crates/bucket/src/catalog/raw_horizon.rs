//! Records the *raw horizon*, the time up to which raw samples have expired, outside the catalog. A
//! catalog rebuild needs this record, because the blocks do not show which raw samples have
//! expired.
//!
//! Each record is an empty object whose name is the timestamp. If there are several records, the
//! latest timestamp applies.

use bytes::Bytes;
use varve_model::TenantId;

use super::error::Result;
use super::tenant::Inner;
use crate::paths;

impl Inner {
    /// Records that raw samples up to `horizon` (milliseconds since the epoch) are about to expire.
    /// The record is durable on return. If the commit then fails, a rebuilt catalog serves that
    /// time from rollups even though the raw samples still exist.
    pub(crate) async fn put_raw_horizon(&self, tenant: &TenantId, horizon: i64) -> Result<()> {
        self.bucket.put(&paths::raw_horizon(tenant, horizon), Bytes::new()).await?;
        for earlier in self.raw_horizons(tenant).await?.into_iter().filter(|t| *t < horizon) {
            self.bucket.delete(&paths::raw_horizon(tenant, earlier)).await?;
        }
        Ok(())
    }

    /// Makes `horizon` the only recorded horizon, even if it is earlier than the recorded ones.
    pub(crate) async fn reset_raw_horizon(
        &self,
        tenant: &TenantId,
        horizon: Option<i64>,
    ) -> Result<()> {
        if let Some(horizon) = horizon {
            self.put_raw_horizon(tenant, horizon).await?;
        }
        for later in self.raw_horizons(tenant).await?.into_iter().filter(|at| Some(*at) > horizon) {
            self.bucket.delete(&paths::raw_horizon(tenant, later)).await?;
        }
        Ok(())
    }

    /// Returns all recorded horizons.
    pub(crate) async fn raw_horizons(&self, tenant: &TenantId) -> Result<Vec<i64>> {
        let listing = self.bucket.list_dir(&paths::raw_horizons(tenant)).await?;
        Ok(listing.objects.iter().filter_map(|o| o.path.file_name().parse().ok()).collect())
    }
}
