//! Adds raw blocks, such as imported ones, to the rollups of days whose original raw samples have
//! already expired.
//!
//! The rollups of these days cannot be rebuilt from scratch. Instead, the raw blocks are used to
//! fill in the windows that the rollups lack. One commit then replaces the rollups and removes the
//! raw blocks. Until that commit, queries combine the rollups and the raw blocks in the same way.

use varve_block::{BlockEntry, CompactTarget};
use varve_bucket::Change;
use varve_bucket::catalog::{Cause, Uploads};
use varve_model::date::CivilTime;
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, HashRange};

use super::plan::{Backfill, whole_days};
use super::{ROLLUPS, RollupPass};
use crate::compaction::OutputSpec;
use crate::plan::Job;

impl RollupPass<'_> {
    /// Runs all due backfills. Blocks that are shipped meanwhile do not start another backfill, so
    /// that the pass ends while a sender keeps writing.
    pub(super) async fn backfill(&mut self) -> Result<(), Error> {
        let (_, mut days) = self.days(Resolution::Raw).await?;
        let initial = days.raw_block_ids();
        let mut skipped_until = i64::MIN;
        while let Some(backfill) = days.backfill(skipped_until) {
            if !backfill.raw.iter().any(|block| initial.contains(&block.id)) {
                skipped_until = backfill.day;
                continue;
            }
            let filled = self.fill(&backfill).await;
            (_, days) = self.days(Resolution::Raw).await?;
            // After a conflict with another compactor, the next plan differs.
            let is_repeated = days.backfill(skipped_until).as_ref() == Some(&backfill);
            let filled = match filled {
                Ok(true) if is_repeated => Err(overlap_error(backfill.day)),
                other => other,
            };
            if self.ok_or_log(filled) != Some(true) {
                skipped_until = backfill.day;
            }
        }
        Ok(())
    }

    /// Runs one backfill and returns whether the catalog changed.
    async fn fill(&mut self, Backfill { raw, rollups, .. }: &Backfill) -> Result<bool, Error> {
        let (compactor, tenant) = (self.compactor, self.tenant);
        let all = Job::new(rollups.iter().chain(raw).cloned().collect(), HashRange::ALL);
        let is_awaited = |block: &BlockEntry| self.run.awaits(whole_days(block.range));
        if raw.iter().any(is_awaited) || !self.claims(&all) {
            return Ok(false);
        }
        let uploads = Uploads::<BlockEntry>::start(&compactor.catalog, tenant, &compactor.scratch);
        for resolution in ROLLUPS {
            let old = || rollups.iter().filter(|block| block.resolution == resolution.ms());
            // Skip a resolution that has no rollup yet. A rollup built from these raw blocks alone
            // would wrongly appear complete.
            let Some(source_version) = old().map(|block| block.source_version).min() else {
                continue;
            };
            let jobs = backfill_jobs(old().cloned().collect(), raw);
            for job in jobs {
                let filter = compactor.filter(tenant, job.day());
                let target =
                    CompactTarget { resolution, source_version, ..CompactTarget::default() };
                let output = OutputSpec::new(vec![target], &filter);
                let built = Box::pin(compactor.build_blocks(tenant, &job, output)).await?;
                match built {
                    Ok(blocks) => uploads.add(blocks).await?,
                    Err(outcome) => return Ok(compactor.record_outcome(outcome, &[], self.run)),
                }
            }
        }
        let new_blocks = uploads.finish().await?;
        let outcome = compactor
            .commit_replacement(tenant, Change::replace(Cause::Rollup, new_blocks, &all.blocks))
            .await?;
        Ok(compactor.record_outcome(outcome, &all.blocks, self.run))
    }
}

/// Returns the error for a backfill that the catalog has refused. `day` is the end of its first day.
fn overlap_error(day: i64) -> Error {
    let end = CivilTime::from_unix(day / 1000);
    let text = format!(
        "failed to add raw samples to the rollups of the day before {end}Z: the result overlaps \
         rollups that are not joined yet, usually because of compactor.max_label_memory"
    );
    Error::new(ErrorKind::Unavailable, text)
}

/// Returns the jobs that add `raw` to a day's `rollups` of one resolution. The jobs cover all hashes.
///
/// A join can be complete in only some hash ranges. Adjacent rollups therefore share a job only if
/// they have the same time range, so that no output overlaps the rollups of other days.
fn backfill_jobs(mut rollups: Vec<BlockEntry>, raw: &[BlockEntry]) -> Vec<Job> {
    rollups.sort_by_key(|block| block.min_hash);
    let (mut jobs, mut first) = (Vec::new(), 0);
    let mut parts = rollups.chunk_by(|a, b| a.range == b.range).peekable();
    while let Some(part) = parts.next() {
        let last = parts.peek().map_or(u64::MAX, |next| next[0].min_hash.saturating_sub(1));
        jobs.push(Job { hashes: first..=last, ..Job::new([part, raw].concat(), HashRange::ALL) });
        first = last.saturating_add(1);
    }
    jobs
}
