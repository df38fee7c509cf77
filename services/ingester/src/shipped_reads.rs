//! Reads shipped samples from the bucket, so that the backlog of a lagging HA replica can be
//! deduplicated after the head has released its time range.
//!
//! Writes must not depend on the bucket. If a read fails or times out, the batch is appended
//! anyway: a duplicate is better than a lost sample.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use varve_block::{BlockEntry, BlockReader, EncodedSeries, ReaderPool};
use varve_head::{ShippedQuery, ShippedSamples};
use varve_model::{
    Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange, WINDOW_MS, literal_pattern,
};

use crate::Ingester;
use crate::hosted::HostedReplica;

/// Timeout for one read, including its wait for a permit. It bounds the delay of an append.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a tenant's appends skip reads after one has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);
/// Maximum number of concurrent reads of blocks.
const READ_CONCURRENCY: usize = 4;
/// Maximum size of the chunks that one read returns, in bytes.
const MAX_READ_BYTES: usize = 32 << 20;
/// Time read before the requested range. It covers the previous sample at intervals of up to an hour.
const READ_BEFORE_MS: i64 = WINDOW_MS / 2;
/// Time read after the requested range, so that the head learns the newest shipped timestamp.
const READ_AFTER_MS: i64 = 2 * WINDOW_MS;

type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// The limits on an ingester's reads of shipped samples.
pub(crate) struct ShippedReads {
    permits: Semaphore,
    /// The tenants whose last read failed, with the time of the failure.
    failed: Mutex<HashMap<TenantId, Instant>>,
}

impl Default for ShippedReads {
    fn default() -> Self {
        Self { permits: Semaphore::new(READ_CONCURRENCY), failed: Mutex::default() }
    }
}

/// The blocks that may hold samples of one partition.
pub(crate) struct PartitionBlocks {
    ingester: Ingester,
    partition: u32,
    opened_ms: i64,
}

impl ShippedSamples for PartitionBlocks {
    fn earlier_heads_until(&self) -> i64 {
        self.opened_ms
    }

    fn read(&self, query: ShippedQuery) -> BoxFuture<'_, Vec<EncodedSeries>> {
        self.read_or_skip(query).boxed()
    }
}

impl PartitionBlocks {
    pub(crate) fn new(ingester: &Ingester, hosted: &HostedReplica) -> Self {
        Self { ingester: ingester.clone(), partition: hosted.id, opened_ms: hosted.opened_ms }
    }

    async fn read_or_skip(&self, query: ShippedQuery) -> Vec<EncodedSeries> {
        let (failed, tenant) = (&self.ingester.shipped_reads.failed, &query.tenant);
        let is_recent = |failure: &Instant| failure.elapsed() < FAILURE_BACKOFF;
        let is_skipped = failed.lock().get(tenant).is_some_and(is_recent);
        if !is_skipped {
            let error = match timeout(READ_TIMEOUT, self.read_blocks(&query)).await {
                Ok(Ok(series)) => return series,
                Ok(Err(error)) => error,
                Err(_) => format!("timed out after {READ_TIMEOUT:?}").into(),
            };
            let mut failed = failed.lock();
            failed.retain(|_, failure| is_recent(failure));
            if failed.insert(tenant.clone(), Instant::now()).is_none() {
                tracing::warn!(%tenant, partition = self.partition, %error, "failed to read shipped samples for HA deduplication; a lagging replica may store duplicates");
            }
        }
        self.ingester.metrics.unchecked_ha_batches.inc();
        Vec::new()
    }

    async fn read_blocks(&self, query: &ShippedQuery) -> Result<Vec<EncodedSeries>, ReadError> {
        let catalog = &self.ingester.catalog;
        let range = TimeRange::new(
            query.range.start.saturating_sub(READ_BEFORE_MS),
            query.range.end.saturating_add(READ_AFTER_MS),
        );
        let snapshot = catalog.refresh(&query.tenant).await?;
        let mut blocks = snapshot.blocks(range).await?;
        blocks.retain(|block| block.overlaps(&range) && self.may_have_samples(block));
        if !blocks.iter().any(|block| block.max_time > query.range.start) {
            return Ok(Vec::new());
        }
        let _permit = self.ingester.shipped_reads.permits.acquire().await?;
        let mut hashes: Vec<u64> = query.series.iter().map(Labels::hash64).collect();
        hashes.sort_unstable();
        let (hashes, matchers): (Arc<[u64]>, _) = (hashes.into(), name_matchers(&query.series));
        // Each reader is used once, so caching pages would only cost memory.
        let pool = Arc::new(ReaderPool::new(0));
        let (mut found, mut bytes) = (Vec::new(), 0);
        for block in blocks {
            if !hashes.iter().any(|hash| block.matches_hashes(*hash, *hash)) {
                continue;
            }
            let files = Arc::new(catalog.bucket().files(&query.tenant, &block));
            let reader = BlockReader::with_pool(Arc::clone(&pool), block, files)
                .with_deletions(snapshot.deletions().iter().map(|listed| &listed.deletion));
            let mut batches =
                reader.select_by_hashes(matchers.clone(), range.into(), Arc::clone(&hashes));
            while let Some(batch) = batches.try_next().await? {
                bytes += batch.iter().map(EncodedSeries::memory).sum::<usize>();
                if bytes > MAX_READ_BYTES {
                    return Err(format!("the chunks exceed {MAX_READ_BYTES} bytes").into());
                }
                found.extend(batch);
            }
        }
        Ok(found)
    }

    /// Returns whether a block is readable, raw and not shipped by another partition.
    fn may_have_samples(&self, block: &BlockEntry) -> bool {
        let is_shipped = block.index != 0;
        block.resolution == 0
            && block.quarantine_reason.is_none()
            && (!is_shipped || block.partition == self.partition)
    }
}

/// Returns a matcher for the metric names of `series`, or no matcher if the pattern is too large.
fn name_matchers(series: &[Labels]) -> Vec<Matcher> {
    let names: BTreeSet<&str> = series.iter().map(Labels::metric_name).collect();
    Matcher::new(MatchOp::Regex, METRIC_NAME, &literal_pattern(names)).into_iter().collect()
}
