//! Finds the blocks of an import source.
//!
//! Blocks are either at the root of the source (a Prometheus data directory or a Thanos bucket) or
//! in one directory per tenant (a Mimir or Cortex bucket).

use std::collections::VecDeque;

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_model::{TenantId, TimeRange};
use varve_tsdb::block::{BlockMeta, META_JSON};

use crate::error::Result;
use crate::{Location, MigrateError};

/// Maximum number of blocks whose metadata is read concurrently.
const META_CONCURRENCY: usize = 16;
/// Maximum number of directories that are searched for omitted blocks.
pub(super) const MAX_SEARCHED_DIRS: usize = 1_000;
/// The directories in which Prometheus and the Thanos sidecar keep links to the server's blocks.
const LINK_DIRS: [&str; 2] = ["snapshots", "thanos/upload"];
/// The end of the path of each tenant's deletion marks in a Mimir or Cortex bucket.
const MARKERS: &str = "/markers";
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
    /// A directory with further blocks below the imported blocks, by its path.
    Nested(String),
    /// The first directory that the search for further blocks has not reached, by its path.
    Unsearched(String),
}

/// Returns the block directories in path order. If the source has tenant directories, `tenant`
/// selects one of them.
pub(super) async fn find(source: &Location, tenant: Option<&TenantId>) -> Result<Vec<BlockDir>> {
    let (top_level, others) = list(source, "").await?;
    let (mut dirs, mut unread) = (Vec::new(), Vec::new());
    for name in &others {
        if tenant.map_or(top_level.is_empty(), |tenant| tenant.as_str() == name) {
            let (blocks, others) = list(source, name).await?;
            dirs.extend(blocks);
            unread.extend(others);
        }
    }
    let (dirs, unread) = if dirs.is_empty() { (top_level, others) } else { (dirs, unread) };
    if dirs.is_empty() {
        let detail =
            "no blocks found at the top level or in tenant directories; pass the directory that \
             contains the blocks"
                .to_owned();
        return Err(MigrateError::Location { location: source.to_string(), detail });
    }
    let nested = find_nested(source, unread).await;
    let read_meta = |path| read_meta(source, path);
    let found = stream::iter(dirs).map(read_meta).buffered(META_CONCURRENCY);
    found.chain(stream::iter(nested).map(Ok)).try_collect().await
}

/// Returns the directories in and below `dirs` that contain blocks, and the first directory that
/// was not searched.
async fn find_nested(source: &Location, dirs: Vec<String>) -> Vec<BlockDir> {
    let (mut pending, mut nested) = (VecDeque::from(dirs), Vec::new());
    let is_searched =
        |path: &String| !LINK_DIRS.contains(&path.as_str()) && !path.ends_with(MARKERS);
    pending.retain(is_searched);
    for _ in 0..MAX_SEARCHED_DIRS {
        let Some(path) = pending.pop_front() else { break };
        // A directory such as `lost+found` can be unreadable.
        let (blocks, others) = list(source, &path).await.unwrap_or_default();
        pending.extend(others.into_iter().filter(is_searched));
        // The blocks of Varve's own bucket, which can share the source's bucket, have no such file.
        let has_meta = async |block: String| {
            !matches!(source.get(&format!("{block}/{META_JSON}")).await, Ok(None))
        };
        let mut found = stream::iter(blocks).map(has_meta).buffer_unordered(META_CONCURRENCY);
        while let Some(is_block) = found.next().await {
            if is_block {
                nested.push(BlockDir::Nested(path));
                break;
            }
        }
    }
    nested.extend(pending.pop_front().map(BlockDir::Unsearched));
    nested
}

/// Returns the paths of the blocks in the directory `path`, and of its other subdirectories.
async fn list(source: &Location, path: &str) -> Result<(Vec<String>, Vec<String>)> {
    let (mut blocks, mut others) = (Vec::new(), Vec::new());
    for name in source.dirs(path).await? {
        let list = if Ulid::from_string(&name).is_ok() { &mut blocks } else { &mut others };
        list.push(if path.is_empty() { name } else { format!("{path}/{name}") });
    }
    Ok((blocks, others))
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
