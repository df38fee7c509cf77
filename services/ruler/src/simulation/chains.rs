//! Tests that a failure reaches all rules that depend on the failed rule, and that they recover.

use super::world::{MINUTE, World, groups, tenant_groups};
use crate::discovery::Groups;

/// The readers of the metric `second`.
const READERS: &str = "{name: c, rules: [{record: third, expr: second}]}, \
                       {name: alerts, rules: [{alert: Broken, expr: broken or second}]}";

/// Lets the queries of `load` fail for some minutes. Asserts that the [`READERS`] keep their alert,
/// and repeat each slot after the last evaluation of `input`, the expression that records `second`.
/// The checked slots begin `from` minutes after the start of the failure.
async fn assert_readers_follow_failure(rulers: u64, mut all: Groups, input: &str, from: i64) {
    all.extend(groups("", READERS));
    let world = World::new(rulers, all);
    world.run(3).await;
    let since_ms = world.now() + from * MINUTE;
    world.data.lock().failing = Some("load");
    world.run(4).await;
    world.data.lock().broken_until_ms = 0;
    world.run(5).await;
    assert_eq!(world.alertmanager.history("Broken"), (1, true));

    world.data.lock().failing = None;
    world.run(6).await;
    assert_eq!(world.alertmanager.history("Broken"), (1, false));
    world.assert_no_gap("second");
    let queries = world.data.lock().queries.clone();
    for time in world.evaluations("second").into_iter().filter(|time| *time >= since_ms) {
        let is_input =
            |(expr, at): &(String, i64)| expr == input && (time - MINUTE..time).contains(at);
        let read = queries.iter().rposition(|(expr, at)| expr == "second" && *at == time).unwrap();
        let written = queries.iter().rposition(is_input).unwrap();
        assert!(written < read, "at {time}: {queries:?}");
    }
}

/// Asserts that an alert on the metrics `a` and `b` can fire after the queries of `load` have failed.
async fn assert_cycle_recovers(mut all: Groups) {
    all.extend(groups("", "{name: alerts, rules: [{alert: Broken, expr: broken or a or b}]}"));
    let world = World::new(2, all);
    world.data.lock().broken_until_ms = 0;
    world.run(3).await;
    world.data.lock().failing = Some("load");
    world.run(5).await;
    world.data.lock().failing = None;
    world.data.lock().broken_until_ms = i64::MAX;
    world.run(5).await;
    assert_eq!(world.alertmanager.history("Broken"), (1, true));
}

#[tokio::test(start_paused = true)]
async fn failure_follows_a_chain_across_groups() {
    let rules = "{name: a, rules: [{record: first, expr: load}]}, \
                 {name: b, rules: [{record: second, expr: first}]}";
    assert_readers_follow_failure(3, groups("", rules), "first", -1).await;
}

#[tokio::test(start_paused = true)]
async fn failure_follows_a_chain_across_tenants() {
    let mut all = tenant_groups("team", "", "{name: a, rules: [{record: first, expr: load}]}");
    all.extend(groups(
        "",
        "{name: b, source_tenants: [team], rules: [{record: second, expr: first}]}",
    ));
    assert_readers_follow_failure(3, all, "first", -1).await;
}

#[tokio::test(start_paused = true)]
async fn cycle_across_tenants_recovers() {
    let rules = "{name: a, source_tenants: [anonymous], rules: [{record: a, expr: load or b}]}";
    let mut all = tenant_groups("team", "", rules);
    all.extend(groups("", "{name: b, source_tenants: [team], rules: [{record: b, expr: a}]}"));
    assert_cycle_recovers(all).await;
}

#[tokio::test(start_paused = true)]
async fn failure_follows_a_chain_within_a_group() {
    let rules = "{name: a, rules: [{record: first, expr: load}, {record: second, expr: first}]}";
    assert_readers_follow_failure(1, groups("", rules), "first", -1).await;
}

#[tokio::test(start_paused = true)]
async fn failure_reaches_an_earlier_rule_of_the_group() {
    let rules = "{name: a, rules: [{record: second, expr: first}, {record: first, expr: load}]}";
    // `second` reads the result of the previous slot.
    assert_readers_follow_failure(1, groups("", rules), "first", 1).await;
}

#[tokio::test(start_paused = true)]
async fn cycle_within_a_group_recovers() {
    let rules = "{name: a, rules: [{record: b, expr: a}, {record: a, expr: load or b}]}";
    assert_cycle_recovers(groups("", rules)).await;
}

#[tokio::test(start_paused = true)]
async fn failure_follows_a_rule_that_reads_its_own_result_in_each_cluster() {
    let rules = "{name: a, rules: [{record: first, expr: load}]}, \
                 {name: b, rules: [{record: second, expr: first or second}]}";
    let mut all = groups("eu", rules);
    all.extend(groups("us", rules));
    assert_readers_follow_failure(1, all, r#"first{cluster="eu"} or second{cluster="eu"}"#, -1)
        .await;
}

#[tokio::test(start_paused = true)]
async fn cycle_through_a_cluster_and_a_global_group_recovers() {
    let mut all = groups("eu", "{name: a, rules: [{record: a, expr: load or b}]}");
    all.extend(groups("", "{name: b, rules: [{record: b, expr: '{__name__=~\"a|c\"}'}]}"));
    assert_cycle_recovers(all).await;
}

#[tokio::test(start_paused = true)]
async fn cycle_of_rules_with_the_same_name_recovers() {
    let rules = "{name: a, rules: [{record: a, expr: load or a}]}, \
                 {name: b, rules: [{record: a, expr: a}]}";
    assert_cycle_recovers(groups("", rules)).await;
}

#[tokio::test(start_paused = true)]
async fn groups_that_read_each_other_without_a_cycle_of_rules_recover() {
    let rules = "{name: a, rules: [{record: first, expr: load}, {record: a, expr: b}]}, \
                 {name: b, rules: [{record: b, expr: first}]}";
    assert_cycle_recovers(groups("", rules)).await;
}
