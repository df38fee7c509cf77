//! Keeps the labels of compactions within `compactor.max_label_memory`.
//!
//! The blocks of a cardinality spike have almost no labels in common, so their labels add up. A pass
//! that reaches the limit is abandoned, and repeated for each half of its hash range. A merge is
//! divided only while it still reduces the number of blocks. Otherwise, its sources stay unmerged,
//! unless a rollup requires the merge. Before a merge is divided, it drops its extra rollups.

use std::collections::VecDeque;

use tokio::sync::MutexGuard;
use varve_block::{BlockReader, CompactError, LabelLimits};
use varve_bucket::catalog::ListedDeletion;
use varve_model::{Error, TenantId};
use varve_runtime::memory::memory_limit;

use crate::Compactor;
use crate::compaction::{LocalBlocks, OutputSpec, is_permanent};
use crate::plan::{Job, Pass};

/// Maximum number of equal hash ranges into which a job is divided, unless it can be skipped.
const MAX_RANGES: u64 = 1024;
/// A scan outside a compaction is large if it needs over `1 / LARGE_SCAN_SHARE` of the label memory.
const LARGE_SCAN_SHARE: u64 = 16;

impl Compactor {
    /// Returns the limits on the label memory of one compaction.
    pub(crate) fn label_limits(&self) -> LabelLimits {
        LabelLimits {
            pool: self.buffers.clone(),
            scan_bytes: memory_limit() / 2,
            total_bytes: self.config.max_label_memory.0 / self.config.compaction_concurrency as u64,
        }
    }

    /// Writes the first part of `pass` whose labels fit in memory, and adds the other parts to the
    /// front of `pending`. Returns [`CompactError::LabelMemory`] if no permitted part fits.
    pub(crate) async fn write_part<'a>(
        &self,
        tenant: &TenantId,
        job: &Job,
        mut pass: Pass<'a>,
        pending: &mut VecDeque<Pass<'a>>,
        output: &mut OutputSpec<'_>,
        deletions: (u64, &[ListedDeletion]),
    ) -> Result<Result<LocalBlocks, CompactError>, Error> {
        let max_ranges =
            if output.is_merge(job) { job.blocks.len() as u64 - 1 } else { MAX_RANGES };
        loop {
            let written = self.write(tenant, job, &pass, output, deletions).await?;
            if let Err(error @ (CompactError::LabelMemory { .. } | CompactError::Output(_))) =
                &written
                && !output.extra_rollups.is_empty()
            {
                tracing::info!(%tenant, %error, "repeating the merge without rollups");
                output.extra_rollups.clear();
                continue;
            }
            if !matches!(written, Err(CompactError::LabelMemory { .. })) {
                return Ok(written);
            }
            let Some((first, second)) = pass.halve(job, max_ranges) else { return Ok(written) };
            pending.push_front(second);
            pass = first;
        }
    }

    /// Waits until the block's labels may be scanned outside a compaction. Large scans run one at a
    /// time, so the caller must hold the result during the scan.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable, or if the labels are too large for this process.
    pub(crate) async fn admit_scan(
        &self,
        reader: &BlockReader,
    ) -> Result<Option<MutexGuard<'_, ()>>, Error> {
        let needed = match reader.scan_memory().await {
            Ok(needed) => needed,
            // The caller handles the damage when its scan fails.
            Err(error) if is_permanent(error.kind()) => 0,
            Err(error) => return Err(error.into()),
        };
        self.label_limits().check_scan(reader.entry().id, needed)?;
        if needed <= self.config.max_label_memory.0 / LARGE_SCAN_SHARE {
            return Ok(None);
        }
        Ok(Some(self.large_scan.lock().await))
    }
}
