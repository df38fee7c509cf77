//! Tests that a catalog rebuilt from its blocks equals the lost catalog.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use proptest::prelude::*;
use varve_block::{BLOCK_JSON, BlockEntry, BlockMeta};
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_bucket::catalog::{CatalogError, Cause, gc};
use varve_bucket::{Bucket, Catalog, Change, CommitOutcome, CutKey, paths};
use varve_runtime::Clock;

use crate::common::world::{SKEW_MS, Step, World, step};
use crate::common::{HOUR_MS, catalog, clock, cut, meta, new_id, over, shipment, tenant, upload};

/// Returns all listed blocks with `data_version` cleared, because a rebuild only knows an upper
/// bound for it.
async fn all_blocks(catalog: &Catalog) -> Vec<BlockEntry> {
    let all = catalog.refresh(&tenant()).await.unwrap().all_blocks().await.unwrap();
    all.into_iter().map(|block| BlockEntry { data_version: 0, ..block }).collect()
}

/// A predicate that selects the catalog objects to delete, to simulate their loss.
type Loss = fn(&str) -> bool;

async fn lose(bucket: &Bucket, is_lost: impl Fn(&str) -> bool) {
    let dir = paths::catalog(&tenant());
    let all: Vec<_> = bucket.list(&dir).await.unwrap();
    for object in all.into_iter().filter(|o| is_lost(o.path.as_str())) {
        bucket.delete(&object.path).await.unwrap();
    }
}

#[tokio::test]
async fn rebuild_restores_the_expiry_time_of_raw_samples() {
    let (bucket, clock) = (over(Arc::new(InMemory::new())), clock());
    let before = catalog(&bucket, &clock);
    for number in 0..3 {
        let change = shipment(&bucket, &clock, cut(0, number, 0)).await;
        before.commit(&tenant(), change).await.unwrap();
    }
    let blocks = all_blocks(&before).await;
    // The horizon never decreases.
    for (horizon, blocks) in [(30, &blocks[..1]), (70, &blocks[1..2]), (50, &[])] {
        before.commit(&tenant(), Change::expire_raw(horizon, blocks)).await.unwrap();
    }
    assert_eq!(before.refresh(&tenant()).await.unwrap().raw_horizon(), 70);
    lose(&bucket, |_| true).await;
    let after = catalog(&bucket, &clock);
    assert_eq!(rebuild_catalog(&after, &tenant()).await.unwrap().blocks, 1);
    assert_eq!(after.refresh(&tenant()).await.unwrap().raw_horizon(), 70);
}

#[tokio::test]
async fn block_of_an_unsupported_version_is_neither_skipped_nor_collected() {
    for version in [3, 5] {
        let (bucket, clock) = (over(Arc::new(InMemory::new())), clock());
        let catalog = catalog(&bucket, &clock);
        catalog.commit(&tenant(), shipment(&bucket, &clock, cut(0, 0, 0)).await).await.unwrap();
        let block = BlockMeta { version, level: 1, ..meta(new_id(clock.now_ms()), cut(0, 1, 0)) };
        upload(&bucket, &block).await;
        clock.advance(2 * catalog.config().orphan_min_age.0);
        let path = paths::block_file(&tenant(), block.id, BLOCK_JSON);
        for error in [
            rebuild_catalog(&catalog, &tenant()).await.unwrap_err(),
            gc::collect(&catalog, &tenant()).await.unwrap_err(),
        ] {
            assert!(error.to_string().contains(&format!("{path}: format {version}")), "{error}");
        }
        bucket.head(&path).await.unwrap();
    }
}

const LOSSES: [(&str, Loss); 5] = [
    ("nothing", |_| false),
    ("everything", |_| true),
    ("leaves", |p| p.contains("/leaf/")),
    ("manifests", |p| p.ends_with(".json") && !p.contains("/leaf/") && !p.contains("hint")),
    ("all but the floor", |p| !p.contains("/floor/")),
];

#[tokio::test]
async fn rebuilt_catalog_equals_lost_catalog() {
    for (name, loss) in LOSSES {
        let bucket = over(Arc::new(InMemory::new()));
        let clock = clock();
        let before = catalog(&bucket, &clock);
        for number in 0..12 {
            let key = cut(number % 3, i64::from(number) / 4, u64::from(number));
            let change = shipment(&bucket, &clock, key).await;
            before.commit(&tenant(), change).await.unwrap();
        }
        clock.advance(Duration::from_millis(2 * HOUR_MS as u64));
        assert_eq!(gc::collect(&before, &tenant()).await.unwrap().floor, 10);
        // Merge two blocks. The sources stay in the bucket for the grace period.
        let blocks = all_blocks(&before).await;
        let mut merged = meta(new_id(clock.now_ms()), cut(0, 0, 0));
        merged.level = 1;
        merged.sources = vec![blocks[10].id, blocks[11].id];
        let merged = upload(&bucket, &merged).await;
        let change = Change::replace(Cause::Merge, vec![merged], &blocks[10..]);
        before.commit(&tenant(), change).await.unwrap();
        // Add an incomplete block and a directory that is not a block.
        let half = meta(new_id(clock.now_ms()), cut(8, 8, 0));
        let half = upload(&bucket, &half).await;
        let gone = paths::block_file(&tenant(), half.id, "series.parquet");
        bucket.delete(&gone).await.unwrap();
        let stray = paths::blocks(&tenant()).join("stray").join("x");
        bucket.put(&stray, "x".into()).await.unwrap();

        let original = all_blocks(&before).await;
        let version = before.refresh(&tenant()).await.unwrap().version();
        lose(&bucket, loss).await;
        let after = catalog(&bucket, &clock);
        let rebuilt = rebuild_catalog(&after, &tenant()).await.unwrap();
        assert_eq!(rebuilt.blocks, 11, "{name}");

        assert_eq!(rebuilt.replaced.len(), 2, "{name}");
        let mut skipped = rebuilt.skipped.clone();
        skipped.sort();
        assert_eq!(skipped.len(), 2, "{name}: {skipped:?}");
        assert!(skipped[0].1.contains("series.parquet is missing"), "{name}: {skipped:?}");
        assert_eq!(skipped[1].0, "stray", "{name}");
        if name != "everything" && name != "all but the floor" {
            assert_eq!(rebuilt.version, version + 1, "{name}");
        }
        assert_eq!(all_blocks(&after).await, original, "{name}");
        // The rebuilt catalog is usable: it detects committed cuts and accepts new ones.
        let again = shipment(&bucket, &clock, cut(0, 0, 0)).await;
        let committed = after.commit(&tenant(), again).await.unwrap();
        assert!(matches!(committed, CommitOutcome::AlreadyApplied { .. }), "{name}: {committed:?}");
        let next = shipment(&bucket, &clock, cut(0, 0, 77)).await;
        let committed = catalog(&bucket, &clock).commit(&tenant(), next).await.unwrap();
        assert_eq!(committed, CommitOutcome::Applied { version: rebuilt.version + 1 }, "{name}");
    }
}

/// A copy has the first compacted block of a window and the newest manifest, but nothing in between.
#[tokio::test]
async fn unreadable_leaf_is_reported_despite_an_outdated_block() {
    let store = Arc::new(InMemory::new());
    let (bucket, clock) = (over(store.clone()), clock());
    let original = catalog(&bucket, &clock);
    let mut copy = None;
    for number in 0..2 {
        let change = shipment(&bucket, &clock, cut(0, 0, number)).await;
        original.commit(&tenant(), change).await.unwrap();
        let blocks = all_blocks(&original).await;
        let sources =
            blocks.iter().flat_map(|b| b.sources.iter().chain([&b.id])).copied().collect();
        let merged = BlockMeta { level: 1, sources, ..meta(new_id(clock.now_ms()), cut(0, 0, 0)) };
        let change = Change::replace(Cause::Merge, vec![upload(&bucket, &merged).await], &blocks);
        original.commit(&tenant(), change).await.unwrap();
        copy.get_or_insert_with(|| over(Arc::new(store.fork())));
    }
    let (copy, version) = (copy.unwrap(), original.refresh(&tenant()).await.unwrap().version());
    lose(&copy, |_| true).await;
    let manifest = paths::manifest(&tenant(), version);
    copy.put(&manifest, bucket.get(&manifest, 1 << 20).await.unwrap()).await.unwrap();

    let rebuilt = rebuild_catalog(&catalog(&copy, &clock), &tenant()).await.unwrap();
    assert_eq!(rebuilt.missing, all_blocks(&original).await[0].range.into());
}

/// A copy has one of the two blocks into which a compaction has divided their source, and no marks.
#[tokio::test]
async fn second_rebuild_keeps_the_source_of_an_incomplete_compaction() {
    let (bucket, clock) = (over(Arc::new(InMemory::new())), clock());
    let original = catalog(&bucket, &clock);
    original.commit(&tenant(), shipment(&bucket, &clock, cut(0, 0, 0)).await).await.unwrap();
    let (source, mut shards) = (all_blocks(&original).await, Vec::new());
    for (min_hash, max_hash) in [(0, u64::MAX / 2), (u64::MAX / 2 + 1, u64::MAX)] {
        let (sources, base) = (vec![source[0].id], meta(new_id(clock.now_ms()), cut(0, 0, 0)));
        let shard = BlockMeta { level: 1, sources, min_hash, max_hash, ..base };
        shards.push(upload(&bucket, &shard).await);
    }
    let absent = shards[1].id.to_string();
    original.commit(&tenant(), Change::replace(Cause::Merge, shards, &source)).await.unwrap();
    for object in bucket.list(&paths::blocks(&tenant())).await.unwrap() {
        if [&absent, "/listed-", "/removed-"].iter().any(|part| object.path.as_str().contains(part))
        {
            bucket.delete(&object.path).await.unwrap();
        }
    }
    for rebuild in 1..=2 {
        let copy = catalog(&bucket, &clock);
        assert!(rebuild_catalog(&copy, &tenant()).await.unwrap().missing.is_empty());
        assert!(all_blocks(&copy).await.contains(&source[0]), "rebuild {rebuild}");
    }
}

/// Neither a commit nor garbage collection mistakes a lost catalog for a new tenant.
#[tokio::test]
async fn lost_catalog_rejects_commits_until_recovered() {
    for shipped in [1, 5] {
        let (bucket, clock) = (over(Arc::new(InMemory::new())), clock());
        let before = catalog(&bucket, &clock);
        for number in 0..shipped {
            let change = shipment(&bucket, &clock, cut(0, number, 0)).await;
            before.commit(&tenant(), change).await.unwrap();
        }
        let last = before.refresh(&tenant()).await.unwrap().version();
        lose(&bucket, |_| true).await;
        let after = catalog(&bucket, &clock);
        let change = shipment(&bucket, &clock, cut(0, 77, 0)).await;
        let refused = after.commit(&tenant(), change.clone()).await.unwrap_err();
        assert!(matches!(refused, CatalogError::Lost { .. }), "{refused}");
        assert!(gc::collect(&after, &tenant()).await.is_err());
        after.recover(&tenant()).await.unwrap();
        after.commit(&tenant(), change).await.unwrap();
        for _ in 0..3 {
            clock.advance(Duration::from_millis(48 * HOUR_MS as u64));
            gc::collect(&after, &tenant()).await.unwrap();
        }
        let blocks = all_blocks(&after).await;
        assert_eq!(blocks.len() as i64, shipped + 1);
        for block in blocks {
            let json = paths::block_file(&tenant(), block.id, "block.json");
            bucket.get(&json, 1 << 20).await.expect("the block's files still exist");
        }
        let version = after.refresh(&tenant()).await.unwrap().version();
        assert!(version > last, "the new version must exceed {last}, which heads have seen");
    }
}

/// Runs `steps`, crashes all processes, deletes the catalog objects that `loss` selects, and
/// rebuilds the catalog. The rebuilt catalog must hold the same data as before, without duplicates.
/// It may also hold data that was uploaded but not committed, and data whose removal was never
/// acknowledged.
async fn history(steps: &[Step], (name, loss): (&str, Loss)) {
    let mut world = World::new(SKEW_MS);
    for step in steps {
        world.run(*step).await;
    }
    world.end().await;
    world.check().await;
    let before = world.kept.clone();
    let (uncommitted, unacked_removals) = (world.uncommitted(), world.unacked_removals.clone());
    let ambiguous = world.ambiguous.clone();
    let is_known = |cut: &&CutKey| !ambiguous.contains(cut);
    lose(&world.bucket, loss).await;
    let rebuilt = rebuild_catalog(&world.fresh(), &tenant()).await.unwrap();
    world.restart().await;
    assert_eq!(world.live.len() as u64, rebuilt.blocks);
    let after = world.kept.clone();
    let lost: Vec<_> = before.difference(&after).filter(is_known).collect();
    assert!(lost.is_empty(), "{name}: lost {lost:?}, {rebuilt:?}");
    let resurrected = after.difference(&before).filter(is_known);
    let resurrected: Vec<_> = resurrected
        .filter(|cut| !uncommitted.contains(cut) && !unacked_removals.contains(cut))
        .collect();
    assert!(resurrected.is_empty(), "{name}: resurrected {resurrected:?}, {rebuilt:?}");
    // The rebuilt catalog is usable, and garbage collection keeps its blocks.
    for _ in 0..2 {
        for step in
            [Step::Build(0), Step::Ship(1), Step::AdvanceTime(2 * HOUR_MS), Step::Collect(2)]
        {
            world.run(step).await;
            world.check().await;
        }
    }
    world.finish().await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::by_tier(30, 300)))]
    #[test]
    fn rebuild_preserves_data_after_random_histories(
        steps in prop::collection::vec(step(), 1..40),
        loss in 0..LOSSES.len(),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(history(&steps, LOSSES[loss]));
    }
}
