//! Deterministic scheduling for simulations: one seeded random stream, and one running thread at a
//! time.
//!
//! Async tasks run on a single thread in a deterministic order. Blocking work on other threads
//! would finish at unpredictable times. The thread that spawns blocking work therefore waits until
//! the work finishes, or until it pauses at a point that the simulation chose. The seed determines
//! when the work starts and when its completion becomes visible.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{Notify, oneshot};
use tokio::task::{JoinHandle, yield_now};

/// Maximum number of times that a task yields before it starts blocking work. The same limit
/// applies after the work ends.
const MAX_YIELDS: u32 = 3;

thread_local! {
    static CURRENT: RefCell<Option<SimScheduler>> = const { RefCell::new(None) };
}

/// The scheduler of a simulation's threads. Clones share the same state.
#[derive(Clone)]
pub struct SimScheduler(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    resumed: Notify,
}

struct State {
    random: StdRng,
    /// Whether blocking work is running. The spawning thread waits while it is.
    working: bool,
    /// Whether blocking work runs on separate threads.
    threads: bool,
    /// Whether blocking work is paused.
    paused: bool,
}

impl SimScheduler {
    /// Creates a scheduler whose random stream is derived from `seed`.
    pub fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let state = State { random, working: false, threads: false, paused: false };
        let (changed, resumed) = (Condvar::new(), Notify::new());
        Self(Arc::new(Shared { state: Mutex::new(state), changed, resumed }))
    }

    /// Attaches the current thread to the simulation. Call this on the task thread and on every
    /// blocking thread.
    pub fn enter(&self) {
        CURRENT.set(Some(self.clone()));
    }

    pub(crate) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Sets whether blocking work runs on separate threads, which allows it to pause.
    ///
    /// Otherwise the work runs on the task thread, which is faster.
    pub fn use_threads(&self, threads: bool) {
        self.0.state.lock().threads = threads;
    }

    /// Pauses the blocking work on this thread and lets tasks run until [`SimScheduler::resume`] is
    /// called. Only one thread can be paused at a time.
    pub fn pause(&self) {
        let mut state = self.0.state.lock();
        state.working = false;
        state.paused = true;
        self.0.changed.notify_all();
        self.0.changed.wait_while(&mut state, |state| state.paused);
    }

    /// Resumes the paused work and returns when it has finished.
    pub fn resume(&self) {
        let mut state = self.0.state.lock();
        state.paused = false;
        state.working = true;
        self.0.changed.notify_all();
        self.0.changed.wait_while(&mut state, |state| state.working);
        self.0.resumed.notify_waiters();
    }

    pub(crate) fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let scheduler = self.clone();
        tokio::spawn(async move {
            scheduler.yield_randomly().await;
            // Wait while other blocking work is paused, because that work may hold a lock that this
            // work needs.
            while scheduler.0.state.lock().paused {
                scheduler.0.resumed.notified().await;
            }
            let done = scheduler.run(work).await;
            scheduler.yield_randomly().await;
            match done {
                Ok(Ok(done)) => done,
                Ok(Err(panic)) => resume_unwind(panic),
                // The runtime is shutting down and will drop this task.
                Err(_) => std::future::pending().await,
            }
        })
    }

    /// Runs `work` inline, or blocks until another thread has finished or paused it.
    fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<std::thread::Result<T>> {
        let (done, result) = oneshot::channel();
        // The receiver may have been dropped.
        let work = move || drop(done.send(catch_unwind(AssertUnwindSafe(work))));
        let threads = {
            let mut state = self.0.state.lock();
            state.working = state.threads;
            state.threads
        };
        if !threads {
            work();
            return result;
        }
        let guard = WorkGuard(self.clone());
        // Do not await the handle: the thread becomes idle at an unpredictable time after the work
        // ends.
        drop(tokio::task::spawn_blocking(move || {
            let _guard = guard;
            work();
        }));
        let mut state = self.0.state.lock();
        self.0.changed.wait_while(&mut state, |state| state.working);
        result
    }

    /// Yields to other tasks a seeded random number of times.
    async fn yield_randomly(&self) {
        let yields = self.0.state.lock().random.next_u32() % (MAX_YIELDS + 1);
        for _ in 0..yields {
            yield_now().await;
        }
    }
}

/// A guard that marks blocking work as finished on drop, even if the work never ran.
struct WorkGuard(SimScheduler);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.0.0.state.lock().working = false;
        self.0.0.changed.notify_all();
    }
}

/// Fills `bytes` from the seeded stream if this thread belongs to a simulation, and returns whether
/// it did.
pub(crate) fn fill(bytes: &mut [u8]) -> bool {
    CURRENT.with_borrow(|scheduler| match scheduler {
        Some(scheduler) => {
            scheduler.0.state.lock().random.fill_bytes(bytes);
            true
        }
        None => false,
    })
}
