//! The *scrub*, which verifies all blocks slowly, so that damage is found while a backup exists.
//!
//! A pass visits the blocks that existed at its start, in the order of their tenants and IDs. It
//! therefore ends even if the bucket grows faster than the scrub reads.
//!
//! The position and the time of the next step are stored in one object, so a pass continues after a
//! restart and all compactors share one budget. The compactors take turns by day. Two concurrent
//! steps only repeat some work.
//!
//! A block that cannot be verified is reported as a failed job, and retried at growing intervals.

use std::sync::atomic::Ordering;

use serde::{Deserialize, Serialize};
use varve_block::BlockEntry;
use varve_bucket::paths;
use varve_model::{DAY_MS, Error, ErrorKind, SeriesFilter, TenantId, TimeRange};

use crate::compaction::{OutputSpec, target_like};
use crate::plan::Job;
use crate::tenant_run::{TenantRun, Trigger};
use crate::{Compactor, Membership};

/// Bytes that each block counts in addition to its size. They limit the requests for small blocks.
const BLOCK_OVERHEAD_BYTES: u64 = 16 << 20;
/// Minimum age of a verified block, in milliseconds. Compaction soon replaces most younger blocks.
const MIN_AGE_MS: i64 = DAY_MS;
/// Number of days that a pass takes at most with the default budget.
const MAX_PASS_DAYS: u64 = 30;
/// Minimum default budget, with which the pass over a small bucket ends sooner.
const MIN_BYTES_PER_DAY: u64 = 32 << 30;
/// Maximum size of the stored progress.
const MAX_PROGRESS_BYTES: u64 = 4096;

/// The progress of the scrub, as stored in the bucket. Times are in milliseconds since the epoch.
#[derive(Default, Serialize, Deserialize)]
struct ScrubProgress {
    /// The start of the current or last pass.
    started_ms: Option<i64>,
    /// The time up to which the budget has been used.
    spent_until_ms: i64,
    /// The tenant and the ID of the last visited block, or `None` between passes.
    position: Option<(String, String)>,
    /// The bytes that the current pass counts in total. Release 0.2.0 does not store this value.
    #[serde(default)]
    pass_bytes: Option<u64>,
}

/// A block whose last verification has failed.
#[derive(Clone)]
pub(crate) struct UnverifiedBlock {
    pub(crate) tenant: TenantId,
    pub(crate) range: TimeRange,
    pub(crate) error: String,
}

impl Compactor {
    /// Performs a step of the scrub every `compactor.interval`.
    pub(crate) async fn scrub_periodically(&self) {
        loop {
            tokio::time::sleep(self.config.interval.0).await;
            if let Err(error) = self.scrub().await {
                tracing::warn!(%error, "failed to scrub blocks, continuing at the next interval");
            }
        }
    }

    /// Verifies the blocks that the budget allows, and quarantines the damaged blocks. Makes no
    /// request while the last known progress shows that no work is due.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable. The pass skips a block or catalog that cannot be read.
    pub(crate) async fn scrub(&self) -> Result<(), Error> {
        self.retry_unverified().await;
        let (now_ms, Membership { index, count }) =
            (self.clock.now_ms(), self.ownership.membership());
        let has_turn = (now_ms / DAY_MS).unsigned_abs() % count.max(1) as u64 == index as u64;
        let is_enabled = !self.config.scrub_interval.0.is_zero();
        if !is_enabled || !has_turn || now_ms < self.scrub_due_ms.load(Ordering::Relaxed) {
            return Ok(());
        }
        let mut progress = self.read_scrub_progress().await?;
        let mut result = Ok(());
        if self.due_ms(&progress) <= now_ms {
            // A time from a clock that is ahead would pause the scrub of all compactors.
            self.check_clock().await?;
            result = self.scrub_step(&mut progress, now_ms).await;
            let bytes = serde_json::to_vec(&progress);
            let bytes = bytes.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))?;
            self.catalog.bucket().put(&paths::scrub(), bytes.into()).await?;
        }
        self.scrub_due_ms.store(self.due_ms(&progress), Ordering::Relaxed);
        result
    }

    async fn read_scrub_progress(&self) -> Result<ScrubProgress, Error> {
        match self.catalog.bucket().get(&paths::scrub(), MAX_PROGRESS_BYTES).await {
            // Undecodable progress only restarts the pass.
            Ok(bytes) => Ok(serde_json::from_slice(&bytes).unwrap_or_default()),
            Err(error) if error.is_not_found() => Ok(ScrubProgress::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the earliest time of the next step.
    fn due_ms(&self, progress: &ScrubProgress) -> i64 {
        let last_pass = progress.started_ms.filter(|_| progress.position.is_none());
        let interval_ms = self.config.scrub_interval.as_ms();
        last_pass.map_or(0, |ms| ms.saturating_add(interval_ms)).max(progress.spent_until_ms)
    }

    /// Continues or starts a pass, until the budget up to `now_ms` is used.
    async fn scrub_step(&self, progress: &mut ScrubProgress, now_ms: i64) -> Result<(), Error> {
        let mut tenants = self.catalog.tenants().await?;
        if progress.position.is_none() {
            (progress.started_ms, progress.pass_bytes) = (Some(now_ms), None);
        }
        let started_ms = progress.started_ms.unwrap_or(now_ms);
        let bytes_per_day = match self.config.scrub_bytes_per_day.0 {
            0 => {
                let pass_bytes = self.pass_bytes(progress, &tenants, started_ms).await;
                MIN_BYTES_PER_DAY.max(pass_bytes / MAX_PASS_DAYS)
            }
            limit => limit,
        };
        // Unused budget is saved for one interval at most.
        let earliest_ms = now_ms.saturating_sub(self.config.interval.as_ms());
        progress.spent_until_ms = progress.spent_until_ms.max(earliest_ms);
        let last = progress.position.clone().unwrap_or_default();
        tenants.retain(|tenant| tenant.as_str() >= last.0.as_str());
        for tenant in &tenants {
            let blocks = self.blocks_to_scrub(tenant, started_ms).await.unwrap_or_else(|error| {
                tracing::warn!(%tenant, %error, "failed to read the catalog, the scrub skips the tenant");
                self.metrics.scrubbed.with_label_values(&["failed"]).inc();
                Vec::new()
            });
            for block in blocks {
                let position = (tenant.to_string(), block.id.to_string());
                if position <= last {
                    continue;
                }
                if progress.spent_until_ms > now_ms {
                    return Ok(());
                }
                let days = counted_bytes(&block) as f64 / bytes_per_day as f64;
                let cost_ms = (days * DAY_MS as f64) as i64;
                progress.spent_until_ms = progress.spent_until_ms.saturating_add(cost_ms);
                progress.position = Some(position);
                self.scrub_block(tenant, &block).await?;
            }
        }
        progress.position = None;
        Ok(())
    }

    /// Returns the bytes that the pass from `started_ms` counts. The result is stored in `progress`,
    /// unless it lacks a tenant whose catalog is unreadable.
    async fn pass_bytes(
        &self,
        progress: &mut ScrubProgress,
        tenants: &[TenantId],
        started_ms: i64,
    ) -> u64 {
        if let Some(bytes) = progress.pass_bytes {
            return bytes;
        }
        let (mut bytes, mut is_complete) = (0, true);
        for tenant in tenants {
            let blocks = self.blocks_to_scrub(tenant, started_ms).await;
            is_complete &= blocks.is_ok();
            bytes = blocks.iter().flatten().map(counted_bytes).fold(bytes, u64::saturating_add);
        }
        progress.pass_bytes = is_complete.then_some(bytes);
        bytes
    }

    /// Returns the tenant's readable blocks that were old enough at `started_ms`, sorted by ID.
    async fn blocks_to_scrub(
        &self,
        tenant: &TenantId,
        started_ms: i64,
    ) -> Result<Vec<BlockEntry>, Error> {
        let mut blocks = self.catalog.newest(tenant).await?.all_blocks().await?;
        blocks.retain(|b| b.quarantine_reason.is_none() && b.created_ms <= started_ms - MIN_AGE_MS);
        blocks.sort_by_key(|block| block.id);
        Ok(blocks)
    }

    /// Verifies the blocks again whose verification has failed, unless they are no longer listed.
    async fn retry_unverified(&self) {
        let unverified = self.findings.lock().unverified.clone();
        for (id, UnverifiedBlock { tenant, range, .. }) in unverified {
            let retry = async {
                let listed = self.catalog.newest(&tenant).await?.blocks(range).await?;
                match listed.iter().find(|b| b.id == id && b.quarantine_reason.is_none()) {
                    Some(block) => self.scrub_block(&tenant, block).await?,
                    None => self.report_unverified(id, None),
                }
                Ok::<_, Error>(())
            };
            if self.is_recheck_due(id)
                && let Err(error) = retry.await
            {
                tracing::warn!(%tenant, %error, "failed to scrub a block again");
            }
        }
    }

    async fn scrub_block(&self, tenant: &TenantId, block: &BlockEntry) -> Result<(), Error> {
        let outcome = self.verify(tenant, block).await;
        let label = match outcome {
            Ok(true) => "ok",
            Ok(false) => "damaged",
            Err(_) => "failed",
        };
        self.metrics.scrubbed.with_label_values(&[label]).inc();
        let failure = outcome.as_ref().err().map(|error| UnverifiedBlock {
            tenant: tenant.clone(),
            range: block.range,
            error: error.to_string(),
        });
        self.report_unverified(block.id, failure);
        outcome.map(drop).map_err(|error| {
            Error::new(error.kind, format!("block {} of tenant {tenant}: {error}", block.id))
        })
    }

    /// Returns `false` if the block was damaged. The block is then quarantined, or rewritten if only
    /// its `block.json` is damaged.
    async fn verify(&self, tenant: &TenantId, block: &BlockEntry) -> Result<bool, Error> {
        if self.catalog.find_damage(tenant, block).await?.is_some() {
            return Ok(self.catalog.quarantine_if_damaged(tenant, block.into()).await?.is_none());
        }
        let Some(reason) = self.catalog.rebuild_obstacle(tenant, block.id).await? else {
            return Ok(true);
        };
        tracing::warn!(%tenant, block = %block.id, reason, "rewriting a block that a catalog rebuild would skip");
        let (job, all) = (Job::rewrite(block.clone()), SeriesFilter::default());
        let output = OutputSpec::new(vec![target_like(block)], &all);
        let mut run = TenantRun::new(Trigger::Interval);
        if self.compact_blocks(tenant, &job, output, &mut run).await? {
            return Ok(false);
        }
        Err(Error::new(
            ErrorKind::Unavailable,
            format!("a catalog rebuild would skip it: {reason}"),
        ))
    }
}

fn counted_bytes(block: &BlockEntry) -> u64 {
    block.size().saturating_add(BLOCK_OVERHEAD_BYTES)
}
