//! Tests which slots a group repeats after a pass that took longer than its interval.

use std::collections::BTreeSet;

use super::world::{World, groups};

const INTERVAL_MS: i64 = 5_000;

#[tokio::test(start_paused = true)]
async fn only_a_single_short_stall_loses_no_slot() {
    for (stall_seconds, loses_slots) in [(&[20][..], false), (&[40], true), (&[20; 4], true)] {
        let rules = "{name: g, interval: 5s, rules: [{record: copy, expr: broken}]}";
        let world = World::new(1, groups(rules));
        world.run(1).await;
        world.data.lock().stall_seconds = stall_seconds.to_vec();
        world.run(3).await;

        let times = Vec::from_iter(BTreeSet::from_iter(world.evaluations("broken")));
        let has_gap = times.windows(2).any(|pair| pair[1] - pair[0] > INTERVAL_MS);
        assert_eq!(has_gap, loses_slots, "stalls of {stall_seconds:?} s: {times:?}");
    }
}
