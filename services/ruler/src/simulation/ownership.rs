//! Tests that alerts survive faults of the bucket, of rulers and of the network.

use std::time::Duration;

use super::world::{World, groups};

const GROUPS: usize = 9;

/// Starts rulers with one alert per group, and runs them until the alerts fire.
async fn firing(rulers: u64) -> World {
    firing_with(rulers, "for: 5m").await
}

async fn firing_with(rulers: u64, durations: &str) -> World {
    let group =
        |i| format!("{{name: g{i}, rules: [{{alert: A{i}, expr: broken + {i}, {durations}}}]}}");
    let world = World::new(rulers, groups(&(0..GROUPS).map(group).collect::<Vec<_>>().join(",")));
    world.run(7).await;
    assert_histories(&world, (1, true));
    world
}

#[track_caller]
fn assert_histories(world: &World, expected: (usize, bool)) {
    let actual: Vec<_> =
        (0..GROUPS).map(|i| world.alertmanager.history(&format!("A{i}"))).collect();
    assert_eq!(actual, [expected; GROUPS]);
}

fn assert_no_gaps(world: &World) {
    (0..GROUPS).for_each(|i| world.assert_no_gap(&format!("broken + {i}")));
}

fn hang_bucket(world: &World) {
    world.bucket.delay(Duration::from_secs(86_400));
}

#[tokio::test(start_paused = true)]
async fn alerts_resolve_while_the_bucket_hangs() {
    let world = firing(1).await;
    hang_bucket(&world);
    world.run(10).await;
    assert_histories(&world, (1, true));
    world.data.lock().broken_until_ms = world.now();
    world.run(3).await;
    assert_histories(&world, (1, false));
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn alerts_survive_a_restart_while_the_bucket_hangs() {
    let mut world = firing(1).await;
    hang_bucket(&world);
    world.kill(1);
    world.run(2).await;
    world.start(1);
    world.run(10).await;
    assert_histories(&world, (1, true));
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn alerts_survive_handovers_while_the_bucket_hangs() {
    let mut world = firing(3).await;
    hang_bucket(&world);
    for node in 1..=3 {
        assert!(world.group_count(node) > 0);
        world.kill(node);
        world.run(5).await;
        world.start(node + 3);
        world.run(5).await;
    }
    assert_histories(&world, (1, true));
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn catch_up_continues_after_a_second_crash() {
    let mut world = World::new(1, groups("{name: g, rules: [{record: copy, expr: slow}]}"));
    world.run(2).await;
    for (minutes_down, minutes_up) in [(40, 1), (0, 10)] {
        world.kill(1);
        world.run(minutes_down).await;
        world.start(1);
        world.run(minutes_up).await;
    }
    world.assert_no_gap("slow");
}

#[tokio::test(start_paused = true)]
async fn alerts_survive_the_loss_of_all_disks() {
    let mut world = firing(1).await;
    world.kill(1);
    world.erase_disk(1);
    world.start(1);
    world.run(10).await;
    assert_histories(&world, (1, true));
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn isolated_ruler_takes_over_nothing_and_revives_no_alert() {
    let world = firing(3).await;
    let owned = world.group_count(3);
    assert!((1..GROUPS).contains(&owned));
    world.isolate(3);
    world.run(6).await;
    assert_histories(&world, (1, true));
    assert_eq!(
        (world.group_count(3), world.group_count(1) + world.group_count(2)),
        (owned, GROUPS)
    );
    world.data.lock().broken_until_ms = world.now();
    world.run(5).await;
    assert_histories(&world, (1, false));

    world.reconnect();
    world.run(5).await;
    assert_histories(&world, (1, false));
    assert_eq!((1..=3).map(|node| world.group_count(node)).sum::<usize>(), GROUPS);
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn evaluation_that_outlasts_an_isolation_revives_no_alert() {
    let world = firing(3).await;
    world.isolate(3);
    // With the query offset, the next slot is the last in which the alerts fire.
    world.data.lock().broken_until_ms = world.now();
    tokio::time::sleep(Duration::from_secs(130)).await;
    assert_histories(&world, (1, false));
    world.reconnect();
    world.run(3).await;
    assert_histories(&world, (1, false));
}

#[tokio::test(start_paused = true)]
async fn outdated_state_revives_no_alert_when_an_isolation_ends() {
    for seconds in (360..540).step_by(20) {
        let world = firing_with(3, "keep_firing_for: 1m").await;
        world.isolate(3);
        world.data.lock().broken_until_ms = world.now();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_histories(&world, (1, false));
        world.reconnect();
        world.run(3).await;
        assert_histories(&world, (1, false));
    }
}

#[tokio::test(start_paused = true)]
async fn alerts_are_resent_while_queries_hang_and_no_ruler_has_a_majority() {
    let world = firing(2).await;
    world.stop_controller();
    world.run(15).await;
    assert_histories(&world, (1, true));
    world.reconnect();
    world.run(3).await;
    assert_histories(&world, (1, true));
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn unchanged_groups_make_no_bucket_requests() {
    let world = firing(1).await;
    world.bucket.take_log();
    world.run(30).await;
    let requests = world.bucket.take_log();
    assert!(requests.iter().all(|request| request.contains("checkpoint")), "{requests:?}");
    assert!((5..=6).contains(&requests.len()), "{requests:?}");
}
