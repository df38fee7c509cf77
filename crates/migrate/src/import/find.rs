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

    /// Returns the size of the block, or 0 if the source does not record it.
    pub(super) fn bytes(&self) -> u64 {
        let files = self.meta.thanos.iter().flat_map(|thanos| thanos.files.iter().flatten());
        files.map(|file| file.size_bytes).fold(0, u64::saturating_add)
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

/// The content of a directory of the source.
pub(super) enum BlockDir {
    Complete(Box<SourceBlock>),
    /// A directory without `meta.json`, by its path.
    Incomplete(String),
    /// A directory with an invalid `meta.json`, by its path and the error.
    Invalid(String, String),
    /// A directory with further blocks next to the top-level blocks, by its path.
    Nested(String),
}

/// Returns the block directories in path order. If the source has tenant directories, `tenant`
/// selects one of them.
pub(super) async fn find(source: &Location, tenant: Option<&TenantId>) -> Result<Vec<BlockDir>> {
    let (top_level, others): (Vec<_>, Vec<_>) =
        source.dirs("").await?.into_iter().partition(|name| is_block(name));
    let (mut dirs, mut nested) = (Vec::new(), Vec::new());
    for name in others {
        if tenant.map_or(top_level.is_empty(), |tenant| tenant.as_str() == name) {
            dirs.extend(blocks(source, &name).await?.into_iter().map(|id| format!("{name}/{id}")));
        } else if !top_level.is_empty() {
            // A directory such as `lost+found` can be unreadable.
            let has_blocks = blocks(source, &name).await.is_ok_and(|ids| !ids.is_empty());
            nested.extend(has_blocks.then_some(BlockDir::Nested(name)));
        }
    }
    let (dirs, nested) = if dirs.is_empty() { (top_level, nested) } else { (dirs, Vec::new()) };
    if dirs.is_empty() {
        let detail =
            "no blocks found at the top level or in tenant directories; pass the directory that \
             contains the blocks"
                .to_owned();
        return Err(MigrateError::Location { location: source.to_string(), detail });
    }
    let read_meta = |path| read_meta(source, path);
    let found = stream::iter(dirs).map(read_meta).buffered(META_CONCURRENCY);
    found.chain(stream::iter(nested).map(Ok)).try_collect().await
}

fn is_block(name: &str) -> bool {
    Ulid::from_string(name).is_ok()
}

/// Returns the subdirectories of `path` whose names are ULIDs.
async fn blocks(source: &Location, path: &str) -> Result<Vec<String>> {
    let mut dirs = source.dirs(path).await?;
    dirs.retain(|name| is_block(name));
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
