//! Exports data as TSDB blocks that Prometheus and Thanos can read.
//!
//! The time range is divided into slices of equal length, and each slice becomes one block. Only
//! data in the bucket is exported, not samples that ingesters have yet to ship.

mod read;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::runtime::Handle;
use varve_block::BlockEntry;
use varve_bucket::{CacheConfig, Catalog, FileCache};
use varve_model::{Matcher, TenantId};
use varve_runtime::config::ByteSize;
use varve_runtime::{Clock, spawn_blocking};
use varve_tsdb::StartTimestamps;
use varve_tsdb::block::BlockMeta;

use crate::error::Result;
use crate::{Location, Scratch};

/// Size of the page cache for the blocks that are read.
const CACHE_BYTES: usize = 128 << 20;

/// Opens an in-memory cache for the block files that an export reads.
pub(crate) async fn file_cache(catalog: &Catalog) -> Result<FileCache> {
    let config = CacheConfig {
        memory_size: ByteSize(CACHE_BYTES as u64),
        disk_dir: None,
        ..CacheConfig::default()
    };
    Ok(FileCache::open(catalog.bucket().clone(), config).await?)
}

/// Options for an [`Export`].
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// The tenant to export.
    pub tenant: TenantId,
    /// Start of the time range (inclusive), in milliseconds since the epoch. `None` is unbounded.
    pub start: Option<i64>,
    /// End of the time range (exclusive), in milliseconds since the epoch. `None` is unbounded.
    pub end: Option<i64>,
    /// The selectors, at least one. A series is exported if it satisfies all matchers of any selector.
    pub selectors: Vec<Vec<Matcher>>,
    /// The time range of a block, in milliseconds. Blocks are aligned to multiples of it.
    pub block_ms: i64,
    /// External labels, which Thanos requires. They are written only to `meta.json`.
    pub external_labels: BTreeMap<String, String>,
    /// Whether start timestamps are exported.
    pub starts: StartTimestamps,
}

/// An export. It reads directly from the bucket and is safe to run whether or not Varve is running.
pub struct Export {
    catalog: Catalog,
    clock: Arc<dyn Clock>,
    scratch: Scratch,
    to: Location,
    options: ExportOptions,
}

impl Export {
    /// Creates an export of the blocks in `catalog` to the location `to`.
    pub fn new(
        catalog: Catalog,
        clock: Arc<dyn Clock>,
        scratch: Scratch,
        to: Location,
        options: ExportOptions,
    ) -> Self {
        Self { catalog, clock, scratch, to, options }
    }

    /// Writes one block for each slice that has samples, and calls `on_block` after each.
    ///
    /// Returns the quarantined blocks in the time range, whose samples are missing from the export.
    ///
    /// # Errors
    /// Fails if reading or writing fails. Blocks that were passed to `on_block` are complete.
    pub async fn run(
        self: Arc<Self>,
        mut on_block: impl FnMut(&BlockMeta),
    ) -> Result<Vec<BlockEntry>> {
        let files = file_cache(&self.catalog).await?;
        let latest = self.catalog.refresh(&self.options.tenant).await?;
        let mut blocks = latest.all_blocks().await?;
        blocks.retain(|block| block.resolution == 0 && block.samples > 0);
        let Some((begin, end)) = self.range(&blocks) else { return Ok(Vec::new()) };
        let mut start = begin;
        while let Some(slice) = self.slice(&blocks, start, end) {
            let (export, files, runtime) = (Arc::clone(&self), files.clone(), Handle::current());
            let block = spawn_blocking(move || {
                let dir = export.scratch.create_dir()?;
                let series = runtime.block_on(export.read(slice, &files, dir.path()))?;
                export.write(slice, series, &runtime)
            });
            if let Some(meta) = block.await?? {
                on_block(&meta);
            }
            start = slice.1;
        }
        let exported = read::range((begin, end));
        blocks.retain(|block| block.is_unacknowledged_loss() && block.overlaps(&exported));
        Ok(blocks)
    }

    /// Returns the intersection of the requested and the stored time range, as `[start, end)`.
    fn range(&self, blocks: &[BlockEntry]) -> Option<(i64, i64)> {
        let first = blocks.iter().map(|block| block.min_time).min()?;
        let last = blocks.iter().map(|block| block.max_time).max()?;
        let start = self.options.start.map_or(first, |start| start.max(first));
        Some((start, self.options.end.map_or(last + 1, |end| end.min(last + 1))))
    }

    /// Returns the first slice at or after `start` that may contain samples.
    fn slice(&self, blocks: &[BlockEntry], start: i64, end: i64) -> Option<(i64, i64)> {
        let later = blocks.iter().filter(|block| block.max_time >= start);
        let first = later.map(|block| block.min_time.max(start)).min()?;
        let begin = first.div_euclid(self.options.block_ms) * self.options.block_ms;
        let slice = (begin.max(start), begin.saturating_add(self.options.block_ms).min(end));
        (slice.0 < slice.1).then_some(slice)
    }
}
