//! Tests for restarts after a shutdown with no unshipped samples.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::world::{ALL, World, simulate};

async fn stop_cleanly(world: &mut World) {
    for number in 0..world.machines.len() {
        let cluster = world.machines[number].process.as_ref().unwrap().cluster.clone();
        world.kill(number).await;
        cluster.stopped_empty().await;
    }
}

/// Restarts all nodes, and asserts whether they may accept writes after half a minute.
async fn assert_writable_after_restart(world: &mut World, expected: bool) {
    for number in 0..world.machines.len() {
        world.kill(number).await;
        world.start(number).await;
    }
    sleep(Duration::from_secs(30)).await;
    for cluster in world.running() {
        assert_eq!(cluster.is_shutdown_revoked().await, expected);
    }
}

#[test]
fn restart_needs_the_bucket_only_to_revoke_a_recorded_shutdown() {
    for nodes in [1, 3] {
        simulate(1, |mut world| async move {
            for number in 0..nodes {
                world.add(ALL);
                world.start(number).await;
            }
            world.settle(60).await;
            stop_cleanly(&mut world).await;
            world.store.unavailable.store(true, Ordering::Relaxed);
            assert_writable_after_restart(&mut world, false).await;
            assert_writable_after_restart(&mut world, false).await;
            world.store.unavailable.store(false, Ordering::Relaxed);
            assert_writable_after_restart(&mut world, true).await;

            // A shutdown during an outage is not recorded.
            world.store.unavailable.store(true, Ordering::Relaxed);
            stop_cleanly(&mut world).await;
            assert_writable_after_restart(&mut world, true).await;
        });
    }
}
