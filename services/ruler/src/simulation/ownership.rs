//! Tests that alerts survive faults of the bucket, of rulers and of the network.

use std::time::Duration;

use super::world::{World, groups};

const GROUPS: usize = 9;
/// The history of an alert that has fired without interruption.
const FIRING: (usize, bool) = (1, true);
/// The history of an alert that has fired once and has ended.
const RESOLVED: (usize, bool) = (1, false);

/// Starts rulers with one alert per group, and runs them until the alerts fire.
async fn firing(rulers: u64) -> World {
    firing_with(rulers, "for: 5m").await
}

async fn firing_with(rulers: u64, durations: &str) -> World {
    let group =
        |i| format!("{{name: g{i}, rules: [{{alert: A{i}, expr: broken + {i}, {durations}}}]}}");
    let world = World::new(rulers, groups(&(0..GROUPS).map(group).collect::<Vec<_>>().join(",")));
    assert_after(&world, 7 * 60, FIRING).await;
    world
}

/// Lets `seconds` pass, and asserts the history of every alert.
async fn assert_after(world: &World, seconds: u64, expected: (usize, bool)) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let actual = (0..GROUPS).map(|i| world.alertmanager.history(&format!("A{i}")));
    assert_eq!(Vec::from_iter(actual), [expected; GROUPS], "after {seconds} s");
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
    assert_after(&world, 10 * 60, FIRING).await;
    world.data.lock().broken_until_ms = world.now();
    assert_after(&world, 3 * 60, RESOLVED).await;
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn alerts_survive_a_restart_without_either_the_bucket_or_the_disk() {
    for has_disk in [true, false] {
        let mut world = firing(1).await;
        world.kill(1);
        if has_disk {
            hang_bucket(&world);
            world.run(2).await;
        } else {
            world.erase_disk(1);
        }
        world.start(1);
        assert_after(&world, 10 * 60, FIRING).await;
        assert_no_gaps(&world);
    }
}

#[tokio::test(start_paused = true)]
async fn saved_alerts_fire_after_an_hour_without_rulers_only_if_their_condition_holds() {
    for (minutes, has_disk, holds) in
        [(50, false, false), (59, true, false), (61, true, false), (70, false, true)]
    {
        let mut world = firing_with(1, "for: 5m, keep_firing_for: 3h").await;
        world.kill(1);
        if !has_disk {
            world.erase_disk(1);
        }
        let gap_end = if holds { world.now() + minutes as i64 * 60_000 } else { i64::MAX };
        world.data.lock().broken_gap = world.now()..gap_end;
        world.run(minutes).await;
        // A second restart must not mistake the alerts for recent ones.
        world.start(1);
        let expected = if minutes < 60 { (2, true) } else { RESOLVED };
        assert_after(&world, 5, expected).await;
        world.kill(1);
        world.start(1);
        assert_after(&world, 5, expected).await;
        if minutes > 60 {
            assert_after(&world, 4 * 60, RESOLVED).await;
            assert_after(&world, 4 * 60, if holds { (2, true) } else { RESOLVED }).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn alerts_survive_a_restart_however_long_ago_their_group_was_evaluated() {
    let mut world =
        World::new(1, groups("{name: g, interval: 3h, rules: [{alert: A, expr: broken}]}"));
    while world.alertmanager.history("A") != FIRING {
        world.run(1).await;
    }
    world.run(90).await;
    world.kill(1);
    world.run(10).await;
    world.alertmanager.received.lock().clear();
    world.start(1);
    world.run(2).await;
    assert_eq!(world.alertmanager.history("A"), FIRING);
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
        assert_after(&world, 5 * 60, FIRING).await;
    }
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
async fn isolated_ruler_takes_over_nothing_and_revives_no_alert() {
    let world = firing(3).await;
    let owned = world.group_count(3);
    assert!((1..GROUPS).contains(&owned));
    world.isolate(3);
    assert_after(&world, 6 * 60, FIRING).await;
    assert_eq!(
        (world.group_count(3), world.group_count(1) + world.group_count(2)),
        (owned, GROUPS)
    );
    world.data.lock().broken_until_ms = world.now();
    assert_after(&world, 5 * 60, RESOLVED).await;

    world.reconnect();
    assert_after(&world, 5 * 60, RESOLVED).await;
    assert_eq!((1..=3).map(|node| world.group_count(node)).sum::<usize>(), GROUPS);
    assert_no_gaps(&world);
}

#[tokio::test(start_paused = true)]
async fn late_evaluation_or_outdated_state_revives_no_alert_when_an_isolation_ends() {
    // An evaluation outlasts the first isolation. The longer isolations leave an outdated state.
    let longer = (360..540).step_by(20).map(|seconds| ("keep_firing_for: 1m", seconds));
    for (durations, seconds) in [("for: 5m", 130)].into_iter().chain(longer) {
        let world = firing_with(3, durations).await;
        world.isolate(3);
        // With the query offset, the next slot is the last in which the condition holds.
        world.data.lock().broken_until_ms = world.now();
        assert_after(&world, seconds, RESOLVED).await;
        world.reconnect();
        assert_after(&world, 3 * 60, RESOLVED).await;
    }
}

#[tokio::test(start_paused = true)]
async fn alerts_are_resent_while_queries_hang_and_no_ruler_has_a_majority() {
    let world = firing(2).await;
    world.stop_controller();
    assert_after(&world, 15 * 60, FIRING).await;
    world.reconnect();
    assert_after(&world, 3 * 60, FIRING).await;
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
