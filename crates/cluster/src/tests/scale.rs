//! What a large cluster costs: calls, their bytes and requests to the bucket grow with the nodes,
//! and the time until all is in place does not. `VARVE_CASES=1000` has a thousand nodes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::world::{ALL, World, simulate};

/// What something took.
#[derive(Debug)]
struct Cost {
    seconds: u64,
    calls: u64,
    /// Of tables and their deltas.
    bytes: u64,
    requests: u64,
}

async fn cost(world: &World, name: &str, until: impl Future<Output = ()>) -> Cost {
    let begun = Instant::now();
    until.await;
    let counts = [&world.net.calls, &world.net.bytes, &world.store.requests];
    let [calls, bytes, requests] = counts.map(|count| count.swap(0, Ordering::Relaxed));
    let cost = Cost { seconds: begun.elapsed().as_secs(), calls, bytes, requests };
    let (version, bytes) = (world.newest().version, world.newest().encode().len());
    eprintln!("{name}: {cost:?}, version {version} of {bytes} bytes");
    cost
}

/// Waits until every partition has three replicas on nodes that run.
async fn placed(world: &World) {
    for _ in 0..1000 {
        sleep(Duration::from_secs(1)).await;
        let running: BTreeSet<u64> = world.running().filter_map(|cluster| cluster.node()).collect();
        let partitions = world.newest().partitions;
        let there =
            partitions.iter().flat_map(|p| &p.replicas).filter(|r| running.contains(&r.node));
        if running.len() == world.running().count() && there.count() == 3 * partitions.len() {
            return;
        }
    }
    panic!("partitions lack replicas");
}

#[test]
fn many_nodes_start_at_once_and_lose_a_zone() {
    let nodes = varve_testkit::cases(100);
    simulate(7, |mut world| async move {
        world.partitions = u32::try_from(nodes).unwrap();
        for _ in 0..nodes {
            let seat = world.add(ALL);
            world.seats[seat].zone = format!("zone-{}", seat % 3);
            world.start(seat).await;
        }
        let start = cost(&world, "first start", placed(&world)).await;
        assert!(start.seconds <= 20 && start.requests <= 8 * nodes, "{start:?}");
        cost(&world, "former groups ship", sleep(Duration::from_secs(60))).await;
        let idle = cost(&world, "idle", sleep(Duration::from_secs(20))).await;
        assert!(idle.requests == 0 && idle.calls <= 21 * nodes, "{idle:?}");

        let seat = world.add(ALL);
        world.seats[seat].zone = "zone-1".to_owned();
        world.start(seat).await;
        let join = cost(&world, "a node joins", sleep(Duration::from_secs(20))).await;
        assert!(join.bytes <= 8000 * nodes, "{join:?}");

        // The controller is among them.
        for seat in (0..world.seats.len()).step_by(3) {
            world.kill(seat).await;
        }
        let loss = cost(&world, "a zone is lost", placed(&world)).await;
        // Nodes are waited for for five minutes.
        assert!(loss.seconds <= 330 && loss.calls <= loss.seconds * nodes, "{loss:?}");
        assert!(loss.requests <= 2 * nodes, "{loss:?}");
    });
}

#[test]
fn an_idle_hour_costs_the_bucket_only_the_signs_of_a_single_node() {
    // With each sign it looks whether a copy has left one, and for a newer table.
    for (nodes, requests) in [(1, 3 * 59..=3 * 60), (3, 0..=0)] {
        simulate(8, |mut world| async move {
            for _ in 0..nodes {
                let seat = world.add(ALL);
                world.start(seat).await;
            }
            cost(&world, "start", world.settle(60)).await;
            let idle = cost(&world, "an hour", sleep(Duration::from_secs(3600))).await;
            assert!(requests.contains(&idle.requests), "{nodes} nodes: {idle:?}");
        });
    }
}
