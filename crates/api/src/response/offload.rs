//! Runs CPU-intensive futures on blocking threads, so that they do not delay the runtime's workers.
//!
//! A future occupies a thread only while it is being polled. Any number of futures can therefore
//! wait for data without exhausting the blocking threads.

use std::panic::resume_unwind;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Wake, Waker};

use tokio::sync::{Notify, Semaphore};
use varve_runtime::cpu::CpuShare;

/// Permits to poll a future, one per CPU core. They are granted in order of arrival.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)));

/// The waker of an offloaded future.
#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs `future` to completion, with every poll on a blocking thread and in a turn of `share`.
///
/// The future should yield every few milliseconds, so that other offloaded futures can run. A panic
/// is propagated to the caller.
pub(crate) async fn offload<F>(share: &CpuShare, future: F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let (mut future, wakeup) = (Box::pin(future), Arc::new(Wakeup::default()));
    loop {
        share.turn().await;
        let share = share.clone();
        let (permit, waker) = (THREADS.acquire().await, Waker::from(Arc::clone(&wakeup)));
        let polled = varve_runtime::spawn_blocking(move || {
            let _permit = permit;
            (share.run(|| future.as_mut().poll(&mut Context::from_waker(&waker))), future)
        });
        future = match polled.await {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, future)) => future,
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            // The runtime is shutting down and will drop the calling task.
            Err(_) => return std::future::pending().await,
        };
        wakeup.0.notified().await;
    }
}
