//! Tests for compacted and quarantined blocks, and for how a catalog rebuild handles them.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use ulid::Ulid;
use varve_block::BlockEntry;
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_bucket::catalog::{CatalogError, Cause, gc};
use varve_bucket::{Bucket, Catalog, Change, CommitOutcome, paths};
use varve_runtime::{Clock, ManualClock};

use crate::common::{HOUR_MS, catalog, clock, cut, meta, new_id, over, shipment, tenant, upload};

struct Fixture {
    bucket: Bucket,
    clock: Arc<ManualClock>,
    catalog: Catalog,
}

impl Fixture {
    /// Creates a catalog with `shipped` blocks in one window.
    async fn new(shipped: u32) -> Self {
        let (bucket, clock) = (over(Arc::new(InMemory::new())), clock());
        let catalog = catalog(&bucket, &clock);
        let rig = Self { bucket, clock, catalog };
        for partition in 0..shipped {
            rig.ship(partition).await;
        }
        rig
    }

    async fn ship(&self, partition: u32) -> CommitOutcome {
        let change = shipment(&self.bucket, &self.clock, cut(partition, 0, 0)).await;
        self.catalog.commit(&tenant(), change).await.unwrap()
    }

    async fn blocks(&self) -> Vec<BlockEntry> {
        self.catalog.refresh(&tenant()).await.unwrap().all_blocks().await.unwrap()
    }

    async fn ids(&self) -> Vec<Ulid> {
        self.blocks().await.iter().map(|b| b.id).collect()
    }

    /// Uploads `count` blocks built from `sources` and commits them as a merge.
    async fn merge(&self, sources: &[BlockEntry], count: usize) -> CommitOutcome {
        let mut made = Vec::new();
        for _ in 0..count {
            let mut one = meta(new_id(self.clock.now_ms()), cut(0, 0, 0));
            one.level = sources.iter().map(|b| b.level + 1).max().unwrap();
            one.sources =
                sources.iter().flat_map(|b| b.sources.iter().copied().chain([b.id])).collect();
            made.push(upload(&self.bucket, &one).await);
        }
        let change = Change::replace(Cause::Merge, made, sources);
        self.catalog.commit(&tenant(), change).await.unwrap()
    }

    /// Returns the files in a block's directory whose names start with `prefix`.
    async fn files(&self, id: Ulid, prefix: &str) -> Vec<paths::ObjectPath> {
        let files = self
            .bucket
            .list(&paths::block(&tenant(), id))
            .await
            .unwrap()
            .into_iter()
            .map(|o| o.path);
        let mut files: Vec<_> = files.collect();
        files.retain(|path| path.file_name().starts_with(prefix));
        files
    }

    async fn rebuild(&mut self) {
        let all =
            self.bucket.list(&paths::catalog(&tenant())).await.unwrap().into_iter().map(|o| o.path);
        for path in all.collect::<Vec<_>>() {
            self.bucket.delete(&path).await.unwrap();
        }
        self.catalog = catalog(&self.bucket, &self.clock);
        rebuild_catalog(&self.catalog, &tenant()).await.unwrap();
    }

    async fn collect(&self) {
        for _ in 0..4 {
            self.clock.advance(Duration::from_millis(2 * HOUR_MS as u64));
            gc::collect(&self.catalog, &tenant()).await.unwrap();
        }
    }
}

/// A compaction commit writes one mark object for each block that it adds or removes, and may crash
/// after writing only some of them. In every case, the rebuilt catalog lists either both new blocks
/// or both sources, so it holds all data exactly once.
#[tokio::test]
async fn rebuild_with_partial_marks_loses_no_data() {
    // Each bit represents one mark, in write order: the new blocks' marks come first.
    for written in 0..1_u32 << 4 {
        let (listed, removed) = (written & 3, written >> 2);
        if removed > 0 && listed < 3 {
            continue;
        }
        let mut rig = Fixture::new(2).await;
        let old = rig.blocks().await;
        rig.merge(&old, 2).await;
        let new = rig.ids().await;
        let old: Vec<Ulid> = old.iter().map(|b| b.id).collect();
        for (at, id) in (0..).zip(new.iter().chain(&old)) {
            let marks = [rig.files(*id, "listed-").await, rig.files(*id, "removed-").await];
            assert_eq!(marks.concat().len(), 1);
            if written & 1 << at == 0 {
                rig.bucket.delete(&marks.concat()[0]).await.unwrap();
            }
        }
        rig.rebuild().await;
        let expected = if written == 0 { old } else { new };
        assert_eq!(rig.ids().await, expected, "marks {written:04b}");
    }
}

#[tokio::test]
async fn rebuild_handles_multi_level_merges() {
    let mut rig = Fixture::new(4).await;
    for _ in 0..2 {
        let some: Vec<_> = rig.blocks().await.into_iter().filter(|b| b.level == 0).collect();
        rig.merge(&some[..2], 2).await;
    }
    // A compactor crashes between upload and commit.
    let mut orphan = meta(new_id(rig.clock.now_ms()), cut(0, 0, 0));
    (orphan.level, orphan.sources) = (2, rig.ids().await);
    upload(&rig.bucket, &orphan).await;
    let before = rig.ids().await;
    rig.rebuild().await;
    assert_eq!(rig.ids().await, before);
    rig.merge(&rig.blocks().await, 1).await;
    let before = rig.ids().await;
    assert_eq!(before.len(), 1);
    rig.rebuild().await;
    assert_eq!(rig.ids().await, before);
}

/// A block's `data_version` is the catalog version that added its newest data. A rollup includes
/// the blocks whose `data_version` is at most the version that the rollup was built from.
#[tokio::test]
async fn data_version_tracks_the_newest_data_in_a_block() {
    let mut rig = Fixture::new(3).await;
    let data_version =
        async |rig: &Fixture| rig.blocks().await.iter().map(|b| b.data_version).collect::<Vec<_>>();
    assert_eq!(data_version(&rig).await, [1, 2, 3]);
    rig.merge(&rig.blocks().await[..2], 2).await;
    assert_eq!(data_version(&rig).await, [3, 2, 2]);
    // A rebuild overestimates `data_version`: it uses the new version for the shipped block, and
    // the merge's version for the merged blocks.
    rig.rebuild().await;
    let data_version = data_version(&rig).await;
    assert!(data_version[0] > 4 && data_version[1..] == [4, 4], "{data_version:?}");
}

#[tokio::test]
async fn quarantined_block_stays_listed_with_its_reason() {
    let mut rig = Fixture::new(2).await;
    let [bad, good] = <[BlockEntry; 2]>::try_from(rig.blocks().await).unwrap();
    let set = rig.catalog.quarantine(&tenant(), &bad, "disk error").await.unwrap();
    assert_eq!(set, CommitOutcome::Applied { version: 3 });
    let again = rig.catalog.quarantine(&tenant(), &bad, "another disk error").await.unwrap();
    assert_eq!(again, CommitOutcome::AlreadyApplied { version: 3 });
    let expected = [Some("disk error".to_owned()), None];
    let reasons = async |rig: &Fixture| {
        let blocks = rig.blocks().await;
        blocks.into_iter().map(|b| b.quarantine_reason).collect::<Vec<_>>()
    };
    assert_eq!(reasons(&rig).await, expected);
    // A rebuild lists the block even if its files are missing.
    for file in ["block.json", "series.parquet"] {
        rig.bucket.delete(&paths::block_file(&tenant(), bad.id, file)).await.unwrap();
    }
    rig.rebuild().await;
    assert_eq!(rig.ids().await, [bad.id, good.id]);
    assert!(reasons(&rig).await[0].is_some());

    // Retention removes the quarantined block like any other block, together with its quarantine
    // note.
    let change = Change::remove(Cause::Retention, [&bad]);
    rig.catalog.commit(&tenant(), change).await.unwrap();
    rig.collect().await;
    assert_eq!(rig.files(bad.id, "").await, []);
    rig.rebuild().await;
    assert_eq!(rig.ids().await, [good.id]);
}

/// If two compactors roll up the same day concurrently, only one commit succeeds.
#[tokio::test]
async fn rollups_of_one_resolution_never_overlap() {
    let rig = Fixture::new(1).await;
    let roll_up = async |resolution: i64, old: &[BlockEntry]| {
        let mut one = meta(new_id(rig.clock.now_ms()), cut(0, 0, 0));
        (one.level, one.resolution) = (1, resolution);
        let made = vec![upload(&rig.bucket, &one).await];
        rig.catalog.commit(&tenant(), Change::replace(Cause::Rollup, made, old)).await
    };
    let made = roll_up(300_000, &[]).await.unwrap();
    let error = roll_up(300_000, &[]).await.unwrap_err();
    assert!(matches!(error, CatalogError::Overlap { .. }), "{error}");
    assert_eq!(rig.catalog.refresh(&tenant()).await.unwrap().version(), made.version());
    roll_up(3_600_000, &[]).await.unwrap();
    let old: Vec<_> = rig.blocks().await.into_iter().filter(|b| b.resolution == 300_000).collect();
    roll_up(300_000, &old).await.unwrap();
    assert_eq!(rig.ids().await.len(), 3);
}

#[tokio::test]
async fn overlapping_rollups_in_one_batch_are_not_both_committed() {
    let (fixture, tenant) = (Fixture::new(1).await, tenant());
    let mut commits = Vec::new();
    for _ in 0..2 {
        let mut rollup = meta(new_id(fixture.clock.now_ms()), cut(0, 0, 0));
        (rollup.level, rollup.resolution) = (1, 300_000);
        let added = vec![upload(&fixture.bucket, &rollup).await];
        commits.push(fixture.catalog.commit(&tenant, Change::replace(Cause::Rollup, added, [])));
    }
    let results = futures::future::join_all(commits).await;
    let rejected = results.iter().filter(|r| matches!(r, Err(CatalogError::Overlap { .. })));
    assert_eq!(rejected.count(), 1, "{results:?}");
    assert_eq!(fixture.ids().await.len(), 2);
}

#[tokio::test]
async fn change_based_on_an_older_version_is_rejected() {
    let fixture = Fixture::new(1).await;
    let blocks = fixture.blocks().await;
    let remove = |version| Change::remove(Cause::Import, &blocks).based_on(version);
    let version = fixture.ship(1).await.version();
    let result = fixture.catalog.commit(&tenant(), remove(version - 1)).await;
    assert!(matches!(result, Err(CatalogError::Changed { .. })), "{result:?}");
    fixture.catalog.commit(&tenant(), remove(version)).await.unwrap();
    assert_eq!(fixture.ids().await.len(), 1);
}
