//! Removes whole blocks from the catalog: blocks past the tenant's retention, and the oldest blocks
//! when `compactor.max_bucket_size` is exceeded.

use std::collections::{BTreeMap, HashSet};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::{BlockKey, CatalogError, Cause, Change};
use varve_model::{Error, TenantId, TimeRange, TimeRanges};

use crate::Compactor;
use crate::plan::day_end;

/// A block that may be removed to free space. Ordered from oldest to newest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<'a> {
    max_time: i64,
    size: u64,
    listed: BlockKey,
    range: TimeRange,
    resolution: i64,
    tenant: &'a TenantId,
}

impl<'a> Candidate<'a> {
    /// Returns a key that is the same for all hash ranges of one period.
    fn period(&self) -> (&'a TenantId, i64, i64) {
        (self.tenant, self.resolution, self.range.end)
    }
}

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

    /// Removes the oldest blocks of all tenants until the rest fit in `compactor.max_bucket_size`.
    /// Returns the removed blocks by tenant.
    pub(crate) async fn enforce_bucket_size(
        &self,
        tenants: &[TenantId],
    ) -> Result<BTreeMap<TenantId, Vec<Ulid>>, Error> {
        let (limit, mut bytes) = (self.max_bucket_size(), 0);
        let (mut all, mut dropped) = (Vec::new(), BTreeMap::new());
        if limit == 0 {
            return Ok(dropped);
        }
        for tenant in tenants {
            for block in self.catalog.refresh(tenant).await?.all_blocks().await? {
                bytes += block.size();
                all.push(Candidate {
                    max_time: block.max_time,
                    size: block.size(),
                    listed: BlockKey::from(&block),
                    range: block.range,
                    resolution: block.resolution,
                    tenant,
                });
            }
        }
        all.sort_unstable();
        let is_over_limit = |block: &Candidate<'_>| {
            let is_over_limit = bytes > limit;
            bytes -= if is_over_limit { block.size } else { 0 };
            is_over_limit
        };
        let count =
            all.iter().map(is_over_limit).take_while(|is_over_limit| *is_over_limit).count();
        // Remove whole periods. Otherwise queries would aggregate only some of their series.
        let periods: HashSet<_> = all[..count].iter().map(Candidate::period).collect();
        let (oldest, rest): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|block| periods.contains(&block.period()));
        for tenant in tenants {
            let is_of_tenant = |block: &&Candidate<'_>| block.tenant == tenant;
            let blocks: Vec<BlockKey> =
                oldest.iter().filter(is_of_tenant).map(|b| b.listed).collect();
            if blocks.is_empty() {
                continue;
            }
            let ids: Vec<Ulid> = blocks.iter().map(|block| block.id).collect();
            // If the removed raw blocks have rollups, record that raw samples have expired up to
            // the end of the last affected day. Queries then use the rollups for that whole day.
            let rollups = rest.iter().filter(is_of_tenant).filter(|block| block.resolution != 0);
            let rollups: TimeRanges = rollups.map(|block| block.range).collect();
            let raw = oldest
                .iter()
                .filter(is_of_tenant)
                .filter(|b| b.resolution == 0 && rollups.overlaps(b.range));
            let raw_horizon = raw.map(|block| day_end(block.range.end)).max();
            let change = Change { raw_horizon, ..Change::remove(Cause::Retention, blocks) };
            self.catalog.commit(tenant, change).await?;
            tracing::info!(%tenant, blocks = ids.len(), limit, "removed the oldest blocks to stay within compactor.max_bucket_size");
            self.metrics.expired.inc_by(ids.len() as u64);
            dropped.insert(tenant.clone(), ids);
        }
        Ok(dropped)
    }
}
