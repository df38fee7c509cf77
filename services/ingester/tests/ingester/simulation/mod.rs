//! Crash simulation of an ingester and its local bucket.
//!
//! The real code for appends, seals, cuts, shipping, catalog commits, garbage collection and
//! restarts runs on one [`varve_disk::SimDisk`] that can crash during any change. After every
//! crash, startup must succeed. Every acknowledged sample must be in the heads or in the blocks of
//! the newest catalog version, with the right value, and nothing that was not sent may appear.
//!
//! * `VARVE_SIM_CRASHES`: the number of crashes.
//! * `VARVE_SIM_SEED`: the only seed to run, or the first seed if `VARVE_SIM_CRASHES` is set. Runs
//!   are deterministic on any machine.
//! * `VARVE_SIM_TRACE`: prints every operation.
#![allow(clippy::print_stdout, reason = "the simulation prints progress and statistics")]

mod boot;
mod model;
mod read;
mod replay;
mod syncs;
mod world;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use world::{BOOTS, World};

#[expect(
    clippy::disallowed_methods,
    reason = "environment variables select the seed and run length"
)]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Number of crashes between progress reports.
const PROGRESS_INTERVAL: u64 = 50_000;

#[test]
fn crashes_never_lose_acknowledged_samples() {
    let (seed, crashes) = (setting("VARVE_SIM_SEED"), setting("VARVE_SIM_CRASHES"));
    let first = seed.unwrap_or(0);
    let count = match (seed, crashes) {
        (Some(_), None) => 1,
        (_, crashes) => crashes.unwrap_or(varve_testkit::by_tier(1000, 10_000)).div_ceil(BOOTS),
    };
    let began = Instant::now();
    let (seeds, events) = (AtomicU64::new(first), Mutex::new(Vec::new()));
    let run_seeds = || {
        loop {
            let seed = seeds.fetch_add(1, Relaxed);
            if seed >= first + count {
                return;
            }
            let mut world = World::new(seed);
            if let Err(error) = world.run() {
                panic!("VARVE_SIM_SEED={seed}: {error}");
            }
            world.events.add_to(&mut events.lock().unwrap());
            let (done, seconds) = ((seed - first + 1) * BOOTS, began.elapsed().as_secs_f64());
            if done.is_multiple_of(PROGRESS_INTERVAL) {
                let rate = done as f64 / seconds;
                println!("seeds {first} to {seed}: {done} crashes in {seconds:.1} s, {rate:.0}/s");
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(run_seeds);
        }
    });
    println!("{:?}", events.into_inner().unwrap());
}
