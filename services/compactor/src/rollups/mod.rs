//! Rollups of days that are old enough. They are joined to weeks and to 13 weeks, and
//! raw samples expire when rollups stand for all of them.
//!
//! A day is rolled up from all of its raw blocks at once, so rollups of one
//! resolution never overlap. Samples that come later are read raw until there is a
//! new rollup: it is made when they have been compacted with the others, and
//! before the raw samples of the day expire. A joined rollup that has such a day is
//! divided first. `plan` tells when each of these is due.
//!
//! What a rollup knows is said by one number, [`BlockEntry::seen`]. That of a joined one
//! is a version of which the rollup of each day knew all raw samples.

mod backfill;
mod expire;
mod plan;

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_block::{BlockEntry, CompactTarget};
use varve_bucket::catalog::Cause;
use varve_bucket::{Change, Snapshot};
use varve_model::rollup::Resolution;
use varve_model::{Error, SeriesFilter, TenantId, TimeRange};

pub(crate) use self::plan::without_days;
use self::plan::{Days, Deadlines, Due};
use crate::compaction::{Wanted, like};
use crate::plan::{Job, day_end, day_of, jobs};
use crate::{Compacted, Compactor, Retention};

/// What a day is rolled up to.
const ROLLUPS: [Resolution; 2] = [Resolution::FiveMinutes, Resolution::Hour];

/// One round over the rollups of a tenant.
struct Round<'a> {
    compactor: &'a Compactor,
    tenant: &'a TenantId,
    retention: Retention,
    done: &'a mut Compacted,
    first_error: Option<Error>,
}

impl Compactor {
    /// Makes and joins the rollups that are due. A day that fails does not hold up
    /// others.
    ///
    /// # Errors
    /// The first failure, when all else is done.
    pub(crate) async fn roll_up(
        &self,
        tenant: &TenantId,
        done: &mut Compacted,
    ) -> Result<(), Error> {
        let retention = self.retentions.of(tenant);
        if retention.rollup_age().is_none() {
            return Ok(());
        }
        let mut round = Round { compactor: self, tenant, retention, done, first_error: None };
        let seen = round.make().await?;
        round.backfill().await?;
        for resolution in ROLLUPS {
            round.join(resolution, seen).await?;
        }
        round.first_error.map_or(Ok(()), Err)
    }

    /// The series that stay of a day in a tenant's blocks.
    fn filter(&self, tenant: &TenantId, day: i64) -> SeriesFilter {
        self.retentions.of(tenant).filter(self.clock.now_ms().saturating_sub(day))
    }
}

impl Round<'_> {
    /// Rolls up all days that are due, to both resolutions at once where both are.
    /// Returns the catalog version that was the newest before.
    async fn make(&mut self) -> Result<u64, Error> {
        let mut due: BTreeMap<i64, Vec<Resolution>> = BTreeMap::new();
        for resolution in ROLLUPS {
            let (_, days) = self.days(resolution).await?;
            for some in days.due(resolution) {
                let divided = self.divide(&some).await;
                self.note(divided);
                some.days.iter().for_each(|end| due.entry(*end).or_default().push(resolution));
            }
        }
        let (newest, days) = self.days(Resolution::Raw).await?;
        for (end, resolutions) in due {
            let rolled = self.roll_up(end, &days, &resolutions, newest.version()).await;
            self.note(rolled);
        }
        Ok(newest.version())
    }

    /// Divides joined rollups, so that some of their days can be rolled up anew. One
    /// that cannot be read goes: raw samples make up for all of it.
    async fn divide(&mut self, due: &Due) -> Result<(), Error> {
        for block in &due.joined {
            if block.set_aside.is_some() {
                let change = Change::remove(Cause::Rollup, [block]);
                self.compactor.catalog.commit(self.tenant, change).await?;
                self.done.replaced.push(block.id);
                continue;
            }
            let periods = plan::parts(block.range, &due.days);
            let job = Job { blocks: vec![block.clone()], parts: 1 };
            self.compact(&job, CompactTarget { periods, ..like(block) }).await?;
        }
        Ok(())
    }

    /// Makes new rollups of a day, in place of those that there are.
    async fn roll_up(
        &mut self,
        end: i64,
        days: &Days,
        resolutions: &[Resolution],
        seen: u64,
    ) -> Result<(), Error> {
        let (tenant, Some(day)) = (self.tenant, days.get(end)) else { return Ok(()) };
        let (mut targets, mut old) = (Vec::new(), Vec::new());
        for &resolution in resolutions {
            let blocks: Vec<&BlockEntry> = day.of(resolution).map(Arc::as_ref).collect();
            // One that could not be divided stays.
            if blocks.iter().all(|block| day_of(block.range).is_some()) {
                // A catalog that is made anew knows by these that only one of both counts.
                let (replaces, periods) = (blocks.iter().map(|b| b.id).collect(), Vec::new());
                targets.push(CompactTarget { resolution, seen, periods, replaces });
                old.extend(blocks.into_iter().cloned());
            }
        }
        if targets.is_empty() {
            return Ok(());
        }
        let filter = self.compactor.filter(tenant, end);
        let job = Job { blocks: day.readable().cloned().collect(), parts: 1 };
        let wanted = Wanted::new(targets, &filter);
        let outcome = match self.compactor.make(tenant, end, &job, wanted).await? {
            Ok(made) => {
                let change = Change::replace(Cause::Rollup, made, &old).given(&job.blocks);
                self.compactor.exchange(tenant, change).await?
            }
            Err(outcome) => outcome,
        };
        self.compactor.note(outcome, &old, self.done);
        Ok(())
    }

    /// Joins all rollups that are to be, which know the raw samples of a catalog
    /// version.
    async fn join(&mut self, resolution: Resolution, seen: u64) -> Result<(), Error> {
        // What is too much for one compaction takes several, one after the other.
        let mut goes_on = true;
        while goes_on {
            goes_on = false;
            let (_, days) = self.days(resolution).await?;
            let joins = days.joins(resolution, Some(seen)).into_iter();
            for job in joins.flat_map(|join| jobs(join.blocks, true)) {
                let target = CompactTarget { resolution, seen, ..CompactTarget::default() };
                let joined = self.compact(&job, target).await;
                goes_on |= self.note(joined).unwrap_or_default();
            }
        }
        Ok(())
    }

    /// Compacts rollups. Series that do not stay leave with the last day of a block.
    async fn compact(&mut self, job: &Job, target: CompactTarget) -> Result<bool, Error> {
        let end = job.blocks.iter().map(|block| day_end(block.range.end)).max().unwrap_or_default();
        let filter = self.compactor.filter(self.tenant, end);
        let wanted = Wanted::new(vec![target], &filter);
        self.compactor.compact_blocks(self.tenant, end, job, wanted, self.done).await
    }

    /// The days that are over for long enough, and the version that has them. Those of
    /// which rollups of a resolution are past their retention need none.
    async fn days(&self, resolution: Resolution) -> Result<(Arc<Snapshot>, Days), Error> {
        let ago = |age: i64| self.compactor.clock.now_ms().saturating_sub(age);
        let deadlines = Deadlines {
            rolled_up: self.retention.rollup_age().map_or(i64::MIN, ago),
            closed: self.retention.raw().map_or(i64::MIN, ago),
            gone: self.retention.of_rollups(resolution).map_or(i64::MIN, ago),
            dense_from: self.retention.dense_from,
        };
        let newest = self.compactor.catalog.refresh(self.tenant).await?;
        let days = days(&newest, deadlines).await?;
        Ok((newest, days))
    }

    /// Goes on after a failure, which is tried again in the next round.
    fn note<T>(&mut self, ended: Result<T, Error>) -> Option<T> {
        let error = match ended {
            Ok(done) => return Some(done),
            Err(error) => error,
        };
        tracing::warn!(tenant = %self.tenant, %error, "work on rollups, tried again later");
        self.compactor.metrics.compactions.with_label_values(&["failed"]).inc();
        self.first_error.get_or_insert(error);
        None
    }
}

/// The days that ended in time, as a version has them.
async fn days(of: &Snapshot, deadlines: Deadlines) -> Result<Days, Error> {
    let blocks = of.blocks(TimeRange::new(i64::MIN, deadlines.rolled_up)).await?;
    Ok(Days::new(blocks, of.raw_horizon(), deadlines))
}
