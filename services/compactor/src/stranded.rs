//! Recovers or expires *stranded* blocks: shipped blocks that the catalog does not
//! list, and that garbage collection keeps because they may be the only copy of their samples.

use std::collections::VecDeque;

use varve_block::BlockEntry;
use varve_bucket::CutKey;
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
    /// A block past retention is discarded. Any other block is rewritten without its deleted and
    /// expired series, and committed.
    ///
    /// A block of an import is never committed. It may be one of several blocks with the same cut,
    /// and a resumed import would then skip the others. It stays until a deletion affects it.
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

    async fn has_deleted_samples(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
    ) -> Result<bool, Error> {
        let deletions = self.catalog.all_deletions(tenant).await?;
        for listed in deletions.iter().filter(|listed| block.may_be_affected_by(&listed.deletion)) {
            let reader = self.reader(tenant, block);
            let _scan = self.admit_scan(&reader).await?;
            if is_affected(&reader, &listed.deletion).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn stays_stranded(
        &self,
        tenant: &TenantId,
        block: &BlockEntry,
        run: &TenantRun,
    ) -> Result<bool, Error> {
        let (retention, now_ms) = (self.retention(tenant), self.clock.now_ms());
        let age = now_ms.saturating_sub(day_end(block.range.end));
        let is_imported = block.partition == CutKey::IMPORT_PARTITION;
        let is_expired =
            retention.longest().is_some_and(|keep| block.max_time <= now_ms.saturating_sub(keep));
        if is_expired || (is_imported && self.has_deleted_samples(tenant, block).await?) {
            tracing::info!(%tenant, block = %block.id, is_expired, "discarding a block that the catalog does not list");
            self.catalog.discard_stranded(tenant, block).await?;
            return Ok(false);
        }
        let job = Job::rewrite(block.clone());
        if is_imported || !self.claims(tenant, &job, run) {
            tracing::warn!(%tenant, block = %block.id, is_imported, "keeping a block that the catalog does not list");
            return Ok(true);
        }
        let is_reported = (self.lost_periods)(tenant).iter().any(|lost| block.overlaps(lost));
        // A repair of the loss may have left samples in the ingesters.
        if is_reported && let Err(error) = (self.ship)(tenant.clone(), block.range).await {
            tracing::warn!(%tenant, block = %block.id, %error, "failed to ship the period of a block that the catalog does not list");
            return Ok(true);
        }
        let newest = self.catalog.refresh(tenant).await?;
        let deletions = self.catalog.all_deletions(tenant).await?;
        let mut stored = newest.blocks(block.span()).await?;
        stored.retain(|other| {
            other.resolution == 0
                && other.quarantine_reason.is_none()
                && other.overlaps(&block.span())
                && other.matches_hashes(block.min_hash, block.max_hash)
        });
        let filter = retention.filter(age);
        let uploads = Uploads::start(&self.catalog, tenant, &self.scratch);
        let mut output = OutputSpec::new(vec![target_like(block)], &filter);
        // A repair or an import may have filled the period with the samples of another HA replica.
        if is_reported || stored.iter().any(|other| !other.provenance.imports().is_empty()) {
            output.compared = stored;
        }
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
