//! The CPU time of a thread, including the work that other threads do for that thread.

use std::cell::Cell;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

thread_local! {
    /// The CPU time that other threads have used on behalf of this thread.
    static DELEGATED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the CPU time that the calling thread has used, plus the CPU time of the work that it has
/// delegated to other threads. Only the difference between two calls is meaningful.
pub fn thread_time() -> Duration {
    let own =
        clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from);
    own + DELEGATED.get()
}

/// Adds CPU time that other threads have used on behalf of the calling thread.
pub fn add_delegated(time: Duration) {
    DELEGATED.set(DELEGATED.get() + time);
}
