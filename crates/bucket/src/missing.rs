//! Records of the periods that a restore or a catalog rebuild could not recover.
//!
//! These commands usually run without a cluster. They leave one empty object per period, and the
//! next cluster moves the periods to its table. Queries and the status then report them.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use varve_model::{TenantId, TimeRange};

use crate::paths::{self, ObjectPath};
use crate::{Bucket, Result};

/// A period in which the bucket may lack samples.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingPeriod {
    /// The affected tenant, or `None` if any tenant may be affected.
    pub tenant: Option<TenantId>,
    /// The period. It starts at `i64::MIN` if its start is unknown.
    pub range: TimeRange,
}

impl MissingPeriod {
    fn path(&self) -> ObjectPath {
        let tenant = self.tenant.as_ref().map_or("", TenantId::as_str);
        paths::missing().join(&format!("{}_{}_{tenant}", self.range.start, self.range.end))
    }

    fn parse(name: &str) -> Option<Self> {
        let [start, end, tenant] = name.splitn(3, '_').collect::<Vec<_>>()[..] else { return None };
        let range = TimeRange::new(start.parse().ok()?, end.parse().ok()?);
        Some(Self { tenant: paths::tenant_of(tenant), range })
    }
}

impl Bucket {
    /// Records a missing period. The record is durable on return.
    pub async fn record_missing(&self, period: &MissingPeriod) -> Result<()> {
        self.put(&period.path(), Bytes::new()).await?;
        self.0.recorded_missing.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the number of periods that this handle and its clones have recorded.
    pub fn recorded_missing(&self) -> u64 {
        self.0.recorded_missing.load(Ordering::Relaxed)
    }

    /// Returns the recorded periods that no cluster has moved to its table yet.
    pub async fn missing_periods(&self) -> Result<Vec<MissingPeriod>> {
        let objects = self.list_dir(&paths::missing()).await?.objects;
        Ok(objects.iter().filter_map(|o| MissingPeriod::parse(o.path.file_name())).collect())
    }

    /// Removes the record of a missing period, if it exists.
    pub async fn clear_missing(&self, period: &MissingPeriod) -> Result<()> {
        self.delete(&period.path()).await
    }
}
