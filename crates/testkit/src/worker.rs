//! Checks that synchronous work does not occupy an async worker.

use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Time after which the worker counts as occupied.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Repeats `work` in one poll of a task, until a second task has run on the only async worker.
///
/// # Panics
/// Panics if `work` never hands the worker to another thread.
pub fn assert_frees_worker(mut work: impl FnMut() + Send + 'static) {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build().expect("start a runtime");
    let task = runtime.spawn(tokio::task::unconstrained(async move {
        let ((ran, has_run), started) = (mpsc::channel(), Instant::now());
        tokio::spawn(async move { ran.send(()) });
        while has_run.try_recv().is_err() {
            assert!(started.elapsed() < TIMEOUT, "the work occupies the async worker");
            work();
        }
    }));
    runtime.block_on(task).expect("the work frees the worker");
}
