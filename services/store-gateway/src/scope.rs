//! Validates the scope of a request: tenant, time range, hash range and blocks.

use std::sync::Arc;

use tonic::Status;
use varve_block::{BlockEntry, BlockReader, FILTER_FILE};
use varve_model::{DeletionIndex, ErrorKind, Matcher, TenantId, TimeRange, TimeRanges};
use varve_runtime::TimeSlice;
use varve_runtime::trace::Span;
use varve_store_rpc::matchers::compile_deletions;
use varve_wire::{convert, status, v1};

use crate::Gateway;
use crate::admission::{MAX_BLOCK_BYTES, RequestShare, estimate, estimate_metadata};
use crate::filter_files::excluded_blocks;
use crate::parallel::BlockQueue;

/// A validated scope, with readers for the blocks that may contain matching data.
pub(crate) struct Scope {
    pub readers: Vec<BlockReader>,
    pub range: TimeRange,
    /// The requested time ranges of each block, parallel to `readers`.
    times: Vec<TimeRanges>,
    share: RequestShare,
    max_starting: usize,
}

impl Scope {
    /// Returns a queue of the readers with their requested time ranges. The read of one block needs
    /// about `max_bytes` at most.
    pub(crate) fn timed(self, max_bytes: u64) -> BlockQueue<(BlockReader, TimeRanges)> {
        let weigh = |(reader, times): (BlockReader, TimeRanges)| {
            let bytes = estimate(reader.entry(), max_bytes);
            ((reader, times), bytes)
        };
        let blocks = self.readers.into_iter().zip(self.times).map(weigh).collect();
        BlockQueue { blocks, share: self.share, max_starting: self.max_starting }
    }

    /// Returns a queue of the readers, for a request that reads no samples.
    pub(crate) fn untimed(self) -> BlockQueue<BlockReader> {
        let BlockQueue { blocks, share, max_starting } = self.timed(MAX_BLOCK_BYTES);
        let blocks = blocks.into_iter().map(|((reader, _), bytes)| (reader, bytes)).collect();
        BlockQueue { blocks, share, max_starting }
    }

    /// Returns a queue of the readers, for a request that reads metric metadata.
    pub(crate) fn for_metadata(self) -> BlockQueue<BlockReader> {
        let weigh = |reader: BlockReader| {
            let bytes = estimate_metadata(reader.entry());
            (reader, bytes)
        };
        let blocks = self.readers.into_iter().map(weigh).collect();
        BlockQueue { blocks, share: self.share, max_starting: self.max_starting }
    }
}

impl Gateway {
    /// Opens the blocks listed in a request, skipping blocks that match none of the `selectors`.
    ///
    /// # Errors
    /// Fails if the scope has no valid tenant or contains an invalid block entry.
    pub(crate) async fn open(
        &self,
        scope: Option<v1::Scope>,
        selectors: &[&[Matcher]],
    ) -> Result<Scope, Status> {
        let (tenant, range) = read_scope(scope.as_ref())?;
        let scope = scope.unwrap_or_default();
        let hash_range = convert::read_hash_range(scope.hash_range)?;
        let deletions = compile_deletions(&scope).await?;
        let mut slice = TimeSlice::default();
        let (listed, requested) = (scope.blocks, scope.times);
        let (mut entries, mut times) = (Vec::with_capacity(listed.len()), Vec::new());
        for (at, bytes) in listed.into_iter().enumerate() {
            let entry: BlockEntry = serde_json::from_slice(&bytes).map_err(|e| {
                status::status(ErrorKind::Invalid, format!("failed to decode block entry: {e}"))
            })?;
            let requested = requested.get(at).map_or(range.into(), convert::read_times);
            let mut has_name = false;
            for matchers in selectors {
                slice.checkpoint().await;
                has_name = has_name || entry.matches_names(matchers);
            }
            if has_name && requested.overlaps(entry.span()) {
                entries.push(entry);
                times.push(requested);
            }
        }
        if entries.iter().any(|entry| entry.files.contains_key(FILTER_FILE)) {
            // Boxed, because only large blocks need this step.
            let check =
                Box::pin(excluded_blocks(&self.readers.cache, &tenant, &entries, selectors));
            let excluded = check.await;
            let all = entries.into_iter().zip(times).enumerate();
            let kept = all.filter(|(at, _)| excluded.binary_search(at).is_err());
            (entries, times) = kept.map(|(_, block)| block).unzip();
        }
        let digests: Vec<_> = entries.iter_mut().map(|entry| entry.digests.take()).collect();
        let readers = self.readers.get(&tenant, entries).into_iter().zip(digests);
        let readers = readers.map(|(reader, digests)| reader.with_digests(digests));
        let mut readers: Vec<_> = readers.map(|reader| reader.within(hash_range)).collect();
        if !deletions.is_empty() {
            let index = Arc::new(DeletionIndex::new(deletions));
            for reader in &mut readers {
                slice.checkpoint().await;
                *reader = reader.with_deletion_index(&index);
            }
        }
        BlockReader::share_request(&mut readers);
        Span::current().set_number("varve.blocks_read", readers.len());
        self.metrics.blocks.inc_by(readers.len() as u64);
        let (share, max_starting) =
            (RequestShare::new(&self.inflight, &tenant), self.blocks_in_flight);
        Ok(Scope { readers, range, times, share, max_starting })
    }
}

pub(crate) fn read_scope(scope: Option<&v1::Scope>) -> Result<(TenantId, TimeRange), Status> {
    convert::read_scope(scope).map_err(|e| status::status(e.kind(), e.to_string()))
}

pub(crate) async fn read_matchers(
    scope: Option<&v1::Scope>,
    matchers: &[v1::Matcher],
) -> Result<Vec<Matcher>, Status> {
    let compiled = varve_store_rpc::matchers::compile(scope, matchers).await;
    compiled.map_err(|e| status::status(e.kind(), e.to_string()))
}

pub(crate) fn from_block(e: varve_block::BlockError) -> Status {
    status::status(e.kind(), e.to_string())
}
