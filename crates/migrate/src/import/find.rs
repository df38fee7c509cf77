//! Finds the blocks of an import source.
//!
//! Blocks are either at the root of the source (a Prometheus data directory or a Thanos bucket) or
//! in one directory per tenant (a Mimir or Cortex bucket).

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_model::{TenantId, TimeRange};
use varve_tsdb::block::{BlockMeta, META_JSON};

use crate::error::Result;
use crate::{Location, MigrateError};

/// Maximum number of blocks whose metadata is read concurrently.
const META_CONCURRENCY: usize = 16;
/// The file with which Thanos, Mimir and Cortex mark a block that has been replaced.
const DELETION_MARK: &str = "deletion-mark.json";

/// A block in the import source.
#[derive(Clone, Debug)]
pub struct SourceBlock {
    /// The block's directory, relative to the source.
    pub path: String,
    /// The contents of the block's `meta.json`.
    pub meta: BlockMeta,
    /// Whether the source is about to delete the block.
    pub(super) is_marked: bool,
}

impl SourceBlock {
    /// Returns the time range that contains all samples.
    pub(super) fn range(&self) -> TimeRange {
        TimeRange::new(self.meta.min_time.saturating_sub(1), self.meta.max_time.saturating_sub(1))
    }

    /// Returns the name of the tenant directory that contains the block, if any.
    pub(super) fn directory(&self) -> Option<&str> {
        self.path.split_once('/').map(|(directory, _)| directory)
    }

    /// Returns the value of an external label, or an empty string.
    pub(super) fn label(&self, name: &str) -> &str {
        self.meta.external_labels().find(|(other, _)| *other == name).map_or("", |(_, value)| value)
    }
}

/// The content of a directory that is named like a block.
pub(super) enum BlockDir {
    Complete(Box<SourceBlock>),
    /// A directory without `meta.json`, by its path.
    Incomplete(String),
    /// A directory with an invalid `meta.json`, by its path and the error.
    Invalid(String, String),
}

/// Returns the block directories in path order. If the source has tenant directories, `tenant`
/// selects one of them.
pub(super) async fn find(source: &Location, tenant: Option<&TenantId>) -> Result<Vec<BlockDir>> {
    let mut dirs = blocks(source, "").await?;
    let mut tenants = if dirs.is_empty() { source.dirs("").await? } else { Vec::new() };
    tenants.retain(|name| tenant.is_none_or(|tenant| tenant.as_str() == name));
    for name in tenants {
        dirs.extend(blocks(source, &name).await?.into_iter().map(|id| format!("{name}/{id}")));
    }
    if dirs.is_empty() {
        let detail =
            "no blocks found at the top level or in tenant directories; pass the directory that \
             contains the blocks"
                .to_owned();
        return Err(MigrateError::Location { location: source.to_string(), detail });
    }
    let read_meta = |path| read_meta(source, path);
    stream::iter(dirs).map(read_meta).buffered(META_CONCURRENCY).try_collect().await
}

/// Returns the subdirectories of `path` whose names are ULIDs.
async fn blocks(source: &Location, path: &str) -> Result<Vec<String>> {
    let mut dirs = source.dirs(path).await?;
    dirs.retain(|name| Ulid::from_string(name).is_ok());
    Ok(dirs)
}

async fn read_meta(source: &Location, path: String) -> Result<BlockDir> {
    let Some(meta) = source.get(&format!("{path}/{META_JSON}")).await? else {
        return Ok(BlockDir::Incomplete(path));
    };
    let is_marked = source.get(&format!("{path}/{DELETION_MARK}")).await?.is_some();
    Ok(match BlockMeta::from_json(&meta) {
        Ok(meta) => BlockDir::Complete(Box::new(SourceBlock { path, meta, is_marked })),
        Err(error) => BlockDir::Invalid(path, error.to_string()),
    })
}
