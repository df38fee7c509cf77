//! Whole clusters in simulated time: the real table, controller, ingesters, Raft, appends and
//! reads, by gRPC over a simulated network, on disks that lose what was not synced.
//!
//! ```text
//! distributor ─▶ five ingesters ◀─ querier with store-gateway
//!      └── acknowledgements ─▶ ledger ◀─ answers ──┘
//! ```
//!
//! Each answer must have all that was acknowledged before it was asked for, unless disks were
//! given up and it tells of that time. When the faults end, writes and reads must go on.
//! `VARVE_CASES` says how many schedules run, `VARVE_SEED` which is the first; one that fails
//! shows its log.
#![allow(clippy::unwrap_used, clippy::print_stderr, reason = "a test reports and fails loudly")]

mod clients;
mod faults;
mod ledger;
mod process;
#[path = "../../services/varve/src/run/table_store.rs"]
mod table_store;

use std::process::Command;
use std::thread;

use faults::Site;
use varve_runtime::{LogFormat, init_tracing};
use varve_tests::seed;

/// Faults of one schedule.
const FAULTS: usize = 24;

/// Takes the place of the C library's function, from which hash maps and Tokio's scheduler draw
/// their seeds.
#[expect(unsafe_code, reason = "neither can be given a seed otherwise")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, len: usize, _flags: u32) -> isize {
    // SAFETY: the caller lends `len` bytes.
    unsafe { buffer.write_bytes(1, len) };
    len.cast_signed()
}

#[test]
#[ignore = "the other tests run it, in a process of its own: Tokio's seeds count its runtimes"]
fn one_schedule() -> turmoil::Result {
    init_tracing("info,turmoil=warn", LogFormat::Text)?;
    let mut site = Site::start(seed::seed("one_schedule"))?;
    (0..FAULTS).try_for_each(|_| site.strike())?;
    eprintln!("{:?}", site.recover()?);
    site.settle()
}

/// Runs a schedule; returns its tally.
fn schedule(seed: u64) -> String {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--nocapture"]).env("VARVE_SEED", seed.to_string());
    let output = command.output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !log.contains("panicked"), "{log}\nVARVE_SEED={seed}");
    log.lines().find(|line| line.starts_with("Tally")).unwrap().to_owned()
}

#[test]
fn nothing_acknowledged_is_lost_or_left_out() {
    let first = seed::given().unwrap_or(0);
    let seeds = first..first + varve_testkit::cases(1000);
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for own in (0..threads).map(|at| seeds.clone().skip(at).step_by(threads)) {
            scope.spawn(|| own.for_each(|seed| eprintln!("{seed}: {}", schedule(seed))));
        }
    });
}

#[test]
fn a_seed_gives_the_same_run() {
    assert_eq!(schedule(3), schedule(3));
}

#[test]
fn a_querier_that_knows_no_group_finds_the_new_ones() -> turmoil::Result {
    // In some schedules it looks into the bucket by itself before anything is written.
    (0..10).try_for_each(|seed| {
        let mut site = Site::start(seed)?;
        site.replace_all_unseen()?;
        site.recover().map(drop)
    })
}
