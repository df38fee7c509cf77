//! Undoes imports by removing the blocks that contain only their samples.
//!
//! The catalog never forgets the key of a committed job. To let the same source be imported again,
//! an undo leaves a *record* with the time range that it cleared. The records that overlap a job are
//! part of the job's key.

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::{Cause, UndoRecord};
use varve_bucket::{Catalog, CatalogError, Change};
use varve_model::{TenantId, TimeRange, TimeRanges};

use crate::MigrateError;
use crate::error::Result;

/// Maximum number of attempts to commit an undo while other processes change the catalog.
const MAX_ATTEMPTS: usize = 20;

/// The blocks of some imports in one version of a tenant's catalog.
pub(crate) struct ImportedBlocks {
    version: u64,
    pub(crate) blocks: Vec<BlockEntry>,
}

/// Returns the raw blocks and rollups that contain samples of `imports`.
///
/// # Errors
/// Fails with [`MigrateError::Merged`] if one of these blocks also contains other samples, unless
/// the block is a rollup that the compactor can build again from raw samples.
pub(crate) async fn imported_blocks(
    catalog: &Catalog,
    tenant: &TenantId,
    imports: &[Ulid],
) -> Result<ImportedBlocks> {
    let snapshot = catalog.refresh(tenant).await?;
    let mut blocks = snapshot.all_blocks().await?;
    let unreadable = blocks.iter().filter(|b| b.resolution == 0 && b.quarantine_reason.is_some());
    let without_raw: TimeRanges = unreadable
        .map(|block| block.range)
        .chain([TimeRange::new(i64::MIN, snapshot.raw_horizon())])
        .collect();
    let is_removable = |block: &BlockEntry| {
        block.provenance.is_only_from(imports)
            || (block.is_derived_rollup() && !without_raw.overlaps(block.range))
    };
    blocks.retain(|block| imports.iter().any(|id| block.provenance.imports().contains(id)));
    match blocks.iter().find(|block| !is_removable(block)) {
        Some(block) => Err(MigrateError::Merged { tenant: tenant.clone(), block: block.id }),
        None => Ok(ImportedBlocks { version: snapshot.version(), blocks }),
    }
}

/// Removes the samples of `imports` from a tenant. The removal is atomic, and durable on return.
///
/// # Errors
/// Fails like [`imported_blocks`], and then removes nothing.
pub(crate) async fn undo(catalog: &Catalog, tenant: &TenantId, imports: &[Ulid]) -> Result<()> {
    for _ in 0..MAX_ATTEMPTS {
        let ImportedBlocks { version, blocks } = imported_blocks(catalog, tenant, imports).await?;
        let start = blocks.iter().map(|block| block.range.start).min();
        let end = blocks.iter().map(|block| block.range.end).max();
        let Some((start, end)) = start.zip(end) else { return Ok(()) };
        // Write the record first. If the commit fails, a repeated import finds no gaps to fill.
        let record =
            UndoRecord { range: TimeRange::new(start, end), version, imports: imports.to_vec() };
        catalog.record_undo(tenant, &record).await?;
        // A later version may have a new rollup of these blocks.
        let change = Change::remove(Cause::Import, &blocks).based_on(version);
        match catalog.commit(tenant, change).await {
            Ok(_) => return Ok(()),
            Err(CatalogError::Changed { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(CatalogError::Changed { tenant: tenant.clone() }.into())
}
