//! Stops blocking work whose result is no longer needed.
//!
//! Dropping a future does not stop the thread that works for it. Such work therefore checks an
//! [`Interrupt`] after each [time slice](crate::TimeSlice).

use std::cell::RefCell;

use tokio_util::sync::CancellationToken;

thread_local! {
    /// The interrupt of the innermost [`Interrupt::scope`].
    static CURRENT: RefCell<Option<Interrupt>> = const { RefCell::new(None) };
}

/// A signal that the request of some blocking work has ended. Clones share the signal.
#[derive(Clone, Debug, Default)]
pub struct Interrupt(CancellationToken);

/// The error of work that an [`Interrupt`] has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the request was canceled or has timed out")]
pub struct Interrupted;

impl Interrupt {
    /// Returns the interrupt of the enclosing [`Self::scope`], or a new interrupt if there is none.
    pub fn current() -> Self {
        CURRENT.with_borrow(Clone::clone).unwrap_or_default()
    }

    /// Runs `work`, within which [`Self::current`] returns this interrupt.
    pub fn scope<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Restores the previous interrupt on drop, including after a panic.
        struct Guard(Option<Interrupt>);
        impl Drop for Guard {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _guard = Guard(CURRENT.replace(Some(self.clone())));
        work()
    }

    /// Makes all later checks fail.
    pub fn trigger(&self) {
        self.0.cancel();
    }

    /// Returns a guard that triggers this interrupt when it is dropped.
    #[must_use]
    pub fn on_drop(&self) -> impl Send + Sync + use<> {
        self.0.clone().drop_guard()
    }

    /// Checks whether the work may continue.
    ///
    /// # Errors
    /// Fails after the interrupt has been triggered.
    pub fn check(&self) -> Result<(), Interrupted> {
        if self.0.is_cancelled() { Err(Interrupted) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_guard_interrupts_only_the_work_in_its_scope() {
        let interrupt = Interrupt::default();
        let guard = interrupt.on_drop();
        interrupt.scope(|| {
            assert_eq!(Interrupt::current().check(), Ok(()));
            drop(guard);
            assert_eq!(Interrupt::default().scope(|| Interrupt::current().check()), Ok(()));
            assert_eq!(Interrupt::current().check(), Err(Interrupted));
        });
        assert_eq!(Interrupt::current().check(), Ok(()));
    }
}
