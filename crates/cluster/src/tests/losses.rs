//! Tests for the tenants and the time range of a recorded data loss.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::world::{ALL, World, simulate};
use crate::{Table, Topology, partition_order};

const MINUTE: Duration = Duration::from_secs(60);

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
