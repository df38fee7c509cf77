//! Export: history goes out as blocks that Prometheus opens and Thanos takes.
//!
//! Time is cut into slices of one length, and each becomes one block. It holds
//! what is in the bucket: samples that ingesters have not shipped are not there.

mod read;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::runtime::Handle;
use varve_block::BlockEntry;
use varve_bucket::{CacheConfig, Catalog, FileCache};
use varve_model::{Matcher, TenantId};
use varve_runtime::{Clock, spawn_blocking};
use varve_tsdb::StartTimestamps;
use varve_tsdb::block::BlockMeta;

use crate::error::Result;
use crate::{Place, Scratch};

/// Memory for pages of the blocks that are read.
const CACHE_BYTES: usize = 128 << 20;

/// What is to be exported, and how.
#[derive(Clone, Debug)]
pub struct ExportOptions {
    /// Whose history.
    pub tenant: TenantId,
    /// Time of the first sample, in milliseconds since the epoch; all there is
    /// when none is given.
    pub start: Option<i64>,
    /// The time before which the last sample lies.
    pub end: Option<i64>,
    /// Only series that satisfy all of these.
    pub matchers: Vec<Matcher>,
    /// The length of a block, in milliseconds. Blocks begin at its multiples.
    pub block_ms: i64,
    /// External labels, which Thanos wants; they stand in `meta.json` only.
    pub external_labels: BTreeMap<String, String>,
    /// Whether start timestamps go with the samples.
    pub starts: StartTimestamps,
}

/// An export. It needs no running Varve, and disturbs none.
pub struct Export {
    catalog: Catalog,
    clock: Arc<dyn Clock>,
    scratch: Scratch,
    to: Place,
    options: ExportOptions,
}

impl Export {
    /// An export of what `catalog` lists into `to`.
    pub fn new(
        catalog: Catalog,
        clock: Arc<dyn Clock>,
        scratch: Scratch,
        to: Place,
        options: ExportOptions,
    ) -> Self {
        Self { catalog, clock, scratch, to, options }
    }

    /// Writes all blocks, and tells of each. A slice without samples has none.
    /// Returns the blocks of Varve that cannot be read and so are missing.
    ///
    /// # Errors
    /// When something cannot be read or written; what was told of is whole.
    pub async fn run(
        self: Arc<Self>,
        mut written: impl FnMut(&BlockMeta),
    ) -> Result<Vec<BlockEntry>> {
        let config =
            CacheConfig { memory_bytes: CACHE_BYTES, disk_dir: None, ..CacheConfig::default() };
        let files = FileCache::open(self.catalog.bucket().clone(), config).await?;
        let newest = self.catalog.refresh(&self.options.tenant).await?;
        let mut blocks = newest.all_blocks().await?;
        blocks.retain(|block| block.resolution == 0 && block.samples > 0);
        let Some((begin, end)) = self.range(&blocks) else { return Ok(Vec::new()) };
        let mut start = begin;
        while let Some(slice) = self.slice(&blocks, start, end) {
            let (export, files, runtime) = (Arc::clone(&self), files.clone(), Handle::current());
            let block = spawn_blocking(move || {
                let folder = export.scratch.folder()?;
                let series = runtime.block_on(export.read(slice, &files, folder.path()))?;
                export.write(slice, series, &runtime)
            });
            if let Some(meta) = block.await?? {
                written(&meta);
            }
            start = slice.1;
        }
        let asked = read::range((begin, end));
        blocks.retain(|block| block.set_aside.is_some() && block.overlaps(&asked));
        Ok(blocks)
    }

    /// The range of time that there is and that is asked for: from the first up
    /// to before the second.
    fn range(&self, blocks: &[BlockEntry]) -> Option<(i64, i64)> {
        let first = blocks.iter().map(|block| block.min_time).min()?;
        let last = blocks.iter().map(|block| block.max_time).max()?;
        let start = self.options.start.map_or(first, |start| start.max(first));
        Some((start, self.options.end.map_or(last + 1, |end| end.min(last + 1))))
    }

    /// The next slice from `start` on that may have samples.
    fn slice(&self, blocks: &[BlockEntry], start: i64, end: i64) -> Option<(i64, i64)> {
        let later = blocks.iter().filter(|block| block.max_time >= start);
        let first = later.map(|block| block.min_time.max(start)).min()?;
        let begin = first.div_euclid(self.options.block_ms) * self.options.block_ms;
        let slice = (begin.max(start), begin.saturating_add(self.options.block_ms).min(end));
        (slice.0 < slice.1).then_some(slice)
    }
}
