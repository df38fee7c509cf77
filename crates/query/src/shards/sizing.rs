//! Chooses the number of shards. A shard must fit a fraction of the query's memory limit, and a
//! large query must have enough shards for all queriers.

use std::sync::atomic::Ordering;

use futures::future::try_join_all;
use varve_model::{Error, HashRange};
use varve_promql::source::{Estimate, SelectRequest, Selection, ShardPlan};

use super::config::MAX_SHARDS;
use super::{ShardService, ShardedQuery};
use crate::select::with_start;
use crate::source::SERIES_BYTES;

/// Divisor applied to the query's memory limit to get the maximum size of a shard.
const SHARD_BUDGET_DIVISOR: u64 = 8;
/// Divisor applied to the query's memory limit to get the maximum size of its requests in flight.
const REQUESTS_BUDGET_DIVISOR: u64 = 4;
/// Divisor applied to the shard size to get the size from which several queriers share a query.
const DISTRIBUTION_THRESHOLD_DIVISOR: u64 = 4;
/// Divisor applied to the shard size to get the smallest size that is worth a call.
const MIN_SHARD_DIVISOR: u64 = 32;
/// An estimate counts the series in one of `2^SAMPLE_BITS` hash ranges.
const SAMPLE_BITS: u32 = 6;
/// Approximate memory for the headers and timestamps of chunks, in bytes per sample.
const SAMPLE_OVERHEAD_BYTES: u64 = 2;
/// Number of shards that are queued for each slot of several queriers. Adjacent hash ranges often
/// have the same leader, so a shorter queue would leave most queriers idle.
const QUEUED_PER_SLOT: usize = 4;

impl ShardService {
    /// Returns the target size of a shard, in bytes.
    fn shard_size(&self) -> u64 {
        let limit = self.reader.config.max_memory_per_query.0 / SHARD_BUDGET_DIVISOR;
        self.config.shard_size.0.min(limit).max(1)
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
        let fitting = self.reader.config.max_memory_per_query.0 / 2 / self.shard_size();
        (self.engine.options().threads / 2).min(fitting.min(8) as usize).max(2)
    }
}

impl ShardedQuery {
    /// Returns how to divide the work of reading `requests`, or `None` if they are small.
    pub(super) async fn plan(
        &self,
        requests: &[SelectRequest],
    ) -> Result<Option<ShardPlan>, Error> {
        let shards = match self.service.config.forced_shards {
            0 => match self.shards_for(requests).await? {
                0 | 1 => return Ok(None),
                shards => shards,
            },
            forced => forced,
        };
        // Each shard sees only its own blocks, so record the coverage of all blocks here.
        let session = &self.source.session;
        let snapshot = session.pin().await?;
        for request in requests {
            let Selection { matchers, range, rollups, .. } = &request.selection;
            let blocks = session.plan_blocks(&snapshot, with_start(*range), matchers, rollups);
            let newest = blocks.await?.max_time().unwrap_or(i64::MIN);
            self.stored_until.fetch_max(newest, Ordering::Relaxed);
        }
        let leaders = session.leaders().await?;
        *self.leaders.lock() = leaders;
        let slots = self.service.slots_per_querier();
        let concurrency = match self.placement.querier_count() {
            1 => slots,
            queriers => queriers * slots * QUEUED_PER_SLOT,
        };
        Ok(Some(ShardPlan { shards, concurrency }))
    }

    async fn shards_for(&self, requests: &[SelectRequest]) -> Result<usize, Error> {
        let (session, shard_size) = (&self.source.session, self.service.shard_size());
        let (threshold, parallel) = match self.placement.querier_count() {
            1 => (shard_size, 1),
            // A shard can read its head in process only if it does not span several partitions.
            queriers => {
                let partitions = session.reader.topology().tenant_ranges(session.tenant.as_str());
                let parallel = queriers.max(partitions.count() as usize);
                (shard_size / DISTRIBUTION_THRESHOLD_DIVISOR, parallel)
            }
        };
        if self.source.probe(requests, threshold).await? {
            return Ok(1);
        }
        let sample = session.restricted(HashRange::of(0, SAMPLE_BITS)).await;
        let estimates: Vec<_> =
            requests.iter().map(|one| sample.estimate(&one.selection)).collect();
        let sampled =
            try_join_all(estimates).await?.iter().map(memory).fold(0, u64::saturating_add);
        let size = sampled.saturating_mul(1 << SAMPLE_BITS);
        Ok(if size < threshold { 1 } else { shard_count(size, shard_size, parallel) })
    }
}

/// Returns the approximate memory that a select needs, in bytes.
fn memory(estimate: &Estimate) -> u64 {
    let series = estimate.series.saturating_mul(SERIES_BYTES);
    let samples = estimate.samples.saturating_mul(SAMPLE_OVERHEAD_BYTES);
    series.saturating_add(samples).saturating_add(estimate.bytes)
}

/// Returns the number of shards for `size` bytes. The number is at least `parallel`, unless the
/// shards would be too small.
fn shard_count(size: u64, shard_size: u64, parallel: usize) -> usize {
    let worthwhile = size / (shard_size / MIN_SHARD_DIVISOR).max(1);
    let count = size.div_ceil(shard_size).max(worthwhile.min(parallel as u64));
    (count.min(MAX_SHARDS as u64) as usize).next_power_of_two()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_count_follows_size_and_number_of_queriers() {
        let count = |mib: u64, parallel| shard_count(mib << 20, 32 << 20, parallel);
        assert_eq!([count(32, 1), count(33, 1), count(600, 1)], [1, 2, 32]);
        assert_eq!([count(8, 3), count(8, 64), count(600, 3)], [4, 8, 32]);
        assert_eq!(shard_count(u64::MAX, 1, 1), MAX_SHARDS);
    }
}
