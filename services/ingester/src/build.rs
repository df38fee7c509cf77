//! Builds the block for one tenant's part of a cut in a scratch directory.
//!
//! A built block is kept until it is committed, so a bucket outage only repeats the upload. The
//! scratch directory is emptied at startup, and uncommitted blocks are rebuilt from the WAL and the
//! seals.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ulid::Ulid;
use varve_block::{BlockSpec, BlockWriter, FinishedBlock};
use varve_head::{Cut, Partition};
use varve_model::{TenantId, TimeRange, WINDOW_MS};
use varve_runtime::random_bytes;

use crate::Ingester;
use crate::error::{IngesterError, Result};
use crate::hosted::HostedReplica;
use crate::scope::blocking;
use crate::ship::catalog_number;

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
        let (partition, tenant) = (Arc::clone(&hosted.partition), tenant.clone());
        blocking("block build", move || {
            let _permit = permit;
            let created = std::fs::create_dir_all(&dir);
            created.map_err(IngesterError::io("create", &dir))?;
            let guard = ScratchDir(dir);
            let block = write(&partition, &cut, &tenant, &guard.0, spec)?;
            Ok(BuiltBlock { block, uploaded: 0, _dir: guard })
        })
        .await
    }
}

/// Returns the time range of a cut's window.
fn window(cut: &Cut) -> TimeRange {
    TimeRange::new(cut.window_end.saturating_sub(WINDOW_MS), cut.window_end)
}

fn write(
    partition: &Partition,
    cut: &Cut,
    tenant: &TenantId,
    dir: &Path,
    spec: BlockSpec,
) -> Result<FinishedBlock> {
    let mut writer = BlockWriter::create(dir, spec)?;
    for series in partition.cut_series(cut, tenant)? {
        let series = series?;
        writer.push(&series.labels, series.floats, series.histograms, &series.exemplars)?;
    }
    for family in partition.metadata(tenant, None, 0).values {
        writer.metadata(&family.metric, &family.metadata);
    }
    Ok(writer.finish()?)
}
