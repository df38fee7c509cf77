//! Simulated time for the nodes and for the libraries that read the system clocks.
//!
//! Tokio's clock is simulated, but some libraries bypass it. For example, `h2` forgets a reset
//! stream after one second of real time, so a schedule would depend on the speed of the machine.

use std::cell::Cell;
use std::time::Duration;

use varve_model::WINDOW_MS;
use varve_runtime::Clock;

/// The start time of every schedule, in milliseconds. It is chosen so that a two-hour window ends
/// during the run.
pub(crate) const START_MS: i64 = 238_889 * WINDOW_MS - 20_000;

thread_local! {
    /// The elapsed time of the simulation that runs on this thread.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// A clock that follows the simulated time.
pub(crate) struct SimClock;

impl Clock for SimClock {
    fn now_ms(&self) -> i64 {
        START_MS + turmoil::sim_elapsed().unwrap_or_default().as_millis() as i64
    }

    fn monotonic(&self) -> std::time::Instant {
        tokio::time::Instant::now().into_std()
    }
}

/// Sets all system clocks of this thread to `elapsed` after the start of the schedule.
pub(crate) fn set_system_time(elapsed: Duration) {
    ELAPSED.set(Some(elapsed));
}

/// Overrides libc's `clock_gettime`. Threads that run no simulation read the real clocks.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library's clocks cannot be set in any other way")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> i32 {
    let Some(elapsed) = ELAPSED.get() else {
        // SAFETY: the caller guarantees that `time` is valid for writes.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as i32;
    };
    let now = Duration::from_millis(START_MS.unsigned_abs()) + elapsed;
    let (tv_sec, tv_nsec) = (now.as_secs().cast_signed(), now.subsec_nanos().into());
    // SAFETY: the caller guarantees that `time` is valid for writes.
    unsafe { time.write(libc::timespec { tv_sec, tv_nsec }) };
    0
}
