//! Tests the output that a group offers to the check for duplicate metrics.

use std::time::Duration;

use tokio::time::sleep;

use super::world::{World, groups};

#[tokio::test(start_paused = true)]
async fn output_is_readable_while_the_next_evaluation_runs() {
    // Each query takes five seconds, so the group is idle for only 1% of the time.
    let group = "{name: busy, interval: 5050ms, rules: [{record: copy, expr: slow}]}";
    let world = World::new(1, groups(group));
    world.run(1).await;
    for _ in 0..20 {
        let [slot_ms] = world.output_slots()[..] else { panic!("no output at {}", world.now()) };
        assert!(world.now() - slot_ms <= 2 * 5_050, "the output of {slot_ms} is outdated");
        sleep(Duration::from_millis(700)).await;
    }
}
