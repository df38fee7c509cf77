//! Copies blocks between a bucket and a backup. A file becomes visible only after its checksum was
//! verified, so a damaged source replaces no intact file.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::try_join_all;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::Semaphore;
use varve_block::{BLOCK_JSON, BlockEntry, FILTER_FILE};
use varve_bucket::{BlockListing, CopySource};
use varve_model::{Error, TenantId};

use crate::blocks::{BLOCKS_IN_FLIGHT, is_damage};
use crate::{BlockStore, DamagedBlock, Result};

/// Maximum size of all buffers of a transfer, in KiB.
const MAX_MEMORY_KIB: u32 = 256 << 10;

/// The number of bytes that an operation has planned to read, and has read.
#[derive(Debug, Default)]
pub struct Progress {
    planned: AtomicU64,
    done: AtomicU64,
}

impl Progress {
    /// Returns the number of bytes that were read, and the number that is planned so far.
    pub fn bytes(&self) -> (u64, u64) {
        (self.done.load(Ordering::Relaxed), self.planned.load(Ordering::Relaxed))
    }

    pub(crate) fn plan(&self, bytes: u64) {
        self.planned.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// A transfer of the blocks of one tenant.
pub(crate) struct Transfer<'a> {
    pub(crate) from: &'a BlockStore,
    pub(crate) to: &'a BlockStore,
    pub(crate) tenant: &'a TenantId,
    pub(crate) progress: &'a Progress,
}

impl Transfer<'_> {
    /// Copies `blocks`, and returns those that are damaged or missing in the source.
    pub(crate) async fn run(&self, blocks: &[BlockEntry]) -> Result<Vec<DamagedBlock>> {
        let mut blocks: Vec<&BlockEntry> = blocks.iter().collect();
        // Compaction replaces the newest blocks first.
        blocks.sort_by_key(|block| std::cmp::Reverse(block.range.end));
        self.progress.plan(blocks.iter().map(|block| block.size()).sum());
        let memory = &Semaphore::new(MAX_MEMORY_KIB as usize);
        let copies = stream::iter(blocks).map(|block| async move {
            DamagedBlock::from_result(self.tenant, block.id, self.copy(block, memory).await)
        });
        let results: Result<Vec<_>, Error> =
            copies.buffer_unordered(BLOCKS_IN_FLIGHT).try_collect().await;
        Ok(results?.into_iter().flatten().collect())
    }

    async fn copy(&self, block: &BlockEntry, memory: &Semaphore) -> Result<()> {
        let [from, to] = &[self.from, self.to].map(|store| store.block_dir(self.tenant, block.id));
        let metadata = &self.from.metadata(self.tenant, block).await?;
        if metadata.is_none() {
            // Queries do not need `block.json`, and each page has its own checksum.
            self.from.verify(self.tenant, block).await?;
        }
        let copies = block.files.iter().map(|(name, file)| async move {
            let kib =
                u32::try_from(self.to.bucket.copy_memory(file.size) >> 10).unwrap_or(u32::MAX);
            let _memory = memory.acquire_many(kib.min(MAX_MEMORY_KIB)).await;
            let crc32c = metadata.as_ref().map(|(meta, _)| meta.files[name].crc32c);
            let source = CopySource {
                bucket: &self.from.bucket,
                path: &from.join(name),
                size: file.size,
                crc32c,
            };
            match self.to.bucket.copy(source, &to.join(name)).await {
                // Queries do not need the filter file either.
                Err(error) if name == FILTER_FILE && is_damage(error.kind()) => {}
                copied => copied?,
            }
            self.progress.advance(file.size);
            Ok::<_, Error>(())
        });
        try_join_all(copies).await?;
        if let Some((_, json)) = metadata {
            self.to.bucket.put(&to.join(BLOCK_JSON), json.clone()).await?;
        }
        Ok(())
    }
}

/// Returns whether `listing` has the files of `block`, including `block.json`, which is written last.
pub(crate) fn is_present(block: &BlockEntry, listing: &BlockListing) -> bool {
    listing.defect(block).is_none() && listing.size(block.id, BLOCK_JSON).is_some()
}
