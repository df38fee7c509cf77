//! Tests for the garbage collection of floor objects.

use std::sync::Arc;

use object_store::memory::InMemory;
use varve_bucket::catalog::gc;
use varve_bucket::{Bucket, Catalog, paths};
use varve_runtime::{Clock, ManualClock};
use varve_testkit::FaultyStore;

use crate::common::{HOUR_MS, catalog, clock, cut, listed, over, shipment, tenant};

/// A catalog that gets a version and a floor object every twelve hours.
struct Fixture {
    store: Arc<InMemory>,
    bucket: Bucket,
    clock: Arc<ManualClock>,
    compactor: Catalog,
}

impl Fixture {
    fn new() -> Self {
        let (store, clock) = (Arc::new(InMemory::new()), clock());
        let bucket = over(store.clone());
        let compactor = catalog(&bucket, &clock);
        Self { store, bucket, clock, compactor }
    }

    fn process(&self) -> Catalog {
        catalog(&self.bucket, &self.clock)
    }

    async fn commit(&self) {
        let version = self.compactor.refresh(&tenant()).await.unwrap().version();
        self.compactor.advance_to(&tenant(), version + 1).await.unwrap();
        self.clock.set(self.clock.now_ms() + 12 * HOUR_MS);
    }

    async fn run(&self, rounds: usize) {
        for _ in 0..rounds {
            self.commit().await;
            gc::collect(&self.compactor, &tenant()).await.unwrap();
        }
    }

    async fn floor_objects(&self) -> u64 {
        self.bucket.list(&paths::floors(&tenant())).await.unwrap().len() as u64
    }
}

#[tokio::test]
async fn new_process_finds_the_floor_among_few_objects_without_a_listing() {
    let fixture = Fixture::new();
    let logged = FaultyStore::new(fixture.store.clone());
    let bucket = over(Arc::new(logged.clone()));
    for _ in 0..150 {
        fixture.run(1).await;
        let found = catalog(&bucket, &fixture.clock).floor(&tenant()).await.unwrap();
        assert_eq!(found, fixture.compactor.floor(&tenant()).await.unwrap());
        assert!(fixture.floor_objects().await < 50);
    }
    assert!(!logged.take_log().iter().any(|request| request.starts_with("list")));
}

#[tokio::test]
async fn idle_process_commits_after_its_floor_was_collected() {
    let fixture = Fixture::new();
    let mut idle = Vec::new();
    for _ in 0..20 {
        fixture.run(1).await;
        let process = fixture.process();
        process.refresh(&tenant()).await.unwrap();
        idle.push(process);
    }
    fixture.run(40).await;
    assert!(fixture.floor_objects().await < 40);
    for (number, process) in (1..).zip(&idle) {
        let change = shipment(&fixture.bucket, &fixture.clock, cut(1, 0, number)).await;
        process.commit(&tenant(), change).await.unwrap();
    }
    assert_eq!(listed(&fixture.bucket, &fixture.clock).await.len(), idle.len());
}

#[tokio::test]
async fn recreated_floor_object_is_not_taken_for_the_newest() {
    let fixture = Fixture::new();
    fixture.run(5).await;
    let idle = fixture.process();
    let next = paths::floor(&tenant(), idle.floor(&tenant()).await.unwrap().sequence + 1);
    fixture.commit().await;

    let store = FaultyStore::new(fixture.store.clone());
    let mut gate = store.hold(next.as_str());
    let stalled = catalog(&over(Arc::new(store)), &fixture.clock);
    let collector = stalled.clone();
    let task = tokio::spawn(async move { gc::collect(&collector, &tenant()).await });
    gate.arrived().await;
    fixture.run(40).await;
    assert!(fixture.bucket.head(&next).await.is_err());
    gate.open();
    let report = task.await.unwrap().unwrap();
    assert_eq!(report.floor, report.floor_before);

    let newest = fixture.compactor.floor(&tenant()).await.unwrap();
    for process in [&idle, &stalled] {
        assert_eq!(process.floor(&tenant()).await.unwrap(), newest);
    }
}
