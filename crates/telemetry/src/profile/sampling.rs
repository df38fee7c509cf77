//! Starts the sampling, and skips the threads that are panicking.
//!
//! A panic runs the unwinder, and so does the handler of `SIGPROF`. The unwinder is not reentrant,
//! so a sample that interrupts it can deadlock or crash the process. The profiler can exclude a
//! shared library from sampling, but a static binary contains the unwinder itself.

#![expect(unsafe_code, reason = "signal handlers and the profiling timer have no safe interface")]

use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::{io, ptr, thread};

use nix::errno::Errno;
use nix::libc::{ITIMER_PROF, itimerval, setitimer, siginfo_t, timeval};
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

/// Samples per second of CPU time. The rate is not 100, so that it does not align with timers.
pub(super) const FREQUENCY: i32 = 99;

type Handler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

/// The profiler's handler of `SIGPROF`, which is the same for every profile.
static TAKE_SAMPLE: OnceLock<Handler> = OnceLock::new();

/// Wraps the profiler's signal handler, and then starts the timer. The profiler must have installed
/// its handler without starting the timer. Dropping the profiler stops the sampling.
pub(super) fn start() -> io::Result<()> {
    wrap_handler()?;
    let period = timeval { tv_sec: 0, tv_usec: (1_000_000 / FREQUENCY).into() };
    let timer = itimerval { it_interval: period, it_value: period };
    // SAFETY: `timer` is valid during the call, and the pointer for the old value may be null.
    Errno::result(unsafe { setitimer(ITIMER_PROF, &raw const timer, ptr::null_mut()) })?;
    Ok(())
}

fn wrap_handler() -> io::Result<()> {
    let handler = SigHandler::SigAction(sample_unless_panicking);
    let action = SigAction::new(handler, SaFlags::SA_RESTART, SigSet::empty());
    // SAFETY: The handler only reads atomics and a thread-local counter before it calls the
    // previous handler, with that handler's own signature.
    let previous = unsafe { sigaction(Signal::SIGPROF, &action) }?;
    let SigHandler::SigAction(take_sample) = previous.handler() else {
        return Err(io::Error::other("the profiler has not installed its signal handler"));
    };
    TAKE_SAMPLE.get_or_init(|| take_sample);
    Ok(())
}

extern "C" fn sample_unless_panicking(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    // A thread is panicking from before it prints a backtrace until the panic has been caught.
    if !thread::panicking()
        && let Some(take_sample) = TAKE_SAMPLE.get()
    {
        take_sample(signal, info, context);
    }
}

#[cfg(test)]
mod tests {
    use std::panic;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use nix::sys::signal::raise;

    use super::*;

    static SAMPLES: AtomicUsize = AtomicUsize::new(0);

    extern "C" fn count_sample(_: c_int, _: *mut siginfo_t, _: *mut c_void) {
        SAMPLES.fetch_add(1, Ordering::SeqCst);
    }

    /// Starts a profile and raises `SIGPROF` when it is dropped.
    struct SampleOnDrop;

    impl Drop for SampleOnDrop {
        fn drop(&mut self) {
            let handler = SigHandler::SigAction(count_sample);
            let action = SigAction::new(handler, SaFlags::empty(), SigSet::empty());
            // SAFETY: The handler only increments an atomic counter.
            unsafe { sigaction(Signal::SIGPROF, &action) }.unwrap();
            wrap_handler().unwrap();
            raise(Signal::SIGPROF).unwrap();
        }
    }

    #[test]
    fn no_sample_is_taken_during_a_panic_that_began_before_the_profile() {
        let result: Result<(), _> = panic::catch_unwind(|| {
            let _sample = SampleOnDrop;
            panic!("a handler fails");
        });
        assert!(result.is_err());
        assert_eq!(SAMPLES.load(Ordering::SeqCst), 0);

        drop(SampleOnDrop);
        assert_eq!(SAMPLES.load(Ordering::SeqCst), 1);
    }
}
