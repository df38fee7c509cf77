//! A read whose result serves several selects.
//!
//! The read is canceled when no select waits for it. A read that is stored but not polled would keep
//! its permits and the session's locks, and block the next attempt of a query that has restarted.

use std::future::ready;
use std::sync::{Arc, OnceLock};

use futures::future::{BoxFuture, FutureExt, WeakShared};

use crate::source::ReadResult;

/// The result of a read, or the read while it has waiters.
#[derive(Default)]
pub(crate) struct OnceRead {
    result: Arc<OnceLock<ReadResult>>,
    running: Option<WeakShared<BoxFuture<'static, ReadResult>>>,
}

impl OnceRead {
    /// Returns the result of the finished or running read. Calls `start` if there is none.
    pub(crate) fn get_or_start<F>(
        &mut self,
        start: impl FnOnce() -> F,
    ) -> BoxFuture<'static, ReadResult>
    where
        F: Future<Output = ReadResult> + Send + 'static,
    {
        if let Some(running) = self.running.as_ref().and_then(WeakShared::upgrade) {
            return running.boxed();
        }
        if let Some(result) = self.result.get() {
            return ready(result.clone()).boxed();
        }
        let result = Arc::clone(&self.result);
        let running = start().map(move |read| result.get_or_init(|| read).clone()).boxed().shared();
        self.running = running.downgrade();
        running.boxed()
    }
}

#[cfg(test)]
mod tests {
    use varve_model::Error;

    use super::*;

    #[test]
    fn read_runs_only_while_it_has_a_waiter_and_keeps_its_result() {
        let (mut read, lock) = (OnceRead::default(), Arc::new(tokio::sync::Mutex::new(())));
        let guard = Arc::clone(&lock).try_lock_owned().unwrap();
        let first = read.get_or_start(|| async move {
            let _guard = guard;
            std::future::pending().await
        });
        let failure = |message| move || ready(Err(Error::invalid(message)));
        let second = read.get_or_start(failure("second"));
        assert!(first.now_or_never().is_none());
        assert!(lock.try_lock().is_err());
        assert!(second.now_or_never().is_none());
        assert!(lock.try_lock().is_ok());

        for message in ["third", "fourth"] {
            let result = read.get_or_start(failure(message)).now_or_never().unwrap();
            assert_eq!(result.err().unwrap().message, "third");
        }
    }
}
