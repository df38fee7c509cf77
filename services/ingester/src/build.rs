//! Builds the block for one tenant's part of a cut in a scratch directory.
//!
//! A built block is kept until it is committed, so a bucket outage only repeats the upload. The
//! scratch directory is emptied at startup, and uncommitted blocks are rebuilt from the WAL and the
//! seals.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ulid::Ulid;
use varve_block::{BlockSpec, BlockWriter, FinishedBlock};
use varve_cluster::TenantRanges;
use varve_head::{Cut, Partition};
use varve_model::{HashRange, TenantId, TimeRange, WINDOW_MS};
use varve_runtime::{failpoint, random_bytes};

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;
use crate::scope::blocking;
use crate::ship::catalog_number;

/// Minimum number of series from which a block's hash range is derived without a lower bound on its
/// size. Fewer series could all be in one half of their partition's range by chance.
const MIN_SERIES_FOR_RANGE: usize = 32;

/// A block that is built but not yet committed.
pub(crate) struct BuiltBlock {
    pub block: FinishedBlock,
    /// Number of the block's files that have been uploaded. Files are uploaded in order.
    pub uploaded: usize,
    /// Deletes the block's files when dropped.
    _dir: ScratchDir,
}

/// A directory that is deleted when dropped.
struct ScratchDir(PathBuf);

impl Drop for ScratchDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            tracing::warn!(%error, path = %self.0.display(), "failed to remove scratch directory");
        }
    }
}

impl Ingester {
    /// Builds a block, waiting for a free build slot first. `source_version` is the newest version
    /// of the tenant's catalog.
    pub(crate) async fn build(
        &self,
        hosted: &HostedReplica,
        cut: Cut,
        tenant: &TenantId,
        source_version: u64,
    ) -> Result<BuiltBlock> {
        let permit = Arc::clone(&self.builders).acquire_owned().await;
        let permit = permit.map_err(|_| IngesterError::Interrupted("block build"))?;
        let now_ms = self.clock.now_ms();
        let random = u128::from_le_bytes(random_bytes());
        let id = Ulid::from_parts(u64::try_from(now_ms).unwrap_or(0), random);
        let dir = self.scratch.join(id.to_string());
        let spec = BlockSpec {
            term: cut.term,
            index: cut.index,
            partition: hosted.id,
            cut: catalog_number(hosted, &cut),
            created_ms: now_ms,
            source_version,
            ..BlockSpec::new(id, tenant.clone(), window(&cut))
        };
        let assigned = self.assigned_range(hosted, tenant);
        let (partition, tenant) = (Arc::clone(&hosted.partition), tenant.clone());
        blocking("block build", move || {
            let _permit = permit;
            failpoint!("ship.during-build", |_| Err(IngesterError::Failpoint("during-build")));
            let created = std::fs::create_dir_all(&dir);
            created.map_err(IngesterError::io("create", &dir))?;
            let guard = ScratchDir(dir);
            let block = write(&partition, &cut, &tenant, &guard.0, spec, assigned)?;
            Ok(BuiltBlock { block, uploaded: 0, _dir: guard })
        })
        .await
    }

    /// Returns the tenant's hash range in a partition. The result can be too large if the tenant's
    /// `partitions` limit is set, because ingesters do not know the limit.
    pub(crate) fn assigned_range(&self, hosted: &HostedReplica, tenant: &TenantId) -> HashRange {
        let (topology, tenant) = (Arc::clone(&self.topology.borrow()), tenant.as_str());
        let largest = || {
            TenantRanges::ending_with(tenant, topology.partitions(), hosted.id).range_of(hosted.id)
        };
        topology.tenant_ranges(tenant).range_of(hosted.id).or_else(largest).unwrap_or_default()
    }
}

/// Returns the time range of a cut's window.
fn window(cut: &Cut) -> TimeRange {
    TimeRange::new(cut.window_end.saturating_sub(WINDOW_MS), cut.window_end)
}

/// Writes a block whose hash range is derived from its series. The range exceeds `assigned` if the
/// cut has samples from before a split.
fn write(
    partition: &Partition,
    cut: &Cut,
    tenant: &TenantId,
    dir: &Path,
    spec: BlockSpec,
    assigned: HashRange,
) -> Result<FinishedBlock> {
    let mut writer = BlockWriter::create(dir, spec)?;
    let mut count = 0;
    for series in partition.cut_series(cut, tenant)? {
        let series = series?;
        writer.push(&series.labels, series.floats, series.histograms, &series.exemplars)?;
        count += 1;
    }
    let max_bits = if count < MIN_SERIES_FOR_RANGE { assigned.bits() } else { HashRange::MAX_BITS };
    writer.narrow_hash_range(max_bits);
    for family in partition.metadata(tenant, None, 0).values {
        writer.metadata(&family.metric, &family.metadata);
    }
    Ok(writer.finish()?)
}
