//! Restores blocks that retention has removed by mistake.

use varve_block::BlockEntry;
use varve_bucket::Catalog;
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, TenantId};

use crate::Retention;
use crate::agreement::published_limits;
use crate::plan::day_end;

/// Maximum number of attempts while other processes commit to the catalog.
const MAX_ATTEMPTS: u32 = 5;

/// The result of [`restore_expired`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// Number of blocks that are listed again.
    pub blocks: usize,
    /// Number of blocks that were skipped, because retention would remove them again.
    pub skipped: usize,
}

/// Lists a tenant's expired blocks again, if garbage collection has not deleted them yet. Deleted
/// series stay deleted.
///
/// The retention that the compactors have published decides which blocks would expire again.
/// `configured` is used if no compactor has published any.
///
/// # Errors
/// Returns `Execution` if all blocks would expire again. Also fails if the bucket is unavailable.
pub async fn restore_expired(
    catalog: &Catalog,
    tenant: &TenantId,
    configured: Retention,
    now_ms: i64,
) -> Result<Restored, Error> {
    let (retention, max_bytes) =
        published_limits(catalog.bucket(), tenant).await?.unwrap_or((configured, 0));
    let mut attempts = 0;
    loop {
        attempts += 1;
        let mut expired = catalog.expired_blocks(tenant).await?;
        let skipped: Vec<_> =
            expired.blocks.extract_if(.., |b| would_expire(b, &retention, now_ms)).collect();
        let restored = Restored { blocks: expired.blocks.len(), skipped: skipped.len() };
        match restored {
            Restored { blocks: 0, skipped: 0 } => return Ok(restored),
            Restored { blocks: 0, .. } => return Err(refusal(tenant, "the retention settings")),
            _ if max_bytes > 0 && total_size(catalog, &expired.blocks).await? > max_bytes => {
                return Err(refusal(tenant, "compactor.max_bucket_size"));
            }
            _ => {}
        }
        // The raw samples of a day stay expired unless all of its raw blocks are restored.
        let incomplete = skipped.iter().filter(|b| b.resolution == 0).map(|b| day_end(b.range.end));
        let current = catalog.newest(tenant).await?.raw_horizon();
        expired.raw_horizon = incomplete.fold(expired.raw_horizon, i64::max).min(current);
        match catalog.restore(tenant, expired).await {
            Err(error) if error.kind() == ErrorKind::Conflict && attempts < MAX_ATTEMPTS => {}
            result => return Ok(result.map(|()| restored)?),
        }
    }
}

fn refusal(tenant: &TenantId, setting: &str) -> Error {
    let text = format!(
        "refusing to restore blocks of tenant {tenant}, because they would expire again: raise \
         {setting} on the compactors first"
    );
    Error::new(ErrorKind::Execution, text)
}

fn would_expire(block: &BlockEntry, retention: &Retention, now_ms: i64) -> bool {
    let of_resolution = match Retention::class_of(block).unwrap_or_default() {
        Resolution::Raw => retention.raw(),
        rollup => retention.of_rollups(rollup),
    };
    retention.longest().is_some_and(|keep| block.max_time <= now_ms.saturating_sub(keep))
        || of_resolution.is_some_and(|keep| day_end(block.range.end) <= now_ms.saturating_sub(keep))
}

/// Returns the size of `extra` and of the listed blocks of all tenants, in bytes.
async fn total_size(catalog: &Catalog, extra: &[BlockEntry]) -> Result<u64, Error> {
    let mut bytes = extra.iter().map(BlockEntry::size).sum();
    for tenant in catalog.tenants().await? {
        bytes += catalog
            .refresh(&tenant)
            .await?
            .all_blocks()
            .await?
            .iter()
            .map(BlockEntry::size)
            .sum::<u64>();
    }
    Ok(bytes)
}
