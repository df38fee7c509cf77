//! Work that may block: file work, and codecs that take long.

use std::cell::Cell;

use tokio::runtime::Handle;
use tokio::task::JoinHandle;

thread_local! {
    /// Whether this thread runs one future of [`spawn_alone`].
    static IS_ALONE: Cell<bool> = const { Cell::new(false) };
}

/// Runs work on a thread that may block, as tokio's function of this name
/// does. In a simulation (see `Steps`) the caller's thread waits for it.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    #[cfg(feature = "failpoints")]
    if let Some(steps) = crate::steps::Steps::of_this_thread() {
        return steps.spawn_blocking(work);
    }
    tokio::task::spawn_blocking(work)
}

/// Runs a future on a thread that it has to itself, so that it [`may_block`].
pub fn spawn_alone<T: Send + 'static>(
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    /// Ends the mark, also after a panic: the thread goes on to other work.
    struct Alone;
    impl Drop for Alone {
        fn drop(&mut self) {
            IS_ALONE.set(false);
        }
    }
    tokio::task::spawn_blocking(|| {
        let _alone = Alone;
        IS_ALONE.set(true);
        Handle::current().block_on(work())
    })
}

/// Whether the caller holds up no other task by blocking. It then saves two changes of
/// threads by doing such work itself.
pub fn may_block() -> bool {
    IS_ALONE.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_future_with_a_thread_of_its_own_may_block() {
        let both = async || (may_block(), tokio::spawn(async { may_block() }).await.unwrap());
        assert_eq!(spawn_alone(both).await.unwrap(), (true, false));
        assert!(!may_block() && !spawn_blocking(may_block).await.unwrap());
    }
}
