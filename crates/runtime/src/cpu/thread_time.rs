//! The CPU time of a thread, including the work that other threads do for that thread.

use std::cell::Cell;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};

/// Duration below which a [`CpuTimer`] assumes that its thread has run without interruption.
const SHORT_WORK: Duration = Duration::from_micros(500);

thread_local! {
    /// The time and the result of the last reading of this thread's CPU clock by a [`CpuTimer`].
    static LAST_READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
    /// The CPU time that other threads have used on behalf of this thread.
    static DELEGATED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the CPU time that the calling thread has used, plus the CPU time of the work that it has
/// delegated to other threads. Only the difference between two calls is meaningful.
pub fn thread_time() -> Duration {
    own_time() + DELEGATED.get()
}

fn own_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

/// Adds CPU time that other threads have used on behalf of the calling thread.
pub fn add_delegated(time: Duration) {
    DELEGATED.set(DELEGATED.get() + time);
}

/// A timer for [`thread_time`]. Each measurement may include up to [`SHORT_WORK`] of waiting.
///
/// Reading the CPU clock is a system call, and a small write request is timed in six parts. Short
/// work is therefore timed with the monotonic clock.
pub(super) struct CpuTimer {
    started: Instant,
    /// The thread's own CPU time, read at most [`SHORT_WORK`] before `started`.
    own: Duration,
    delegated: Duration,
}

impl CpuTimer {
    pub(super) fn start() -> Self {
        let started = Instant::now();
        let recent = LAST_READING.get().filter(|(at, _)| started.duration_since(*at) < SHORT_WORK);
        let (at, own) = recent.unwrap_or_else(|| (started, own_time()));
        LAST_READING.set(Some((at, own)));
        Self { started, own, delegated: DELEGATED.get() }
    }

    /// Returns the CPU time since the start. Must be called on the thread that started the timer.
    pub(super) fn elapsed(&self) -> Duration {
        let own = match self.started.elapsed() {
            short if short < SHORT_WORK => short,
            long => long.min(own_time().saturating_sub(self.own)),
        };
        own + DELEGATED.get().saturating_sub(self.delegated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_counts_computation_and_delegated_time_but_not_sleep() {
        let (timer, before) = (CpuTimer::start(), thread_time());
        std::thread::sleep(Duration::from_millis(50));
        while thread_time() - before < Duration::from_millis(5) {}
        add_delegated(Duration::from_secs(1));
        let (least, elapsed) = (thread_time() - before, timer.elapsed());
        assert!((least..least + Duration::from_millis(25)).contains(&elapsed), "{elapsed:?}");
    }
}
