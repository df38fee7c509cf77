//! Reads shipped samples from the bucket, so that the backlog of a lagging HA replica can be
//! deduplicated after the head has released its time range. Samples that another head has not shipped
//! yet are read from that head (`earlier_heads.rs`).
//!
//! Writes must not depend on the bucket or on other partitions. If a read fails or times out, the
//! batch is appended anyway: a duplicate is better than a lost sample.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join};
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
use crate::series_handover::SeriesHandover;

/// Timeout for one read, including its wait for a permit. It bounds the delay of an append.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a tenant's appends skip reads after one has failed.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);
/// Maximum number of concurrent reads of blocks, and separately of earlier heads.
const READ_CONCURRENCY: usize = 4;
/// Maximum size of the chunks that one read returns, in bytes.
pub(crate) const MAX_READ_BYTES: usize = 32 << 20;
/// Time read before the requested range. It covers the previous sample at intervals of up to an hour.
const READ_BEFORE_MS: i64 = WINDOW_MS / 2;
/// Time read after the requested range, so that the head finds shipped samples beyond a gap.
const READ_AFTER_MS: i64 = 2 * WINDOW_MS;

pub(crate) type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// The limits on an ingester's reads for HA deduplication.
#[derive(Default)]
pub(crate) struct ShippedReads {
    blocks: ReadLimits,
    heads: ReadLimits,
}

/// The limits on the reads from one kind of source.
struct ReadLimits {
    permits: Semaphore,
    /// The tenants whose last read failed, with the time of the failure.
    failed: Mutex<HashMap<TenantId, Instant>>,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self { permits: Semaphore::new(READ_CONCURRENCY), failed: Mutex::default() }
    }
}

/// The samples of a replica's series that are stored in blocks or in earlier heads.
pub(crate) struct EarlierSamples {
    ingester: Ingester,
    hosted: Arc<HostedReplica>,
    earlier_heads_until: i64,
    /// The handover of the tenant's series, if it was pending at the start of the append.
    handover: Option<SeriesHandover>,
}

impl ShippedSamples for EarlierSamples {
    fn earlier_heads_until(&self) -> i64 {
        self.earlier_heads_until
    }

    fn read(&self, query: ShippedQuery) -> BoxFuture<'_, Vec<EncodedSeries>> {
        self.read_all(query).boxed()
    }

    fn pending_handover(&self) -> Option<BoxFuture<'_, varve_head::Result<()>>> {
        Some(self.handover.as_ref()?.wait().boxed())
    }
}

impl EarlierSamples {
    pub(crate) fn new(
        ingester: &Ingester,
        hosted: &Arc<HostedReplica>,
        earlier_heads_until: i64,
        handover: Option<SeriesHandover>,
    ) -> Self {
        Self {
            ingester: ingester.clone(),
            hosted: Arc::clone(hosted),
            earlier_heads_until,
            handover,
        }
    }

    async fn read_all(&self, query: ShippedQuery) -> Vec<EncodedSeries> {
        let (limits, tenant) = (&self.ingester.shipped_reads, &query.tenant);
        let range = TimeRange::new(
            query.range.start.saturating_sub(READ_BEFORE_MS),
            query.range.end.saturating_add(READ_AFTER_MS),
        );
        let read_blocks =
            self.read_or_skip(&limits.blocks, tenant, self.read_blocks(&query, range));
        let (in_heads, in_blocks) = join(self.read_heads(&query, range), read_blocks).await;
        if in_heads.is_none() || in_blocks.is_none() {
            self.ingester.metrics.unchecked_ha_batches.inc();
        }
        in_heads.into_iter().chain(in_blocks).flatten().collect()
    }

    async fn read_heads(
        &self,
        query: &ShippedQuery,
        range: TimeRange,
    ) -> Option<Vec<EncodedSeries>> {
        let mut groups = self.ingester.earlier_groups(&self.hosted, query.tenant.as_str());
        groups.retain(|group| !group.has_shipped);
        if groups.is_empty() {
            return Some(Vec::new());
        }
        let limits = &self.ingester.shipped_reads.heads;
        let read = async {
            let _permit = limits.permits.acquire().await?;
            self.ingester.read_heads(&groups, query, range).await
        };
        self.read_or_skip(limits, &query.tenant, read).await
    }

    /// Runs `read` with a timeout. Returns `None` if this read or a recent read has failed.
    async fn read_or_skip(
        &self,
        ReadLimits { failed, .. }: &ReadLimits,
        tenant: &TenantId,
        read: impl Future<Output = Result<Vec<EncodedSeries>, ReadError>>,
    ) -> Option<Vec<EncodedSeries>> {
        let is_recent = |failure: &Instant| failure.elapsed() < FAILURE_BACKOFF;
        if failed.lock().get(tenant).is_some_and(is_recent) {
            return None;
        }
        let error = match timeout(READ_TIMEOUT, read).await {
            Ok(Ok(series)) => return Some(series),
            Ok(Err(error)) => error,
            Err(_) => format!("timed out after {READ_TIMEOUT:?}").into(),
        };
        let mut failed = failed.lock();
        failed.retain(|_, failure| is_recent(failure));
        if failed.insert(tenant.clone(), Instant::now()).is_none() {
            tracing::warn!(%tenant, partition = self.hosted.id, %error, "failed to read earlier samples; HA duplicates may be stored");
        }
        None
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
        let _permit = self.ingester.shipped_reads.blocks.permits.acquire().await?;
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
                let is_long = |s: &&mut EncodedSeries| s.chunks.iter().any(|c| c.spans_windows());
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
