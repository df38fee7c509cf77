//! Tests that groups wait for their input, and then catch up in order.

use std::time::Duration;

use varve_service::TenantProgress;

use super::world::{MINUTE, World, groups, tenant_groups};
use crate::group::Cause;

const BROKEN: &str = "{name: alerts, rules: [{alert: Broken, expr: broken}]}";

fn cluster_progress(delivered_ms: i64) -> TenantProgress {
    let clusters = [("eu".to_owned(), delivered_ms), ("us".to_owned(), i64::MAX)].into();
    TenantProgress { clusters, ..TenantProgress::default() }
}

fn recovering(delivered_ms: i64) -> TenantProgress {
    let recovering = Some(("cluster \"eu\"".to_owned(), delivered_ms));
    TenantProgress { recovering, ..TenantProgress::default() }
}

/// Asserts that the last evaluation of `reader` for each time since `since_ms` has followed the
/// evaluation of `input` that it reads.
fn assert_follows_input(world: &World, reader: &str, input: &str, since_ms: i64) {
    world.assert_no_gap(reader);
    let queries = world.data.lock().queries.clone();
    for time in world.evaluations(reader).into_iter().filter(|time| *time >= since_ms) {
        let is_input =
            |(expr, at): &(String, i64)| expr == input && (time - MINUTE..time).contains(at);
        let last = queries.iter().rposition(|(expr, at)| expr == reader && *at == time).unwrap();
        assert!(queries[..last].iter().any(is_input), "{reader} at {time}: {queries:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn group_waits_for_its_cluster_and_keeps_its_alert_firing() {
    let mut all = groups("eu", BROKEN);
    all.extend(groups("us", "{name: other, rules: [{record: copy, expr: load}]}"));
    // This group reads the output of both clusters.
    all.extend(groups(
        "",
        "{name: global, rules: [{record: total, expr: '{__name__=~\"copy|ALERTS\"}'}]}",
    ));
    let world = World::new(1, all);
    world.run(3).await;
    let cut_ms = world.now();
    world.data.lock().broken_until_ms = cut_ms - 1;
    world.set_progress(cluster_progress(cut_ms));
    world.run(20).await;

    let eu = r#"broken{cluster="eu"}"#;
    assert!(world.evaluations(eu).iter().all(|time| *time < cut_ms));
    assert_eq!(world.alertmanager.history("Broken"), (1, true));
    let [wait] = &world.waits()[..] else { panic!("{:?}", world.waits()) };
    assert_eq!((wait.cause, wait.input.as_str()), (Cause::Cluster, r#"samples from cluster "eu""#));
    world.assert_no_gap(r#"load{cluster="us"}"#);
    world.assert_no_gap(r#"{__name__=~"copy|ALERTS"}"#);

    world.data.lock().broken_until_ms = i64::MAX;
    world.set_progress(cluster_progress(i64::MAX));
    world.run(1).await;
    world.assert_no_gap(eu);
    assert!(world.evaluations(eu).is_sorted_by(|a, b| a < b));
    assert_eq!((world.alertmanager.history("Broken"), world.waits()), ((1, true), Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn group_waits_for_the_senders_of_the_tenants_that_it_reads() {
    let group = |name: &str, sources: &str| {
        format!(
            "{{name: {name}, source_tenants: [{sources}], rules: [{{record: r, expr: {name}}}]}}"
        )
    };
    let mut all = tenant_groups("global", "", &group("reader", "anonymous"));
    all.extend(tenant_groups("global", "", &group("denied", "anonymous, forbidden")));
    all.extend(groups("", &group("unaffected", "team")));
    let world = World::new(1, all);
    world.run(3).await;
    let cut_ms = world.now();
    world.set_progress(recovering(cut_ms));
    world.run(5).await;

    assert!(world.evaluations("reader").iter().all(|time| *time < cut_ms));
    let [wait] = &world.waits()[..] else { panic!("{:?}", world.waits()) };
    assert_eq!(wait.input, r#"the backlog of cluster "eu" in tenant anonymous"#);
    world.assert_no_gap("unaffected");
    assert!(world.evaluations("denied").is_empty());

    world.set_progress(TenantProgress::default());
    world.run(1).await;
    world.assert_no_gap("reader");
}

#[tokio::test(start_paused = true)]
async fn last_failure_of_a_dead_cluster_does_not_block_its_readers() {
    let mut all = groups("eu", "{name: input, rules: [{record: copy, expr: load}]}");
    all.extend(groups("", "{name: global, rules: [{alert: Broken, expr: broken or copy}]}"));
    let world = World::new(1, all);
    world.data.lock().broken_until_ms = 0;
    world.run(3).await;
    world.data.lock().failing = Some("load");
    world.run(2).await;
    world.set_progress(cluster_progress(world.now() - MINUTE));
    world.data.lock().broken_until_ms = i64::MAX;
    world.run(4).await;
    assert_eq!(world.alertmanager.history("Broken"), (1, true));
}

#[tokio::test(start_paused = true)]
async fn alerts_of_a_slow_cluster_fire_and_resolve_late() {
    let world = World::new(1, groups("eu", BROKEN));
    world.data.lock().broken_until_ms = world.now() + 5 * MINUTE;
    for (minutes, expected) in [(9, (0, false)), (6, (1, true)), (2, (1, false))] {
        for _ in 0..minutes {
            world.set_progress(cluster_progress(world.now() - 9 * MINUTE));
            world.run(1).await;
        }
        assert_eq!(world.alertmanager.history("Broken"), expected, "after {minutes} more minutes");
    }
}

#[tokio::test(start_paused = true)]
async fn groups_catch_up_after_their_inputs_on_any_ruler() {
    let readers =
        (0..6).map(|i| format!("{{name: r{i}, rules: [{{record: r{i}, expr: copy + {i}}}]}}"));
    let input = "{name: input, rules: [{record: copy, expr: slow}]}".to_owned();
    let mut world =
        World::new(3, groups("", &readers.chain([input]).collect::<Vec<_>>().join(",")));
    world.run(3).await;
    let outage_ms = world.now();
    (1..=3).for_each(|node| world.kill(node));
    world.run(9).await;
    world.set_progress(recovering(outage_ms));
    (1..=3).for_each(|node| world.start(node));
    world.run(1).await;
    assert_eq!(world.waits().iter().filter(|wait| wait.cause == Cause::Outage).count(), 7);
    assert!(world.data.lock().queries.iter().all(|(_, time)| *time < outage_ms));

    world.set_progress(TenantProgress::default());
    world.run(3).await;
    (0..6).for_each(|i| world.assert_no_gap(&format!("copy + {i}")));
    let mut input_ms = i64::MIN;
    for (text, time) in world.data.lock().queries.iter().filter(|(_, time)| *time >= outage_ms) {
        match text.as_str() {
            "slow" => input_ms = input_ms.max(*time),
            _ if text.starts_with("copy") => {
                assert!(input_ms.max(outage_ms) + MINUTE >= *time, "{text} at {time}");
            }
            _ => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn groups_wait_for_an_input_that_moves_to_another_ruler() {
    let pairs = (0..12).map(|i| {
        format!(
            "{{name: i{i}, rules: [{{record: copy{i}, expr: load{i}}}]}}, \
             {{name: r{i}, rules: [{{record: total{i}, expr: copy{i}}}]}}"
        )
    });
    let mut world = World::new(2, groups("eu", &pairs.collect::<Vec<_>>().join(",")));
    world.run(3).await;
    let cut_ms = world.now();
    world.set_progress(cluster_progress(cut_ms));
    world.run(9).await;
    // The samples arrive after the old owners have stopped, and before the new owner has started.
    world.start(3);
    world.stall(3);
    tokio::time::sleep(Duration::from_secs(10)).await;
    world.set_progress(cluster_progress(i64::MAX));
    tokio::time::sleep(Duration::from_secs(10)).await;
    world.start(3);
    world.run(3).await;
    assert!(world.group_count(3) > 0);
    for i in 0..12 {
        let [reader, input] = ["copy", "load"].map(|name| format!(r#"{name}{i}{{cluster="eu"}}"#));
        assert_follows_input(&world, &reader, &input, cut_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn groups_repeat_the_slots_that_their_input_has_failed_to_catch_up() {
    let readers =
        (0..6).map(|i| format!("{{name: r{i}, rules: [{{record: r{i}, expr: copy + {i}}}]}}"));
    let input = "{name: input, rules: [{record: copy, expr: load}]}".to_owned();
    let world = World::new(3, groups("", &readers.chain([input]).collect::<Vec<_>>().join(",")));
    world.run(3).await;
    let outage_ms = world.now();
    world.set_progress(recovering(outage_ms));
    world.run(9).await;
    // The live evaluations of the input succeed, but its catch-up fails.
    world.data.lock().failing = Some("load");
    world.data.lock().failing_until_ms = Some(outage_ms + 5 * MINUTE);
    world.set_progress(TenantProgress::default());
    world.run(3).await;
    world.data.lock().failing = None;
    world.run(4).await;
    (0..6).for_each(|i| assert_follows_input(&world, &format!("copy + {i}"), "load", outage_ms));
}

#[tokio::test(start_paused = true)]
async fn failing_catch_up_does_not_block_the_alerts_that_read_live_results() {
    let rules = "{name: input, rules: [{record: copy, expr: load}, {record: other, expr: idle}]}, \
                 {name: reader, rules: [{alert: Broken, expr: broken or copy}]}";
    let world = World::new(1, groups("", rules));
    world.data.lock().broken_until_ms = 0;
    world.data.lock().failing = Some("idle");
    world.run(3).await;
    world.set_progress(recovering(world.now()));
    world.run(9).await;
    world.set_progress(TenantProgress::default());
    world.data.lock().broken_until_ms = i64::MAX;
    world.run(3).await;
    assert_eq!(world.alertmanager.history("Broken"), (1, true));
}

#[tokio::test(start_paused = true)]
async fn group_does_not_overtake_its_input_if_the_progress_of_its_cluster_moves_backward() {
    let rules = "{name: input, rules: [{record: copy, expr: slow}]}, \
                 {name: reader, rules: [{record: total, expr: copy}]}";
    let world = World::new(1, groups("eu", rules));
    world.run(3).await;
    let cut_ms = world.now();
    world.set_progress(cluster_progress(cut_ms));
    world.run(9).await;
    world.set_progress(cluster_progress(i64::MAX));
    tokio::time::sleep(Duration::from_secs(2)).await;
    world.set_progress(cluster_progress(cut_ms));
    world.run(1).await;
    world.set_progress(cluster_progress(i64::MAX));
    world.run(2).await;
    assert_follows_input(&world, r#"copy{cluster="eu"}"#, r#"slow{cluster="eu"}"#, cut_ms);
}

#[tokio::test(start_paused = true)]
async fn group_does_not_overtake_its_input_after_a_short_wait() {
    let rules = "{name: input, interval: 6s, rules: [{record: copy, expr: slow}]}, \
                 {name: reader, interval: 6s, rules: [{record: total, expr: copy}]}";
    let world = World::new(1, groups("", rules));
    world.run(1).await;
    let wait_ms = world.now() - MINUTE;
    world.set_progress(recovering(wait_ms));
    tokio::time::sleep(Duration::from_secs(13)).await;
    world.set_progress(TenantProgress::default());
    world.run(1).await;
    let queries = world.data.lock().queries.clone();
    let second_slot = |expr: &str, time: i64| expr == "copy" && time >= wait_ms + 6_000;
    let at = queries.iter().position(|(expr, time)| second_slot(expr, *time)).unwrap();
    let is_input = |(expr, time): &(String, i64)| expr == "slow" && *time >= queries[at].1 - 6_000;
    assert!(queries[..at].iter().any(is_input), "{queries:?}");
}

#[tokio::test(start_paused = true)]
async fn group_reads_the_latest_slot_of_its_input_on_any_ruler() {
    // With this many readers, some slots are in the five seconds that the input takes.
    let readers =
        (0..60).map(|i| format!("{{name: r{i}, rules: [{{record: r{i}, expr: copy + {i}}}]}}"));
    let input = "{name: input, rules: [{record: copy, expr: slow}]}".to_owned();
    let world = World::new(3, groups("", &readers.chain([input]).collect::<Vec<_>>().join(",")));
    world.run(5).await;
    let mut input_ms = None;
    for (text, time) in &world.data.lock().queries {
        if text == "slow" {
            input_ms = Some(*time);
        } else if text.starts_with("copy") {
            assert!(input_ms.is_none_or(|ms| *time <= ms + MINUTE), "{text} at {time}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_slow_evaluation_loses_no_slot() {
    let world = World::new(1, groups("", BROKEN));
    world.run(2).await;
    world.data.lock().stall = Duration::from_secs(200);
    world.run(6).await;
    world.assert_no_gap("broken");
    assert_eq!(world.alertmanager.history("Broken"), (1, true));
}

#[tokio::test(start_paused = true)]
async fn groups_that_read_each_other_catch_up() {
    let rules =
        "{name: a, rules: [{record: a, expr: b}]}, {name: b, rules: [{record: b, expr: a}]}";
    let world = World::new(2, groups("", rules));
    world.run(2).await;
    world.set_progress(recovering(world.now()));
    world.run(10).await;
    world.set_progress(TenantProgress::default());
    world.run(2).await;
    ["a", "b"].into_iter().for_each(|expr| world.assert_no_gap(expr));
}
