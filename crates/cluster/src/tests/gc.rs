//! Tests for the garbage collection of table versions and of the objects of former nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::world::{ALL, World, simulate};
use crate::gc::GC_INTERVAL;
use crate::versions::RETAINED_VERSIONS;
use crate::{Cluster, Table, TableStore};

const MINUTE: Duration = Duration::from_secs(60);

/// Starts a cluster with few partitions, and returns its first node.
async fn start(world: &mut World, roles: &[&'static [&'static str]]) -> Cluster {
    world.partitions = 2;
    for roles in roles.iter().copied() {
        let machine = world.add(roles);
        world.start(machine).await;
        sleep(Duration::from_secs(1)).await;
        world.settle(60).await;
    }
    world.machines[0].process.as_ref().unwrap().cluster.clone()
}

#[test]
fn collected_version_cannot_be_published_again() {
    simulate(1, |mut world| async move {
        let first = start(&mut world, &[ALL, ALL]).await;
        let stale = world.newest();
        world.kill(1).await;
        for _ in 0..RETAINED_VERSIONS + 10 {
            first.0.change(|_| Ok(true)).await.unwrap();
        }
        sleep(GC_INTERVAL).await;
        let kept = world.store.versions().len() as u64;
        assert_eq!(kept, world.newest().version, "a node that is down may use any version");

        world.start(1).await;
        sleep(GC_INTERVAL).await;
        let newest = world.newest().version;
        let kept: Vec<u64> = world.store.versions().iter().map(|table| table.version).collect();
        assert_eq!(kept, (newest - RETAINED_VERSIONS + 1..=newest).collect::<Vec<_>>());

        // A process resumes with a version whose successor was collected.
        let store: Arc<dyn TableStore> = world.store.clone();
        assert!(store.has_newer(stale.version).await.unwrap());
        assert!(!store.has_newer(newest).await.unwrap());
        let fork = Table { version: stale.version + 1, ..stale };
        assert!(!store.publish(&fork).await.unwrap());
        assert_eq!(store.newest().await.unwrap().unwrap().version, newest);
    });
}

#[test]
fn worker_rejoins_after_its_join_request_was_collected() {
    simulate(2, |mut world| async move {
        start(&mut world, &[ALL, &ALL[1..]]).await;
        world.kill(1).await;
        let store = Arc::clone(&world.store);
        let count = async |prefix: &str| {
            store.names().await.unwrap().iter().filter(|name| name.starts_with(prefix)).count()
        };
        sleep(GC_INTERVAL + MINUTE).await;
        assert_eq!((world.newest().nodes.len(), count("applicant-").await), (1, 1));
        sleep(GC_INTERVAL).await;
        assert_eq!((count("applicant-").await, count("unshipped-").await), (0, 1));

        let worker = world.start(1).await;
        sleep(MINUTE).await;
        assert_eq!((worker.node(), worker.not_joined_reason()), (Some(3), None));
    });
}

#[test]
fn joining_process_finds_the_newest_version_after_its_own_was_collected() {
    simulate(4, |mut world| async move {
        start(&mut world, &[ALL]).await;
        world.kill(0).await;
        let machine = world.add(&ALL[1..]);
        let joining = world.start(machine).await;
        sleep(MINUTE).await;
        let stale = world.newest();
        assert_eq!(joining.0.table().unwrap().version, stale.version);

        let newest = Table { version: stale.version + 2 * RETAINED_VERSIONS, ..stale };
        let store: Arc<dyn TableStore> = world.store.clone();
        world.store.expire();
        assert!(store.publish(&newest).await.unwrap());
        sleep(MINUTE).await;
        assert_eq!(joining.0.table().unwrap().version, newest.version);
    });
}
