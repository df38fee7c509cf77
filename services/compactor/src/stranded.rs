//! Recovers, expires and rewrites *stranded* blocks: shipped blocks that the catalog does not
//! list, and that garbage collection keeps because they may be the only copy of their samples.

use std::collections::VecDeque;

use varve_block::BlockEntry;
use varve_bucket::catalog::Uploads;
use varve_model::{Error, TenantId};

use crate::Compactor;
use crate::compaction::{OutputSpec, target_like};
use crate::erase::is_affected;
use crate::health::set_count;
use crate::plan::{Job, day_end};
use crate::tenant_run::TenantRun;

impl Compactor {
    /// Handles the stranded blocks of a tenant, and reports those that remain.
    ///
    /// A block past retention is discarded. A block with deleted or expired series is rewritten
    /// without them. Its replacement is committed, so the other series become visible.
    ///
    /// Any other block is also committed, because reads would lack its samples without an error.
    /// It stays if a recorded loss or an import overlaps it, because the operator may fill that period
    /// with the samples of another HA replica.
    pub(crate) async fn process_stranded(
        &self,
        tenant: &TenantId,
        blocks: Vec<BlockEntry>,
        run: &TenantRun,
    ) -> Result<(), Error> {
        let mut remaining = 0;
        for block in blocks {
            remaining += match self.stays_stranded(tenant, &block, run).await {
                Ok(stays) => usize::from(stays),
                Err(error) if error.kind.is_retryable() => return Err(error),
                Err(error) => {
                    tracing::warn!(%tenant, block = %block.id, %error, "failed to commit a shipped block that the catalog does not list");
                    1
                }
            };
        }
        self.metrics.stranded.set(set_count(&mut self.findings.lock().stranded, tenant, remaining));
        Ok(())
    }

    async fn stays_stranded(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        run: &TenantRun,
    ) -> Result<bool, Error> {
        let (retention, now_ms) = (self.retention(tenant), self.clock.now_ms());
        if retention.longest().is_some_and(|keep| block.max_time <= now_ms.saturating_sub(keep)) {
            self.catalog.discard_stranded(tenant, block).await?;
            return Ok(false);
        }
        let age = now_ms.saturating_sub(day_end(block.range.end));
        let newest = self.catalog.refresh(tenant).await?;
        let deletions = self.catalog.all_deletions(tenant).await?;
        let is_reported = (self.lost_periods)(tenant).iter().any(|lost| block.overlaps(lost));
        let stored = newest.blocks(block.span()).await?;
        let mut overlapping = stored.iter().filter(|other| other.overlaps(&block.span()));
        let is_imported = overlapping.any(|other| !other.provenance.imports().is_empty());
        let mut needs_rewrite = !(is_reported || is_imported) || retention.expires_some_series(age);
        for listed in deletions.iter().filter(|listed| block.may_be_affected_by(&listed.deletion)) {
            let reader = self.reader(tenant, block);
            let _scan = self.admit_scan(&reader).await?;
            needs_rewrite |= is_affected(&reader, &listed.deletion).await?;
        }
        let job = Job::rewrite(block.clone());
        if !needs_rewrite || !self.claims(tenant, &job, run) {
            tracing::warn!(%tenant, block = %block.id, "keeping a shipped block that the catalog does not list");
            return Ok(true);
        }
        let filter = retention.filter(age);
        let uploads = Uploads::start(&self.catalog, tenant, &self.scratch);
        let mut output = OutputSpec::new(vec![target_like(block)], &filter);
        let mut passes = VecDeque::from(self.passes(&job, &output)?);
        while let Some(pass) = passes.pop_front() {
            let write = self.write_part(
                tenant,
                &job,
                pass,
                &mut passes,
                &mut output,
                (newest.version(), &deletions),
            );
            let (blocks, _dir) = Box::pin(write).await??;
            self.upload_data(tenant, blocks, &uploads).await?;
        }
        let uploaded = uploads.finish().await?;
        let entries = self.upload_metadata(tenant, &uploaded).await?;
        self.catalog.replace_stranded(tenant, block, entries).await?;
        Ok(false)
    }
}
