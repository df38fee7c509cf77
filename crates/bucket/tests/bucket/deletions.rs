//! Tests for sample deletions: how long they stay active, their receipts, and their recovery by a
//! catalog rebuild.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use varve_block::BlockEntry;
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_bucket::catalog::{Cause, ListedDeletion, Receipt, gc};
use varve_bucket::{Bucket, Catalog, CatalogError, Change, paths};
use varve_model::{ErrorKind, Matcher, TimeRange};
use varve_runtime::{Clock, ManualClock};

use crate::common::{
    HOUR_MS, START_MS, catalog, clock, cut, meta, new_id, over, shipment, tenant, upload,
};

struct Fixture {
    bucket: Bucket,
    clock: Arc<ManualClock>,
    catalog: Catalog,
}

/// Returns a selector for metric `a`, the first series of every test block.
fn a() -> Vec<Vec<Matcher>> {
    vec![vec![Matcher::equal("__name__", "a")]]
}

impl Fixture {
    /// Creates a catalog with one block in each of `shipped` windows.
    async fn new(shipped: i64) -> Self {
        let (bucket, clock) = (over(Arc::new(InMemory::new())), clock());
        let catalog = catalog(&bucket, &clock);
        for window in 0..shipped {
            let change = shipment(&bucket, &clock, cut(0, window, 0)).await;
            catalog.commit(&tenant(), change).await.unwrap();
        }
        Self { bucket, clock, catalog }
    }

    async fn delete(&self, selectors: Vec<Vec<Matcher>>) -> Result<ListedDeletion, CatalogError> {
        self.catalog.delete(&tenant(), selectors, TimeRange::window(START_MS)).await
    }

    async fn active_deletions(&self) -> Vec<ListedDeletion> {
        self.catalog.refresh(&tenant()).await.unwrap().deletions().to_vec()
    }

    async fn blocks(&self) -> Vec<BlockEntry> {
        self.catalog.refresh(&tenant()).await.unwrap().all_blocks().await.unwrap()
    }

    /// Uploads a rewritten copy of a block, built from the newest version.
    async fn rewrite(&self, block: &BlockEntry) -> BlockEntry {
        let newest = self.catalog.refresh(&tenant()).await.unwrap();
        let mut one = meta(new_id(self.clock.now_ms()), cut(0, 0, 0));
        (one.level, one.sources, one.source_version) =
            (block.level + 1, vec![block.id], newest.version());
        upload(&self.bucket, &one).await
    }

    async fn clean(&self, blocks: &[BlockEntry]) {
        let version = self.catalog.refresh(&tenant()).await.unwrap().version();
        self.catalog.commit(&tenant(), Change::clean(version, blocks)).await.unwrap();
    }

    async fn receipt(&self) -> Receipt {
        let mut receipts = self.catalog.receipts(&tenant(), 9).await.unwrap();
        assert_eq!(receipts.len(), 1);
        receipts.remove(0)
    }

    async fn advance_and_collect(&self, ms: i64) {
        self.clock.advance(Duration::from_millis(ms as u64));
        gc::collect(&self.catalog, &tenant()).await.unwrap();
    }
}

#[tokio::test]
async fn receipt_reports_when_samples_leave_the_bucket() {
    let rig = Fixture::new(2).await;
    let deleted = rig.delete(a()).await.unwrap();
    assert_eq!(deleted.deletion.version, 3);
    assert_eq!(rig.active_deletions().await, std::slice::from_ref(&deleted));
    let progress = async || {
        let Receipt { id, deletion, requested_ms, erased_ms, files_removed_ms, .. } =
            rig.receipt().await;
        assert_eq!((id, &deletion, requested_ms), (deleted.id, &deleted.deletion, START_MS));
        (erased_ms.map(|ms| ms - START_MS), files_removed_ms.map(|ms| ms - START_MS))
    };
    assert_eq!(progress().await, (None, None));
    // The other block is in a different window, so the deletion does not affect it.
    let block = rig.blocks().await.remove(1);
    // A compaction of the block started earlier and is never committed.
    let orphan = rig.rewrite(&block).await;
    rig.clock.advance(Duration::from_millis(HOUR_MS as u64));
    let rewritten = rig.rewrite(&block).await;
    rig.catalog
        .commit(&tenant(), Change::replace(Cause::Erase, vec![rewritten], [&block]))
        .await
        .unwrap();
    assert_eq!(
        rig.active_deletions().await,
        std::slice::from_ref(&deleted),
        "the deletion stays active until a clean change drops it"
    );
    rig.clean(&[]).await;
    assert_eq!(rig.active_deletions().await, []);
    assert_eq!(progress().await, (Some(HOUR_MS), None));
    // The old block's files remain for twice `catalog.deletion_delay`. The files of the uncommitted
    // block remain for a day.
    for hours in 2..=24 {
        rig.advance_and_collect(HOUR_MS).await;
        let left = rig.bucket.head(&paths::block_file(&tenant(), orphan.id, "block.json")).await;
        assert_eq!(
            (left.is_ok(), progress().await.1),
            (hours < 24, (hours == 24).then_some(24 * HOUR_MS))
        );
    }
    rig.advance_and_collect(10 * 365 * 24 * HOUR_MS).await;
    assert_eq!(progress().await.1, Some(24 * HOUR_MS), "imports need the receipt");
}

#[tokio::test]
async fn deletion_of_all_samples_replaces_earlier_receipts() {
    let rig = Fixture::new(1).await;
    let first = rig.delete(a()).await.unwrap();
    rig.clock.advance(Duration::from_secs(1));
    rig.catalog.delete_all(&tenant(), first.deletion.version).await.unwrap();
    let blocks = rig.blocks().await;
    rig.catalog.commit(&tenant(), Change::remove(Cause::Erase, &blocks)).await.unwrap();
    rig.clean(&[]).await;
    assert_eq!(rig.catalog.receipts(&tenant(), 9).await.unwrap().len(), 2);
    for _ in 0..26 {
        rig.advance_and_collect(HOUR_MS).await;
    }
    let receipt = rig.receipt().await;
    assert_eq!(receipt.deletion.range, TimeRange::ALL);
    assert!(receipt.files_removed_ms.is_some());
}

#[tokio::test]
async fn quarantined_block_keeps_deletion_active() {
    let rig = Fixture::new(2).await;
    let [other, bad] = <[BlockEntry; 2]>::try_from(rig.blocks().await).unwrap();
    rig.delete(a()).await.unwrap();
    rig.catalog.quarantine(&tenant(), &bad, "disk error").await.unwrap();
    rig.clean(&[other]).await;
    assert_eq!(rig.active_deletions().await.len(), 1);
    assert_eq!(rig.receipt().await.unreadable, [bad.id]);
    rig.catalog.commit(&tenant(), Change::remove(Cause::Retention, [&bad])).await.unwrap();
    rig.clean(&[]).await;
    assert_eq!(rig.active_deletions().await, []);
    assert_eq!(rig.receipt().await.unreadable, []);
}

/// A catalog rebuild restores the deletions, and creates a version that is higher than the version
/// of any deletion.
#[tokio::test]
async fn rebuild_restores_deletions() {
    let mut rig = Fixture::new(1).await;
    for _ in 0..3 {
        rig.delete(a()).await.unwrap();
    }
    let before = rig.active_deletions().await;
    let all =
        rig.bucket.list(&paths::catalog(&tenant())).await.unwrap().into_iter().map(|o| o.path);
    for path in all.collect::<Vec<_>>() {
        rig.bucket.delete(&path).await.unwrap();
    }
    rig.catalog = catalog(&rig.bucket, &rig.clock);
    assert!(rebuild_catalog(&rig.catalog, &tenant()).await.unwrap().version > 4);
    assert_eq!(rig.active_deletions().await, before);
}

#[tokio::test]
async fn deletion_limits_are_enforced() {
    let rig = Fixture::new(1).await;
    let check = async |selectors: Vec<Vec<Matcher>>, kind: ErrorKind, expected: &str| {
        let error = rig.delete(selectors).await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    };
    let long = |bytes: usize| vec![vec![Matcher::equal("a", &"x".repeat(bytes - 1))]];
    check(vec![], ErrorKind::Invalid, "needs a selector").await;
    check(long((64 << 10) + 1), ErrorKind::Invalid, "65537 bytes, the limit is 65536").await;
    for _ in 0..16 {
        rig.delete(long(64 << 10)).await.unwrap();
    }
    check(long(1), ErrorKind::Limited, "16 deletions, 1048577 bytes").await;
    rig.clean(&rig.blocks().await).await;
    let many = (0..1000).map(|_| rig.delete(long(1)));
    futures::future::try_join_all(many).await.unwrap();
    check(long(1), ErrorKind::Limited, "the limits are 1000 deletions and 1048576 bytes").await;
}

/// Committing a rollup does not remove its source blocks. If a source was rewritten to erase
/// deleted samples while the rollup was being built, the rollup still contains those samples. Its
/// commit must therefore fail.
#[tokio::test]
async fn change_is_rejected_if_required_blocks_were_removed() {
    let rig = Fixture::new(1).await;
    let old = rig.blocks().await;
    let rollup = rig.rewrite(&old[0]).await;
    let rewritten = rig.rewrite(&old[0]).await;
    rig.catalog
        .commit(&tenant(), Change::replace(Cause::Merge, vec![rewritten], &old))
        .await
        .unwrap();
    let late = Change::replace(Cause::Rollup, vec![rollup.clone()], []).requiring(&old);
    let error = rig.catalog.commit(&tenant(), late).await.unwrap_err();
    assert!(matches!(error, CatalogError::BlockGone { id, .. } if id == old[0].id), "{error}");
    let now = Change::replace(Cause::Rollup, vec![rollup], []).requiring(&rig.blocks().await);
    rig.catalog.commit(&tenant(), now).await.unwrap();
}

#[tokio::test]
async fn deletion_of_all_samples_is_rejected_if_the_catalog_has_changed() {
    let Fixture { bucket, clock, catalog } = &Fixture::new(1).await;
    let checked = catalog.refresh(&tenant()).await.unwrap().version();
    let later = shipment(bucket, clock, cut(0, 1, 0)).await;
    let newest = catalog.commit(&tenant(), later).await.unwrap().version();

    let stalled = catalog.delete_all(&tenant(), checked).await;
    assert!(matches!(stalled, Err(CatalogError::Changed { .. })), "{stalled:?}");
    assert!(catalog.refresh(&tenant()).await.unwrap().deletions().is_empty());

    catalog.delete_all(&tenant(), newest).await.unwrap();
    assert_eq!(catalog.refresh(&tenant()).await.unwrap().deletions().len(), 1);
}
