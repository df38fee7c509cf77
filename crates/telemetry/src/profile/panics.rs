//! Stops sampling when a thread panics.
//!
//! A panic runs the unwinder, and so does the handler of `SIGPROF`. The unwinder is not reentrant,
//! so a sample that interrupts it can deadlock or crash the process. The profiler can exclude a
//! shared library from sampling, but a static binary contains the unwinder itself.

#![expect(unsafe_code, reason = "changing the disposition of a signal has no safe interface")]

use std::panic;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

use nix::sys::signal::{SigHandler, Signal, signal};

/// Number of panics since the hook was installed.
static PANICS: AtomicUsize = AtomicUsize::new(0);

/// A detector of the panics that occur after its creation.
pub(super) struct PanicWatch {
    panics_before: usize,
}

impl PanicWatch {
    /// Makes every later panic disable `SIGPROF` before it prints a backtrace or unwinds. The next
    /// profile enables the signal again.
    pub(super) fn start() -> Self {
        static INSTALL_HOOK: Once = Once::new();
        INSTALL_HOOK.call_once(|| {
            let previous = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                PANICS.fetch_add(1, Ordering::SeqCst);
                // SAFETY: Ignoring a signal installs no handler, and the previous handler is not
                // used.
                let _ = unsafe { signal(Signal::SIGPROF, SigHandler::SigIgn) };
                previous(info);
            }));
        });
        Self { panics_before: PANICS.load(Ordering::SeqCst) }
    }

    /// Returns whether a thread has panicked, so that samples are missing.
    pub(super) fn has_panicked(&self) -> bool {
        PANICS.load(Ordering::SeqCst) != self.panics_before
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::c_int;

    use nix::sys::signal::raise;

    use super::*;

    static SAMPLES: AtomicUsize = AtomicUsize::new(0);

    extern "C" fn count_sample(_: c_int) {
        SAMPLES.fetch_add(1, Ordering::SeqCst);
    }

    /// Raises `SIGPROF` when it is dropped.
    struct SampleOnDrop;

    impl Drop for SampleOnDrop {
        fn drop(&mut self) {
            raise(Signal::SIGPROF).unwrap();
        }
    }

    #[test]
    fn no_sample_is_taken_while_a_panic_unwinds() {
        let watch = PanicWatch::start();
        // SAFETY: The handler only increments an atomic counter.
        unsafe { signal(Signal::SIGPROF, SigHandler::Handler(count_sample)) }.unwrap();
        drop(SampleOnDrop);
        assert_eq!((SAMPLES.load(Ordering::SeqCst), watch.has_panicked()), (1, false));

        let result: Result<(), _> = panic::catch_unwind(|| {
            let _sample = SampleOnDrop;
            panic!("a handler fails");
        });
        assert!(result.is_err());
        assert_eq!((SAMPLES.load(Ordering::SeqCst), watch.has_panicked()), (1, true));
    }
}
