//! Tests for catalog readers that encounter an outdated version hint, a garbage collected version
//! or an expired pin. A reader must either get the correct result, or get `VersionGone` and then
//! the correct result after pinning the newest version.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use object_store::memory::InMemory;
use ulid::Ulid;
use varve_bucket::catalog::{CatalogError, Cause, gc};
use varve_bucket::{Bucket, Catalog, Change, Snapshot, paths};
use varve_runtime::ManualClock;
use varve_testkit::FaultyStore;

use crate::common::{HOUR_MS, MINUTE_MS, catalog, clock, cut, over, shipment, tenant};

/// A tenant's catalog with one writer, and the set of blocks that it should list.
struct Fixture {
    inner: Arc<InMemory>,
    bucket: Bucket,
    clock: Arc<ManualClock>,
    writer: Catalog,
    next: u64,
    live: BTreeSet<Ulid>,
}

impl Fixture {
    async fn open() -> Self {
        let inner = Arc::new(InMemory::new());
        let (bucket, clock) = (over(inner.clone()), clock());
        let writer = catalog(&bucket, &clock);
        Self { inner, bucket, clock, writer, next: 0, live: BTreeSet::new() }
    }

    /// Commits `versions` versions. Every third one removes a block.
    async fn commit(&mut self, versions: usize) {
        for _ in 0..versions {
            self.next += 1;
            if self.next.is_multiple_of(3) {
                let newest = self.writer.refresh(&tenant()).await.unwrap();
                let all = newest.all_blocks().await.unwrap();
                self.live.remove(&all[0].id);
                let change = Change::remove(Cause::Retention, &all[..1]);
                self.writer.commit(&tenant(), change).await.unwrap();
            } else {
                let key = cut(1, (self.next % 5) as i64, self.next);
                let change = shipment(&self.bucket, &self.clock, key).await;
                self.live.insert(change.add[0].id);
                self.writer.commit(&tenant(), change).await.unwrap();
            }
        }
    }

    fn advance(&self, ms: i64) {
        self.clock.advance(Duration::from_millis(ms as u64));
    }

    /// Garbage collects all versions that currently exist.
    async fn collect(&mut self) {
        self.commit(2).await;
        for _ in 0..2 {
            self.advance(2 * HOUR_MS);
            gc::collect(&self.writer, &tenant()).await.unwrap();
        }
    }

    /// Returns a reader with a cold cache, and the fault-injecting store that it uses.
    fn reader(&self) -> (Catalog, FaultyStore) {
        let store = FaultyStore::new(self.inner.clone());
        (catalog(&over(Arc::new(store.clone())), &self.clock), store)
    }

    async fn matches_expected(&self, snapshot: &Snapshot) -> bool {
        let all = snapshot.all_blocks().await.unwrap();
        all.into_iter().map(|b| b.id).collect::<BTreeSet<_>>() == self.live
    }

    async fn hint(&self, content: Option<Bytes>) {
        match content {
            Some(bytes) => self.bucket.put(&paths::hint(&tenant()), bytes).await.unwrap(),
            None => self.bucket.delete(&paths::hint(&tenant())).await.unwrap(),
        }
    }
}

fn hint(version: u64, floor_sequence: u64) -> Option<Bytes> {
    let json = format!(r#"{{"format":1,"version":{version},"floor_sequence":{floor_sequence}}}"#);
    Some(json.into())
}

#[tokio::test]
async fn newest_version_is_found_with_any_hint() {
    let mut rig = Fixture::open().await;
    for collected in [false, true] {
        if collected {
            rig.collect().await;
        }
        rig.commit(40).await;
        let newest = rig.writer.refresh(&tenant()).await.unwrap().version();
        let floor = rig.writer.floor(&tenant()).await.unwrap();
        assert_eq!(floor.version > 0, collected);
        for (name, content) in [
            ("right", hint(newest, floor.sequence)),
            ("one behind", hint(newest - 1, floor.sequence)),
            ("far behind", hint(floor.version + 1, floor.sequence)),
            ("behind, of an older floor", hint(floor.version + 1, 0)),
            ("the floor itself", hint(floor.version, floor.sequence)),
            ("below the floor", hint(1, 0)),
            ("nothing", hint(0, 0)),
            ("one ahead", hint(newest + 1, floor.sequence)),
            ("far ahead", hint(newest + 7000, 900)),
            ("the last number", hint(u64::MAX, u64::MAX)),
            ("no JSON", Some("{".into())),
            ("empty", Some(Bytes::new())),
            ("wrong JSON type", Some("[1,2]".into())),
            ("a newer format", Some(r#"{"format":9,"version":"x"}"#.into())),
            ("missing", None),
        ] {
            rig.hint(content).await;
            let (reader, _) = rig.reader();
            let found = reader.newest(&tenant()).await.unwrap_or_else(|e| panic!("{name}: {e}"));
            assert_eq!(found.version(), newest, "{name}");
            assert!(rig.matches_expected(&found).await, "{name}");
            assert!(
                rig.matches_expected(reader.pin(&tenant()).await.unwrap().snapshot().unwrap())
                    .await
            );
        }
    }
}

/// Pauses a reader at each request of its search for the newest version, one request per iteration.
/// During the pause, the versions that the reader has found so far are garbage collected.
#[tokio::test]
async fn search_finds_newest_version_despite_concurrent_gc() {
    for warm in [false, true] {
        for at in 1..=8 {
            let mut rig = Fixture::open().await;
            rig.commit(10).await;
            let (reader, store) = rig.reader();
            if warm {
                reader.newest(&tenant()).await.unwrap();
                rig.commit(5).await;
                rig.advance(MINUTE_MS);
            }
            let mut gate = store.hold_nth(at);
            let search = {
                let reader = reader.clone();
                tokio::spawn(async move { reader.newest(&tenant()).await })
            };
            let paused = tokio::select! {
                () = gate.arrived() => true,
                () = finished(&search) => false,
            };
            if paused {
                rig.commit(10).await;
                rig.collect().await;
            }
            gate.open();
            let found = search.await.unwrap().unwrap();
            let newest = rig.writer.refresh(&tenant()).await.unwrap().version();
            // If the search was complete before the pause, the reader may return that older
            // version, but only for up to `max_staleness`.
            if found.version() != newest {
                assert!(paused, "{at}: version {} of {newest}", found.version());
                let again = reader.newest(&tenant()).await.unwrap();
                assert_eq!(again.version(), newest, "request {at}, warm {warm}");
            }
            let again = reader.refresh(&tenant()).await.unwrap();
            assert_eq!(again.version(), newest, "request {at}, warm {warm}");
            assert!(rig.matches_expected(&again).await, "request {at}, warm {warm}");
        }
    }
}

async fn finished<T>(task: &tokio::task::JoinHandle<T>) {
    while !task.is_finished() {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn expired_pin_fails_and_new_pin_succeeds() {
    let mut rig = Fixture::open().await;
    rig.commit(10).await;
    let (reader, _) = rig.reader();
    let pin = reader.pin(&tenant()).await.unwrap();
    let before = rig.live.clone();
    let held = pin.snapshot().unwrap().clone();
    rig.advance(14 * MINUTE_MS);
    rig.commit(3).await;
    gc::collect(&rig.writer, &tenant()).await.unwrap();
    // Before the pin expires, the pinned version is readable, including leaves not read before.
    let all = pin.snapshot().unwrap().all_blocks().await.unwrap();
    assert_eq!(all.into_iter().map(|b| b.id).collect::<BTreeSet<_>>(), before);
    rig.advance(2 * MINUTE_MS);
    let gone = |error: CatalogError| assert!(error.is_version_gone(), "{error}");
    gone(pin.snapshot().unwrap_err());
    rig.collect().await;
    gone(pin.snapshot().unwrap_err());
    // Without a pin, the missing files cause the same error.
    let (cold, _) = rig.reader();
    gone(cold.at(&tenant(), held.version()).await.unwrap_err());
    for reader in [&reader, &cold] {
        let repinned = reader.pin(&tenant()).await.unwrap();
        assert!(repinned.version() > held.version());
        assert!(rig.matches_expected(repinned.snapshot().unwrap()).await);
    }
}

/// A reader that stalls while pinning must not get a 15-minute pin on a version that was the newest
/// two hours ago.
#[tokio::test]
async fn pin_duration_starts_before_the_version_lookup() {
    for at in 1..=6 {
        let mut rig = Fixture::open().await;
        rig.commit(10).await;
        let (reader, store) = rig.reader();
        let mut gate = store.hold_nth(at);
        let task = {
            let reader = reader.clone();
            tokio::spawn(async move { reader.pin(&tenant()).await })
        };
        let paused = tokio::select! {
            () = gate.arrived() => true,
            () = finished(&task) => false,
        };
        if paused {
            rig.collect().await;
        }
        gate.open();
        let pin = task.await.unwrap().unwrap();
        match pin.snapshot() {
            Ok(snapshot) => assert!(rig.matches_expected(snapshot).await, "request {at}"),
            Err(error) => assert!(paused && error.is_version_gone(), "request {at}: {error}"),
        }
        let repinned = reader.pin(&tenant()).await.unwrap();
        assert!(rig.matches_expected(repinned.snapshot().unwrap()).await, "request {at}");
    }
}

/// Reading a snapshot's leaves fails with `VersionGone` if they were garbage collected before the
/// first read.
#[tokio::test]
async fn reading_garbage_collected_leaves_fails_with_version_gone() {
    let mut rig = Fixture::open().await;
    rig.commit(10).await;
    let (reader, store) = rig.reader();
    let snapshot = reader.newest(&tenant()).await.unwrap();
    let mut gate = store.hold_call("get team-a/catalog/leaf/");
    let read = tokio::spawn(async move { snapshot.all_blocks().await });
    gate.arrived().await;
    rig.commit(10).await;
    rig.collect().await;
    gate.open();
    let error = read.await.unwrap().unwrap_err();
    assert!(error.is_version_gone(), "{error}");
    let repinned = reader.pin(&tenant()).await.unwrap();
    assert!(rig.matches_expected(repinned.snapshot().unwrap()).await);
}
