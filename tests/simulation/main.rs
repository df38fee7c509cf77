//! Deterministic simulation of whole clusters.
//!
//! The real cluster table, controller, ingesters, Raft, write path and read path run in simulated
//! time. They communicate by gRPC over a simulated network, and their disks lose unsynced writes.
//!
//! ```text
//! distributor ─▶ five ingesters ◀─ querier with store-gateway
//!      └── acknowledgments ──▶ ledger ◀─ results ──┘
//! ```
//!
//! Each query must return every sample that was acknowledged before it started. The only exception
//! is data on lost disks, whose time range the result must report. Writes and reads must resume
//! after the faults end. Every table version must spread the replicas over the zones.
//!
//! A *schedule* is the sequence of faults for one seed. It includes a split of the tenant's
//! partition. `VARVE_CASES` sets the number of schedules, and `VARVE_SEED` sets the first seed.
//! A failed schedule prints its log.
//!
//! The module [`rules`] simulates rules and late data on a whole server.
#![allow(
    clippy::unwrap_used,
    clippy::print_stderr,
    reason = "tests print progress and panic on failure"
)]

mod clients;
mod clock;
mod faults;
mod history;
mod ledger;
mod process;
mod rules;
#[path = "../../services/varve/src/run/table_store.rs"]
mod table_store;
#[path = "../../crates/cluster/src/tests/zone_spread.rs"]
mod zone_spread;

use std::process::Command;
use std::thread;

use faults::{SimCluster, Split};
use varve_cluster::Table;
use varve_runtime::{LogFormat, init_tracing};
use varve_tests::seed;

/// The number of faults injected per schedule.
const FAULTS: usize = 24;
/// The zones of the five ingesters, one letter each. The seed selects the layout.
const LAYOUTS: [&str; 5] = ["aabbc", "aaabc", "bcaaa", "aabcd", ""];

/// Overrides libc's `getrandom`, which seeds hash maps and Tokio's scheduler, to make runs
/// deterministic.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "hash maps and Tokio cannot be seeded in any other way")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    // SAFETY: the caller guarantees that `buffer` is valid for writes of `len` bytes.
    unsafe { buffer.write_bytes(1, len) };
    len.cast_signed()
}

/// Returns whether the overrides of libc are in effect, and otherwise skips the current test.
fn require_determinism() -> bool {
    varve_testkit::dependency::require_linux("replacing the clocks and the random source of libc")
}

/// Entry points that other tests run in a child process.
mod subprocess {
    use super::*;

    /// Runs the schedule of `VARVE_SEED`. Each schedule needs its own process because Tokio's
    /// seeds depend on the number of runtimes that the process has created.
    #[test]
    #[ignore = "started by other tests"]
    fn one_schedule() -> turmoil::Result {
        init_tracing("info,turmoil=warn", LogFormat::Text)?;
        let seed = seed::seed("one_schedule");
        let zones = LAYOUTS[seed as usize % LAYOUTS.len()];
        let mut cluster = SimCluster::start_in_zones(seed, 0, zones)?;
        // The split happens in the first half, so that many faults affect several partitions.
        let faults_before_split = (seed / 2) as usize % (FAULTS / 2);
        (0..faults_before_split).try_for_each(|_| cluster.inject_fault())?;
        cluster.split(if seed.is_multiple_of(2) { Split::Growth } else { Split::Limit });
        (faults_before_split..FAULTS).try_for_each(|_| cluster.inject_fault())?;
        eprintln!("{:?}", cluster.recover_after_split()?);
        cluster.wait_for_former_groups()?;
        cluster.check_zone_spread()
    }
}

/// Runs the schedule for `seed` in a child process and returns its log.
fn run_schedule(seed: u64) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--nocapture", "--exact", "subprocess::one_schedule"]);
    command.env("VARVE_SEED", seed.to_string());
    let output = command.output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !log.contains("panicked"), "{log}\nVARVE_SEED={seed}");
    log.into_owned()
}

/// Returns the statistics line of a schedule's log.
fn stats(log: &str) -> &str {
    log.lines().find(|line| line.starts_with("Stats {")).unwrap()
}

#[test]
fn cluster_simulation_loses_no_acknowledged_sample() {
    if !require_determinism() {
        return;
    }
    let first = varve_testkit::seed().unwrap_or(0);
    let seeds = first..first + varve_testkit::cases(10, 1000);
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for thread_seeds in (0..threads).map(|index| seeds.clone().skip(index).step_by(threads)) {
            scope.spawn(|| {
                thread_seeds.for_each(|seed| eprintln!("{seed}: {}", stats(&run_schedule(seed))));
            });
        }
    });
}

#[test]
fn simulation_is_deterministic_for_a_seed() {
    if !require_determinism() {
        return;
    }
    let (first, second) = (run_schedule(3), run_schedule(3));
    // The messages contain the names of temporary directories, so compare only their timestamps.
    let times = |log: &str| -> Vec<String> {
        log.lines().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
    };
    assert_eq!((stats(&first), times(&first)), (stats(&second), times(&second)));
}

#[test]
fn shipped_group_is_removed_when_it_needs_an_unopened_replica() -> turmoil::Result {
    if !require_determinism() {
        return Ok(());
    }
    (0..5).try_for_each(|seed| {
        let mut cluster = SimCluster::start(seed)?;
        cluster.break_shipped_group_with_unopened_replica()?;
        cluster.recover()?;
        cluster.wait_for_former_groups()
    })
}

#[test]
fn querier_discovers_new_groups_after_all_ingesters_are_replaced() -> turmoil::Result {
    if !require_determinism() {
        return Ok(());
    }
    // Try several seeds, because in some schedules the querier happens to refresh the cluster table
    // before anything is written.
    (0..10).try_for_each(|seed| {
        let mut cluster = SimCluster::start(seed)?;
        cluster.replace_ingesters_while_querier_is_isolated()?;
        cluster.recover().map(drop)
    })
}

#[test]
fn querier_that_missed_a_split_returns_all_samples() -> turmoil::Result {
    if !require_determinism() {
        return Ok(());
    }
    [Split::Growth, Split::Limit].into_iter().zip(0..).try_for_each(|(reason, seed)| {
        let mut cluster = SimCluster::start_with_limit(seed, 0)?;
        cluster.wait_for_former_groups()?;
        cluster.split_while_querier_is_isolated(reason)?;
        cluster.recover_after_split().map(drop)
    })
}
