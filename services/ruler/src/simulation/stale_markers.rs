//! Tests that a recorded series ends in the first slot without a result, also if a new owner of the
//! group has to repeat that slot.

use std::time::Duration;

use varve_ruler_state::Upload;

use super::world::{MINUTE, World, groups};
use crate::state::{self, Output, SavedState};

const GROUP: &str = "{name: g, rules: [{record: copy, expr: broken}]}";

/// Kills the only ruler for five minutes. The input has no samples for `gap_minutes`, from the first
/// missed slot on. Returns the timestamp of that slot.
pub(super) async fn interrupt(gap_minutes: i64) -> (World, i64) {
    let mut world = World::new(1, groups(GROUP));
    world.run(3).await;
    world.kill(1);
    let missed_ms = world.evaluations("broken").last().unwrap() + MINUTE;
    world.data.lock().broken_gap = missed_ms..missed_ms + gap_minutes * MINUTE;
    world.run(5).await;
    world.start(1);
    (world, missed_ms)
}

async fn assert_ends_at(world: &World, time_ms: i64) {
    world.run(3).await;
    let recorded = &world.data.lock().recorded;
    assert_eq!(recorded.get(&time_ms), Some(&None), "at {time_ms}: {recorded:?}");
}

#[tokio::test(start_paused = true)]
async fn marker_keeps_its_timestamp_after_a_failed_read() {
    for failing_reads in 0..3 {
        let (world, missed_ms) = interrupt(60).await;
        world.data.lock().failing_reads = failing_reads;
        assert_ends_at(&world, missed_ms).await;
    }
}

#[tokio::test(start_paused = true)]
async fn missed_slots_are_recorded_although_every_read_of_the_previous_series_fails() {
    for gap_minutes in 0..3 {
        let (world, missed_ms) = interrupt(gap_minutes).await;
        world.data.lock().failing_reads = usize::MAX;
        world.run(3).await;
        let recorded = &world.data.lock().recorded;
        for time_ms in (gap_minutes..7).map(|minute| missed_ms + minute * MINUTE) {
            assert!(matches!(recorded.get(&time_ms), Some(Some(_))), "at {time_ms}: {recorded:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn series_ends_even_if_a_live_evaluation_has_continued_it() {
    let (world, missed_ms) = interrupt(2).await;
    // The first repeated evaluation is slow, so the live evaluation overtakes it.
    world.data.lock().stall_seconds = vec![20];
    assert_ends_at(&world, missed_ms).await;
}

#[tokio::test(start_paused = true)]
async fn series_ends_in_a_slot_that_release_0_2_has_not_caught_up() {
    let (world, missed_ms) = interrupt(60).await;
    let group = groups(GROUP).into_values().next().unwrap();
    let evaluated_ms = group.schedule.last(world.now());
    let saved: SavedState = SavedState {
        group: group.key.id(),
        evaluated_ms,
        missed_since_ms: Some(missed_ms + group.offset),
        output: Some(Output {
            metrics: group.outputs.clone(),
            time_ms: evaluated_ms - group.offset,
            timing: None,
        }),
        ..SavedState::default()
    };
    world.shared(1).store.put(&state::name(&saved.group), &saved, Upload::Now);
    assert_ends_at(&world, missed_ms).await;
}

#[tokio::test(start_paused = true)]
async fn repetition_does_not_end_the_series_of_a_group_with_a_longer_interval() {
    let group = |name, interval, expr| {
        format!(
            "{{name: {name}, interval: {interval}, align_evaluation_time_on_interval: true, \
             rules: [{{record: copy, expr: {expr}}}]}}"
        )
    };
    let both = [group("long", "5m", "broken"), group("short", "1m", "healthy")].join(",");
    let mut world = World::new(1, groups(&both));
    world.run(5).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    world.kill(1);
    world.run(7).await;
    world.start(1);
    world.run(3).await;
    let recorded = &world.data.lock().recorded;
    assert!(recorded.len() > 2 && recorded.values().all(Option::is_some), "{recorded:?}");
}
