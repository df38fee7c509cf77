//! Helpers for blocking work, such as file I/O and CPU-intensive encoding.

use std::cell::Cell;
use std::sync::{Arc, LazyLock, OnceLock};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

use crate::FairSemaphore;
use crate::cpu::CpuShare;
use crate::trace::Span;

/// Permits for [`run_cpu_intensive`], one per CPU core.
static CORES: LazyLock<Arc<FairSemaphore>> =
    LazyLock::new(|| FairSemaphore::new(cores(), usize::MAX));
/// Permits for [`run_parser`], one per CPU core.
static PARSERS: LazyLock<Arc<FairSemaphore>> =
    LazyLock::new(|| FairSemaphore::new(cores(), usize::MAX));

/// The function that [`set_idle_hook`] has set.
static IDLE_HOOK: OnceLock<fn()> = OnceLock::new();

thread_local! {
    /// Whether this thread is running a future spawned by [`spawn_on_own_thread`].
    static HAS_OWN_THREAD: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Sets a function that a thread calls after its blocking work, and before it waits for a
/// [turn](crate::cpu). Only the first call has an effect.
pub fn set_idle_hook(hook: fn()) {
    IDLE_HOOK.get_or_init(|| hook);
}

/// Signals that the calling thread may be idle for a long time.
pub(crate) fn before_idle() {
    if let Some(hook) = IDLE_HOOK.get() {
        hook();
    }
}

/// Runs `work` as the last work of the calling thread before it may become idle.
fn then_idle<T>(work: impl FnOnce() -> T) -> T {
    let result = work();
    before_idle();
    result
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
    tokio::task::spawn_blocking(|| then_idle(work))
}

/// Runs `work` for a request of `tenant` without delaying the other tasks of the runtime.
///
/// At most one such call per CPU core runs at a time, and tenants take turns. Unlike
/// [`spawn_blocking`], this lets `work` borrow from the caller, but it blocks the caller's task. A
/// runtime with a single thread runs `work` directly.
pub async fn run_cpu_intensive<T>(tenant: &str, work: impl FnOnce() -> T) -> T {
    run_with_permit(&CORES, tenant, work).await
}

/// Runs a parser or compiler of queries like [`run_cpu_intensive`], but in a separate queue. Writes
/// therefore never wait for a large query.
pub async fn run_parser<T>(tenant: &str, work: impl FnOnce() -> T) -> T {
    run_with_permit(&PARSERS, tenant, work).await
}

async fn run_with_permit<T>(
    permits: &Arc<FairSemaphore>,
    tenant: &str,
    work: impl FnOnce() -> T,
) -> T {
    let share = CpuShare::of(tenant);
    share.turn().await;
    let _permit = if needs_handover() { Some(permits.acquire(tenant).await) } else { None };
    block_in_place(|| share.run(work))
}

/// Runs `work` like [`run_cpu_intensive`], but immediately. The caller must limit the number of
/// concurrent calls.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if needs_handover() { tokio::task::block_in_place(|| then_idle(work)) } else { work() }
}

/// Returns whether another thread must and can take over the tasks of this thread before it blocks.
pub(crate) fn needs_handover() -> bool {
    let is_shared = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    !may_block() && Handle::try_current().is_ok_and(is_shared)
}

/// Runs a future on a dedicated thread. [`may_block`] returns `true` inside that future.
///
/// In a simulation (see `SimScheduler`), the future runs as a local task on the calling thread.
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
    #[cfg(feature = "failpoints")]
    if crate::simulation::SimScheduler::current().is_some() {
        let mut work = Box::pin(async move { work().await });
        return tokio::task::spawn_local(std::future::poll_fn(move |context| {
            let _guard = FlagGuard;
            HAS_OWN_THREAD.set(true);
            span.in_scope(|| work.as_mut().poll(context))
        }));
    }
    tokio::task::spawn_blocking(move || {
        let _guard = FlagGuard;
        HAS_OWN_THREAD.set(true);
        then_idle(|| span.in_scope(|| Handle::current().block_on(work())))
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_cpu_intensive_work() {
        let (send, receive) = std::sync::mpsc::channel();
        let wait_for_other_task = move || {
            tokio::spawn(async move { send.send(()) });
            receive.recv_timeout(std::time::Duration::from_secs(30))
        };
        assert_eq!(
            tokio::spawn(run_cpu_intensive("a", wait_for_other_task)).await.unwrap(),
            Ok(())
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn only_a_future_on_its_own_thread_may_block() {
        let both = async || (may_block(), tokio::spawn(async { may_block() }).await.unwrap());
        assert_eq!(spawn_on_own_thread(both).await.unwrap(), (true, false));
        assert!(!may_block() && !spawn_blocking(may_block).await.unwrap());
    }
}
