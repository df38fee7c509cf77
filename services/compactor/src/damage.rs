//! Quarantines the blocks that a compaction cannot read, and releases blocks that are intact again.

use std::time::{Duration, Instant};

use ulid::Ulid;
use varve_block::BlockEntry;
use varve_model::{Error, ErrorKind, TenantId};

use crate::Compactor;
use crate::compaction::Outcome;

/// Start of the reason for quarantining a block whose checksums are correct. Verifying such a block
/// again proves nothing, so only a forced compaction releases it.
const UNDECODABLE: &str = "checksums are correct, but decoding failed twice";
/// Maximum interval between two verifications of a quarantined block.
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// An unreadable block and the reason for quarantining it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinedBlock {
    /// The block ID.
    pub id: Ulid,
    /// Human-readable reason why the block cannot be read.
    pub reason: String,
}

/// When a quarantined block is verified next, and the interval that preceded that time.
pub(crate) type Recheck = (Instant, Duration);

impl Compactor {
    /// Handles a source block that a compaction could not read because of `error`.
    ///
    /// # Errors
    /// Returns `Unavailable` if the block turns out to be intact. The next run then tries again.
    pub(crate) async fn quarantine(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        error: &str,
    ) -> Result<Outcome, Error> {
        self.catalog.quarantine_if_damaged(tenant, block.into()).await?;
        // A query may have quarantined the block first, so the catalog decides the outcome.
        let listed = self.catalog.refresh(tenant).await?.blocks(block.range).await?;
        let listed = listed.into_iter().find(|other| other.id == block.id);
        let is_listed = listed.is_some();
        let reason = match listed.and_then(|block| block.quarantine_reason) {
            Some(reason) => reason,
            None if !is_listed => return Ok(Outcome::Conflict),
            None if self.failed_once.lock().insert(block.id, error.to_owned()).as_deref()
                != Some(error) =>
            {
                let text =
                    format!("failed to read block {}, although it is intact: {error}", block.id);
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
            None => {
                let reason = format!("{UNDECODABLE}: {error}");
                self.catalog.quarantine(tenant, block, &reason).await?;
                reason
            }
        };
        self.failed_once.lock().remove(&block.id);
        Ok(Outcome::Quarantined(QuarantinedBlock { id: block.id, reason }))
    }

    /// Verifies the tenant's quarantined blocks and releases the intact ones. The interval between
    /// two verifications of a block doubles each time, unless `force` is set.
    pub(crate) async fn release_intact(&self, tenant: &TenantId, force: bool) -> Result<(), Error> {
        for block in self.catalog.refresh(tenant).await?.quarantined().await? {
            let is_final =
                block.quarantine_reason.as_ref().is_some_and(|r| r.starts_with(UNDECODABLE));
            if !force && (is_final || !self.is_recheck_due(block.id)) {
                continue;
            }
            if self.catalog.find_damage(tenant, &block).await?.is_none() {
                self.catalog.release(tenant, &block).await?;
                self.rechecks.lock().remove(&block.id);
            }
        }
        Ok(())
    }

    /// Returns whether a block may be verified again, and then doubles its interval.
    pub(crate) fn is_recheck_due(&self, block: Ulid) -> bool {
        let (now, mut rechecks) = (self.clock.monotonic(), self.rechecks.lock());
        let (due, interval) = rechecks.entry(block).or_insert((now, self.config.interval.0 / 4));
        let is_due = *due <= now;
        if is_due {
            *interval = (*interval * 2).min(MAX_RECHECK_INTERVAL).min(self.config.interval.0 * 96);
            *due = now + *interval;
        }
        is_due
    }

    /// Updates the damage of the tenant in the status and the metrics.
    pub(crate) async fn report_damage(&self, tenant: &TenantId) -> Result<(), Error> {
        self.catalog.check_damage(tenant).await?;
        let count = self.catalog.unacknowledged_blocks();
        self.metrics.quarantined.set(i64::try_from(count).unwrap_or(i64::MAX));
        Ok(())
    }
}
