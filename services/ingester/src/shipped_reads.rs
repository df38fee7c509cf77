//! Reads shipped samples from the bucket, so that the backlog of a lagging HA replica can be
//! deduplicated after the head has released its time range. Samples that another head has not shipped
//! yet are read from that head (`earlier_heads.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, join};
use futures::{FutureExt, TryStreamExt};
use varve_block::{BlockEntry, BlockReader, EncodedSeries, ReaderPool};
use varve_head::{HeadError, ShippedQuery, ShippedSamples};
use varve_model::{Labels, METRIC_NAME, MatchOp, Matcher, TimeRange, WINDOW_MS, literal_pattern};

use crate::Ingester;
use crate::hosted::HostedReplica;
use crate::read_limiter::{ReadError, ReadLimiter};
use crate::series_handover::SeriesHandover;

/// Maximum size of the chunks that one read returns, in bytes.
pub(crate) const MAX_READ_BYTES: usize = 32 << 20;
/// Time read before the requested range. It covers the previous sample at intervals of up to an hour.
const READ_BEFORE_MS: i64 = WINDOW_MS / 2;
/// Time read after the requested range, so that the head finds shipped samples beyond a gap.
const READ_AFTER_MS: i64 = 2 * WINDOW_MS;

/// Time before a handover in which each sample of an earlier head belongs to a handed-over series.
const HANDED_OVER_MS: i64 = 10 * 60_000;
/// Minimum time for which the head keeps the records of these series.
const RECORD_LIFETIME_MS: i64 = 5 * 60_000;

/// The limits on an ingester's reads for HA deduplication.
#[derive(Default)]
pub(crate) struct ShippedReads {
    blocks: ReadLimiter,
    heads: ReadLimiter,
}

/// The samples of a replica's series that are stored in blocks or in earlier heads.
pub(crate) struct EarlierSamples {
    ingester: Ingester,
    hosted: Arc<HostedReplica>,
    /// The tenant of the append, and the number of leading bits of its hash range.
    target: (String, u32),
    earlier_heads_until: i64,
    /// The handover of the tenant's series, if it was pending at the start of the append.
    handover: Option<SeriesHandover>,
}

impl ShippedSamples for EarlierSamples {
    fn earlier_heads_until(&self) -> i64 {
        self.earlier_heads_until
    }

    fn read(&self, query: ShippedQuery) -> BoxFuture<'_, Result<Vec<EncodedSeries>, HeadError>> {
        self.read_all(query).boxed()
    }

    fn pending_handover(&self) -> Option<BoxFuture<'_, Result<(), HeadError>>> {
        let (tenant, range_bits) = &self.target;
        let update = self.ingester.update_moved_series(&self.hosted, tenant, *range_bits);
        update.or_else(|| Some(self.handover.as_ref()?.wait().boxed()))
    }
}

impl EarlierSamples {
    pub(crate) fn new(
        ingester: &Ingester,
        hosted: &Arc<HostedReplica>,
        target: (String, u32),
        earlier_heads_until: i64,
        handover: Option<SeriesHandover>,
    ) -> Self {
        Self {
            ingester: ingester.clone(),
            hosted: Arc::clone(hosted),
            target,
            earlier_heads_until,
            handover,
        }
    }

    async fn read_all(&self, query: ShippedQuery) -> Result<Vec<EncodedSeries>, HeadError> {
        let range = TimeRange::new(
            query.range.start.saturating_sub(READ_BEFORE_MS),
            query.range.end.saturating_add(READ_AFTER_MS),
        );
        let blocks = &self.ingester.shipped_reads.blocks;
        let read_blocks = self.read_blocks(&query, range).boxed();
        let read_blocks = blocks.run(&query.tenant, self.is_backlog(&query), read_blocks);
        let (in_heads, in_blocks) = join(self.read_heads(&query, range), read_blocks).await;
        let (in_heads, in_blocks) = (in_heads?, in_blocks?);
        if in_heads.is_none() || in_blocks.is_none() {
            self.ingester.metrics.unchecked_ha_batches.inc();
        }
        Ok(in_heads.into_iter().chain(in_blocks).flatten().collect())
    }

    /// Returns whether the batch's samples are too old to be current scrapes. The range of `query`
    /// ends a few minutes after them.
    fn is_backlog(&self, query: &ShippedQuery) -> bool {
        query.range.end < self.ingester.clock.now_ms()
    }

    async fn read_heads(
        &self,
        query: &ShippedQuery,
        range: TimeRange,
    ) -> Result<Option<Vec<EncodedSeries>>, HeadError> {
        let mut groups = self.ingester.earlier_groups(&self.hosted, query.tenant.as_str());
        groups.retain(|group| !group.has_shipped);
        // The handover has shown that the earlier heads have no recent samples of the other series.
        let handed_over = self.hosted.handed_over_at(query.tenant.as_str());
        let is_recent = handed_over.is_some_and(|at_ms| {
            query.range.start > at_ms - HANDED_OVER_MS
                && self.ingester.clock.now_ms() < at_ms + RECORD_LIFETIME_MS
        });
        let series = if is_recent { &query.series[..query.known] } else { &query.series };
        if groups.is_empty() || series.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let limiter = &self.ingester.shipped_reads.heads;
        let read = async {
            let permit = limiter.acquire(&query.tenant, self.is_backlog(query)).await?;
            let found = self.ingester.read_heads(&groups, (&query.tenant, series), range).await?;
            permit.succeed();
            Ok::<_, ReadError>(found)
        };
        // The read already waits for an election. A group that has no leader afterward can be lost.
        limiter.run(&query.tenant, false, read.boxed()).await
    }

    async fn read_blocks(
        &self,
        query: &ShippedQuery,
        range: TimeRange,
    ) -> Result<Vec<EncodedSeries>, ReadError> {
        let catalog = &self.ingester.catalog;
        let mut hashes: Vec<u64> = query.series.iter().map(Labels::hash64).collect();
        hashes.sort_unstable();
        let snapshot = catalog.at_least(&query.tenant, query.released_at).await?;
        let mut blocks = snapshot.blocks(range).await?;
        blocks.retain(|block| block.overlaps(&range) && may_have_samples(block, &hashes));
        if !blocks.iter().any(|block| block.max_time > query.range.start) {
            return Ok(Vec::new());
        }
        let limiter = &self.ingester.shipped_reads.blocks;
        let permit = limiter.acquire(&query.tenant, self.is_backlog(query)).await?;
        let (hashes, matchers): (Arc<[u64]>, _) = (hashes.into(), name_matchers(&query.series));
        // Each reader is used once, so caching pages would only cost memory.
        let pool = Arc::new(ReaderPool::new(0));
        let (mut found, mut bytes) = (Vec::new(), 0);
        for block in blocks {
            let files = Arc::new(catalog.bucket().files(&query.tenant, &block));
            let reader = BlockReader::with_pool(Arc::clone(&pool), block, files)
                .with_deletions(snapshot.deletions().iter().map(|listed| &listed.deletion));
            let mut batches =
                reader.select_by_hashes(matchers.clone(), range.into(), Arc::clone(&hashes));
            while let Some(mut batch) = batches.try_next().await? {
                // Deduplication decodes a chunk for each new sample, so shorten the day rows of
                // week blocks.
                let is_long =
                    |s: &&mut EncodedSeries| s.chunks.iter().any(|c| c.view().spans_windows());
                for series in batch.iter_mut().filter(is_long) {
                    let (floats, histograms) = series.decode(range.whole(WINDOW_MS))?;
                    *series = EncodedSeries::encode(series.labels.clone(), &floats, &histograms);
                }
                bytes += batch.iter().map(EncodedSeries::memory).sum::<usize>();
                if bytes > MAX_READ_BYTES {
                    return Err(format!("the chunks exceed {MAX_READ_BYTES} bytes").into());
                }
                found.extend(batch);
            }
        }
        permit.succeed();
        Ok(found)
    }
}

/// Returns whether a block is readable and raw, and its range contains one of `hashes`. The block
/// may be from another partition, because splits move series.
fn may_have_samples(block: &BlockEntry, hashes: &[u64]) -> bool {
    block.resolution == 0
        && block.quarantine_reason.is_none()
        && hashes.iter().any(|hash| block.matches_hashes(*hash, *hash))
}

/// Returns a matcher for the metric names of `series`, or no matcher if the pattern is too large.
fn name_matchers(series: &[Labels]) -> Vec<Matcher> {
    let names: BTreeSet<&str> = series.iter().map(Labels::metric_name).collect();
    Matcher::new(MatchOp::Regex, METRIC_NAME, &literal_pattern(names)).into_iter().collect()
}
