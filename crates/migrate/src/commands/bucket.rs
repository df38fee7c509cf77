//! `varve tools bucket check`, `ls`, `inspect` and `verify`.

use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt};
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::{Catalog, MissingPeriod};
use varve_model::TenantId;
use varve_model::rollup::Resolution;

use super::{CommandError, Context};
use crate::table::{self, describe_missing, utc};

/// Number of blocks that are verified concurrently.
const VERIFY_CONCURRENCY: usize = 4;

/// Tests the object store for the features that Varve relies on.
///
/// # Errors
/// Fails if the store is unsuitable, unreachable or not writable.
pub async fn check_bucket(context: Context) -> Result<(), CommandError> {
    let bucket = context.catalog.bucket();
    let defects = bucket
        .check()
        .await
        .map_err(|e| format!("failed to check bucket {}: {e}", bucket.url()))?;
    bucket.require_suitable(defects.clone())?;
    (context.print)(&match defects.first() {
        Some(defect) => {
            format!("bucket {} is suitable only for a single writer: {defect}", bucket.url())
        }
        None => format!(
            "bucket {} is suitable: create-if-absent, ranged reads and listings work",
            bucket.url()
        ),
    })
}

/// Prints a table of the blocks of `tenants`, or of all tenants if the list is empty.
///
/// # Errors
/// Fails if a catalog cannot be read.
pub async fn list_blocks(context: Context, tenants: Vec<TenantId>) -> Result<(), CommandError> {
    let header = [
        "TENANT",
        "BLOCK",
        "FROM",
        "TO",
        "RESOLUTION",
        "LEVEL",
        "SERIES",
        "SAMPLES",
        "BYTES",
        "STATE",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    for (tenant, block) in blocks(&context.catalog, tenants).await? {
        rows.push([
            tenant.to_string(),
            block.id.to_string(),
            utc(block.min_time),
            utc(block.max_time),
            Resolution::from_ms(block.resolution).unwrap_or_default().to_string(),
            block.level.to_string(),
            block.series.to_string(),
            block.samples.to_string(),
            block.size().to_string(),
            block
                .quarantine_reason
                .map_or("ok".to_owned(), |reason| format!("quarantined: {reason}")),
        ]);
    }
    table::lines(&rows).try_for_each(|line| (context.print)(&line))
}

/// Prints the blocks of [`list_blocks`] as a JSON array, with one catalog entry per line.
///
/// # Errors
/// Fails if a catalog cannot be read.
pub async fn list_blocks_as_json(
    context: Context,
    tenants: Vec<TenantId>,
) -> Result<(), CommandError> {
    let blocks = blocks(&context.catalog, tenants).await?;
    (context.print)("[")?;
    for (i, (tenant, block)) in blocks.iter().enumerate() {
        let separator = if i + 1 < blocks.len() { "," } else { "" };
        (context.print)(&format!("  {}{separator}", block_json(tenant, block)))?;
    }
    (context.print)("]")
}

fn block_json(tenant: &TenantId, block: &BlockEntry) -> serde_json::Value {
    serde_json::json!({ "tenant": tenant.as_str(), "block": block })
}

/// Prints the catalog entry of the block `id` as JSON.
///
/// # Errors
/// Fails if none of `tenants` has the block, or if a catalog cannot be read.
pub async fn inspect_block(
    context: Context,
    tenants: Vec<TenantId>,
    id: &str,
) -> Result<(), CommandError> {
    let id: Ulid = id.parse().map_err(|e| format!("invalid block ID {id:?}: {e}"))?;
    let found =
        blocks(&context.catalog, tenants).await?.into_iter().find(|(_, block)| block.id == id);
    let (tenant, block) = found.ok_or_else(|| format!("no catalog lists block {id}"))?;
    (context.print)(&serde_json::to_string_pretty(&block_json(&tenant, &block))?)
}

/// Reads every byte of the blocks of `tenants` and verifies its checksum. Changes nothing.
///
/// # Errors
/// Fails if a block is damaged or if a period of these tenants is among the `missing` ones, after all
/// blocks have been verified. Also fails if the bucket is unavailable.
pub fn verify_blocks(
    context: Context,
    tenants: Vec<TenantId>,
    mut missing: Vec<MissingPeriod>,
) -> LocalBoxFuture<'static, Result<(), CommandError>> {
    Box::pin(async move {
        let Context { catalog, print, .. } = &context;
        missing.retain(|period| {
            period.tenant.as_ref().is_none_or(|of| tenants.is_empty() || tenants.contains(of))
        });
        let blocks = blocks(catalog, tenants).await?;
        let verify = |(tenant, block): (TenantId, BlockEntry)| async move {
            (find_damage(catalog, &tenant, &block).await, tenant, block.id)
        };
        let (count, bytes) =
            (blocks.len(), blocks.iter().map(|(_, block)| block.size()).sum::<u64>());
        let (mut results, mut damaged) =
            (stream::iter(blocks).map(verify).buffered(VERIFY_CONCURRENCY), 0);
        while let Some((damage, tenant, id)) = results.next().await {
            if let Some(damage) = damage? {
                damaged += 1;
                print(&format!("tenant {tenant}: block {id} is damaged: {damage}"))?;
            }
        }
        missing.iter().try_for_each(|period| print(&describe_missing(period)))?;
        match damaged {
            0 if !missing.is_empty() => Err(format!(
                "all {count} blocks are intact, but {} periods may be missing; restore or import them, and then run `varve cluster acknowledge-loss 0`",
                missing.len()
            ).into()),
            0 => print(&format!("verified {count} blocks ({bytes} bytes); all are intact")),
            _ => Err(format!("{damaged} of {count} blocks are damaged").into()),
        }
    })
}

/// Describes the damage that would keep a query or a catalog rebuild from using a block.
async fn find_damage(
    catalog: &Catalog,
    tenant: &TenantId,
    block: &BlockEntry,
) -> Result<Option<String>, CommandError> {
    if let Some(damage) = catalog.find_damage(tenant, block).await? {
        return Ok(Some(damage));
    }
    let obstacle = catalog.rebuild_obstacle(tenant, block.id).await?;
    Ok(obstacle.map(|reason| format!("a catalog rebuild would skip it: {reason}")))
}

/// Returns `requested`, or all tenants of the bucket if `requested` is empty.
///
/// # Errors
/// Fails if the bucket has no tenants or lacks a requested tenant, so that a mistyped name is not
/// reported as success. Also fails if the bucket is unavailable.
pub async fn select_tenants(
    catalog: &Catalog,
    requested: Vec<TenantId>,
) -> Result<Vec<TenantId>, CommandError> {
    let (all, url) = (catalog.tenants().await?, catalog.bucket().url());
    if all.is_empty() {
        return Err(format!("bucket {url} has no blocks: check --bucket-url").into());
    }
    if let Some(unknown) = requested.iter().find(|tenant| !all.contains(tenant)) {
        return Err(format!("bucket {url} has no tenant {unknown}: check --tenants").into());
    }
    Ok(if requested.is_empty() { all } else { requested })
}

/// Returns the listed blocks of `tenants`, or of all tenants if the list is empty.
async fn blocks(
    catalog: &Catalog,
    tenants: Vec<TenantId>,
) -> Result<Vec<(TenantId, BlockEntry)>, CommandError> {
    let mut all = Vec::new();
    for tenant in select_tenants(catalog, tenants).await? {
        let blocks = catalog.refresh(&tenant).await?.all_blocks().await?;
        all.extend(blocks.into_iter().map(|block| (tenant.clone(), block)));
    }
    Ok(all)
}
