//! Keeps the uploaded blocks of a job young enough to be committed.
//!
//! Garbage collection takes old uncommitted blocks for orphans. A background task therefore renews
//! the blocks, however long the job's thread needs for the next day.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use varve_block::{BLOCK_JSON, BlockEntry, FinishedBlock};
use varve_bucket::{Catalog, CatalogError, paths};
use varve_model::TenantId;

use crate::error::Result;

/// Interval between two checks of the ages of the blocks. A check makes no request.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The blocks that a job has uploaded but not committed. Dropping them stops their renewal.
pub(super) struct Uploads {
    catalog: Catalog,
    tenant: TenantId,
    blocks: Arc<Mutex<Vec<BlockEntry>>>,
    /// Requests the last renewal.
    last: oneshot::Sender<()>,
    renewals: JoinHandle<Result<(), CatalogError>>,
}

impl Uploads {
    /// Starts without blocks. A renewal writes one file at a time to the directory `scratch`.
    pub(super) fn start(
        catalog: Catalog,
        tenant: TenantId,
        scratch: PathBuf,
        runtime: &Handle,
    ) -> Self {
        let blocks = Arc::new(Mutex::new(Vec::<BlockEntry>::new()));
        let (last, mut requested) = oneshot::channel::<()>();
        let shared = (catalog.clone(), tenant.clone(), Arc::clone(&blocks));
        let renewals = runtime.spawn(async move {
            let (catalog, tenant, shared) = shared;
            loop {
                let is_last = match timeout(RENEWAL_CHECK_INTERVAL, &mut requested).await {
                    Ok(Err(_)) => break,
                    waited => waited.is_ok(),
                };
                let mut blocks = shared.lock().await;
                catalog.renew_blocks(&tenant, blocks.as_mut_slice(), &scratch).await?;
                if is_last {
                    break;
                }
            }
            Ok::<(), CatalogError>(())
        });
        Self { catalog, tenant, blocks, last, renewals }
    }

    /// Uploads a block under a new ID, so that the time spent writing it does not count toward its
    /// age.
    pub(super) async fn upload(&self, mut block: FinishedBlock) -> Result<()> {
        let id = self.catalog.new_block_id();
        (block.meta.id, block.entry.id) = (id, id);
        block.files.retain(|(name, _)| name != BLOCK_JSON);
        let json = block.meta.to_json()?;
        let entry = self.catalog.upload_block(&self.tenant, block).await?;
        let path = paths::block_file(&self.tenant, id, BLOCK_JSON);
        self.catalog.bucket().put(&path, json.into()).await?;
        self.blocks.lock().await.push(entry);
        Ok(())
    }

    /// Returns the blocks with their current IDs. A renewal does not delete the data of these IDs.
    pub(super) async fn current(&self) -> Vec<BlockEntry> {
        self.blocks.lock().await.clone()
    }

    /// Renews the blocks that are due, and returns the entries to commit.
    ///
    /// # Errors
    /// Fails if any renewal has failed. The blocks must then be abandoned.
    pub(super) async fn finish(self) -> Result<Vec<BlockEntry>> {
        let Self { blocks, last, renewals, .. } = self;
        // The task has already ended if a renewal has failed.
        let _ = last.send(());
        renewals.await??;
        let mut renewed = blocks.lock().await;
        Ok(std::mem::take(&mut *renewed))
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;
    use varve_block::BlockWriter;
    use varve_bucket::{Bucket, BucketConfig, CatalogConfig, Change, CutKey};
    use varve_model::{DAY_MS, FloatSamples, Labels, TimeRange, WINDOW_MS};
    use varve_runtime::{Clock, ManualClock};

    use super::*;

    #[tokio::test]
    async fn block_is_renewed_during_a_long_step_and_before_the_commit() {
        let (dir, tenant) = (tempfile::tempdir().unwrap(), TenantId::anonymous());
        let clock = Arc::new(ManualClock::new(DAY_MS));
        let bucket = Bucket::open("memory://uploads", &BucketConfig::default(), &Registry::new());
        let catalog =
            Catalog::open(bucket.unwrap(), clock.clone(), CatalogConfig::default()).unwrap();
        let base = catalog.refresh(&tenant).await.unwrap();
        let spec = catalog.new_block_spec(&base, TimeRange::window(WINDOW_MS));
        let mut writer = BlockWriter::create(dir.path(), spec).unwrap();
        let (labels, mut samples) =
            (Labels::from_pairs([("__name__", "up")]).unwrap(), FloatSamples::default());
        samples.push(1000, 1.0, 0);
        writer.push(&labels, samples, Default::default(), &[]).unwrap();
        clock.advance(Duration::from_secs(20 * 3600));

        let scratch = dir.path().to_owned();
        let uploads = Uploads::start(catalog.clone(), tenant.clone(), scratch, &Handle::current());
        uploads.upload(writer.finish().unwrap()).await.unwrap();
        let first_id = uploads.current().await[0].id;
        assert_eq!(first_id.timestamp_ms(), clock.now_ms().unsigned_abs());
        clock.advance(Duration::from_secs(20 * 3600));
        let renewed = async {
            while uploads.current().await[0].id == first_id {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), renewed).await.unwrap();
        clock.advance(Duration::from_secs(20 * 3600));

        let blocks = uploads.finish().await.unwrap();
        assert_eq!(catalog.find_damage(&tenant, &blocks[0]).await, Ok(None));
        let cut = CutKey { partition: 0, window_end: WINDOW_MS, cut: 0 };
        catalog.commit(&tenant, Change::ship(cut, blocks)).await.unwrap();
    }
}
