//! The global allocator, and the background work that returns free memory to the operating system.
//!
//! mimalloc cleans up a thread's memory only when that thread allocates. It then reclaims the pages
//! that other threads have emptied, and releases pages that have been free for a second. An idle
//! process does not allocate, so hundreds of MiB would stay resident after a burst of queries.
//!
//! To prevent that, each thread triggers this cleanup (a *collection*) before it becomes idle, at
//! most once per second. These collections keep recently freed memory available for reuse.
//!
//! Only its owner allocates from a page, so each thread gradually accumulates several MiB of sparse
//! pages. Idle blocking threads therefore exit quickly, which lets other threads fill these pages.
//! Every few seconds, a blocking thread runs a forced collection.
//!
//! A busy process frees hundreds of MiB per second, and each of its threads retains several MiB of
//! empty pages. That can fill a small container. Near the memory limit, collections are therefore
//! more frequent, and forced.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use varve_runtime::memory::memory_limit;

use crate::process_memory::resident_bytes;

/// The global allocator. The write path allocates many small, short-lived buffers. With the system
/// allocator, they take a third of the write time and fragment the heap.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Interval between collections on each thread. mimalloc retains an empty page for reuse for up to
/// 16 collections, or 4 if the page is large.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long an idle blocking thread stays alive. Tokio wakes idle threads in turn, so ten tasks
/// within this period keep ten threads alive. Starting a thread takes about 50 µs.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(100);
/// Number of task polls after which a busy worker checks its sockets and timers. Applying a batch of
/// new series takes milliseconds. With Tokio's default of 61, a node that is short of CPU time would
/// send no Raft beacons for longer than the election timeout.
const POLLS_PER_EVENT_CHECK: u32 = 4;
/// Number of collection intervals between forced collections.
const BLOCKING_COLLECT_TICKS: u64 = 3;
/// Minimum interval between checks of the resident memory against the memory limit. Only Linux has
/// container limits, and a check costs more on other systems.
const PRESSURE_CHECK_INTERVAL: Duration =
    Duration::from_millis(if cfg!(target_os = "linux") { 50 } else { 1000 });
/// Bytes per millisecond by which the process is assumed to grow at most. A process far below its
/// limit therefore checks less often.
const MAX_GROWTH_PER_MS: u64 = 4 << 20;
/// Percentage of the memory limit above which each check releases all free memory.
const PRESSURE_PERCENT: u64 = 60;

/// A counter that makes a collection due on every thread when it advances.
static EPOCH: AtomicU64 = AtomicU64::new(0);
/// Whether the resident memory exceeded [`PRESSURE_PERCENT`] at the last check.
static IS_NEAR_LIMIT: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// The value of `EPOCH` at this thread's last collection.
    static LAST_EPOCH: Cell<u64> = const { Cell::new(0) };
}

/// Starts the thread that releases free memory while the process is near its memory limit. A task
/// would not run on time when the runtime is overloaded.
fn spawn_pressure_monitor() -> std::io::Result<()> {
    let threshold = memory_limit() / 100 * PRESSURE_PERCENT;
    let monitor = move || {
        loop {
            let resident = resident_bytes();
            let is_near_limit = resident > threshold;
            IS_NEAR_LIMIT.store(is_near_limit, Ordering::Relaxed);
            if is_near_limit {
                EPOCH.fetch_add(1, Ordering::Relaxed);
                collect(true);
            }
            let safe_ms = threshold.saturating_sub(resident) / MAX_GROWTH_PER_MS;
            std::thread::sleep(Duration::from_millis(safe_ms).max(PRESSURE_CHECK_INTERVAL));
        }
    };
    std::thread::Builder::new().name("memory-pressure".into()).spawn(monitor).map(drop)
}

/// Builds a runtime whose threads collect free memory before they become idle, and starts the
/// background collections. Call this at most once in a process.
pub(crate) fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    varve_runtime::set_idle_hook(collect_if_due);
    let mut builder = Builder::new_multi_thread();
    // Even with one core, a task that computes for milliseconds must not delay all other tasks.
    if std::thread::available_parallelism().is_ok_and(|cores| cores.get() == 1) {
        builder.worker_threads(2);
    }
    let runtime = builder
        .enable_all()
        .event_interval(POLLS_PER_EVENT_CHECK)
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .on_thread_park(collect_if_due)
        .build()?;
    runtime.spawn(collect_periodically());
    spawn_pressure_monitor()?;
    Ok(runtime)
}

/// Advances the epoch at every interval and wakes the workers, so that each one collects before it
/// parks again.
async fn collect_periodically() {
    let workers = Handle::current().metrics().num_workers();
    let mut ticks = tokio::time::interval(COLLECT_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for tick in 0..=u64::MAX {
        ticks.tick().await;
        EPOCH.fetch_add(1, Ordering::Relaxed);
        if tick.is_multiple_of(BLOCKING_COLLECT_TICKS) {
            drop(varve_runtime::spawn_blocking(|| collect(true)));
        }
        // Spawn tasks to wake the workers. Each woken worker wakes another idle worker, so all of
        // them wake up.
        (0..2 * workers).for_each(|_| drop(varve_runtime::spawn(async { collect_if_due() })));
    }
}

/// Releases this thread's empty pages, and memory that any thread freed over a second ago. Near the
/// memory limit, releases all free memory. Runs at most once per epoch.
fn collect_if_due() {
    let now = EPOCH.load(Ordering::Relaxed);
    if LAST_EPOCH.replace(now) != now {
        collect(IS_NEAR_LIMIT.load(Ordering::Relaxed));
    }
}

#[expect(unsafe_code, reason = "the mimalloc crate does not expose this function")]
fn collect(force: bool) {
    unsafe extern "C" {
        /// With `force`, this also releases memory that is likely to be reused.
        safe fn mi_collect(force: bool);
    }
    mi_collect(force);
}
