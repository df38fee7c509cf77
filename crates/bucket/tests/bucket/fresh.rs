//! Tests for *fresh entries*. A block entry is normally stored in a *leaf*, the object that lists
//! the blocks of one window. After a commit conflict, the entry is stored directly in the manifest
//! instead, and is called fresh. Readers, later commits, garbage collection and rebuilds must treat
//! both kinds of entry alike.

use std::sync::Arc;
use std::time::Duration;

use object_store::memory::InMemory;
use ulid::Ulid;
use varve_block::{BlockSpec, BlockWriter, LabelFilter};
use varve_bucket::catalog::rebuild::rebuild_catalog;
use varve_bucket::catalog::{Cause, gc};
use varve_bucket::{Bucket, Catalog, Change, CommitOutcome, paths};
use varve_model::{FloatSamples, Labels, TimeRange, WINDOW_MS};
use varve_runtime::ManualClock;
use varve_testkit::FaultyStore;

use crate::common::{
    HOUR_MS, START_MS, catalog, clock, cut, listed, new_id, over, shipment, tenant,
};

struct Fixture {
    store: FaultyStore,
    bucket: Bucket,
    clock: Arc<ManualClock>,
    catalog: Catalog,
    /// The IDs of two blocks. The first was added in version 1 and is in a leaf. The second was
    /// added in version 2 and is a fresh entry.
    ids: [Ulid; 2],
}

/// Creates a catalog whose version 2 was committed after a conflict, so its block is a fresh entry.
async fn rig() -> Fixture {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let (bucket, clock) = (over(Arc::new(store.clone())), clock());
    let (first, late) = (catalog(&bucket, &clock), catalog(&bucket, &clock));
    late.newest(&tenant()).await.unwrap();
    let changes = [
        shipment(&bucket, &clock, cut(1, 0, 0)).await,
        shipment(&bucket, &clock, cut(2, 0, 0)).await,
    ];
    let ids = [changes[0].add[0].id, changes[1].add[0].id];
    let [one, two] = changes;
    assert_eq!(first.commit(&tenant(), one).await.unwrap(), CommitOutcome::Applied { version: 1 });
    assert_eq!(late.commit(&tenant(), two).await.unwrap(), CommitOutcome::Applied { version: 2 });
    let catalog = catalog(&bucket, &clock);
    let rig = Fixture { store, bucket, clock, catalog, ids };
    assert_eq!(rig.fresh().await, [ids[1]]);
    rig
}

impl Fixture {
    /// Returns the IDs of the fresh blocks in the newest version.
    async fn fresh(&self) -> Vec<Ulid> {
        let newest = self.catalog.refresh(&tenant()).await.unwrap();
        newest.fresh(TimeRange::ALL).map(|b| b.id).collect()
    }

    async fn ship(&self, partition: u32, window: i64) -> (Ulid, CommitOutcome) {
        let change = shipment(&self.bucket, &self.clock, cut(partition, window, 0)).await;
        let id = change.add[0].id;
        (id, self.catalog.commit(&tenant(), change).await.unwrap())
    }

    /// Returns the file names in a block's directory.
    async fn files(&self, id: Ulid) -> Vec<String> {
        let files = self.bucket.list(&paths::block(&tenant(), id)).await;
        files.unwrap().iter().map(|o| o.path.file_name().to_owned()).collect()
    }

    /// Commits and runs garbage collection until `version` is collected. Returns the newest
    /// version.
    async fn collect_through(&self, version: u64) -> u64 {
        let mut newest = 0;
        while self.catalog.floor(&tenant()).await.unwrap().version < version {
            newest = self.ship(100 + newest as u32, 0).await.1.version();
            self.collect().await;
        }
        // Garbage collection may have created an empty version of its own.
        self.catalog.refresh(&tenant()).await.unwrap().version().max(newest)
    }

    async fn collect(&self) -> gc::GcReport {
        self.clock.advance(Duration::from_millis(2 * HOUR_MS as u64));
        gc::collect(&self.catalog, &tenant()).await.unwrap()
    }

    async fn remove(&self, by: &Catalog, id: Ulid) -> varve_bucket::catalog::Result<CommitOutcome> {
        let newest = self.catalog.refresh(&tenant()).await.unwrap();
        let all = newest.all_blocks().await.unwrap();
        let change = Change::remove(Cause::Retention, all.iter().filter(|b| b.id == id));
        by.commit(&tenant(), change).await
    }
}

#[tokio::test]
async fn readers_see_fresh_entries_like_leaf_entries() {
    let rig = rig().await;
    let newest = rig.catalog.refresh(&tenant()).await.unwrap();
    assert_eq!(newest.block_count(), 2);
    assert_eq!(listed(&rig.bucket, &rig.clock).await, rig.ids);
    assert!(newest.has_cut(cut(2, 0, 0)).await.unwrap());
    assert!(!newest.has_cut(cut(3, 0, 0)).await.unwrap());
    let end = cut(0, 0, 0).window_end;
    let ids = async |range| {
        let blocks = newest.blocks(range).await.unwrap();
        blocks.iter().map(|b| b.id).collect::<Vec<_>>()
    };
    assert_eq!(ids(TimeRange::window(end)).await, rig.ids, "blocks are sorted by ID");
    assert_eq!(ids(TimeRange::window(end + WINDOW_MS)).await, []);
    let leaves = rig.bucket.list_dir(&paths::leaves(&tenant())).await.unwrap();
    assert_eq!(leaves.objects.len(), 2, "one leaf from version 1 and one from the lost race");
}

#[tokio::test]
async fn cut_stored_as_a_fresh_entry_is_committed_only_once() {
    let rig = rig().await;
    let (_, again) = rig.ship(2, 0).await;
    assert_eq!(again, CommitOutcome::AlreadyApplied { version: 2 });
}

#[tokio::test]
async fn uncontended_commit_moves_fresh_entries_into_leaves() {
    // Commit to the same window, and to a different one.
    for window in [0, 1] {
        let rig = rig().await;
        let (id, committed) = rig.ship(3, window).await;
        assert_eq!(committed, CommitOutcome::Applied { version: 3 });
        assert_eq!(rig.fresh().await, []);
        assert_eq!(listed(&rig.bucket, &rig.clock).await, [&rig.ids[..], &[id]].concat());
    }
}

/// After a commit conflict, the process's next commit stores its blocks as fresh entries from the
/// first attempt.
#[tokio::test]
async fn commit_after_a_conflict_uses_fresh_entries() {
    let rig = rig().await;
    let racer = catalog(&rig.bucket, &rig.clock);
    racer.newest(&tenant()).await.unwrap();
    rig.ship(3, 0).await;
    for (partition, fresh) in [(4, 1), (5, 2), (6, 0)] {
        let change = shipment(&rig.bucket, &rig.clock, cut(partition, 0, 0)).await;
        racer.commit(&tenant(), change).await.unwrap();
        assert_eq!(rig.fresh().await.len(), fresh, "partition {partition}");
    }
}

/// Changes that are queued while a committer backs off join its batch.
#[tokio::test]
async fn changes_queued_during_backoff_join_the_batch() {
    let rig = rig().await;
    let racer = catalog(&rig.bucket, &rig.clock);
    racer.newest(&tenant()).await.unwrap();
    rig.ship(3, 0).await;
    // Block the committer's poll for the versions that it missed.
    let mut gate = rig.store.hold_call("00000000000000000004.json");
    let ready = |partition| shipment(&rig.bucket, &rig.clock, cut(partition, 0, 0));
    let commit = |change| {
        let racer = racer.clone();
        tokio::spawn(async move { racer.commit(&tenant(), change).await })
    };
    let first = commit(ready(4).await);
    gate.arrived().await;
    let change = ready(5).await;
    rig.store.take_counts();
    let second = commit(change);
    // Wait until the second commit has checked its block's three files and is queued.
    let mut heads = 0;
    while heads < 3 {
        tokio::task::yield_now().await;
        heads += rig.store.take_counts().get("head").copied().unwrap_or(0);
    }
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    gate.open();
    for commit in [first, second] {
        assert_eq!(commit.await.unwrap().unwrap(), CommitOutcome::Applied { version: 4 });
    }
}

/// Fresh entries can only add blocks. Removing a block always rewrites the window's leaf, even
/// right after a commit conflict.
#[tokio::test]
async fn removal_after_a_conflict_rewrites_the_leaf() {
    // Remove a block that is in a leaf, and one that is fresh.
    for nth in [0, 1] {
        let rig = rig().await;
        let racer = catalog(&rig.bucket, &rig.clock);
        racer.newest(&tenant()).await.unwrap();
        let (id, _) = rig.ship(3, 1).await;
        let change = shipment(&rig.bucket, &rig.clock, cut(4, 1, 0)).await;
        let raced = change.add[0].id;
        assert_eq!(
            racer.commit(&tenant(), change).await.unwrap(),
            CommitOutcome::Applied { version: 4 }
        );
        assert_eq!(rig.fresh().await, [raced]);
        let gone = [rig.ids[nth], raced][nth];
        let removed = rig.remove(&racer, gone).await.unwrap();
        assert_eq!(removed, CommitOutcome::Applied { version: 5 });
        let mut left = [rig.ids[0], rig.ids[1], id, raced].to_vec();
        left.retain(|id| *id != gone);
        assert_eq!(listed(&rig.bucket, &rig.clock).await, left, "without {gone}");
    }
}

#[tokio::test]
async fn too_many_fresh_entries_are_written_as_leaves() {
    for (shipments, fresh) in [(500, 500), (512, 512), (513, 0)] {
        let rig = rig().await;
        let late = catalog(&rig.bucket, &rig.clock);
        late.newest(&tenant()).await.unwrap();
        rig.ship(3, 0).await;
        let mut commits = Vec::new();
        for partition in 0..shipments {
            let change = shipment(&rig.bucket, &rig.clock, cut(partition, 7, 0)).await;
            let late = late.clone();
            commits.push(tokio::spawn(async move { late.commit(&tenant(), change).await }));
        }
        for commit in commits {
            assert_eq!(commit.await.unwrap().unwrap(), CommitOutcome::Applied { version: 4 });
        }
        assert_eq!(rig.fresh().await.len(), fresh);
        assert_eq!(listed(&rig.bucket, &rig.clock).await.len(), 3 + shipments as usize);
    }
}

#[tokio::test]
async fn gc_deletes_fresh_blocks_only_after_removal() {
    let rig = rig().await;
    for _ in 0..20 {
        rig.collect().await;
    }
    assert!(
        rig.files(rig.ids[1]).await.contains(&"block.json".to_owned()),
        "the live block is kept"
    );
    assert_eq!(rig.fresh().await, [rig.ids[1]], "the entry stays fresh without new commits");
    rig.remove(&rig.catalog, rig.ids[1]).await.unwrap();
    assert_eq!(
        (rig.fresh().await, listed(&rig.bucket, &rig.clock).await),
        (vec![], vec![rig.ids[0]])
    );
    let replaced: Vec<_> = [rig.collect().await, rig.collect().await, rig.collect().await]
        .into_iter()
        .flat_map(|report| report.replaced)
        .collect();
    assert_eq!(replaced, [rig.ids[1]]);
    assert_eq!(rig.files(rig.ids[1]).await, Vec::<String>::new());
    let (_, again) = rig.ship(2, 0).await;
    assert!(
        matches!(again, CommitOutcome::AlreadyApplied { .. }),
        "the cut is still recorded: {again:?}"
    );
}

/// A committer removes a block and crashes before it records the removal in the block's directory
/// (the `removed` mark). Garbage collection must write that mark before it deletes anything, so
/// that a catalog rebuild never brings the block back.
#[tokio::test]
async fn gc_writes_missing_removal_mark_before_deleting() {
    let rig = rig().await;
    let mut gate = rig.store.hold("removed-");
    {
        let (bucket, clock, id) = (rig.bucket.clone(), rig.clock.clone(), rig.ids[1]);
        let all = rig.catalog.refresh(&tenant()).await.unwrap().all_blocks().await.unwrap();
        let dying = catalog(&bucket, &clock);
        let change = Change::remove(Cause::Retention, all.iter().filter(|b| b.id == id));
        tokio::spawn(async move { dying.commit(&tenant(), change).await });
    }
    gate.arrived().await;
    rig.ship(3, 0).await;
    rig.store.take_log();
    assert_eq!(rig.collect().await.replaced, [rig.ids[1]]);
    let log = rig.store.take_log();
    let position = |part: &str| {
        let call = |c: &String| c.contains(&rig.ids[1].to_string()) && c.contains(part);
        log.iter().position(call).unwrap_or_else(|| panic!("no {part}: {log:?}"))
    };
    let marked = position("removed-00000000000000000003");
    assert!(
        marked < position("delete"),
        "the mark is written before the block is deleted: {log:?}"
    );
}

#[tokio::test]
async fn rebuild_restores_fresh_blocks() {
    let rig = rig().await;
    let all: Vec<_> = rig.bucket.list(&paths::catalog(&tenant())).await.unwrap();
    for object in all {
        rig.bucket.delete(&object.path).await.unwrap();
    }
    let rebuilt = rebuild_catalog(&rig.catalog, &tenant()).await.unwrap();
    assert_eq!(rebuilt.blocks, 2);
    assert_eq!(listed(&rig.bucket, &rig.clock).await, rig.ids);
    let fresh = catalog(&rig.bucket, &rig.clock);
    let change = shipment(&rig.bucket, &rig.clock, cut(2, 0, 0)).await;
    let again = fresh.commit(&tenant(), change).await.unwrap();
    assert_eq!(again, CommitOutcome::AlreadyApplied { version: rebuilt.version });
}

/// A block is listed only in manifests (never in a leaf), and is then removed and garbage
/// collected. Another partition leader had uploaded a duplicate of the block and crashed before
/// committing it. A catalog rebuild must not list the duplicate.
#[tokio::test]
async fn rebuild_skips_blocks_of_collected_cuts() {
    let rig = rig().await;
    rig.remove(&rig.catalog, rig.ids[1]).await.unwrap();
    while !rig.files(rig.ids[1]).await.is_empty() {
        rig.collect().await;
    }
    let other = shipment(&rig.bucket, &rig.clock, cut(2, 0, 0)).await.add[0].id;
    let all: Vec<_> = rig.bucket.list(&paths::catalog(&tenant())).await.unwrap();
    for object in all {
        rig.bucket.delete(&object.path).await.unwrap();
    }
    rebuild_catalog(&rig.catalog, &tenant()).await.unwrap();
    assert!(!rig.files(other).await.is_empty(), "the uncommitted block is in the bucket");
    assert_eq!(listed(&rig.bucket, &rig.clock).await, [rig.ids[0]]);
}

/// A process caches a version with fresh entries, and that version's leaf is then garbage
/// collected. The process's next commit needs the deleted leaf to merge the fresh entries, so it
/// must first refresh its cached version.
#[tokio::test]
async fn commit_refreshes_when_cached_version_was_collected() {
    let rig = rig().await;
    let idle = catalog(&rig.bucket, &rig.clock);
    assert_eq!(idle.newest(&tenant()).await.unwrap().version(), 2);
    let newest = rig.collect_through(2).await;
    let change = shipment(&rig.bucket, &rig.clock, cut(1000, 9, 0)).await;
    let committed = idle.commit(&tenant(), change).await.unwrap();
    assert_eq!(committed, CommitOutcome::Applied { version: newest + 1 });
}

/// Two committers stall until the version number that both want has been garbage collected. One of
/// them then creates a manifest with that number and crashes. The other finds this invalid
/// manifest, and must neither build on it nor return it to readers as the newest version.
#[tokio::test]
async fn conflict_with_a_void_manifest_rereads_the_gc_floor() {
    let rig = rig().await;
    rig.ship(3, 0).await;
    let stalled = catalog(&rig.bucket, &rig.clock);
    assert_eq!(stalled.newest(&tenant()).await.unwrap().version(), 3);
    rig.ship(4, 0).await;
    let fourth = paths::manifest(&tenant(), 4);
    let void = rig.bucket.get(&fourth, 1 << 20).await.unwrap();
    let newest = rig.collect_through(5).await;
    rig.bucket.put(&fourth, void).await.unwrap();

    // Use a separate window, so that the commit needs no deleted leaf.
    let change = shipment(&rig.bucket, &rig.clock, cut(1000, 9, 0)).await;
    let mut gate = rig.store.hold("00000000000000000005.json");
    let late = stalled.clone();
    let commit = tokio::spawn(async move { late.commit(&tenant(), change).await });
    tokio::select! {
        () = gate.arrived() => {}
        done = commit => assert_eq!(done.unwrap().unwrap(), CommitOutcome::Applied { version: newest + 1 }),
    }
    let seen = stalled.newest(&tenant()).await.unwrap().version();
    assert!(seen >= newest, "got version {seen} as the newest, but {newest} exists");
}

/// Returns the filter of a block with 30,000 label values, which takes 60 KB.
fn large_filter() -> Option<LabelFilter> {
    let dir = tempfile::tempdir().unwrap();
    let spec = BlockSpec::new(new_id(START_MS), tenant(), TimeRange::window(START_MS));
    let mut writer = BlockWriter::create(dir.path(), spec).unwrap();
    for series in 0..3000 {
        let value = format!("{series:04}");
        let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
        let labels = Labels::from_pairs(names.map(|name| (name, value.as_str()))).unwrap();
        let mut floats = FloatSamples::default();
        floats.push(START_MS, 1.0, 0);
        writer.push(&labels, floats, Default::default(), &[]).unwrap();
    }
    writer.finish().unwrap().entry.filter
}

#[tokio::test]
async fn large_filters_do_not_accumulate_in_the_manifest() {
    let (rig, filter) = (rig().await, large_filter());
    let (mut most, committers) = (0, [rig.catalog.clone(), catalog(&rig.bucket, &rig.clock)]);
    committers[1].newest(&tenant()).await.unwrap();
    rig.ship(3, 0).await;
    // The committers take turns, so each commit conflicts with the previous one.
    for (window, committer) in (1..=24).zip(committers.iter().cycle().skip(1)) {
        let mut change = shipment(&rig.bucket, &rig.clock, cut(1, window, 0)).await;
        change.add[0].filter.clone_from(&filter);
        let version = committer.commit(&tenant(), change).await.unwrap().version();
        let snapshot = committer.at(&tenant(), version).await.unwrap();
        most = most.max(snapshot.fresh(TimeRange::ALL).filter(|b| b.filter.is_some()).count());
    }
    assert_eq!(most, 17);
    assert_eq!(listed(&rig.bucket, &rig.clock).await.len(), 27);
}
