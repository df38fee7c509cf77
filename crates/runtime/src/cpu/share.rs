//! The CPU time of one tenant, and the work that waits for it.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use super::thread_time::CpuTimer;
use crate::blocking::{before_idle, may_block};

/// Maximum number of recently active tenants. Further tenants are never paced.
const MAX_TENANTS: usize = 10_000;

/// The shares of the recently active tenants.
pub(super) static SHARES: LazyLock<RwLock<HashMap<Box<str>, CpuShare>>> =
    LazyLock::new(RwLock::default);
/// The number of ticks of the pacer. A running computation reports its CPU time once per tick.
pub(super) static TICK: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static RUNNING: RefCell<Option<Computation>> = const { RefCell::new(None) };
    /// The tick at this thread's last [`checkpoint`].
    static CHECKED_TICK: Cell<u64> = const { Cell::new(0) };
}

/// A handle through which a tenant's work reports CPU time and waits for turns.
#[derive(Clone, Default)]
pub struct CpuShare(pub(super) Arc<Mutex<Account>>);

#[derive(Default)]
pub(super) struct Account {
    /// The CPU time that the pacer has not collected yet.
    pub(super) used: Duration,
    /// Whether new work must wait.
    pub(super) is_paused: bool,
    /// The waiting work, oldest first. Dropping an entry resumes its work.
    pub(super) waiting: VecDeque<Box<dyn Send>>,
}

/// The work that a thread is doing inside [`CpuShare::run`].
struct Computation {
    share: CpuShare,
    /// The tick of the last report.
    tick: u64,
    unreported: CpuTimer,
}

impl CpuShare {
    /// Returns the share of a tenant. Work without a tenant has an empty name, and never waits.
    pub fn of(tenant: &str) -> Self {
        if let Some(share) = SHARES.read().get(tenant) {
            return share.clone();
        }
        match (!tenant.is_empty()).then(|| SHARES.write()) {
            Some(mut shares) if shares.len() < MAX_TENANTS => {
                shares.entry(tenant.into()).or_default().clone()
            }
            _ => Self::default(),
        }
    }

    /// Waits until the tenant may use some milliseconds of CPU time. This method is cancel safe.
    pub async fn turn(&self) {
        if let Some(granted) = self.enqueue(oneshot::channel::<()>) {
            let _ = granted.await;
        }
    }

    /// Runs `work` and charges its CPU time to the tenant. Long work should call [`checkpoint`].
    pub fn run<T>(&self, work: impl FnOnce() -> T) -> T {
        /// Ends the thread's computation on drop, including after a panic.
        struct Guard;
        impl Drop for Guard {
            fn drop(&mut self) {
                RUNNING.take().iter().for_each(Computation::report);
            }
        }
        if RUNNING.with_borrow(Option::is_some) {
            return work();
        }
        let (tick, unreported) = (TICK.load(Ordering::Relaxed), CpuTimer::start());
        RUNNING.set(Some(Computation { share: self.clone(), tick, unreported }));
        let _guard = Guard;
        work()
    }

    /// Runs each poll of `work` with [`Self::run`].
    pub async fn measure<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| self.run(|| work.as_mut().poll(context))).await
    }

    /// If the tenant is paused, creates a channel and returns its receiver. The turn begins when the
    /// channel closes.
    fn enqueue<S: Send + 'static, R>(&self, channel: impl FnOnce() -> (S, R)) -> Option<R> {
        let mut account = self.0.lock();
        let (sender, receiver) = account.is_paused.then(channel)?;
        account.waiting.push_back(Box::new(sender));
        Some(receiver)
    }
}

impl Computation {
    fn report(&self) {
        let used = self.unreported.elapsed();
        self.share.0.lock().used += used;
    }
}

/// Reports the CPU time of the enclosing [`CpuShare::run`], and waits for the tenant's next turn if
/// the thread [may block](may_block). Most calls only compare two numbers.
#[inline]
pub fn checkpoint() {
    let tick = TICK.load(Ordering::Relaxed);
    if CHECKED_TICK.replace(tick) != tick {
        report_and_wait(tick);
    }
}

#[cold]
fn report_and_wait(tick: u64) {
    RUNNING.with_borrow_mut(|running| {
        let Some(running) = running.as_mut().filter(|r| r.tick != tick) else { return };
        running.report();
        if may_block()
            && let Some(granted) = running.share.enqueue(mpsc::channel::<()>)
        {
            before_idle();
            let _ = granted.recv();
        }
        (running.tick, running.unreported) = (TICK.load(Ordering::Relaxed), CpuTimer::start());
    });
}
