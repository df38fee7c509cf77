//! Checks that the simulation is deterministic: the same seed gives the same operations, results,
//! bytes and syncs.

use std::cell::RefCell;

use super::world::World;

/// Returns the trace of a run. Each boot ends with the digest of the disk's history.
fn run(seed: u64) -> Vec<String> {
    let mut world = World::new(seed);
    world.notes = Some(RefCell::default());
    if let Err(error) = world.run() {
        panic!("VARVE_SIM_SEED={seed}: {error}");
    }
    world.notes.unwrap_or_default().into_inner()
}

#[test]
fn simulation_is_deterministic() {
    let seeds = super::setting("VARVE_SIM_SEED").map_or(0..40, |seed| seed..seed + 1);
    for seed in seeds {
        let (first, again) = (run(seed), run(seed));
        let equal = first.iter().zip(&again).take_while(|(a, b)| a == b).count();
        assert!(
            equal == first.len() && equal == again.len(),
            "VARVE_SIM_SEED={seed}: {equal} equal lines, then {:?} and {:?}",
            first.get(equal),
            again.get(equal),
        );
        assert!(first.len() > 20, "VARVE_SIM_SEED={seed}: {} lines", first.len());
    }
}
