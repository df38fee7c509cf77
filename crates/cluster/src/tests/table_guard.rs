//! Tests for a cluster table that disappears from the bucket.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::world::{ALL, simulate};

#[test]
fn process_joins_the_live_cluster_whenever_the_table_is_deleted() {
    for seconds in 0..12 {
        simulate(seconds, |mut world| async move {
            // Before the first shipment, a bucket without the table looks as if it had never been used.
            world.store.blank.store(seconds % 2 == 0, Ordering::Relaxed);
            for number in 0..3 {
                world.add(ALL);
                world.start(number).await;
                world.settle(60).await;
            }
            sleep(Duration::from_secs(seconds)).await;
            let before = world.newest();
            world.store.expire();

            world.add(ALL);
            world.start(3).await;
            sleep(Duration::from_secs(15)).await;
            world.settle(60).await;
            let after = world.newest();
            assert_eq!((&after.cluster, after.nodes.len()), (&before.cluster, 4));
        });
    }
}

#[test]
fn process_waits_for_a_stopped_node_until_the_marker_is_deleted() {
    for deletes_marker in [false, true] {
        simulate(1, |mut world| async move {
            world.add(ALL);
            world.start(0).await;
            world.settle(60).await;
            sleep(Duration::from_secs(15)).await;
            world.kill(0).await;
            let before = world.newest();
            world.store.expire();
            world.add(ALL);
            let new = world.start(1).await;
            sleep(Duration::from_secs(600)).await;
            let reason = new.not_joined_reason().unwrap();
            assert!(reason.contains("__varve/has-cluster"), "{reason}");
            assert!(world.store.newest_bytes().is_none());

            if deletes_marker {
                world.store.marked.store(false, Ordering::Relaxed);
            } else {
                world.start(0).await;
            }
            timeout(Duration::from_secs(30), new.joined()).await.unwrap().unwrap();
            assert_eq!(world.newest().cluster != before.cluster, deletes_marker);
        });
    }
}

#[test]
fn table_is_not_restored_to_a_bucket_that_has_lost_all_its_data() {
    simulate(1, |mut world| async move {
        world.add(ALL);
        let node = world.start(0).await;
        world.settle(60).await;
        sleep(Duration::from_secs(15)).await;
        world.store.expire();
        world.store.blank.store(true, Ordering::Relaxed);
        sleep(Duration::from_secs(30)).await;
        let problems = node.status().await.problems;
        assert!(
            problems.iter().any(|p| p.summary.starts_with("the bucket is empty")),
            "{problems:?}"
        );
    });
}

#[test]
fn outdated_controller_adopts_the_newest_version_that_another_node_restores() {
    simulate(1, |mut world| async move {
        for number in 0..4 {
            world.add(ALL);
            world.start(number).await;
            sleep(Duration::from_secs(30)).await;
            if number == 2 {
                world.kill(0).await;
            }
        }
        let before = world.newest();
        for number in 1..4 {
            world.kill(number).await;
        }
        world.store.expire();
        let outdated = world.start(0).await;
        sleep(Duration::from_secs(5)).await;
        for number in 1..4 {
            world.start(number).await;
        }
        sleep(Duration::from_secs(60)).await;
        let status = outdated.status().await;
        assert!(status.version >= before.version && status.nodes.len() == 4, "{status:?}");
    });
}
