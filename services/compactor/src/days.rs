//! Compacts a tenant's blocks one day at a time.
//!
//! Compactors do not coordinate. If several compact the same blocks, the first to commit wins. To
//! make this rare, each compactor processes days and jobs in random order.
//!
//! Every compaction drops series that are past their retention. A day that contains such series is
//! compacted even if it has no blocks to merge.
//!
//! A block that is corrupt or has missing files is quarantined, and its day is compacted without
//! it. After a temporary read error, the day is retried in the next run.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::StreamExt;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::Snapshot;
use varve_model::{Error, SeriesFilter, TenantId, TimeRange};
use varve_runtime::{random_bytes, random_fraction};

use crate::compaction::{OutputSpec, is_permanent, target_like};
use crate::plan::{self, DAY_MS, Job};
use crate::tenant_locks::SettledDays;
use crate::{CompactionSummary, Compactor, Retention};

impl Compactor {
    /// Runs all due compactions. A failed day does not affect the others.
    ///
    /// # Errors
    /// Returns the first error after finishing all other days.
    pub(crate) async fn compact_days(
        &self,
        tenant: &TenantId,
        force: bool,
        settled: &mut SettledDays,
        summary: &mut CompactionSummary,
    ) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let retention = self.retention(tenant);
        let days = self.days(&newest, &retention, force);
        settled.retain(|day, hash| days.get(day) == Some(hash));
        let mut first_error = None;
        for (day, hash) in shuffled(days) {
            if !force && settled.contains_key(&day) {
                continue;
            }
            let filter = retention.filter(self.clock.now_ms().saturating_sub(day));
            match self.compact_day(tenant, day, (&filter, force), summary).await {
                Ok(()) => drop(settled.insert(day, hash)),
                Err(error) => {
                    tracing::warn!(%tenant, day, %error, "failed to compact day, retrying in the next run");
                    self.metrics.compactions.with_label_values(&["failed"]).inc();
                    first_error.get_or_insert(error);
                }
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

    /// Compacts the blocks of one day until no job is due.
    ///
    /// Blocks that are shipped meanwhile wait for the next run. Otherwise, a sender that backfills
    /// the day would delay all other work, including retention and garbage collection.
    async fn compact_day(
        &self,
        tenant: &TenantId,
        day: i64,
        (filter, force): (&SeriesFilter, bool),
        summary: &mut CompactionSummary,
    ) -> Result<(), Error> {
        let mut blocks = self.blocks_of(tenant, day).await?;
        let initial: HashSet<Ulid> = blocks.iter().map(|block| block.id).collect();
        loop {
            let raw = blocks.iter().filter(|block| block.resolution == 0);
            let mut jobs = plan::jobs(raw.cloned().collect(), force);
            if jobs.is_empty() {
                jobs.extend(self.find_expired_series(tenant, blocks, filter).await?);
            }
            if jobs.is_empty() {
                return Ok(());
            }
            let index = (random_fraction() * jobs.len() as f64) as usize;
            let job = jobs.swap_remove(index.min(jobs.len() - 1));
            let target = job.blocks.first().map(target_like).unwrap_or_default();
            let output = OutputSpec::new(vec![target], filter);
            if !self.compact_blocks(tenant, day, &job, output, summary).await? {
                return Ok(());
            }
            blocks = self.blocks_of(tenant, day).await?;
            blocks.retain(|block| block.level > 0 || initial.contains(&block.id));
        }
    }

    /// Returns a job for the first block that contains a series that `filter` drops.
    async fn find_expired_series(
        &self,
        tenant: &TenantId,
        blocks: Vec<BlockEntry>,
        filter: &SeriesFilter,
    ) -> Result<Option<Job>, Error> {
        for block in blocks {
            let reader = self.reader(tenant, &block);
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
                        return Ok(Some(Job { blocks: vec![block], parts: 1 }));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Returns the day's raw blocks and the rollups that end in it, from the latest catalog
    /// version. Quarantined blocks are omitted.
    async fn blocks_of(&self, tenant: &TenantId, day: i64) -> Result<Vec<BlockEntry>, Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let mut blocks = newest.blocks(TimeRange::new(day - DAY_MS, day)).await?;
        let is_within = |b: &BlockEntry| b.resolution != 0 || plan::day_of(b.range) == Some(day);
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
