//! Tests each catalog guarantee against the failure that would violate it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::memory::InMemory;
use varve_bucket::catalog::{Cause, Floor, gc};
use varve_bucket::{Bucket, Catalog, CatalogError, Change, CommitOutcome, paths};
use varve_model::{ErrorKind, TimeRange, WINDOW_MS};
use varve_runtime::{Clock, ManualClock};
use varve_testkit::FaultyStore;

use crate::common::{
    HOUR_MS, MINUTE_MS, START_MS, catalog, clock, cut, listed, meta, new_id, over, shipment,
    tenant, upload,
};

struct Fixture {
    store: FaultyStore,
    bucket: Bucket,
    clock: Arc<ManualClock>,
    catalog: Catalog,
}

fn rig() -> Fixture {
    let store = FaultyStore::new(Arc::new(InMemory::new()));
    let bucket = over(Arc::new(store.clone()));
    let clock = clock();
    let catalog = catalog(&bucket, &clock);
    Fixture { store, bucket, clock, catalog }
}

impl Fixture {
    /// Returns a new catalog on the same bucket, which simulates another process.
    fn process(&self) -> Catalog {
        catalog(&self.bucket, &self.clock)
    }

    fn advance(&self, ms: i64) {
        self.clock.advance(Duration::from_millis(ms as u64));
    }

    async fn ship(&self, by: &Catalog, partition: u32, number: u64) -> CommitOutcome {
        let change = shipment(&self.bucket, &self.clock, cut(partition, 0, number)).await;
        by.commit(&tenant(), change).await.unwrap()
    }

    /// Commits and runs garbage collection until catalog version `version` has been collected.
    async fn collect_beyond(&self, by: &Catalog, version: u64) {
        for number in version * 100.. {
            self.ship(by, 1000, number).await;
            self.advance(2 * HOUR_MS);
            let report = gc::collect(by, &tenant()).await.unwrap();
            if report.floor >= version {
                return;
            }
        }
    }
}

#[tokio::test]
async fn unknown_tenant_has_empty_catalog() {
    let rig = rig();
    let newest = rig.catalog.newest(&tenant()).await.unwrap();
    assert_eq!((newest.version(), newest.block_count()), (0, 0));
    assert_eq!(rig.catalog.at(&tenant(), 0).await.unwrap().version(), 0);
    let error = rig.catalog.at(&tenant(), 1).await.unwrap_err();
    assert!(matches!(error, CatalogError::NoSuchVersion { version: 1, .. }), "{error}");
}

#[tokio::test]
async fn refresh_in_steady_state_makes_one_request_and_no_list() {
    let rig = rig();
    for number in 0..5 {
        rig.ship(&rig.catalog, 1, number).await;
    }
    rig.store.take_log();
    rig.catalog.refresh(&tenant()).await.unwrap();
    assert_eq!(rig.store.take_log(), ["get team-a/catalog/00000000000000000006.json"]);
    // Within `max_staleness`, no request is made at all.
    rig.catalog.newest(&tenant()).await.unwrap();
    assert!(rig.store.take_log().is_empty());
    // A new process needs only a few requests, and no LIST.
    let fresh = rig.process();
    assert_eq!(fresh.newest(&tenant()).await.unwrap().version(), 5);
    let log = rig.store.take_log();
    assert!(log.len() <= 6 && !log.iter().any(|l| l.starts_with("list")), "{log:?}");
}

#[tokio::test]
async fn commit_is_immediately_visible_to_other_processes() {
    let rig = rig();
    let reader = rig.process();
    for number in 0..4 {
        let version = rig.ship(&rig.catalog, 1, number).await.version();
        assert_eq!(reader.refresh(&tenant()).await.unwrap().version(), version);
        assert_eq!(reader.at_least(&tenant(), version).await.unwrap().version(), version);
        assert_eq!(rig.process().at(&tenant(), version).await.unwrap().version(), version);
    }
    let error = reader.at_least(&tenant(), 99).await.unwrap_err();
    assert!(matches!(error, CatalogError::NoSuchVersion { version: 99, .. }), "{error}");
}

#[tokio::test]
async fn repeated_commit_of_a_shipped_cut_has_no_effect() {
    let rig = rig();
    let first = rig.ship(&rig.catalog, 3, 0).await;
    assert_eq!(first, CommitOutcome::Applied { version: 1 });
    // A new leader builds the block again with a different ID.
    let other = rig.process();
    assert_eq!(rig.ship(&other, 3, 0).await, CommitOutcome::AlreadyApplied { version: 1 });
    assert_eq!(rig.ship(&other, 3, 1).await, CommitOutcome::Applied { version: 2 });
    // The cut stays recorded after its block has been compacted, and after it has expired.
    let blocks = other.newest(&tenant()).await.unwrap().all_blocks().await.unwrap();
    let mut merged = meta(new_id(rig.clock.now_ms()), cut(0, 0, 0));
    merged.level = 1;
    let merged = upload(&rig.bucket, &merged).await;
    let change = Change::replace(Cause::Merge, vec![merged.clone()], &blocks);
    assert_eq!(
        other.commit(&tenant(), change).await.unwrap(),
        CommitOutcome::Applied { version: 3 }
    );
    assert_eq!(rig.ship(&other, 3, 0).await, CommitOutcome::AlreadyApplied { version: 3 });
    let expire = Change::remove(Cause::Retention, [&merged]);
    assert_eq!(
        other.commit(&tenant(), expire).await.unwrap(),
        CommitOutcome::Applied { version: 4 }
    );
    assert_eq!(rig.ship(&rig.process(), 3, 1).await, CommitOutcome::AlreadyApplied { version: 4 });
    let newest = rig.process().newest(&tenant()).await.unwrap();
    for (key, expected) in
        [(cut(3, 0, 0), true), (cut(3, 0, 1), true), (cut(3, 0, 2), false), (cut(3, 1, 0), false)]
    {
        assert_eq!(newest.has_cut(key).await.unwrap(), expected, "{key:?}");
    }
    assert!(listed(&rig.bucket, &rig.clock).await.is_empty());
}

#[tokio::test]
async fn queued_commits_share_a_version() {
    let rig = rig();
    let mut gate = rig.store.hold("00000000000000000001.json");
    let mut changes = Vec::new();
    for partition in 0..10 {
        changes.push(shipment(&rig.bucket, &rig.clock, cut(partition, 0, 0)).await);
    }
    let commit = |change: Change| {
        let catalog = rig.catalog.clone();
        tokio::spawn(async move { catalog.commit(&tenant(), change).await.unwrap() })
    };
    let mut tasks = vec![commit(changes.remove(0))];
    gate.arrived().await;
    tasks.extend(changes.into_iter().map(commit));
    // Canceling one caller does not affect the other commits.
    tasks.remove(4).abort();
    rig.store.take_log();
    while rig.store.take_log().iter().any(|l| l.starts_with("head")) {
        tokio::task::yield_now().await;
    }
    gate.open();
    let done = futures::future::join_all(tasks).await;
    let mut versions: Vec<u64> = done.into_iter().map(|c| c.unwrap().version()).collect();
    versions.dedup();
    assert_eq!(versions[0], 1);
    assert!(versions.len() <= 3, "{versions:?}");
    assert!(listed(&rig.bucket, &rig.clock).await.len() >= 9);
}

#[tokio::test]
async fn only_one_merge_of_the_same_blocks_succeeds() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    rig.ship(&rig.catalog, 1, 1).await;
    let blocks = rig.catalog.refresh(&tenant()).await.unwrap().all_blocks().await.unwrap();
    let mut merges = Vec::new();
    for _ in 0..2 {
        let entry = upload(&rig.bucket, &meta(new_id(START_MS), cut(0, 0, 0))).await;
        merges.push(Change::replace(Cause::Merge, vec![entry], &blocks));
    }
    let other = rig.process();
    other.newest(&tenant()).await.unwrap();
    rig.catalog.commit(&tenant(), merges[0].clone()).await.unwrap();
    let error = other.commit(&tenant(), merges[1].clone()).await.unwrap_err();
    assert!(matches!(error, CatalogError::BlockGone { version: 3, .. }), "{error}");
    // Repeating the winning change succeeds.
    let again = other.commit(&tenant(), merges[0].clone()).await.unwrap();
    assert_eq!(again, CommitOutcome::AlreadyApplied { version: 3 });
    assert_eq!(listed(&rig.bucket, &rig.clock).await, [merges[0].add[0].id]);
}

#[tokio::test]
async fn invalid_changes_are_rejected() {
    let rig = rig();
    let good = shipment(&rig.bucket, &rig.clock, cut(1, 0, 0)).await;
    let entry = good.add[0].clone();
    let check = async |change: Change, expected: &str| {
        let error = rig.catalog.commit(&tenant(), change).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!error.kind().is_retryable(), "{error}");
    };
    check(Change::ship(cut(1, 0, 0), vec![]), "does not add, remove or quarantine").await;
    check(Change::ship(cut(1, 0, 0), vec![entry.clone(), entry.clone()]), "added twice").await;
    let mut empty = entry.clone();
    empty.range = TimeRange::new(5, 5);
    check(Change::ship(cut(1, 0, 0), vec![empty]), "range").await;
    let swap = Change::replace(Cause::Merge, vec![entry.clone()], [&entry]);
    check(swap, "appears twice").await;
    let mut short = entry.clone();
    short.files.get_mut("series.parquet").unwrap().size = 8;
    check(Change::ship(cut(1, 0, 0), vec![short]), "series.parquet: size is 7 bytes, expected 8")
        .await;
    let json = paths::block_file(&tenant(), entry.id, "block.json");
    rig.bucket.delete(&json).await.unwrap();
    check(good.clone(), "block.json: not found").await;
    rig.advance(12 * HOUR_MS);
    check(good, "ms ago").await;
    assert!(listed(&rig.bucket, &rig.clock).await.is_empty());
}

#[tokio::test]
async fn removal_skips_already_removed_blocks() {
    let rig = rig();
    for window in 0..3 {
        let change = shipment(&rig.bucket, &rig.clock, cut(1, window, 0)).await;
        rig.catalog.commit(&tenant(), change).await.unwrap();
    }
    let snapshot = rig.catalog.newest(&tenant()).await.unwrap();
    let old = snapshot.blocks(TimeRange::new(i64::MIN, START_MS - WINDOW_MS)).await.unwrap();
    assert_eq!(old.len(), 2);
    let expire = Change::remove(Cause::Retention, &old);
    let now = rig.catalog.commit(&tenant(), expire.clone()).await.unwrap();
    assert_eq!(now, CommitOutcome::Applied { version: 4 });
    let again = rig.process().commit(&tenant(), expire).await.unwrap();
    assert_eq!(again, CommitOutcome::AlreadyApplied { version: 4 });
    assert_eq!(listed(&rig.bucket, &rig.clock).await.len(), 1);
    // A reader of the old version still sees all blocks.
    assert_eq!(snapshot.all_blocks().await.unwrap().len(), 3);
}

#[tokio::test]
async fn time_range_selects_blocks_and_leaves() {
    let rig = rig();
    for window in 0..4 {
        let change = shipment(&rig.bucket, &rig.clock, cut(1, window, 0)).await;
        rig.catalog.commit(&tenant(), change).await.unwrap();
    }
    let mut long = meta(new_id(START_MS), cut(2, 0, 0));
    long.range = TimeRange::new(START_MS - 4 * WINDOW_MS, START_MS);
    let long = upload(&rig.bucket, &long).await;
    let change = Change::replace(Cause::Import, vec![long], []);
    rig.catalog.commit(&tenant(), change).await.unwrap();
    let snapshot = rig.process().newest(&tenant()).await.unwrap();
    let check = async |from: i64, to: i64, expected: usize| {
        let range = TimeRange::new(START_MS + from * WINDOW_MS, START_MS + to * WINDOW_MS);
        let blocks = snapshot.blocks(range).await.unwrap();
        assert_eq!(blocks.len(), expected, "{from}..{to}");
        let listed: u64 = snapshot.leaves(range).map(|l| l.blocks).sum();
        assert!(listed >= expected as u64);
    };
    check(-1, 0, 2).await;
    check(-2, -1, 2).await;
    check(-4, 0, 5).await;
    check(-5, -4, 0).await;
    check(0, 10, 0).await;
    assert_eq!(snapshot.all_blocks().await.unwrap().len(), 5);
    // A commit to one window does not change the leaf names of other windows.
    let past = TimeRange::new(START_MS - 3 * WINDOW_MS, START_MS - 2 * WINDOW_MS);
    let names =
        |s: &varve_bucket::Snapshot| s.leaves(past).map(|l| l.name.clone()).collect::<Vec<_>>();
    let before = names(&snapshot);
    let change = shipment(&rig.bucket, &rig.clock, cut(1, 1, 9)).await;
    rig.catalog.commit(&tenant(), change).await.unwrap();
    let after = rig.catalog.newest(&tenant()).await.unwrap();
    assert_eq!(names(&after), before);
}

#[tokio::test]
async fn stale_or_wrong_hint_only_costs_extra_requests() {
    let rig = rig();
    let hint = paths::hint(&tenant());
    let mut old = Bytes::new();
    for number in 0..40 {
        rig.ship(&rig.catalog, 1, number).await;
        if number == 2 {
            old = rig.bucket.get(&hint, 1000).await.unwrap();
        }
    }
    let check = async |content: Option<Bytes>| {
        match content {
            Some(bytes) => rig.bucket.put(&hint, bytes).await.unwrap(),
            None => rig.bucket.delete(&hint).await.unwrap(),
        }
        let newest = rig.process().newest(&tenant()).await.unwrap();
        assert_eq!(newest.version(), 40);
    };
    check(Some(old.clone())).await;
    check(None).await;
    check(Some("{".into())).await;
    check(Some(r#"{"format":1,"version":7000,"floor_sequence":900}"#.into())).await;
    assert_eq!(rig.process().floor(&tenant()).await.unwrap(), Floor::default());
    // If the hint points to a garbage collected version, the reader needs one LIST request.
    rig.advance(2 * HOUR_MS);
    gc::collect(&rig.catalog, &tenant()).await.unwrap();
    let Floor { sequence, version, observed_version, .. } =
        rig.process().floor(&tenant()).await.unwrap();
    assert_eq!((sequence, version, observed_version), (1, 38, 40));
    rig.bucket.put(&hint, old).await.unwrap();
    rig.store.take_log();
    assert_eq!(rig.process().newest(&tenant()).await.unwrap().version(), 40);
    let lists = rig.store.take_log().into_iter().filter(|l| l.starts_with("list")).count();
    assert_eq!(lists, 1);
}

#[tokio::test]
async fn lost_catalog_is_an_error_not_an_empty_catalog() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    rig.bucket.delete(&paths::manifest(&tenant(), 1)).await.unwrap();
    let error = rig.process().newest(&tenant()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}");
}

#[tokio::test]
async fn collected_versions_return_version_gone() {
    let rig = rig();
    let reader = rig.process();
    for number in 0..3 {
        rig.ship(&rig.catalog, 1, number).await;
    }
    let pin = reader.pin(&tenant()).await.unwrap();
    let old = reader.at(&tenant(), 2).await.unwrap();
    rig.advance(14 * MINUTE_MS);
    assert_eq!(pin.snapshot().unwrap().version(), 3);
    rig.advance(2 * MINUTE_MS);
    assert!(pin.snapshot().unwrap_err().is_version_gone());
    // Version 2 was superseded less than the grace period ago, so nothing is deleted.
    let report = gc::collect(&rig.catalog, &tenant()).await.unwrap();
    assert_eq!((report.floor, report.manifests), (0, 0));
    rig.advance(HOUR_MS);
    let report = gc::collect(&rig.catalog, &tenant()).await.unwrap();
    assert_eq!((report.floor, report.manifests, report.leaves), (2, 2, 2));
    assert!(report.replaced.is_empty() && report.orphans.is_empty());
    for version in [1, 2] {
        let error = rig.process().at(&tenant(), version).await.unwrap_err();
        assert!(matches!(error, CatalogError::VersionGone { floor: 2, .. }), "{error}");
        assert_eq!(error.kind(), ErrorKind::Conflict);
    }
    // A snapshot whose leaf was deleted before it was read returns the same error.
    let error = old.all_blocks().await.unwrap_err();
    assert!(error.is_version_gone(), "{error}");
    assert_eq!(rig.process().at(&tenant(), 3).await.unwrap().block_count(), 3);
}

/// A process stalls just before it creates the next catalog version. Meanwhile, other processes
/// create that version and later ones, and garbage collection deletes them. The stalled process can
/// then create the version again, but readers would never see it. The process must detect this and
/// retry its commit.
#[tokio::test]
async fn commit_stalled_during_gc_is_not_lost() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    let stalled = rig.process();
    stalled.newest(&tenant()).await.unwrap();
    let change = shipment(&rig.bucket, &rig.clock, cut(7, 0, 0)).await;
    let id = change.add[0].id;
    let mut gate = rig.store.hold("00000000000000000002.json");
    let task = {
        let stalled = stalled.clone();
        tokio::spawn(async move { stalled.commit(&tenant(), change).await })
    };
    gate.arrived().await;
    rig.collect_beyond(&rig.catalog, 2).await;
    assert!(rig.bucket.head(&paths::manifest(&tenant(), 2)).await.is_err());
    gate.open();
    let committed = task.await.unwrap().unwrap();
    assert!(committed.version() > 2, "{committed:?}");
    assert!(listed(&rig.bucket, &rig.clock).await.contains(&id));
    // The manifest that reused the old version number was deleted, and the stalled process reads
    // the correct version.
    assert!(rig.bucket.head(&paths::manifest(&tenant(), 2)).await.is_err());
    let newest = stalled.refresh(&tenant()).await.unwrap();
    assert_eq!(newest.version(), committed.version());
    // Garbage collection does not treat the block as referenced by a collected version.
    rig.collect_beyond(&rig.catalog, committed.version()).await;
    assert!(listed(&rig.bucket, &rig.clock).await.contains(&id));
    for file in ["block.json", "series.parquet", "samples.parquet"] {
        rig.bucket.head(&paths::block_file(&tenant(), id, file)).await.unwrap();
    }
}

/// A stalled process creates a manifest for a version number that was already garbage collected (a
/// *void* manifest), and will retry its commit. Garbage collection must not delete the block that
/// this manifest references.
#[tokio::test]
async fn gc_keeps_blocks_of_a_commit_that_will_be_retried() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    let stalled = rig.process();
    stalled.newest(&tenant()).await.unwrap();
    let change = shipment(&rig.bucket, &rig.clock, cut(7, 0, 0)).await;
    let id = change.add[0].id;
    let mut put = rig.store.hold("00000000000000000002.json");
    let task = tokio::spawn(async move { stalled.commit(&tenant(), change).await });
    put.arrived().await;
    rig.collect_beyond(&rig.catalog, 2).await;
    // The committer creates the manifest and finds that its version number was already collected.
    // It stalls again before deleting the manifest.
    let mut delete = rig.store.hold("00000000000000000002.json");
    put.open();
    delete.arrived().await;
    rig.collect_beyond(&rig.catalog, 3).await;
    delete.open();
    let committed = task.await.unwrap().unwrap();
    assert!(committed.version() > 3, "{committed:?}");
    for file in ["block.json", "series.parquet", "samples.parquet"] {
        rig.bucket.head(&paths::block_file(&tenant(), id, file)).await.unwrap();
    }
}

/// Returns the decompressed JSON of a manifest. The catalog also accepts manifests as uncompressed
/// JSON.
fn text_of(manifest: &[u8]) -> String {
    String::from_utf8(zstd::bulk::decompress(manifest, 1 << 20).unwrap()).unwrap()
}

/// Readers and committers must ignore a *void* manifest, which a stalled process created after its
/// version number had been garbage collected.
#[tokio::test]
async fn readers_and_committers_ignore_manifests_recreated_after_gc() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    let content = rig.bucket.get(&paths::manifest(&tenant(), 1), 1 << 20).await.unwrap();
    let stalled_processes: Vec<Catalog> = (0..2).map(|_| rig.process()).collect();
    for stalled in &stalled_processes {
        stalled.newest(&tenant()).await.unwrap();
    }
    rig.collect_beyond(&rig.catalog, 3).await;
    // Simulate a committer that crashed after creating its manifest, before it could notice that
    // the version number had been garbage collected.
    let void = text_of(&content);
    let void = void.replace(r#""version":1,"#, r#""version":2,"#);
    assert_ne!(void, text_of(&content));
    rig.bucket.put(&paths::manifest(&tenant(), 2), void.into()).await.unwrap();
    let newest = rig.catalog.refresh(&tenant()).await.unwrap().version();
    assert_eq!(stalled_processes[0].refresh(&tenant()).await.unwrap().version(), newest);
    let error = rig.process().at(&tenant(), 2).await.unwrap_err();
    assert!(error.is_version_gone(), "{error}");
    // Worst case: the hint points to the void manifest.
    let hint = r#"{"format":3,"version":2,"floor_sequence":1}"#;
    rig.bucket.put(&paths::hint(&tenant()), hint.into()).await.unwrap();
    assert_eq!(rig.process().newest(&tenant()).await.unwrap().version(), newest);
    let committed = rig.ship(&stalled_processes[1], 5, 0).await;
    assert_eq!(committed, CommitOutcome::Applied { version: newest + 1 });
    // The next garbage collection run removes the void manifest.
    gc::collect(&rig.catalog, &tenant()).await.unwrap();
    assert!(rig.bucket.head(&paths::manifest(&tenant(), 2)).await.is_err());
}

/// A committer stalls for so long that garbage collection deletes its uploaded files as
/// unreferenced. The commit must then fail. Garbage collection ensures this by first creating an
/// empty version with the number that the commit would use.
#[tokio::test]
async fn stalled_commit_of_orphaned_files_fails() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    let change = shipment(&rig.bucket, &rig.clock, cut(7, 0, 0)).await;
    let old = change.add[0].id;
    let mut gate = rig.store.hold("00000000000000000002.json");
    let stalled = rig.process();
    let task = {
        let (stalled, change) = (stalled.clone(), change.clone());
        tokio::spawn(async move { stalled.commit(&tenant(), change).await })
    };
    gate.arrived().await;
    rig.advance(25 * HOUR_MS);
    // The block may be the only copy of its samples, so it is kept until it is discarded.
    let report = gc::collect(&rig.catalog, &tenant()).await.unwrap();
    assert_eq!((report.orphans.len(), report.stranded[0].id), (0, old));
    rig.catalog.discard_stranded(&tenant(), &report.stranded[0]).await.unwrap();
    let report = gc::collect(&rig.catalog, &tenant()).await.unwrap();
    assert_eq!(report.orphans, [old]);
    gate.open();
    let error = task.await.unwrap().unwrap_err();
    assert!(matches!(error, CatalogError::Contended { lost: 1, .. }), "{error}");
    let error = stalled.commit(&tenant(), change.clone()).await.unwrap_err();
    assert!(matches!(error, CatalogError::BlockTooOld { id, .. } if id == old), "{error}");
    assert!(!error.kind().is_retryable());
    let left = listed(&rig.bucket, &rig.clock).await;
    assert_eq!(left.len(), 1);
    assert!(!left.contains(&old));
    // The same cut can be committed once its block is built again.
    let again = rig.ship(&stalled, 7, 0).await;
    assert!(matches!(again, CommitOutcome::Applied { .. }), "{again:?}");
}

#[tokio::test]
async fn commits_succeed_once_despite_lost_responses() {
    for lose_every in [1, 2, 3, 5] {
        let rig = rig();
        let mut ids = Vec::new();
        for number in 0..10 {
            let change = shipment(&rig.bucket, &rig.clock, cut(1, 0, number)).await;
            ids.push(change.add[0].id);
            // Every write takes effect, but some or all of them report an error.
            rig.store.lose_every(lose_every);
            let mut tries = 0;
            let committed = loop {
                let result = rig.catalog.commit(&tenant(), change.clone()).await;
                match result {
                    Ok(committed) => break committed,
                    Err(error) => assert!(error.kind().is_retryable(), "{error}"),
                }
                tries += 1;
                assert!(tries < 50, "never committed with lose_every {lose_every}");
                if lose_every == 1 {
                    // If every put reports an error, only a later attempt can confirm the commit.
                    rig.store.lose_every(0);
                }
            };
            rig.store.lose_every(0);
            assert_eq!(committed.version(), number + 1);
        }
        ids.sort();
        assert_eq!(listed(&rig.bucket, &rig.clock).await, ids, "lose_every {lose_every}");
    }
}

#[tokio::test]
async fn commits_survive_failures_and_outages() {
    let rig = rig();
    rig.store.fail_every(3);
    for number in 0..10 {
        rig.ship(&rig.catalog, 1, number).await;
    }
    rig.store.fail_every(0);
    let change = shipment(&rig.bucket, &rig.clock, cut(2, 0, 0)).await;
    rig.store.outage(true);
    let error = rig.catalog.commit(&tenant(), change.clone()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(rig.catalog.refresh(&tenant()).await.is_err());
    rig.store.outage(false);
    rig.catalog.commit(&tenant(), change).await.unwrap();
    assert_eq!(listed(&rig.bucket, &rig.clock).await.len(), 11);
}

#[tokio::test]
async fn corrupt_objects_return_descriptive_errors() {
    let rig = rig();
    rig.ship(&rig.catalog, 1, 0).await;
    let manifest = paths::manifest(&tenant(), 1);
    let good = rig.bucket.get(&manifest, 1 << 20).await.unwrap();
    let text = text_of(&good);
    let check = async |content: String, kind: ErrorKind, expected: &str| {
        rig.bucket.put(&manifest, content.into()).await.unwrap();
        let fresh = rig.process();
        let result = async { fresh.newest(&tenant()).await?.all_blocks().await };
        let error = result.await.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(error.to_string().contains(expected), "{error}");
    };
    check(String::new(), ErrorKind::Corrupt, "EOF").await;
    check(text.replace("team-a", "team-b"), ErrorKind::Corrupt, "team-b").await;
    check(text.replace(r#""format":3"#, r#""format":4"#), ErrorKind::Internal, "format 4").await;
    let leaf = rig.bucket.list_dir(&paths::leaves(&tenant())).await.unwrap();
    rig.bucket.put(&manifest, good).await.unwrap();
    let path = &leaf.objects[0].path;
    let mut bytes = rig.bucket.get(path, 1 << 20).await.unwrap().to_vec();
    bytes[20] ^= 1;
    rig.bucket.put(path, bytes.into()).await.unwrap();
    check(text, ErrorKind::Corrupt, "hash in the file name").await;
}
