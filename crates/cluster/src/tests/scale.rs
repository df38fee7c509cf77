//! Scalability tests. They check that calls, bytes and bucket requests grow linearly with the
//! number of nodes, and that the time to converge stays constant. Set `VARVE_CASES=1000` to run
//! with a thousand nodes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::world::{ALL, World, simulate};

/// The cost of one phase of a test.
#[derive(Debug)]
struct Cost {
    seconds: u64,
    calls: u64,
    /// Bytes of tables and deltas sent.
    bytes: u64,
    requests: u64,
}

/// Returns the maximum number of times that `nodes` nodes check within `seconds` that the table still
/// exists. The controller checks every ten seconds, and each other node once a minute.
pub(super) fn table_checks(nodes: u64, seconds: u64) -> u64 {
    seconds.div_ceil(10) + (nodes - 1) * seconds.div_ceil(60)
}

async fn cost(world: &World, name: &str, until: impl Future<Output = ()>) -> Cost {
    let started = Instant::now();
    until.await;
    let counts = [&world.net.calls, &world.net.bytes, &world.store.requests];
    let [calls, bytes, requests] = counts.map(|count| count.swap(0, Ordering::Relaxed));
    let cost = Cost { seconds: started.elapsed().as_secs(), calls, bytes, requests };
    let (version, bytes) = (world.newest().version, world.newest().encode().len());
    eprintln!("{name}: {cost:?}, version {version} of {bytes} bytes");
    cost
}

/// Waits until every partition has three replicas on running nodes.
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
fn large_cluster_starts_and_survives_zone_loss_at_linear_cost() {
    let nodes = varve_testkit::cases(100, 100);
    simulate(7, |mut world| async move {
        world.partitions = u32::try_from(nodes).unwrap();
        for _ in 0..nodes {
            let machine = world.add(ALL);
            world.machines[machine].zone = format!("zone-{}", machine % 3);
            world.start(machine).await;
        }
        let start = cost(&world, "first start", placed(&world)).await;
        // Each node also reads the marker of a former cluster, and checks the table once.
        assert!(start.seconds <= 20 && start.requests <= (8 + 2) * nodes, "{start:?}");
        cost(&world, "former groups ship", sleep(Duration::from_secs(60))).await;
        let idle = cost(&world, "idle", sleep(Duration::from_secs(20))).await;
        assert!(idle.requests <= table_checks(nodes, 20) && idle.calls <= 21 * nodes, "{idle:?}");

        let machine = world.add(ALL);
        world.machines[machine].zone = "zone-1".to_owned();
        world.start(machine).await;
        let join = cost(&world, "a node joins", sleep(Duration::from_secs(20))).await;
        assert!(join.bytes <= 8000 * nodes, "{join:?}");
        assert_eq!(world.store.checkpoint_requests.load(Ordering::Relaxed), 0);

        // The killed nodes include the controller.
        for machine in (0..world.machines.len()).step_by(3) {
            world.kill(machine).await;
        }
        let loss = cost(&world, "a zone is lost", placed(&world)).await;
        // Replicas are reassigned only after their nodes have been down for five minutes.
        assert!(loss.seconds <= 330 && loss.calls <= loss.seconds * nodes, "{loss:?}");
        // Until then, the controller reads and writes the checkpoints every five seconds.
        let recording = world.store.checkpoint_requests.load(Ordering::Relaxed);
        let expected = 2 * (loss.seconds / 6)..=2 * loss.seconds.div_ceil(5);
        assert!(expected.contains(&recording), "{recording} for checkpoints, {loss:?}");
        let others = loss.requests - recording;
        assert!(others <= 2 * nodes + table_checks(nodes, loss.seconds), "{loss:?}");
    });
}

#[test]
fn idle_cluster_only_checks_its_table_and_renews_the_lease_of_a_single_node() {
    // Each lease renewal also checks for a duplicate process and for a newer table.
    for (nodes, renewals) in [(1, 3 * 59..=3 * 60), (3, 0..=0)] {
        // The hourly marker takes a write and a listing. A check can be up to a second late.
        let requests = renewals.start() + table_checks(nodes, 3600) * 9 / 10
            ..=renewals.end() + table_checks(nodes, 3600) + 2;
        simulate(8, |mut world| async move {
            for _ in 0..nodes {
                let machine = world.add(ALL);
                world.start(machine).await;
            }
            cost(&world, "start", world.settle(60)).await;
            let idle = cost(&world, "an hour", sleep(Duration::from_secs(3600))).await;
            assert!(requests.contains(&idle.requests), "{nodes} nodes: {idle:?}");
        });
    }
}
