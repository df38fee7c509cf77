//! Compacting the blocks of a tenant, day after day.
//!
//! Nothing is locked: any number of compactors may be at work, and of those that
//! compact the same blocks the first to commit wins. So that they seldom do, each
//! goes through days and plans in an order of its own.
//!
//! Series that are past retention are left out whenever a day is compacted, and
//! it is compacted for their sake alone when it has any.
//!
//! A block that cannot be read is set aside by name, and its day is compacted
//! without it. One that cannot be reached is tried again in the next round.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use futures::StreamExt;
use varve_block::BlockEntry;
use varve_bucket::Snapshot;
use varve_model::{Error, SeriesFilter, TenantId, TimeRange};
use varve_runtime::{random_bytes, random_share};

use crate::compaction::{Wanted, is_damage, like};
use crate::plan::{self, DAY_MS, Job};
use crate::turns::SettledDays;
use crate::{Compacted, Compactor, Retention};

impl Compactor {
    /// Does all compactions that are due. A day that fails does not hold up
    /// others.
    ///
    /// # Errors
    /// The first failure, when all else is done.
    pub(crate) async fn compact_days(
        &self,
        tenant: &TenantId,
        force: bool,
        settled: &mut SettledDays,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let retention = self.retentions.of(tenant);
        let days = self.days(&newest, &retention, force);
        settled.retain(|day, hash| days.get(day) == Some(hash));
        let mut first_error = None;
        for (day, hash) in shuffled(days) {
            if !force && settled.contains_key(&day) {
                continue;
            }
            let filter = retention.filter(self.clock.now_ms().saturating_sub(day));
            match self.compact_day(tenant, day, (&filter, force), done).await {
                Ok(()) => drop(settled.insert(day, hash)),
                Err(error) => {
                    tracing::warn!(%tenant, day, %error, "compact a day, tried again later");
                    self.metrics.compactions.with_label_values(&["failed"]).inc();
                    first_error.get_or_insert(error);
                }
            }
        }
        first_error.map_or(Ok(()), Err)
    }

    /// The ends of days that are over and have several blocks, or may have series
    /// that are past retention; each with a hash of what the catalog names of it.
    fn days(&self, of: &Snapshot, retention: &Retention, force: bool) -> HashMap<i64, u64> {
        let now_ms = self.clock.now_ms();
        let over = now_ms.saturating_sub(self.config.compaction_delay.as_ms());
        let mut days: BTreeMap<i64, (u64, DefaultHasher)> = BTreeMap::new();
        let leaves = of.leaves(TimeRange::ALL).map(|l| (l.window_end, l.blocks, l.name.clone()));
        let fresh = of.fresh(TimeRange::ALL).map(|b| (b.range.end, 1, b.id.to_string()));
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

    /// Compacts blocks of a day until no more are due.
    async fn compact_day(
        &self,
        tenant: &TenantId,
        day: i64,
        (filter, force): (&SeriesFilter, bool),
        done: &mut Compacted,
    ) -> Result<(), Error> {
        loop {
            let blocks = self.blocks_of(tenant, day).await?;
            let raw = blocks.iter().filter(|block| block.resolution == 0);
            let mut jobs = plan::jobs(raw.cloned().collect(), force);
            if jobs.is_empty() {
                jobs.extend(self.outlived(tenant, blocks, filter).await?);
            }
            if jobs.is_empty() {
                return Ok(());
            }
            let any = (random_share() * jobs.len() as f64) as usize;
            let job = jobs.swap_remove(any.min(jobs.len() - 1));
            let target = job.blocks.first().map(like).unwrap_or_default();
            let wanted = Wanted::new(vec![target], filter);
            if !self.compact_blocks(tenant, day, &job, wanted, done).await? {
                return Ok(());
            }
        }
    }

    /// The first of the blocks that has series which do not stay.
    async fn outlived(
        &self,
        tenant: &TenantId,
        blocks: Vec<BlockEntry>,
        filter: &SeriesFilter,
    ) -> Result<Option<Job>, Error> {
        for block in blocks {
            let reader = self.reader(tenant, &block);
            for matchers in filter.dropped() {
                let mut series = reader.series(matchers.to_vec(), 0);
                while let Some(some) = series.next().await {
                    let found = match some {
                        Ok(some) => some.iter().any(|labels| !filter.keeps(labels)),
                        // Compacting it tells what is wrong with it.
                        Err(error) if is_damage(error.kind()) => true,
                        Err(error) => return Err(error.into()),
                    };
                    if found {
                        return Ok(Some(Job { blocks: vec![block], parts: 1 }));
                    }
                }
            }
        }
        Ok(None)
    }

    /// The raw blocks within a day and the rollups that end in it, as far as they can be
    /// read, as the catalog has them now.
    async fn blocks_of(&self, tenant: &TenantId, day: i64) -> Result<Vec<BlockEntry>, Error> {
        let newest = self.catalog.refresh(tenant).await?;
        let mut blocks = newest.blocks(TimeRange::new(day - DAY_MS, day)).await?;
        let is_within = |b: &BlockEntry| b.resolution != 0 || plan::day_of(b.range) == Some(day);
        blocks
            .retain(|b| b.set_aside.is_none() && plan::day_end(b.range.end) == day && is_within(b));
        Ok(blocks)
    }
}

/// In an order that other compactors do not have.
fn shuffled(days: HashMap<i64, u64>) -> Vec<(i64, u64)> {
    let mut days: Vec<(i64, u64)> = days.into_iter().collect();
    days.sort_by_cached_key(|_| random_bytes::<8>());
    days
}
