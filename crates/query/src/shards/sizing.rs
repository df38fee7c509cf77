//! Chooses the number of shards. A shard must fit a fraction of the query's memory limit, and a
//! large query must have enough shards for all queriers.
//!
//! Every shard searches the index of its partition, however few of its series it selects. It also
//! decompresses the matching pages of its blocks, unless they are cached. Few shards should
//! therefore share a block or partition.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::try_join_all;
use varve_model::rollup::Resolution;
use varve_model::{Error, HashRange, TimeRange, TimeRanges};
use varve_promql::source::{Estimate, Rollups, SelectRequest, Selection, ShardPlan};

use super::config::MAX_SHARDS;
use super::{ShardService, ShardedQuery};
use crate::Session;
use crate::block_request::Purpose;
use crate::select::with_start;
use crate::series_cache::SeriesKey;
use crate::source::SERIES_BYTES;

/// Divisor applied to the query's memory limit to get the maximum size of a shard.
const SHARD_BUDGET_DIVISOR: u64 = 8;
/// Divisor applied to the query's memory limit to get the maximum size of its requests in flight.
const REQUESTS_BUDGET_DIVISOR: u64 = 4;
/// Divisor applied to the shard size to get the size from which several queriers share a query.
const DISTRIBUTION_THRESHOLD_DIVISOR: u64 = 4;
/// Divisor applied to the shard size to get the smallest size that is worth a call.
const MIN_SHARD_DIVISOR: u64 = 32;
/// Number of shards per hash range and day of the blocks, beyond which shards grow instead.
const SHARDS_PER_RANGE: u64 = 4;
/// An estimate counts the series in one of `2^SAMPLE_BITS` hash ranges.
const SAMPLE_BITS: u32 = 6;
/// Approximate memory for the headers and timestamps of chunks, in bytes per sample.
const SAMPLE_OVERHEAD_BYTES: u64 = 2;
/// Number of shards that are queued for each slot of several queriers. Adjacent hash ranges often
/// have the same leader, so a shorter queue would leave most queriers idle.
const QUEUED_PER_SLOT: usize = 4;

/// The sizes of a shard, in bytes.
#[derive(Clone, Copy)]
struct ShardSizes {
    target: u64,
    max: u64,
}

impl ShardService {
    fn shard_sizes(&self) -> ShardSizes {
        let max = (self.reader.config.max_memory_per_query.0 / SHARD_BUDGET_DIVISOR).max(1);
        ShardSizes { target: self.config.shard_size.0.clamp(1, max), max }
    }

    /// Returns the maximum total size of one query's requests in flight, in bytes. A larger request
    /// is sent alone.
    pub(super) fn max_inflight_request_bytes(&self) -> usize {
        let limit = self.reader.config.max_memory_per_query.0 / REQUESTS_BUDGET_DIVISOR;
        limit.clamp(1, u32::MAX.into()) as usize
    }

    /// Returns the number of shards of one query that one querier evaluates at a time. Each shard
    /// uses at least two threads, and together they use at most half of the query's memory.
    pub(super) fn slots_per_querier(&self) -> usize {
        (self.engine.options().threads / 2).clamp(2, SHARD_BUDGET_DIVISOR as usize / 2)
    }
}

impl ShardedQuery {
    /// Returns how to divide the work of reading `requests`, or `None` if they are small.
    pub(super) async fn plan(
        &self,
        requests: &[SelectRequest],
    ) -> Result<Option<ShardPlan>, Error> {
        let forced = self.service.config.forced_shards;
        let size = if forced > 0 { Some(0) } else { self.size_if_large(requests).await? };
        let Some(size) = size else { return Ok(None) };
        // Each shard sees only its own blocks, so record the coverage of all blocks here.
        let session = &self.source.session;
        let snapshot = session.pin().await?;
        let (mut block_ranges, mut rolled_up) = (HashSet::new(), TimeRanges::from(TimeRange::ALL));
        for request in requests {
            let Selection { matchers, range, rollups, .. } = &request.selection;
            let read = (Purpose::Samples, &matchers[..]);
            let blocks = session.plan_blocks(&snapshot, with_start(*range), read, rollups);
            let blocks = blocks.await?;
            self.stored_until.fetch_max(blocks.max_time().unwrap_or(i64::MIN), Ordering::Relaxed);
            block_ranges.extend(blocks.parts());
            rolled_up = rolled_up.intersection(blocks.resolutions.of(Resolution::Hour));
        }
        let shards = match forced {
            0 => match self.shards_for(size, block_ranges.len()) {
                0 | 1 => return Ok(None),
                shards => shards,
            },
            forced => forced,
        };
        let leaders = session.leaders().await?;
        *self.leaders.lock() = leaders;
        let slots = self.service.slots_per_querier();
        let concurrency = match self.placement.querier_count() {
            1 => slots,
            queriers => queriers * slots * QUEUED_PER_SLOT,
        };
        let length = |range: &TimeRange| range.end.saturating_sub(range.start);
        let rolled_up = rolled_up.as_slice().iter().copied().max_by_key(length);
        Ok(Some(ShardPlan { shards, concurrency, rolled_up }))
    }

    /// Returns the number of shards for `size` bytes. `block_ranges` is the number of combinations
    /// of hash range and day among the blocks to read.
    fn shards_for(&self, size: u64, block_ranges: usize) -> usize {
        let partitions = self.partitions().count();
        let parallel = match self.placement.querier_count() {
            1 => 1,
            // A shard can read its head in process only if it does not span several partitions.
            queriers => queriers.max(partitions as usize),
        };
        let ranges = if block_ranges > 0 { block_ranges } else { partitions as usize };
        shard_count(size, self.service.shard_sizes(), ranges, parallel)
    }

    /// Returns the estimated memory for reading `requests`, or `None` if they are small.
    async fn size_if_large(&self, requests: &[SelectRequest]) -> Result<Option<u64>, Error> {
        let (session, target) = (&self.source.session, self.service.shard_sizes().target);
        let threshold = match self.placement.querier_count() {
            1 => target,
            _ => target / DISTRIBUTION_THRESHOLD_DIVISOR,
        };
        // A probe of a large select reads much data in vain, so a repeated query goes straight to the estimate.
        let cache = &session.reader.series_cache;
        let selections = requests.iter().map(|one| &one.selection);
        let key = SeriesKey::new(&session.tenant, selections, HashRange::ALL);
        if !cache.was_large(&key) && self.source.probe(requests, threshold).await? {
            return Ok(None);
        }
        let sample = session.restricted(HashRange::of(0, SAMPLE_BITS)).await;
        let estimates: Vec<_> =
            requests.iter().map(|one| select_memory(&sample, &one.selection)).collect();
        let sampled = try_join_all(estimates).await?.into_iter().fold(0, u64::saturating_add);
        let size = sampled.saturating_mul(1 << SAMPLE_BITS);
        cache.set_large(key, size >= threshold);
        Ok((size >= threshold).then_some(size))
    }
}

/// Returns the approximate memory that a select needs, in bytes. The result includes the raw samples
/// for dense tails, which the indexes do not reveal.
async fn select_memory(session: &Arc<Session>, selection: &Selection) -> Result<u64, Error> {
    let planned = memory(&session.estimate(selection).await?);
    // The rollups may exceed the memory limit. Assume the worst case if they cannot be checked.
    let share = session.dense_share(selection).await.unwrap_or(1.0);
    if share == 0.0 {
        return Ok(planned);
    }
    let raw = Selection { rollups: Rollups::default(), ..selection.clone() };
    let raw = memory(&session.estimate(&raw).await?);
    Ok(planned.saturating_add((raw as f64 * share) as u64))
}

/// Returns the approximate memory for the data of an estimate, in bytes.
fn memory(estimate: &Estimate) -> u64 {
    let series = estimate.series.saturating_mul(SERIES_BYTES);
    let samples = estimate.samples.saturating_mul(SAMPLE_OVERHEAD_BYTES);
    series.saturating_add(samples).saturating_add(estimate.bytes)
}

/// Returns the number of shards for `size` bytes that are stored in `ranges` separate parts. The
/// number is at least `parallel`, unless the shards would be too small.
fn shard_count(size: u64, sizes: ShardSizes, ranges: usize, parallel: usize) -> usize {
    let preferred = size.div_ceil(sizes.target).min(SHARDS_PER_RANGE * ranges as u64);
    let worthwhile = size / (sizes.target / MIN_SHARD_DIVISOR).max(1);
    let count = preferred.max(size.div_ceil(sizes.max)).max(worthwhile.min(parallel as u64));
    (count.min(MAX_SHARDS as u64) as usize).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: ShardSizes = ShardSizes { target: 32 << 20, max: 128 << 20 };

    #[test]
    fn shard_count_follows_size_and_number_of_queriers() {
        let count = |mib: u64, parallel| shard_count(mib << 20, SIZES, 8, parallel);
        assert_eq!([count(32, 1), count(33, 1), count(600, 1)], [1, 2, 32]);
        assert_eq!([count(8, 3), count(8, 64), count(600, 3)], [4, 8, 32]);
        assert_eq!(shard_count(u64::MAX, SIZES, 1, 1), MAX_SHARDS);
    }

    #[test]
    fn shards_of_one_block_grow_up_to_the_maximum_size() {
        let count = |mib: u64| shard_count(mib << 20, SIZES, 1, 1);
        assert_eq!([64, 128, 512, 513, 4096].map(count), [2, 4, 4, 8, 32]);
    }
}
