//! Finds the blocks of an import source.
//!
//! Blocks are either at the root of the source (a Prometheus data directory or a Thanos bucket) or
//! in one directory per tenant (a Mimir or Cortex bucket).

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_model::TenantId;
use varve_tsdb::block::{BlockMeta, META_JSON};

use super::SkippedBlock;
use crate::error::Result;
use crate::{Location, MigrateError};

/// Maximum number of blocks whose metadata is read concurrently.
const META_CONCURRENCY: usize = 16;
/// The file with which Thanos, Mimir and Cortex mark a block that has been replaced.
const DELETION_MARK: &str = "deletion-mark.json";

/// A block in the import source.
#[derive(Clone, Debug)]
pub struct SourceBlock {
    /// The tenant into which the block is imported.
    pub tenant: TenantId,
    /// The block's directory, relative to the source.
    pub path: String,
    /// The contents of the block's `meta.json`.
    pub meta: BlockMeta,
}

/// Returns each block in path order, or the reason why it is skipped.
pub(super) async fn find(
    source: &Location,
    tenant: Option<&TenantId>,
) -> Result<Vec<Result<SourceBlock, SkippedBlock>>> {
    let root = blocks(source, "").await?;
    let mut dirs = Vec::new();
    if root.is_empty() {
        let mut tenants = source.dirs("").await?;
        tenants.retain(|name| tenant.is_none_or(|tenant| tenant.as_str() == name));
        for name in tenants {
            let Ok(tenant) = TenantId::new(&name) else { continue };
            let blocks = blocks(source, &name).await?;
            dirs.extend(blocks.into_iter().map(|id| (tenant.clone(), format!("{name}/{id}"))));
        }
    } else {
        let tenant = tenant.cloned().unwrap_or_else(TenantId::anonymous);
        dirs.extend(root.into_iter().map(|id| (tenant.clone(), id)));
    }
    if dirs.is_empty() {
        let detail =
            "no blocks found at the top level or in tenant directories; pass the directory that \
             contains the blocks"
                .to_owned();
        return Err(MigrateError::Location { location: source.to_string(), detail });
    }
    let read_meta = |(tenant, path)| read_meta(source, tenant, path);
    stream::iter(dirs).map(read_meta).buffered(META_CONCURRENCY).try_collect().await
}

/// Returns the subdirectories of `path` whose names are ULIDs.
async fn blocks(source: &Location, path: &str) -> Result<Vec<String>> {
    let mut dirs = source.dirs(path).await?;
    dirs.retain(|name| Ulid::from_string(name).is_ok());
    Ok(dirs)
}

async fn read_meta(
    source: &Location,
    tenant: TenantId,
    path: String,
) -> Result<Result<SourceBlock, SkippedBlock>> {
    let skipped = |path, reason: &str| Ok(Err(SkippedBlock { path, reason: reason.to_owned() }));
    let Some(meta) = source.get(&format!("{path}/{META_JSON}")).await? else {
        return skipped(
            path,
            "meta.json is missing: the block's upload or deletion did not finish",
        );
    };
    if source.get(&format!("{path}/{DELETION_MARK}")).await?.is_some() {
        return skipped(path, "marked for deletion: another block contains its samples");
    }
    match BlockMeta::from_json(&meta) {
        Ok(meta) => Ok(Ok(SourceBlock { tenant, path, meta })),
        Err(error) => skipped(path, &error.to_string()),
    }
}
