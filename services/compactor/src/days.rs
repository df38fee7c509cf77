//! Compacts a tenant's blocks one day at a time.
//!
//! A failed job affects neither other days nor the other jobs of its day. Days are processed in
//! random order, so that concurrent requests to several compactors rarely run the same job.
//!
//! Every compaction drops series that are past their retention. A day that contains such series is
//! compacted even if it has no blocks to merge.
//!
//! A block that is corrupt or has missing files is quarantined, and its day is compacted without
//! it. After a temporary read error, the job is retried in the next run.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::StreamExt;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::Snapshot;
use varve_model::{DAY_MS, Error, SeriesFilter, TenantId, TimeRange};
use varve_runtime::random_bytes;

use crate::compaction::{OutputSpec, is_permanent, target_like};
use crate::plan::{self, Job, MergePlanner};
use crate::tenant_locks::{DayState, DayStates};
use crate::tenant_run::TenantRun;
use crate::{Compactor, Retention};

impl Compactor {
    /// Runs the due compactions that `run` claims.
    ///
    /// # Errors
    /// Returns the first error after finishing all other jobs.
    pub(crate) async fn compact_days(
        &self,
        tenant: &TenantId,
        states: &mut DayStates,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let retention = self.retention(tenant);
        let days = self.days(&newest, &retention, run.is_forced());
        states.retain(|day, state| days.get(day) == Some(&state.hash));
        let mut first_error = None;
        for (day, hash) in shuffled(days) {
            let state =
                states.entry(day).or_insert_with(|| DayState { hash, ..Default::default() });
            if state.is_settled && !run.is_forced() {
                continue;
            }
            let filter = retention.filter(self.clock.now_ms().saturating_sub(day));
            if let Err(error) = self.compact_day(tenant, day, &filter, state, run).await {
                first_error.get_or_insert(error);
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Returns the days that may need compaction: finished days that have several blocks or may
    /// have series past their retention.
    ///
    /// The result maps the end time of each day to a hash of its catalog entries.
    fn days(&self, snapshot: &Snapshot, retention: &Retention, force: bool) -> HashMap<i64, u64> {
        let now_ms = self.clock.now_ms();
        let over = now_ms.saturating_sub(self.config.compaction_delay.as_ms());
        let mut days: BTreeMap<i64, (u64, DefaultHasher)> = BTreeMap::new();
        let leaves =
            snapshot.leaves(TimeRange::ALL).map(|l| (l.window_end, l.blocks, l.name.clone()));
        let fresh = snapshot.fresh(TimeRange::ALL).map(|b| (b.range.end, 1, b.id.to_string()));
        for (end, blocks, name) in leaves.chain(fresh) {
            let (count, hash) = days.entry(plan::day_end(end)).or_default();
            *count += blocks;
            name.hash(hash);
        }
        days.retain(|day, (blocks, hash)| {
            let filter = retention.filter(now_ms.saturating_sub(*day));
            format!("{filter:?}").hash(hash);
            (*blocks > 1 && force)
                || (*day <= over && (*blocks > 1 || filter.dropped().count() > 0))
        });
        days.into_iter().map(|(day, (_, hash))| (day, hash.finish())).collect()
    }

    /// Compacts the blocks of one day until no due job is left for `run`.
    ///
    /// Blocks that are shipped meanwhile wait for the next run. Otherwise, a sender that backfills
    /// the day would delay all other work, including retention and garbage collection.
    async fn compact_day(
        &self,
        tenant: &TenantId,
        day: i64,
        filter: &SeriesFilter,
        state: &mut DayState,
        run: &mut TenantRun,
    ) -> Result<(), Error> {
        let mut blocks = self.blocks_of(tenant, day).await?;
        let initial: HashSet<Ulid> = blocks.iter().map(|block| block.id).collect();
        // The sources of the jobs that have failed or were postponed in this run.
        let (mut skipped, mut first_error) = (HashSet::new(), None);
        // The sources of the merges that do not fit in memory. Retention still applies to them.
        let mut unmerged: HashSet<Ulid> = HashSet::new();
        loop {
            blocks.retain(|b| (b.level > 0 || initial.contains(&b.id)) && !skipped.contains(&b.id));
            let planner = MergePlanner { limits: self.limits()?, force: run.is_forced() };
            let mut jobs =
                planner.jobs(blocks.iter().filter(|b| {
                    b.resolution == 0 && !b.is_raw_week() && !unmerged.contains(&b.id)
                }));
            // A request runs the jobs of other compactors last, because they may be running
            // already.
            let membership = self.ownership.membership();
            jobs.sort_by_cached_key(|job| membership.distance(tenant, job));
            let has_merges = !jobs.is_empty();
            let mut next = jobs.into_iter().find(|job| self.claims(tenant, job, run));
            if !has_merges {
                next = self.find_expired_series(tenant, &blocks, filter, state, run).await?;
            }
            let Some(job) = next else {
                if has_merges {
                    run.await_day(day);
                }
                let is_checked = filter.dropped().count() == 0
                    || blocks.iter().all(|block| state.unexpired.contains(&block.id));
                state.is_settled = !has_merges && skipped.is_empty() && is_checked;
                return first_error.map_or(Ok(()), Err);
            };
            let result = if has_merges {
                Box::pin(self.merge_and_roll_up(tenant, &job, filter, run)).await
            } else {
                let output = OutputSpec::new(job.blocks.iter().map(target_like).collect(), filter);
                self.compact_blocks(tenant, &job, output, run).await
            };
            if has_merges && matches!(result, Ok(false)) {
                unmerged.extend(job.blocks.iter().map(|block| block.id));
            } else if !matches!(result, Ok(true)) {
                skipped.extend(job.blocks.iter().map(|block| block.id));
            }
            if let Err(error) = result {
                self.note_failure(tenant, &error, run);
                first_error.get_or_insert(error);
            }
            blocks = self.blocks_of(tenant, day).await?;
        }
    }

    /// Returns a job for the first block that `run` claims and that contains a series that `filter`
    /// drops.
    async fn find_expired_series(
        &self,
        tenant: &TenantId,
        blocks: &[BlockEntry],
        filter: &SeriesFilter,
        state: &mut DayState,
        run: &TenantRun,
    ) -> Result<Option<Job>, Error> {
        if filter.dropped().count() == 0 {
            return Ok(None);
        }
        for block in blocks {
            let job = Job::rewrite(block.clone());
            if state.unexpired.contains(&block.id) || !self.claims(tenant, &job, run) {
                continue;
            }
            let reader = self.reader(tenant, block);
            let _scan = self.admit_scan(&reader).await?;
            for matchers in filter.dropped() {
                let mut series = reader.series(matchers.to_vec(), 0);
                while let Some(batch) = series.next().await {
                    let needs_rewrite = match batch {
                        Ok(batch) => batch.iter().any(|labels| !filter.keeps(labels)),
                        // Select an unreadable block too, so that the compaction quarantines it.
                        Err(error) if is_permanent(error.kind()) => true,
                        Err(error) => return Err(error.into()),
                    };
                    if needs_rewrite {
                        return Ok(Some(job));
                    }
                }
            }
            state.unexpired.insert(block.id);
        }
        Ok(None)
    }

    /// Returns the day's raw blocks, and the week blocks and rollups that end in it, from the latest
    /// catalog version. Quarantined blocks are omitted.
    async fn blocks_of(&self, tenant: &TenantId, day: i64) -> Result<Vec<BlockEntry>, Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let mut blocks = newest.blocks(TimeRange::new(day - DAY_MS, day)).await?;
        let is_within = |b: &BlockEntry| {
            b.resolution != 0 || b.is_raw_week() || plan::day_of(b.range) == Some(day)
        };
        blocks.retain(|b| {
            b.quarantine_reason.is_none() && plan::day_end(b.range.end) == day && is_within(b)
        });
        Ok(blocks)
    }
}

/// Returns the days in random order.
fn shuffled(days: HashMap<i64, u64>) -> Vec<(i64, u64)> {
    let mut days: Vec<(i64, u64)> = days.into_iter().collect();
    days.sort_by_cached_key(|_| random_bytes::<8>());
    days
}
