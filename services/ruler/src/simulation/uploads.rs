//! Tests of how rulers follow the uploaded groups.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use varve_bucket::paths;
use varve_model::TenantId;
use varve_wire::v1::ReloadRequest;

use super::world::World;
use crate::discovery::Groups;
use crate::rules::{GroupConfig, RuleStore};
use crate::uploaded::Uploaded;

/// Starts to follow the uploaded groups on a ruler.
async fn follow(world: &World, node: u64) -> Arc<Uploaded> {
    let shared = world.shared(node);
    let uploaded = Arc::new(Uploaded::new(shared.bucket.clone(), Arc::clone(&shared.store)));
    let polled = Arc::clone(&uploaded);
    tokio::spawn(async move { polled.poll().await });
    uploaded.first_read().await;
    uploaded
}

/// Writes a group, and returns the notification for the rulers.
async fn write(world: &World, name: &str) -> ReloadRequest {
    let (tenant, name) = (TenantId::anonymous(), name.to_owned());
    let group = GroupConfig { name: name.clone(), ..GroupConfig::default() };
    RuleStore::of_tenant(&world.shared(1).bucket, &tenant).write("ns", &group).await.unwrap();
    ReloadRequest { tenant: tenant.to_string(), namespace: "ns".to_owned(), groups: vec![name] }
}

/// Reads a change and saves it, as a reload and its synchronization do.
async fn reload(uploaded: &Uploaded, change: &ReloadRequest) {
    uploaded.refresh_changed(change).await;
    uploaded.save_changes();
}

fn names(uploaded: &Uploaded) -> String {
    uploaded.groups().unwrap().values().flatten().map(|group| group.name.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn each_ruler_reads_only_the_changed_group() {
    let world = World::new(2, Groups::default());
    let rulers = [follow(&world, 1).await, follow(&world, 2).await];
    for (name, expected) in [("b", "b"), ("c", "bc"), ("a", "abc"), ("b", "abc")] {
        let change = write(&world, name).await;
        world.bucket.take_log();
        for ruler in &rulers {
            reload(ruler, &change).await;
            assert_eq!(names(ruler), expected);
        }
        world.run(1).await;
        let mut requests = world.bucket.take_log();
        requests.retain(|request| request.contains("__varve/rules") && !request.contains("-state"));
        assert_eq!(requests, vec![format!("get __varve/rules/anonymous/ns/{name}"); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_are_saved_together_and_survive_a_failed_read() {
    let world = World::new(2, Groups::default());
    let [first, second] = [follow(&world, 1).await, follow(&world, 2).await];
    let store = Arc::clone(&world.shared(1).store);
    let version = store.version("uploaded.json");
    let changes = [write(&world, "b").await, write(&world, "a").await];
    for change in &changes {
        first.refresh_changed(change).await;
    }
    assert_eq!(store.version("uploaded.json"), version);

    // The copy of the second ruler is newer, but lacks a change.
    reload(&second, &changes[0]).await;
    world.bucket.outage(true);
    first.refresh().await;
    sleep(Duration::from_secs(10)).await;
    assert_eq!(names(&first), "ab");
    world.bucket.outage(false);
    world.run(2).await;
    assert_eq!([names(&first), names(&second)], ["ab", "ab"]);
}

#[tokio::test(start_paused = true)]
async fn lost_notification_removes_no_group_and_is_repaired() {
    let world = World::new(2, Groups::default());
    let [first, second] = [follow(&world, 1).await, follow(&world, 2).await];
    reload(&first, &write(&world, "a").await).await;
    let change = write(&world, "b").await;
    reload(&first, &change).await;
    sleep(Duration::from_millis(10)).await;
    reload(&second, &change).await;
    for _ in 0..300 {
        assert_eq!(names(&first), "ab");
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(names(&second), "ab");

    // Without the bucket, the copy replaces the notification.
    reload(&first, &write(&world, "c").await).await;
    world.bucket.outage(true);
    world.run(5).await;
    assert_eq!(names(&second), "abc");
}

#[tokio::test(start_paused = true)]
async fn rulers_that_disagree_about_an_invalid_object_stop_listing() {
    let world = World::new(2, Groups::default());
    let first = follow(&world, 1).await;
    reload(&first, &write(&world, "a").await).await;
    let path = paths::rules().join("anonymous").join("ns").join("a");
    world.shared(1).bucket.put(&path, "damaged".into()).await.unwrap();
    world.run(1).await;
    let second = follow(&world, 2).await;
    world.run(1).await;
    world.bucket.take_log();
    world.run(2).await;
    assert!(!world.bucket.take_log().contains(&format!("get {path}")));
    assert_eq!([names(&first), names(&second)], ["a", ""]);
}
