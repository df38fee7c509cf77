//! Tests for the tenants and the time range of a recorded data loss.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use varve_model::{DAY_MS, TimeRange};

use super::world::{ALL, World, simulate};
use crate::{Loss, Table, TableStore, Topology, partition_order};

const MINUTE: Duration = Duration::from_secs(60);
/// The window of a late sample, which is years before the simulated time.
const LATE_MS: i64 = 1_700_000_000_000;

/// Starts nodes 1 to `nodes` on machines 0 to `nodes - 1`, with one replica per partition.
async fn start_unreplicated(world: &mut World, nodes: usize) {
    world.replication_factor = 1;
    for number in 0..nodes {
        world.add(ALL);
        world.start(number).await;
        sleep(MINUTE).await;
    }
    world.settle(60).await;
}

/// Returns whether queries of `tenant` warn about a loss.
fn warns(table: &Table, tenant: &str) -> bool {
    !Topology::of(table, None).losses(tenant).is_empty()
}

#[test]
fn loss_affects_only_the_tenants_that_reach_a_lost_partition() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 2).await;
        let mut table = world.newest();
        let lost: BTreeSet<u32> = table.hosted()[&2].iter().copied().collect();
        assert_eq!(lost.len(), 16);
        table.forget_node(2, Some(0), 1);
        for tenant in (0..100).map(|number| format!("tenant-{number}")) {
            let first = partition_order(&tenant, 32)[0];
            assert_eq!(warns(&table, &tenant), lost.contains(&first), "{tenant}");
            table.reach.insert(tenant.clone(), 32);
            assert!(warns(&table, &tenant), "{tenant}");
        }
    });
}

#[test]
fn loss_of_a_group_that_ignores_the_reach_affects_all_tenants() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 2).await;
        let mut table = world.newest();
        table.reach_since = table.next_replica;
        table.forget_node(2, Some(0), 1);
        assert!((0..100).all(|number| warns(&table, &format!("tenant-{number}"))));
    });
}

/// Lets a machine accept a late sample, and kills it three seconds later.
async fn kill_after_late_sample(world: &mut World, machine: usize) {
    *world.machines[machine].oldest_ms.lock() = Some(LATE_MS);
    sleep(Duration::from_secs(3)).await;
    world.kill(machine).await;
}

fn loss_starts(world: &World) -> Vec<i64> {
    world.newest().losses.iter().map(|loss| loss.from_ms).collect()
}

#[test]
fn loss_of_the_only_node_covers_late_samples_since_the_last_lease_renewal() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 1).await;
        sleep(MINUTE / 2).await;
        kill_after_late_sample(&mut world, 0).await;
        let machine = world.add(ALL);
        world.start(machine).await;
        sleep(5 * MINUTE).await;
        assert_eq!(loss_starts(&world), [LATE_MS]);
    });
}

#[test]
fn loss_covers_late_samples_of_a_window_that_was_shipped_before_the_last_lease_renewal() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 1).await;
        sleep(Duration::from_secs(45)).await;
        *world.machines[0].oldest_ms.lock() = Some(LATE_MS);
        sleep(Duration::from_secs(3)).await;
        // The window is shipped, and the node renews its lease two minutes after its start.
        *world.machines[0].oldest_ms.lock() = None;
        sleep(Duration::from_secs(20)).await;
        kill_after_late_sample(&mut world, 0).await;
        let machine = world.add(ALL);
        world.start(machine).await;
        sleep(5 * MINUTE).await;
        assert_eq!(loss_starts(&world), [LATE_MS]);
    });
}

#[test]
fn loss_of_an_isolated_node_covers_late_samples_since_its_last_report() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 2).await;
        world.net.isolated.lock().insert(world.machines[1].address.clone());
        sleep(MINUTE / 2).await;
        kill_after_late_sample(&mut world, 1).await;
        let controller = world.running().next().unwrap().clone();
        controller.forget(2).await.unwrap();
        assert_eq!(loss_starts(&world), [LATE_MS]);
    });
}

#[test]
fn loss_of_a_node_with_unopened_replicas_counts_from_its_last_known_shipment() {
    for nodes in [1, 2] {
        simulate(1, |mut world| async move {
            start_unreplicated(&mut world, nodes).await;
            let (mut table, machine) = (world.newest(), nodes - 1);
            let joined_ms = table.nodes[machine].since_ms;
            table.version += 1;
            table.nodes[machine].since_ms -= 100 * DAY_MS;
            let store: Arc<dyn TableStore> = world.store.clone();
            assert!(store.publish(&table).await.unwrap());
            sleep(MINUTE / 2).await;
            // The node restarts twice, and cannot open a replica.
            for _ in 0..2 {
                world.kill(machine).await;
                *world.machines[machine].oldest_ms.lock() = Some(i64::MIN);
                world.start(machine).await;
                sleep(3 * MINUTE / 2).await;
            }
            world.kill(machine).await;
            if nodes == 1 {
                let replacement = world.add(ALL);
                world.start(replacement).await;
                sleep(5 * MINUTE).await;
            } else {
                let other = world.running().next().unwrap().clone();
                other.forget(2).await.unwrap();
            }
            let loss = world.newest().losses[0].bounded(0);
            assert!((joined_ms - DAY_MS..joined_ms).contains(&loss.from_ms), "{nodes}: {loss}");
        });
    }
}

#[test]
fn undated_loss_reaches_back_to_the_earliest_possible_join() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 2).await;
        for node in [1, 2] {
            let mut table = world.newest();
            let joined_ms = table.node(node).unwrap().since_ms;
            table.forget_node(node, Some(i64::MIN), joined_ms + 30 * DAY_MS);
            // Release 0.3.0 does not record this time.
            table.losses[0].accepted_after_ms = None;
            let loss = Table::decode(&table.encode()).unwrap().losses[0].bounded(0);
            assert!((joined_ms - DAY_MS..joined_ms).contains(&loss.from_ms), "{node}: {loss}");
        }
    });
}

#[test]
fn unknown_start_reaches_back_only_as_far_as_unshipped_samples() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 2).await;
        let joined_ms = world.newest().node(2).unwrap().since_ms;
        let (backup_ms, now_ms) = (joined_ms + 100 * DAY_MS, joined_ms + 130 * DAY_MS);
        let (mut forgotten, mut restored) = (world.newest(), world.newest());
        forgotten.forget_node(2, Some(i64::MIN), now_ms);
        restored.remove_restored_replicas(2, backup_ms, now_ms);
        for (table, accepted_ms) in [(forgotten, joined_ms), (restored, backup_ms)] {
            let loss = table.losses[0].bounded(2 * DAY_MS);
            let until = |days: i64| TimeRange::new(i64::MIN, accepted_ms - days * DAY_MS);
            assert!(loss.overlaps(until(2)) && !loss.overlaps(until(3)), "{loss}");
        }
        let unfinished = Loss::of_bucket(None, i64::MIN, i64::MAX);
        assert_eq!(unfinished.bounded(DAY_MS), unfinished, "the bucket has samples of any age");
        assert!(unfinished.to_string().starts_with("samples from any time may be missing"));
    });
}

#[test]
fn acknowledged_loss_affects_no_query_and_stays_listed() {
    simulate(1, |mut world| async move {
        start_unreplicated(&mut world, 2).await;
        let mut table = world.newest();
        table.reach_since = table.next_replica;
        table.forget_node(2, Some(0), 1);
        let summary = table.losses[0].to_string();
        assert!(table.acknowledge_losses(&[2, 1], &[], 2).is_err() && warns(&table, "a"));
        assert_eq!(table.acknowledge_losses(&[2], &[], 2), Ok(true));
        let table = Table::decode(&table.encode()).unwrap();
        let [listed] = &Vec::from_iter(table.loss_problems())[..] else { panic!("{table:?}") };
        assert!(listed.is_notice && listed.summary.ends_with(&summary) && !warns(&table, "a"));
    });
}
