//! Tests that the stale markers of a deleted group hide no result of the rules that remain or return.

use super::stale_markers::interrupt;
use super::world::{MINUTE, World, groups};
use crate::checkpoint::Backlog;
use crate::rules::GroupKey;
use crate::state::{Output, SavedState};

/// Returns the state of a deleted group with an interval of one minute, and its last output at `time_ms`.
fn saved(time_ms: i64) -> SavedState {
    let group = groups("{name: old, rules: [{record: copy, expr: broken}]}").into_values().next();
    let group = group.unwrap();
    SavedState {
        group: group.key.id(),
        evaluated_ms: time_ms + group.offset,
        output: Some(Output::new(&group, group.outputs.clone(), time_ms)),
        ..SavedState::default()
    }
}

/// Makes one attempt to end the series. Returns whether it has finished, and the markers after `since_ms`.
async fn end(world: &World, saved: &SavedState, since_ms: i64) -> (bool, Vec<i64>) {
    end_at(world, saved, world.now(), since_ms).await
}

/// Like [`end`], for a group that was deleted at `deleted_ms`.
async fn end_at(
    world: &World,
    saved: &SavedState,
    deleted_ms: i64,
    since_ms: i64,
) -> (bool, Vec<i64>) {
    let key = GroupKey::from_id(&saved.group).unwrap();
    let is_finished = world.shared(1).end_series_of(&key, saved, deleted_ms).await;
    let data = world.data.lock();
    let markers = data.recorded.range(since_ms..).filter(|(_, value)| value.is_none());
    (is_finished, markers.map(|(time_ms, _)| *time_ms).collect())
}

#[tokio::test(start_paused = true)]
async fn marker_precedes_the_first_missed_slot() {
    let world = World::new(1, groups(""));
    let time_ms = world.now();
    world.data.lock().recorded.insert(time_ms, Some(1.0));
    world.run(5).await;
    assert_eq!(end(&world, &saved(time_ms), time_ms).await, (true, vec![time_ms + MINUTE - 1]));
}

#[tokio::test(start_paused = true)]
async fn result_of_an_aligned_group_lasts_until_its_next_slot() {
    let remaining = groups(
        "{name: g, interval: 5m, align_evaluation_time_on_interval: true, \
         rules: [{record: copy, expr: broken}]}",
    );
    let world = World::new(1, remaining);
    world.run(11).await;
    let time_ms = *world.evaluations("broken").last().unwrap();
    world.data.lock().broken_until_ms = time_ms;
    assert_eq!(end(&world, &saved(time_ms), time_ms).await, (false, vec![]));
    world.run(5).await;
    assert_eq!(end(&world, &saved(time_ms), time_ms).await, (true, vec![time_ms + 5 * MINUTE]));
}

#[tokio::test(start_paused = true)]
async fn series_of_a_rule_that_was_behind_ends_after_its_successor_has_caught_up() {
    let (world, missed_ms) = interrupt(60).await;
    world.data.lock().stall_seconds = vec![90];
    let time_ms = missed_ms + MINUTE / 2;
    world.data.lock().recorded.insert(time_ms, Some(1.0));
    let mut saved = saved(time_ms + 3 * MINUTE);
    let next_ms = Some(saved.evaluated_ms - 2 * MINUTE);
    saved.backlogs.push(Backlog { name: "copy".into(), next_ms, ..Backlog::default() });
    world.run(1).await;
    assert_eq!(end(&world, &saved, time_ms).await, (false, vec![]));
    world.run(2).await;
    assert_eq!(end(&world, &saved, time_ms).await, (true, vec![time_ms + MINUTE - 1]));
}

#[tokio::test(start_paused = true)]
async fn series_of_a_moved_rule_waits_for_the_next_pass_of_its_new_group() {
    let world = World::new(1, groups("{name: g, rules: [{record: copy, expr: broken}]}"));
    world.data.lock().broken_until_ms = 0;
    world.run(3).await;
    // The last pass of the new group follows the last sample, but precedes the move.
    let time_ms = world.evaluations("broken").last().unwrap() - 1;
    world.data.lock().recorded.insert(time_ms, Some(1.0));
    let (saved, moved_ms) = (saved(time_ms), world.now());
    assert_eq!(end_at(&world, &saved, moved_ms, time_ms).await, (false, vec![]));
    world.data.lock().broken_until_ms = i64::MAX;
    world.run(1).await;
    assert_eq!(end_at(&world, &saved, moved_ms, time_ms).await, (true, vec![]));
}

#[tokio::test(start_paused = true)]
async fn series_waits_for_a_successor_that_has_yet_to_resume() {
    let (world, missed_ms) = interrupt(60).await;
    world.data.lock().stall_seconds = vec![90, 90];
    let time_ms = missed_ms + MINUTE / 2;
    world.data.lock().recorded.insert(time_ms, Some(1.0));
    world.run(1).await;
    assert_eq!(end(&world, &saved(time_ms), time_ms).await, (false, vec![]));
    world.run(5).await;
    assert_eq!(end(&world, &saved(time_ms), time_ms).await, (true, vec![time_ms + MINUTE - 1]));
}
