//! The blocks that a job has uploaded but not committed.
//!
//! Garbage collection deletes old uncommitted blocks as orphans. A background task therefore renews
//! the blocks (see `renewal.rs`), however long the job's next step takes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::JoinSet;
use varve_model::TenantId;

use super::Catalog;
use super::error::Result;
use super::renewal::UploadedBlock;

/// Interval between two checks of the ages of the blocks. A check makes no request.
const RENEWAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A list of uncommitted blocks that stay young enough to be committed. Dropping the list cancels
/// their renewal.
///
/// Every method first renews the blocks that are due. After a renewal has failed, every method
/// returns that error, and the blocks must be abandoned.
pub struct Uploads<B> {
    shared: Arc<Shared<B>>,
    _renewals: JoinSet<()>,
}

struct Shared<B> {
    catalog: Catalog,
    tenant: TenantId,
    scratch: PathBuf,
    /// The blocks, or the error of a failed renewal. The lock is held during a renewal.
    blocks: Mutex<Result<Vec<B>>>,
}

impl<B: UploadedBlock> Uploads<B> {
    /// Starts an empty list on the current Tokio runtime. A renewal writes one file at a time to the
    /// directory `scratch`.
    pub fn start(catalog: &Catalog, tenant: &TenantId, scratch: &Path) -> Self {
        let shared = Arc::new(Shared {
            catalog: catalog.clone(),
            tenant: tenant.clone(),
            scratch: scratch.to_owned(),
            blocks: Mutex::new(Ok(Vec::new())),
        });
        let (mut renewals, renewed) = (JoinSet::new(), Arc::clone(&shared));
        renewals.spawn(async move {
            while renewed.renew_and(|_| ()).await.is_ok() {
                tokio::time::sleep(RENEWAL_CHECK_INTERVAL).await;
            }
        });
        Self { shared, _renewals: renewals }
    }

    /// Adds blocks whose data files are in the bucket.
    pub async fn add(&self, blocks: impl IntoIterator<Item = B>) -> Result<()> {
        self.shared.renew_and(|all| all.extend(blocks)).await
    }

    /// Abandons the blocks for which `keep` returns `false`.
    pub async fn retain(&self, keep: impl FnMut(&B) -> bool) -> Result<()> {
        self.shared.renew_and(|all| all.retain(keep)).await
    }

    /// Returns the blocks with their current IDs. A renewal does not delete the data of these IDs.
    pub async fn current(&self) -> Result<Vec<B>> {
        self.shared.renew_and(|all| all.clone()).await
    }

    /// Returns the blocks to commit, and stops their renewal.
    pub async fn finish(self) -> Result<Vec<B>> {
        self.shared.renew_and(std::mem::take).await
    }
}

impl<B: UploadedBlock> Shared<B> {
    /// Renews the blocks that are due, and then calls `access` with all blocks.
    async fn renew_and<T>(&self, access: impl FnOnce(&mut Vec<B>) -> T) -> Result<T> {
        let mut state = self.blocks.lock().await;
        let blocks = state.as_mut().map_err(|error| error.clone())?;
        let renewal = self.catalog.renew_blocks(&self.tenant, blocks.as_mut_slice(), &self.scratch);
        if let Err(error) = Box::pin(renewal).await {
            *state = Err(error.clone());
            return Err(error);
        }
        Ok(access(blocks))
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;
    use varve_block::{BlockEntry, BlockWriter};
    use varve_model::{DAY_MS, FloatSamples, Labels, TimeRange, WINDOW_MS};
    use varve_runtime::{Clock, ManualClock};

    use super::*;
    use crate::{Bucket, BucketConfig, CatalogConfig, Change, CutKey};

    /// A step after which a block is due for renewal, but is not an orphan yet.
    const LONG_STEP: Duration = Duration::from_secs(20 * 3600);

    /// Writes a block during a long step, and uploads it.
    async fn upload_block(url: &str, dir: &Path) -> (Arc<ManualClock>, Catalog, BlockEntry) {
        let (clock, tenant) = (Arc::new(ManualClock::new(DAY_MS)), TenantId::anonymous());
        let bucket = Bucket::open(url, &BucketConfig::default(), &Registry::new()).unwrap();
        let catalog = Catalog::open(bucket, clock.clone(), CatalogConfig::default()).unwrap();
        let base = catalog.refresh(&tenant).await.unwrap();
        let spec = catalog.new_block_spec(&base, TimeRange::window(WINDOW_MS));
        let mut writer = BlockWriter::create(dir, spec).unwrap();
        let (labels, mut samples) =
            (Labels::from_pairs([("__name__", "up")]).unwrap(), FloatSamples::default());
        samples.push(1000, 1.0, 0);
        writer.push(&labels, samples, Default::default(), &[]).unwrap();
        clock.advance(LONG_STEP);
        let meta = catalog.upload_data(&tenant, writer.finish().unwrap()).await.unwrap();
        let entry = catalog.upload_metadata(&tenant, &meta).await.unwrap();
        (clock, catalog, entry)
    }

    #[tokio::test]
    async fn block_is_renewed_during_a_long_step_and_before_the_commit() {
        let (dir, tenant) = (tempfile::tempdir().unwrap(), TenantId::anonymous());
        let (clock, catalog, entry) = upload_block("memory://uploads", dir.path()).await;
        let (uploads, first_id) = (Uploads::start(&catalog, &tenant, dir.path()), entry.id);
        assert_eq!(first_id.timestamp_ms(), clock.now_ms().unsigned_abs());
        uploads.add([entry]).await.unwrap();
        clock.advance(LONG_STEP);
        // Read the list directly, because `current` would renew the block itself.
        let renewed = async {
            while uploads.shared.blocks.lock().await.as_ref().unwrap()[0].id == first_id {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), renewed).await.unwrap();
        clock.advance(LONG_STEP);

        let blocks = uploads.finish().await.unwrap();
        assert_eq!(catalog.find_damage(&tenant, &blocks[0]).await, Ok(None));
        let cut = CutKey { partition: 0, window_end: WINDOW_MS, cut: 0 };
        catalog.commit(&tenant, Change::ship(cut, blocks)).await.unwrap();
    }

    #[tokio::test]
    async fn blocks_are_abandoned_after_a_failed_renewal() {
        let (dir, tenant) = (tempfile::tempdir().unwrap(), TenantId::anonymous());
        let (clock, catalog, entry) = upload_block("memory://failed-renewal", dir.path()).await;
        let scratch = dir.path().join("missing");
        let uploads = Uploads::start(&catalog, &tenant, &scratch);
        uploads.add([entry]).await.unwrap();
        clock.advance(LONG_STEP);
        assert!(uploads.current().await.is_err());
        std::fs::create_dir(&scratch).unwrap();
        assert!(uploads.finish().await.is_err());
    }
}
