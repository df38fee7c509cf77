//! Helpers for blocking work, such as file I/O and CPU-intensive encoding.

use std::cell::Cell;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::trace::Span;

thread_local! {
    /// Whether this thread is running a future spawned by [`spawn_on_own_thread`].
    static HAS_OWN_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` on a thread where blocking is acceptable, like [`tokio::task::spawn_blocking`].
///
/// In a simulation (see `SimScheduler`), the calling thread waits until the work is done.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let span = Span::current();
    // Boxing compiles Tokio's task machinery once per result type instead of once per closure.
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(move || span.in_scope(work));
    #[cfg(feature = "failpoints")]
    if let Some(scheduler) = crate::simulation::SimScheduler::current() {
        return scheduler.spawn_blocking(work);
    }
    tokio::task::spawn_blocking(work)
}

/// Runs a future on a dedicated thread. [`may_block`] returns `true` inside that future.
pub fn spawn_on_own_thread<T: Send + 'static>(
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    /// Clears the thread's flag on drop, including after a panic, because the thread is reused.
    struct FlagGuard;
    impl Drop for FlagGuard {
        fn drop(&mut self) {
            HAS_OWN_THREAD.set(false);
        }
    }
    let span = Span::current();
    tokio::task::spawn_blocking(move || {
        let _guard = FlagGuard;
        HAS_OWN_THREAD.set(true);
        span.in_scope(|| Handle::current().block_on(work()))
    })
}

/// Returns whether the caller can block without delaying other tasks.
///
/// Such a caller can do blocking work inline, which saves two context switches.
pub fn may_block() -> bool {
    HAS_OWN_THREAD.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_future_on_its_own_thread_may_block() {
        let both = async || (may_block(), tokio::spawn(async { may_block() }).await.unwrap());
        assert_eq!(spawn_on_own_thread(both).await.unwrap(), (true, false));
        assert!(!may_block() && !spawn_blocking(may_block).await.unwrap());
    }
}
